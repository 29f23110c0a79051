//! What `zk-server check` prints about each port: the answers of the policy for typical callers.

use std::net::{IpAddr, Ipv4Addr, ToSocketAddrs as _};

use zk_server_core::TreePermissions;
use zk_tls::ClientAuth;

use super::policy::{Action, Caller, Entrance, accepts_login, authorize, can_reach};
use crate::config::{Config, ListenAddress};
use crate::four_letter::FourLetterWord;

/// The credentials that a caller can combine. The first three names are schemes, and the others
/// stand for rights.
const CREDENTIALS: [(&str, &str); 6] = [
    ("x509", "a client certificate"),
    ("sasl", "a SASL login"),
    ("digest", "any digest login"),
    ("super", "the super user"),
    ("root", "an administrator of /"),
    ("all", "an administrator of every znode"),
];

/// An open port.
struct Port {
    title: String,
    entrances: &'static [Entrance],
    client_auth: ClientAuth,
    reaches: [bool; 2],
}

/// Returns lines that show who can read and write through each port. This resolves host names, and
/// so it blocks.
#[must_use]
pub fn describe_access(config: &Config) -> Vec<String> {
    let mut lines = Vec::new();
    for port in open_ports(config) {
        lines.push(format!("access to {}:", port.title));
        for &entrance in port.entrances {
            for (purpose, actions) in purposes(entrance) {
                let callers = describe_callers(config, &port, entrance, &actions);
                lines.push(format!("  {purpose}: {callers}"));
            }
        }
    }
    if config.membership.is_some() {
        let callers = if config.authenticates_members() {
            "the members"
        } else {
            "anybody"
        };
        lines.push("access to the ports between servers:".to_owned());
        lines.push(format!("  read and replace all data: {callers}"));
    }
    lines
}

fn open_ports(config: &Config) -> Vec<Port> {
    use Entrance::{AdminCommands, Console, FourLetterWords, Metrics, Session};
    let (client, admin, metrics) = (&config.client_port, &config.admin, &config.metrics);
    let mut ports = Vec::new();
    if client.address != ListenAddress::Nowhere {
        let has_certificates = client.accepts_tls && client.tls.requests_certificates();
        ports.push(Port {
            title: format!("the client port {} on {}", client.port, client.address),
            entrances: &[Session, FourLetterWords],
            client_auth: if has_certificates {
                ClientAuth::Want
            } else {
                ClientAuth::None
            },
            reaches: [true, false],
        });
    }
    if let Some(secure) = &client.secure {
        ports.push(Port {
            title: format!(
                "the secure client port {} on {}",
                secure.port, secure.address
            ),
            entrances: &[Session, FourLetterWords],
            client_auth: client.tls.client_auth,
            reaches: [false, true],
        });
    }
    if admin.is_enabled {
        ports.push(Port {
            title: format!("the admin port {} on {}", admin.port, admin.address),
            entrances: &[Console, AdminCommands],
            client_auth: admin.client_auth(),
            reaches: reachable_client_ports(config, &admin.address),
        });
    }
    if metrics.is_enabled {
        let plain = metrics
            .has_plain_port
            .then_some((metrics.port, ClientAuth::None));
        let secure = metrics.https_port.zip(Some(metrics.tls.client_auth));
        for (number, client_auth) in plain.into_iter().chain(secure) {
            ports.push(Port {
                title: format!("the metrics port {number} on {}", metrics.address),
                entrances: &[Metrics],
                client_auth,
                reaches: reachable_client_ports(config, &metrics.address),
            });
        }
    }
    ports
}

/// The client ports that at least some callers of a port on `address` can reach.
fn reachable_client_ports(config: &Config, address: &ListenAddress) -> [bool; 2] {
    let client = &config.client_port;
    let secure = client.secure.as_ref().map(|secure| &secure.address);
    let listening = resolve(address);
    [Some(&client.address), secure].map(|port| match port.and_then(resolve).zip(listening) {
        Some((port, listening)) if listening.is_unspecified() => can_reach(port, listening, port),
        Some((port, listening)) => can_reach(port, listening, listening),
        None => false,
    })
}

