//! The rule: no entrance gives more than a client port would give the same caller.
//!
//! This module knows no sockets and no requests.

use std::net::IpAddr;

use zk_server_core::TreePermissions;
use zk_tls::ClientAuth;

use crate::config::{Config, ConsoleMode};

/// A way into the server.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Entrance {
    /// A session on a client port.
    Session,
    FourLetterWords,
    AdminCommands,
    Console,
    Metrics,
}

/// The purpose of a request. The text is the name of the equivalent four-letter word.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Action {
    /// Read the health, and statistics that name no znode and no client.
    Monitor(&'static str),
    /// Read sessions, addresses, settings, members and top-level names, or reset statistics.
    Inspect(&'static str),
    /// List the paths of ephemerals and watches, whatever their ACLs are.
    ListPaths(&'static str),
    /// See whole session ids in such a list. An id can be enough to end its session.
    SeeSessionIds(&'static str),
    /// Read znodes, as far as their ACLs allow.
    Read,
    /// Change znodes, as far as their ACLs allow.
    Write,
    /// Copy all data.
    Backup,
    /// Replace all data.
    Restore,
    /// Disconnect clients.
    Administer,
}

/// The proven facts about the sender of a request.
#[derive(Debug, Clone, Copy)]
pub(super) struct Caller {
    pub(super) entrance: Entrance,
    /// Whether it could open a socket to the ordinary client port, and to the secure one.
    pub(super) reaches: [bool; 2],
    /// Whether it has a certificate that the trust store of this entrance accepts.
    pub(super) has_port_certificate: bool,
    /// Whether it has a certificate that the secure client port accepts.
    pub(super) has_client_certificate: bool,
    /// Whether it has authenticated with one of the required schemes, if there are any.
    pub(super) has_required_login: bool,
    pub(super) rights: TreePermissions,
}

/// The reason why a caller may not do something.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub(crate) enum Refusal {
    #[error("it is not in the whitelist")]
    NotInWhitelist,
    #[error(
        "clients need a certificate: show one over HTTPS, which needs admin.forceHttps and \
         admin.needClientAuth"
    )]
    NoCertificate,
    #[error(
        "no client port listens on this address: give this port and a client port the same address"
    )]
    NoClientPort,
    #[error("clients must authenticate, and this request has no such login")]
    NoLogin,
    #[error(
        "the credentials are missing or not accepted: send the header 'Authorization: digest \
         USER:PASSWORD', 'Authorization: x509' or 'Authorization: ip'"
    )]
    BadCredentials,
    #[error("admin.console does not allow this")]
    ConsoleMode,
    #[error(
        "this needs the super user, or an administrator of / together with admin.trustRootAcl=true"
    )]
    NoAdministrator,
    #[error(
        "this lists paths that an ACL may hide: add {0} to 4lw.commands.whitelist, or authenticate \
         as the super user"
    )]
    ProtectedPaths(&'static str),
    #[error("this command is disabled: set {0}=true")]
    Disabled(&'static str),
}

/// Decides whether `caller` may do `action`.
pub(super) fn authorize(config: &Config, caller: &Caller, action: Action) -> Result<(), Refusal> {
    check_entrance(config, caller, action)?;
    check_caller(config, caller, action)?;
    match action {
        Action::Backup if !config.admin.is_snapshot_enabled => {
            Err(Refusal::Disabled("admin.snapshot.enabled"))
        }
        Action::Restore if !config.admin.is_restore_enabled => {
            Err(Refusal::Disabled("admin.restore.enabled"))
        }
        _ => Ok(()),
    }
}

/// Compares what the caller has proved with what the action needs.
fn check_caller(config: &Config, caller: &Caller, action: Action) -> Result<(), Refusal> {
    let is_admin_port = matches!(caller.entrance, Entrance::AdminCommands | Entrance::Console);
    if is_admin_port && config.admin.trusts_every_caller {
        return Ok(());
    }
    let rights = caller.rights;
    let is_administrator = rights.is_super || (rights.owns_root && config.admin.trusts_root_acl);
    let may_read_all = is_administrator || rights.administers_every_znode;
    let has_rights = match action {
        Action::Monitor(_) => return Ok(()),
        Action::Inspect(_) if caller.has_port_certificate => return Ok(()),
        // A client port answers this word without a login.
        Action::Inspect(word) if is_whitelisted(config, word) => {
            return check_connection(config, caller);
        }
        Action::Inspect(_) | Action::Read | Action::Write => true,
        Action::ListPaths(word) => may_read_all || is_whitelisted(config, word),
        Action::SeeSessionIds(word) => is_administrator || is_whitelisted(config, word),
        Action::Backup => may_read_all,
        Action::Restore | Action::Administer => is_administrator,
    };
    check_login(config, caller)?;
    check_connection(config, caller)?;
    match action {
        _ if has_rights => Ok(()),
        Action::ListPaths(word) => Err(Refusal::ProtectedPaths(word)),
        _ => Err(Refusal::NoAdministrator),
    }
}

/// Applies the settings that restrict one entrance.
fn check_entrance(config: &Config, caller: &Caller, action: Action) -> Result<(), Refusal> {
    use Action::{Inspect, ListPaths, Monitor};
    match (caller.entrance, action) {
        (Entrance::FourLetterWords, Monitor(word) | Inspect(word) | ListPaths(word)) => {
            let is_allowed = is_whitelisted(config, word);
            is_allowed.then_some(()).ok_or(Refusal::NotInWhitelist)
        }
        (Entrance::Console, _) => {
            let is_allowed = match config.admin.console {
                None | Some(ConsoleMode::Off) => false,
                Some(ConsoleMode::ReadOnly) => action != Action::Write,
                Some(ConsoleMode::Writable) => true,
            };
            is_allowed.then_some(()).ok_or(Refusal::ConsoleMode)
        }
        _ => Ok(()),
    }
}

/// Checks that a client port would accept a connection of the caller.
fn check_connection(config: &Config, caller: &Caller) -> Result<(), Refusal> {
    let [reaches_ordinary, reaches_secure] = caller.reaches;
    let ports = &config.client_port;
    let needs_certificate = ports.has_tls() && ports.tls.client_auth == ClientAuth::Need;
    if reaches_ordinary {
        Ok(())
    } else if needs_certificate && !caller.has_client_certificate {
        Err(Refusal::NoCertificate)
    } else if reaches_secure || caller.rights.is_super {
        Ok(())
    } else {
        Err(Refusal::NoClientPort)
    }
}

fn check_login(config: &Config, caller: &Caller) -> Result<(), Refusal> {
    // HTTP has no SASL, so the credentials of a super user replace that login.
    let replaces_sasl = caller.entrance == Entrance::AdminCommands
        && caller.rights.is_super
        && accepts_login(config, caller.entrance, &["sasl"]);
    let has_login = caller.has_required_login || replaces_sasl;
    has_login.then_some(()).ok_or(Refusal::NoLogin)
}

/// Whether the core serves a client that has identities in these schemes, besides its address.
/// The sessions of the console have no certificate.
pub(super) fn accepts_login(config: &Config, entrance: Entrance, schemes: &[&str]) -> bool {
    let required = &config.core.auth.enforced_schemes;
    let is_proved = |scheme: &String| match scheme.as_str() {
        "ip" => true,
        "x509" if entrance == Entrance::Console => false,
        scheme => schemes.contains(&scheme),
    };
    required.is_empty() || required.iter().any(is_proved)
}

/// Whether a caller could also connect to `client_port`. The caller has connected to the address
/// `dialled` of a port that listens on `listening`.
pub(super) fn can_reach(client_port: IpAddr, listening: IpAddr, dialled: IpAddr) -> bool {
    if client_port.is_loopback() {
        // A sidecar proxy forwards unauthenticated clients over loopback to the ports that listen
        // everywhere.
        listening.is_loopback()
    } else {
        client_port.is_unspecified() || client_port == dialled || dialled.is_loopback()
    }
}

fn is_whitelisted(config: &Config, word: &str) -> bool {
    let whitelist = &config.client_port.four_letter_words;
    // `hist` shows earlier values of `mntr`, and `link` checks the members in `conf`.
    let base = match word {
        "hist" => "mntr",
        "link" => "conf",
        word => word,
    };
    whitelist.allows(word) || whitelist.allows(base)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_port_on_another_interface_leads_to_no_client_port() {
        for (addresses, expected) in [
            (["::", "::", "192.0.2.1"], true),
            (["10.0.0.1", "::", "10.0.0.1"], true),
            (["10.0.0.1", "::", "192.0.2.1"], false),
            (["10.0.0.1", "::1", "::1"], true),
            (["127.0.0.1", "::1", "::1"], true),
            (["127.0.0.1", "::", "127.0.0.1"], false),
        ] {
            let [client_port, listening, dialled] = addresses.map(|text| text.parse().unwrap());
            let reaches = can_reach(client_port, listening, dialled);
            assert_eq!(reaches, expected, "{addresses:?}");
        }
    }
}
