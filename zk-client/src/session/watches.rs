//! Maps paths to their watchers, and merges the watches of one path.
//!
//! Apache's servers before 3.9 keep only the last kind of watch that a connection has set on a path
//! (ZOOKEEPER-4466), and cannot remove a single kind (ZOOKEEPER-4471). The client therefore never
//! requests a narrower watch than the path has, and removes the watch with the last watcher.
//!
//! | The path has | A watched read is sent | A persistent watch is sent |
//! |---|---|---|
//! | a persistent watch | without its watch | unchanged |
//! | a recursive watch | without its watch | as a recursive watch |
//!
//! A recursive watch does not report a changed list of children. The client derives that event from
//! the creation or deletion of a child.

use std::collections::{BTreeMap, BTreeSet};

use zk_proto::path::split;
use zk_proto::{AddWatch, AddWatchMode, EventType, Request, SetWatches, WatcherType, Zxid};

/// The id of a watcher within a client.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) struct WatcherId(pub(crate) u64);

impl WatcherId {
    /// The client itself.
    pub(crate) const INTERNAL: Self = Self(u64::MAX);
}

/// The kinds of watches that a server distinguishes. Wider kinds come later.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum WatchKind {
    /// A one-shot watch from getData or exists.
    Data,
    /// A one-shot watch from getChildren.
    Child,
    Persistent,
    Recursive,
}

impl WatchKind {
    fn of_request(request: &Request) -> Option<Self> {
        match request {
            Request::Exists { watch: true, .. } | Request::GetData { watch: true, .. } => {
                Some(Self::Data)
            }
            Request::GetChildren { watch: true, .. }
            | Request::GetChildren2 { watch: true, .. } => Some(Self::Child),
            Request::AddWatch(watch) if watch.mode == AddWatchMode::Persistent.to_raw() => {
                Some(Self::Persistent)
            }
            Request::AddWatch(_) => Some(Self::Recursive),
            _ => None,
        }
    }

    const fn is_persistent(self) -> bool {
        matches!(self, Self::Persistent | Self::Recursive)
    }
}

/// Whether the server has a watcher's watch.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum WatchStatus {
    /// The request that sets the watch has no reply yet.
    Pending,
    /// The server has the watch. `is_node_missing` is true if exists set it and found no znode.
    Confirmed { is_node_missing: bool },
    /// The request has no reply yet, and the watcher was already removed.
    Abandoned,
}

/// One receiver of events. The watchers of a path share the watch at the server.
#[derive(Debug)]
struct Watcher {
    path: String,
    watch_kind: WatchKind,
    status: WatchStatus,
    /// The kind of watch on which the request relies, if it was sent on the present connection.
    merged_kind: Option<WatchKind>,
    /// The generation of the session with which the watcher ends.
    pinned_generation: Option<u64>,
}

impl Watcher {
    fn is_confirmed(&self) -> bool {
        matches!(self.status, WatchStatus::Confirmed { .. })
    }

    /// The list in which the client resends this watch.
    fn set_watches_list(&self) -> SetWatchesList {
        let waits_for_creation = self.status
            == WatchStatus::Confirmed {
                is_node_missing: true,
            };
        match self.watch_kind {
            WatchKind::Data if waits_for_creation => SetWatchesList::Exist,
            WatchKind::Data => SetWatchesList::Data,
            WatchKind::Child => SetWatchesList::Child,
            WatchKind::Persistent => SetWatchesList::Persistent,
            WatchKind::Recursive => SetWatchesList::Recursive,
        }
    }
}

/// All watchers of a client.
#[derive(Debug, Default)]
pub(super) struct WatcherTable {
    by_id: BTreeMap<WatcherId, Watcher>,
    by_path: BTreeMap<String, BTreeSet<WatcherId>>,
    /// Number of recursive watchers. Without them, an event needs no search of its ancestors.
    recursive_count: usize,
    /// The widest persistent or recursive watch that the server has for each path.
    server_watches: BTreeMap<String, WatchKind>,
}

impl WatcherTable {
    /// Adds a watcher before its request is sent.
    pub(super) fn register(
        &mut self,
        id: WatcherId,
        request: &Request,
        pinned_generation: Option<u64>,
    ) {
        let Some(watch_kind) = WatchKind::of_request(request) else {
            return;
        };
        let Some(path) = request.path() else {
            return;
        };

        let path = path.to_owned();
        self.by_path.entry(path.clone()).or_default().insert(id);
        self.recursive_count += usize::from(watch_kind == WatchKind::Recursive);
        let status = WatchStatus::Pending;
        self.by_id.insert(
            id,
            Watcher {
                path,
                watch_kind,
                status,
                merged_kind: None,
                pinned_generation,
            },
        );
    }

