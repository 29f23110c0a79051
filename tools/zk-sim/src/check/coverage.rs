//! States that simulations reach sometimes. A check finds nothing if its situation never occurs.
//! Therefore the simulator counts how often simulations reach each state.

use std::fmt;

use clap::ValueEnum;

/// A state that simulations reach sometimes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
#[expect(missing_docs, reason = "each name describes its state")]
pub enum CoveragePoint {
    TransactionCommitted,
    WriteRefused,
    WriteTooLong,
    /// A closed session had too many ephemerals to list them in its transaction.
    EphemeralsTooLong,
    ReadAnswered,
    /// A server answered a read while a long transaction was only partly prepared or applied.
    ReadDuringLongTxn,
    /// A server applied a transaction while a read was only partly served.
    TxnDuringLongRead,
    /// A server applied a transaction while it registered the watches of a client.
    TxnDuringSetWatches,
    /// A server waited until a client's replies were written.
    OutputAwaited,
    WatchFired,
    WatchCaughtUp,
    SessionResumed,
    SessionExpired,
    /// The leader ended a session soon after its client had closed the connection.
    SessionDisconnected,
    /// A session expired after its client had moved to another server.
    SessionMovedAndExpired,
    WriteOfMovedSessionRefused,
    SessionLocal,
    SessionUpgraded,
    SessionReadOnly,
    /// A server without a leader returned data that was logged but not committed.
    ReadOfUncommitted,
    EpochBegun,
    EpochRolledOver,
    LeaderLostQuorum,
    /// A server left its role early, because a quorum missed the leader's heartbeats.
    LeaderAbandoned,
    /// A server answered a write of an earlier epoch.
    WriteOutlastedEpoch,
    /// A server closed its connections because of a snapshot.
    SnapshotClosedClients,
    /// A server disconnected clients because confirmations were missing.
    DeadlineReached,
    LeaderFoundFollowerAhead,
    /// A follower had promised a newer epoch to a candidate that never led.
    FollowedWithoutVote,
    LeaderLostSupport,
    Diff,
    DiffFromLog,
    DiffNotInLog,
    Trunc,
    /// TRUNC removed applied transactions, so the learner loaded its tree again.
    TruncWithReload,
    /// A learner was truncated, and then received transactions from the leader's log.
    TruncFromLog,
    TruncWithNewerSnapshot,
    Snap,
    SnapCutOff,
    /// A server started from a snapshot that a leader had sent.
    RestartAfterSnap,
    SnapshotWritten,
    LogTorn,
    SnapshotUnreadable,
    DiskFailed,
    /// A server started with all its transactions, although a file was corrupt.
    CorruptionTolerated,
    CorruptionQuarantined,
    /// The power failed during a call of the file system, before a server had its data again.
    RepairInterrupted,
    RestoreInterrupted,
    MinorityLostDisks,
    /// The operator changed `zoo.cfg`, the files beside it, or `myid`.
    WrongConfig,
    /// A server refused its configuration, and the operator corrected it.
    ConfigCorrected,
    /// A member refused its data, and the operator moved it away.
    DataMovedAway,
    /// The operator changed data files, and the remaining ones proved any loss.
    EvidentLoss,
    /// The operator changed data files without a trace, after a quorum had got further.
    SilentLoss,
    /// Servers got files that no protocol survives.
    ArbitraryFiles,
    /// A server started without data, although `db.autocreate` is false.
    UnexpectedlyEmpty,
    MajorityLostDisks,
    /// A majority got old copies of its volumes, and acknowledged other writes.
    MajorityRestoredCopies,
    StoppedOnWrongVolume,
    StoppedWithoutIntactQuorum,
    /// A server stopped because a quorum served in an epoch that was older than its data.
    StoppedWithHigherEpoch,
    /// A restore point from before a leader's snapshot was restored.
    RestoredFromCopy,
    /// A leader lacked acknowledged writes. A learner quarantined them and raised the alert.
    WritesQuarantined,
    /// As `WritesQuarantined`, but the learner had no proof of the loss. It only lists the copy.
    WritesQuarantinedWithoutAlert,
    GrownFromOneServer,
    ServerShutDown,
    /// Writes waited for the disk or the quorum, because the memory was short.
    Backpressure,
    /// A server had resident memory that no estimate explains.
    Fragmentation,
    /// A leader sent a snapshot step by step.
    SlowTransfer,
    /// Writes waited for a snapshot, because the memory was short.
    SnapshotAwaited,
    TransferAbandoned,
    TreeFull,
    /// A standalone server read its state back from disk.
    StandaloneStarted,
    /// A quorum served all clients while the other servers were down.
    ServedByQuorumOnly,
    Reconfigured,
    ReconfigRefused,
    VoterJoined,
    VoterLeft,
    LeaderLeft,
    /// A server looked for a leader while it knew of a proposed membership.
    ElectionDuringReconfig,
    RestartDuringReconfig,
    /// An application held a lock, a permit or the leadership.
    RecipeHeld,
    /// An application lost a lock, a permit or the leadership before it released it.
    RecipeLost,
    /// A recipe created the znode that it keeps alive again, after a deletion.
    RecipeNodeRecreated,
    RecipeMirrored,
    /// A mirror showed changes that are newer than the zxid that it reported.
    RecipeMirrorAhead,
    RecipeValueUpdated,
    RecipeBarrierPassed,
    /// A member left a double barrier together with the other members.
    RecipeRoundEnded,
    RecipeItemRemoved,
    RecipeItemRedelivered,
    RecipeItemInOrder,
    RecipeRunBegun,
    RecipeRunRepeated,
    /// A schedule went back to the present, after the servers' clock had been far ahead.
    RecipeClockCorrected,
    RecipeJobDone,
    RecipeJobRetried,
    /// A worker recorded the failure of an attempt that had left no result.
    RecipeJobRetriedAfterCrash,
    RecipeJobSnoozed,
    /// A worker that shut down made a running job ready again.
    RecipeJobInterrupted,
    RecipeJobDead,
    RecipeDeadLetterRetried,
    /// An operator retried a delayed job before its time.
    RecipeDelayedJobRetried,
    /// An operator deleted a delayed or dead job.
    RecipeJobDeleted,
    RecipeReadyJobPurged,
    /// A worker deleted a dead letter because of `max_dead_letters`.
    RecipeDeadLetterTrimmed,
    /// A worker claimed a job before it had noticed a pause.
    RecipeJobClaimedInPause,
    RecipeUndecodableJobClaimed,
    RecipeIdAllocated,
    RecipeValueFollowed,
    RecipeStagedValueUsed,
    RecipeValueConfirmed,
    RecipeMembersShown,
    RecipeAgentLeft,
    RecipeWorkAssigned,
    RecipeTaskContinued,
    RecipeHandedOver,
    RecipeLeaderStalled,
    RecipeChangeCommitted,
    RecipeChangeAborted,
}

