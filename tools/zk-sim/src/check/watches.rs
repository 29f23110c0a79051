//! Checks that a connection receives exactly the watch events that are due (C7).
//!
//! The replies on a connection determine its watches. With the history, they also determine the
//! events between two replies: one for each watched change since the last reply, up to the zxid of
//! the next one.

use std::collections::{BTreeSet, VecDeque};

use zk_model::{CONFIG_NODE, NodeChangeKind, NodeState, TreeModel, is_at_or_below, parent_of};
use zk_proto::{
    ErrorCode, EventType, Perms, Request, Response, SetWatches, WatcherEvent, WatcherType, Zxid,
};

/// Watches by path.
#[derive(Debug, Default, Clone)]
struct WatchedPaths {
    data: BTreeSet<String>,
    children: BTreeSet<String>,
    persistent: BTreeSet<String>,
    recursive: BTreeSet<String>,
}

#[derive(Debug, Default)]
pub(crate) struct WatchChecker {
    watches: WatchedPaths,
    /// The index of the next change in the model's list.
    next_change_index: usize,
    /// The events that are due: zxid, type and path.
    due_events: VecDeque<(Zxid, EventType, String)>,
    /// Events that a setWatches caused. Its reply decides whether they are right.
    set_watches_events: Vec<(EventType, String)>,
    /// The first and the last state of the tree at which a paused setWatches may have registered a
    /// watch. The events in between are not exactly known.
    registering: Option<(Zxid, Zxid)>,
}

impl WatchChecker {
    /// Announces the reply of a setWatches during which the server applied transactions.
    pub(crate) const fn on_set_watches_paused(&mut self, start: Zxid, end: Zxid) {
        self.registering = Some((start, end));
    }

    /// Checks an event.
    pub(crate) fn on_event(
        &mut self,
        model: &TreeModel,
        zxid: Zxid,
        event: &WatcherEvent,
    ) -> Result<(), String> {
        if zxid == Zxid(-1) {
            self.set_watches_events
                .push((event.event, event.path.clone()));
            return Ok(());
        }
        if self.registering.is_some_and(|(_, end)| zxid <= end) {
            return self.on_event_while_registering(model, zxid, event);
        }
        self.finish_registering(model, zxid)?;
        self.advance_to(model, zxid);
        let first = self.due_events.front().map(|&(zxid, ..)| zxid);
        let is_selected = |due: &(Zxid, EventType, String)| {
            (Some(due.0), due.1, &due.2) == (first, event.event, &event.path)
        };
        match self.due_events.iter().position(is_selected) {
            Some(at) if first == Some(zxid) => {
                self.due_events.remove(at);
                Ok(())
            }
            Some(_) | None => Err(format!(
                "{:?} of {} at {zxid} is not the next event, due are {:?}",
                event.event, event.path, self.due_events
            )),
        }
    }

    /// Checks a reply, and updates the watches.
    pub(crate) fn on_reply(
        &mut self,
        model: &TreeModel,
        zxid: Zxid,
        request: &Request,
        result: &Result<Response, ErrorCode>,
    ) -> Result<(), String> {
        if !matches!(request, Request::SetWatches(_)) {
            self.finish_registering(model, zxid)?;
        }
        self.advance_to(model, zxid);
        if let Some((due, event, path)) = self.due_events.front() {
            return Err(format!(
                "the reply at {zxid} came before {event:?} of {path} at {due}"
            ));
        }
        if !self.set_watches_events.is_empty() && !matches!(request, Request::SetWatches(_)) {
            return Err(format!(
                "events without a setWatches: {:?}",
                self.set_watches_events
            ));
        }
        let watches = &mut self.watches;
        match (request, result) {
            (Request::Exists { path, watch: true }, Ok(_) | Err(ErrorCode::NO_NODE))
            | (Request::GetData { path, watch: true }, Ok(_)) => {
                watches.data.insert(path.clone());
            }
            (
                Request::GetChildren { path, watch: true }
                | Request::GetChildren2 { path, watch: true },
                Ok(_),
            ) => {
                watches.children.insert(path.clone());
            }
            (Request::AddWatch(add), Ok(_)) => {
                match add.mode {
                    0 => watches.persistent.insert(add.path.clone()),
                    _ => watches.recursive.insert(add.path.clone()),
                };
            }
            (Request::RemoveWatches { path, kind }, result) => {
                let is_removed = watches.remove(path, *kind);
                if is_removed != result.is_ok() {
                    return Err(format!("removing watches of {path} returned {result:?}"));
                }
            }
            (Request::SetWatches(registered), Ok(_)) => {
                return self.check_set_watches(model, zxid, registered);
            }
            _ => {}
        }
        Ok(())
    }

