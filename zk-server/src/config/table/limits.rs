//! Keys for the limits on the resources that clients can use.

use crate::config::format::ValueFormat::{Bool, Float, Int};
use crate::config::format::{ANY_INT, NON_NEGATIVE, POSITIVE, SettingValue};
use crate::config::key::KeySource::{Extension, File, Flag, Property};
use crate::config::key::{ConfigKey, key};
use crate::config::limits::LimitsConfig;
use std::num::NonZeroUsize;

pub(super) const KEYS: &[ConfigKey] = &[
    key("jute.maxbuffer", Flag, POSITIVE).supported(
        Some("0xfffff"),
        |c, v| {
            c.limits.frame_bytes_max = v.nonzero();
            set_record_bytes_max(&mut c.limits, v);
        },
        "Longest request of a client with a session, in bytes. The server closes the connection \
         if a request is longer.",
    ),
    key("jute.maxbuffer.extrasize", Property, ANY_INT).supported(
        None,
        |c, v| set_record_bytes_max(&mut c.limits, v),
        "Bytes by which records in logs and between servers may exceed `jute.maxbuffer`. At least \
         1024; not set, it equals `jute.maxbuffer`. The server refuses a write with a longer \
         record with MARSHALLINGERROR.",
    ),
    key(
        "limits.frameBytesBeforeLogin",
        Extension,
        Int {
            min: 64,
            max: i32::MAX as i64,
        },
    )
    .supported(
        Some("4096"),
        |c, v| c.limits.frame_bytes_before_login_max = v.nonzero(),
        "Longest frame on a connection without a session, in bytes. The server closes the \
         connection if a frame is longer.",
    ),
    key("nio.sessionlessCnxnTimeout", Property, POSITIVE).supported(
        Some("10000"),
        |c, v| c.limits.handshake_deadline = v.millis(),
        "Milliseconds in which a client must open a session. Then the server closes the \
         connection.",
    ),
    key("maxClientCnxns", File, ANY_INT).supported(
        Some("60"),
        |c, v| c.limits.connections_per_address_max = v.positive_or_none(),
        "Most connections from one IP address. The server closes any further one at once. 0 means \
         no limit.",
    ),
    key("maxCnxns", Property, ANY_INT).supported(
        Some("65536"),
        |c, v| c.limits.connections_max = v.positive_or_none(),
        "Most connections in total. The server closes any further one at once. 0 means no limit, \
         which is Apache ZooKeeper's default. The server also refuses clients when only 256 of \
         its open files, or a quarter of them, are left. It needs these for logs, snapshots and \
         other servers.",
    ),
    key(
        "limits.memoryBytes",
        Extension,
        Int {
            min: 1 << 20,
            max: i64::MAX,
        },
    )
    .supported(
        None,
        |c, v| c.limits.memory_bytes_max = v.positive_or_none(),
        "Most bytes that the server holds for all clients together. Not set, it is a quarter of \
         the container's memory limit. Without such a limit, it is a quarter of the machine's \
         memory, and at most 512 MiB.",
    ),
    key("limits.sessions", Extension, NON_NEGATIVE).supported(
        Some("1000000"),
        |c, v| c.limits.sessions_max = v.positive_or_none(),
        "Most sessions in total. The server closes a connection that asks for a further one. \
         Existing sessions can reconnect. 0 means no limit.",
    ),
    key("globalOutstandingLimit", Property, POSITIVE).supported(
        Some("1000"),
        |c, v| c.limits.outstanding_requests_max = v.nonzero(),
        "Most requests without a reply, over all connections. At the limit, or while 64 MiB of \
         transactions wait for the disk, the server stops reading from connections that wait for \
         a reply.",
    ),
    key("limits.outstandingBytesPerConnection", Extension, POSITIVE).supported(
        Some("4194304"),
        |c, v| c.limits.outstanding_bytes_per_connection_max = v.nonzero(),
        "Most bytes of requests without a reply on one connection. At the limit, the server stops \
         reading from this connection. It always accepts at least one request.",
    ),
    key("limits.replyBytesPerConnection", Extension, POSITIVE).supported(
        Some("67108864"),
        |c, v| c.limits.reply_bytes_per_connection_max = v.nonzero(),
        "Most bytes of replies and events that a client has not read yet. Above the limit, the \
         server closes the connection. It always sends at least one reply.",
    ),
    key("limits.multiOps", Extension, NON_NEGATIVE).supported(
        Some("0"),
        |c, v| c.limits.multi_ops_max = v.positive_or_none(),
        "Most operations in one multi; 0 is unlimited, as in Apache ZooKeeper: then \
         `jute.maxbuffer` limits a multi. The server refuses a longer one with MARSHALLINGERROR.",
    ),
    key("limits.identityBytes", Extension, POSITIVE).supported(
        Some("8192"),
        |c, v| c.limits.identity_bytes_max = v.nonzero(),
        "Bytes of all identities that one connection proves with addauth. An addauth beyond the \
         limit is refused with AUTHFAILED.",
    ),
    key("limits.aclBytes", Extension, POSITIVE).supported(
        Some("65536"),
        |c, v| c.limits.acl_bytes_max = v.nonzero(),
        "Bytes of one ACL after `auth` is replaced by the identities of the client. A longer one \
         is refused with INVALIDACL.",
    ),
    key("limits.ephemeralBytes", Extension, POSITIVE).supported(
        Some("8388608"),
        |c, v| c.limits.ephemeral_bytes_max = v.nonzero(),
        "Bytes of the paths of all ephemeral znodes of one session. A creation beyond the limit is \
         refused with QUOTAEXCEEDED. All are deleted by one transaction when the session ends.",
    ),
    key("limits.watchesPerSession", Extension, NON_NEGATIVE).supported(
        Some("500000"),
        |c, v| c.limits.watches_per_session_max = v.positive_or_none(),
        "Most watches of one session. The server refuses a request that would set a further one \
         with QUOTAEXCEEDED. 0 means no limit.",
    ),
    key("limits.watchBytesPerSession", Extension, NON_NEGATIVE).supported(
        Some("33554432"),
        |c, v| c.limits.watch_bytes_per_session_max = v.positive_or_none(),
        "Most bytes in the paths that one session watches. The server refuses a request that \
         would exceed this with QUOTAEXCEEDED. 0 means no limit.",
    ),
    key("multiRead.maxOps", Property, ANY_INT).supported(
        Some("1000"),
        |c, v| c.limits.multi_read_ops_max = v.positive_or_none(),
        "Most operations in one multiRead. The server refuses a longer one with BADARGUMENTS. 0 \
         or less means no limit.",
    ),
    key("multiRead.maxResponseBytes", Property, ANY_INT).supported(
        Some("67108864"),
        |c, v| c.limits.multi_read_bytes_max = v.positive_or_none(),
        "Most bytes that one multiRead can return. The server counts them while it reads, and \
         refuses the request with BADARGUMENTS as soon as they exceed this. 0 or less means no \
         limit.",
    ),
    key("limits.listBytes", Extension, NON_NEGATIVE).supported(
        Some("67108864"),
        |c, v| c.limits.list_bytes_max = v.positive_or_none(),
        "Most bytes in one list of children or ephemeral znodes. The server refuses a longer one \
         with BADARGUMENTS, but always accepts up to 1,000 children with 64 KiB of names. 0 means \
         no limit.",
    ),
    key("limits.bytesPerPeer", Extension, POSITIVE).supported(
        Some("134217728"),
        |c, v| c.limits.bytes_per_peer_max = v.nonzero(),
        "Most bytes that wait for another server of the ensemble. Above the limit, the server \
         closes the connection, so that a server that hangs does not use the memory of others. It \
         synchronizes again when it reconnects. While a learner loads a snapshot, the limit grows \
         by the size of the snapshot.",
    ),
    key("largeRequestThreshold", Property, ANY_INT).no_effect(
        &["-1"],
        "requests of every size count towards limits.outstandingBytesPerConnection",
    ),
    key("largeRequestMaxBytes", Property, ANY_INT).no_effect(
        &[],
        "requests of every size count towards limits.outstandingBytesPerConnection",
    ),
    key("request_throttle_max_requests", Property, ANY_INT).no_effect(&["0"], NO_THROTTLER_REASON),
    key("request_throttle_stall_time", Property, ANY_INT).no_effect(&[], NO_THROTTLER_REASON),
    key("request_throttle_drop_stale", Property, Bool).no_effect(&[], NO_THROTTLER_REASON),
    key("request_stale_connection_check", Property, Bool).no_effect(&[], NO_THROTTLER_REASON),
    key("request_stale_latency_check", Property, Bool).no_effect(&["false"], NO_THROTTLER_REASON),
    key("request_throttler.shutdownTimeout", Property, ANY_INT).no_effect(&[], NO_THROTTLER_REASON),
    key("throttled_op_wait_time", Property, ANY_INT).no_effect(&["0"], NO_THROTTLER_REASON),
    key("connection_throttle_tokens", Property, ANY_INT).no_effect(&["0"], NO_TOKEN_BUCKET_REASON),
    key("connection_throttle_fill_time", Property, ANY_INT).no_effect(&[], NO_TOKEN_BUCKET_REASON),
    key("connection_throttle_fill_count", Property, ANY_INT).no_effect(&[], NO_TOKEN_BUCKET_REASON),
    key("connection_throttle_freeze_time", Property, ANY_INT)
        .no_effect(&[], NO_TOKEN_BUCKET_REASON),
    key("connection_throttle_drop_increase", Property, Float)
        .no_effect(&[], NO_TOKEN_BUCKET_REASON),
    key("connection_throttle_drop_decrease", Property, Float)
        .no_effect(&[], NO_TOKEN_BUCKET_REASON),
    key("connection_throttle_decrease_ratio", Property, Float)
        .no_effect(&[], NO_TOKEN_BUCKET_REASON),
    key("connection_throttle_weight_enabled", Property, Bool)
        .no_effect(&[], NO_TOKEN_BUCKET_REASON),
    key(
        "connection_throttle_global_session_weight",
        Property,
        ANY_INT,
    )
    .no_effect(&[], NO_TOKEN_BUCKET_REASON),
    key(
        "connection_throttle_local_session_weight",
        Property,
        ANY_INT,
    )
    .no_effect(&[], NO_TOKEN_BUCKET_REASON),
    key(
        "connection_throttle_renew_session_weight",
        Property,
        ANY_INT,
    )
    .no_effect(&[], NO_TOKEN_BUCKET_REASON),
];

const NO_THROTTLER_REASON: &str = "requests wait in their own connection, bounded by \
                            globalOutstandingLimit and limits.outstandingBytesPerConnection";

const NO_TOKEN_BUCKET_REASON: &str =
    "connections are bounded by maxClientCnxns, maxCnxns and limits.sessions, not by tokens";

/// Lets records be longer than the longest frame by `extra`. The minimum is 1024 bytes, which
/// Apache ZooKeeper once had as a fixed value.
fn set_record_bytes_max(limits: &mut LimitsConfig, extra: &SettingValue) {
    const EXTRA_BYTES_MIN: usize = 1024;
    let extra = extra
        .positive_or_none()
        .map_or(0, NonZeroUsize::get)
        .max(EXTRA_BYTES_MIN);
    let bytes = limits.frame_bytes_max.saturating_add(extra);
    let max = NonZeroUsize::new(i32::MAX as usize).expect("a length of the format is positive");
    limits.record_bytes_max = bytes.min(max);
}
