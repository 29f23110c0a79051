//! The ACL of a znode that a recipe creates. The clients of the model have no logins.

use zk_proto::inheritance::{AclSource, Inheritance, InheritedAcl};
use zk_proto::{Acl, ErrorCode, Perms};

use super::write::TxnDraft;

impl TxnDraft<'_> {
    /// The ACL that a request means. `parent` is that of a new znode, or the znode of a setACL.
    pub(super) fn resolve_acl(&self, acl: &[Acl], parent: &str) -> Result<Vec<Acl>, ErrorCode> {
        let Some(inheritance) = Inheritance::parse(acl) else {
            return Ok(acl.to_vec());
        };
        let source = self.existing_node(inheritance.source).ok();
        let source = match inheritance.role.source() {
            // The transaction may have deleted the original.
            AclSource::Original => {
                let original = self.model.latest_node(inheritance.source).or(source);
                Some(original.ok_or(ErrorCode::NO_NODE)?)
            }
            _ => source,
        };
        let parent = self.existing_node(parent)?;
        let [source, parent] = [source.unwrap_or(parent), parent].map(|node| {
            let is_shown = node.permits(Perms::READ | Perms::ADMIN);
            is_shown.then_some(&*node.acl)
        });
        let deciding = match inheritance.prefers_source(source, parent) {
            true => source,
            false => parent,
        };
        match inheritance.follow(deciding).ok_or(ErrorCode::INVALID_ACL)? {
            InheritedAcl::Default(acl) | InheritedAcl::Copy(acl) => Ok(acl),
        }
    }
}
