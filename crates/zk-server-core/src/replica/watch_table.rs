//! All watches of the clients that are connected to this server (`WatchManager`, 3.9.5).
//!
//! A watch belongs to a connection and ends with it. Each watched path has two lists of watchers.
//! Those in the data list receive the creation, change and deletion of the znode. Those in the
//! child list receive changes of the znode's list of children. A connection is in a list at most
//! once, with all modes that it has set there:
//!
//! | mode | set by | ends | covers |
//! |---|---|---|---|
//! | standard | getData, exists, getChildren | with its first event | the list's path |
//! | persistent | addWatch | when removed | the path's data and children |
//! | recursive | addWatch | when removed | data of the path and of all below it |
//!
//! Each path is stored once. Paths and watchers have numbers, so a watch is two small integers.
//! Each watcher knows its index in every list that contains it. So adding, removing and firing a
//! watch cost the same for any number of other watchers.
//!
//! Each connection is charged for its watches. One watcher of each path is also charged for the
//! path, so the charges add up to the memory of the table.
//!
//! No single call takes long. No table is moved as a whole when it grows, and the watches of a
//! closed connection are removed in chunks.
//!
//! This module does not create events and does not know ACLs. The caller creates the events and
//! checks the permissions.

use alloc::boxed::Box;
use alloc::collections::{BTreeMap, VecDeque};
use alloc::vec::Vec;
use core::hash::BuildHasher;

use bitflags::bitflags;
use hashbrown::HashTable;
use zk_proto::EventType;
use zk_proto::path::parent_of;

use super::path_lengths::PathLengths;
use crate::WatchSummary;
use crate::memory::allocation::allocation_bytes;
use crate::session::ConnSlot;
use crate::util::hash::{HashKey, is_sparse};
use crate::util::slab::Slab;

/// Number of hash tables of paths. Each one grows separately, so that growing is never one long
/// step.
const SHARDS: u64 = 256;
/// Paths in one page, which then fills an allocation of 16 KiB.
const PATHS_PER_PAGE: usize = (16 << 10) / size_of::<Option<WatchedPath>>();
/// The memory of a watch: its entries in the path's list and in the connection's index.
const WATCH_BYTES: usize = 32;
/// The memory of a watched path without its text: its slot, and its entry in a hash table.
const PATH_BYTES: usize = 96;
/// The memory of a connection's empty indexes.
const WATCHER_BYTES: usize = 256;
/// Number of watches of closed connections that one chunk removes.
const WATCHES_FREED_AT_ONCE: usize = 128;

/// The list of a path in which a watcher is.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum WatchListKind {
    Data,
    Children,
}

/// The watchers that an event matches in one list. The id stays valid for a connection as long as
/// it is in the list.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct WatchListId {
    path_id: u32,
    kind: WatchListKind,
    /// Whether the event is below the path, so that only recursive watches match.
    is_ancestor: bool,
}

impl WatchListId {
    fn matches(self, modes: WatchModes) -> bool {
        !self.is_ancestor || modes.intersects(WatchModes::RECURSIVE)
    }
}

bitflags! {
    /// A set of modes.
    #[derive(Debug, Clone, Copy, PartialEq, Eq)]
    pub(crate) struct WatchModes: u8 {
        const STANDARD = 1;
        const PERSISTENT = 2;
        const RECURSIVE = 4;
        const ANY = 7;
    }
}

/// An entry of a list.
#[derive(Debug)]
struct WatchEntry {
    /// The watcher's number. It is not the connection's slot, because a new connection may reuse
    /// that slot at once.
    watcher: u32,
    modes: WatchModes,
}

#[derive(Debug)]
struct WatchedPath {
    path: Box<str>,
    data: Vec<WatchEntry>,
    children: Vec<WatchEntry>,
    /// The number of recursive watches in `data`.
    recursive_count: u32,
    /// The watcher that is charged for the path.
    payer: u32,
}

impl WatchedPath {
    fn entries(&self, watch_list: WatchListKind) -> &Vec<WatchEntry> {
        match watch_list {
            WatchListKind::Data => &self.data,
            WatchListKind::Children => &self.children,
        }
    }

    fn entries_mut(&mut self, watch_list: WatchListKind) -> &mut Vec<WatchEntry> {
        match watch_list {
            WatchListKind::Data => &mut self.data,
            WatchListKind::Children => &mut self.children,
        }
    }
}

/// The watches of one connection: by the path's number, the index of its entry in the path's list.
#[derive(Debug, Default)]
struct ConnectionWatches {
    data: BTreeMap<u32, u32>,
    children: BTreeMap<u32, u32>,
    /// The connection's slot. `None` after the connection is closed.
    slot: Option<ConnSlot>,
    /// See [`WatchTable::bytes`].
    bytes: usize,
}

impl ConnectionWatches {
    fn indexes_mut(&mut self, watch_list: WatchListKind) -> &mut BTreeMap<u32, u32> {
        match watch_list {
            WatchListKind::Data => &mut self.data,
            WatchListKind::Children => &mut self.children,
        }
    }
}

