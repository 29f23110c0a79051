//! The cost of work, in *steps*. A step takes about 0.05 µs. The comparison of one entry of a long
//! ACL is one step too, which [`AccessPolicy`](crate::auth::AccessPolicy) counts itself.

use zk_proto::{ExtendedOp, List, MultiOp, ReadOp, Request, SessionId, Take, Txn, Writer};

use crate::history::unapplied_txn::UnappliedTxn;
use crate::tree::{NodeRef, Tree};

/// Bytes that one step copies or checksums.
pub(crate) const BYTES_PER_STEP: usize = 128;
/// Steps for an item that is rarely in the CPU's caches: a znode, a name, a watcher, an event
/// or a new entry of an ACL.
pub(crate) const ITEM_STEPS: usize = 8;
/// Steps for preparing or applying one change, or for setting one watch.
pub(crate) const CHANGE_STEPS: usize = 32;
/// Steps for each slice of a connection, which usually causes a write to its socket.
pub(crate) const SOCKET_STEPS: usize = 256;
/// The most steps for one page, or for the searches of one write. Both pause, but other
/// writes wait for a search.
pub(crate) const SEARCH_STEPS_MAX: usize = 400_000;
/// The most names that the estimate for one request reads. It cannot pause.
pub(crate) const ESTIMATE_NAMES_MAX: usize = 1_024;

/// The steps for finding a znode. Every second byte of a path can begin another level.
pub(crate) const fn lookup_steps(path: &str) -> usize {
    ITEM_STEPS + path.len() / 4
}

/// The steps for preparing or applying a change of a znode.
pub(crate) const fn change_steps(path: &str) -> usize {
    CHANGE_STEPS + path.len()
}

fn write_steps(path: &str, data: Option<&[u8]>, acl_entries: usize) -> usize {
    change_steps(path) + data.map_or(0, <[u8]>::len) / BYTES_PER_STEP + acl_entries * ITEM_STEPS
}

/// The steps for preparing an operation of a multi.
pub(crate) fn multi_op_steps(op: &MultiOp) -> usize {
    match op {
        MultiOp::Create(create) => {
            write_steps(&create.path, create.data.as_deref(), create.acl.len())
        }
        MultiOp::SetData { path, data, .. } => write_steps(path, data.as_deref(), 0),
        MultiOp::Delete { path, .. } | MultiOp::Check { path, .. } => change_steps(path),
        MultiOp::Extended(op) => extended_op_steps(op),
    }
}

fn extended_op_steps(op: &ExtendedOp) -> usize {
    2 * change_steps(op.path()) + encoded_bytes(|out| op.encode(out)) / ITEM_STEPS
}

/// Whether the leader searches the tree for a write.
pub(crate) fn has_search(request: &Request) -> bool {
    request.is_extension()
        && request
            .extended_ops()
            .any(|op| matches!(op, ExtendedOp::RemoveRecursive { .. } | ExtendedOp::Take(_)))
}

/// Estimates the further steps that the leader takes to search the tree for a write.
pub(crate) fn search_steps(request: &Request, tree: &Tree) -> usize {
    let mut steps = 0;
    let mut names_left = ESTIMATE_NAMES_MAX;
    for op in request.extended_ops() {
        let visited = match op {
            ExtendedOp::RemoveRecursive { path, .. } => tree.descendant_count(path).unwrap_or(0),
            ExtendedOp::Take(take) => count_visited_children(take, tree, &mut names_left),
            ExtendedOp::CheckNotExists { .. }
            | ExtendedOp::CreateIfNotExists(_)
            | ExtendedOp::CheckStat { .. }
            | ExtendedOp::TryRemove { .. }
            | ExtendedOp::Add(_) => 0,
        };
        steps += visited * change_steps(op.path());
        if steps >= SEARCH_STEPS_MAX {
            return SEARCH_STEPS_MAX;
        }
    }
    steps
}

/// The children that a take visits at most. All of them count, unless the first `names_left` have
/// enough that the take selects.
fn count_visited_children(take: &Take, tree: &Tree, names_left: &mut usize) -> usize {
    let Some(parent) = tree.get(&take.path) else {
        return 0;
    };
    let claims = take.claims.as_ref().and_then(|claims| tree.get(claims));
    let mut wanted = take.count_max as usize + claims.map_or(0, |claims| claims.num_children());
    for (visited, name) in parent.children().take(*names_left).enumerate() {
        if wanted == 0 {
            return visited;
        }
        *names_left -= 1;
        wanted -= usize::from(take.selects(name));
    }
    parent.num_children()
}

