//! Bugs that can be injected into a simulation, to test the checks.
//!
//! Apache ZooKeeper or a library of recipes had each of these bugs, or could have had it. The code
//! of the core, the storage and the recipes stays unchanged. The simulation around it carries out
//! the effects wrongly, or changes data on the way. Every server of the simulation has the bug,
//! from the beginning.

use clap::ValueEnum;

use crate::RecipeWorkload;

/// A bug.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum InjectedBug {
    /// A transaction counts as flushed as soon as the disk begins to write it (ZOOKEEPER-3911,
    /// -3023, -4646).
    AckBeforeFlush,
    /// During synchronization, a learner writes its epoch and sends its acknowledgement before the
    /// history for which they vouch is on disk (ZOOKEEPER-4643, -4785).
    EpochBeforeHistory,
    /// During synchronization, a learner forgets a proposal that arrives without its commit
    /// (ZOOKEEPER-4394).
    ProposalForgotten,
    /// During synchronization, an observer forgets the transactions that arrive (ZOOKEEPER-1551).
    InformForgotten,
    /// A leader synchronizes a learner from a log with a gap (ZOOKEEPER-2099, -2418).
    DiffWithHole,
    /// A snapshot carries the zxid at which its writing ended, not the one at which it began
    /// (ZOOKEEPER-3104).
    SnapshotNamedAhead,
    /// A learner loads the leader's snapshot into memory, but not onto its disk (ZOOKEEPER-3642).
    SnapshotInMemory,
    /// A snapshot is not synced (ZOOKEEPER-2872).
    SnapshotNotSynced,
    /// Transactions that a learner has truncated from its log stay in memory (ZOOKEEPER-2845).
    TruncatedInMemory,
    /// A learner does not truncate its log, and continues as if it had (ZOOKEEPER-3701).
    TruncForgotten,
    /// An epoch counts as promised as soon as the disk begins to write it (ZOOKEEPER-1653, -2307).
    PromiseBeforeFile,
    /// Directories are not synced (ZOOKEEPER-4269).
    NamesNotSynced,
    /// A server receives no more votes after one of its links broke (ZOOKEEPER-3769).
    DeafToVotes,
    /// Some servers start with an outdated membership (ZOOKEEPER-3829).
    OldMembership,
    /// A server starts with the membership in its files, although its history has a newer one.
    FileBeatsHistory,
    /// A server continues after a failure of its log (ZOOKEEPER-2247).
    LogFailureSurvived,
    /// A failed sync counts as done, as after a retry.
    SyncErrorIgnored,
    /// A server compares resent watches with its own zxid, not with the client's
    /// (ZOOKEEPER-1412).
    WatchesRegisteredLate,
    /// A server sends the events of an iteration after the replies.
    EventAfterReply,
    /// A client receives the event for a change of children twice (ZOOKEEPER-4475).
    EventTwice,
    /// A server sends the replies of an iteration in the wrong order (ZOOKEEPER-1863).
    RepliesSwapped,
    /// A reply carries the newest zxid, not the zxid of the state that it shows.
    ZxidOfLater,
    /// Sessions expire by the wall clock (ZOOKEEPER-1366).
    WallClock,
    /// A leader ignores the sessions that its followers report as alive.
    TouchesForgotten,
    /// A leader counts the answers to its pings late, so it pauses the expiry of sessions although
    /// a quorum answers.
    ExpiryPausedTooLong,
    /// A server treats all cluster ids as equal.
    ClusterIdIgnored,
    /// A member votes although it has lost its data.
    CorruptMemberVotes,
    /// A server deletes corrupt files instead of quarantining them.
    CorruptFilesDeleted,
    /// A server deletes committed transactions that its leader lacks.
    CommittedFilesDeleted,
    /// A leader's snapshot deletes the restore points of a member.
    ReplacedFilesDeleted,
    /// An empty member does not look for a standalone server with data.
    StandaloneOverlooked,
    /// A leader answers syncs and handshakes without a quorum's confirmation.
    SyncWithoutQuorum,
    /// A server without a leader shows its clients the end of its log.
    TailShown,
    /// A server drops the events of the transactions that it applied between two leaders.
    ElectionDropsEvents,
    /// A server sends a write to the next leader although the history contains it.
    CommittedWriteRepeated,
    /// A server takes no notice of heartbeats.
    HeartbeatsIgnored,
    /// A follower leaves its leader although the other voters still reach it.
    PreVoteSkipped,
    /// A leader confirms without a quorum, so it keeps its clients when it is replaced.
    ReplacedLeaderKeepsClients,
    /// A server closes its connections when it leaves its role.
    ElectionClosesClients,
    /// A server closes connections without a warning.
    WarningDropped,
    /// A server answers no reads while it accepts no new clients.
    ReadsNeedLeader,
    /// A learner that returns to a leader receives a snapshot.
    RejoinLoadsTree,
    /// The flushed mark records no commit, so a start applies the whole log.
    CommitNotRecorded,
    /// A server overlooks that its link to the leader is stuck.
    StuckLinkOverlooked,
    /// A contender for a lock overlooks the first one in the queue.
    ContestOverlooksFirst,
    /// A recipe does not create the znode that it keeps alive again after a deletion.
    PresenceIgnoresDeletion,
    /// A mirror does not read a znode again after its data has changed.
    MirrorIgnoresData,
    /// An update of a value overwrites a change that another client made after the read.
    CellWithoutVersion,
    /// A reader does not wait for the writer before it.
    ReaderOverlooksWriter,
    /// A multi-lock does not wait for the holder of its last lock.
    MultiLockSkipsLast,
    /// A client of a semaphore leaves no permit for the first contender.
    SemaphoreOverlooksFirst,
    /// A candidate does not wait for the leader.
    SelectorOverlooksLeader,
    /// A client takes the lease of another client for expired.
    LeaseEndMisread,
    /// The znode of a worker does not reserve its number.
    WorkerIdNotExclusive,
    /// A client looks for the barrier at the wrong path.
    BarrierOverlooked,
    /// A double barrier counts one member too many.
    DoubleBarrierMiscounts,
    /// A producer adds an item again after a lost reply.
    PutRepeated,
    /// An acknowledgement deletes the claim, but not the item.
    AckKeepsItem,
    /// A consumer takes an item without deleting it.
    TakeKeepsItem,
    /// A consumer that returns an item deletes the item instead of its claim.
    NackDeletesItem,
    /// A delayed item is due at once.
    DelayIgnored,
    /// The claim of a failed consumer stays, so no other consumer gets the item.
    ClaimOutlivesSession,
    /// All items get the same priority.
    PriorityIgnored,
    /// A client reserves ids although another client has changed the counter after the read.
    IdsWithoutVersion,
    /// The copy of a shared value misses changes.
    SharedValueIgnoresData,
    /// A client uses a staged value although it is not in the rollout.
    StagedShareIgnored,
    /// A publisher takes the first report of an instance for its confirmation.
    ConfirmationInvented,
    /// A group keeps showing members that are gone.
    GroupIgnoresDeparture,
    /// A fleet does not report the changed state of an agent.
    FleetIgnoresState,
    /// An instance stays registered after its process has failed.
    InstanceOutlivesSession,
    /// A partitioner does not notice that members join or leave.
    PartitionerIgnoresMembers,
    /// A worker starts a task from the beginning instead of the saved position.
    PositionForgotten,
    /// A vote against a change counts as a vote for it.
    VoteAgainstIgnored,
    /// The transaction that completes a run does not record this.
    CompletionNotRecorded,
    /// The write that begins a run moves the next time too far.
    ScheduledTimeLeftOut,
    /// A worker moves a failed job out of its queue.
    RetryMisplaced,
    /// A job that becomes ready also stays delayed.
    MoveKeepsDelayedJob,
    /// A worker does not count the first failure of a job.
    FailureNotCounted,
    /// A dead letter lacks its error.
    DeadLetterWithoutError,
    /// A delayed job is stored with a time in the past.
    BackoffIgnored,
    /// One worker uses a clock that is a day ahead of the ensemble's clock.
    WorkerClockAhead,
    /// An idle worker does not notice a job that becomes ready.
    WorkerIgnoresReadyJobs,
    /// The name of a dead letter has another id than the job.
    DeadLetterGetsNewId,
    /// An operator's call counts a delayed job as deleted, although the job stays.
    DeleteKeepsDelayedJob,
    /// A purge also deletes the jobs that are running.
    PurgeDeletesRunningJob,
    /// A worker does not notice that its queue is paused.
    WorkerIgnoresPause,
    /// A worker keeps one dead letter less than the limit.
    DeadLettersMiscounted,
    /// A put that waits for room does not notice that delayed jobs are deleted.
    PutIgnoresDeletedJobs,
    /// The znode of a failed candidate stays, so no other candidate leads.
    CandidateOutlivesSession,
    /// The members apply a decline to another item, which moves when the decline expires.
    DeclineMisread,
    /// An instance of a scheduled job always wakes just before the next time, and reads the clock.
    NextTimeNeverReached,
    /// An instance of a scheduled job retries a run at once, also after a snooze.
    RetryTimeIgnored,
}

