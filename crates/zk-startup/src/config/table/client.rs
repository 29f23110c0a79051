//! Keys of the port to which clients connect.

use crate::config::field::ConfigField::{Address, Switch, Words};
use crate::config::format::ValueFormat::{Bool, FourLetterWords, Host};
use crate::config::format::{ANY_INT, PORT};
use crate::config::key::KeySource::{Extension, File, Flag, Property};
use crate::config::key::{ConfigKey, key};

pub(super) const KEYS: &[ConfigKey] = &[
    key("keeper.featureFlags", Extension, Bool).field(
        |c| Switch(&mut c.core.announces_keeper_features),
        "Whether ClickHouse uses the requests of its own Keeper. Set it only when no member is \
         Apache's server.",
    ),
    key("clientPort", File, PORT).combined(
        None,
        "The TCP port for clients; 0 lets the system choose. Required, unless the `server.N` \
         line names it. A member of an ensemble may have none: it votes and can lead, and \
         clients cannot connect to it.",
    ),
    key("clientPortAddress", File, Host).field(
        |c| Address(&mut c.client_port.address),
        "The address for clients. If it is not set, `0.0.0.0` or `::`, the server listens on all \
         interfaces, with IPv4 and IPv6.",
    ),
    key("java.net.preferIPv4Stack", Flag, Bool).combined(
        Some("false"),
        "Whether the server uses only IPv4 when it listens on all interfaces.",
    ),
    key("clientPortListenBacklog", File, ANY_INT).setter(
        Some("-1"),
        |c, v| c.client_port.backlog = v.positive(),
        "How many new connections can wait until the server accepts them. `-1` means the system's \
         default.",
    ),
    key("clientTcpKeepAlive", Property, Bool).field(
        |c| Switch(&mut c.client_port.has_keep_alive),
        "Whether the system sends TCP keep-alive probes on idle client connections.",
    ),
    key("4lw.commands.whitelist", Property, FourLetterWords).field(
        |c| Words(&mut c.client_port.four_letter_words),
        "The four-letter words that the server answers. `*` allows all. The server always answers \
         `srvr`, and in read-only mode `isro`.",
    ),
    key("readonlymode.enabled", Flag, Bool).field_and_setter(
        |c| Switch(&mut c.read_only_mode_enabled),
        |c, v| {
            if v.bool() {
                c.client_port.four_letter_words.allow("isro");
            }
        },
        "Whether a server that has lost its quorum still serves reads. Also allows the \
         four-letter word `isro`.",
    ),
    key("secureClientPort", File, PORT).combined(
        None,
        "A port for clients that accepts only TLS, beside `clientPort` or instead of it.",
    ),
    key("secureClientPortAddress", File, Host).combined(
        None,
        "The address of that port. If it is not set, the server listens on all interfaces.",
    ),
];
