//! The steps of the main loop, and requests that wait behind a write of their session.

use super::{counter, gauge, percentiles, summary};
use crate::metrics::Metric;

pub(in crate::metrics) const METRICS: &[Metric] = &[
    gauge("scheduler_turn_steps_max", |it| {
        Some((&it.stats.steps.turn_steps_max).into())
    })
    .help("the most work in one turn since the start, in units of about 0.05 µs"),
    summary("commit_process_time", |it| &it.steps.turn_time)
        .help("duration of a whole turn, in ms"),
    summary("prep_process_time", |it| &it.steps.prepare_time)
        .help("duration of a step that made transactions, in ms"),
    percentiles("close_session_prep_time", |it| &it.steps.close_session_time)
        .help("duration of a step that made the transaction for the end of a session, in ms"),
    summary("proposal_process_time", |it| &it.steps.propose_time).help(
        "duration of a step that passed new transactions to the log thread and the links, in ms",
    ),
    percentiles("read_final_proc_time_ms", |it| &it.steps.read_time)
        .help("duration of a step that answered reads, in ms"),
    percentiles("write_final_proc_time_ms", |it| &it.steps.apply_time)
        .help("duration of a step that applied transactions, in ms"),
    percentiles("om_commit_process_time_ms", |it| &it.steps.inform_time).help(
        "duration of a step in which this follower applied transactions and had observers, in ms",
    ),
    percentiles("local_write_committed_time_ms", |it| {
        &it.steps.local_write_time
    })
    .help(
        "for each write of this server's clients, the duration of the turn that applied it, in ms",
    ),
    percentiles("server_write_committed_time_ms", |it| {
        &it.steps.remote_write_time
    })
    .help("for each other transaction, the duration of the turn that applied it, in ms"),
    counter("outstanding_changes_queued", |it| &it.steps.changes_queued)
        .help("changes of znodes that this leader or standalone server has prepared"),
    counter("outstanding_changes_removed", |it| {
        &it.steps.changes_removed
    })
    .help("prepared changes that were applied, undone or dropped"),
    percentiles("read_commitproc_time_ms", |it| &it.session_queues.read_time)
        .help("time from the turn that took a read to the turn that answered it, in ms"),
    percentiles("write_commitproc_time_ms", |it| {
        &it.session_queues.write_time
    })
    .help("time from the turn that took a write to the turn that answered it, in ms"),
    summary("requests_in_session_queue", |it| &it.session_queues.length)
        .help("unanswered requests of a session after a turn that served it, if there are any"),
    summary("pending_session_queue_size", |it| {
        &it.session_queues.sessions_waiting
    })
    .help("sessions with unanswered requests after a turn that answered writes"),
    summary("session_queues_drained", |it| {
        &it.session_queues.sessions_drained
    })
    .help("sessions whose writes one turn answered"),
    summary("reads_after_write_in_session_queue", |it| {
        &it.session_queues.reads_after_write_per_session
    })
    .help("reads of one session that a turn answered after a write of this session"),
    summary("reads_issued_from_session_queue", |it| {
        &it.session_queues.reads_after_write_per_turn
    })
    .help("reads of all sessions that a turn answered after a write of their session"),
];
