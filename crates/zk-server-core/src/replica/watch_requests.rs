//! Sets, restores, checks and removes the watches of clients, and sends their events.

use alloc::string::String;
use alloc::vec;

use zk_proto::path::parent_of;
use zk_proto::{
    AddWatch, AddWatchMode, ErrorCode, EventType, KeeperState, Perms, Response, SetWatches,
    WatcherEvent, WatcherType, Zxid,
};

use super::Replica;
use crate::replica::watch_table::{EventRecipients, WatchListKind, WatchModes};
use crate::session::ConnSlot;
use crate::tree::{ZnodeChange, ZnodeChangeKind};
use crate::{Limit, Limits};

/// The zxid in events that a client missed and receives after setWatches.
const MISSED_EVENT_ZXID: Zxid = Zxid(-1);

/// The kinds of watches in a setWatches.
#[derive(Debug, Clone, Copy)]
pub(super) enum RestoredWatchKind {
    Data,
    Exists,
    Children,
    Persistent,
    Recursive,
}

/// The remaining paths of a setWatches.
#[derive(Debug)]
pub(crate) struct WatchesToRestore {
    /// The newest transaction that the client has seen.
    pub(super) relative_zxid: Zxid,
    lists: [(RestoredWatchKind, vec::IntoIter<String>); 5],
}

impl WatchesToRestore {
    fn new(watches: SetWatches) -> Self {
        let SetWatches {
            relative_zxid,
            data,
            exist,
            child,
            persistent,
        } = watches;
        let (persistent, recursive) = persistent.unwrap_or_default();
        let lists = [
            (RestoredWatchKind::Data, data),
            (RestoredWatchKind::Exists, exist),
            (RestoredWatchKind::Children, child),
            (RestoredWatchKind::Persistent, persistent),
            (RestoredWatchKind::Recursive, recursive),
        ];
        Self {
            relative_zxid,
            lists: lists.map(|(watch_kind, paths)| (watch_kind, paths.into_iter())),
        }
    }

    /// Takes the next path with the kind of its watch.
    pub(super) fn next(&mut self) -> Option<(RestoredWatchKind, String)> {
        let mut lists = self.lists.iter_mut();
        lists.find_map(|(watch_kind, paths)| Some((*watch_kind, paths.next()?)))
    }

    /// The number of watches that the request can set, and the bytes of their paths.
    fn count_and_bytes(&self) -> (usize, usize) {
        let mut room = (0, 0);
        for (watch_kind, paths) in &self.lists {
            let lists = match watch_kind {
                RestoredWatchKind::Persistent => 2,
                RestoredWatchKind::Data
                | RestoredWatchKind::Exists
                | RestoredWatchKind::Children
                | RestoredWatchKind::Recursive => 1,
            };
            room.0 += lists * paths.len();
            room.1 += lists * paths.as_slice().iter().map(String::len).sum::<usize>();
        }
        room
    }
}

impl Replica {
    /// Sets the standard watch of a read.
    pub(super) fn add_standard_watch(
        &mut self,
        slot: ConnSlot,
        path: &str,
        watch_list: WatchListKind,
    ) -> Result<(), ErrorCode> {
        self.check_watch_path(slot, path)?;
        if let Err(limit) = self.check_watch_limits(slot, 1, path.len())
            && !self
                .watches
                .contains(slot, path, watch_list, WatchModes::ANY)
        {
            return Err(self.reject_over_limit(slot, limit));
        }
        self.watches
            .add(slot, path, watch_list, WatchModes::STANDARD);
        Ok(())
    }

    /// Refuses to watch a path that is too long for a znode.
    fn check_watch_path(&mut self, slot: ConnSlot, path: &str) -> Result<(), ErrorCode> {
        if self.config.limits.allows_path(path) {
            Ok(())
        } else {
            Err(self.reject_over_limit(slot, Limit::Path))
        }
    }

    /// Checks whether the session can have this many more watches, on paths with this many bytes.
    fn check_watch_limits(
        &self,
        slot: ConnSlot,
        watches: usize,
        bytes: usize,
    ) -> Result<(), Limit> {
        let overhead = (self.watches.count(slot) + watches) * Limits::WATCH_OVERHEAD_BYTES;
        let total = overhead + self.watches.path_bytes(slot) + bytes;
        if total > self.config.limits.watch_bytes_per_session_max {
            return Err(Limit::WatchBytesPerSession);
        }
        Ok(())
    }