/// The watched paths by number. They are stored in pages, so that growing does not move them.
#[derive(Debug, Default)]
struct WatchedPaths {
    pages: Vec<PathPage>,
    next_id: u32,
    free_ids: Vec<u32>,
}

#[derive(Debug, Default)]
struct PathPage {
    /// Empty while the page is not allocated.
    slots: Vec<Option<WatchedPath>>,
    path_count: usize,
}

impl WatchedPaths {
    fn find(&self, number: u32) -> Option<&WatchedPath> {
        let (page, index) = (
            number as usize / PATHS_PER_PAGE,
            number as usize % PATHS_PER_PAGE,
        );
        self.pages.get(page)?.slots.get(index)?.as_ref()
    }

    fn get(&self, number: u32) -> &WatchedPath {
        self.find(number).expect(INCONSISTENT_TABLE_MESSAGE)
    }

    fn page_mut(&mut self, number: u32) -> &mut PathPage {
        let page = self.pages.get_mut(number as usize / PATHS_PER_PAGE);
        page.expect(INCONSISTENT_TABLE_MESSAGE)
    }

    fn entry(&mut self, number: u32) -> &mut Option<WatchedPath> {
        let slots = &mut self.page_mut(number).slots;
        let slot = slots.get_mut(number as usize % PATHS_PER_PAGE);
        slot.expect(INCONSISTENT_TABLE_MESSAGE)
    }

    fn get_mut(&mut self, number: u32) -> &mut WatchedPath {
        self.entry(number)
            .as_mut()
            .expect(INCONSISTENT_TABLE_MESSAGE)
    }

    fn insert(&mut self, watched: WatchedPath, reuses_ids: bool) -> u32 {
        let free = self.free_ids.pop_if(|_| reuses_ids);
        let number = free.unwrap_or_else(|| {
            let number = self.next_id;
            self.next_id = number.checked_add(1).expect(TOO_MANY_WATCHES_MESSAGE);
            if (number as usize).is_multiple_of(PATHS_PER_PAGE) {
                self.pages.push(PathPage::default());
            }
            number
        });
        let page = self.page_mut(number);
        page.slots.resize_with(PATHS_PER_PAGE, || None);
        page.path_count += 1;
        *self.entry(number) = Some(watched);
        number
    }

    /// Frees the number of a removed path, and its page if that is empty. A single page stays, so
    /// that a server with few watches does not allocate it again and again.
    fn release(&mut self, number: u32) {
        self.free_ids.push(number);
        let is_only_page = self.pages.len() == 1;
        let page = self.page_mut(number);
        page.path_count -= 1;
        if page.path_count == 0 && !is_only_page {
            page.slots = Vec::new();
        }
    }
}

/// All watches of a server.
#[derive(Debug)]
pub(crate) struct WatchTable {
    key: HashKey,
    /// Numbers of the watched paths, by path.
    path_ids: Box<[HashTable<u32>]>,
    paths: WatchedPaths,
    path_lengths: PathLengths,
    /// Has the path of each recursive watch.
    recursive_lengths: PathLengths,
    watchers: Slab<ConnectionWatches>,
    /// The watcher of each connection slot, if the connection has ever set a watch.
    by_slot: Vec<Option<u32>>,
    /// Watchers of closed connections that still have entries in lists.
    closed_watchers: VecDeque<u32>,
    /// Unset while events wait for the watchers of their lists, which must keep their meaning.
    pub(super) reuses_path_ids: bool,
    total_bytes: usize,
    recursive_count: usize,
    summary: WatchSummary,
}

const INCONSISTENT_TABLE_MESSAGE: &str = "lists, positions and numbers always change together";
const TOO_MANY_WATCHES_MESSAGE: &str = "watches are bounded far below 2³²";

impl WatchTable {
    /// Creates an empty table. Clients choose the paths, so the hash tables need a secret key.
    pub(crate) fn new(key: HashKey) -> Self {
        Self {
            key,
            path_ids: (0..SHARDS).map(|_| HashTable::new()).collect(),
            paths: WatchedPaths::default(),
            path_lengths: PathLengths::new(),
            recursive_lengths: PathLengths::new(),
            watchers: Slab::new(),
            by_slot: Vec::new(),
            closed_watchers: VecDeque::new(),
            reuses_path_ids: true,
            total_bytes: 0,
            recursive_count: 0,
            summary: WatchSummary::default(),
        }
    }

    /// The number of watches. A path counts until the watches of closed connections on it are
    /// removed.
    pub(crate) const fn summary(&self) -> WatchSummary {
        self.summary
    }

    /// The memory for which the connection is charged.
    pub(crate) fn bytes(&self, slot: ConnSlot) -> usize {
        let watcher = self.watcher_index(slot);
        watcher.map_or(0, |watcher| self.watchers.get(watcher).bytes)
    }

