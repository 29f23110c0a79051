//! Keys of the admin server and the audit log.

use crate::config::ConsoleMode;
use crate::config::field::ConfigField::{Address, List, Millis, Phrase, Port, Switch};
use crate::config::format::ValueFormat::{AtLeast, Bool, Host, Names, OneOf, Text, UrlPath};
use crate::config::format::{ANY_INT, PORT};
use crate::config::key::KeySource::{Extension, Property};
use crate::config::key::{ConfigKey, KeysWithoutEffect, key};

pub(super) const KEYS: &[ConfigKey] = &[
    key("admin.enableServer", Property, Bool).field(
        |c| Switch(&mut c.admin.is_enabled),
        "Whether there is an admin server, which answers operators over HTTP.",
    ),
    key("admin.serverAddress", Property, Host).field(
        |c| Address(&mut c.admin.address),
        "The address of the admin server. If it is not set, only this machine can connect. \
         `0.0.0.0` or `::` means all interfaces. `zk-server check` prints what its callers may do.",
    ),
    key("admin.serverPort", Property, PORT).field(
        |c| Port(&mut c.admin.port),
        "The TCP port of the admin server; 0 lets the system choose. If the port is taken, the \
         server logs a warning and serves clients without an admin server.",
    ),
    key(
        "admin.console",
        Extension,
        OneOf(&["off", "read-only", "writable"]),
    )
    .setter(
        None,
        |c, v| {
            c.admin.console = Some(match v.text() {
                "off" => ConsoleMode::Off,
                "writable" => ConsoleMode::Writable,
                _ => ConsoleMode::ReadOnly,
            });
        },
        "Switches the web console on. Not set, it is off. Everybody who reaches the admin port can \
         then read, or also change, the znodes whose ACLs allow that. In every mode, the console \
         refuses visitors whom the client ports refuse.",
    ),
    key("admin.hostNames", Extension, Names).field(
        |c| List(&mut c.admin.host_names),
        "Further host names at which browsers can open the web console. IP addresses, names \
         without a dot, `admin.serverAddress` and the host of the server's own `server.N` line \
         always work. The console rejects all other names, because an attacker could make a name \
         of his own lead to the server (DNS rebinding).",
    ),
    key("admin.idleTimeout", Property, AtLeast { floor: 1_000 }).field(
        |c| Millis(&mut c.admin.idle_timeout),
        "Milliseconds after which the admin server closes a connection that brings no request or \
         takes no answer.",
    ),
    key("admin.commandURL", Property, UrlPath).field(
        |c| Phrase(&mut c.admin.command_url),
        "The path of the commands, such as `/commands/stat`.",
    ),
    key("admin.forceHttps", Property, Bool).field(
        |c| Switch(&mut c.admin.forces_https),
        "Whether the admin server accepts only HTTPS. It uses the stores of `ssl.quorum`.",
    ),
    key("admin.portUnification", Property, Bool).field(
        |c| Switch(&mut c.admin.accepts_https),
        "Whether the admin server accepts HTTPS besides HTTP.",
    ),
    key("admin.needClientAuth", Property, Bool).field(
        |c| Switch(&mut c.admin.needs_client_auth),
        "Whether clients of the admin server must present a certificate. It needs \
         `admin.forceHttps`.",
    ),
    key("admin.snapshot.enabled", Property, Bool).field(
        |c| Switch(&mut c.admin.is_snapshot_enabled),
        "Whether the server sends snapshots: for the admin command `snapshot`, and for `zk backup` \
         on the client ports.",
    ),
    key("admin.restore.enabled", Property, Bool).field(
        |c| Switch(&mut c.admin.is_restore_enabled),
        "Whether the admin command `restore` is available.",
    ),
    key(
        "admin.rateLimiterIntervalInMS",
        Property,
        AtLeast { floor: 0 },
    )
    .field(
        |c| Millis(&mut c.admin.rate_limit_interval),
        "Milliseconds between two calls of the admin command `restore`. For `snapshot`, the \
         number means microseconds, as in Apache's server.",
    ),
    key("admin.trustRootAcl", Extension, Bool).field(
        |c| Switch(&mut c.admin.trusts_root_acl),
        "Whether the administrators in the ACL of `/` may use `snapshot`, `restore` and \
         `shed_connections`, like a super user. That ACL counts only if it gives ADMIN to no \
         `world` or `ip` entry. Restrict it first: by default, every client can change it.",
    ),
    key("audit.enable", Property, Bool).field(
        |c| Switch(&mut c.core.is_audited),
        "Whether the log has a line for each change that a client requests, under the target \
         `audit`.",
    ),
];

#[rustfmt::skip]
pub(super) const WITHOUT_EFFECT: &[KeysWithoutEffect] = &[
    ("the admin server uses HTTP/1.1", &[("admin.httpVersion", Property, ANY_INT, &["11"])]),
    ("a client can forge this header", &[
        ("IPAuthenticationProvider.usexforwardedfor", Property, Bool, &["false"]),
    ]),
    ("Java classes cannot be loaded: the audit log is part of the server's log", &[
        ("audit.impl.class", Property, Text, &["org.apache.zookeeper.audit.Slf4jAuditLogger"]),
    ]),
    ("it belongs to Apache ZooKeeper's tests", &[("controllerPort", Property, PORT, &[])]),
];