    /// Sets a persistent watch. The znode does not have to exist or be readable, because the server
    /// checks the ACL for each event.
    pub(super) fn add_watch(
        &mut self,
        slot: ConnSlot,
        add: &AddWatch,
    ) -> Result<Response, ErrorCode> {
        let mode = AddWatchMode::from_raw(add.mode).map_err(|_| ErrorCode::MARSHALLING_ERROR)?;
        self.check_watch_path(slot, &add.path)?;
        if let Err(limit) = self.check_watch_limits(slot, 2, 2 * add.path.len()) {
            return Err(self.reject_over_limit(slot, limit));
        }
        match mode {
            AddWatchMode::Persistent => self.add_persistent_watch(slot, &add.path),
            AddWatchMode::PersistentRecursive => self.add_recursive_watch(slot, &add.path),
        }
        Ok(Response::Code(ErrorCode::OK))
    }

    fn add_persistent_watch(&mut self, slot: ConnSlot, path: &str) {
        for watch_list in [WatchListKind::Data, WatchListKind::Children] {
            self.watches
                .add(slot, path, watch_list, WatchModes::PERSISTENT);
        }
    }

    fn add_recursive_watch(&mut self, slot: ConnSlot, path: &str) {
        self.watches
            .add(slot, path, WatchListKind::Data, WatchModes::RECURSIVE);
    }

    /// Begins to restore the watches of a client that has connected again.
    pub(super) fn begin_set_watches(
        &mut self,
        slot: ConnSlot,
        watches: SetWatches,
    ) -> Result<WatchesToRestore, ErrorCode> {
        let restoring = WatchesToRestore::new(watches);
        let mut paths = restoring
            .lists
            .iter()
            .flat_map(|(_, paths)| paths.as_slice());
        if !paths.all(|path| self.config.limits.allows_path(path)) {
            return Err(self.reject_over_limit(slot, Limit::Path));
        }
        let (watches, bytes) = restoring.count_and_bytes();
        match self.check_watch_limits(slot, watches, bytes) {
            Ok(()) => Ok(restoring),
            Err(limit) => Err(self.reject_over_limit(slot, limit)),
        }
    }

    /// Restores a watch. If the client has missed an event that would have ended the watch, sends
    /// this event instead.
    ///
    /// The watch of a znode that the client may not read is always restored. Otherwise the end of
    /// the watch would reveal that the znode changed.
    pub(super) fn restore_watch(
        &mut self,
        slot: ConnSlot,
        path: &str,
        watch_kind: RestoredWatchKind,
        since: Zxid,
    ) {
        let watch_list = match watch_kind {
            RestoredWatchKind::Data | RestoredWatchKind::Exists => WatchListKind::Data,
            RestoredWatchKind::Children => WatchListKind::Children,
            RestoredWatchKind::Persistent => return self.add_persistent_watch(slot, path),
            RestoredWatchKind::Recursive => return self.add_recursive_watch(slot, path),
        };
        match self.missed_event(slot, path, watch_kind, since) {
            Some(event) => self.push_event(event, path, MISSED_EVENT_ZXID, &[slot]),
            None => self
                .watches
                .add(slot, path, watch_list, WatchModes::STANDARD),
        }
    }

    /// The event that would have ended the watch since the transaction `since`.
    fn missed_event(
        &mut self,
        slot: ConnSlot,
        path: &str,
        watch_kind: RestoredWatchKind,
        since: Zxid,
    ) -> Option<EventType> {
        let Some(node) = self.tree.get(path) else {
            return match watch_kind {
                RestoredWatchKind::Data | RestoredWatchKind::Children => {
                    Some(EventType::NodeDeleted)
                }
                RestoredWatchKind::Exists
                | RestoredWatchKind::Persistent
                | RestoredWatchKind::Recursive => None,
            };
        };
        let stat = node.persisted_stat();
        let event = match watch_kind {
            RestoredWatchKind::Data if stat.mzxid > since => EventType::NodeDataChanged,
            RestoredWatchKind::Exists => EventType::NodeCreated,
            RestoredWatchKind::Children if stat.pzxid > since => EventType::NodeChildrenChanged,
            RestoredWatchKind::Data
            | RestoredWatchKind::Children
            | RestoredWatchKind::Persistent
            | RestoredWatchKind::Recursive => {
                return None;
            }
        };
        let who = &self.conns.get(slot).identities;
        let may_read = self.policy.authorize(who, node.acl(), Perms::READ);
        self.counters.events_withheld += u64::from(!may_read);
        may_read.then_some(event)
    }