    /// The sum of the [`bytes`](Self::bytes) of all connections.
    pub(crate) const fn total_bytes(&self) -> usize {
        self.total_bytes
    }

    /// Adds one mode to the connection's watch of a path. `mode` must be a single mode.
    pub(crate) fn add(
        &mut self,
        slot: ConnSlot,
        path: &str,
        watch_list: WatchListKind,
        mode: WatchModes,
    ) {
        // A request can add more watches than a chunk frees. Without this, a client could fill
        // the memory with watches, one connection after the other.
        self.free_closed_watches(1 + path.len() / PATH_BYTES);
        let watcher = self.watcher_index_or_insert(slot);
        let number = self.intern_path(path, watcher);
        let watched = self.paths.get_mut(number);
        let list = watched.entries_mut(watch_list);
        let conn_watches = self.watchers.get_mut(watcher);
        let was_idle = conn_watches.data.is_empty();
        let index = *conn_watches
            .indexes_mut(watch_list)
            .entry(number)
            .or_insert_with(|| {
                reserve_entry(list);
                list.push(WatchEntry {
                    watcher,
                    modes: WatchModes::empty(),
                });
                index_to_u32(list.len() - 1)
            });
        let entry = list
            .get_mut(index as usize)
            .expect(INCONSISTENT_TABLE_MESSAGE);
        let is_new = entry.modes.is_empty();
        let is_new_recursive = mode == WatchModes::RECURSIVE && !entry.modes.intersects(mode);
        entry.modes |= mode;
        if is_new {
            conn_watches.bytes += WATCH_BYTES;
            self.total_bytes += WATCH_BYTES;
        }
        match watch_list {
            WatchListKind::Data if is_new => {
                self.summary.data_watches += 1;
                self.summary.paths += usize::from(list.len() == 1);
                self.summary.connections += usize::from(was_idle);
            }
            WatchListKind::Children if is_new => self.summary.child_watches += 1,
            WatchListKind::Data | WatchListKind::Children => {}
        }
        if is_new_recursive {
            watched.recursive_count += 1;
            self.recursive_count += 1;
            self.recursive_lengths.insert(path);
        }
    }

    /// Whether the connection watches the path in any of the modes.
    pub(crate) fn contains(
        &self,
        slot: ConnSlot,
        path: &str,
        watch_list: WatchListKind,
        modes: WatchModes,
    ) -> bool {
        let number = self.find_path_number(path);
        number.is_some_and(|number| {
            self.modes(slot, number, watch_list)
                .is_some_and(|has| has.intersects(modes))
        })
    }

    /// Removes modes from a watch. Returns `false` if the connection had none of them.
    pub(crate) fn remove(
        &mut self,
        slot: ConnSlot,
        path: &str,
        watch_list: WatchListKind,
        modes: WatchModes,
    ) -> bool {
        let (Some(number), Some(watcher)) = (self.find_path_number(path), self.watcher_index(slot))
        else {
            return false;
        };
        match self.modes(slot, number, watch_list) {
            Some(has) if has.intersects(modes) => {
                self.remove_modes(watcher, number, watch_list, modes);
                self.remove_if_unwatched(number);
                true
            }
            _ => false,
        }
    }

    /// Removes all watches of a closed connection. They end at once. If there are many, later calls
    /// of [`free_closed_chunk`](Self::free_closed_chunk) free their memory.
    pub(crate) fn remove_all(&mut self, slot: ConnSlot) {
        let watcher = self.by_slot.get_mut(slot.0 as usize).and_then(Option::take);
        let Some(watcher) = watcher else {
            return;
        };
        let conn_watches = self.watchers.get_mut(watcher);
        conn_watches.slot = None;
        self.total_bytes -= conn_watches.bytes;
        self.summary.data_watches -= conn_watches.data.len();
        self.summary.child_watches -= conn_watches.children.len();
        self.summary.connections -= usize::from(!conn_watches.data.is_empty());
        self.closed_watchers.push_back(watcher);
        self.free_closed_chunk();
    }

    /// Whether [`free_closed_chunk`](Self::free_closed_chunk) has work.
    pub(crate) fn has_closed_watchers(&self) -> bool {
        !self.closed_watchers.is_empty()
    }

    /// Frees the next chunk of the watches of closed connections.
    pub(crate) fn free_closed_chunk(&mut self) {
        self.free_closed_watches(WATCHES_FREED_AT_ONCE);
    }

    /// Frees up to `left` watches of closed connections.
    fn free_closed_watches(&mut self, mut left: usize) {
        while let Some(&watcher) = self.closed_watchers.front() {
            let conn_watches = self.watchers.get(watcher);
            let first = |of: &BTreeMap<u32, u32>| of.keys().next_back().copied();
            let next = match first(&conn_watches.data) {
                Some(number) => Some((number, WatchListKind::Data)),
                None => {
                    first(&conn_watches.children).map(|number| (number, WatchListKind::Children))
                }
            };
            let Some((number, watch_list)) = next else {
                self.closed_watchers.pop_front();
                self.watchers.remove(watcher);
                continue;
            };
            if left == 0 {
                return;
            }
            left -= 1;
            self.remove_modes(watcher, number, watch_list, WatchModes::ANY);
            self.remove_if_unwatched(number);
        }
    }

