//! Upgrades a reader to a writer. No other writer gets the lock in between.
//!
//! The reader keeps its znode, so no writer can overtake it. It adds a writer's znode at the end of
//! the queue, which stops later readers. When the other readers have left, it creates a writer's
//! znode at its own position.

use std::pin::pin;

use crate::error::Result;
use crate::guard::held_nodes::HeldNodes;
use crate::layout::{Access, LockKind, child_path};
use crate::lock::lock_queue::{LockQueue, list_children, sort_contenders, wait_for_contender};
use crate::lock::long_wait::LongWaitReport;

impl LockQueue {
    /// Upgrades a reader to a writer. Returns the writer's znode, or `None` if `reader` already
    /// excludes all other clients.
    ///
    /// ```text
    ///   READ own, READ a, WRIT b, READ c, WRIT barrier    a reads, b and c wait until a leaves
    ///   WRIT own, READ own, WRIT b, READ c, WRIT barrier  b was always there, so c still waits
    /// ```
    ///
    /// If `b` has left meanwhile, `c` may have started to read before it could see this client's
    /// new writer znode, so the upgrade is not safe yet. This client then deletes that znode and
    /// checks again. If it kept the znode and `c` had not started yet, each would wait for the
    /// other.
    pub(crate) async fn upgrade_reader(&self, reader: &HeldNodes) -> Result<Option<HeldNodes>> {
        let own = match reader.contender() {
            Some(own) if own.access() == Access::Shared => own.name(),
            _ => return Ok(None),
        };
        let session = reader.session();
        let mut report = LongWaitReport::new(self, Some(own));
        loop {
            // Readers that arrive later wait behind the barrier.
            let barrier = self.enqueue(LockKind::Write).await?;
            loop {
                let names = list_children(session, &self.directory).await?;
                let queue = sort_contenders(session, &self.directory, &names).await?;
                let (readers, others) = queue.contenders().split_at(queue.readers());
                let Some(next) = others.first() else {
                    // Another client has deleted the barrier. Create it again.
                    break;
                };
                if let Some(other) = readers.iter().rfind(|reader| reader.name() != own) {
                    let path = child_path(&self.directory, other.name());
                    report
                        .run_beside(pin!(wait_for_contender(session, &path)))
                        .await?;
                    continue;
                }

                let writer = self
                    .create_at_same_position(reader, LockKind::Write)
                    .await?;
                let names_after = list_children(session, &self.directory).await?;
                let is_next_still_waiting = names_after.iter().any(|name| name == next.name());
                if is_next_still_waiting {
                    drop(barrier);
                    return Ok(writer);
                }
                if let Some(writer) = writer {
                    writer.release().await?;
                }
            }
        }
    }
}
