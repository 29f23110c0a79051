//! Metrics through the crate `metrics`, if the feature with this name is enabled. Without it, these
//! functions do nothing.

use zk_proto::OpCode;

use crate::error::Result;
use crate::session::Reply;
use crate::state::SessionEnd;
use crate::watch::event::GapCause;

#[cfg(feature = "metrics")]
mod recorder {
    #![expect(clippy::disallowed_methods, reason = "requests are timed")]

    use tokio::time::Instant;

    use super::{GapCause, OpCode, Reply, Result, SessionEnd};

    /// One request of a caller.
    #[derive(Debug)]
    pub(crate) struct RequestTimer {
        op: OpCode,
        started_at: Instant,
    }

    impl RequestTimer {
        pub(crate) fn start(op: OpCode) -> Self {
            let started_at = Instant::now();
            Self { op, started_at }
        }

        pub(crate) fn stop(&self, result: &Result<Reply>) {
            let code = match result {
                Ok(_) => "OK",
                Err(error) => error.kind().code().name(),
            };
            let labels = [("op", self.op.name()), ("code", code)];
            metrics::histogram!("zk_client_request_seconds", &labels)
                .record(self.started_at.elapsed());
        }
    }

    /// One client's part of the number of connected clients. The client keeps this handle, so an
    /// exporter that is installed later does not receive a decrement without its increment.
    pub(crate) struct ConnectedGauge(metrics::Gauge);

    impl ConnectedGauge {
        /// Makes the series exist, also for a client that never connects.
        pub(crate) fn register() -> Self {
            Self(metrics::gauge!("zk_client_connected"))
        }

        pub(crate) fn add(&self, amount: f64) {
            self.0.increment(amount);
        }
    }

    pub(crate) fn count_lost_connection() {
        metrics::counter!("zk_client_connections_lost_total").increment(1);
    }

    pub(crate) fn count_reconnect() {
        metrics::counter!("zk_client_reconnects_total").increment(1);
    }

    pub(crate) fn count_watch_gap(cause: GapCause) {
        let cause = cause.to_string();
        metrics::counter!("zk_client_watch_gaps_total", "cause" => cause).increment(1);
    }

    pub(crate) fn count_session_end(end: SessionEnd) {
        let reason = end.to_string();
        metrics::counter!("zk_client_sessions_ended_total", "reason" => reason).increment(1);
    }
}

#[cfg(not(feature = "metrics"))]
mod recorder {
    use super::{GapCause, OpCode, Reply, Result, SessionEnd};

    #[derive(Debug)]
    pub(crate) struct RequestTimer;

    impl RequestTimer {
        pub(crate) const fn start(_: OpCode) -> Self {
            Self
        }

        pub(crate) const fn stop(&self, _: &Result<Reply>) {}
    }

    pub(crate) struct ConnectedGauge;

    impl ConnectedGauge {
        pub(crate) const fn register() -> Self {
            Self
        }

        pub(crate) const fn add(&self, _: f64) {}
    }

    pub(crate) const fn count_lost_connection() {}

    pub(crate) const fn count_reconnect() {}

    pub(crate) const fn count_watch_gap(_: GapCause) {}

    pub(crate) const fn count_session_end(_: SessionEnd) {}
}

pub(crate) use recorder::{
    ConnectedGauge, RequestTimer, count_lost_connection, count_reconnect, count_session_end,
    count_watch_gap,
};
