//! Finds the ACL that a create or a setACL stores.

use alloc::collections::BTreeMap;
use alloc::string::String;
use alloc::vec::Vec;

use zk_proto::inheritance::AclInheritance;
use zk_proto::{Acl, ErrorCode, MultiOp};

use super::{PrepProcessor, WriteContext, validate_path};
use crate::auth::AuthError;
use crate::tree::SharedAcl;

/// The ACLs of the znodes that the current multi has deleted. A move deletes its original before
/// it creates the new znode. `None` if the request copies no ACL.
#[derive(Debug, Default)]
pub(super) struct DeletedAcls(Option<BTreeMap<String, SharedAcl>>);

impl DeletedAcls {
    pub(super) fn for_multi(ops: &[MultiOp]) -> Self {
        let mut inheritances = ops.iter().filter_map(MultiOp::inheritance);
        let has_copy = inheritances.any(|acl| acl.role.is_copy());
        Self(has_copy.then(BTreeMap::new))
    }

    pub(super) fn record(&mut self, path: &str, acl: &SharedAcl) {
        if let Some(acls) = &mut self.0 {
            acls.entry(path.into()).or_insert_with(|| acl.clone());
        }
    }
}

impl PrepProcessor {
    /// The ACL to store: valid, and without the schemes `auth` and `inherit`. `parent` is the
    /// parent of a new znode, or the znode of a setACL.
    pub(super) fn resolve_acl(
        &mut self,
        context: &mut WriteContext<'_>,
        acl: Vec<Acl>,
        parent: &str,
    ) -> Result<Vec<Acl>, ErrorCode> {
        let policy = context.policy;
        let who = context.identities;
        let resolved = match AclInheritance::parse(&acl) {
            None => policy.resolve_acl(who, acl),
            Some(inheritance) => {
                let source = self.find_source_acl(context, &inheritance)?;
                let parent = self.pending_node(context.tree, parent)?;
                policy.inherit_acl(who, &inheritance, source.as_ref(), &parent.acl)
            }
        };
        resolved.map_err(|refusal| match refusal {
            AuthError::Invalid => ErrorCode::INVALID_ACL,
            AuthError::Limit(limit) => context.reject_over_limit(limit),
        })
    }

    /// Fails with NONODE only if an original is missing.
    fn find_source_acl(
        &mut self,
        context: &WriteContext<'_>,
        inheritance: &AclInheritance<'_>,
    ) -> Result<Option<SharedAcl>, ErrorCode> {
        let path = inheritance.source;
        if path.is_empty() {
            return Ok(None);
        }
        validate_path(path)?;
        let acl = self
            .outstanding
            .node(context.tree, path)
            .map(|node| node.acl);
        if !inheritance.role.is_copy() {
            return Ok(acl);
        }
        let deleted = self.deleted_acls.0.as_ref().and_then(|acls| acls.get(path));
        deleted.cloned().or(acl).ok_or(ErrorCode::NO_NODE).map(Some)
    }
}