/// An unknown name counts as all interfaces, because the check may run on another machine.
#[expect(clippy::disallowed_methods, reason = "it resolves host names")]
fn resolve(address: &ListenAddress) -> Option<IpAddr> {
    let everywhere = Ipv4Addr::UNSPECIFIED.into();
    match address {
        ListenAddress::Nowhere => None,
        ListenAddress::Any | ListenAddress::AnyIpv4 => Some(everywhere),
        ListenAddress::Loopback => Some(Ipv4Addr::LOCALHOST.into()),
        ListenAddress::Host(host) => {
            let found = (host.as_str(), 0).to_socket_addrs().into_iter().flatten();
            let first = found.map(|found| found.ip()).min_by_key(IpAddr::is_ipv6);
            Some(first.unwrap_or(everywhere))
        }
    }
}

/// The lines of an entrance. One of the actions is enough for the purpose.
fn purposes(entrance: Entrance) -> Vec<(&'static str, Vec<Action>)> {
    let words = |is_kind: fn(&Action) -> bool| {
        let actions = FourLetterWord::ALL.into_iter().map(FourLetterWord::action);
        actions.filter(is_kind).collect()
    };
    let read = ("read znodes that the ACLs allow", vec![Action::Read]);
    let write = ("write znodes that the ACLs allow", vec![Action::Write]);
    let backup = ("copy protected data", vec![Action::Backup]);
    let restore = ("replace all data", vec![Action::Restore]);
    let monitor = ("read statistics", vec![Action::Monitor("srvr")]);
    let names = (
        "read top-level names and addresses",
        vec![Action::Inspect("mntr")],
    );
    let inspect = (
        "read sessions or settings",
        words(|action| matches!(action, Action::Inspect(_))),
    );
    let list = (
        "list protected paths",
        words(|action| matches!(action, Action::ListPaths(_))),
    );
    match entrance {
        Entrance::Session => vec![read, write, backup],
        Entrance::FourLetterWords => vec![list, inspect, monitor],
        Entrance::Console => vec![read, write],
        Entrance::AdminCommands => vec![backup, restore, list, inspect, monitor],
        Entrance::Metrics => vec![names, monitor],
    }
}

/// Names the smallest combinations of credentials with which the policy allows an action.
fn describe_callers(
    config: &Config,
    port: &Port,
    entrance: Entrance,
    actions: &[Action],
) -> String {
    let mut sufficient: Vec<u8> = Vec::new();
    let mut texts = Vec::new();
    // Each bit selects a credential, so each combination comes after its parts.
    for bits in 0..1 << CREDENTIALS.len() {
        let numbered = CREDENTIALS.into_iter().enumerate();
        let selected = numbered.filter(|(index, _)| bits & (1 << index) != 0);
        let (names, words): (Vec<_>, Vec<_>) = selected.map(|(_, credential)| credential).unzip();
        let Some(caller) = caller_with(config, port, entrance, &names) else {
            continue;
        };
        let is_allowed = |&action: &Action| authorize(config, &caller, action).is_ok();
        let is_smallest = sufficient.iter().all(|part| part & !bits != 0);
        if is_smallest && actions.iter().any(is_allowed) {
            sufficient.push(bits);
            texts.push(words.join(" and "));
        }
    }
    match *sufficient {
        [] => "nobody".to_owned(),
        [0] => "anybody".to_owned(),
        _ => texts.join(", or "),
    }
}

/// Returns `None` if no caller can arrive at this entrance with exactly these credentials.
fn caller_with(config: &Config, port: &Port, entrance: Entrance, names: &[&str]) -> Option<Caller> {
    let auth = &config.core.auth;
    let has_certificate = names.contains(&"x509");
    let has_client_certificate = has_certificate && config.client_port.tls.requests_certificates();
    let has_acls = matches!(entrance, Entrance::Session | Entrance::AdminCommands);
    let has_super_user = auth.super_digest.is_some()
        || auth
            .super_users
            .iter()
            .any(|user| names.contains(&&*user.scheme));
    let is_possible = |name: &&str| match *name {
        "x509" => port.client_auth != ClientAuth::None,
        "sasl" => entrance == Entrance::Session,
        "digest" => entrance != Entrance::FourLetterWords,
        "super" => has_acls && has_super_user,
        _ => has_acls,
    };
    let passes_tls = has_certificate || port.client_auth != ClientAuth::Need;
    (passes_tls && names.iter().all(is_possible)).then(|| Caller {
        entrance,
        reaches: port.reaches,
        has_port_certificate: has_certificate,
        has_client_certificate,
        has_required_login: accepts_login(config, entrance, names),
        rights: TreePermissions {
            is_super: names.contains(&"super"),
            owns_root: names.contains(&"root"),
            administers_every_znode: names.contains(&"all") || (has_acls && config.core.skip_acl),
        },
    })
}
