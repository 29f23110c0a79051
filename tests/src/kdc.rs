//! MIT's Kerberos server. It uses nothing in `/etc`.

use std::fs;
use std::net::TcpStream;
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use tempfile::TempDir;

use crate::{reserve_address, wait_until};

/// The KDC of the realm `ZK.TEST`. Dropping this stops it.
#[derive(Debug)]
pub struct Kdc {
    process: Option<Child>,
    directory: TempDir,
}

impl Kdc {
    /// Starts a KDC without principals.
    ///
    /// # Panics
    /// If MIT's binaries are missing.
    #[must_use]
    pub fn start() -> Self {
        let (directory, address) = (TempDir::new().expect("a directory"), reserve_address());
        let path = directory.path().display();
        let client = format!(
            "[libdefaults]\ndefault_realm=ZK.TEST\ndns_lookup_kdc=false\nrdns=false\n\
             dns_canonicalize_hostname=false\nqualify_shortname=\"\"\nudp_preference_limit=1\n\
             [realms]\nZK.TEST = {{\nkdc = {address}\n}}\n"
        );
        let server = format!(
            "[kdcdefaults]\nkdc_listen=\"\"\nkdc_tcp_listen={address}\n[realms]\n\
             ZK.TEST = {{\ndatabase_name={path}/db\nkey_stash_file={path}/stash\n}}\n"
        );
        let mut kdc = Self {
            process: None,
            directory,
        };
        for (name, text) in [("krb5.conf", client), ("kdc.conf", server)] {
            fs::write(kdc.path(name), text).expect("the directory is ours");
        }
        kdc.run(&["kdb5_util", "-r", "ZK.TEST", "create", "-s", "-P", "master"]);
        let process = kdc.command("krb5kdc").args(["-n", "-r", "ZK.TEST"]).spawn();
        kdc.process = Some(process.expect("krb5kdc is installed"));
        let is_up = || TcpStream::connect(address).is_ok();
        wait_until("the KDC listens", Duration::from_secs(60), is_up);
        kdc
    }

    /// A file in the directory of the KDC, such as `krb5.conf`.
    #[must_use]
    pub fn path(&self, name: &str) -> PathBuf {
        self.directory.path().join(name)
    }

    /// Adds a new key of a principal to a keytab in that directory. It creates both if necessary.
    pub fn add_key(&self, principal: &str, keytab: &str) {
        let keytab = self.path(keytab);
        self.run(&[
            "kadmin.local",
            "-q",
            &format!("addprinc -randkey {principal}"),
        ]);
        let query = format!("ktadd -k {} {principal}", keytab.display());
        self.run(&["kadmin.local", "-q", &query]);
    }

    /// A section of a JAAS file with a principal and its keytab.
    #[must_use]
    pub fn jaas_section(&self, section: &str, principal: &str, keytab: &str) -> String {
        format!(
            "{section} {{ com.sun.security.auth.module.Krb5LoginModule required useKeyTab=true \
             storeKey=true keyTab={:?} principal=\"{principal}@ZK.TEST\"; }};\n",
            self.path(keytab)
        )
    }

    /// A command that uses this KDC and its ticket cache.
    #[must_use]
    pub fn command(&self, binary: impl AsRef<std::ffi::OsStr>) -> Command {
        let mut command = Command::new(binary);
        command.env("KRB5_CONFIG", self.path("krb5.conf"));
        command.env("KRB5_KDC_PROFILE", self.path("kdc.conf"));
        command.env("KRB5CCNAME", self.path("tickets"));
        command.stderr(Stdio::null());
        command
    }

    /// Runs a binary of Kerberos, such as `kinit`.
    ///
    /// # Panics
    /// If it fails.
    pub fn run(&self, words: &[&str]) {
        let (binary, arguments) = words.split_first().expect("a binary");
        let mut command = self.command(binary);
        let output = command.args(arguments).stderr(Stdio::piped()).output();
        let output = output.expect("it is installed");
        assert!(output.status.success(), "{words:?}: {output:?}");
    }
}

impl Drop for Kdc {
    fn drop(&mut self) {
        if let Some(process) = &mut self.process {
            _ = process.kill();
            _ = process.wait();
        }
    }
}
