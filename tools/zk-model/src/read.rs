//! The results of reads.

use std::ops::Bound::{Excluded, Unbounded};

use zk_proto::{ErrorCode, MultiResult, Perms, ReadOp, Request, Response, SessionId, Zxid};

use super::{NodeHistory, NodeState, TreeModel};

impl TreeModel {
    /// The result of a read after the transaction `zxid`. Names and paths are sorted.
    ///
    /// # Errors
    /// The error that the client receives.
    ///
    /// # Panics
    /// Panics if the request is not a read.
    pub fn read(
        &self,
        request: &Request,
        session: SessionId,
        zxid: Zxid,
    ) -> Result<Response, ErrorCode> {
        let readable = |path: &str| {
            let state = self.node_at(path, zxid).ok_or(ErrorCode::NO_NODE)?;
            if state.permits(Perms::READ) {
                Ok(state)
            } else {
                Err(ErrorCode::NO_AUTH)
            }
        };
        Ok(match request {
            Request::Exists { path, .. } => Response::Stat(readable(path)?.stat()),
            Request::GetData { path, .. } => data_response(readable(path)?),
            Request::GetAcl { path } => {
                let state = self.node_at(path, zxid).ok_or(ErrorCode::NO_NODE)?;
                if !state.permits(Perms::READ) && !state.permits(Perms::ADMIN) {
                    return Err(ErrorCode::NO_AUTH);
                }
                Response::Acl(state.acl.to_vec(), state.stat())
            }
            Request::GetChildren { path, .. } => {
                readable(path)?;
                Response::Children(self.children(path, zxid))
            }
            Request::GetChildren2 { path, .. } => {
                let stat = readable(path)?.stat();
                Response::ChildrenAndStat(self.children(path, zxid), stat)
            }
            Request::MultiRead(ops) => {
                let read = |op: &ReadOp| match op {
                    ReadOp::GetData { path, .. } => readable(path)
                        .map(|state| MultiResult::GetData(state.data.clone(), state.stat())),
                    ReadOp::GetChildren { path, .. } => {
                        readable(path).map(|_| MultiResult::GetChildren(self.children(path, zxid)))
                    }
                    ReadOp::Keeper(_) => panic!("the model has only Apache's form of multiRead"),
                };
                let results = ops
                    .iter()
                    .map(|op| read(op).unwrap_or_else(MultiResult::Error));
                Response::Multi(results.collect())
            }
            Request::GetEphemerals { prefix } => {
                let owned = self.nodes.keys().filter(|path| {
                    let owner = self.node_at(path, zxid).map(|state| state.owner);
                    owner == Some(session.0) && path.starts_with(prefix)
                });
                Response::Ephemerals(owned.cloned().collect())
            }
            Request::GetAllChildrenNumber { path } => {
                readable(path)?;
                let below = format!("{}/", path.trim_end_matches('/'));
                let all = self.nodes.range((Excluded(below.clone()), Unbounded));
                let all = all.take_while(|(path, _)| path.starts_with(&below));
                let count = all
                    .filter(|(path, _)| self.node_at(path, zxid).is_some())
                    .count();
                Response::Number(i32::try_from(count).expect("few znodes"))
            }
            Request::List(list) => self.list(list, readable(&list.path)?, zxid)?,
            Request::Page(page) => self.page(page, readable(&page.path)?, zxid),
            Request::Sync { path } | Request::QuorumSync { path } => Response::Path(path.clone()),
            other => panic!("the model does not support the read {}", other.op()),
        })
    }

    pub(super) fn children<N: for<'a> From<&'a str>>(&self, path: &str, zxid: Zxid) -> Vec<N> {
        let history = self.nodes.get(path).expect("the znode exists");
        history.children_at(zxid)
    }
}

impl NodeHistory {
    fn children_at<N: for<'a> From<&'a str>>(&self, zxid: Zxid) -> Vec<N> {
        let is_later = |change: &&(Zxid, bool, String)| change.0 > zxid;
        if self.child_changes.last().is_none_or(|last| last.0 <= zxid) {
            return self
                .children
                .iter()
                .map(|name| name.as_str().into())
                .collect();
        }
        let mut names = self.children.clone();
        for (_, is_created, name) in self.child_changes.iter().rev().take_while(is_later) {
            if *is_created {
                names.remove(name);
            } else {
                names.insert(name.clone());
            }
        }
        names.iter().map(|name| name.as_str().into()).collect()
    }
}

fn data_response(state: &NodeState) -> Response {
    Response::Data(state.data.clone(), state.stat())
}

/// Treats two errors for the same refusal as equal. A local session may not own ephemerals. The
/// server of the session refuses them with a special error. The leader does not know the session,
/// and reports that it has expired.
#[must_use]
pub fn normalize_error(code: ErrorCode) -> ErrorCode {
    match code {
        ErrorCode::EPHEMERAL_ON_LOCAL_SESSION => ErrorCode::SESSION_EXPIRED,
        code => code,
    }
}

/// Sorts lists that have no order, and removes a difference that is allowed. The log stores a
/// create2 within a multi as a create, so only the server that made the transaction can return its
/// Stat.
pub fn normalize_response(response: &mut Response) {
    match response {
        Response::Children(names) | Response::ChildrenAndStat(names, _) => names.sort_unstable(),
        Response::Ephemerals(paths) => paths.sort_unstable(),
        Response::Multi(results) => {
            for result in results {
                match result {
                    MultiResult::GetChildren(names) => names.sort_unstable(),
                    MultiResult::Error(code) => *code = normalize_error(*code),
                    MultiResult::Create2(path, _) => {
                        *result = MultiResult::Create(std::mem::take(path));
                    }
                    _ => {}
                }
            }
        }
        _ => {}
    }
}
