//! Turns the changes of a transaction into watch events.
//!
//! ```text
//! change ─> one event, in each list of watchers that it matches        part of the transaction
//! list ───> one cursor for each of its connections                     part of the transaction
//! cursor ─> permission, end of a standard watch, Effect::Notify        the connection's slice
//! ```
//!
//! So a transaction costs its changes plus its watchers, and not their product. All watchers of a
//! list share the memory of its events.
//!
//! A connection sends all its events before it serves another request, and only its own requests
//! add to its watches. So it finds the watches that it had when the transaction was applied.
//!
//! A client receives no events of a znode that it may not read, so its copy can become wrong.
//! Therefore a setACL that hides or reveals a znode causes a *gap event*, which has the type None
//! and the znode's path. The client could find out the same by reading the znode. Only persistent
//! watchers that have requested the extensions receive it, because Apache's clients expect none.

use alloc::boxed::Box;
use alloc::collections::BTreeMap;
use alloc::sync::Arc;
use alloc::vec::Vec;
use core::cmp::Ordering;

use zk_proto::path::parent_of;
use zk_proto::{EventType, KeeperState, Perms, ReplyHeader, Response, Txn, WatcherEvent, Zxid};

use super::Replica;
use super::watch_table::WatchListId;
use crate::scheduler::cost::{ITEM_STEPS, lookup_steps};
use crate::session::ConnSlot;
use crate::tree::{SharedAcl, ZnodeChange, ZnodeChangeKind};
use crate::util::retained_bytes::RetainedBytes;
use crate::{Effect, WatchNotification};

/// The events of the transaction that is being applied.
#[derive(Debug, Default)]
pub(super) struct TxnEvents {
    all: Vec<NumberedEvent>,
    /// The lists whose watchers have no cursor yet, with indexes into `all`. They are not in the
    /// memory budget, but each index needs a level in the path of its event.
    lists: BTreeMap<WatchListId, Vec<u32>>,
    /// The number of the last event or answer. Each connection sends them in this order.
    last_number: u64,
    /// The number of cursors and answers that wait in all connections.
    pub(super) pending_outputs: usize,
}

#[derive(Debug, Clone)]
struct NumberedEvent {
    number: u64,
    /// The znode's ACL at the time of the change.
    acl: SharedAcl,
    /// For a gap event, the ACL that the transaction has set.
    new_acl: Option<SharedAcl>,
    notification: Arc<WatchNotification>,
}

/// The events of one transaction for one list of watchers.
#[derive(Debug)]
struct ListEvents {
    list: WatchListId,
    events: Vec<NumberedEvent>,
    bytes: RetainedBytes,
}

/// Something that a connection still has to send. The greatest one is next.
#[derive(Debug)]
pub(crate) struct PendingOutput {
    number: u64,
    item: OutputItem,
}

#[derive(Debug)]
enum OutputItem {
    /// The events of a list from this index on.
    Cursor(Arc<ListEvents>, usize),
    Answer(Box<(ReplyHeader, Response, RetainedBytes)>),
}

impl PendingOutput {
    /// The transaction that has caused the output.
    pub(super) fn zxid(&self) -> Zxid {
        match &self.item {
            OutputItem::Cursor(list, index) => list.get(*index).notification.zxid,
            OutputItem::Answer(answer) => answer.0.zxid,
        }
    }

    const fn is_event(&self) -> bool {
        matches!(self.item, OutputItem::Cursor(..))
    }

    fn bytes(&self) -> usize {
        size_of::<Self>()
            + match &self.item {
                OutputItem::Cursor(list, _) => list.bytes.get(),
                OutputItem::Answer(answer) => answer.2.get(),
            }
    }
}

impl ListEvents {
    fn get(&self, index: usize) -> &NumberedEvent {
        let event = self.events.get(index);
        event.expect("a cursor ends after its last event")
    }
}

impl Replica {
    /// Adds the events of changes to the lists that watch them.
    pub(super) fn collect_events(&mut self, zxid: Zxid, changes: Vec<ZnodeChange>) {
        for change in changes {
            let event = match change.kind {
                ZnodeChangeKind::Created => EventType::NodeCreated,
                ZnodeChangeKind::DataChanged => EventType::NodeDataChanged,
                ZnodeChangeKind::Deleted => EventType::NodeDeleted,
            };
            self.collect_event(zxid, event, &change.path, change.acl, None);
            if event != EventType::NodeDataChanged {
                let (event, parent) = (EventType::NodeChildrenChanged, parent_of(&change.path));
                self.collect_event(zxid, event, parent, change.parent_acl, None);
            }
        }
    }

