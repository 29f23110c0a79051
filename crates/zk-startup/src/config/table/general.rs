//! Keys for the data directory and the length of a tick.

use crate::config::field::ConfigField::{Millis, Switch};
use crate::config::format::ValueFormat::{Bool, Path};
use crate::config::format::{NON_NEGATIVE_OR_UNSET, POSITIVE};
use crate::config::key::KeySource::{File, Property};
use crate::config::key::{ConfigKey, key};
use std::path::PathBuf;

pub(super) const KEYS: &[ConfigKey] = &[
    key("dataDir", File, Path).setter(
        None,
        |c, v| {
            c.data_dir = PathBuf::from(v.text());
            c.data_log_dir.clone_from(&c.data_dir);
        },
        "The directory of snapshots, `myid` and epoch files. Required.",
    ),
    key("dataLogDir", File, Path).setter(
        None,
        |c, v| c.data_log_dir = PathBuf::from(v.text()),
        "The directory of the transaction log. Not set, it is `dataDir`.",
    ),
    key("datadir.autocreate", Property, Bool).field(
        |c| Switch(&mut c.storage.creates_directories),
        "Whether the server creates missing data directories. With `false`, it stops with exit \
         code 3.",
    ),
    key("tickTime", File, POSITIVE).field_and_setter(
        |c| Millis(&mut c.core.tick),
        |c, _| {
            c.core.session_timeout_min = c.core.tick * 2;
            c.core.session_timeout_max = c.core.tick * 20;
        },
        "Length of a tick in milliseconds. Session timeouts, `initLimit` and `syncLimit` depend \
         on it.",
    ),
    key("minSessionTimeout", File, NON_NEGATIVE_OR_UNSET).setter(
        Some("-1"),
        |c, v| {
            if v.int() != -1 {
                c.core.session_timeout_min = v.millis();
            }
        },
        "Shortest session timeout that a client gets, in milliseconds. `-1` means 2 ticks.",
    ),
    key("maxSessionTimeout", File, NON_NEGATIVE_OR_UNSET).setter(
        Some("-1"),
        |c, v| {
            if v.int() != -1 {
                c.core.session_timeout_max = v.millis();
            }
        },
        "Longest session timeout that a client gets, in milliseconds. `-1` means 20 ticks.",
    ),
];
