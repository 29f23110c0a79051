//! The operator's side of a handover. [`step_down`](super::step_down) has the leader's side.
//!
//! ```text
//!  check ─► create the request ─► wake the leader ─► wait
//!    ▲                                                │
//!    └─ withdrawn ◄─ delete it at version 0 ◄─────────┘
//!                     └─► refused, so it is accepted: wait for the successor
//! ```
//!
//! The leader accepts a request with a write at version 0. So either the acceptance or the
//! withdrawal succeeds, and a withdrawn request has no later effect. The leader also refuses a
//! request after its timeout, because a killed operator cannot withdraw it.

use std::time::Duration;

use tokio::time::{Instant, timeout_at};
use zk_client::{CodecError, ErrorKind, Handle, OwnedNode, SessionRef};
use zk_proto::path::split;

use super::succession::{CandidateState, SuccessionOrder};
use super::{HandoverError, LeaderView};
use crate::error::{Error, Result, is_applied};
use crate::fencing_token::FencingToken;
use crate::layout::{HANDOVER_LABEL, HandoverAcceptance, HandoverRecord};
use crate::lock::Participant;
use crate::support::arguments::{DURATION_MAX, check_duration, check_path};
use crate::support::attempts::{Attempt, RetryExt, in_session, repeat};
use crate::support::clock::now;

/// One call of [`LeaderView::hand_over`].
pub(super) struct HandoverCall<'a> {
    pub(super) zk: Handle,
    pub(super) path: &'a str,
    pub(super) to: Option<&'a str>,
    pub(super) timeout: Duration,
}

impl HandoverCall<'_> {
    pub(super) async fn run(&self) -> Result<Participant> {
        check_path(self.path)?;
        check_duration("timeout", self.timeout.min(DURATION_MAX))?;
        let deadline = now() + self.timeout.min(DURATION_MAX);
        let mut first_token = None;
        let mut retry = self.zk.retry();
        loop {
            let read = in_session(&self.zk, |session| self.read_succession(session));
            let read = timeout_at(deadline, read).await;
            let (session, succession) = read.map_err(|_| Error::NotConnected)??;
            let leader = succession.leader.as_ref();
            let leader = leader.ok_or(HandoverError::NoLeader)?;
            let token = leader.participant.token;
            let first_token = *first_token.get_or_insert(token);
            let is_done = match self.to {
                Some(id) => leader.participant.id == id,
                None => token != first_token,
            };
            if is_done {
                return Ok(Participant {
                    rank: None,
                    ..leader.participant.clone()
                });
            }
            let id = leader.id_text();
            if leader.kind.is_none() {
                return Err(HandoverError::CannotStepDown { id }.into());
            }
            succession.find_successor(self.to)?;

            let answer = self.send_request(&session, &succession, leader, deadline);
            if let Some((_request, acceptance)) = answer.await? {
                let successor = self.wait_for_successor(leader, &acceptance).await;
                return successor.map_err(Error::after_write);
            }
            let resumed = timeout_at(deadline, retry.back_off()).await;
            if resumed.is_err() || deadline <= now() {
                return Err(HandoverError::TimedOut { id }.into());
            }
        }
    }

    async fn read_succession(&self, session: SessionRef) -> Result<(SessionRef, SuccessionOrder)> {
        session.sync(self.path).await?;
        let succession = SuccessionOrder::read(&session, self.path).await?;
        Ok((session, succession))
    }

    /// Returns `None` if the request is withdrawn. An accepted request must stay, because the
    /// leader reads it after a lost reply.
    async fn send_request(
        &self,
        session: &SessionRef,
        succession: &SuccessionOrder,
        leader: &CandidateState,
        deadline: Instant,
    ) -> Result<Option<(OwnedNode, HandoverAcceptance)>> {
        let record = HandoverRecord {
            leader_token: leader.participant.token,
            to: self.to.map(str::to_owned),
            timeout: deadline.saturating_duration_since(now()),
            accepted: None,
        };
        let directory = succession.control_directory(self.path)?;
        let request = directory.create_record(session, HANDOVER_LABEL, &record);
        let request = request.await?;

        let wait = async {
            // A leader watches only its own znode. The holder of a lease watches the requests.
            let is_awake = succession.is_lease || wake_leader(session, leader).await?;
            if is_awake {
                tokio::select! {
                    biased;
                    answered = wait_for_answer(&request) => answered?,
                    changed = self.wait_for_other_leader(record.leader_token) => drop(changed?),
                }
            }
            Result::<()>::Ok(())
        };
        let waited = timeout_at(deadline, wait).await;
        let answer = repeat(session, || try_withdraw(&request)).await;
        match answer.map_err(Error::after_write)? {
            Some(acceptance) => Ok(Some((request, acceptance))),
            None => waited.unwrap_or(Ok(())).map(|()| None),
        }
    }

    async fn wait_for_successor(
        &self,
        leader: &CandidateState,
        acceptance: &HandoverAcceptance,
    ) -> Result<Participant> {
        let limit = acceptance.grace.saturating_add(self.timeout);
        let wait = self.wait_for_other_leader(leader.participant.token);
        let Ok(successor) = tokio::time::timeout(limit, wait).await else {
            let id = leader.id_text();
            return Err(HandoverError::Unfinished { id }.into());
        };
        let successor = successor?;
        // The new leader of an election may already have proclaimed another id.
        let name = split(&successor.path).map(|(_, name)| name);
        let key = &*acceptance.successor;
        if self.to.is_none() || name == Some(key) || successor.id == key {
            return Ok(successor);
        }
        let id = String::from_utf8_lossy(&successor.id).into_owned();
        Err(HandoverError::OtherLeader { id }.into())
    }

    async fn wait_for_other_leader(&self, token: FencingToken) -> Result<Participant> {
        let mut leaders = LeaderView::new(&self.zk, self.path).leaders();
        loop {
            let leader = leaders.next().await.ok_or(Error::Stopped)??;
            if let Some(leader) = leader.filter(|leader| leader.token != token) {
                return Ok(leader);
            }
        }
    }
}

/// Returns `false` if the leader's znode has changed since it was read.
async fn wake_leader(session: &SessionRef, leader: &CandidateState) -> Result<bool> {
    let write = || async {
        let txn = leader.add_write(session, session.txn());
        is_applied(txn.await).map(Attempt::Done)
    };
    repeat(session, write).await
}

/// Waits until the leader has accepted or deleted the request.
async fn wait_for_answer(request: &OwnedNode) -> Result<()> {
    let (stat, watch) = request.session().exists(request.path()).watched().await?;
    if stat.is_some_and(|stat| stat.version == 0) {
        watch.await?;
    }
    Ok(())
}

/// Returns the acceptance if the leader was faster. A leader deletes only a request that it
/// refuses, so a missing request of a live session was never accepted.
async fn try_withdraw(request: &OwnedNode) -> Result<Attempt<Option<HandoverAcceptance>>> {
    let zk = request.session().until_answered();
    match zk.delete(request.path()).version(0).await {
        Err(error) if error.kind() == ErrorKind::BadVersion => {}
        Err(error) if error.kind() != ErrorKind::NoNode => return Err(error.into()),
        _ => return Ok(Attempt::Done(None)),
    }
    let node = zk.get(request.path()).await?;
    let record: HandoverRecord = serde_json::from_slice(&node.data).map_err(CodecError::new)?;
    Ok(Attempt::Done(record.accepted))
}