    /// Whether a change of the znode at `path` may concern a watcher. The result can be `true`
    /// although no connection receives an event, but `false` is certain.
    pub(crate) fn may_trigger(&self, path: &str) -> bool {
        let WatchSummary {
            data_watches,
            child_watches,
            ..
        } = self.summary;
        if data_watches == 0 && child_watches == 0 {
            return false;
        }
        self.find_path_number(path).is_some()
            || self.find_path_number(parent_of(path)).is_some()
            || self.recursive_count > 0 && self.watched_ancestors(path).next().is_some()
    }

    /// Numbers of the ancestors of `path` that have a recursive watch.
    fn watched_ancestors(&self, path: &str) -> impl Iterator<Item = u32> {
        let is_wanted = |length| length < path.len() && self.recursive_lengths.may_contain(length);
        let ancestors = self.key.prefix_hashes(path, is_wanted);
        let numbers = ancestors.filter_map(|(ancestor, hash)| self.find_hashed(ancestor, hash));
        let all = self.find_path_number("/").into_iter().chain(numbers);
        all.filter(|&number| self.paths.get(number).recursive_count > 0)
    }

    /// The lists that an event matches, each with its number of matching watches. The deletion of a
    /// znode also counts as a change of its children.
    pub(crate) fn matching_lists(&self, event: EventType, path: &str) -> Vec<(WatchListId, usize)> {
        let mut lists = Vec::new();
        let mut add = |path_id, kind, is_ancestor| {
            let watched = self.paths.get(path_id);
            let watches = match is_ancestor {
                true => watched.recursive_count as usize,
                false => watched.entries(kind).len(),
            };
            let id = WatchListId {
                path_id,
                kind,
                is_ancestor,
            };
            lists.extend((watches > 0).then_some((id, watches)));
        };
        let is_of_data = event != EventType::NodeChildrenChanged;
        if let Some(number) = self.find_path_number(path) {
            if is_of_data {
                add(number, WatchListKind::Data, false);
            }
            if !is_of_data || event == EventType::NodeDeleted {
                add(number, WatchListKind::Children, false);
            }
        }
        if is_of_data && self.recursive_count > 0 && path != "/" {
            self.watched_ancestors(path)
                .for_each(|number| add(number, WatchListKind::Data, true));
        }
        lists
    }

    /// The open connections in a list.
    pub(crate) fn watchers_of(&self, id: WatchListId) -> Vec<ConnSlot> {
        let watched = self.paths.find(id.path_id);
        let entries = watched
            .into_iter()
            .flat_map(|watched| watched.entries(id.kind));
        entries
            .filter(|entry| id.matches(entry.modes))
            .filter_map(|entry| self.watchers.get(entry.watcher).slot)
            .collect()
    }

    /// Whether the connection is in the list with a watch that outlasts its events.
    pub(crate) fn has_persistent_watch(&self, slot: ConnSlot, id: WatchListId) -> bool {
        let persistent = WatchModes::PERSISTENT | WatchModes::RECURSIVE;
        let modes = self.modes(slot, id.path_id, id.kind);
        modes.is_some_and(|modes| id.matches(modes) && modes.intersects(persistent))
    }

    /// Returns `None` if the connection is no longer in the list, and otherwise the result of
    /// `may_read`. If that is `true`, the connection's standard watch ends.
    pub(crate) fn trigger(
        &mut self,
        slot: ConnSlot,
        id: WatchListId,
        may_read: impl FnOnce() -> bool,
    ) -> Option<bool> {
        let modes = self.modes(slot, id.path_id, id.kind);
        let modes = modes.filter(|&modes| id.matches(modes))?;
        let may_read = may_read();
        if may_read && !id.is_ancestor && modes.intersects(WatchModes::STANDARD) {
            let watcher = self.watcher_index(slot)?;
            self.remove_modes(watcher, id.path_id, id.kind, WatchModes::STANDARD);
            self.remove_if_unwatched(id.path_id);
        }
        Some(may_read)
    }

    /// The paths with data watches from a number on, each with its number and the slots of the
    /// connections that watch it.
    pub(crate) fn data_watches_from(
        &self,
        number: u32,
    ) -> impl Iterator<Item = (u32, &str, Vec<ConnSlot>)> {
        let slot = |entry: &WatchEntry| self.watchers.get(entry.watcher).slot;
        (number..self.paths.next_id).filter_map(move |number| {
            let watched = self.paths.find(number)?;
            let slots: Vec<ConnSlot> = watched.data.iter().filter_map(slot).collect();
            (!slots.is_empty()).then_some((number, &*watched.path, slots))
        })
    }

