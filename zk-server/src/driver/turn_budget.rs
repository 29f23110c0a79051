//! Decides how much client work one turn of the loop does.
//!
//! Most requests take microseconds, and a turn processes all that are waiting. A list of 100,000
//! names or a transaction of 10,000 writes takes milliseconds, and clients may send dozens of them
//! at once. So a turn processes only one such request, and other clients get their answers in
//! between.

use zk_core::Incoming;
use zk_proto::{AddWatch, Create, Request, SetWatches};

/// If a turn has this many bytes of replies for one client, they count as a long request.
pub(super) const REPLY_BYTES: usize = 64 << 10;
/// Number of requests that the core receives before the loop weighs the replies.
const REQUESTS_MAX: usize = 16;
/// A request with at most this many operations or watches counts as little work.
const OPS_MAX: usize = 64;
/// A request with a longer path is long work, because the server looks up each part of the path.
const PATH_BYTES_MAX: usize = 1024;

/// The first requests of a list.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Part {
    /// The number of requests.
    pub(super) requests: usize,
    /// The work of the last request. All requests before it are little work.
    pub(super) work: Work,
}

/// Returns the requests that the core receives next.
pub(super) fn next(requests: &[Incoming]) -> Part {
    let first = requests.iter().take(REQUESTS_MAX);
    let works = first.map(|incoming| incoming.request.as_ref().map_or(Work::Little, work));
    for (before, work) in works.enumerate() {
        if work != Work::Little {
            return Part {
                requests: before + 1,
                work,
            };
        }
    }
    Part {
        requests: requests.len().min(REQUESTS_MAX),
        work: Work::Little,
    }
}

/// The estimated work of a request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Work {
    Little,
    /// Depends on the size of the reply.
    Reply,
    Long,
}

fn work(request: &Request) -> Work {
    match request {
        _ if path_bytes(request) > PATH_BYTES_MAX => Work::Long,
        Request::Multi(ops) if ops.len() > OPS_MAX => Work::Long,
        Request::MultiRead(ops) if ops.len() > OPS_MAX => Work::Long,
        Request::SetWatches(watches) if paths(watches) > OPS_MAX => Work::Long,
        Request::GetAllChildrenNumber { .. } => Work::Long,
        Request::GetChildren { .. }
        | Request::GetChildren2 { .. }
        | Request::GetEphemerals { .. }
        | Request::MultiRead(_) => Work::Reply,
        _ => Work::Little,
    }
}

/// The length of the path of a single operation. The core divides other requests into portions.
fn path_bytes(request: &Request) -> usize {
    match request {
        Request::Create(Create { path, .. })
        | Request::AddWatch(AddWatch { path, .. })
        | Request::Delete { path, .. }
        | Request::Exists { path, .. }
        | Request::GetData { path, .. }
        | Request::SetData { path, .. }
        | Request::GetAcl { path }
        | Request::SetAcl { path, .. }
        | Request::GetChildren { path, .. }
        | Request::GetChildren2 { path, .. } => path.len(),
        _ => 0,
    }
}

/// Counts the watches that a client sets again.
fn paths(watches: &SetWatches) -> usize {
    let SetWatches {
        relative_zxid: _,
        data,
        exist,
        child,
        persistent,
    } = watches;
    let persistent = persistent.as_ref();
    let persistent = persistent.map_or(0, |(exact, recursive)| exact.len() + recursive.len());
    data.len() + exist.len() + child.len() + persistent
}

#[cfg(test)]
mod tests {
    use zk_proto::{DecodeError, MultiOp, OpCode, RequestHeader, Xid, Zxid};

    use super::*;

    fn incoming(request: Request) -> Incoming {
        let header = RequestHeader {
            xid: Xid(1),
            op: request.op(),
        };
        Incoming {
            header,
            request: Ok(request),
        }
    }

    fn part(requests: impl IntoIterator<Item = Request>) -> (usize, Work) {
        let requests: Vec<_> = requests.into_iter().map(incoming).collect();
        let Part { requests, work } = next(&requests);
        (requests, work)
    }

    #[test]
    fn a_request_with_a_long_path_is_long_work() {
        let read = |parts| Request::GetAcl {
            path: "/a".repeat(parts),
        };
        assert_eq!(part([read(10), read(990), read(10)]), (2, Work::Long));
    }

    #[test]
    fn a_part_ends_with_the_first_request_that_may_be_long() {
        let list = || Request::GetEphemerals {
            prefix: String::from("/"),
        };
        let long = || Request::GetAllChildrenNumber {
            path: String::from("/"),
        };
        let check = MultiOp::Check {
            path: String::from("/"),
            version: 0,
        };
        let multi = |ops| Request::Multi(vec![check.clone(); ops]);
        assert_eq!(part([Request::Ping]), (1, Work::Little));
        assert_eq!(part(vec![Request::Ping; 3]), (3, Work::Little));
        assert_eq!(part(vec![Request::Ping; 64]), (REQUESTS_MAX, Work::Little));
        assert_eq!(
            part([Request::Ping, list(), Request::Ping]),
            (2, Work::Reply)
        );
        assert_eq!(part([Request::Ping, long(), list()]), (2, Work::Long));
        assert_eq!(
            part([multi(OPS_MAX), multi(OPS_MAX + 1), list()]),
            (2, Work::Long)
        );
    }

    #[test]
    fn many_watches_are_long_work() {
        let watches = |count| {
            let paths = vec![String::from("/a"); count];
            Request::SetWatches(SetWatches {
                relative_zxid: Zxid::ZERO,
                data: paths.clone(),
                exist: Vec::new(),
                child: Vec::new(),
                persistent: Some((Vec::new(), paths)),
            })
        };
        assert_eq!(part([watches(OPS_MAX / 2)]), (1, Work::Little));
        assert_eq!(part([watches(OPS_MAX / 2 + 1)]), (1, Work::Long));
    }

    #[test]
    fn an_undecodable_request_is_little_work() {
        let header = RequestHeader {
            xid: Xid(1),
            op: OpCode::MULTI,
        };
        let request = Err(DecodeError::Truncated {
            what: "multi",
            needed: 4,
            left: 0,
        });
        let part = next(&[Incoming { header, request }]);
        assert_eq!((part.requests, part.work), (1, Work::Little));
    }
}
