//! Lets empty members notice a server with data that cannot vote yet, because it is loading its
//! data or still runs standalone. This happens when one server grows into an ensemble (ADR 14).
//!
//! An empty member probes the client port of each other voter with `srvr`, in the background. Its
//! core elects no empty leader until the voter has voted, or the probe has found no data.

use std::num::NonZeroU32;
use std::pin::pin;
use std::slice;
use std::sync::Arc;
use std::time::Duration;

use futures::future::select;
use tokio::net::TcpListener;
use tokio::time::{sleep, timeout};
use tracing::warn;
use zk_proto::quorum::Address;
use zk_proto::{ServerId, Zxid};
use zk_survey::{ServerMode, ServerStatus, SurveyResult, UnknownReason, send_word};
use zk_tls::TlsContext;

use super::{FromPeer, PeerContext, socket};
use crate::config::{Config, ListenAddress};
use crate::context::ServerContext;
use crate::monitoring::probe::secure_stream;

/// The time limit for looking up the own host. A slower look-up only makes the election port open
/// later.
const BIND_TIMEOUT: Duration = Duration::from_secs(2);
/// The time limit for DNS and TCP. It allows two lost packets of TCP.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(4);
/// The time limit for TLS and the answer. A proxy without a server closes the connection earlier.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(30);
/// A probe that lasts longer than this is logged.
const WARNING_DELAY: Duration = Duration::from_secs(5);
const RETRY_DELAY: Duration = Duration::from_secs(1);
/// A busy server closes some connections without an answer. A proxy without a server closes all.
const FAILED_ATTEMPTS_MAX: u32 = 3;

/// Opens the election port for the time in which this server loads its data. Returns `None` on a
/// failure, which the server reports when it opens the port to vote.
pub(crate) async fn occupy_election_port(config: &Config) -> Option<Vec<TcpListener>> {
    let membership = config.membership.as_ref()?;
    let own = membership
        .ensemble
        .servers()
        .get(&membership.id)?
        .addresses();
    let addresses: Vec<_> = own
        .iter()
        .map(|address| address.election_address())
        .collect();
    let bound = socket::bind(
        &addresses,
        config.quorum.listens_on_all,
        Some(NonZeroU32::MIN),
    );
    timeout(BIND_TIMEOUT, bound).await.ok()?.ok()
}

impl PeerContext {
    /// Probes these voters in the background, until this server serves clients under a leader. A
    /// voter whose `server.N` line has no client port is expected on the ports of this server.
    pub(crate) fn probe_voters(self: &Arc<Self>, server: &ServerContext, voters: &[ServerId]) {
        if voters.is_empty() {
            return;
        }
        let own = &server.config.client_port;
        let secure = own
            .secure
            .as_ref()
            .filter(|_| own.address == ListenAddress::Nowhere);
        // The start has loaded these stores a moment ago.
        let tls = secure.and_then(|_| TlsContext::load(own.tls.for_accepting()).ok());
        let tls = tls.map(Arc::new);
        let default_port = secure.map_or(own.port, |secure| secure.port);
        let ensemble = self.members().active().clone();
        for (id, line) in ensemble
            .participants()
            .filter(|(id, _)| voters.contains(id))
        {
            let in_line = line.reachable_client_address();
            let probe = VoterProbe {
                peers: Arc::clone(self),
                id,
                address: in_line.unwrap_or_else(|| line.address_with_port(default_port)),
                tls: tls.clone(),
            };
            let mut status = server.status.subscribe();
            self.spawn(async move {
                let joined = status.wait_for(|status| status.is_serving && status.leader.is_some());
                select(pin!(joined), pin!(probe.run())).await;
            });
        }
    }
}

/// The search for a standalone server with data on the client port of one voter.
struct VoterProbe {
    peers: Arc<PeerContext>,
    id: ServerId,
    address: Address,
    tls: Option<Arc<TlsContext>>,
}

impl VoterProbe {
    async fn run(&self) {
        let id = self.id;
        let mut search = pin!(find_data(|| self.send_srvr()));
        let has_data = match timeout(WARNING_DELAY, &mut search).await {
            Ok(has_data) => has_data,
            Err(_) => {
                warn!(
                    address = %self.address,
                    "server {id} accepts connections but does not answer; it may have data, so \
                     this empty server elects no empty leader: make server {id} answer, or close \
                     its client port if it has no data"
                );
                search.await
            }
        };
        if has_data {
            warn!(
                "server {id} runs standalone and has data, so this empty server waits for it: \
                 restart server {id} with the server.N lines of the ensemble"
            );
        } else {
            // The loop may have ended.
            _ = self.peers.to_loop.send(FromPeer::NoDataFound(id)).await;
        }
    }

