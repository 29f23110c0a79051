//! The names of members, in a hosts file that only the members see.

use std::collections::BTreeMap;
use std::fs;
use std::net::IpAddr;
use std::path::{Path, PathBuf};

/// A shell that uses its first argument as the hosts file, and then becomes the binary in the
/// other arguments.
const MOUNT_HOSTS_SCRIPT: &str = r#"mount --bind "$0" /etc/hosts && exec "$@""#;

/// The address of each member. Each name also has an IPv6 address, on which no member listens.
#[derive(Debug)]
pub(super) struct HostsFile {
    file: PathBuf,
    addresses: BTreeMap<u8, IpAddr>,
}

impl HostsFile {
    pub(super) fn new(directory: &Path, addresses: BTreeMap<u8, IpAddr>) -> Self {
        let file = directory.join("hosts");
        let names = Self { file, addresses };
        names.write();
        names
    }

    pub(super) fn set_address(&mut self, sid: u8, address: IpAddr) {
        self.addresses.insert(sid, address);
        self.write();
    }

    /// The launcher for a server that knows the names.
    pub(super) fn launcher(&self) -> Vec<String> {
        let file = self.file.display().to_string();
        let launcher = ["unshare", "--mount", "sh", "-c", MOUNT_HOSTS_SCRIPT, &file];
        launcher.map(String::from).into()
    }

    /// Running servers see this very file, so it must never be replaced by another one.
    fn write(&self) {
        let addresses = self.addresses.iter();
        let lines = addresses.map(|(sid, address)| {
            let name = host_name(*sid);
            format!("::1 {name}\n{address} {name}\n")
        });
        fs::write(&self.file, lines.collect::<String>()).expect("the directory is ours");
    }
}

pub(super) fn host_name(sid: u8) -> String {
    format!("member{sid}")
}