    fn watcher_index(&self, slot: ConnSlot) -> Option<u32> {
        *self.by_slot.get(slot.0 as usize)?
    }

    fn watcher_index_or_insert(&mut self, slot: ConnSlot) -> u32 {
        if self.by_slot.len() <= slot.0 as usize {
            self.by_slot.resize(slot.0 as usize + 1, None);
        }
        let watcher = self
            .by_slot
            .get_mut(slot.0 as usize)
            .expect(INCONSISTENT_TABLE_MESSAGE);
        *watcher.get_or_insert_with(|| {
            self.total_bytes += WATCHER_BYTES;
            self.watchers.insert(ConnectionWatches {
                slot: Some(slot),
                bytes: WATCHER_BYTES,
                ..ConnectionWatches::default()
            })
        })
    }

    fn modes(&self, slot: ConnSlot, number: u32, watch_list: WatchListKind) -> Option<WatchModes> {
        let conn_watches = self.watchers.get(self.watcher_index(slot)?);
        let index = match watch_list {
            WatchListKind::Data => conn_watches.data.get(&number),
            WatchListKind::Children => conn_watches.children.get(&number),
        }?;
        let entry = self.entries(number, watch_list).get(*index as usize);
        Some(entry.expect(INCONSISTENT_TABLE_MESSAGE).modes)
    }

    /// Removes modes of a watcher, and its entry if no mode is left. The watcher must be in the
    /// list.
    fn remove_modes(
        &mut self,
        watcher: u32,
        number: u32,
        watch_list: WatchListKind,
        modes: WatchModes,
    ) {
        let conn_watches = self.watchers.get_mut(watcher);
        let index = *conn_watches
            .indexes_mut(watch_list)
            .get(&number)
            .expect(INCONSISTENT_TABLE_MESSAGE) as usize;
        let watched = self.paths.get_mut(number);
        let is_payer = watched.payer == watcher;
        let before = watched
            .entries(watch_list)
            .get(index)
            .map(|entry| entry.modes);
        if before.is_some_and(|before| (before & modes).intersects(WatchModes::RECURSIVE)) {
            self.recursive_count -= 1;
            watched.recursive_count -= 1;
            self.recursive_lengths.remove(&watched.path);
        }
        let list = watched.entries_mut(watch_list);
        let entry = list.get_mut(index).expect(INCONSISTENT_TABLE_MESSAGE);
        entry.modes -= modes;
        if !entry.modes.is_empty() {
            return;
        }
        conn_watches.bytes -= WATCH_BYTES;
        list.swap_remove(index);
        if list.len() < list.capacity() / 2 {
            list.shrink_to_fit();
        }
        let is_unwatched = list.is_empty();
        let moved = list.get(index).map(|entry| entry.watcher);
        conn_watches.indexes_mut(watch_list).remove(&number);
        // The summary does not count the watches of closed connections, but it still counts their
        // paths.
        let counts = usize::from(conn_watches.slot.is_some());
        self.total_bytes -= counts * WATCH_BYTES;
        match watch_list {
            WatchListKind::Data => {
                self.summary.data_watches -= counts;
                self.summary.paths -= usize::from(is_unwatched);
                self.summary.connections -= counts * usize::from(conn_watches.data.is_empty());
            }
            WatchListKind::Children => self.summary.child_watches -= counts,
        }
        if let Some(moved) = moved {
            let conn_watches = self.watchers.get_mut(moved);
            conn_watches
                .indexes_mut(watch_list)
                .insert(number, index_to_u32(index));
        }
        if is_payer {
            self.replace_payer(number);
        }
    }

    /// Moves the charge for a path to one of its remaining watchers.
    fn replace_payer(&mut self, number: u32) {
        let watched = self.paths.get_mut(number);
        let bytes = path_bytes(&watched.path);
        let previous = self.watchers.get_mut(watched.payer);
        previous.bytes -= bytes;
        if previous.slot.is_some() {
            self.total_bytes -= bytes;
        }
        if let Some(entry) = watched.data.first().or(watched.children.first()) {
            let payer = entry.watcher;
            watched.payer = payer;
            self.charge(payer, bytes);
        }
    }

    fn charge(&mut self, watcher: u32, bytes: usize) {
        let conn_watches = self.watchers.get_mut(watcher);
        conn_watches.bytes += bytes;
        if conn_watches.slot.is_some() {
            self.total_bytes += bytes;
        }
    }

    fn entries(&self, number: u32, watch_list: WatchListKind) -> &Vec<WatchEntry> {
        self.paths.get(number).entries(watch_list)
    }

    fn find_path_number(&self, path: &str) -> Option<u32> {
        if !self.path_lengths.may_contain(path.len()) {
            return None;
        }
        self.find_hashed(path, self.key.hash_one(path))
    }