    async fn send_srvr(&self) -> ProbeOutcome {
        let addresses = slice::from_ref(&self.address);
        // The limit of `dial` does not cover DNS.
        let dial = socket::dial(&self.peers.resolver, addresses, Duration::MAX, false);
        match timeout(CONNECT_TIMEOUT, dial).await {
            Ok(Ok((stream, host))) => {
                let securing = secure_stream(stream, &host, self.tls.as_deref());
                classify_answer(send_word(securing, "srvr", ANSWER_TIMEOUT).await)
            }
            Ok(Err(_)) => ProbeOutcome::ConnectFailed,
            Err(_) => ProbeOutcome::ConnectTimedOut,
        }
    }
}

/// The result of one attempt of a probe.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum ProbeOutcome {
    StandaloneWithData,
    /// Any other answer, including a refusal of the word or of the TLS handshake.
    OtherAnswer,
    AnswerTimedOut,
    ClosedWithoutAnswer,
    ConnectTimedOut,
    /// The host refuses the connection, or its name does not resolve.
    ConnectFailed,
}

/// Repeats `attempt` until it is clear whether to count the voter as a standalone server with data.
async fn find_data<F: Future<Output = ProbeOutcome>>(mut attempt: impl FnMut() -> F) -> bool {
    let mut has_accepted = false;
    let mut failures = 0;
    loop {
        match attempt().await {
            ProbeOutcome::StandaloneWithData => return true,
            ProbeOutcome::OtherAnswer => return false,
            // A new ensemble must be able to start without a minority of its voters.
            ProbeOutcome::ConnectFailed | ProbeOutcome::ConnectTimedOut if !has_accepted => {
                return false;
            }
            // The listen backlog of a frozen server fills up, and its host then drops connections.
            ProbeOutcome::AnswerTimedOut | ProbeOutcome::ConnectTimedOut => {}
            ProbeOutcome::ClosedWithoutAnswer | ProbeOutcome::ConnectFailed => failures += 1,
        }
        if failures == FAILED_ATTEMPTS_MAX {
            return false;
        }
        has_accepted = true;
        sleep(RETRY_DELAY).await;
    }
}

fn classify_answer(answer: SurveyResult<String>) -> ProbeOutcome {
    let has_data =
        |status: ServerStatus| status.mode == ServerMode::Standalone && status.zxid != Zxid::ZERO;
    match answer {
        Ok(text) if ServerStatus::parse(&text).is_ok_and(has_data) => {
            ProbeOutcome::StandaloneWithData
        }
        Ok(text) if text.is_empty() => ProbeOutcome::ClosedWithoutAnswer,
        Err(UnknownReason::Unreachable(_)) => ProbeOutcome::ClosedWithoutAnswer,
        Err(UnknownReason::Timeout(_)) => ProbeOutcome::AnswerTimedOut,
        Ok(_) | Err(_) => ProbeOutcome::OtherAnswer,
    }
}

#[cfg(test)]
mod tests {
    use std::future::ready;

    use super::ProbeOutcome::*;
    use super::*;

    /// Whether a probe continues after these outcomes, so that it finds the data.
    async fn continues_after(outcomes: &[ProbeOutcome]) -> bool {
        let mut outcomes = outcomes.iter().copied();
        find_data(|| ready(outcomes.next().unwrap_or(StandaloneWithData))).await
    }

    #[tokio::test(start_paused = true)]
    async fn a_probe_continues_while_a_server_is_frozen_or_busy() {
        assert!(continues_after(&[[AnswerTimedOut; 50], [ConnectTimedOut; 50]].concat()).await);
        assert!(continues_after(&[ClosedWithoutAnswer; 2]).await);
    }

    #[tokio::test(start_paused = true)]
    async fn a_probe_ends_if_no_standalone_server_runs() {
        for outcomes in [
            &[OtherAnswer][..],
            &[ConnectFailed],
            &[ConnectTimedOut],
            &[ClosedWithoutAnswer; 3],
            &[AnswerTimedOut, ConnectFailed, ConnectFailed, ConnectFailed],
        ] {
            assert!(!continues_after(outcomes).await, "{outcomes:?}");
        }
    }

    #[test]
    fn a_refusal_is_an_answer_and_silence_is_not() {
        for (answer, outcome) in [
            (Ok("Zxid: 0x1\nMode: standalone"), StandaloneWithData),
            (Ok("Zxid: 0x0\nMode: standalone"), OtherAnswer),
            (Ok("Zxid: 0x1\nMode: follower"), OtherAnswer),
            (Ok(""), ClosedWithoutAnswer),
            (Err(UnknownReason::NotServing), OtherAnswer),
            (
                Err(UnknownReason::NotInWhitelist("srvr".into())),
                OtherAnswer,
            ),
            (Err(UnknownReason::TlsFailed("alert".into())), OtherAnswer),
            (Err(UnknownReason::Timeout(ANSWER_TIMEOUT)), AnswerTimedOut),
        ] {
            assert_eq!(classify_answer(answer.map(str::to_owned)), outcome);
        }
    }
}
