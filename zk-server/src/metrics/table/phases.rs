//! The phases of the main loop, and requests that wait behind a write of their session.

use super::{counter, gauge, percentiles, summary};
use crate::metrics::Metric;

pub(in crate::metrics) const METRICS: &[Metric] = &[
    gauge("scheduler_turn_steps_max", |view| {
        Some((&view.stats.phases.turn_steps_max).into())
    })
    .help("the most work in one iteration, in steps of about 0.05 µs"),
    summary("commit_process_time", |stats| &stats.phases.iteration_time)
        .help("duration of a whole iteration, in ms"),
    summary("prep_process_time", |stats| &stats.phases.prepare_time)
        .help("duration of a phase that made transactions, in ms"),
    percentiles("close_session_prep_time", |stats| {
        &stats.phases.close_session_time
    })
    .help("duration of a phase that prepared the end of a session, in ms"),
    summary("proposal_process_time", |stats| &stats.phases.propose_time)
        .help("duration of a phase that logged and sent proposals, in ms"),
    percentiles("read_final_proc_time_ms", |stats| &stats.phases.read_time)
        .help("duration of a phase that answered reads, in ms"),
    percentiles("write_final_proc_time_ms", |stats| &stats.phases.apply_time)
        .help("duration of a phase that applied transactions, in ms"),
    percentiles("om_commit_process_time_ms", |stats| {
        &stats.phases.inform_time
    })
    .help("duration of a phase with commits for observers, in ms"),
    percentiles("local_write_committed_time_ms", |stats| {
        &stats.phases.local_write_time
    })
    .help("duration of the iteration that applied a local write, in ms"),
    percentiles("server_write_committed_time_ms", |stats| {
        &stats.phases.remote_write_time
    })
    .help("duration of the iteration that applied another write, in ms"),
    counter("outstanding_changes_queued", |stats| {
        &stats.phases.changes_queued
    })
    .help("changes of znodes that this server has prepared"),
    counter("outstanding_changes_removed", |stats| {
        &stats.phases.changes_removed
    })
    .help("prepared changes that were applied, undone or dropped"),
    percentiles("read_commitproc_time_ms", |stats| {
        &stats.session_queues.read_time
    })
    .help("time from taking a read to answering it, in ms"),
    percentiles("write_commitproc_time_ms", |stats| {
        &stats.session_queues.write_time
    })
    .help("time from taking a write to answering it, in ms"),
    summary("requests_in_session_queue", |stats| {
        &stats.session_queues.length
    })
    .help("unanswered requests of a session after its turn, if any"),
    summary("pending_session_queue_size", |stats| {
        &stats.session_queues.sessions_waiting
    })
    .help("sessions that still wait after an iteration with writes"),
    summary("session_queues_drained", |stats| {
        &stats.session_queues.sessions_drained
    })
    .help("sessions whose writes one iteration answered"),
    summary("reads_after_write_in_session_queue", |stats| {
        &stats.session_queues.reads_after_write_per_session
    })
    .help("reads of one session that followed its write, per iteration"),
    summary("reads_issued_from_session_queue", |stats| {
        &stats.session_queues.reads_after_write_per_iteration
    })
    .help("reads of all sessions that followed a write, per iteration"),
];