    /// Reads the changes up to a transaction, and notes the events that are due.
    fn advance_to(&mut self, model: &TreeModel, zxid: Zxid) {
        let (watches, due_events) = (&mut self.watches, &mut self.due_events);
        if watches.is_empty() {
            let rest = model
                .changes
                .get(self.next_change_index..)
                .unwrap_or_default();
            self.next_change_index += rest.partition_point(|change| change.zxid <= zxid);
            return;
        }
        while let Some(change) = model.changes.get(self.next_change_index)
            && change.zxid <= zxid
        {
            self.next_change_index += 1;
            let path = &change.path;
            // A client receives no event of a znode that it may not read, and its watches stay.
            let is_readable = change.is_readable;
            let mut is_watched = is_readable
                && watches.data.remove(path)
                    | watches.persistent.contains(path)
                    | watches
                        .recursive
                        .iter()
                        .any(|top| is_at_or_below(path, top));
            let event = match change.kind {
                NodeChangeKind::Created => EventType::NodeCreated,
                NodeChangeKind::DataChanged => EventType::NodeDataChanged,
                NodeChangeKind::Deleted => {
                    is_watched |= is_readable && watches.children.remove(path);
                    EventType::NodeDeleted
                }
            };
            if is_watched {
                due_events.push_back((change.zxid, event, path.clone()));
            }
            if change.kind != NodeChangeKind::DataChanged {
                let parent = parent_of(path);
                let is_readable = change.is_parent_readable;
                let is_watched = is_readable
                    && watches.children.remove(parent) | watches.persistent.contains(parent);
                if is_watched {
                    let event = EventType::NodeChildrenChanged;
                    due_events.push_back((change.zxid, event, parent.to_owned()));
                }
            }
        }
    }

    /// Checks that a watch, if it was already registered, would have caused the event.
    fn on_event_while_registering(
        &mut self,
        model: &TreeModel,
        zxid: Zxid,
        event: &WatcherEvent,
    ) -> Result<(), String> {
        let (watches, path) = (&mut self.watches, &event.path);
        let is_watched = watches.persistent.contains(path)
            | match event.event {
                EventType::NodeChildrenChanged => watches.children.remove(path),
                kind => {
                    watches.data.remove(path)
                        | (kind == EventType::NodeDeleted && watches.children.remove(path))
                        | watches
                            .recursive
                            .iter()
                            .any(|top| is_at_or_below(path, top))
                }
            };
        let is_changed = model
            .changes
            .iter()
            .rev()
            .filter(|change| change.zxid == zxid)
            .any(|change| change.path == *path || parent_of(&change.path) == path);
        (is_watched && is_changed)
            .then_some(())
            .ok_or_else(|| format!("{event:?} at {zxid} has no watch or no change"))
    }

    /// Checks that no standard watch has missed a change while a setWatches paused. All events up
    /// to `zxid` have arrived.
    fn finish_registering(&mut self, model: &TreeModel, zxid: Zxid) -> Result<(), String> {
        let Some((start, end)) = self.registering.take() else {
            return Ok(());
        };
        let end = end.min(zxid);
        self.next_change_index = model.changes.partition_point(|change| change.zxid <= end);
        let always_readable = |path| {
            let state = model.node_at(path, end);
            state.filter(|state| state.aversion == 0 && state.permits(Perms::READ))
        };
        let data = self
            .watches
            .data
            .iter()
            .filter(|path| always_readable(path).is_some_and(|state| state.mzxid > start));
        let children = self.watches.children.iter().filter(|path| {
            always_readable(path).is_some_and(|state| state.czxid <= start && state.pzxid > start)
        });
        match data.chain(children).next() {
            Some(path) => Err(format!("the watch of {path} missed a change after {start}")),
            None => Ok(()),
        }
    }

