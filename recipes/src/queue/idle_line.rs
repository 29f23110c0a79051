//! The line in which idle consumers wait, so that an item wakes few of them.
//!
//! Each consumer in the line has an ephemeral znode, whose name ends with its session and a
//! sequence number. The znodes before it determine its [`Role`]. A consumer leaves the line when
//! its znode is deleted. So one consumer wakes another by deleting that znode, which also removes
//! a dead consumer.
//!
//! The line only saves work. After any error, the consumer leaves it and watches the items itself.

use std::sync::Arc;
use std::time::Duration;

use futures::future::{join_all, select_all, try_join_all};
use tokio::sync::oneshot;
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;
use tokio_util::task::AbortOnDropHandle;
use tracing::debug;
use zk_client::{OwnedNode, Parents};

use super::consumer::on_task_failure;
use super::state::QueueState;
use super::unclaimed_items::UnclaimedItems;
use crate::error::Result;
use crate::layout::child_path;
use crate::simulation::acl_poll_interval;
use crate::support::attempts::{RetryExt, in_session};

/// Waits in the line until this consumer is needed. Returns the items if it still watches them.
///
/// A task of the library waits, so a consumer that nobody polls does not block the line.
pub(super) async fn wait_in_idle_line(
    queue: &Arc<QueueState>,
    items: UnclaimedItems,
    batch_items: usize,
) -> Result<Option<UnclaimedItems>> {
    let waiter = IdleWaiter {
        queue: Arc::clone(queue),
        items: Some(items),
        batch_items,
    };
    let (turn_sender, turn) = oneshot::channel();
    let polled = CancellationToken::new();
    let runtime = queue.zk.session_runtime();
    let task = AbortOnDropHandle::new(runtime.spawn(waiter.run(turn_sender, polled.clone())));

    // If the task fails, its result has the reason.
    let _turn = turn.await;
    polled.cancel();
    task.await.map_err(on_task_failure)
}

/// The duty of a consumer in the line.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Role {
    /// Leaves when the consumers outside the line do not get an item. Wakes one more consumer for
    /// each further batch.
    First,
    /// Wakes the whole line if items stay due, because the first consumer must have failed.
    Standby,
    /// Watches no items.
    Reserve,
}

struct IdleWaiter {
    queue: Arc<QueueState>,
    /// `None` in the role [`Role::Reserve`].
    items: Option<UnclaimedItems>,
    batch_items: usize,
}

impl IdleWaiter {
    async fn run(
        mut self,
        turn: oneshot::Sender<()>,
        polled: CancellationToken,
    ) -> Option<UnclaimedItems> {
        let waited = self.wait_for_turn().await;
        // The stream may have been dropped.
        let _sent = turn.send(());
        let result = match waited {
            Ok(directory) => tokio::select! {
                biased;
                () = polled.cancelled() => Ok(()),
                result = self.wake_all_if_overdue(&directory) => result,
            },
            Err(error) => Err(error),
        };
        if let Err(error) = result {
            debug!(path = self.queue.path, %error, "cannot wait in the line");
        }
        self.items
    }

    /// Joins the line, waits, and leaves. Returns the directory of the line.
    async fn wait_for_turn(&mut self) -> Result<String> {
        let place = LinePlace::join(&self.queue).await?;
        let zk = place.node.session().until_answered();
        let (_, own_watch) = zk.get(place.node.path()).watched().await?;
        let consumers = tokio::select! {
            biased;
            _ = own_watch => 0,
            consumers = self.follow_line(&place) => consumers?,
        };
        // The first consumer needs no list to remove only itself.
        if consumers > 1 {
            self.wake_first(&place.directory, consumers).await?;
        }
        Ok(place.directory)
    }

