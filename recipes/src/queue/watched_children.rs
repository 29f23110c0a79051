//! The names in a directory of a queue. The consumer lists them once, and then keeps them up to
//! date from the events of a watch.

use std::collections::BTreeSet;
use std::mem::take;

use futures::FutureExt;
use tokio::task::coop::consume_budget;
use tracing::warn;
use zk_client::{Handle, WatchEvent, WatchItem, WatchStream, Zxid};
use zk_proto::path::parent_of;

use crate::error::{Error, Result};
use crate::layout::{ItemKey, is_reserved_name};

/// Sorts in the order of the queue.
pub(super) type ItemKeyAndName = (ItemKey, String);

/// Returns the key by which a name sorts, or `None` for a foreign name.
type NameParser<K> = Box<dyn Fn(&str) -> Option<K> + Send + Sync>;

/// A change that concerns more than the set of names.
pub(super) enum NameChange<K> {
    /// A list has replaced all names. It shows the directory with this czxid, or none.
    Listed(Option<Zxid>),
    Deleted((K, String)),
}

/// The names of the znodes below one path, each with its key.
pub(crate) struct WatchedChildren<K> {
    zk: Handle,
    path: String,
    parse: NameParser<K>,
    events: WatchStream,
    pub(crate) names: BTreeSet<(K, String)>,
    /// Whether events may be missing, so that the names need a new list.
    pub(crate) is_outdated: bool,
    /// Why the events have ended. The stream reports that only once.
    end: Error,
    /// The form that names should have, for the warning about a foreign name. It is `None` after
    /// that warning, so the warning is logged only once.
    expected_name: Option<&'static str>,
    /// The changes that the owner has not taken yet. `None` unless it wants them.
    changes: Option<Vec<NameChange<K>>>,
}

impl<K: Ord> WatchedChildren<K> {
    pub(crate) async fn start_watching(
        zk: &Handle,
        path: &str,
        parse: impl Fn(&str) -> Option<K> + Send + Sync + 'static,
    ) -> Result<Self> {
        Ok(Self {
            events: zk.watch(path).recursive().await?,
            zk: zk.clone(),
            path: path.to_owned(),
            parse: Box::new(parse),
            names: BTreeSet::new(),
            is_outdated: true,
            end: Error::Stopped,
            expected_name: None,
            changes: None,
        })
    }

    /// Logs one warning if a znode has a foreign name. It is probably a producer's mistake.
    pub(crate) const fn warn_about_other_names(&mut self, expected: &'static str) {
        self.expected_name = Some(expected);
    }

    /// Records the changes from now on, for an owner that keeps some of the names elsewhere.
    pub(super) fn record_changes(&mut self) {
        self.changes = Some(Vec::new());
    }

    pub(super) fn take_changes(&mut self) -> Vec<NameChange<K>> {
        self.changes.as_mut().map(take).unwrap_or_default()
    }

    fn record(&mut self, change: NameChange<K>) {
        if let Some(changes) = &mut self.changes {
            changes.push(change);
        }
    }

    /// Returns the names after all events that have already arrived.
    pub(crate) async fn refresh_names(&mut self) -> Result<&BTreeSet<(K, String)>> {
        loop {
            self.apply_events()?;
            if !self.is_outdated {
                return Ok(&self.names);
            }
            // Events that are older than the list do no harm. All events up to the state of the
            // list follow, so the names end up correct.
            let children = self.zk.children(&*self.path).optional().await?;
            let czxid = children.as_ref().map(|children| children.stat.czxid);
            self.record(NameChange::Listed(czxid));
            let listed = children.map_or_else(Vec::new, |children| children.names);
            self.names.clear();
            for name in listed {
                self.insert(name);
                consume_budget().await;
            }
            self.is_outdated = false;
        }
    }

    fn insert(&mut self, name: String) {
        if let Some(key) = (self.parse)(&name) {
            self.names.insert((key, name));
        } else if let Some(expected) = self.expected_name.take_if(|_| !is_reserved_name(&name)) {
            let path = &self.path;
            warn!(
                path,
                name, "ignoring a znode with an invalid name, expected {expected}"
            );
        }
    }

    /// Forgets a name whose znode is gone. An ACL may have hidden the event.
    pub(crate) fn remove(&mut self, name: String) {
        if let Some(key) = (self.parse)(&name) {
            let entry = (key, name);
            self.names.remove(&entry);
            self.record(NameChange::Deleted(entry));
        }
    }

    fn apply_events(&mut self) -> Result<()> {
        while let Some(event) = self.events.next().now_or_never() {
            self.on_event(event)?;
        }
        Ok(())
    }

    pub(crate) async fn wait_for_event(&mut self) -> Result<()> {
        let event = self.events.next().await;
        self.on_event(event)
    }

    fn on_event(&mut self, event: Option<WatchItem>) -> Result<()> {
        if let Some(Err(end)) = event {
            self.end = end.into();
        }
        let Some(Ok(event)) = event else {
            return Err(self.end.clone());
        };
        let name = event.path().and_then(|path| self.child_name(path));
        match (event, name) {
            (WatchEvent::Gap { .. }, _) => self.is_outdated = true,
            // The names of a new directory begin again.
            (WatchEvent::Created { path, .. }, None) if path == self.path => {
                self.is_outdated = true;
            }
            (WatchEvent::Created { .. }, Some(name)) => self.insert(name),
            (WatchEvent::Deleted { .. }, Some(name)) => self.remove(name),
            _ => {}
        }
        Ok(())
    }

    /// Returns `None` unless the path is that of a direct child.
    fn child_name(&self, path: &str) -> Option<String> {
        if parent_of(path) != self.path {
            return None;
        }
        let (_, name) = path.rsplit_once('/')?;
        Some(name.to_owned())
    }
}
