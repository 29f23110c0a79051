//! The queue of packets for one link.

use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use bytes::Bytes;
use tokio::sync::{Notify, mpsc};
use tokio::task::JoinHandle;
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;
use zk_proto::ServerId;
use zk_startup::SnapshotViewSource;

use super::LinkTraffic;
use crate::mutex::lock;
use crate::stats::LearnerStats;

/// Time for the other server to receive the last packets. If that server misses transactions, it
/// receives them when it synchronizes again.
pub(super) const DRAIN_TIMEOUT: Duration = Duration::from_secs(1);

/// An item for another server.
#[derive(Debug)]
pub(crate) enum ToPeer {
    /// Complete packets.
    Packets(Bytes),
    /// The snapshot that follows a SNAP packet. It is encoded while it is sent.
    Snapshot(SnapshotViewSource),
    /// Packets with transactions from the log. They are read while they are sent.
    Log(ChunkStream),
}

/// Bytes that another thread produces while the link sends them.
#[derive(Debug)]
pub(crate) struct ChunkStream {
    pub(crate) chunks: mpsc::Receiver<Bytes>,
    /// Returns whether it has produced all chunks.
    pub(crate) producer: JoinHandle<bool>,
}

/// The queue between the loop and the task of one link. The loop never waits for it.
#[derive(Debug)]
pub(crate) struct SendQueue {
    /// `limits.bytesPerPeer`, if it is set. The loop also closes a link when the memory is short.
    bytes_max: usize,
    /// See [`Self::on_chunk_written`].
    catch_up_bytes: AtomicUsize,
    /// Bytes of packets that were posted but not written.
    unwritten_bytes: AtomicUsize,
    queued_items: Mutex<Vec<ToPeer>>,
    items_available: Notify,
    /// Cancelled when the link must close after it has sent all posted items.
    finishing: CancellationToken,
    closed: CancellationToken,
    /// The statistics of the link, if the other server is a learner.
    learner: Option<Arc<LearnerStats>>,
    /// The id of the other server, for log lines. A learner may have sent none.
    pub(crate) server: Option<i64>,
    pub(crate) traffic: LinkTraffic,
}

impl SendQueue {
    pub(super) fn new(bytes_max: usize) -> Self {
        Self {
            bytes_max,
            catch_up_bytes: AtomicUsize::new(0),
            unwritten_bytes: AtomicUsize::new(0),
            queued_items: Mutex::default(),
            items_available: Notify::new(),
            finishing: CancellationToken::new(),
            closed: CancellationToken::new(),
            learner: None,
            server: None,
            traffic: LinkTraffic::default(),
        }
    }

    pub(super) fn with_server(mut self, server: Option<ServerId>) -> Self {
        self.server = server.map(|server| server.0);
        self
    }

    /// Counts the packets of this queue in the statistics of a learner.
    pub(super) fn with_learner_stats(mut self, learner: Arc<LearnerStats>) -> Self {
        self.learner = Some(learner);
        self
    }

    /// The statistics of the link, if the other server is a learner.
    pub(crate) fn learner_stats(&self) -> Option<&LearnerStats> {
        self.learner.as_deref()
    }

    /// Posts items in order. If too many bytes are already waiting, closes the link and returns
    /// `false`.
    pub(crate) fn post(&self, items: Vec<ToPeer>) -> bool {
        let bytes = items.iter().filter_map(packets_of).map(Bytes::len).sum();
        if self.unwritten_bytes.fetch_add(bytes, Relaxed) > self.limit_bytes() {
            self.close();
            return false;
        }
        {
            let mut queued_items = lock(&self.queued_items);
            if let Some(learner) = &self.learner {
                learner.on_packets_queued(items.iter().filter_map(packets_of));
            }
            if queued_items.is_empty() {
                *queued_items = items;
            } else {
                queued_items.extend(items);
            }
        }
        self.items_available.notify_one();
        true
    }

    /// Takes all items that were posted since the last call, at least one. Returns `None` after the
    /// last one.
    ///
    /// Cancel safe.
    pub(super) async fn take(&self) -> Option<Vec<ToPeer>> {
        loop {
            let finishes = self.finishing.is_cancelled();
            let items = self.take_posted();
            if !items.is_empty() {
                return Some(items);
            }
            if finishes {
                return None;
            }
            self.items_available.notified().await;
        }
    }