    /// Records that the request of a watcher is being sent. Returns the request to send instead, if
    /// the path has a wider watch or an earlier request is about to set one.
    pub(super) fn merge_request(&mut self, id: WatcherId, request: &Request) -> Option<Request> {
        let watch_kind = WatchKind::of_request(request)?;
        let path = request.path()?;
        let merged_kind = self
            .watchers_at(path)
            .filter(|(_, other)| other.watch_kind.is_persistent())
            .filter_map(|(_, other)| other.merged_kind)
            .chain(self.server_watches.get(path).copied())
            .fold(watch_kind, Ord::max);
        self.by_id.get_mut(&id)?.merged_kind = Some(merged_kind);
        if merged_kind == watch_kind {
            return None;
        }

        let path = path.to_owned();
        let watch = false;
        Some(match request {
            Request::AddWatch(_) => {
                let mode = AddWatchMode::PersistentRecursive.to_raw();
                Request::AddWatch(AddWatch { path, mode })
            }
            Request::Exists { .. } => Request::Exists { path, watch },
            Request::GetData { .. } => Request::GetData { path, watch },
            Request::GetChildren { .. } => Request::GetChildren { path, watch },
            _ => Request::GetChildren2 { path, watch },
        })
    }

    /// Records that the server has set the watch. If the watcher was removed in the meantime,
    /// returns the request that removes the watch.
    pub(super) fn confirm_watch(
        &mut self,
        id: WatcherId,
        is_node_missing: bool,
    ) -> Option<Request> {
        let watcher = self.by_id.get_mut(&id)?;
        if watcher.watch_kind.is_persistent() {
            let kind = watcher.merged_kind.unwrap_or(watcher.watch_kind);
            self.server_watches.insert(watcher.path.clone(), kind);
        }
        if watcher.status == WatchStatus::Abandoned {
            return self.remove_confirmed_watcher(id);
        }
        watcher.status = WatchStatus::Confirmed { is_node_missing };
        None
    }

    /// Whether an answered read relies on a persistent watch that the server has rejected.
    pub(super) fn is_watch_missing(&self, id: WatcherId) -> bool {
        self.by_id.get(&id).is_some_and(|watcher| {
            watcher.merged_kind.is_some_and(WatchKind::is_persistent)
                && !self.server_watches.contains_key(&watcher.path)
        })
    }

    /// Removes a watcher whose request has failed.
    pub(super) fn remove_watcher(&mut self, id: WatcherId) {
        if let Some(watcher) = self.by_id.remove(&id) {
            self.remove_from_path_index(id, &watcher);
        }
    }

    /// Removes a watcher. Returns the request that removes the server's watch, if no other watcher
    /// needs it.
    pub(super) fn unregister(&mut self, id: WatcherId) -> Option<Request> {
        let watcher = self.by_id.get_mut(&id)?;
        if let WatchStatus::Pending | WatchStatus::Abandoned = watcher.status {
            // If the client removed the watch now, the pending request would set it again.
            watcher.status = WatchStatus::Abandoned;
            return None;
        }
        self.remove_confirmed_watcher(id)
    }

    /// Removes a watcher whose watch is set. Returns the request that removes the server's watch,
    /// if this was the last watcher of its path.
    fn remove_confirmed_watcher(&mut self, id: WatcherId) -> Option<Request> {
        let watcher = self.by_id.remove(&id)?;
        self.remove_from_path_index(id, &watcher);
        if self.by_path.contains_key(&watcher.path) {
            return None;
        }
        self.server_watches.remove(&watcher.path);
        Some(unwatch_request(watcher.path))
    }

    /// Removes a watcher from the index of paths.
    fn remove_from_path_index(&mut self, id: WatcherId, watcher: &Watcher) {
        self.recursive_count -= usize::from(watcher.watch_kind == WatchKind::Recursive);
        if let Some(ids) = self.by_path.get_mut(&watcher.path) {
            ids.remove(&id);
            if ids.is_empty() {
                self.by_path.remove(&watcher.path);
            }
        }
    }

    /// The watchers of a path.
    fn watchers_at(&self, path: &str) -> impl Iterator<Item = (WatcherId, &Watcher)> {
        let ids = self.by_path.get(path).into_iter().flatten();
        ids.filter_map(|id| Some((*id, self.by_id.get(id)?)))
    }

