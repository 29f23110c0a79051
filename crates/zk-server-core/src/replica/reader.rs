//! The answers to reads. They depend only on the tree and on the client's identities.

use zk_proto::{ErrorCode, List, Perms, Request, Response, SessionId};

use crate::auth::{AccessPolicy, Identities};
use crate::replica::long_read::LongRead;
use crate::replica::watch_table::WatchListKind;
use crate::tree::{NodeRef, SharedAcl, Tree};

/// The answer to a read.
#[derive(Debug)]
pub(crate) enum ReadAnswer {
    /// The complete response.
    Complete(Response),
    /// The rest of a long read, which is done in chunks.
    Chunked(LongRead),
}

/// The tree, and the client that reads it.
#[derive(Clone, Copy)]
pub(crate) struct TreeReader<'a> {
    pub(crate) tree: &'a Tree,
    pub(crate) policy: &'a AccessPolicy,
    pub(crate) identities: &'a Identities,
    pub(crate) session: SessionId,
    /// The maximum length of a list in a reply, in bytes.
    pub(crate) list_bytes_max: usize,
}

impl<'a> TreeReader<'a> {
    /// Answers a read.
    ///
    /// # Panics
    /// If the request is not a read.
    pub(crate) fn read(self, request: &Request) -> Result<ReadAnswer, ErrorCode> {
        let response = match request {
            Request::Exists { path, .. } => self.exists(path)?,
            Request::GetData { path, .. } => {
                let node = self.readable_node(path)?;
                Response::Data(node.data_bytes(), node.stat())
            }
            Request::GetAcl { path } => self.get_acl(path)?,
            Request::GetChildren { path, .. }
            | Request::GetChildren2 { path, .. }
            | Request::List(List { path, .. }) => {
                let node = self.readable_node(path)?;
                let children = node.child_cursor();
                let stat = node.stat();
                let read = LongRead::for_children(request, children, stat, self.list_bytes_max);
                return Ok(ReadAnswer::Chunked(read));
            }
            Request::GetEphemerals { prefix } => {
                let read =
                    LongRead::for_ephemerals(self.tree, self.session, prefix, self.list_bytes_max);
                return Ok(ReadAnswer::Chunked(read));
            }
            Request::GetAllChildrenNumber { path } => {
                self.readable_node(path)?;
                let count = self.tree.descendant_count(path).unwrap_or(0);
                Response::Number(i32::try_from(count).unwrap_or(i32::MAX))
            }
            Request::WhoAmI => Response::Identities(self.identities.user_names()),
            Request::Sync { path } | Request::QuorumSync { path } => Response::Path(path.clone()),
            Request::Ping => Response::Empty,
            other => unreachable!("{} is no read", other.op()),
        };
        Ok(ReadAnswer::Complete(response))
    }

    pub(crate) fn may_read(self, acl: &SharedAcl) -> bool {
        self.policy.authorize(self.identities, acl, Perms::READ)
    }

    pub(super) fn readable_node(self, path: &str) -> Result<NodeRef<'a>, ErrorCode> {
        let node = self.tree.get(path).ok_or(ErrorCode::NO_NODE)?;
        if self.may_read(node.acl()) {
            Ok(node)
        } else {
            Err(ErrorCode::NO_AUTH)
        }
    }

    fn exists(self, path: &str) -> Result<Response, ErrorCode> {
        if path.contains('\0') {
            return Err(ErrorCode::BAD_ARGUMENTS);
        }
        Ok(Response::Stat(self.readable_node(path)?.stat()))
    }

    fn get_acl(self, path: &str) -> Result<Response, ErrorCode> {
        let node = self.tree.get(path).ok_or(ErrorCode::NO_NODE)?;
        if !(self.policy).authorize(self.identities, node.acl(), Perms::READ | Perms::ADMIN) {
            return Err(ErrorCode::NO_AUTH);
        }
        let acl = self.policy.masked_acl(self.identities, node.acl());
        Ok(Response::Acl(acl, node.stat()))
    }
}

/// The watch that a read sets, if any. An exists request also sets its watch if the znode does not
/// exist.
pub(crate) fn watch_to_set<'a>(
    request: &'a Request,
    result: &Result<ReadAnswer, ErrorCode>,
) -> Option<(&'a str, WatchListKind)> {
    match (request, result) {
        (Request::Exists { path, watch: true }, Ok(_) | Err(ErrorCode::NO_NODE))
        | (Request::GetData { path, watch: true }, Ok(_)) => Some((path, WatchListKind::Data)),
        (
            Request::GetChildren { path, watch: true }
            | Request::GetChildren2 { path, watch: true }
            | Request::List(List {
                path, watch: true, ..
            }),
            Ok(_),
        ) => Some((path, WatchListKind::Children)),
        _ => None,
    }
}
