//! Builds the reply to a write with extended operations from the parts of its multi.

use alloc::boxed::Box;
use alloc::vec::Vec;

use zk_proto::{ErrorCode, MultiOp, MultiResult, OpCode, Request, Response, Txn};

/// The form of a write with extended operations.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct ExtendedWrite {
    ops: Vec<OpCode>,
    is_multi: bool,
}

impl ExtendedWrite {
    /// Returns `None` for every other request.
    pub(crate) fn of(request: &Request) -> Option<Box<Self>> {
        let ops = match request {
            Request::Extended(op) => [op.op_code()].into(),
            Request::Multi(ops) if request.is_extension() => {
                ops.iter().map(MultiOp::op_code).collect()
            }
            _ => return None,
        };
        let is_multi = matches!(request, Request::Multi(_));
        Some(Box::new(Self { ops, is_multi }))
    }

    /// Converts the results of the parts into those of the operations.
    pub(crate) fn to_response(
        &self,
        parts: &[(OpCode, Txn)],
        mut results: Vec<MultiResult>,
    ) -> Result<Response, ErrorCode> {
        if !matches!(results.first(), Some(MultiResult::Error(_))) {
            let mut parts = parts.iter().map(|(_, part)| part).zip(results);
            let converted = self.ops.iter().map(|&op| next_result(op, &mut parts));
            results = (converted.collect::<Option<_>>()).ok_or(ErrorCode::SYSTEM_ERROR)?;
        }
        match results.pop_if(|_| !self.is_multi) {
            Some(MultiResult::Extended(_, result)) => result.map(|response| *response),
            Some(MultiResult::Error(code)) => Err(code),
            _ => Ok(Response::Multi(results)),
        }
    }
}

/// Consumes the parts of one operation. Returns `None` if the leader has left out a part.
fn next_result<'a>(
    op: OpCode,
    parts: &mut impl Iterator<Item = (&'a Txn, MultiResult)>,
) -> Option<MultiResult> {
    let (mut part, result) = parts.next()?;
    let response = match (op, part, result) {
        (OpCode::CREATE_IF_NOT_EXISTS, Txn::Check { path, .. }, _) => Response::Path(path.clone()),
        (
            OpCode::CREATE_IF_NOT_EXISTS,
            _,
            MultiResult::Create(path) | MultiResult::Create2(path, _),
        ) => Response::Path(path),
        (OpCode::CHECK_NOT_EXISTS | OpCode::CHECK_STAT | OpCode::TRY_REMOVE, ..) => Response::Empty,
        (OpCode::REMOVE_RECURSIVE | OpCode::ADD | OpCode::TAKE, ..) => {
            let mut response = Response::Empty;
            while !matches!(part, Txn::Check { .. }) {
                if let Txn::SetData { data, .. } = part {
                    response = Response::Receipt(data.clone()?);
                }
                part = parts.next()?.0;
            }
            response
        }
        (.., result) => return Some(result),
    };
    Some(MultiResult::Extended(op, Ok(Box::new(response))))
}