    fn take_posted(&self) -> Vec<ToPeer> {
        let mut queued_items = lock(&self.queued_items);
        if let Some(learner) = self.learner_stats().filter(|_| !queued_items.is_empty()) {
            learner.on_write_started();
        }
        std::mem::take(&mut *queued_items)
    }

    pub(crate) fn unwritten_bytes(&self) -> usize {
        self.unwritten_bytes.load(Relaxed)
    }

    pub(super) fn on_written(&self, bytes: usize) {
        let rest = self.unwritten_bytes.fetch_sub(bytes, Relaxed) - bytes;
        if rest == 0 {
            self.catch_up_bytes.store(0, Relaxed);
        }
    }

    /// Raises the queue's limit by the part of a snapshot or of the log that was written. Later
    /// packets wait for the end of that transfer. Without the higher limit, many writes during
    /// that time would always close the link, and the learner would never catch up.
    /// The ordinary limit returns when the queue is empty.
    pub(super) fn on_chunk_written(&self, bytes: usize) {
        self.catch_up_bytes.fetch_add(bytes, Relaxed);
    }

    fn limit_bytes(&self) -> usize {
        self.bytes_max
            .saturating_add(self.catch_up_bytes.load(Relaxed))
    }

    /// Closes the link after it has sent all posted items, or after a time limit.
    pub(crate) fn close_after_drain(&self) {
        self.finishing.cancel();
        self.items_available.notify_one();
    }

    /// Closes the link at once. Items that still wait are not sent.
    pub(crate) fn close(&self) {
        self.closed.cancel();
    }

    /// Whether the link closes after it has sent all posted items.
    pub(super) fn is_draining(&self) -> bool {
        self.finishing.is_cancelled()
    }

    /// Waits until the link is closed.
    pub(crate) async fn closed(&self) {
        self.closed.cancelled().await;
    }

    /// Waits until the link must close, even if items still wait.
    pub(super) async fn wait_for_close_deadline(&self) {
        let too_long = async {
            self.finishing.cancelled().await;
            sleep(DRAIN_TIMEOUT).await;
        };
        tokio::select! {
            () = self.closed() => {}
            () = too_long => {}
        }
    }
}

const fn packets_of(item: &ToPeer) -> Option<&Bytes> {
    match item {
        ToPeer::Packets(packets) => Some(packets),
        ToPeer::Snapshot(_) | ToPeer::Log(_) => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn packets_of_size(bytes: usize) -> Vec<ToPeer> {
        vec![ToPeer::Packets(Bytes::from(vec![0; bytes]))]
    }

    #[tokio::test]
    async fn a_full_queue_closes_the_link_at_the_next_post() {
        let outgoing = SendQueue::new(10);
        assert!(
            outgoing.post(packets_of_size(100)),
            "an empty queue has room"
        );
        assert!(!outgoing.post(packets_of_size(1)));
        outgoing.closed().await;
    }

    #[tokio::test]
    async fn written_packets_free_the_queue() {
        let outgoing = SendQueue::new(10);
        assert!(outgoing.post(packets_of_size(100)));
        assert_eq!(outgoing.take().await.unwrap().len(), 1);
        outgoing.on_written(100);
        assert!(outgoing.post(packets_of_size(1)));
        assert!(outgoing.post(packets_of_size(1)));
        assert_eq!(outgoing.take().await.unwrap().len(), 2);
    }

    #[tokio::test]
    async fn a_written_snapshot_raises_the_limit_by_its_length() {
        let outgoing = SendQueue::new(10);
        outgoing.on_chunk_written(100);
        assert!(outgoing.post(packets_of_size(110)));
        assert!(outgoing.post(packets_of_size(1)));
        assert!(!outgoing.post(packets_of_size(1)));
        outgoing.closed().await;
    }

    #[tokio::test]
    async fn the_ordinary_limit_returns_when_the_learner_has_caught_up() {
        let outgoing = SendQueue::new(10);
        outgoing.on_chunk_written(100);
        assert!(outgoing.post(packets_of_size(50)));
        outgoing.on_written(20);
        assert!(outgoing.post(packets_of_size(1)));
        outgoing.on_written(31);
        assert!(outgoing.post(packets_of_size(11)));
        assert!(!outgoing.post(packets_of_size(1)));
    }

    #[tokio::test]
    async fn a_finishing_link_sends_all_posted_packets() {
        let outgoing = SendQueue::new(10);
        assert!(outgoing.post(packets_of_size(1)));
        outgoing.close_after_drain();
        assert_eq!(outgoing.take().await.unwrap().len(), 1);
        assert!(outgoing.take().await.is_none());
    }
}