    fn find_hashed(&self, path: &str, hash: u64) -> Option<u32> {
        let is_path = |&number: &u32| {
            let watched = self.paths.find(number);
            watched.is_some_and(|watched| &*watched.path == path)
        };
        self.path_ids
            .get(shard_of(hash))?
            .find(hash, is_path)
            .copied()
    }

    fn intern_path(&mut self, path: &str, watcher: u32) -> u32 {
        if let Some(number) = self.find_path_number(path) {
            return number;
        }
        let watched = WatchedPath {
            path: path.into(),
            data: Vec::new(),
            children: Vec::new(),
            recursive_count: 0,
            payer: watcher,
        };
        self.charge(watcher, path_bytes(path));
        self.path_lengths.insert(path);
        let number = self.paths.insert(watched, self.reuses_path_ids);
        let (key, watched) = (&self.key, &self.paths);
        let hash = key.hash_one(path);
        let shard = self
            .path_ids
            .get_mut(shard_of(hash))
            .expect(MISSING_SHARD_MESSAGE);
        shard.insert_unique(hash, number, |&number| {
            key.hash_one(&*watched.get(number).path)
        });
        number
    }

    fn remove_if_unwatched(&mut self, number: u32) {
        let is_unwatched =
            |watched: &mut WatchedPath| watched.data.is_empty() && watched.children.is_empty();
        let Some(watched) = self.paths.entry(number).take_if(is_unwatched) else {
            return;
        };
        self.path_lengths.remove(&watched.path);
        let hash = self.key.hash_one(&*watched.path);
        let shard = self
            .path_ids
            .get_mut(shard_of(hash))
            .expect(MISSING_SHARD_MESSAGE);
        if let Ok(found) = shard.find_entry(hash, |&other| other == number) {
            found.remove();
        }
        if is_sparse(shard) {
            shard.shrink_to_fit(|&number| self.key.hash_one(&*self.paths.get(number).path));
        }
        self.paths.release(number);
    }
}

/// The memory of a watched path.
const fn path_bytes(path: &str) -> usize {
    PATH_BYTES + allocation_bytes(path.len())
}

/// Grows a full list to the next size class. Doubling would leave up to half of it unused.
fn reserve_entry(list: &mut Vec<WatchEntry>) {
    if list.len() == list.capacity() {
        let bytes = allocation_bytes((list.len() + 1) * size_of::<WatchEntry>());
        list.reserve_exact(bytes / size_of::<WatchEntry>() - list.len());
    }
}

const MISSING_SHARD_MESSAGE: &str = "shard_of returns a number below SHARDS";

/// Chooses a table by the middle bits of the hash. Inside a table, hashbrown uses the low bits and
/// the highest ones.
fn shard_of(hash: u64) -> usize {
    usize::try_from(hash >> 32 & (SHARDS - 1)).expect("below the number of shards")
}

fn index_to_u32(index: usize) -> u32 {
    u32::try_from(index).expect(TOO_MANY_WATCHES_MESSAGE)
}

#[cfg(test)]
mod tests {
    use super::*;
    use alloc::collections::BTreeSet;
    use alloc::string::{String, ToString};
    use alloc::vec;
    use proptest::prelude::*;

    const CONN_A: ConnSlot = ConnSlot(1);
    const CONN_B: ConnSlot = ConnSlot(2);

    fn trigger_all(watches: &mut WatchTable, event: EventType, path: &str) -> Vec<ConnSlot> {
        let mut receivers = BTreeSet::new();
        for (list, count) in watches.matching_lists(event, path) {
            let slots = watches.watchers_of(list);
            assert!(slots.len() <= count);
            for slot in slots {
                assert_eq!(watches.trigger(slot, list, || true), Some(true));
                receivers.insert(slot);
            }
        }
        receivers.into_iter().collect()
    }

    fn trigger_data(watches: &mut WatchTable, path: &str) -> Vec<ConnSlot> {
        trigger_all(watches, EventType::NodeDataChanged, path)
    }

    fn trigger_children(watches: &mut WatchTable, path: &str) -> Vec<ConnSlot> {
        trigger_all(watches, EventType::NodeChildrenChanged, path)
    }

    #[test]
    fn a_change_needs_a_watch_on_its_znode_its_parent_or_a_recursive_ancestor() {
        let mut watches = WatchTable::new(HashKey::new(1));
        assert!(!watches.may_trigger("/a"));
        watches.add(CONN_A, "/a", WatchListKind::Data, WatchModes::STANDARD);
        watches.add(CONN_A, "/b", WatchListKind::Children, WatchModes::STANDARD);
        watches.add(CONN_A, "/c", WatchListKind::Data, WatchModes::RECURSIVE);
        for path in ["/a", "/b/x", "/c/x/y"] {
            assert!(watches.may_trigger(path), "{path}");
        }
        for path in ["/d", "/d/a", "/cc/x/y", "/a/x/y"] {
            assert!(!watches.may_trigger(path), "{path}");
        }
    }