impl CoveragePoint {
    /// Whether only simulations with applications can reach this state.
    fn needs_recipes(self) -> bool {
        self as usize >= Self::RecipeHeld as usize
    }
}

/// The number of states that are about recipes.
const RECIPE_POINT_COUNT: usize =
    CoveragePoint::RecipeChangeAborted as usize - CoveragePoint::RecipeHeld as usize + 1;

/// How often each state was reached, and in how many simulations.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Coverage(Vec<HitCount>);

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
struct HitCount {
    times: u64,
    simulations: u64,
}

impl Default for Coverage {
    fn default() -> Self {
        Self(vec![
            HitCount::default();
            CoveragePoint::value_variants().len()
        ])
    }
}

impl Coverage {
    /// Counts that the simulation has reached this state once more.
    pub(crate) fn record_hit(&mut self, state: CoveragePoint) {
        let reached = self.0.get_mut(state as usize);
        let reached = reached.expect("there is one for each state");
        reached.times += 1;
        reached.simulations = 1;
    }

    /// The states that no simulation has reached: those about recipes if `of_recipes`, otherwise
    /// all others.
    #[must_use]
    pub fn unreached_points(&self, of_recipes: bool) -> Vec<CoveragePoint> {
        let states = self
            .hit_counts()
            .filter(|(_, reached)| reached.simulations == 0);
        let states = states.map(|(state, _)| state);
        states
            .filter(|state| state.needs_recipes() == of_recipes)
            .collect()
    }

    fn hit_counts(&self) -> impl Iterator<Item = (CoveragePoint, HitCount)> {
        let all = CoveragePoint::value_variants().iter();
        all.copied().zip(self.0.iter().copied())
    }

    /// Adds the counts of other simulations.
    pub fn add(&mut self, other: &Self) {
        for (sum, reached) in self.0.iter_mut().zip(&other.0) {
            sum.times += reached.times;
            sum.simulations += reached.simulations;
        }
    }
}

impl fmt::Display for Coverage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "{:>12} {:>8}  state", "times", "seeds")?;
        let of_recipes = self.unreached_points(true).len() < RECIPE_POINT_COUNT;
        for (state, HitCount { times, simulations }) in self.hit_counts() {
            // Either all simulations have applications or none has. The states of the other kind
            // are left out.
            if times == 0 && state.needs_recipes() != of_recipes {
                continue;
            }
            writeln!(f, "{times:>12} {simulations:>8}  {state:?}")?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_state_counts_as_reached_once_any_simulation_reaches_it() {
        let [mut all, mut one] = [Coverage::default(), Coverage::default()];
        for &state in CoveragePoint::value_variants() {
            let never_reached = all.unreached_points(state.needs_recipes());
            assert_eq!(never_reached.first(), Some(&state));
            one.record_hit(state);
            all.add(&one);
        }
        assert_eq!(
            [all.unreached_points(false), all.unreached_points(true)],
            [[], []]
        );
    }
}
