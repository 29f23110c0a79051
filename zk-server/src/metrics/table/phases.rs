//! The phases of the main loop, and requests that wait behind a write of their session.

use super::{counter, gauge, percentiles, summary};
use crate::metrics::Metric;

pub(in crate::metrics) const METRICS: &[Metric] = &[
    gauge("scheduler_turn_steps_max", |it| {
        Some((&it.stats.phases.turn_steps_max).into())
    })
    .help("the most work in one iteration since the start, in units of about 0.05 µs"),
    summary("commit_process_time", |it| &it.phases.iteration_time)
        .help("duration of a whole iteration, in ms"),
    summary("prep_process_time", |it| &it.phases.prepare_time)
        .help("duration of a phase that made transactions, in ms"),
    percentiles("close_session_prep_time", |it| {
        &it.phases.close_session_time
    })
    .help("duration of a phase that made the transaction for the end of a session, in ms"),
    summary("proposal_process_time", |it| &it.phases.propose_time).help(
        "duration of a phase that passed new transactions to the log thread and the links, in ms",
    ),
    percentiles("read_final_proc_time_ms", |it| &it.phases.read_time)
        .help("duration of a phase that answered reads, in ms"),
    percentiles("write_final_proc_time_ms", |it| &it.phases.apply_time)
        .help("duration of a phase that applied transactions, in ms"),
    percentiles("om_commit_process_time_ms", |it| &it.phases.inform_time).help(
        "duration of a phase in which this follower applied transactions and had observers, in ms",
    ),
    percentiles("local_write_committed_time_ms", |it| {
        &it.phases.local_write_time
    })
    .help(
        "for each write of this server's clients, the duration of the iteration that \
         applied it, in ms",
    ),
    percentiles("server_write_committed_time_ms", |it| {
        &it.phases.remote_write_time
    })
    .help("for each other transaction, the duration of the iteration that applied it, in ms"),
    counter("outstanding_changes_queued", |it| &it.phases.changes_queued)
        .help("changes of znodes that this leader or standalone server has prepared"),
    counter("outstanding_changes_removed", |it| {
        &it.phases.changes_removed
    })
    .help("prepared changes that were applied, undone or dropped"),
    percentiles("read_commitproc_time_ms", |it| &it.session_queues.read_time)
        .help("time from the iteration that took a read to the iteration that answered it, in ms"),
    percentiles("write_commitproc_time_ms", |it| {
        &it.session_queues.write_time
    })
    .help("time from the iteration that took a write to the iteration that answered it, in ms"),
    summary("requests_in_session_queue", |it| &it.session_queues.length).help(
        "unanswered requests of a session after an iteration that served it, if there are any",
    ),
    summary("pending_session_queue_size", |it| {
        &it.session_queues.sessions_waiting
    })
    .help("sessions with unanswered requests after an iteration that answered writes"),
    summary("session_queues_drained", |it| {
        &it.session_queues.sessions_drained
    })
    .help("sessions whose writes one iteration answered"),
    summary("reads_after_write_in_session_queue", |it| {
        &it.session_queues.reads_after_write_per_session
    })
    .help("reads of one session that an iteration answered after a write of this session"),
    summary("reads_issued_from_session_queue", |it| {
        &it.session_queues.reads_after_write_per_iteration
    })
    .help("reads of all sessions that an iteration answered after a write of their session"),
];
