//! Serves ClickHouse, which reads `/keeper/feature_flags` to learn which requests it may send.
//!
//! These znodes are never in the tree. There they would reach Apache's servers, which lack the
//! requests. ClickHouse cannot read Apache's form of multiRead, and no other client can read
//! Keeper's. So the form depends on whether the connection has read the flags.

use alloc::string::ToString as _;

use bytes::Bytes;
use zk_proto::{ErrorCode, List, ReadOp, Request, Response, Stat};

use super::Replica;
use super::reader::watch_to_set;
use crate::Limit;
use crate::scheduler::cost::lookup_steps;
use crate::session::ConnSlot;

/// FILTERED_LIST, MULTI_READ, MULTI_WATCHES, LIST_WITH_STAT_AND_DATA and MAX_REQUEST_SIZE.
const READ_FLAGS: [u8; 5] = [0, 1, 5, 10, 14];
/// CHECK_NOT_EXISTS, CREATE_IF_NOT_EXISTS, REMOVE_RECURSIVE, CHECK_STAT and TRY_REMOVE.
const WRITE_FLAGS: [u8; 5] = [2, 3, 4, 6, 9];
/// ClickHouse reads all rows of a block in one multiRead, so its limit is this many times higher.
const OPS_LIMIT_FACTOR: usize = 32;
/// The most steps for the watches of one multiRead, about 5 ms.
const WATCH_STEPS_MAX: usize = 100_000;

impl Replica {
    /// Answers a getData of one of Keeper's znodes. Returns `None` for every other request.
    pub(super) fn read_keeper_node(
        &mut self,
        slot: ConnSlot,
        request: &Request,
    ) -> Option<Response> {
        let Request::GetData { path, .. } = request else {
            return None;
        };
        let data: Bytes = match path.as_str() {
            "/keeper/feature_flags" => {
                let conn = self.conns.get_mut(slot);
                conn.is_keeper_client = true;
                let writes = WRITE_FLAGS.iter().filter(|_| conn.has_extensions);
                let bits = READ_FLAGS
                    .iter()
                    .chain(writes)
                    .map(|flag| 0x8000_0000_u32 >> flag);
                Bytes::copy_from_slice(&bits.sum::<u32>().to_be_bytes())
            }
            "/keeper/max_request_size" => self.config.limits.request_bytes_max.to_string().into(),
            _ => return None,
        };
        let data_length = i32::try_from(data.len()).ok()?;
        Some(Response::Data(
            Some(data),
            Stat {
                data_length,
                ..Stat::default()
            },
        ))
    }

    /// Checks the length of a multiRead, and sets its watches. They must begin at the state that
    /// the reply shows, so this cannot pause.
    pub(super) fn begin_keeper_multi_read(
        &mut self,
        slot: ConnSlot,
        ops: &[ReadOp],
    ) -> Result<(), ErrorCode> {
        let ops_max = self.config.limits.multi_read_ops_max;
        if ops.len() > ops_max.saturating_mul(OPS_LIMIT_FACTOR) {
            return Err(self.reject_over_limit(slot, Limit::MultiReadOps));
        }
        let steps_end = self.steps_done() + WATCH_STEPS_MAX;
        for op in ops.iter().filter(|op| has_watch(op)) {
            if self.steps_done() > steps_end {
                return Err(self.reject_over_limit(slot, Limit::MultiReadWatches));
            }
            self.steps += lookup_steps(op.path());
            let request = op.clone().into_request();
            let result = self.tree_reader(slot).read(&request);
            if let Some((path, watch_list)) = watch_to_set(&request, &result) {
                self.add_standard_watch(slot, path, watch_list)?;
            }
        }
        Ok(())
    }
}

fn has_watch(op: &ReadOp) -> bool {
    match op {
        ReadOp::GetData { watch, .. } | ReadOp::GetChildren { watch, .. } => *watch,
        ReadOp::Keeper(request) => matches!(
            **request,
            Request::Exists { watch: true, .. }
                | Request::GetChildren2 { watch: true, .. }
                | Request::List(List { watch: true, .. })
        ),
    }
}
