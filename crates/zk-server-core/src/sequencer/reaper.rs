//! Finds empty containers and znodes whose time to live is over, so that they are deleted
//! (`ContainerManager`, 3.9.5).
//!
//! At each interval, a check walks over all containers and znodes with a time to live, a bounded
//! number in each chunk. So it never delays requests for long. The server then deletes the
//! candidates evenly spread, and checks each one again before.
//!
//! Apache's server checks once a minute, and deletes one znode each 6 ms. A lock for each key can
//! create containers much faster. So each of these two figures follows the load, unless it is set:
//!
//! - Many new znodes make the next check due at once.
//! - Each 6 ms, the server deletes a batch. Its size lets a check end before the next one.
//!
//! The age of a znode is measured with the wall clock, because its times are wall times too.

use alloc::collections::VecDeque;
use alloc::string::String;
use core::time::Duration;

use zk_proto::{EphemeralOwner, StatPersisted};

use crate::CoreConfig;
use crate::tree::{ReaperCursor, Tree};

/// Number of znodes that one chunk checks.
const NODES_PER_SCAN: usize = 1_000;

const MINUTE: Duration = Duration::from_secs(60);
const APACHE_DELETIONS_PER_MINUTE: u32 = 10_000;

/// This number of new znodes makes a check due. With many old znodes, it takes an eighth of all, so
/// the checks cost a fixed number of steps for each create.
const NEW_NODES_PER_CHECK: usize = 10_000;

/// How many more deletions than other transactions may be outstanding. This limits the delay of
/// clients on a slow disk or link, and still lets the deletions keep up with many clients.
const EXCESS_DELETIONS_MAX: usize = 1_000;

#[derive(Debug)]
pub(crate) struct ContainerReaper {
    check_interval: Option<Duration>,
    is_rate_fixed: bool,
    deletion_interval: Duration,
    /// The number of deletions in each interval, and how many the present interval has had.
    batch_size: u128,
    batch_position: u128,
    /// The deletions whose transactions are not applied yet.
    pub(super) outstanding_deletions: usize,
    /// The containers and znodes with a time to live after the last transaction.
    node_count: usize,
    /// The growth of `node_count` since the time `growth_start`. Deletions do not reduce it.
    new_nodes: usize,
    growth_start: Duration,
    /// The time from the last check to the next one, if the load has shortened it.
    shortened_interval: Option<Duration>,
    never_used_max_ms: Option<i64>,
    extended_types: bool,
    next_check: Duration,
    next_deletion: Duration,
    /// The position that the current check has reached, and the time at which its next chunk is
    /// due.
    scan: Option<(ReaperCursor, Duration)>,
    candidates: VecDeque<String>,
}

impl ContainerReaper {
    pub(crate) fn new(core: &CoreConfig, tree: &Tree, now: Duration) -> Self {
        let config = &core.reaper;
        let never_used_max = config.never_used_max.filter(|max| !max.is_zero());
        let per_minute = config
            .per_minute_max
            .map_or(APACHE_DELETIONS_PER_MINUTE, u32::from);
        let check_interval = config
            .check_interval
            .map(|interval| interval.max(Duration::from_millis(1)));
        Self {
            check_interval,
            is_rate_fixed: config.per_minute_max.is_some(),
            deletion_interval: MINUTE / per_minute,
            batch_size: 1,
            batch_position: 0,
            outstanding_deletions: 0,
            node_count: tree.reapable_count(),
            new_nodes: 0,
            growth_start: now,
            shortened_interval: None,
            never_used_max_ms: never_used_max
                .map(|max| i64::try_from(max.as_millis()).unwrap_or(i64::MAX)),
            extended_types: core.extended_types,
            next_check: now + check_interval.unwrap_or(MINUTE),
            next_deletion: now,
            scan: None,
            candidates: VecDeque::new(),
        }
    }

