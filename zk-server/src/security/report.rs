//! What `zk-server check` prints about stores and logins.

use jiff::Timestamp;
use zk_tls::{CertificateInfo, ClientAuth, TlsContext};

use super::Security;
use crate::clock::wall_ms;
use crate::config::{Config, ConfigError};

/// The report warns about a certificate this long before it expires.
const EXPIRY_WARNING_S: i64 = 30 * 24 * 60 * 60;

/// Opens all stores and keytabs. Returns lines with the names and dates of the certificates, and
/// warnings about certificates that other servers would refuse.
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

/// Describes a host of this server's own line that its certificate does not name.
fn missing_host(config: &Config, context: &TlsContext) -> Option<String> {
    let membership = config.membership.as_ref()?;
    let own = CertificateInfo::parse(context.own_chain().first()?)?;
    let mut hosts = membership
        .own_server()
        .addresses()
        .iter()
        .map(|it| &it.host);
    let missing = hosts.find(|host| !host.is_wildcard() && !own.names_host(host.as_str()));
    let missing = missing.filter(|_| context.config().verifies_host_name)?;
    Some(format!(
        "does not name {missing}, the host of server.{}",
        membership.id
    ))
}