    /// Returns the watchers that receive an event, and for each one whether this is its last event.
    pub(super) fn fire(&mut self, event: EventType, path: &str) -> Vec<(WatcherId, bool)> {
        let is_derived = self.has_recursive_watch(path);
        let concerns = |watch_kind| match (event, watch_kind) {
            (EventType::None, _) => false,
            (EventType::NodeCreated | EventType::NodeDataChanged, WatchKind::Data) => true,
            (EventType::NodeCreated | EventType::NodeDataChanged, WatchKind::Child) => false,
            (EventType::NodeChildrenChanged, WatchKind::Data | WatchKind::Recursive) => false,
            (EventType::NodeChildrenChanged, WatchKind::Child) => true,
            // A server that keeps both kinds also sends the event that the client has derived.
            (EventType::NodeChildrenChanged, WatchKind::Persistent) => !is_derived,
            (EventType::NodeDeleted, WatchKind::Data | WatchKind::Child) => true,
            (_, WatchKind::Persistent | WatchKind::Recursive) => true,
        };

        let mut watchers = self
            .watchers_at(path)
            .filter(|(_, watcher)| watcher.is_confirmed() && concerns(watcher.watch_kind))
            .map(|(id, watcher)| (id, !watcher.watch_kind.is_persistent()))
            .collect::<Vec<_>>();
        if self.recursive_count > 0 && concerns(WatchKind::Recursive) {
            for ancestor in ancestors(path) {
                for (id, watcher) in self.watchers_at(ancestor) {
                    if watcher.is_confirmed() && watcher.watch_kind == WatchKind::Recursive {
                        watchers.push((id, false));
                    }
                }
            }
        }
        self.remove_finished_watchers(&watchers);
        watchers
    }

    /// Removes the watchers that have received their last event.
    fn remove_finished_watchers(&mut self, fired: &[(WatcherId, bool)]) {
        for &(id, is_last) in fired {
            if is_last {
                self.remove_watcher(id);
            }
        }
    }

