//! The ACL of a znode that a recipe creates. The clients of the model have no logins.

use zk_proto::inheritance::AclInheritance;
use zk_proto::{Acl, ErrorCode, Perms};

use super::write::TxnDraft;

impl TxnDraft<'_> {
    /// The ACL that a request means. `parent` is that of a new znode, or the znode of a setACL.
    pub(super) fn resolve_acl(&self, acl: &[Acl], parent: &str) -> Result<Vec<Acl>, ErrorCode> {
        let Some(inheritance) = AclInheritance::parse(acl) else {
            return Ok(acl.to_vec());
        };
        let source = self.existing_node(inheritance.source).ok();
        let source = match inheritance.role.is_copy() {
            // The transaction may have deleted the original.
            true => {
                let original = self.model.latest_node(inheritance.source).or(source);
                Some(original.ok_or(ErrorCode::NO_NODE)?)
            }
            false => source,
        };
        let parent = self.existing_node(parent)?;
        let [source, parent] = [source.unwrap_or(parent), parent].map(|node| {
            let is_shown = node.permits(Perms::READ | Perms::ADMIN);
            is_shown.then_some(&*node.acl)
        });
        let acl = inheritance.resolve(source, parent);
        acl.ok_or(ErrorCode::INVALID_ACL)
    }
}
