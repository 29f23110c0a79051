//! The user and the host that `zk` records with a publication.

use nix::unistd::{Uid, User};

/// Returns `user@host`. A user without a name, as in many containers, has its number.
pub(super) fn current_author() -> String {
    let id = Uid::current();
    match User::from_uid(id) {
        Ok(Some(user)) => format!("{}@{}", user.name, host_name()),
        Ok(None) | Err(_) => format!("{id}@{}", host_name()),
    }
}

pub(super) fn host_name() -> String {
    let system = rustix::system::uname();
    system.nodename().to_string_lossy().into_owned()
}