    /// A recursive watch on a parent reports a created or deleted child, but not the changed list
    /// of children. Returns the parent and the watchers of that list, like [`fire`](Self::fire).
    pub(super) fn fire_parent_child_watches<'a>(
        &mut self,
        event: EventType,
        path: &'a str,
    ) -> Option<(&'a str, Vec<(WatcherId, bool)>)> {
        if !matches!(event, EventType::NodeCreated | EventType::NodeDeleted) {
            return None;
        }
        let parent = ancestors(path)
            .next()
            .filter(|parent| self.has_recursive_watch(parent))?;
        let waiting = self.watchers_at(parent).filter(|(_, watcher)| {
            matches!(watcher.watch_kind, WatchKind::Child | WatchKind::Persistent)
                && watcher.is_confirmed()
        });
        let watchers = waiting
            .map(|(id, watcher)| (id, !watcher.watch_kind.is_persistent()))
            .collect::<Vec<_>>();
        self.remove_finished_watchers(&watchers);
        Some((parent, watchers))
    }

    fn has_recursive_watch(&self, path: &str) -> bool {
        self.server_watches.get(path) == Some(&WatchKind::Recursive)
    }

    /// Returns the request that removes an unneeded persistent watch, after the last one-shot
    /// watcher that used it.
    pub(super) fn remove_unneeded_watch(&mut self, path: &str) -> Option<Request> {
        if self.by_path.contains_key(path) || !self.server_watches.contains_key(path) {
            return None;
        }
        self.server_watches.remove(path);
        Some(unwatch_request(path.to_owned()))
    }

    /// The persistent watchers, which have missed all events while there was no connection.
    pub(super) fn persistent_watchers(&self) -> Vec<WatcherId> {
        self.confirmed_watchers()
            .filter(|(_, watcher)| watcher.watch_kind.is_persistent())
            .map(|(id, _)| id)
            .collect()
    }

    /// The persistent watchers that receive the events of `path`.
    pub(super) fn persistent_watchers_of(&self, path: &str) -> Vec<WatcherId> {
        let direct = self.watchers_at(path);
        let direct = direct.filter(|(_, watcher)| watcher.watch_kind.is_persistent());
        let above = ancestors(path).flat_map(|ancestor| self.watchers_at(ancestor));
        let recursive = above.filter(|(_, watcher)| watcher.watch_kind == WatchKind::Recursive);
        direct
            .chain(recursive)
            .filter(|(_, watcher)| watcher.is_confirmed())
            .map(|(id, _)| id)
            .collect()
    }

    /// The watchers whose watches the server has set.
    fn confirmed_watchers(&self) -> impl Iterator<Item = (WatcherId, &Watcher)> {
        self.by_id
            .iter()
            .filter(|(_, watcher)| watcher.is_confirmed())
            .map(|(id, watcher)| (*id, watcher))
    }

    /// Returns the requests that resend all watches on a new connection. Each contains paths of at
    /// most `bytes_max` bytes, or a single path.
    pub(super) fn set_watches_requests(
        &mut self,
        relative_zxid: Zxid,
        bytes_max: usize,
    ) -> Vec<SetWatches> {
        // The new server has only the watches in these requests.
        self.server_watches.clear();
        for watcher in self.by_id.values_mut() {
            watcher.merged_kind = None;
            let kind = watcher.watch_kind;
            if kind.is_persistent() && watcher.is_confirmed() {
                let widest = self
                    .server_watches
                    .entry(watcher.path.clone())
                    .or_insert(kind);
                *widest = kind.max(*widest);
            }
        }

        let has_persistent = !self.server_watches.is_empty();
        let empty_chunk = || SetWatches {
            relative_zxid,
            persistent: has_persistent.then(Default::default),
            ..SetWatches::default()
        };
        let mut chunks = Vec::new();
        let mut chunk = empty_chunk();
        let mut bytes = 0;
        for (list, path) in self.watches_to_resend() {
            let path_bytes = path.len() + 4;
            if bytes > 0 && bytes + path_bytes > bytes_max {
                chunks.push(std::mem::replace(&mut chunk, empty_chunk()));
                bytes = 0;
            }
            bytes += path_bytes;
            let path = path.to_owned();
            match (list, &mut chunk.persistent) {
                (SetWatchesList::Data, _) => chunk.data.push(path),
                (SetWatchesList::Exist, _) => chunk.exist.push(path),
                (SetWatchesList::Child, _) => chunk.child.push(path),
                (SetWatchesList::Persistent, Some((paths, _)))
                | (SetWatchesList::Recursive, Some((_, paths))) => {
                    paths.push(path);
                }
                (SetWatchesList::Persistent | SetWatchesList::Recursive, None) => {}
            }
        }
        if bytes > 0 {
            chunks.push(chunk);
        }
        chunks
    }

    /// Every watch that the server must have, without duplicates.
    fn watches_to_resend(&self) -> BTreeSet<(SetWatchesList, &str)> {
        self.confirmed_watchers()
            .map(|(_, watcher)| (watcher.set_watches_list(), watcher.path.as_str()))
            .collect()
    }

    /// Removes the watchers of one session, or all watchers, and returns them.
    pub(super) fn end_watchers(&mut self, generation: Option<u64>) -> Vec<WatcherId> {
        let ended = self
            .by_id
            .iter()
            .filter(|(_, watcher)| generation.is_none() || watcher.pinned_generation == generation)
            .map(|(id, _)| *id)
            .collect::<Vec<_>>();
        for id in &ended {
            self.remove_watcher(*id);
        }
        ended
    }
}

/// The lists of a setWatches2 request, in its order. Wider watches come later and so remain.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum SetWatchesList {
    Data,
    Exist,
    Child,
    Persistent,
    Recursive,
}

/// The request that removes all kinds of watches from a path.
fn unwatch_request(path: String) -> Request {
    let kind = WatcherType::Any.to_raw();
    Request::RemoveWatches { path, kind }
}

/// The paths above `path`, from its parent up to the root.
fn ancestors(path: &str) -> impl Iterator<Item = &str> {
    std::iter::successors(split(path), |(parent, _)| split(parent)).map(|(parent, _)| parent)
}

#[cfg(test)]
mod tests {
    use zk_proto::AddWatchMode::{Persistent, PersistentRecursive};

    use super::*;

    fn watched_get_request(path: &str) -> Request {
        let path = path.to_owned();
        Request::GetData { path, watch: true }
    }

    fn add_watch_request(path: &str, mode: AddWatchMode) -> Request {
        Request::AddWatch(AddWatch {
            path: path.to_owned(),
            mode: mode.to_raw(),
        })
    }

    fn add_confirmed_watcher(watches: &mut WatcherTable, id: u64, request: &Request) -> WatcherId {
        let id = WatcherId(id);
        watches.register(id, request, None);
        assert_eq!(watches.confirm_watch(id, false), None);
        id
    }