    fn check_set_watches(
        &mut self,
        model: &TreeModel,
        zxid: Zxid,
        registered: &SetWatches,
    ) -> Result<(), String> {
        let since = registered.relative_zxid;
        let end = self.registering.map_or(zxid, |(_, end)| end);
        let later = (zxid.max(Zxid::of_epoch(end.epoch())).0 + 1..=end.0).map(Zxid);
        let states: Vec<Zxid> = [zxid].into_iter().chain(later).collect();
        let mut seen = std::mem::take(&mut self.set_watches_events);
        // Backwards, because a later deletion may end only the later one of two watches on a path.
        for (change, paths) in [
            (EventType::NodeChildrenChanged, &registered.child),
            (EventType::NodeCreated, &registered.exist),
            (EventType::NodeDataChanged, &registered.data),
        ] {
            for path in paths {
                let at = |&at| missed_event(model.node_at(path, at), change, since);
                let mut possible: Vec<_> = states.iter().map(at).collect();
                // Servers write the first membership without a transaction. Its mzxid is the
                // beginning of an epoch, which can be newer than all that the client has seen.
                let state = model.node_at(path, zxid);
                if path == CONFIG_NODE && state.is_some_and(|state| state.mzxid == Zxid::ZERO) {
                    possible
                        .push(Some(EventType::NodeDataChanged).filter(|&event| event == change));
                }
                let is_it = |(event, of): &(_, _)| of == path && possible.contains(&Some(*event));
                if let Some(index) = seen.iter().rposition(is_it) {
                    seen.remove(index);
                } else if !possible.contains(&None) {
                    return Err(format!(
                        "setWatches since {since} missed {possible:?} of {path}"
                    ));
                } else if change == EventType::NodeChildrenChanged {
                    self.watches.children.insert(path.clone());
                } else {
                    self.watches.data.insert(path.clone());
                }
            }
        }
        if let Some((persistent, recursive)) = &registered.persistent {
            self.watches.persistent.extend(persistent.iter().cloned());
            self.watches.recursive.extend(recursive.iter().cloned());
        }
        seen.is_empty()
            .then_some(())
            .ok_or_else(|| format!("setWatches since {since} at {zxid} caused {seen:?}"))
    }
}

/// The event that setWatches sends instead of registering a watch, which waits for `change`.
fn missed_event(state: Option<&NodeState>, change: EventType, since: Zxid) -> Option<EventType> {
    let Some(state) = state else {
        return (change != EventType::NodeCreated).then_some(EventType::NodeDeleted);
    };
    let is_missed = match change {
        EventType::NodeDataChanged => state.mzxid > since,
        EventType::NodeChildrenChanged => state.pzxid > since,
        _ => true,
    };
    (is_missed && state.permits(Perms::READ)).then_some(change)
}

impl WatchedPaths {
    fn is_empty(&self) -> bool {
        self.data.is_empty()
            && self.children.is_empty()
            && self.persistent.is_empty()
            && self.recursive.is_empty()
    }

    fn remove(&mut self, path: &str, kind: i32) -> bool {
        match WatcherType::from_raw(kind) {
            Ok(WatcherType::Children) => self.children.remove(path),
            Ok(WatcherType::Data) => self.data.remove(path),
            Ok(WatcherType::Any) => {
                self.children.remove(path)
                    | self.data.remove(path)
                    | self.persistent.remove(path)
                    | self.recursive.remove(path)
            }
            Ok(WatcherType::Persistent) => self.persistent.remove(path),
            Ok(WatcherType::PersistentRecursive) => self.recursive.remove(path),
            Err(_) => false,
        }
    }
}
