//! Finds empty containers and znodes whose time to live is over, so that they are deleted
//! (`ContainerManager`, 3.9.5).
//!
//! At each interval, a check walks over all containers and znodes with a time to live, a bounded
//! number in each chunk. So it never delays requests for long. The server then deletes the
//! candidates one by one, evenly spread, and checks each one again before.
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

#[derive(Debug)]
pub(crate) struct ContainerReaper {
    check_interval: Duration,
    deletion_interval: Duration,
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
    pub(crate) fn new(core: &CoreConfig, now: Duration) -> Self {
        let config = &core.reaper;
        let never_used_max = config.never_used_max.filter(|max| !max.is_zero());
        Self {
            check_interval: config.check_interval.max(Duration::from_millis(1)),
            deletion_interval: Duration::from_secs(60) / config.per_minute_max.max(1),
            never_used_max_ms: never_used_max
                .map(|max| i64::try_from(max.as_millis()).unwrap_or(i64::MAX)),
            extended_types: core.extended_types,
            next_check: now + config.check_interval,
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

    /// Does the next chunk of a check, if one is due. A new check begins only after all candidates
    /// of the last one are deleted.
    pub(crate) fn scan_for_candidates(&mut self, tree: &Tree, now: Duration, wall_ms: i64) {
        if !self.candidates.is_empty() {
            return;
        }
        if self.scan.is_none() && now >= self.next_check {
            self.next_check = now + self.check_interval;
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

    /// Takes the next candidate that may be deleted now.
    pub(crate) fn next_candidate(&mut self, now: Duration) -> Option<String> {
        if now < self.next_deletion {
            return None;
        }
        let path = self.candidates.pop_front()?;
        self.next_deletion += self.deletion_interval;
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
