//! Shows the leader to clients that are not candidates.
//!
//! The view lists the oldest candidates, and reads and watches only the first one. A new candidate
//! always joins at the end, so the leader changes only when that znode changes. Without candidates,
//! the view watches the directory instead. For a lease, it watches the record.

use std::time::Duration;

use futures::future::select_all;
use futures::stream;
use zk_client::{AsHandle, Handle, OneShot};

use super::handover::HandoverCall;
use super::succession::refuse_counted_lease;
use crate::error::Result;
use crate::layout::{CandidateKind, ContenderQueue, LEASE_HOLDER, StoredLease, child_path};
use crate::lock::lock_queue::{Participant, foreign_contender, sort_contenders};
use crate::support::attempts::{RetryExt, TaskBackoff, wait_for_event};
use crate::support::clock::wall_clock_now;
use crate::support::stale_reads::read_after_sync;
use crate::support::stream::named_stream;

/// Shows which client leads, or holds a lock or a lease. An operator can also
/// [hand the leadership over](Self::hand_over). Only that call creates a znode.
///
/// ```
/// # use zk_recipes::*;
/// # zk_testkit::run_example(async |zk, _| {
/// let _leader = LeaderLatch::new(&zk, "/election", "host-1").campaign().await?;
/// let leader = LeaderView::new(&zk, "/election").get().await?;
/// assert_eq!(leader.unwrap().id, "host-1");
/// # Ok(()) });
/// ```
///
/// It works with a [`LeaderLatch`](crate::LeaderLatch), a
/// [`LeaderSelector`](crate::LeaderSelector), a [`TimeLease`](crate::TimeLease) without a count,
/// and the elections of Curator and kazoo. [The
/// guide](crate::guide::elections#find-the-leader) has an example.
///
/// # Guarantees
/// The view can show a leader that has just lost its leadership.
/// After a crash and a restart, it can show your own id from the previous process. Only a guard
/// proves that you lead.
///
/// The view never shows a candidate that may still yield to a better rank. It shows the holder of a
/// lease until the end in its record, by the clock of this machine.
///
/// # Failures
/// Without a connection, the stream of [`leaders`](Self::leaders) waits. It continues after the
/// next connection, even in a new session.
///
/// # Cost
/// The view reads and watches only the leader's znode, however many candidates there are.
#[derive(Debug, Clone)]
pub struct LeaderView {
    zk: Handle,
    directory: String,
}

named_stream! {
    /// The current leader and every change, including a changed id. Several quick changes may
    /// appear as one. The stream watches only the leader's znode, so other candidates cause no
    /// traffic. After an error, it retries with a backoff. It ends when the client is closed.
    Leaders => Result<Option<Participant>>
}

impl LeaderView {
    /// Returns a view of the election or lock in a directory. This sends no request.
    #[must_use]
    pub fn new(zk: &impl AsHandle, path: impl Into<String>) -> Self {
        Self {
            zk: zk.as_handle().retrying(),
            directory: path.into(),
        }
    }

    /// Returns the current leader, or `None`. The result includes all finished writes, unless the
    /// server is read-only. This takes two round trips, or three with many candidates.
    ///
    /// # Errors
    /// The errors of [`zk_client::Handle::children`] and [`zk_client::Handle::get`]. If the
    /// directory does not exist, the result is `None`.
    /// [`Error::InvalidArgument`](crate::Error::InvalidArgument) for a lease with a count.
    pub async fn get(&self) -> Result<Option<Participant>> {
        let (leader, _watch) = self.read_leader(true).await?;
        Ok(leader)
    }

    /// Returns the current leader and all changes as a stream.
    pub fn leaders(&self) -> Leaders {
        let watch = LeaderWatch {
            view: Self {
                zk: self.zk.until_answered(),
                ..self.clone()
            },
            backoff: TaskBackoff::new(&self.zk, &self.directory),
            reported: None,
            change: None,
        };
        Leaders::new(stream::unfold(watch, |mut watch| async {
            Some((watch.next().await?, watch))
        }))
    }

    /// Requests that the leader steps down for the candidate with the id `to`, and returns the new
    /// leader. With `None`, the best of the other candidates follows. If the named candidate leads
    /// already, this only returns it.
    ///
    /// ```
    /// # use {std::{future::pending, time::Duration}, zk_recipes::*};
    /// # zk_testkit::run_example(async |zk, _| {
    /// # for (count, id) in [(1, "host-1"), (2, "host-2")] {
    /// #     let latch = LeaderLatch::new(&zk, "/election", id);
    /// #     let candidate = latch.clone();
    /// #     tokio::spawn(async move { candidate.run(pending::<()>(), |_| pending()).await });
    /// #     while latch.participants().await?.len() < count {}
    /// # }
    /// let election = LeaderView::new(&zk, "/election");
    /// let leader = election.hand_over(Some("host-2"), Duration::from_secs(10)).await?;
    /// assert_eq!(leader.id, "host-2");
    /// # Ok(()) });
    /// ```
    ///
    /// The leader has `timeout` to accept. Its handler then gets
    /// [`stopping`](crate::Term::stopping) and its grace, and the successor begins only after the
    /// handler has ended. The call waits for that grace, and for `timeout` again. A candidate that
    /// has died counts as present until its session has ended.
    ///
    /// The caller needs the permissions of a candidate [with a rank](crate::LeaderLatch::set_rank).
    ///
    /// # Errors
    /// [`Error::Handover`](crate::Error::Handover) if the leadership has not moved as requested.
    /// [`Error::NotConnected`](crate::Error::NotConnected) if no server answers in time. If the
    /// connection is lost after the request was sent, the call waits until it can withdraw it, or
    /// until the session has ended. Only after an error with an unknown
    /// [outcome](crate::Error::outcome) can the leader still step down.
    ///
    /// # Cancel safety
    /// If you drop the future, the client withdraws the request. The leader may have accepted it.
    pub async fn hand_over(&self, to: Option<&str>, timeout: Duration) -> Result<Participant> {
        let handover = HandoverCall {
            zk: self.zk.until_answered(),
            path: &self.directory,
            to,
            timeout,
        };
        Box::pin(handover.run()).await
    }