/// The steps that a request takes, whatever the tree contains.
pub(crate) fn request_steps(request: &Request) -> usize {
    match request {
        Request::Create(create) => {
            write_steps(&create.path, create.data.as_deref(), create.acl.len())
        }
        Request::SetData { path, data, .. } => write_steps(path, data.as_deref(), 0),
        Request::SetAcl { path, acl, .. } => write_steps(path, None, acl.len()),
        Request::Delete { path, .. } => change_steps(path),
        Request::Multi(ops) => CHANGE_STEPS + ops.iter().map(multi_op_steps).sum::<usize>(),
        Request::Extended(op) => CHANGE_STEPS + extended_op_steps(op),
        // A long one counts its lookups in later chunks.
        Request::MultiRead(ops) => {
            let lookups: usize = ops.iter().map(|op| lookup_steps(op.path())).sum();
            ITEM_STEPS + lookups.min(super::TURN_STEPS)
        }
        // These are checked byte by byte.
        Request::Reconfig(_) | Request::SetWatches(_) => {
            CHANGE_STEPS + encoded_bytes(|out| request.encode(out)) / ITEM_STEPS
        }
        request => request.path().map_or(ITEM_STEPS, lookup_steps),
    }
}

/// The further steps that a read would take ahead of schedule, on the current tree. A request that
/// uses watches needs all earlier events first, and nobody knows their number yet.
pub(crate) fn forced_read_steps(request: &Request, tree: &Tree, session: SessionId) -> usize {
    let names = |path| tree.get(path).as_ref().map_or(0, NodeRef::num_children) * ITEM_STEPS;
    let data = |path| tree.get(path).and_then(|node| node.data().map(<[u8]>::len));
    let data = |path| data(path).unwrap_or(0) / BYTES_PER_STEP;
    match request {
        Request::Exists { watch: true, .. }
        | Request::GetData { watch: true, .. }
        | Request::GetChildren { watch: true, .. }
        | Request::GetChildren2 { watch: true, .. }
        | Request::List(List { watch: true, .. })
        | Request::AddWatch(_)
        | Request::CheckWatches { .. }
        | Request::RemoveWatches { .. }
        | Request::SetWatches(_) => super::FORCED_STEPS_MAX,
        Request::GetData { path, .. } => data(path),
        Request::GetChildren { path, .. } | Request::GetChildren2 { path, .. } => names(path),
        Request::MultiRead(_) if request_steps(request) > super::TURN_STEPS => {
            super::FORCED_STEPS_MAX
        }
        Request::MultiRead(ops) => ops
            .iter()
            .map(|op| match op {
                ReadOp::GetData { path, watch: false } => data(path),
                ReadOp::GetChildren { path, watch: false } => names(path),
                _ => super::FORCED_STEPS_MAX,
            })
            .sum(),
        Request::List(list) => 2 * names(&list.path),
        Request::Page(page) => names(&page.path).min(SEARCH_STEPS_MAX),
        Request::GetEphemerals { .. } => ephemeral_steps(tree, session),
        _ => 0,
    }
}

/// The steps for changing or listing all ephemerals of a session.
pub(crate) fn ephemeral_steps(tree: &Tree, session: SessionId) -> usize {
    tree.ephemeral_count_of(session) * CHANGE_STEPS + tree.ephemeral_path_bytes(session)
}

/// The steps for applying a transaction that is no multi, or a part of a multi.
pub(crate) fn txn_part_steps(part: &Txn) -> usize {
    match part {
        Txn::Create(create) => write_steps(&create.path, create.data.as_deref(), create.acl.len()),
        Txn::CreateContainer {
            path, data, acl, ..
        }
        | Txn::CreateTtl {
            path, data, acl, ..
        } => write_steps(path, data.as_deref(), acl.len()),
        Txn::SetData { path, data, .. } => write_steps(path, data.as_deref(), 0),
        Txn::SetAcl { path, acl, .. } => write_steps(path, None, acl.len()),
        Txn::Delete { path } => change_steps(path),
        _ => CHANGE_STEPS,
    }
}

/// The steps for applying a transaction, without its events.
pub(crate) fn txn_steps(committed: &UnappliedTxn, tree: &Tree) -> usize {
    match &committed.txn {
        Txn::Multi(parts) => parts.iter().map(|(_, part)| txn_part_steps(part)).sum(),
        Txn::CloseSession { .. } => CHANGE_STEPS + ephemeral_steps(tree, committed.header.session),
        txn => txn_part_steps(txn),
    }
}

/// A [`Writer`] that stores nothing.
pub(crate) struct ByteCounter(usize);

impl Writer for ByteCounter {
    fn put(&mut self, bytes: &[u8]) {
        self.0 += bytes.len();
    }
}

/// The length of an encoding.
pub(crate) fn encoded_bytes(encode: impl FnOnce(&mut ByteCounter)) -> usize {
    let mut counter = ByteCounter(0);
    encode(&mut counter);
    counter.0
}
