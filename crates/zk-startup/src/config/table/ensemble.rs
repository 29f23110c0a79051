//! Keys for the members of an ensemble.

use std::num::NonZeroU16;

use crate::config::field::ConfigField::{Millis, OptionalCount, Share, Switch};
use crate::config::format::ValueFormat::{
    AtLeast, Bool, Float, OneOf, Path, Server, ServerIds, Text, YesNo,
};
use crate::config::format::{ANY_INT, NON_NEGATIVE, PORT};
use crate::config::key::KeySource::{Extension, File, Flag, Property, PropertyOrFlag};
use crate::config::key::{ConfigKey, KeysWithoutEffect, ensemble_key, key};

pub(super) const KEYS: &[ConfigKey] = &[
    ensemble_key("server.", File, Server).described(
        None,
        "A member of the ensemble. With only one such line, the server runs standalone, unless \
         `standaloneEnabled` is `false`.",
    ),
    ensemble_key("group.", File, ServerIds).described(
        None,
        "The members of a group. With groups, a quorum needs more than half of the weight in more \
         than half of the groups. Groups without weight do not count.",
    ),
    ensemble_key("weight.", File, NON_NEGATIVE).described(
        None,
        "The weight of a server's vote in its group. The default is 1. With 0 the vote does not \
         count.",
    ),
    ensemble_key("dynamicConfigFile", File, Path).described(
        None,
        "The file with the `server.N`, `group.N` and `weight.N` lines. The main file must not \
         contain such lines then. The hexadecimal number at the end of the file name is the \
         version. With `reconfigEnabled`, the server writes a new file for each change.",
    ),
    ensemble_key("standaloneEnabled", File, Bool).field(
        |c| Switch(&mut c.quorum.may_run_alone),
        "Whether a server runs standalone if it is the only member. With `false` it runs as an \
         ensemble of one.",
    ),
    ensemble_key("initLimit", File, NON_NEGATIVE).setter(
        None,
        |c, v| c.quorum.init_limit = v.number(),
        "Ticks that a new leader waits for a quorum, and that a learner may take to synchronize. \
         Before that, a peer must answer within `syncLimit` or 10 s, whichever is longer, but at \
         most within this limit. Required in an ensemble.",
    ),
    ensemble_key("syncLimit", File, NON_NEGATIVE).setter(
        None,
        |c, v| c.quorum.sync_limit = v.number(),
        "Ticks after which a server that does not answer counts as lost. Required in an ensemble.",
    ),
    ensemble_key("connectToLearnerMasterLimit", File, NON_NEGATIVE).field(
        |c| OptionalCount(&mut c.quorum.connect_limit),
        "Ticks that an attempt to connect to the leader may take, but at most `syncLimit`. 0 \
         means `initLimit`.",
    ),
    ensemble_key("leaderConnectDelayDuringRetryMs", Property, NON_NEGATIVE).field(
        |c| Millis(&mut c.quorum.connect_delay),
        "Milliseconds between two attempts to connect to the leader.",
    ),
    ensemble_key("forceSnapshotSync", Property, Bool).field(
        |c| Switch(&mut c.quorum.always_sends_state),
        "Whether a leader always sends learners a full snapshot, not only the missing \
         transactions.",
    ),
    ensemble_key("leaderServes", Property, YesNo { default: true }).field(
        |c| Switch(&mut c.quorum.leader_serves),
        "Whether the leader serves clients.",
    ),
    ensemble_key("failover.timeoutMs", Extension, NON_NEGATIVE).field(
        |c| Millis(&mut c.quorum.failover_timeout),
        "Milliseconds without a heartbeat after which the followers replace their leader, at least \
         50. All members use the longest of their values. With 0, or while Apache's server is a \
         member, the timeout is `syncLimit`. Slow disks lengthen it to eight of their syncs.",
    ),
    ensemble_key("localSessionsEnabled", File, Bool).field(
        |c| Switch(&mut c.quorum.has_local_sessions),
        "Whether new sessions are local. Only the server that the client is connected to knows a \
         local session. It costs no write, ends when that server restarts, and cannot own \
         ephemeral znodes.",
    ),
    ensemble_key("localSessionsUpgradingEnabled", File, Bool).field(
        |c| Switch(&mut c.quorum.upgrades_local_sessions),
        "Whether a local session becomes global when it creates its first ephemeral znode. With \
         `false`, the server refuses to create it.",
    ),
    ensemble_key("observerMasterPort", File, PORT).setter(
        Some("0"),
        |c, v| c.quorum.observer_master_port = NonZeroU16::new(v.number()),
        "The port on which followers serve observers, to relieve the leader. All members, \
         including observers, must have the same value. An observer connects to the leader if no \
         follower accepts it. With 0, all observers connect to the leader.",
    ),
    ensemble_key("electionAlg", File, OneOf(&["3"]))
        .described(Some("3"), "The election algorithm."),
    ensemble_key("peerType", File, OneOf(&["participant", "observer"])).described(
        Some("participant"),
        "Whether this server votes. The `server.N` line decides. If this value differs, the \
         server logs a warning.",
    ),
    ensemble_key("quorumListenOnAllIPs", File, Bool).field(
        |c| Switch(&mut c.quorum.listens_on_all),
        "Whether the quorum and election ports listen on all interfaces. With `false`, they \
         listen only on the addresses in this server's `server.N` line.",
    ),
    ensemble_key("electionPortBindRetry", Property, NON_NEGATIVE).field(
        |c| OptionalCount(&mut c.quorum.bind_attempts),
        "How often the server tries to open the quorum and election ports, once per second. Then \
         it stops with exit code 14. 0 means no limit.",
    ),
    ensemble_key("tcpKeepAlive", Property, Bool).field(
        |c| Switch(&mut c.quorum.has_keep_alive),
        "Whether the system sends TCP keep-alive probes on idle connections between servers.",
    ),
    ensemble_key("cnxTimeout", Property, AtLeast { floor: 1 }).field(
        |c| Millis(&mut c.quorum.election_connect_timeout),
        "Milliseconds that a connection attempt to another server's election port may take. The \
         server also closes a connection on which nothing can be sent for this time.",
    ),
    ensemble_key(
        "fastleader.minNotificationInterval",
        Property,
        AtLeast { floor: 1 },
    )
    .field(
        |c| Millis(&mut c.quorum.vote_interval_min),
        "Milliseconds before a vote is sent again.",
    ),
    ensemble_key(
        "fastleader.maxNotificationInterval",
        Property,
        AtLeast { floor: 1 },
    )
    .field(
        |c| Millis(&mut c.quorum.vote_interval_max),
        "Longest time between two votes, in milliseconds. The time doubles until it reaches this \
         value.",
    ),
    ensemble_key("quorum.onlyMemberAddresses", Extension, Bool).field(
        |c| Switch(&mut c.quorum.only_member_addresses),
        "Whether the quorum, election and observer ports refuse connections from addresses that no \
         `server.N` line names. Leave it `false` where the members see each other under translated \
         addresses (NAT, some Kubernetes networks); learners from other addresses are then logged.",
    ),
    ensemble_key("multiAddress.enabled", Property, Bool).field(
        |c| Switch(&mut c.quorum.allows_many_addresses),
        "Whether a `server.N` line can have several addresses. The server listens on all of its \
         addresses, and tries all addresses of another server at the same time.",
    ),
    ensemble_key("snapshotSizeFactor", Property, Float).field(
        |c| Share(&mut c.quorum.snapshot_size_factor),
        "The leader sends a learner the missing transactions from its log if they are smaller \
         than this share of a snapshot of its tree, and than 1 GiB. Otherwise it sends the \
         snapshot. Below 0, it always sends a snapshot.",
    ),
    key("db.autocreate", Property, Bool).field(
        |c| Switch(&mut c.storage.trusts_empty_database),
        "Whether the server starts with an empty database if the data directories are empty. With \
         `false` it does so only if one of them contains a file `initialize`, which it then \
         deletes. Without this file, a member of an ensemble votes only after it has copied a \
         leader's data. A standalone server stops with exit code 3, where Apache ZooKeeper would \
         serve an empty tree.",
    ),
    ensemble_key("reconfigEnabled", File, Bool).field(
        |c| Switch(&mut c.core.reconfig_enabled),
        "Whether `reconfig` can change the members while the ensemble runs. With `false`, the \
         server answers RECONFIGDISABLED; a standalone server always answers UNIMPLEMENTED. The \
         server moves the `server.N` lines from `zoo.cfg` to the file \
         `zoo.cfg.dynamic.<version>`, as Apache ZooKeeper does, and keeps a copy of the old file \
         as `zoo.cfg.bak`. `zoo.cfg.dynamic.next` contains a change that is not committed yet. \
         If `zoo.cfg` is read-only, the server stores a reconfig in `dataDir` instead. \
         The members must be in the file, not in `--set`.",
    ),
    ensemble_key("quorum.auth.enableSasl", File, Bool).described(
        Some("false"),
        "Whether the server checks the SASL logins of other servers. The JAAS file must have both \
         sections below.",
    ),
    ensemble_key("quorum.auth.learnerRequireSasl", File, Bool).described(
        Some("false"),
        "Whether the server authenticates to other servers. It needs `quorum.auth.enableSasl`.",
    ),
    ensemble_key("quorum.auth.serverRequireSasl", File, Bool).described(
        Some("false"),
        "Whether the server refuses other servers that do not authenticate. It needs both keys \
         above.",
    ),
    ensemble_key("quorum.auth.server.saslLoginContext", File, Text).described(
        Some("QuorumServer"),
        "The section of the JAAS file with which the server checks these logins. A Kerberos \
         principal must have the host of a `server.N` line, and the realm of this section.",
    ),
    ensemble_key("quorum.auth.learner.saslLoginContext", File, Text).described(
        Some("QuorumLearner"),
        "The section with which the server authenticates.",
    ),
    ensemble_key("quorum.auth.kerberos.servicePrincipal", File, Text).described(
        Some("zkquorum/localhost"),
        "The principal of the other servers. `_HOST` stands for the host in their `server.N` line.",
    ),
];

