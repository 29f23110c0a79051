//! Keys of the transaction log and of the snapshots, and of their deletion.

use crate::config::field::ConfigField::{Count, Kilobytes, Millis, Size, Switch};
use crate::config::format::ValueFormat::{AtLeast, Bool, Interval, OneOf, YesNo};
use crate::config::format::{ANY_INT, KILOBYTES, NON_NEGATIVE, SettingValue};
use crate::config::key::KeySource::{Extension, File, Property, PropertyOrFlag};
use crate::config::key::{ConfigKey, KeysWithoutEffect, ensemble_key, key};

pub(super) const KEYS: &[ConfigKey] = &[
    key("forceSync", Property, YesNo { default: true }).field(
        |c| Switch(&mut c.storage.force_sync),
        "Whether the server syncs the log to disk before it acknowledges a write. With `no`, a \
         power failure can lose acknowledged writes.",
    ),
    key("fsync.warningthresholdms", PropertyOrFlag, NON_NEGATIVE).field(
        |c| Millis(&mut c.storage.fsync_warning_threshold),
        "The server logs a warning if a sync of the log takes more milliseconds than this.",
    ),
    key("preAllocSize", Property, KILOBYTES).field(
        |c| Kilobytes(&mut c.storage.pre_alloc_bytes),
        "The server extends log files in increments of this many kilobytes, before it needs the \
         space. An increment is at most a sixteenth of the free space. A busy server also fills \
         its next log file with up to 64 MiB of zeros, which makes syncs faster. 0 disables both.",
    ),
    key("txnLogSizeLimitInKb", Property, KILOBYTES).setter(
        Some("-1"),
        |c, v| c.storage.log_file_bytes_max = v.kilobytes_to_bytes(),
        "The server starts a new log file when the current one has this many kilobytes. With 0 or \
         less there is no such limit. A new file also begins with each snapshot, when a file of \
         zeros is ready or used up, and when a file has a 32nd of its disk.",
    ),
    key("closeSessionTxn.enabled", Property, Bool).field(
        |c| Switch(&mut c.core.close_session_paths),
        "Whether the log entry for the end of a session lists the deleted ephemeral znodes. Set \
         it to `false` in ensembles with servers before 3.6.",
    ),
    key("snapCount", Property, AtLeast { floor: 2 }).field(
        |c| Count(&mut c.core.snapshot_txns),
        "The server writes a snapshot after a random number of transactions between half of this \
         and all of it. At least 2. Each operation of a multi counts. If the last snapshot is \
         longer than 1 MiB, the server also waits until the log is longer than that snapshot, and \
         for one more transaction per two znodes. So the cost of snapshots per write stays \
         bounded as the tree grows. With such a tree, the voters of an ensemble take turns.",
    ),
    key("snapSizeLimitInKb", Property, KILOBYTES).setter(
        Some("4194304"),
        |c, v| c.core.snapshot_log_bytes_max = v.kilobytes_to_bytes().map(u64::from),
        "The server writes a snapshot in any case after a random number of kilobytes of \
         transactions between half of this and all of it. With 0 or less there is no such limit. \
         On a small disk, the server writes a snapshot earlier if that frees space.",
    ),
    key("snapshot.trust.empty", Property, Bool).field(
        |c| Switch(&mut c.storage.trusts_empty_snapshot),
        "Whether the server starts if there are logs but no snapshot. With `false` it refuses, \
         because a snapshot is probably missing.",
    ),
    key("txnLog.acceptHoles", Extension, Bool).field(
        |c| Switch(&mut c.storage.accepts_log_holes),
        "Whether the server accepts logs that skip zxids. Apache ZooKeeper skips a zxid after \
         some malformed requests. If the log contains digests, the server detects that no \
         transaction is missing and starts in any case. Without digests (`digest.enabled=false`) \
         it cannot know, and refuses to start. With `true` it also accepts a log in which a \
         transaction is really missing. The setting is needed only once, because the server then \
         writes a snapshot.",
    ),
    key("serializeLastProcessedZxid.enabled", Property, Bool).field(
        |c| Switch(&mut c.storage.snapshot_has_last_zxid),
        "Whether the server writes the last zxid at the end of a snapshot. Set it to `false` for \
         tools from versions before 3.9.",
    ),
    key("digest.enabled", Property, Bool).field(
        |c| Switch(&mut c.core.digest),
        "Whether the server calculates a digest of the tree, writes it to the log, and compares \
         it with other servers.",
    ),
    ensemble_key("commitLogCount", Property, NON_NEGATIVE).field(
        |c| Count(&mut c.storage.commit_log_count),
        "Number of committed transactions that the server keeps in memory for servers that are \
         behind.",
    ),
    key("autopurge.purgeInterval", File, Interval).setter(
        None,
        |c, v| {
            if let SettingValue::Interval(interval) = *v {
                c.storage.is_purge_enabled = interval.is_some();
                c.storage.purge_interval = interval;
            }
        },
        "How often the server deletes old snapshots and logs, in hours or with a unit. Not set, \
         it does so after each snapshot. 0 keeps all files, which is Apache ZooKeeper's default.",
    ),
    key("autopurge.snapRetainCount", File, AtLeast { floor: 3 }).field(
        |c| Size(&mut c.storage.retained_snapshots),
        "Number of snapshots to keep, with the logs that they need. At least 3.",
    ),
    key("autopurge.retainTime", Extension, Interval).setter(
        Some("24"),
        |c, v| {
            if let SettingValue::Interval(time) = *v {
                c.storage.retained_time = time;
            }
        },
        "The server also keeps the snapshots and logs of this last period, in hours or with a \
         unit, so that `zk restore` can undo a mistake. They take at most a quarter of the disk \
         space that would be free without them. 0 disables this.",
    ),
];

#[rustfmt::skip]
pub(super) const WITHOUT_EFFECT: &[KeysWithoutEffect] = &[
    ("snapshots are written without compression, and read with it", &[
        ("snapshot.compression.method", Property, OneOf(&["", "gz", "snappy"]), &[""]),
    ]),
    ("one sync of the log covers all writes that wait for it, without a delay", &[
        ("flushDelay", Property, NON_NEGATIVE, &["0"]),
        ("maxWriteQueuePollTime", Property, NON_NEGATIVE, &[]),
        ("maxBatchSize", Property, ANY_INT, &[]),
    ]),
];
