//! Elections, the members, and the way of a transaction between them.

use super::{core_counter, counter, gauge, metric, percentiles, summary};
use crate::metrics::Metric;
use crate::metrics::MetricKind::{Counter, Percentiles, Summary};
use crate::metrics::MetricSource::{Computed, Keyed};

pub(in crate::metrics) const METRICS: &[Metric] = &[
    gauge("quorum_size", |view| Some(view.voter_count()?.into()))
        .help("voting members of the ensemble"),
    gauge("learners", |view| view.count_followers(|_| true))
        .help("servers connected to this leader"),
    gauge("synced_followers", |view| {
        view.count_followers(|learner| learner.status.is_synced && !learner.status.is_observer)
    })
    .help("followers that have all data of this leader"),
    gauge("synced_non_voting_followers", |view| {
        view.count_followers(|learner| {
            learner.status.is_synced && !learner.status.is_observer && !learner.is_voter
        })
    })
    .help("followers that are not voting members yet"),
    gauge("synced_observers", |view| {
        view.count_learners(|learner| learner.status.is_synced && learner.status.is_observer)
    })
    .help("observers that have all data of this server"),
    gauge("pending_syncs", |view| {
        Some(view.leader_stats()?.pending_syncs.into())
    })
    .help("`sync` requests that wait for this leader"),
    gauge("leader_uptime", |view| {
        Some(view.leader_stats()?.uptime_ms.into())
    })
    .help("time since this server became the leader, in ms"),
    gauge("last_proposal_size", |view| {
        Some((&view.leader_stats()?.proposal_sizes.last).into())
    })
    .help("bytes of this leader's last proposal, or −1"),
    gauge("min_proposal_size", |view| {
        Some((&view.leader_stats()?.proposal_sizes.min).into())
    })
    .help("bytes of this leader's smallest proposal, or −1"),
    gauge("max_proposal_size", |view| {
        Some((&view.leader_stats()?.proposal_sizes.max).into())
    })
    .help("bytes of this leader's largest proposal, or −1"),
    counter("looking_count", |stats| &stats.quorum.elections_started)
        .help("elections that this server began"),
    summary("election_time", |stats| &stats.quorum.election_time)
        .help("time from the beginning of an election to its result, in ms"),
    summary("unavailable_time", |stats| &stats.quorum.unavailable_time)
        .help("time without service because of an election, in ms"),
    summary("leader_unavailable_time", |stats| {
        &stats.quorum.leader_unavailable_time
    })
    .help("the same, for elections that this server won, in ms"),
    summary("follower_sync_time", |stats| {
        &stats.quorum.follower_sync_time
    })
    .help("time until this follower had the data of a new leader, in ms"),
    summary("observer_sync_time", |stats| {
        &stats.quorum.observer_sync_time
    })
    .help("time until this observer had the data of a new leader, in ms"),
    counter("proposal_count", |stats| &stats.quorum.proposals)
        .help("transactions that this leader proposed"),
    counter("commit_count", |stats| &stats.quorum.commits)
        .help("transactions that this leader committed"),
    counter("snap_count", |stats| &stats.quorum.snapshots_sent)
        .help("snapshots sent to other servers"),
    core_counter("diff_count", |core| core.diffs_sent)
        .help("times that another server needed only the missing transactions"),
    counter("revalidate_count", |stats| &stats.quorum.revalidations)
        .help("sessions that learners sent to this leader for revalidation"),
    counter("learner_proposal_received_count", |stats| {
        &stats.quorum.proposals_received
    })
    .help("proposals received from the leader"),
    counter("learner_commit_received_count", |stats| {
        &stats.quorum.commits_received
    })
    .help("commits received from the leader"),
    percentiles("quorum_ack_latency", |stats| {
        &stats.quorum.quorum_ack_latency
    })
    .help("age of a transaction at a quorum's ACK, in ms"),
    metric(
        "ack_latency",
        Percentiles,
        Keyed(|stats| &stats.quorum.ack_latency),
    )
    .help("age of a transaction at a server's ACK, in ms"),
    metric(
        "learner_handler_qp_size",
        Summary,
        Keyed(|stats| &stats.quorum.learner_queue_size),
    )
    .help("packets in the queue to a learner"),
    metric(
        "learner_handler_qp_time_ms",
        Percentiles,
        Keyed(|stats| &stats.quorum.learner_queue_time),
    )
    .help("time until packets for a learner are written, in ms"),
    percentiles("proposal_latency", |stats| &stats.quorum.proposal_latency)
        .help("age of a transaction when its proposal arrives, in ms"),
    percentiles("proposal_ack_creation_latency", |stats| {
        &stats.quorum.ack_creation_latency
    })
    .help("age of a transaction when this server sends its ACK, in ms"),
    percentiles("commit_propagation_latency", |stats| {
        &stats.quorum.commit_propagation_latency
    })
    .help("age of a transaction when its commit arrives, in ms"),
    percentiles("propagation_latency", |stats| {
        &stats.log.propagation_latency
    })
    .help("age of a transaction when this server applies it, in ms"),
    metric(
        "digest_mismatches_count",
        Counter,
        Computed(|view| Some(view.digest_mismatches().into())),
    )
    .help("transactions after which the tree differed from the leader's"),
];