    /// Returns the leader, and the events after which another client may lead.
    async fn read_leader(&self, needs_sync: bool) -> Result<(Option<Participant>, LeaderChange)> {
        let zk = &self.zk;
        let directory = &self.directory;
        // The loop repeats if the directory changes between the requests.
        loop {
            let mut change = LeaderChange::default();
            let Some(names) = self.list_first_candidates(needs_sync).await? else {
                match zk.exists(directory).watched().await? {
                    (None, watch) => return Ok((None, change.or(watch))),
                    _ => continue,
                }
            };

            let has_lease = |names: &[String]| names.iter().any(|name| name == LEASE_HOLDER);
            if has_lease(&names) {
                let path = child_path(directory, LEASE_HOLDER);
                let Some((node, watch)) = zk.get(&path).watched().optional().await? else {
                    continue;
                };
                change = change.or(watch);
                let time = wall_clock_now();
                // A lock can use a path whose lease has ended.
                let lease = StoredLease::parse(path, &node, false);
                if let Some(lease) = lease.filter(|lease| lease.is_held_at(time)) {
                    change.delay = lease.end.duration_since(time).ok();
                    return Ok((Participant::of_lease(&lease, time), change));
                }
            }

            let candidates = sort_contenders(zk, directory, &names).await?;
            if let Some(first) = candidates.first() {
                let path = child_path(directory, first);
                if let Some((node, watch)) = zk.get(&path).watched().optional().await? {
                    if node.stat.ephemeral_owner == 0 {
                        return Err(foreign_contender(&path));
                    }
                    let leads = !CandidateKind::is_undecided(&path, &node.stat);
                    let leader = leads.then(|| Participant::new(path, node, true));
                    return Ok((leader, change.or(watch)));
                }
            } else if let Some((list, watch)) = zk.children(directory).watched().optional().await? {
                let queue = sort_contenders(zk, directory, &list.names).await?;
                if queue.first().is_none() && has_lease(&list.names) == has_lease(&names) {
                    refuse_counted_lease(zk, directory, &list.names).await?;
                    return Ok((None, change.or(watch)));
                }
            }
        }
    }

    /// Returns names that include the first candidate, or `None` if the directory is missing.
    async fn list_first_candidates(&self, needs_sync: bool) -> Result<Option<Vec<String>>> {
        let pages = || self.zk.child_pages(&*self.directory);
        let list_oldest = || {
            let oldest = pages().max_count(OLDEST_CHILDREN_MAX);
            oldest.first_page_names().optional()
        };
        let mut page = match needs_sync {
            true => read_after_sync(&self.zk, &self.directory, list_oldest).await?,
            false => list_oldest().await?,
        };
        // The oldest znodes need not include the first contender: a writer that has downgraded to a
        // reader has a new znode with its old sequence number. So list again, by number.
        if let Some(oldest) = page.as_ref().filter(|page| !page.is_complete)
            && let Some(first) = ContenderQueue::new(&oldest.names).first()
        {
            page = pages().up_to(first).first_page_names().optional().await?;
        }
        if page.as_ref().is_none_or(|page| page.is_complete) {
            return Ok(page.map(|page| page.names));
        }
        let children = self.zk.children(&self.directory).optional().await?;
        Ok(children.map(|children| children.names))
    }
}

const OLDEST_CHILDREN_MAX: u32 = 8;

/// The events after which the view must read again.
#[derive(Default)]
struct LeaderChange {
    watches: Vec<OneShot>,
    /// The time until the end of a lease.
    delay: Option<Duration>,
}

impl LeaderChange {
    fn or(mut self, watch: OneShot) -> Self {
        self.watches.push(watch);
        self
    }

    async fn wait(self) {
        let event = wait_for_event(select_all(self.watches));
        let _event_or_end = tokio::time::timeout(self.delay.unwrap_or(Duration::MAX), event).await;
    }
}

/// The state of [`Leaders`].
struct LeaderWatch {
    view: LeaderView,
    backoff: TaskBackoff,
    /// The last item of the stream.
    reported: Option<Result<Option<Participant>>>,
    /// The watches of the last read.
    change: Option<LeaderChange>,
}

impl LeaderWatch {
    /// Waits for a result that differs from the last one. Returns `None` if no read can succeed any
    /// more.
    async fn next(&mut self) -> Option<Result<Option<Participant>>> {
        loop {
            if let Some(Err(error)) = &self.reported {
                self.backoff.wait_after(error.clone()).await.ok()?;
            }
            if let Some(change) = self.change.take() {
                change.wait().await;
            }

            let leader = match self.view.read_leader(self.reported.is_none()).await {
                Ok((leader, change)) => {
                    self.change = Some(change);
                    Ok(leader)
                }
                Err(error) => Err(error),
            };
            if self.reported.as_ref() != Some(&leader) {
                self.reported = Some(leader.clone());
                return Some(leader);
            }
        }
    }
}
