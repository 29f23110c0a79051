//! ACLs in the form in which the page shows and edits them.

use axum::Json;
use axum::http::StatusCode;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use zk_client::{Acl, Id, Perms};

use crate::browser_sessions::UserHandle;
use crate::error::{ApiError, Result};

/// An entry of an ACL.
#[derive(Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct AclEntryJson {
    scheme: String,
    id: String,
    perms: Vec<PermissionName>,
}

#[derive(Debug, Clone, Copy, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
enum PermissionName {
    Read,
    Write,
    Create,
    Delete,
    Admin,
}

impl PermissionName {
    const ALL: [Self; 5] = [
        Self::Read,
        Self::Write,
        Self::Create,
        Self::Delete,
        Self::Admin,
    ];

    const fn to_perms(self) -> Perms {
        match self {
            Self::Read => Perms::READ,
            Self::Write => Perms::WRITE,
            Self::Create => Perms::CREATE,
            Self::Delete => Perms::DELETE,
            Self::Admin => Perms::ADMIN,
        }
    }
}

impl From<Acl> for AclEntryJson {
    fn from(Acl { perms, id }: Acl) -> Self {
        let granted = PermissionName::ALL.into_iter();
        Self {
            scheme: id.scheme,
            id: id.id,
            perms: granted
                .filter(|perm| perms.intersects(perm.to_perms()))
                .collect(),
        }
    }
}

impl From<AclEntryJson> for Acl {
    fn from(AclEntryJson { scheme, id, perms }: AclEntryJson) -> Self {
        let bits = perms.into_iter().map(PermissionName::to_perms);
        Self {
            perms: bits.fold(Perms::default(), |all, perm| all | perm),
            id: Id::new(scheme, id),
        }
    }
}

#[derive(Deserialize)]
pub(crate) struct SetAclRequest {
    path: String,
    acl: Vec<AclEntryJson>,
    /// The ACL version that the user has seen. The change fails if the ACL has another version.
    version: i32,
}

/// Replaces the ACL of a znode. The scheme `auth` stands for the user who is logged in.
pub(crate) async fn set(zk: UserHandle, Json(change): Json<SetAclRequest>) -> Result<Json<Value>> {
    let acl: Vec<Acl> = change.acl.into_iter().map(Acl::from).collect();
    if let Some(user) = find_user_with_hidden_hash(&acl) {
        let text = format!(
            "This page has loaded the ACL without the right to change it, so the hash of user \
             {user} is hidden. Log in as a user with this right, and reload the znode."
        );
        return Err(ApiError(StatusCode::BAD_REQUEST, text));
    }
    let changed = zk.set_acl(change.path, acl).version(change.version);
    Ok(Json(json!({ "version": changed.await?.aversion })))
}

/// Returns a user whose password hash is hidden. Servers replace the hash by `x` if the client may
/// not change the ACL. No password has the hash `x`, so an ACL with it would lock the user out.
fn find_user_with_hidden_hash(acl: &[Acl]) -> Option<&str> {
    let mut digests = acl.iter().filter(|acl| acl.id.scheme == "digest");
    digests.find_map(|acl| acl.id.id.strip_suffix(":x"))
}

/// Reads an ACL that a new znode will get. Fails if a part of it is hidden from the user.
pub(crate) async fn read_acl_to_copy(zk: &UserHandle, path: &str) -> Result<Vec<Acl>> {
    let (acl, _) = zk.get_acl(path).await?;
    if let Some(user) = find_user_with_hidden_hash(&acl) {
        let text = format!(
            "The new znode cannot get the ACL of {path}, because the hash of user {user} is hidden \
             from you. Log in as a user who may change the permissions of {path}."
        );
        return Err(ApiError(StatusCode::FORBIDDEN, text));
    }
    Ok(acl)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_entry_keeps_its_permissions() {
        for bits in 0..=Perms::ALL.0 {
            let acl = Acl {
                perms: Perms(bits),
                id: Id::new("ip", "10.0.0.1"),
            };
            assert_eq!(Acl::from(AclEntryJson::from(acl.clone())), acl);
        }
    }
}
