//! The ACL that a znode has while the restore is not finished with it. A transaction cannot change
//! an ACL, so other clients see this one, and a killed restore leaves it behind. It therefore adds
//! rights only for the login of zk.

use anyhow::anyhow;
use zk_client::{Acl, Id, Perms};
use zk_server_core::tree::{NodeRef, Tree};

use super::plan::Action;
use crate::error::Result;
use crate::session::CliSession;

/// The schemes of the identities that the scheme `auth` stands for.
const LOGIN_SCHEMES: [&str; 3] = ["digest", "sasl", "x509"];

/// The temporary ACL for the first of these actions, if it needs one.
pub(super) fn temporary_acl(tree: &Tree, actions: &[Action]) -> Option<Vec<Acl>> {
    let mut acl = match actions.first()? {
        Action::Create { path, .. } => {
            let node = tree.get(path)?;
            let is_needed = forbids_children(&node, advances_own_counter(actions));
            is_needed.then(|| node.acl().to_vec())?
        }
        Action::Overwrite { path, acl, .. } => {
            // The old ACL must not show the new data, nor the new ACL the old data.
            let common = intersect(acl, tree.get(path)?.acl());
            let is_kept = |entry: &Acl| perms_of(&common, &entry.id).contains(entry.perms);
            (!acl.iter().all(is_kept)).then_some(common)?
        }
        Action::AdvanceCounter { .. } => return None,
    };
    acl.push(Acl::new(Perms::ALL, Id::new("auth", "")));
    Some(acl)
}

/// Whether the first action creates a znode whose counter the second one raises.
pub(super) fn advances_own_counter(actions: &[Action]) -> bool {
    matches!(
        actions,
        [Action::Create { path, .. }, Action::AdvanceCounter { parent, .. }, ..] if parent == path
    )
}

/// Gives the session a login if an action needs a temporary ACL. Without one of the user, it is a
/// random one that only this process knows.
pub(super) async fn ensure_login(session: &CliSession, tree: &Tree, actions: &[Action]) -> Result {
    let mut rests = (0..actions.len()).filter_map(|index| actions.get(index..));
    let Some([first, ..]) = rests.find(|rest| temporary_acl(tree, rest).is_some()) else {
        return Ok(());
    };
    log_in(session, tree, actions).await.map_err(|error| {
        let error = anyhow!(
            "nothing was restored: {} needs a temporary ACL for the login of zk; log in with \
             --auth-file, --sasl-user or --tls-cert: {error}",
            first.path()
        );
        error.into()
    })
}

async fn log_in(session: &CliSession, tree: &Tree, actions: &[Action]) -> Result {
    // Servers before 3.7 lack whoAmI.
    let logins = session.options().logins()?;
    if logins.iter().any(|(scheme, _)| scheme == "digest") {
        return Ok(());
    }
    let ids = session.root_handle().who_am_i().await?;
    if ids.iter().any(|id| LOGIN_SCHEMES.contains(&&*id.scheme)) {
        return Ok(());
    }
    // Such an entry would give the znode to the random login for good.
    let has_creator = |node: NodeRef<'_>| node.acl().iter().any(|entry| entry.id.scheme == "auth");
    let mut paths = actions.iter().map(Action::path);
    if let Some(path) = paths.find(|path| tree.get(path).is_some_and(has_creator)) {
        return Err(anyhow!("the ACL of {path} has the scheme auth").into());
    }
    let login = format!("zk-restore:{:032x}", rand::random::<u128>());
    session.add_auth("digest".to_owned(), login).await
}

/// Whether nobody could create the children of a znode, or raise its counter.
fn forbids_children(node: &NodeRef<'_>, needs_counter: bool) -> bool {
    let granted: Perms = node.acl().iter().map(|entry| entry.perms).collect();
    node.num_children() > 0 && !granted.contains(Perms::CREATE)
        || needs_counter && !granted.contains(Perms::DELETE)
}

/// The entries that allow nothing that one of the two ACLs forbids.
fn intersect(one: &[Acl], other: &[Acl]) -> Vec<Acl> {
    let mut common: Vec<Acl> = Vec::new();
    for Acl { id, .. } in one.iter().chain(other) {
        let perms = perms_of(one, id) & perms_of(other, id);
        if !perms_of(&common, id).contains(perms) {
            common.push(Acl::new(perms, id.clone()));
        }
    }
    common
}

/// The permissions that an ACL certainly gives to an identity.
fn perms_of(acl: &[Acl], id: &Id) -> Perms {
    let anyone = Id::anyone();
    let entries = acl
        .iter()
        .filter(|entry| [id, &anyone].contains(&&entry.id));
    entries.map(|entry| entry.perms).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_intersection_has_only_the_rights_of_both_acls() {
        let entry = |user: &str, perms| Acl::new(perms, Id::new("sasl", user));
        let readable = Acl::new(Perms::READ, Id::anyone());
        let one = [readable.clone(), entry("a", Perms::ALL)];
        let other = [entry("a", Perms::WRITE), entry("b", Perms::ALL)];
        let expected = [entry("a", Perms::WRITE), entry("b", Perms::READ)];
        assert_eq!(intersect(&one, &other), expected);
        assert_eq!(intersect(&other, &one), expected);
        assert_eq!(intersect(&[Acl::open()], &other), other);
        assert_eq!(intersect(&one, &one), one);
        assert_eq!(intersect(&[readable], &[entry("a", Perms::WRITE)]), []);
    }
}
