//! Passes `java.security.krb5.conf` to the Kerberos library, for both binaries.

use std::io;
use std::os::unix::process::CommandExt as _;
use std::path::Path;
use std::process::Command;

/// Replaces this process by the same command with `KRB5_CONFIG`. The Kerberos library finds its
/// configuration only there, and a process with threads cannot change its environment safely.
/// Returns only after an error.
#[must_use]
pub fn restart_with_krb5_conf(path: &Path) -> io::Error {
    let mut again = match std::env::current_exe() {
        Ok(binary) => Command::new(binary),
        Err(error) => return error,
    };
    again
        .args(std::env::args_os().skip(1))
        .env("KRB5_CONFIG", path)
        .exec()
}
