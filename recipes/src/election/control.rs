//! The directory with the ranks and the handover requests of an election or a lease.

use serde::Serialize;
use zk_client::{CodecError, OwnedNode, SessionRef};
use zk_proto::inheritance::AclRole;

use crate::error::Result;
use crate::layout::{child_path, control_directory_of_election, control_directory_of_lease};
use crate::support::arguments::invalid_argument;
use crate::support::parents::ParentRule;

/// A container that exists only while it has records.
#[derive(Debug, Clone)]
pub(crate) struct ControlDirectory {
    pub(crate) path: String,
    /// The election or the lease. The records inherit its ACL.
    recipe_path: String,
}

impl ControlDirectory {
    pub(crate) fn of_election(recipe_path: &str) -> Result<Self> {
        let expected = "a path below the root, because ranks and handovers need a znode beside it";
        let path = control_directory_of_election(recipe_path);
        Ok(Self {
            path: path.ok_or_else(|| invalid_argument("path", recipe_path, expected))?,
            recipe_path: recipe_path.trim_end_matches('/').to_owned(),
        })
    }

    pub(crate) fn of_lease(recipe_path: &str) -> Self {
        Self {
            path: control_directory_of_lease(recipe_path),
            recipe_path: recipe_path.to_owned(),
        }
    }

    /// Creates an ephemeral record, and the directory if it is missing.
    pub(super) async fn create_record(
        &self,
        session: &SessionRef,
        label: &str,
        record: &(impl Serialize + Sync),
    ) -> Result<OwnedNode> {
        let zk = session.with_acl_source(&self.recipe_path, AclRole::Directory);
        let create = zk.create(child_path(&self.path, label), encode_record(record)?);
        let create = create.ephemeral().protected().role(AclRole::Member);
        Ok(ParentRule::OWN_CONTAINER.apply(create).owned().await?)
    }
}

pub(super) fn encode_record(record: &impl Serialize) -> Result<Vec<u8>> {
    Ok(serde_json::to_vec(record).map_err(CodecError::new)?)
}
