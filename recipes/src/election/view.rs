//! Shows the leader to clients that are not candidates.
//!
//! The view lists the oldest candidates, and reads and watches only the first one. A new candidate
//! always joins at the end, so the leader changes only when that znode changes. Without candidates,
//! the view watches the directory instead.

use futures::stream;
use zk_client::{AsHandle, Handle, OneShot};

use crate::error::Result;
use crate::layout::{ContenderQueue, child_path};
use crate::lock::lock_queue::{Participant, foreign_contender, sort_contenders};
use crate::support::attempts::{RetryExt, TaskBackoff, wait_for_event};
use crate::support::stale_reads::read_after_sync;
use crate::support::stream::named_stream;

/// Shows which client leads or holds a lock. The view creates no znode.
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
/// [`LeaderSelector`](crate::LeaderSelector), and the elections of Curator and kazoo. [The
/// guide](crate::guide::elections#find-the-leader) has an example.
///
/// # Guarantees
/// The view can show a leader that has just lost its leadership.
/// After a crash and a restart, it can show your own id from the previous process. Only a guard
/// proves that you lead.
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

    /// Returns the leader, and a watch that ends when another client leads. The watch can also end
    /// earlier.
    async fn read_leader(&self, needs_sync: bool) -> Result<(Option<Participant>, OneShot)> {
        let zk = &self.zk;
        let directory = &self.directory;
        // The loop repeats if the directory changes between the requests.
        loop {
            let Some(names) = self.list_first_candidates(needs_sync).await? else {
                match zk.exists(directory).watched().await? {
                    (None, watch) => return Ok((None, watch)),
                    _ => continue,
                }
            };

            let candidates = sort_contenders(zk, directory, &names).await?;
            if let Some(first) = candidates.first() {
                let path = child_path(directory, first);
                if let Some((node, watch)) = zk.get(&path).watched().optional().await? {
                    if node.stat.ephemeral_owner == 0 {
                        return Err(foreign_contender(&path));
                    }
                    return Ok((Some(Participant::new(path, node, true)), watch));
                }
            } else if let Some((list, watch)) = zk.children(directory).watched().optional().await? {
                let queue = sort_contenders(zk, directory, &list.names).await?;
                if queue.first().is_none() {
                    return Ok((None, watch));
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

/// The state of [`Leaders`].
struct LeaderWatch {
    view: LeaderView,
    backoff: TaskBackoff,
    /// The last item of the stream.
    reported: Option<Result<Option<Participant>>>,
    /// The watch of the last read.
    change: Option<OneShot>,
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
                wait_for_event(change).await;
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