    pub(crate) fn next_deadline(&self) -> Duration {
        match self.scan {
            _ if !self.candidates.is_empty() => self.next_deletion,
            Some((_, due)) => due,
            None => self.next_check,
        }
    }

    /// Counts the znodes that a transaction has created.
    pub(crate) fn on_tree_changed(&mut self, tree: &Tree, now: Duration) {
        self.new_nodes += tree.reapable_count().saturating_sub(self.node_count);
        self.node_count = tree.reapable_count();
        let is_check_due = self.new_nodes >= NEW_NODES_PER_CHECK.max(self.node_count / 8);
        if is_check_due && self.check_interval.is_none() {
            let interval = now.saturating_sub(self.growth_start);
            self.shortened_interval = Some(interval);
            self.next_check = now;
            // A check that is still running must speed up too.
            self.plan_deletions(interval, now);
        }
    }

    /// Chooses batches that would delete all znodes in half of `interval`.
    fn plan_deletions(&mut self, interval: Duration, now: Duration) {
        self.new_nodes = 0;
        self.growth_start = now;
        if !self.is_rate_fixed {
            let batches = (interval / 2).as_nanos() / self.deletion_interval.as_nanos();
            self.batch_size = (self.node_count as u128).div_ceil(batches.max(1));
        }
    }

    /// Does the next chunk of a check, if one is due. A new check begins only after all candidates
    /// of the last one are deleted.
    pub(crate) fn scan_for_candidates(&mut self, tree: &Tree, now: Duration, wall_ms: i64) {
        if !self.candidates.is_empty() {
            return;
        }
        if self.scan.is_none() && now >= self.next_check {
            let interval = self.check_interval.unwrap_or(MINUTE);
            self.next_check = now + interval;
            self.node_count = tree.reapable_count();
            let expected_interval = self.shortened_interval.take().unwrap_or(interval);
            self.plan_deletions(expected_interval, now);
            self.scan = Some((ReaperCursor::default(), now));
        }
        let Some((from, _)) = self.scan.take() else {
            return;
        };
        self.next_deletion = self.next_deletion.max(now);
        let mut at = from;
        for (looked_at, (position, node)) in tree.reapable_from(from).enumerate() {
            if looked_at == NODES_PER_SCAN {
                self.scan = Some((at, now));
                return;
            }
            at = position;
            if node.num_children() == 0 && self.is_expired(&node.persisted_stat(), wall_ms) {
                self.candidates.push_back(node.path());
            }
        }
    }

    /// Takes the next candidate that may be deleted now. `outstanding_txns` includes the deletions.
    pub(crate) fn next_candidate(
        &mut self,
        now: Duration,
        outstanding_txns: usize,
    ) -> Option<String> {
        if now < self.next_deletion {
            return None;
        }
        let other_txns = outstanding_txns.saturating_sub(self.outstanding_deletions);
        if self.outstanding_deletions >= other_txns + EXCESS_DELETIONS_MAX {
            self.next_deletion = now + MINUTE / APACHE_DELETIONS_PER_MINUTE;
            return None;
        }
        let path = self.candidates.pop_front()?;
        self.batch_position += 1;
        if self.batch_position >= self.batch_size {
            self.batch_position = 0;
            self.next_deletion += self.deletion_interval;
        }
        Some(path)
    }

    /// Whether a znode with this stat has to be deleted, if it has no children.
    pub(crate) fn is_expired(&self, stat: &StatPersisted, wall_ms: i64) -> bool {
        let age_ms = wall_ms.saturating_sub(stat.mtime);
        match EphemeralOwner::from_raw(stat.ephemeral_owner, self.extended_types) {
            EphemeralOwner::Container if stat.cversion > 0 => true,
            EphemeralOwner::Container => self.never_used_max_ms.is_some_and(|max| age_ms > max),
            EphemeralOwner::Ttl(ttl_ms) => ttl_ms > 0 && age_ms > ttl_ms,
            EphemeralOwner::Persistent | EphemeralOwner::Session(_) => false,
        }
    }
}