    pub(super) fn check_watches(
        &self,
        slot: ConnSlot,
        path: &str,
        kind: i32,
    ) -> Result<Response, ErrorCode> {
        let places = lists_and_modes(kind)?;
        let has = |&(watch_list, modes): &(WatchListKind, WatchModes)| {
            self.watches.contains(slot, path, watch_list, modes)
        };
        ok_or_no_watcher(places.iter().any(has))
    }

    pub(super) fn remove_watches(
        &mut self,
        slot: ConnSlot,
        path: &str,
        kind: i32,
    ) -> Result<Response, ErrorCode> {
        let mut removed = false;
        for &(watch_list, modes) in lists_and_modes(kind)? {
            removed |= self.watches.remove(slot, path, watch_list, modes);
        }
        ok_or_no_watcher(removed)
    }

    /// Sends events about the changes of a transaction to all watchers that may read the znodes.
    pub(super) fn notify_changes(&mut self, zxid: Zxid, changes: &[ZnodeChange]) {
        let summary = self.watches.summary();
        if summary.data_watches == 0 && summary.child_watches == 0 {
            return;
        }
        for ZnodeChange {
            kind,
            path,
            acl,
            parent_acl,
        } in changes
        {
            let mut recipients = core::mem::take(&mut self.recipients);
            let may_read =
                |slot| (self.policy).authorize(&self.conns.get(slot).identities, acl, Perms::READ);
            self.watches.begin_event();
            self.watches.trigger_data(path, may_read, &mut recipients);
            let event = match kind {
                ZnodeChangeKind::Created => EventType::NodeCreated,
                ZnodeChangeKind::DataChanged => EventType::NodeDataChanged,
                ZnodeChangeKind::Deleted => {
                    self.watches
                        .trigger_children(path, may_read, &mut recipients);
                    EventType::NodeDeleted
                }
            };
            self.notify_recipients(event, path, zxid, &mut recipients);
            if *kind != ZnodeChangeKind::DataChanged {
                let parent = parent_of(path);
                let may_read = |slot| {
                    (self.policy).authorize(
                        &self.conns.get(slot).identities,
                        parent_acl,
                        Perms::READ,
                    )
                };
                self.watches.begin_event();
                self.watches
                    .trigger_children(parent, may_read, &mut recipients);
                self.notify_recipients(
                    EventType::NodeChildrenChanged,
                    parent,
                    zxid,
                    &mut recipients,
                );
            }
            self.recipients = recipients;
        }
    }

    fn notify_recipients(
        &mut self,
        event: EventType,
        path: &str,
        zxid: Zxid,
        recipients: &mut EventRecipients,
    ) {
        self.push_event(event, path, zxid, &recipients.slots);
        self.counters.events_withheld += recipients.withheld_count as u64;
        recipients.slots.clear();
        recipients.withheld_count = 0;
    }

    fn push_event(&mut self, event: EventType, path: &str, zxid: Zxid, recipients: &[ConnSlot]) {
        if recipients.is_empty() {
            return;
        }
        let counter = match event {
            EventType::None => unreachable!("only changes of znodes are counted here"),
            EventType::NodeCreated => 0,
            EventType::NodeDeleted => 1,
            EventType::NodeDataChanged => 2,
            EventType::NodeChildrenChanged => 3,
        };
        if let Some(count) = self.counters.events.get_mut(counter) {
            *count += recipients.len() as u64;
        }
        let event = WatcherEvent {
            event,
            state: KeeperState::SyncConnected,
            path: path.into(),
        };
        self.send_event(recipients, zxid, event);
    }
}

/// The lists and modes of each type of watch. A persistent watch is always in both lists.
fn lists_and_modes(kind: i32) -> Result<&'static [(WatchListKind, WatchModes)], ErrorCode> {
    let kind = WatcherType::from_raw(kind).map_err(|_| ErrorCode::MARSHALLING_ERROR)?;
    Ok(match kind {
        WatcherType::Children => &[(WatchListKind::Children, WatchModes::STANDARD)],
        WatcherType::Data => &[(WatchListKind::Data, WatchModes::STANDARD)],
        WatcherType::Any => &[
            (WatchListKind::Children, WatchModes::ANY),
            (WatchListKind::Data, WatchModes::ANY),
        ],
        WatcherType::Persistent => &[
            (WatchListKind::Children, WatchModes::PERSISTENT),
            (WatchListKind::Data, WatchModes::PERSISTENT),
        ],
        WatcherType::PersistentRecursive => &[(WatchListKind::Data, WatchModes::RECURSIVE)],
    })
}

const fn ok_or_no_watcher(found: bool) -> Result<Response, ErrorCode> {
    if found {
        Ok(Response::Empty)
    } else {
        Err(ErrorCode::NO_WATCHER)
    }
}
