//! Sessions that are opened and closed at once.
#![expect(clippy::disallowed_methods, reason = "measures latencies")]

use std::time::Instant;

use zk_proto::OpCode;

use super::BenchTarget;
use super::run::{BenchPhase, SessionContext};
use super::wire::BenchConnection;

/// Replaces the session again and again. One operation includes the handshakes and the login.
pub(crate) async fn run_workload(
    connection: &mut BenchConnection,
    session: &SessionContext,
    target: &BenchTarget,
    index: usize,
) -> anyhow::Result<()> {
    while session.phase() != BenchPhase::Stop {
        let (phase, start) = (session.phase(), Instant::now());
        connection.close().await?;
        *connection = BenchConnection::open(target, index).await?;
        session.record_latency(phase, OpCode::CREATE_SESSION, start.elapsed());
    }
    Ok(())
}