impl InjectedBug {
    /// Whether the bug is in the recipes and not in the servers. Only simulations with applications
    /// show such a bug.
    #[must_use]
    pub const fn is_in_recipes(self) -> bool {
        self.workload_and_check().is_some()
    }

    /// For a bug that needs the script of [`crate::check_failovers`]: the check that must find it.
    #[must_use]
    pub const fn scripted_check(self) -> Option<&'static str> {
        match self {
            Self::HeartbeatsIgnored | Self::PreVoteSkipped | Self::StuckLinkOverlooked => {
                Some("C10")
            }
            Self::ReplacedLeaderKeepsClients
            | Self::ElectionClosesClients
            | Self::WarningDropped
            | Self::ReadsNeedLeader
            | Self::RejoinLoadsTree
            | Self::CommitNotRecorded => Some("C11"),
            Self::SyncWithoutQuorum => Some("C6"),
            _ => None,
        }
    }

    /// For a bug in the recipes: the workload that shows it, and the check that must find it.
    #[must_use]
    pub const fn workload_and_check(self) -> Option<(RecipeWorkload, &'static str)> {
        Some(match self {
            Self::ContestOverlooksFirst => (RecipeWorkload::Basic, "R1"),
            Self::PresenceIgnoresDeletion => (RecipeWorkload::Basic, "R3"),
            Self::MirrorIgnoresData => (RecipeWorkload::Basic, "R4"),
            Self::CellWithoutVersion => (RecipeWorkload::Basic, "R5"),
            Self::ReaderOverlooksWriter => (RecipeWorkload::RwLock, "R1"),
            Self::MultiLockSkipsLast => (RecipeWorkload::MultiLock, "R1"),
            Self::SemaphoreOverlooksFirst => (RecipeWorkload::Semaphore, "R1"),
            Self::SelectorOverlooksLeader => (RecipeWorkload::LeaderSelector, "R1"),
            Self::LeaseEndMisread => (RecipeWorkload::TimeLease, "R1"),
            Self::WorkerIdNotExclusive => (RecipeWorkload::WorkerIds, "R1"),
            Self::BarrierOverlooked => (RecipeWorkload::Barrier, "R8"),
            Self::DoubleBarrierMiscounts => (RecipeWorkload::DoubleBarrier, "R8"),
            Self::PutRepeated => (RecipeWorkload::QueueItems, "R9"),
            Self::AckKeepsItem => (RecipeWorkload::QueueDeliveries, "R9"),
            Self::TakeKeepsItem => (RecipeWorkload::PriorityQueueItems, "R9"),
            Self::NackDeletesItem => (RecipeWorkload::PriorityQueueDeliveries, "R9"),
            Self::DelayIgnored => (RecipeWorkload::DelayQueueItems, "R9"),
            Self::ClaimOutlivesSession => (RecipeWorkload::DelayQueueDeliveries, "R9"),
            Self::PriorityIgnored => (RecipeWorkload::QueueOrder, "R9"),
            Self::IdsWithoutVersion => (RecipeWorkload::Ids, "R10"),
            Self::SharedValueIgnoresData => (RecipeWorkload::SharedValue, "R11"),
            Self::StagedShareIgnored | Self::ConfirmationInvented => {
                (RecipeWorkload::Config, "R11")
            }
            Self::GroupIgnoresDeparture => (RecipeWorkload::Group, "R12"),
            Self::FleetIgnoresState => (RecipeWorkload::Fleet, "R12"),
            Self::InstanceOutlivesSession => (RecipeWorkload::Discovery, "R12"),
            Self::PartitionerIgnoresMembers => (RecipeWorkload::Partitioner, "R13"),
            Self::PositionForgotten => (RecipeWorkload::TaskPool, "R13"),
            Self::VoteAgainstIgnored => (RecipeWorkload::TwoPhaseCommit, "R14"),
            Self::CompletionNotRecorded | Self::ScheduledTimeLeftOut => {
                (RecipeWorkload::CronJob, "R15")
            }
            Self::RetryMisplaced | Self::MoveKeepsDelayedJob | Self::PurgeDeletesRunningJob => {
                (RecipeWorkload::JobQueue, "R16")
            }
            Self::FailureNotCounted | Self::DeadLetterWithoutError => {
                (RecipeWorkload::JobQueue, "R17")
            }
            Self::BackoffIgnored | Self::WorkerClockAhead => (RecipeWorkload::JobQueue, "R18"),
            Self::WorkerIgnoresReadyJobs => (RecipeWorkload::JobQueue, "R19"),
            Self::DeadLetterGetsNewId => (RecipeWorkload::JobQueue, "R23"),
            Self::DeleteKeepsDelayedJob => (RecipeWorkload::JobQueue, "R24"),
            Self::WorkerIgnoresPause => (RecipeWorkload::JobQueue, "R25"),
            Self::DeadLettersMiscounted => (RecipeWorkload::JobQueue, "R26"),
            Self::PutIgnoresDeletedJobs => (RecipeWorkload::JobQueue, "R7"),
            Self::CandidateOutlivesSession => (RecipeWorkload::Elections, "R20"),
            Self::DeclineMisread => (RecipeWorkload::Partitioner, "R20"),
            Self::NextTimeNeverReached => (RecipeWorkload::CronJob, "R21"),
            Self::RetryTimeIgnored => (RecipeWorkload::CronJob, "R22"),
            _ => return None,
        })
    }
}