    /// Returns the path and the present ACL of a watched znode whose ACL the transaction replaces.
    pub(super) fn find_replaced_acl<'t>(&self, txn: &'t Txn) -> Option<(&'t str, SharedAcl)> {
        match txn {
            Txn::SetAcl { path, .. } if self.watches.may_trigger(path) => {
                Some((path, self.tree.get(path)?.acl().clone()))
            }
            _ => None,
        }
    }

    /// Adds the gap event of an applied setACL to the lists that watch its znode.
    pub(super) fn collect_gap_event(&mut self, zxid: Zxid, path: &str, old_acl: SharedAcl) {
        if let Some(new_acl) = self.tree.get(path).map(|node| node.acl().clone()) {
            self.collect_event(zxid, EventType::None, path, old_acl, Some(new_acl));
        }
    }

    fn collect_event(
        &mut self,
        zxid: Zxid,
        event: EventType,
        path: &str,
        acl: SharedAcl,
        new_acl: Option<SharedAcl>,
    ) {
        let lists = self.watches.matching_lists(event, path);
        self.steps += lookup_steps(path) + lists.len() * ITEM_STEPS;
        if lists.is_empty() {
            return;
        }
        self.events.last_number += 1;
        let index = u32::try_from(self.events.all.len()).expect("a transaction is below 4 GiB");
        self.events.all.push(NumberedEvent {
            number: self.events.last_number,
            acl,
            new_acl,
            notification: new_notification(zxid, event, path),
        });
        for (list, _) in &lists {
            self.events.lists.entry(*list).or_default().push(index);
        }
        let watches = lists.iter().map(|(_, watches)| watches).sum();
        self.effects
            .push(Effect::WatchesTriggered { event, watches });
    }

    /// Gives cursors to the watchers of the next lists, for about one chunk of steps. Returns the
    /// most steps that one of them will need for its events.
    pub(super) fn distribute_events(&mut self) -> usize {
        let (start, mut events_max) = (self.steps, 0);
        while self.steps - start < self.scheduler.chunk_steps()
            && let Some((list, indexes)) = self.events.lists.pop_first()
        {
            let event = |&index| self.events.all.get(index as usize).expect("it was added");
            let events: Vec<_> = indexes.iter().map(event).cloned().collect();
            let size = |event: &NumberedEvent| size_of_val(event) + event.notification.size_bytes();
            let bytes = size_of::<ListEvents>() + events.iter().map(size).sum::<usize>();
            self.steps += ITEM_STEPS + events.len();
            events_max = events_max.max(events.len());
            let bytes = self.retained_bytes.track(bytes);
            let events = Arc::new(ListEvents {
                list,
                events,
                bytes,
            });
            for slot in self.watches.watchers_of(list) {
                let item = OutputItem::Cursor(Arc::clone(&events), 0);
                self.push_output(slot, events.get(0).number, item);
                self.steps += ITEM_STEPS;
                // Growing delays let other clients pass between thousands of watchers.
                let conn = self.conns.get_mut(slot);
                conn.wake(&mut self.scheduler, slot, self.steps - start);
            }
        }
        if self.events.lists.is_empty() {
            self.events.all = Vec::new();
        }
        events_max * ITEM_STEPS
    }

    pub(super) fn has_undistributed_events(&self) -> bool {
        !self.events.lists.is_empty()
    }

    /// Sends a reply after the events so far.
    pub(super) fn send_answer(&mut self, slot: ConnSlot, header: ReplyHeader, response: Response) {
        if self.conns.get(slot).queue.outputs.is_empty() {
            return self.send_reply(slot, header, response);
        }
        self.events.last_number += 1;
        let bytes = self.retained_bytes.track(response.size_bytes());
        let item = OutputItem::Answer(Box::new((header, response, bytes)));
        self.push_output(slot, self.events.last_number, item);
    }

    /// Drops the waiting events of a closed session, so that they do not keep its last reply back.
    /// If an answer waits too, they stay: it may show their changes.
    pub(super) fn drop_trailing_events(&mut self, slot: ConnSlot) {
        let queue = &self.conns.get(slot).queue;
        if queue.paused_request.is_none() && queue.outputs.iter().all(PendingOutput::is_event) {
            self.drop_unserved_work(slot);
        }
    }

    fn push_output(&mut self, slot: ConnSlot, number: u64, item: OutputItem) {
        let (output, queue) = (
            PendingOutput { number, item },
            &mut self.conns.get_mut(slot).queue,
        );
        self.events.pending_outputs += 1;
        queue.output_bytes += output.bytes();
        queue.outputs.push(output);
    }

    /// Sends the connection's next event or answer.
    pub(super) fn send_next_output(&mut self, slot: ConnSlot) {
        let queue = &mut self.conns.get_mut(slot).queue;
        let output = queue.outputs.pop().expect("the caller has seen an output");
        queue.output_bytes -= output.bytes();
        self.events.pending_outputs -= 1;
        self.steps += ITEM_STEPS;
        match output.item {
            OutputItem::Answer(answer) => self.send_reply(slot, answer.0, answer.1),
            OutputItem::Cursor(events, index) => {
                if self.send_if_watched(slot, events.list, events.get(index))
                    && let Some(next) = events.events.get(index + 1).map(|next| next.number)
                {
                    self.push_output(slot, next, OutputItem::Cursor(events, index + 1));
                }
            }
        }
    }

    /// Sends an event, once even if it is in several lists. Returns `false` if an earlier event has
    /// ended the connection's watch in this list.
    ///
    /// A client that may not read the znode receives no event, and its standard watch stays. The
    /// end of the watch would reveal that the znode changed.
    fn send_if_watched(
        &mut self,
        slot: ConnSlot,
        list: WatchListId,
        event: &NumberedEvent,
    ) -> bool {
        if let Some(new_acl) = &event.new_acl {
            self.send_gap_if_due(slot, list, event, new_acl);
            return true;
        }
        let conn = self.conns.get_mut(slot);
        let may_read = || {
            self.policy
                .authorize(&conn.identities, &event.acl, Perms::READ)
        };
        let Some(may_read) = self.watches.trigger(slot, list, may_read) else {
            return false;
        };
        if core::mem::replace(&mut conn.queue.last_event, event.number) != event.number {
            if may_read {
                self.send_event(slot, Arc::clone(&event.notification));
            } else {
                self.counters.events_withheld += 1;
            }
        }
        true
    }

    /// Sends a gap event if exactly one of its two ACLs lets the client read the znode.
    fn send_gap_if_due(
        &mut self,
        slot: ConnSlot,
        list: WatchListId,
        event: &NumberedEvent,
        new_acl: &SharedAcl,
    ) {
        let conn = self.conns.get_mut(slot);
        let may_read = |acl: &SharedAcl| self.policy.authorize(&conn.identities, acl, Perms::READ);
        let is_due = conn.wants_extensions
            && conn.queue.last_event != event.number
            && self.watches.has_persistent_watch(slot, list)
            && may_read(&event.acl) != may_read(new_acl);
        if is_due {
            conn.queue.last_event = event.number;
            self.send_event(slot, Arc::clone(&event.notification));
        }
    }

    pub(super) fn send_event(&mut self, slot: ConnSlot, notification: Arc<WatchNotification>) {
        let [created, deleted, data_changed, children_changed] = &mut self.counters.events;
        match notification.event.event {
            EventType::None => {}
            EventType::NodeCreated => *created += 1,
            EventType::NodeDeleted => *deleted += 1,
            EventType::NodeDataChanged => *data_changed += 1,
            EventType::NodeChildrenChanged => *children_changed += 1,
        }
        let (conn, bytes) = (self.conns.get(slot).id, notification.size_bytes());
        self.effects.push(Effect::Notify { conn, notification });
        self.count_sent_bytes(slot, bytes);
    }
}

pub(super) fn new_notification(zxid: Zxid, event: EventType, path: &str) -> Arc<WatchNotification> {
    let state = match event {
        EventType::None if path.is_empty() => KeeperState::Disconnected,
        _ => KeeperState::SyncConnected,
    };
    let path = path.into();
    let event = WatcherEvent { event, state, path };
    Arc::new(WatchNotification { zxid, event })
}

impl Ord for PendingOutput {
    fn cmp(&self, other: &Self) -> Ordering {
        other.number.cmp(&self.number)
    }
}

impl PartialOrd for PendingOutput {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl PartialEq for PendingOutput {
    fn eq(&self, other: &Self) -> bool {
        self.number == other.number
    }
}

impl Eq for PendingOutput {}
