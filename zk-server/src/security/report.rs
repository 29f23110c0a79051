//! What `zk-server check` prints about stores and logins.

use std::ffi::OsString;
use std::path::PathBuf;

use jiff::Timestamp;
use rustix::fs::{Access, access};
use zk_sasl::ServerLogin;
use zk_tls::{CertificateInfo, ClientAuth, TlsContext};

use super::Security;
use crate::clock::wall_ms;
use crate::config::{Config, ConfigError};

/// The report warns about a certificate this long before it expires.
const EXPIRY_WARNING_S: i64 = 30 * 24 * 60 * 60;

/// Opens all stores and keytabs. Returns lines with the names and dates of the certificates, and
/// warnings about files with which clients or other servers cannot connect.
///
/// # Errors
/// If the server would not start with these files.
pub fn describe_security(config: &Config) -> Result<Vec<String>, ConfigError> {
    let (security, mut lines) = (Security::load(config)?, Vec::new());
    for (prefix, context) in &security.contexts {
        let chain = context.own_chain();
        for own in chain.iter().filter_map(|der| CertificateInfo::parse(der)) {
            lines.extend(describe_certificate(&format!("{prefix}.keyStore"), &own));
        }
        for trusted in context.trusted_certificates() {
            lines.extend(describe_certificate(
                &format!("{prefix}.trustStore"),
                &trusted,
            ));
        }
        if context
            .first_list_expiry_s()
            .is_some_and(|end_s| end_s < wall_ms() / 1000)
        {
            lines.push(format!(
                "warning: {prefix}.crl.location: a revocation list has expired: without a current \
                 list, the server refuses all certificates of that CA"
            ));
        }
    }
    let mut logins = config.sasl.clients.iter().chain(&config.sasl.peers);
    if logins.any(|login| matches!(login, ServerLogin::Kerberos { .. })) {
        lines.extend(describe_replay_cache(|name| std::env::var_os(name)));
    }
    if let Some((peers, dialling)) = security.peers.as_ref().zip(security.dialling.as_ref()) {
        let mut problems = Vec::new();
        let as_server = dialling.verify_server(&peers.context.own_chain());
        problems.extend(
            as_server
                .err()
                .into_iter()
                .chain(missing_host(config, &peers.context)),
        );
        if peers.client_auth != ClientAuth::None {
            problems.extend(peers.context.verify_client(&dialling.own_chain()).err());
        }
        problems.dedup();
        let prefix = "warning: servers with the same trust store refuse this one: its certificate";
        lines.extend(problems.iter().map(|problem| format!("{prefix} {problem}")));
    }
    Ok(lines)
}

fn describe_certificate(store: &str, info: &CertificateInfo) -> Vec<String> {
    let (subject, now_s) = (&info.subject, wall_ms() / 1000);
    let end = Timestamp::from_second(info.not_after_s).unwrap_or(Timestamp::MAX);
    let hosts = info.hosts().join(", ");
    let mut lines = vec![format!("{store}: {subject}; hosts: {hosts}; expires {end}")];
    let problem = match info.not_after_s - now_s {
        _ if now_s < info.not_before_s => "is not valid yet",
        ..0 => "has expired",
        0..EXPIRY_WARNING_S => "expires within 30 days",
        _ => return lines,
    };
    lines.push(format!("warning: {store}: {subject} {problem}"));
    lines
}

/// Warns if MIT Kerberos cannot write its replay cache. `krb5.conf` can name another place, so the
/// server still starts.
fn describe_replay_cache(variable: impl Fn(&str) -> Option<OsString>) -> Option<String> {
    let is_off = variable("KRB5RCACHETYPE").is_some_and(|kind| kind == "none");
    if is_off || variable("KRB5RCACHENAME").is_some() {
        return None;
    }
    let dir = variable("KRB5RCACHEDIR").or_else(|| variable("TMPDIR"));
    let dir = PathBuf::from(dir.unwrap_or_else(|| "/var/tmp".into()));
    let error = access(&dir, Access::WRITE_OK | Access::EXEC_OK).err()?;
    Some(format!(
        "warning: Kerberos logins fail without a replay cache in {}: {error}: name a writable \
         directory in KRB5RCACHEDIR",
        dir.display()
    ))
}

/// Describes a host of this server's own line that its certificate does not name.
fn missing_host(config: &Config, context: &TlsContext) -> Option<String> {
    let membership = config.membership.as_ref()?;
    let own = CertificateInfo::parse(context.own_chain().first()?)?;
    let mut hosts = membership
        .own_server()
        .addresses()
        .iter()
        .map(|address| &address.host);
    let missing = hosts.find(|host| !host.is_wildcard() && !own.names_host(host.as_str()));
    let missing = missing.filter(|_| context.config().verifies_host_name)?;
    Some(format!(
        "does not name {missing}, the host of server.{}",
        membership.id
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_unwritable_replay_cache_causes_a_warning() {
        let dir = tempfile::tempdir().unwrap();
        for (directory, warns) in [(dir.path().to_owned(), false), (dir.path().join("a"), true)] {
            let variable = |name: &str| (name == "KRB5RCACHEDIR").then(|| directory.clone().into());
            assert_eq!(describe_replay_cache(variable).is_some(), warns);
        }
    }
}
