//! Finds the published and the staged value of one layer in a snapshot, with their facts.

use std::time::Duration;

use tracing::warn;
use zk_client::{Handle, Zxid};

use super::history::{RevisionHistory, newest_number};
use super::layers::LayerValue;
use super::notes::read_note;
use crate::cache::CachedNode;
use crate::cache::znode_cache::Snapshot;
use crate::error::{Error, Result};
use crate::layout::child_path;
use crate::layout::config::{CONFIG_STAGED, MIN_READY_DEFAULT, StagedValue, is_staged_value};
use crate::support::attempts::while_connected;
use crate::support::hash::StableHasher;

/// Reads one layer. It remembers the last published value, which saves requests.
#[derive(Debug)]
pub(super) struct LayerReader {
    zk: Handle,
    pub(super) path: String,
    published: LayerValue,
    /// The czxid of the newest revision.
    revision_czxid: Zxid,
    /// The time in the note of the published value, once the client has read it.
    min_ready: Option<Duration>,
}

impl LayerReader {
    pub(super) fn new(zk: &Handle, path: &str) -> Self {
        Self {
            zk: zk.clone(),
            path: path.to_owned(),
            published: LayerValue::default(),
            revision_czxid: Zxid::ZERO,
            min_ready: None,
        }
    }

    pub(super) fn staged_path(&self) -> String {
        child_path(&self.path, CONFIG_STAGED)
    }

    pub(super) async fn read_published(&mut self, snapshot: &Snapshot) -> LayerValue {
        let mut layer = LayerValue::default();
        let node = snapshot.get(&self.path);
        if let Some(node) = node.filter(|node| !node.data().is_empty()) {
            layer.data = node.data().clone();
            layer.number = self.find_number(snapshot, node).await;
        }
        // The newest revision is the last change among the history's children.
        let directory = snapshot.get(&self.history().directory());
        let revision_czxid = directory.map_or(Zxid::ZERO, |directory| directory.stat().pzxid);
        if layer.number != self.published.number || revision_czxid != self.revision_czxid {
            self.min_ready = None;
        }
        self.revision_czxid = revision_czxid;
        self.published = layer.clone();
        layer
    }

    /// Returns the staged value if it is for the instance with this name and id.
    pub(super) fn find_staged(
        &self,
        snapshot: &Snapshot,
        name: Option<&str>,
        id: StableHasher,
    ) -> Option<StagedValue> {
        let path = self.staged_path();
        let node = snapshot.get(&path)?;
        let staged = StagedValue::from_node(node.data(), node.stat())
            .inspect_err(|error| warn!(path, %error, "ignoring a znode that is no staged value"));
        let is_selected = |staged: &StagedValue| staged.selects(node.stat().czxid, name, Some(id));
        staged.ok().filter(is_selected)
    }

    pub(super) fn has_staged_value(&self, snapshot: &Snapshot) -> bool {
        let node = snapshot.get(&self.staged_path());
        node.is_some_and(|node| is_staged_value(node.data(), node.stat()))
    }

    /// The time after which this client confirms the published value. A report shows that time, so
    /// the default cannot satisfy a publisher whose longer time the client may not read.
    pub(super) async fn read_min_ready(&mut self) -> Duration {
        if let (None, Some(number)) = (self.min_ready, self.published.number) {
            let read = read_note(&self.zk, &self.path, number);
            let note = self.read_from_history(async { Ok(read.await?) }).await;
            self.min_ready = note.map(|note| note.of_revision(self.revision_czxid).min_ready());
        }
        self.min_ready.unwrap_or(MIN_READY_DEFAULT)
    }

    /// Finds the number of the published `value` in the history. This needs a request only after a
    /// withdrawal that the client has missed, and for a value that the history lacks.
    async fn find_number(&self, snapshot: &Snapshot, value: &CachedNode) -> Option<i32> {
        let history = self.history();
        let directory = snapshot.get(&history.directory())?.stat();
        let newest = newest_number(directory)?;
        // One transaction writes a value and its revision. A withdrawal writes the value again.
        let is_unchanged =
            self.published.number == Some(newest) && self.published.data == value.data();
        if directory.pzxid == value.stat().mzxid || is_unchanged {
            return Some(newest);
        }
        let data = self.read_from_history(history.read_if_readable(newest));
        (data.await?.as_ref() == Some(value.data())).then_some(newest)
    }

    async fn read_from_history<V>(&self, read: impl Future<Output = Result<V>>) -> Option<V> {
        let log = |error: &Error| {
            // The client handles the value again after a reconnect.
            if !error.is_unavailable() && !error.is_closed() {
                warn!(path = self.path, %error, "cannot read the history");
            }
        };
        while_connected(&self.zk, read).await.inspect_err(log).ok()
    }

    fn history(&self) -> RevisionHistory<'_> {
        RevisionHistory {
            zk: &self.zk,
            path: &self.path,
        }
    }
}
