//! Remembers which markers the servers refuse. Each refusal costs the servers a transaction.
#![expect(clippy::disallowed_methods, reason = "a refusal expires")]

use std::collections::BTreeMap;
use std::time::Duration;

use tokio::time::Instant;
use zk_proto::Acl;

/// The reason why a session cannot use a marker.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum MarkerRefusal {
    /// The session may not create a marker below this absolute path.
    Directory(String),
    /// The session may not use a marker that has this ACL.
    Acl(Vec<Acl>),
}

/// The refusals of one session, each with the time of its next attempt.
#[derive(Debug, Default)]
pub(crate) struct MarkerRefusals(BTreeMap<MarkerRefusal, Instant>);

impl MarkerRefusals {
    /// Returns whether the caller should make an attempt. After a refusal, one caller in each
    /// interval does so, because an operator may have changed the rights.
    pub(crate) fn begin_attempt(&mut self, refusal: &MarkerRefusal) -> bool {
        let Some(next_attempt) = self.0.get_mut(refusal) else {
            return true;
        };
        let is_due = *next_attempt <= Instant::now();
        if is_due {
            *next_attempt = Instant::now() + ATTEMPT_INTERVAL;
        }
        is_due
    }

    pub(crate) fn insert(&mut self, refusal: MarkerRefusal) {
        if self.0.len() == REFUSALS_MAX {
            self.clear();
        }
        self.0.insert(refusal, Instant::now() + ATTEMPT_INTERVAL);
    }

    pub(crate) fn remove(&mut self, refusal: &MarkerRefusal) {
        self.0.remove(refusal);
    }

    pub(crate) fn clear(&mut self) {
        self.0.clear();
    }
}

const ATTEMPT_INTERVAL: Duration = Duration::from_secs(60);
const REFUSALS_MAX: usize = 1024;
