//! A client that tries to get a lease, or waits for it.
//!
//! A lease has no queue, so a taker that has died delays nobody unless it has the best rank. Each
//! waiting taker has a record with its id and its rank. It publishes no new rank while the lease is
//! free, so all takers soon agree on the best one.

use std::time::Duration;

use futures::future::OptionFuture;
use tokio::time::{Instant, sleep, timeout};
use zk_client::{ErrorKind, Handle, OneShot, SessionRef};

use super::TimeLease;
use super::outage::OutageClock;
use super::writer::{LeaseAttempt, LeaseWriter, WriteScope, WrittenRecord};
use crate::election::control::ControlDirectory;
use crate::election::rank::{CandidateEligibility, PublishedRank};
use crate::election::succession::{CandidateState, find_best};
use crate::error::Result;
use crate::layout::{LEASE_HOLDER, child_path, control_directory_of_lease, read_ranks};
use crate::lock::lock_queue::wait_for_removal;
use crate::support::attempts::RetryExt;
use crate::support::clock::now;

/// The longest time between two attempts of a waiting taker.
const ATTEMPT_INTERVAL: Duration = Duration::from_secs(1);

#[derive(Debug)]
pub(super) struct LeaseTaker {
    lease: TimeLease,
    directories: Vec<String>,
    /// The id of the call of `run`.
    run: Option<String>,
    scope: WriteScope,
    clock: OutageClock,
    /// When a server has last answered a sync, or when the taker has begun to wait.
    answered_at: Instant,
    /// The time since then in which the taker has only waited.
    idle_time: Duration,
    record: Option<PublishedRank>,
    /// Whether the last attempt has found a free lease.
    was_free: bool,
    /// Reports a release or a handover before the next attempt is due.
    change: Option<OneShot>,
}

impl LeaseTaker {
    pub(super) fn new(lease: &TimeLease, run: Option<String>) -> Result<Self> {
        Ok(Self {
            directories: lease.checked_directories()?,
            lease: lease.clone(),
            run,
            scope: WriteScope::Any,
            clock: OutageClock::new(lease.duration),
            answered_at: now(),
            idle_time: Duration::ZERO,
            record: None,
            was_free: false,
            change: None,
        })
    }

    /// Makes one attempt, and leaves no record of this taker.
    pub(super) async fn try_take(&mut self) -> Result<Option<WrittenRecord>> {
        loop {
            let session = self.lease.zk.until_answered().live_session().await?;
            match self.try_take_in(&session).await {
                Err(_) if session.end().is_some() => {}
                taken => return taken,
            }
        }
    }

    async fn try_take_in(&mut self, session: &SessionRef) -> Result<Option<WrittenRecord>> {
        match self.sync_and_attempt(session).await? {
            LeaseAttempt::Written(record) => Ok(Some(record)),
            LeaseAttempt::Reserved => Ok(None),
            LeaseAttempt::Free => {
                let rank = self.lease.eligibility.get().rank();
                let takers = read_takers(session, &self.lease.path).await?;
                let best = find_best(&takers).and_then(|best| best.participant.rank);
                match best < rank {
                    true => self.take_free(session).await,
                    false => Ok(None),
                }
            }
        }
    }

    /// Waits until this client has a lease. Fails only after an error that is not temporary.
    pub(super) async fn take(&mut self) -> Result<WrittenRecord> {
        self.restart_silence();
        let taken = self.wait_for_lease().await;
        self.stop_waiting();
        taken
    }

    /// Deletes the record of this taker, so that no other taker waits for it.
    pub(super) fn stop_waiting(&mut self) {
        self.record = None;
        self.change = None;
        self.was_free = false;
    }

    fn restart_silence(&mut self) {
        self.answered_at = now();
        self.idle_time = Duration::ZERO;
    }

    async fn wait_for_lease(&mut self) -> Result<WrittenRecord> {
        let zk = self.lease.zk.until_answered();
        loop {
            if !self.lease.eligibility.is_eligible() {
                self.stop_waiting();
                self.lease.eligibility.wait_until_eligible(&zk).await?;
                self.restart_silence();
            }
            let session = zk.live_session().await?;
            match self.attempt_and_wait(&session).await {
                Ok(Some(record)) => return Ok(record),
                Ok(None) => {}
                Err(_) if session.end().is_some() => {}
                // Another client has deleted the record of this taker.
                Err(error) if error.kind() == Some(&ErrorKind::NoNode) && self.record.is_some() => {
                    self.record = None;
                }
                Err(error) if error.is_transient() => sleep(ATTEMPT_INTERVAL).await,
                Err(error) => return Err(error),
            }
        }
    }

