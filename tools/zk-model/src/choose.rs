//! Random extended requests, for the tests that compare a server with the model.

use bytes::Bytes;
use zk_proto::{
    Acl, Add, ChildFilter, Create, ExtendedOp, List, OpCode, PageCursor, PageFilter, PageRequest,
    Request, Stat, Take, Zxid,
};

/// Builds an extended write. `bits` decides about the operation and all its options. A take uses
/// `receipt` for its claims too.
#[must_use]
pub fn choose_extended_op(bits: u32, path: String, prefix: &str, receipt: String) -> ExtendedOp {
    let field = |shift: u32, count: u32| (bits >> shift) % count;
    let (version, flags) = (field(4, 3).cast_signed() - 1, field(6, 5).cast_signed());
    match field(0, 10) {
        0 => ExtendedOp::CheckNotExists { path, version },
        1 | 2 => {
            let (op, data, acl) = (OpCode::CREATE, Some(Bytes::new()), vec![Acl::open()]);
            ExtendedOp::CreateIfNotExists(Create {
                op,
                path,
                data,
                acl,
                flags,
                ttl_ms: 0,
            })
        }
        3 => ExtendedOp::RemoveRecursive {
            path,
            count_max: field(4, 8),
        },
        4 => {
            let (any, ephemeral_owner) = (Zxid(-1), i64::from(version));
            let stat = Stat {
                czxid: any,
                mzxid: any,
                pzxid: any,
                ctime: -1,
                mtime: -1,
                version: -1,
                cversion: flags - 1,
                aversion: -1,
                ephemeral_owner,
                data_length: -1,
                num_children: field(9, 3).cast_signed() - 1,
            };
            ExtendedOp::CheckStat {
                path,
                version: field(11, 2).cast_signed() - 1,
                stat,
            }
        }
        5 => ExtendedOp::TryRemove { path, version },
        6 | 7 => ExtendedOp::Add(Add {
            path,
            delta: i64::from(flags) - 1,
            is_32_bit: field(4, 4) == 0,
            sum_max: (field(9, 4) == 0).then_some(5),
            receipt: (field(11, 2) == 0).then_some(receipt),
        }),
        _ => ExtendedOp::Take(Take {
            path,
            prefix: prefix.into(),
            count_max: field(4, 4),
            // No workload takes from this directory. The numbers of claims are in no order, and the
            // model does not know when a server refuses to take such children.
            claims: (field(6, 2) == 0).then(|| "/zookeeper".into()),
            bytes_max: u32::MAX,
            claim_acl: (field(6, 4) == 0).then(|| vec![Acl::open()]),
            receipt,
        }),
    }
}

/// Builds a list or a page. A page can begin behind the child `name` of the transaction `zxid`,
/// can end with that child, and can leave out what has not changed since then. Its filter keeps
/// that child.
#[must_use]
pub fn choose_extended_read(bits: u32, path: String, name: &str, zxid: Zxid) -> Request {
    let has = |bit: u32| bits >> bit & 1 == 1;
    if has(0) {
        let filter = match (has(1), has(2)) {
            (false, _) => ChildFilter::All,
            (true, false) => ChildFilter::Ephemeral,
            (true, true) => ChildFilter::NotEphemeral,
        };
        let content = has(3).then_some((has(4), has(5)));
        return Request::List(List {
            path,
            watch: false,
            filter,
            content,
        });
    }
    let after = PageCursor {
        czxid: zxid,
        name: name.into(),
        resume_at: name.into(),
    };
    let filter = PageFilter {
        text: if has(9) { "1" } else { "" }.into(),
        except: name.into(),
    };
    Request::Page(Box::new(PageRequest {
        path,
        after: has(1).then_some(after),
        count_max: bits >> 2 & 3,
        bytes_max: u32::MAX,
        has_data: has(4),
        changed_since: has(5).then_some(zxid),
        includes_parents: has(6),
        up_to: has(7).then(|| name.into()),
        filter: has(8).then_some(filter),
        has_owner: false,
    }))
}