#[rustfmt::skip]
pub(super) const WITHOUT_EFFECT: &[KeysWithoutEffect] = &[
    ("observers are brought up with the transactions that `commitLogCount` keeps", &[
        ("observerMaster.sizeLimit", Property, ANY_INT, &["33554432"]),
    ]),
    ("a follower forwards the requests of observers without a queue", &[
        ("follower.skipLearnerRequestToNextProcessor", Property, Bool, &["false"]),
        ("forward_learner_requests_to_commit_processor_disabled", Property, Bool, &["false"]),
    ]),
    ("an observer always keeps a log and snapshots", &[
        ("syncEnabled", File, Bool, &["true"]),
        ("observer.syncEnabled", Property, Bool, &["true"]),
    ]),
    ("an observer connects again as soon as it knows a leader", &[
        ("observer.reconnectDelayMs", Property, NON_NEGATIVE, &["0"]),
    ]),
    ("an observer follows whom the voters name, without a delay", &[
        ("observer.election.DelayMs", Property, NON_NEGATIVE, &["200"]),
    ]),
    ("a quorum decides, also in an ensemble of two", &[("oraclePath", File, Path, &[])]),
    ("connections between servers need no threads", &[
        ("quorum.cnxn.threads.size", File, ANY_INT, &["20"]),
    ]),
    ("a server's addresses are tried side by side", &[
        ("multiAddress.reachabilityCheckEnabled", Property, Bool, &["true"]),
        ("multiAddress.reachabilityCheckTimeoutMs", Property, NON_NEGATIVE, &["1000"]),
    ]),
    ("learners are brought up side by side, without a limit", &[
        ("leader.maxConcurrentSnapSyncs", Property, ANY_INT, &["10"]),
        ("leader.maxConcurrentDiffSyncs", Property, ANY_INT, &["100"]),
    ]),
    ("a leader waits for a quorum until initLimit has passed", &[
        ("leader.maxTimeToWaitForEpoch", Property, ANY_INT, &["-1"]),
    ]),
    ("the leader times every batch of acknowledgements", &[
        ("leader.ackLoggingFrequency", Property, ANY_INT, &["1000"]),
    ]),
    ("sockets always send at once", &[
        ("leader.nodelay", Flag, Bool, &["true"]),
        ("follower.nodelay", Flag, Bool, &["true"]),
    ]),
    ("sockets are written and closed without anything waiting for them", &[
        ("leader.closeSocketAsync", PropertyOrFlag, Bool, &[]),
        ("learner.closeSocketAsync", PropertyOrFlag, Bool, &[]),
        ("learner.asyncSending", PropertyOrFlag, Bool, &[]),
    ]),
    ("an election connection may be silent", &[
        ("quorumCnxnTimeoutMs", Property, ANY_INT, &["-1"]),
    ]),
    ("it belongs in a dynamic configuration file", &[("version", File, Text, &[])]),
    ("it belongs to Apache ZooKeeper's tests", &[
        ("testingonly.initialZxid", Property, Text, &[]),
        ("test.allowDiscontinuousProposals", Property, Bool, &["false"]),
    ]),
];
