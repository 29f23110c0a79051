//! Elections, the members, and the way of a transaction between them.

use super::{core_counter, counter, gauge, metric, percentiles, summary};
use crate::metrics::Metric;
use crate::metrics::MetricKind::{Counter, Percentiles, Summary};
use crate::metrics::MetricSource::{Computed, Keyed};

pub(in crate::metrics) const METRICS: &[Metric] = &[
    gauge("quorum_size", |it| Some(it.voter_count()?.into()))
        .help("voting members of the ensemble"),
    gauge("learners", |it| it.count_followers(|_| true)).help("servers connected to this leader"),
    gauge("synced_followers", |it| {
        it.count_followers(|it| it.status.is_synced && !it.status.is_observer)
    })
    .help("followers that have all data of this leader"),
    gauge("synced_non_voting_followers", |it| {
        it.count_followers(|it| it.status.is_synced && !it.status.is_observer && !it.is_voter)
    })
    .help("followers that are not voting members yet"),
    gauge("synced_observers", |it| {
        it.count_learners(|it| it.status.is_synced && it.status.is_observer)
    })
    .help("observers that have all data of this server"),
    gauge("pending_syncs", |it| {
        Some(it.leader_stats()?.pending_syncs.into())
    })
    .help("`sync` requests that wait for this leader"),
    gauge("leader_uptime", |it| {
        Some(it.leader_stats()?.uptime_ms.into())
    })
    .help("time since this server became the leader, in ms"),
    gauge("last_proposal_size", |it| {
        Some((&it.leader_stats()?.proposal_sizes.last).into())
    })
    .help("bytes of this leader's last proposal, or −1"),
    gauge("min_proposal_size", |it| {
        Some((&it.leader_stats()?.proposal_sizes.min).into())
    })
    .help("bytes of this leader's smallest proposal, or −1"),
    gauge("max_proposal_size", |it| {
        Some((&it.leader_stats()?.proposal_sizes.max).into())
    })
    .help("bytes of this leader's largest proposal, or −1"),
    counter("looking_count", |it| &it.quorum.elections_started)
        .help("elections that this server began"),
    summary("election_time", |it| &it.quorum.election_time)
        .help("time from the beginning of an election to its result, in ms"),
    summary("unavailable_time", |it| &it.quorum.unavailable_time)
        .help("time without service because of an election, in ms"),
    summary("leader_unavailable_time", |it| {
        &it.quorum.leader_unavailable_time
    })
    .help("the same, for elections that this server won, in ms"),
    summary("follower_sync_time", |it| &it.quorum.follower_sync_time)
        .help("time until this follower had the data of a new leader, in ms"),
    summary("observer_sync_time", |it| &it.quorum.observer_sync_time)
        .help("time until this observer had the data of a new leader, in ms"),
    counter("proposal_count", |it| &it.quorum.proposals)
        .help("transactions that this leader proposed"),
    counter("commit_count", |it| &it.quorum.commits)
        .help("transactions that this leader committed"),
    counter("snap_count", |it| &it.quorum.snapshots_sent).help("snapshots sent to other servers"),
    core_counter("diff_count", |core| core.diffs_sent)
        .help("times that another server needed only the missing transactions"),
    counter("revalidate_count", |it| &it.quorum.revalidations)
        .help("sessions that learners sent to this leader for revalidation"),
    counter("learner_proposal_received_count", |it| {
        &it.quorum.proposals_received
    })
    .help("proposals received from the leader"),
    counter("learner_commit_received_count", |it| {
        &it.quorum.commits_received
    })
    .help("commits received from the leader"),
    percentiles("quorum_ack_latency", |it| &it.quorum.quorum_ack_latency)
        .help("age of a transaction at a quorum's ACK, in ms"),
    metric(
        "ack_latency",
        Percentiles,
        Keyed(|it| &it.quorum.ack_latency),
    )
    .help("age of a transaction at a server's ACK, in ms"),
    metric(
        "learner_handler_qp_size",
        Summary,
        Keyed(|it| &it.quorum.learner_queue_size),
    )
    .help("packets in the queue to a learner"),
    metric(
        "learner_handler_qp_time_ms",
        Percentiles,
        Keyed(|it| &it.quorum.learner_queue_time),
    )
    .help("time until packets for a learner are written, in ms"),
    percentiles("proposal_latency", |it| &it.quorum.proposal_latency)
        .help("age of a transaction when its proposal arrives, in ms"),
    percentiles("proposal_ack_creation_latency", |it| {
        &it.quorum.ack_creation_latency
    })
    .help("age of a transaction when this server sends its ACK, in ms"),
    percentiles("commit_propagation_latency", |it| {
        &it.quorum.commit_propagation_latency
    })
    .help("age of a transaction when its commit arrives, in ms"),
    percentiles("propagation_latency", |it| &it.log.propagation_latency)
        .help("age of a transaction when this server applies it, in ms"),
    metric(
        "digest_mismatches_count",
        Counter,
        Computed(|it| Some(it.digest_mismatches().into())),
    )
    .help("transactions after which the tree differed from the leader's"),
];
