//! Keys of the data tree, and of the deletion of nodes.

use crate::config::field::ConfigField::{OptionalCount, OptionalMillis, Switch};
use crate::config::format::NON_NEGATIVE;
use crate::config::format::ValueFormat::Bool;
use crate::config::key::KeySource::{Flag, Property};
use crate::config::key::{ConfigKey, KeysWithoutEffect, key};

pub(super) const KEYS: &[ConfigKey] = &[
    key("extendedTypesEnabled", Property, Bool).field(
        |c| Switch(&mut c.core.extended_types),
        "Whether clients can create znodes with a TTL. With `false`, the server refuses them with \
         UNIMPLEMENTED, and does not start if its data contains some.",
    ),
    key("enforceQuota", Property, Bool).field(
        |c| Switch(&mut c.core.enforce_quota),
        "Whether the server refuses writes above a hard quota with QUOTAEXCEEDED. With `false`, \
         and for soft quotas, it logs a warning. `zk setquota` and the web console set a hard \
         quota only with `true`.",
    ),
    key("znode.container.checkIntervalMs", Flag, NON_NEGATIVE).field(
        |c| OptionalMillis(&mut c.core.reaper.check_interval),
        "How often the server looks for container and TTL znodes to delete, in milliseconds. \
         0 means each minute, as in Apache ZooKeeper, and also after about 10,000 new ones.",
    ),
    key("znode.container.maxPerMinute", Flag, NON_NEGATIVE).field(
        |c| OptionalCount(&mut c.core.reaper.per_minute_max),
        "Most container and TTL znodes that the server deletes in one minute. The others wait. \
         0 means as many as a check needs to end before the next one. Apache ZooKeeper has 10000.",
    ),
    key("znode.container.maxNeverUsedIntervalMs", Flag, NON_NEGATIVE).field(
        |c| OptionalMillis(&mut c.core.reaper.never_used_max),
        "The server deletes a container that never had a child after this many milliseconds. 0 \
         keeps it.",
    ),
];

#[rustfmt::skip]
pub(super) const WITHOUT_EFFECT: &[KeysWithoutEffect] = &[
    ("TTL znodes need only extendedTypesEnabled, and the server stops if it finds one in the \
      layout of 3.5.3", &[
        ("emulate353TTLNodes", Property, Bool, &["false"]),
    ]),
];