    #[test]
    fn many_watches_of_a_closed_connection_end_at_once_and_are_freed_in_chunks() {
        let many = 10 * WATCHES_FREED_AT_ONCE;
        let mut watches = WatchTable::new(HashKey::new(1));
        for path in 0..many {
            let path = alloc::format!("/{path}");
            watches.add(CONN_A, &path, WatchListKind::Data, WatchModes::STANDARD);
            watches.add(CONN_A, &path, WatchListKind::Children, WatchModes::STANDARD);
        }
        watches.add(CONN_A, "/", WatchListKind::Data, WatchModes::RECURSIVE);
        watches.add(CONN_B, "/0", WatchListKind::Data, WatchModes::STANDARD);
        watches.remove_all(CONN_A);
        assert_eq!(watches.bytes(CONN_A), 0);
        assert!(!watches.closed_watchers.is_empty());
        let summary = watches.summary();
        assert_eq!((summary.connections, summary.data_watches), (1, 1));
        assert_eq!(summary.child_watches, 0);
        let listed = watches.data_watches_from(0);
        assert_eq!(listed.collect::<Vec<_>>(), [(0, "/0", vec![CONN_B])]);
        // Another connection can reuse the slot at once.
        watches.add(CONN_A, "/1", WatchListKind::Data, WatchModes::STANDARD);
        assert_eq!(watches.bytes(CONN_A), WATCHER_BYTES + WATCH_BYTES);
        assert!(!watches.contains(CONN_A, "/0", WatchListKind::Data, WatchModes::ANY));
        assert_eq!(trigger_data(&mut watches, "/0"), [CONN_B]);
        assert_eq!(trigger_data(&mut watches, "/1"), [CONN_A]);
        assert_eq!(trigger_data(&mut watches, "/2"), []);
        assert_eq!(trigger_children(&mut watches, "/2"), []);

        for _ in 0..20 {
            watches.free_closed_chunk();
        }
        assert!(watches.closed_watchers.is_empty());
        assert_eq!(watches.summary(), WatchSummary::default());
        assert_eq!(watches.recursive_count, 0);
        assert_eq!(watches.paths.free_ids.len(), watches.paths.next_id as usize);
    }

    #[test]
    fn one_watcher_of_a_path_is_charged_for_it() {
        let mut watches = WatchTable::new(HashKey::new(1));
        for slot in [CONN_A, CONN_B] {
            watches.add(slot, "/a", WatchListKind::Data, WatchModes::STANDARD);
            watches.add(slot, "/a", WatchListKind::Data, WatchModes::PERSISTENT);
        }
        let own_bytes = WATCHER_BYTES + WATCH_BYTES;
        assert_eq!(watches.bytes(CONN_A), own_bytes + path_bytes("/a"));
        assert_eq!(watches.bytes(CONN_B), own_bytes);
        watches.remove_all(CONN_A);
        assert_eq!(watches.bytes(CONN_B), own_bytes + path_bytes("/a"));
        watches.remove(CONN_B, "/a", WatchListKind::Data, WatchModes::ANY);
        assert_eq!(watches.total_bytes(), WATCHER_BYTES);
    }

    #[test]
    fn removing_one_mode_keeps_the_others() {
        let mut watches = WatchTable::new(HashKey::new(1));
        watches.add(CONN_A, "/a", WatchListKind::Data, WatchModes::STANDARD);
        watches.add(CONN_A, "/a", WatchListKind::Data, WatchModes::RECURSIVE);
        assert!(!watches.remove(CONN_A, "/a", WatchListKind::Data, WatchModes::PERSISTENT));
        assert!(!watches.remove(CONN_B, "/a", WatchListKind::Data, WatchModes::ANY));
        assert!(watches.remove(CONN_A, "/a", WatchListKind::Data, WatchModes::RECURSIVE));
        assert_eq!(trigger_data(&mut watches, "/a/b"), []);
        assert_eq!(trigger_data(&mut watches, "/a"), [CONN_A]);
    }

    #[test]
    fn the_watches_of_closed_connections_do_not_accumulate() {
        const WATCHES_PER_CONN: usize = 10 * WATCHES_FREED_AT_ONCE;
        let mut watches = WatchTable::new(HashKey::new(1));
        for connection in 0..5 {
            for number in 0..WATCHES_PER_CONN {
                let path = alloc::format!("/{connection}/{number}");
                watches.add(CONN_A, &path, WatchListKind::Data, WatchModes::STANDARD);
            }
            assert_eq!(watches.summary().paths, WATCHES_PER_CONN);
            watches.remove_all(CONN_A);
        }
    }

