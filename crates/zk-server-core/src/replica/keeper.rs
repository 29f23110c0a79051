//! Serves ClickHouse, which reads `/keeper/feature_flags` to learn which requests it may send.
//!
//! These znodes are never in the tree. There they would reach Apache's servers, which lack the
//! requests. ClickHouse cannot read Apache's form of multiRead, and no other client can read
//! Keeper's. So the form depends on whether the connection has read the flags.

use alloc::string::ToString as _;
use alloc::vec::Vec;

use bytes::Bytes;
use zk_proto::{ErrorCode, ReadOp, Request, Response, Stat};

use super::Replica;
use super::long_read::LongRead;
use crate::Limit;
use crate::session::ConnSlot;

/// FILTERED_LIST, MULTI_READ, MULTI_WATCHES, LIST_WITH_STAT_AND_DATA and MAX_REQUEST_SIZE.
const READ_FLAGS: [u8; 5] = [0, 1, 5, 10, 14];
/// CHECK_NOT_EXISTS, CREATE_IF_NOT_EXISTS, REMOVE_RECURSIVE, CHECK_STAT and TRY_REMOVE.
const WRITE_FLAGS: [u8; 5] = [2, 3, 4, 6, 9];
/// ClickHouse reads all rows of a block in one multiRead, so its limit is this many times higher.
const OPS_LIMIT_FACTOR: usize = 32;
/// The most steps for the watches and the long ACLs of one multiRead, about 5 ms. This work cannot
/// pause, because each watch must begin at the state that the reply shows.
const CHECK_STEPS_MAX: usize = 100_000;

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

    /// Begins all reads at once, so that they show one state of the tree.
    pub(super) fn begin_keeper_multi_read(
        &mut self,
        slot: ConnSlot,
        ops: Vec<ReadOp>,
    ) -> Result<LongRead, ErrorCode> {
        let limits = self.config.limits;
        if ops.len() > limits.multi_read_ops_max.saturating_mul(OPS_LIMIT_FACTOR) {
            return Err(self.reject_over_limit(slot, Limit::MultiReadOps));
        }
        let steps_end = self.steps_done() + CHECK_STEPS_MAX;
        let mut parts = Vec::with_capacity(ops.len());
        for request in ops.into_iter().map(ReadOp::into_request) {
            if self.steps_done() > steps_end {
                return Err(self.reject_over_limit(slot, Limit::MultiReadChecks));
            }
            parts.push((request.op(), self.read(slot, &request)));
        }
        Ok(LongRead::for_parts(parts, limits.multi_read_bytes_max))
    }
}
