//! The leader's side of a handover. [`handover`](super::handover) has the operator's side.
//!
//! One fenced transaction accepts the request, and moves the successor directly behind the leader.
//! Only then does the leader's work get the signal to stop. So the successor leads next, whether
//! the leader then releases its guard, drops it or crashes.

use std::time::Duration;

use tracing::info;
use zk_client::Handle;
use zk_proto::path::parent_of;

use super::control::{ControlDirectory, encode_record};
use super::succession::{CandidateState, SuccessionOrder};
use crate::error::{Result, is_applied};
use crate::guard::term::Term;
use crate::layout::{HandoverAcceptance, HandoverRecord, StoredHandover, read_handovers};
use crate::support::attempts::{Attempt, repeat};
use crate::support::clock::{from_unix_ms, try_read_ensemble_clock, wall_clock_now};

/// Answers the requests for the end of one term.
pub(crate) struct HandoverListener<'a> {
    /// Retries its requests until they are answered.
    pub(crate) zk: &'a Handle,
    /// The election or the lease.
    pub(crate) path: &'a str,
    pub(crate) directory: ControlDirectory,
    pub(crate) term: &'a Term,
    pub(crate) grace: Duration,
}

impl HandoverListener<'_> {
    pub(crate) async fn has_request(&self) -> Result<bool> {
        Ok(!self.read_requests().await?.is_empty())
    }

    /// Accepts a request, and returns the key of the successor. Deletes the requests that it cannot
    /// fulfil. The caller then asks the holder to stop.
    pub(crate) async fn answer_requests(&self) -> Result<Option<String>> {
        if !self.has_request().await? {
            return Ok(None);
        }
        // A holder that hangs, or that never waits for the signal, must not accept.
        self.term.first_part().wait_for_listener().await;
        let successor = repeat(self.zk, || self.try_answer()).await?;
        if let Some(successor) = &successor {
            info!(path = self.path, ?successor, "stepping down on request");
        }
        Ok(successor)
    }

    async fn try_answer(&self) -> Result<Attempt<Option<String>>> {
        let requests = self.read_requests().await?;
        // The reply to an earlier acceptance was lost.
        if let Some(accepted) = requests
            .iter()
            .find_map(|request| request.record.accepted.as_ref())
        {
            return Ok(Attempt::Done(Some(accepted.successor.clone())));
        }
        let Some(request) = requests.first() else {
            return Ok(Attempt::Done(None));
        };

        let succession = SuccessionOrder::read(self.zk, self.path).await?;
        let zk = self.zk.with_markers_down_to(parent_of(self.path));
        let time = try_read_ensemble_clock(&zk)
            .await?
            .unwrap_or_else(wall_clock_now);
        let age = time.duration_since(from_unix_ms(request.created_ms));
        let is_in_time = age.unwrap_or_default() <= request.record.timeout;
        let leader = succession.leader.as_ref();
        let leads = leader.is_some_and(|leader| leader.participant.token == self.term.token());
        match succession.find_successor(request.record.to.as_deref()) {
            Ok(successor) if leads && is_in_time => {
                if self.accept(request, &succession, successor).await? {
                    return Ok(Attempt::Done(Some(successor.key.clone())));
                }
            }
            // The operator then checks again, and reports the reason.
            _ => _ = is_applied(self.zk.delete(&request.path).version(0).await)?,
        }
        Ok(Attempt::Conflict)
    }

    /// Returns `false` if a znode has changed since it was read.
    async fn accept(
        &self,
        request: &StoredHandover,
        succession: &SuccessionOrder,
        successor: &CandidateState,
    ) -> Result<bool> {
        let acceptance = HandoverAcceptance {
            successor: successor.key.clone(),
            grace: self.grace,
        };
        let record = HandoverRecord {
            accepted: Some(acceptance),
            ..request.record.clone()
        };
        let answer = self.zk.set(&request.path, encode_record(&record)?);
        let txn = self.term.fence(self.zk.txn()).op(answer.version(0));
        is_applied(succession.add_succession(self.zk, txn, successor).await)
    }

    async fn read_requests(&self) -> Result<Vec<StoredHandover>> {
        let mut requests = read_handovers(self.zk, &self.directory.path).await?;
        requests.retain(|request| request.record.leader_token == self.term.token());
        Ok(requests)
    }
}