    fn remove_all_watches_request(path: &str) -> Option<Request> {
        let path = path.to_owned();
        let kind = WatcherType::Any.to_raw();
        Some(Request::RemoveWatches { path, kind })
    }

    #[test]
    fn ancestors_go_up_to_the_root() {
        assert_eq!(ancestors("/a/b/c").collect::<Vec<_>>(), ["/a/b", "/a", "/"]);
        assert_eq!(ancestors("/a").collect::<Vec<_>>(), ["/"]);
        assert_eq!(ancestors("/").count(), 0);
    }

    #[test]
    fn the_watch_of_a_path_is_removed_with_its_last_watcher_only() {
        let mut watches = WatcherTable::default();
        let first = add_confirmed_watcher(&mut watches, 1, &watched_get_request("/a"));
        let second = add_confirmed_watcher(&mut watches, 2, &watched_get_request("/a"));
        assert_eq!(watches.unregister(first), None);
        assert_eq!(watches.unregister(second), remove_all_watches_request("/a"));
        assert_eq!(watches.unregister(second), None);
    }

    #[test]
    fn removing_one_mode_leaves_the_others_of_the_path() {
        let mut watches = WatcherTable::default();
        let stream = add_confirmed_watcher(&mut watches, 1, &add_watch_request("/a", Persistent));
        let tree = add_confirmed_watcher(
            &mut watches,
            2,
            &add_watch_request("/a", PersistentRecursive),
        );
        let once = add_confirmed_watcher(&mut watches, 3, &watched_get_request("/a"));
        assert_eq!(watches.unregister(once), None);
        assert_eq!(watches.unregister(stream), None);
        assert_eq!(
            watches.fire(EventType::NodeDataChanged, "/a"),
            [(tree, false)]
        );
        assert_eq!(watches.unregister(tree), remove_all_watches_request("/a"));
    }

    #[test]
    fn a_watcher_dropped_before_the_reply_removes_its_watch_afterwards() {
        let mut watches = WatcherTable::default();
        watches.register(WatcherId(1), &watched_get_request("/a"), None);
        assert_eq!(watches.unregister(WatcherId(1)), None);
        assert_eq!(watches.fire(EventType::NodeDeleted, "/a"), []);
        assert_eq!(
            watches.confirm_watch(WatcherId(1), false),
            remove_all_watches_request("/a")
        );
    }

    #[test]
    fn a_pending_watch_survives_the_removal_of_another_watcher() {
        let mut watches = WatcherTable::default();
        let first = add_confirmed_watcher(&mut watches, 1, &watched_get_request("/a"));
        watches.register(WatcherId(2), &watched_get_request("/a"), None);
        assert_eq!(watches.unregister(first), None);
    }

    #[test]
    fn an_event_reaches_every_mode_that_it_concerns() {
        let mut watches = WatcherTable::default();
        let once = add_confirmed_watcher(&mut watches, 1, &watched_get_request("/a/b"));
        let stream = add_confirmed_watcher(&mut watches, 2, &add_watch_request("/a/b", Persistent));
        let tree = add_confirmed_watcher(
            &mut watches,
            3,
            &add_watch_request("/a", PersistentRecursive),
        );
        let root = add_confirmed_watcher(
            &mut watches,
            4,
            &add_watch_request("/", PersistentRecursive),
        );
        let watchers = watches.fire(EventType::NodeDataChanged, "/a/b");
        let all = [(once, true), (stream, false), (tree, false), (root, false)];
        assert_eq!(watchers, all);
        let watchers = watches.fire(EventType::NodeChildrenChanged, "/a/b");
        assert_eq!(watchers, [(stream, false)]);
    }

    #[test]
    fn watches_are_resent_in_bounded_chunks() {
        let mut watches = WatcherTable::default();
        for i in 0..1000 {
            add_confirmed_watcher(
                &mut watches,
                i,
                &watched_get_request(&format!("/{:0>99}", i % 500)),
            );
        }
        let chunks = watches.set_watches_requests(Zxid(7), 1050);
        assert_eq!(chunks.len(), 50);
        let mut paths = Vec::new();
        for chunk in chunks {
            assert!(chunk.data.iter().map(|path| path.len() + 4).sum::<usize>() <= 1050);
            assert_eq!((chunk.relative_zxid, chunk.persistent), (Zxid(7), None));
            paths.extend(chunk.data);
        }
        paths.sort_unstable();
        paths.dedup();
        assert_eq!(paths.len(), 500);
    }
}
