//! Transactions that a server has made, applied without a check.

use zk_proto::{EphemeralOwner, OpCode, Txn, TxnHeader};

use super::write::TxnDraft;
use super::{CONTAINER_OWNER, TreeModel, TxnContext};

impl TreeModel {
    /// Applies a transaction. Its server has already checked it.
    ///
    /// # Panics
    /// Panics if the transaction begins a session, or does not fit the tree.
    pub fn apply(&mut self, header: &TxnHeader, txn: &Txn, extended_types: bool) {
        let context = TxnContext {
            zxid: header.zxid,
            time_ms: header.time_ms,
            session: header.session,
            extended_types,
            is_local: false,
        };
        if matches!(txn, Txn::CloseSession { .. }) {
            self.close_session(context);
            return;
        }
        let mut draft = TxnDraft::new(self, context);
        match txn {
            Txn::Multi(parts) if parts.iter().any(|(op, _)| *op == OpCode::ERROR) => {}
            Txn::Multi(parts) => {
                for (_, part) in parts {
                    draft.apply(part);
                }
            }
            txn => draft.apply(txn),
        }
        let draft_changes = draft.into_changes();
        self.commit_draft(context, draft_changes);
    }
}

impl TxnDraft<'_> {
    fn apply(&mut self, txn: &Txn) {
        match txn {
            Txn::Create(create) => {
                let owner = if create.ephemeral { self.session.0 } else { 0 };
                self.insert_node(&create.path, create.data.as_ref(), &create.acl, owner);
            }
            Txn::CreateContainer {
                path, data, acl, ..
            } => self.insert_node(path, data.as_ref(), acl, CONTAINER_OWNER),
            Txn::CreateTtl {
                path,
                data,
                acl,
                ttl_ms,
                ..
            } => {
                let owner = EphemeralOwner::Ttl(*ttl_ms).to_raw();
                self.insert_node(path, data.as_ref(), acl, owner);
            }
            Txn::Delete { path } => self.remove_node(path),
            Txn::SetData {
                path,
                data,
                version,
            } => self.set_data_unchecked(path, data.as_ref(), *version),
            Txn::SetAcl { path, acl, version } => self.set_acl_unchecked(path, acl, *version),
            Txn::Check { .. } | Txn::Error(_) => {}
            other => panic!("{other:?} does not change the tree"),
        }
    }
}
