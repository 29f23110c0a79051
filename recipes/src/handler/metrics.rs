//! Metrics of handlers. Without the feature `metrics`, these functions do nothing.
#![cfg_attr(
    not(feature = "metrics"),
    expect(unused_variables, reason = "nothing records them")
)]

use std::time::{Duration, SystemTime};

use super::HandlerResult;

/// Records how long a job had been due when an attempt began.
pub(crate) fn record_wait(path: &str, wait: Duration) {
    #[cfg(feature = "metrics")]
    metrics::histogram!("zk_recipes_job_wait_seconds", "path" => path.to_owned()).record(wait);
}

/// Counts an attempt, and records how long its handler has run.
pub(crate) fn record_attempt(path: &str, result: HandlerResult, duration: Duration) {
    #[cfg(feature = "metrics")]
    {
        let labels = [
            ("path", path.to_owned()),
            ("result", result.label().to_owned()),
        ];
        metrics::counter!("zk_recipes_jobs_total", &labels).increment(1);
        metrics::histogram!("zk_recipes_job_seconds", "path" => path.to_owned()).record(duration);
    }
}

/// Changes the number of running handlers of a leader, of partitions or of tasks.
pub(super) fn add_running_handlers(path: &str, amount: f64) {
    #[cfg(feature = "metrics")]
    metrics::gauge!("zk_recipes_handlers_running", "path" => path.to_owned()).increment(amount);
}

/// Counts ended handlers of a leader, of partitions or of tasks.
pub(super) fn add_handler_ends(path: &str, result: HandlerResult, count: u64) {
    #[cfg(feature = "metrics")]
    {
        let labels = [
            ("path", path.to_owned()),
            ("result", result.label().to_owned()),
        ];
        metrics::counter!("zk_recipes_handlers_ended_total", &labels).increment(count);
    }
}

/// Records when a scheduled job has last succeeded.
pub(crate) fn record_last_success(path: &str, time: SystemTime) {
    #[cfg(feature = "metrics")]
    metrics::gauge!("zk_recipes_cron_last_success_seconds", "path" => path.to_owned()).set(
        time.duration_since(SystemTime::UNIX_EPOCH)
            .unwrap_or_default(),
    );
}

/// Counts the dead letters that a worker has deleted to keep their limit.
pub(crate) fn add_deleted_dead_letters(path: &str, count: u64) {
    #[cfg(feature = "metrics")]
    metrics::counter!("zk_recipes_dead_letters_deleted_total", "path" => path.to_owned())
        .increment(count);
}

/// Sets the gauges of a job queue.
#[cfg(feature = "metrics")]
pub(crate) fn record_stats(path: &str, stats: &crate::job_queue::JobStats) {
    for (state, count) in [
        ("ready", stats.ready),
        ("running", stats.running),
        ("delayed", stats.delayed),
        ("dead", stats.dead),
    ] {
        let labels = [("path", path.to_owned()), ("state", state.to_owned())];
        metrics::gauge!("zk_recipes_queue_jobs", &labels).set(count as f64);
    }
    metrics::gauge!("zk_recipes_queue_oldest_ready_seconds", "path" => path.to_owned())
        .set(stats.oldest_ready_age.unwrap_or_default());
    metrics::gauge!("zk_recipes_queue_paused", "path" => path.to_owned())
        .set(u8::from(stats.is_paused));
}