    #[test]
    fn a_closed_connection_leaves_no_watches() {
        let mut watches = WatchTable::new(HashKey::new(1));
        for path in ["/a", "/b", "/c"] {
            for slot in (0..4).map(ConnSlot) {
                watches.add(slot, path, WatchListKind::Data, WatchModes::STANDARD);
                watches.add(slot, path, WatchListKind::Children, WatchModes::PERSISTENT);
            }
        }
        assert_eq!(
            watches.summary(),
            WatchSummary {
                connections: 4,
                paths: 3,
                data_watches: 12,
                child_watches: 12
            }
        );
        for slot in [2, 0, 3, 1].map(ConnSlot) {
            watches.remove_all(slot);
        }
        assert_eq!(watches.summary(), WatchSummary::default());
        assert_eq!(watches.total_bytes(), 0);
        assert!(watches.path_ids.iter().all(HashTable::is_empty));
        let watched = (0..watches.paths.next_id).filter_map(|number| watches.paths.find(number));
        assert_eq!(watched.count(), 0);
    }

    #[test]
    fn the_list_of_data_watches_resumes_at_any_cursor() {
        let mut watches = WatchTable::new(HashKey::new(1));
        watches.add(CONN_B, "/b", WatchListKind::Data, WatchModes::STANDARD);
        watches.add(CONN_B, "/a", WatchListKind::Data, WatchModes::PERSISTENT);
        watches.add(CONN_B, "/c", WatchListKind::Children, WatchModes::STANDARD);
        let listed = |index| watches.data_watches_from(index).collect::<Vec<_>>();
        assert_eq!(
            listed(0),
            [(0, "/b", vec![CONN_B]), (1, "/a", vec![CONN_B])]
        );
        assert_eq!(listed(1), [(1, "/a", vec![CONN_B])]);
        assert_eq!(listed(2), []);
    }

    /// A simple model of [`WatchTable`]: a set of (slot, path, is in the data list, mode).
    #[derive(Default)]
    struct WatchModel(BTreeSet<(ConnSlot, String, bool, u8)>);

    impl WatchModel {
        fn trigger(&mut self, path: &str, is_data: bool) -> Vec<ConnSlot> {
            let is_below = |at: &str| at == "/" || path.starts_with(&[at, "/"].concat());
            let triggered = self.0.iter().filter(|(_, at, data, mode)| {
                *data == is_data && (at == path || *mode == 4 && is_below(at))
            });
            let recipients: BTreeSet<ConnSlot> = triggered.map(|(slot, ..)| *slot).collect();
            self.0.retain(|(_, at, data, mode)| {
                !(*data == is_data && at == path && *mode == WatchModes::STANDARD.bits())
            });
            recipients.into_iter().collect()
        }

        fn summary(&self) -> WatchSummary {
            let list = |is_data: bool| -> BTreeSet<_> {
                let entries = self.0.iter().filter(|entry| entry.2 == is_data);
                entries.map(|(slot, path, ..)| (slot, path)).collect()
            };
            let (slots, paths): (BTreeSet<&ConnSlot>, BTreeSet<&String>) =
                list(true).into_iter().unzip();
            WatchSummary {
                connections: slots.len(),
                paths: paths.len(),
                data_watches: list(true).len(),
                child_watches: list(false).len(),
            }
        }
    }

    proptest! {
        #[test]
        fn watches_behave_as_plain_sets(
            actions in prop::collection::vec(
                (0..6u8, 0..4u32, 0..6usize, 0..3u8, any::<bool>()), 1..200
            )
        ) {
            const PATHS: [&str; 6] = ["/", "/a", "/a/b", "/a/b/c", "/ab", "/d"];
            let mut watches = WatchTable::new(HashKey::new(1));
            let mut model = WatchModel::default();
            for (what, slot, path, mode, is_data) in actions {
                let (slot, path) = (ConnSlot(slot), PATHS[path]);
                let mode = WatchModes::from_bits_retain(1 << mode);
                let is_data = is_data || mode == WatchModes::RECURSIVE;
                let list = if is_data { WatchListKind::Data } else { WatchListKind::Children };
                let entry = (slot, path.to_string(), is_data, mode.bits());
                match what {
                    0 | 1 => {
                        watches.add(slot, path, list, mode);
                        model.0.insert(entry);
                    }
                    2 => prop_assert_eq!(
                        watches.remove(slot, path, list, mode), model.0.remove(&entry)
                    ),
                    3 => prop_assert_eq!(
                        watches.contains(slot, path, list, mode), model.0.contains(&entry)
                    ),
                    4 if is_data => {
                        let triggered = trigger_data(&mut watches, path);
                        prop_assert_eq!(triggered, model.trigger(path, true));
                    }
                    4 => {
                        let triggered = trigger_children(&mut watches, path);
                        prop_assert_eq!(triggered, model.trigger(path, false));
                    }
                    _ => {
                        watches.remove_all(slot);
                        model.0.retain(|entry| entry.0 != slot);
                    }
                }
                prop_assert_eq!(watches.summary(), model.summary());
                let charged: usize = (0..4).map(|slot| watches.bytes(ConnSlot(slot))).sum();
                prop_assert_eq!(watches.total_bytes(), charged);
                let recursive = model.0.iter().filter(|entry| entry.3 == 4).count();
                prop_assert_eq!(watches.recursive_count, recursive);
            }
        }
    }
}