    /// Performs each role that the consumer gets. Returns how many consumers must leave the line.
    async fn follow_line(&mut self, place: &LinePlace) -> Result<usize> {
        loop {
            let Some((role, predecessors)) = place.read_role().await? else {
                return Ok(0);
            };
            if role == Role::Reserve {
                self.items = None;
            } else if self.items.is_none() {
                self.items = Some(UnclaimedItems::open(&self.queue).await?);
            }
            tokio::select! {
                biased;
                changed = place.wait_for_any_removal(&predecessors) => changed?,
                consumers = self.wait_for_demand(role) => return consumers,
            }
        }
    }

    /// Waits until the items need consumers from the line, and returns how many.
    async fn wait_for_demand(&mut self, role: Role) -> Result<usize> {
        let overdue_after = self.overdue_after();
        let Some(items) = &mut self.items else {
            return std::future::pending().await;
        };
        loop {
            let head_start = items.head_start();
            let due_time = items.wait_until_due().await?;
            if role == Role::First {
                let due_items = items.count_due_after(head_start).await?;
                if due_items > 0 {
                    return Ok(due_items.div_ceil(self.batch_items));
                }
            } else {
                let time_left = overdue_after.saturating_sub(due_time);
                if items.count_due_after(time_left).await? > 0 {
                    return Ok(ALL_CONSUMERS);
                }
            }
        }
    }

    /// Acts as a standby until the application polls. Many further consumers may not be polled
    /// either, and their turns would add up.
    async fn wake_all_if_overdue(&mut self, directory: &str) -> Result<()> {
        let overdue_after = self.overdue_after();
        if let Some(items) = &mut self.items
            && items.count_due_after(overdue_after).await? > 0
        {
            self.wake_first(directory, ALL_CONSUMERS).await?;
        }
        Ok(())
    }

    /// The other half of the time remains for waking the consumers, and for their attempts.
    fn overdue_after(&self) -> Duration {
        self.queue.options.line_wait_max / 2
    }

    /// Deletes the first `count` znodes of the line.
    async fn wake_first(&self, directory: &str, count: usize) -> Result<()> {
        let zk = self.queue.zk.until_answered();
        let page_length = u32::try_from(count).unwrap_or(u32::MAX);
        let pages = zk.child_pages(directory).count_max(page_length);
        let page = pages.first_page_names().await?;

        // The last znode goes first. Otherwise each consumer would read its role before it leaves.
        let mut deletions = Vec::new();
        for entry in sort_entries(&page.names).iter().take(count).rev() {
            deletions.push(zk.delete(child_path(directory, entry.name)).into_future());
        }
        // A consumer whose znode stays still gets its turn.
        join_all(deletions).await;
        Ok(())
    }
}

/// A consumer's znode in the line. Dropping this value leaves the line.
struct LinePlace {
    directory: String,
    node: OwnedNode,
    /// The length of the line when the consumer joined.
    line_length: u32,
}

impl LinePlace {
    async fn join(queue: &QueueState) -> Result<Self> {
        in_session(&queue.line_handle(), |session| async move {
            let directory = queue.locate_line(&session, "idle").await?;
            let prefix = child_path(&directory, &format!("{:x}-", session.id().0));
            let create = session.create(prefix, "").ephemeral().sequential();
            let node = create.parents(Parents::Container).owned().await?;
            let stat = session.exists(&directory).await?;
            let line_length = stat.map_or(0, |stat| stat.num_children.cast_unsigned());
            Ok(Self {
                directory,
                node,
                line_length,
            })
        })
        .await
    }

    /// Returns the role, and the names of the znodes on which it depends. Returns `None` if the
    /// consumer's znode is gone.
    async fn read_role(&self) -> Result<Option<(Role, Vec<String>)>> {
        let zk = self.node.session().until_answered();
        let own_name = self.node.created().name();
        let pages = zk.child_pages(&self.directory).up_to(own_name);
        let page = pages.first_page_names().await?;
        let mut position = LinePosition::find(&page.names, own_name);

        let is_covered = position
            .as_ref()
            .is_some_and(|position| position.is_covered);
        if !is_covered && !page.is_complete {
            let names = zk.children(&self.directory).await?.names;
            position = LinePosition::find(&names, own_name);
        }
        Ok(position.map(|position| (position.role(self.line_length), position.predecessors)))
    }