    /// Makes one attempt. If it fails, this waits until the next one is due.
    async fn attempt_and_wait(&mut self, session: &SessionRef) -> Result<Option<WrittenRecord>> {
        let is_free = match self.sync_and_attempt(session).await? {
            LeaseAttempt::Written(record) => return Ok(Some(record)),
            LeaseAttempt::Free => true,
            LeaseAttempt::Reserved => false,
        };
        self.publish(session, is_free).await?;
        if !is_free {
            self.wait_while_reserved(session).await?;
            return Ok(None);
        }

        let takers = read_takers(session, &self.lease.path).await?;
        let own_path = self.record.as_ref().map(|record| record.node().path());
        let is_own = |taker: &CandidateState| Some(&*taker.participant.path) == own_path;
        let better = match find_best(&takers) {
            _ if !takers
                .iter()
                .any(|taker| is_own(taker) && taker.participant.rank.is_some()) =>
            {
                // The record is deleted, or is from before the first rank.
                self.record = None;
                return Ok(None);
            }
            best => best.filter(|best| !is_own(best)),
        };
        let Some(better) = better else {
            let taken = self.take_free(session).await?;
            if taken.is_none() {
                self.wait_while_reserved(session).await?;
            }
            return Ok(taken);
        };
        let removal = wait_for_removal(session, &better.participant.path);
        self.idle_time += wait_for_next_attempt(removal).await?;
        Ok(None)
    }

    /// Renews this client's lease. A client without a rank also takes a free one.
    async fn sync_and_attempt(&mut self, session: &SessionRef) -> Result<LeaseAttempt> {
        session.sync(&self.lease.path).await?;
        // A server keeps its connections for a while without a quorum. Only the sync then waits.
        let silence = self.answered_at..now();
        self.clock.on_silence(silence, self.idle_time);
        self.restart_silence();
        if let Some(outage) = session.last_outage() {
            self.clock.on_silence(outage, Duration::ZERO);
        }

        let may_take_free = self.lease.eligibility.get() == CandidateEligibility::Unranked;
        let attempt = self.attempt(session, may_take_free).await?;
        if self.run.is_some() {
            self.scope = WriteScope::NotRunning;
        }
        Ok(attempt)
    }

    async fn take_free(&self, session: &SessionRef) -> Result<Option<WrittenRecord>> {
        let is_eligible = self.lease.eligibility.is_eligible();
        Ok(match self.attempt(session, is_eligible).await? {
            LeaseAttempt::Written(record) => Some(record),
            LeaseAttempt::Free | LeaseAttempt::Reserved => None,
        })
    }

    async fn attempt(&self, session: &SessionRef, may_take_free: bool) -> Result<LeaseAttempt> {
        let writer = LeaseWriter {
            lease: &self.lease,
            run: self.run.as_deref(),
            scope: self.scope,
        };
        let clock = self.clock.time();
        let attempt = writer.acquire_any(session, &self.directories, clock, may_take_free);
        Box::pin(attempt).await
    }

    /// Makes sure that this taker has a record. The first attempt on a free lease is the last one
    /// that changes the rank in it.
    async fn publish(&mut self, session: &SessionRef, is_free: bool) -> Result<()> {
        let was_free = std::mem::replace(&mut self.was_free, is_free);
        match &mut self.record {
            Some(record) if record.node().session().id() == session.id() => {
                if !(was_free && is_free) {
                    record.update().await?;
                }
            }
            record => {
                let TimeLease { path, id, .. } = &self.lease;
                let directory = ControlDirectory::of_lease(path);
                let create =
                    PublishedRank::create(session, &directory, id, &self.lease.eligibility);
                *record = Some(create.await?);
            }
        }
        Ok(())
    }

    /// Waits for the next attempt, and publishes the rank meanwhile.
    async fn wait_while_reserved(&mut self, session: &SessionRef) -> Result<()> {
        if self.change.is_none() && self.lease.options.count.is_none() {
            let path = child_path(&self.lease.path, LEASE_HOLDER);
            self.change = Some(session.exists(path).watched().await?.1);
        }
        let eligibility = &self.lease.eligibility;
        let record = self.record.as_mut().filter(|_| !self.was_free);
        let wait = async {
            tokio::select! {
                biased;
                () = eligibility.wait_until_ineligible() => {}
                Some(_) = OptionFuture::from(self.change.as_mut()) => self.change = None,
                Some(Err(error)) = OptionFuture::from(record.map(PublishedRank::keep_updated)) => {
                    return Err(error);
                }
            }
            Ok(())
        };
        self.idle_time += wait_for_next_attempt(wait).await?;
        Ok(())
    }
}

/// Waits for `event`, but at most for the interval. Returns the planned part of that time.
async fn wait_for_next_attempt(event: impl Future<Output = Result<()>>) -> Result<Duration> {
    let started_at = now();
    timeout(ATTEMPT_INTERVAL, event).await.unwrap_or(Ok(()))?;
    Ok(ATTEMPT_INTERVAL.min(now() - started_at))
}

/// Returns the waiting takers, the oldest first.
pub(super) async fn read_takers(zk: &Handle, path: &str) -> Result<Vec<CandidateState>> {
    let records = read_ranks(zk, &control_directory_of_lease(path)).await?;
    Ok(records.into_iter().map(CandidateState::of_taker).collect())
}