    /// Waits until one of these znodes may be gone.
    async fn wait_for_any_removal(&self, names: &[String]) -> Result<()> {
        if names.is_empty() {
            return std::future::pending().await;
        }
        let zk = self.node.session().until_answered();
        // A changed ACL can hide the events. The whole line polls as often as a few clients.
        let poll_interval = acl_poll_interval() * self.line_length.max(1);
        loop {
            let mut reads = Vec::new();
            for name in names {
                reads.push(
                    zk.get(child_path(&self.directory, name))
                        .watched()
                        .optional(),
                );
            }
            let mut watches = Vec::new();
            for read in try_join_all(reads).await? {
                let Some((_, watch)) = read else {
                    return Ok(());
                };
                watches.push(watch);
            }
            let event = timeout(poll_interval, select_all(watches)).await;
            if event.is_ok() {
                return Ok(());
            }
        }
    }
}

/// The position of a consumer among the znodes of a list.
struct LinePosition {
    index: usize,
    sequence: u32,
    /// The nearest znode of each of the nearest sessions.
    predecessors: Vec<String>,
    /// Whether the predecessors include the consumer's own session, or enough other sessions.
    is_covered: bool,
}

impl LinePosition {
    fn find(names: &[String], own_name: &str) -> Option<Self> {
        let own = LineEntry::parse(own_name)?;
        let entries = sort_entries(names);
        let index = entries.iter().position(|entry| entry.name == own_name)?;

        let mut sessions = Vec::new();
        let mut predecessors = Vec::new();
        let mut is_covered = false;
        for entry in entries.iter().take(index).rev() {
            if !sessions.contains(&entry.session) {
                sessions.push(entry.session);
                predecessors.push(entry.name.to_owned());
            }
            is_covered = entry.session == own.session || sessions.len() == WATCHING_SESSIONS_MIN;
            if is_covered {
                break;
            }
        }
        Some(Self {
            index,
            sequence: own.sequence,
            predecessors,
            is_covered,
        })
    }

    fn role(&self, line_length: u32) -> Role {
        // Neighbors often fail together, so a few standbys are spread over the whole line.
        let spacing = line_length.next_power_of_two() / SPREAD_STANDBYS;
        let is_spread_standby = self.sequence.is_multiple_of(spacing);
        let is_near_front = self.index < FRONT_CONSUMERS || line_length <= SHORT_LINE_LENGTH;
        if self.index == 0 {
            Role::First
        } else if !self.is_covered || is_near_front || is_spread_standby {
            Role::Standby
        } else {
            Role::Reserve
        }
    }
}

/// A name in the line: `…-<session>-<sequence>`.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct LineEntry<'a> {
    sequence: u32,
    session: &'a str,
    name: &'a str,
}

impl<'a> LineEntry<'a> {
    fn parse(name: &'a str) -> Option<Self> {
        // After an overflow, the number has a minus sign.
        let mut parts = name.rsplit('-').filter(|part| !part.is_empty());
        let sequence = parts.next()?.parse().ok()?;
        let session = parts.next()?;
        Some(Self {
            sequence,
            session,
            name,
        })
    }
}

fn sort_entries(names: &[String]) -> Vec<LineEntry<'_>> {
    let mut entries = Vec::from_iter(names.iter().filter_map(|name| LineEntry::parse(name)));
    entries.sort_unstable();
    entries
}

/// This many sessions of the line always watch the items. The consumers of a session fail together.
const WATCHING_SESSIONS_MIN: usize = 3;

/// A consumer that joins this near the front keeps its list, because it would soon list again.
const FRONT_CONSUMERS: usize = 6;

/// All consumers of a line up to this length watch, so any number of them can fail.
const SHORT_LINE_LENGTH: u32 = 16;

/// The most standbys that are spread over consumers that have joined at the same length.
const SPREAD_STANDBYS: u32 = 4;

const ALL_CONSUMERS: usize = usize::MAX;
