//! Moves work that keeps failing on one member to another member.
//!
//! The cause of a failure may be local, such as a full disk. So after a few failures a member
//! *declines* the work, in the data of its own znode. All members watch these znodes already, and
//! compute the same worker from them.
//!
//! ```text
//!  host-1   {"declined": {"orders": 1}}
//!  host-2   {"declined": {"orders": 2}}
//!  host-3                                   gets "orders"; if it declines too, host-1 is next
//! ```
//!
//! The numbers give the order of the declines without a clock. Work goes to a member that has not
//! declined it, or else to the one that declined first. So all work always has a worker. A decline
//! expires, because otherwise one outage would leave the division uneven forever. If the work
//! returns and fails again, the next decline lasts twice as long. Otherwise work that takes long to
//! fail would return to the first member before it has reached all others.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::mpsc;
use tokio::task::coop::consume_budget;
use tokio::time::{Instant, sleep_until};
use tracing::warn;

use super::assignment::rendezvous_score;
use super::member_record::MemberRecord;
use crate::cache::znode_cache::{Snapshot, ZnodeCache};
use crate::group::keep_alive::KeepAliveNode;
use crate::support::clock::now;

/// The maximum number of declines that wait for the next write of the member's znode.
pub(super) const WAITING_DECLINES_MAX: usize = 1000;

/// The lifetime of a first decline. It outlasts an outage of a minute, so such an outage does not
/// double it. The division is then even again within two minutes after the outage.
const LIFETIME_MIN: Duration = Duration::from_secs(90);
const LIFETIME_MAX: Duration = Duration::from_hours(24);

/// A member remembers an expired decline for this time. A failure after that probably has another
/// cause, so its decline starts with the shortest lifetime again.
const EXPIRED_MEMORY: Duration = Duration::from_hours(1);

/// The numbers of all declines, by the name of the work and the id of the member.
#[derive(Debug, Default)]
pub(super) struct Declines(BTreeMap<String, BTreeMap<String, u32>>);

impl Declines {
    pub(super) async fn from_members(members: &Snapshot) -> Self {
        let mut declines = Self::default();
        for member in members.iter() {
            declines.add_member(member.name(), member.data()).await;
        }
        declines
    }

    /// Adds the declines in the data of a member's znode.
    pub(super) async fn add_member(&mut self, name: &str, data: &[u8]) {
        for (work, number) in MemberRecord::decode(data).declined {
            let numbers = self.0.entry(work).or_default();
            numbers.insert(name.to_owned(), number);
            consume_budget().await;
        }
    }

    /// Chooses among the members that have not declined the work, or have declined it first. If
    /// `preferred` is one of them, it gets the work.
    pub(super) fn choose_member<'a>(
        &self,
        work: &str,
        preferred: &str,
        members: impl Iterator<Item = &'a str>,
    ) -> Option<&'a str> {
        let numbers = self.0.get(work);
        members.min_by_key(|member| {
            let number = numbers.and_then(|numbers| numbers.get(*member));
            (number, *member != preferred, rendezvous_score(work, member))
        })
    }

    /// The number of the last decline of this work, or zero.
    pub(super) fn last_number(&self, work: &str) -> u32 {
        let numbers = self.0.get(work).into_iter().flat_map(BTreeMap::values);
        numbers.copied().max().unwrap_or(0)
    }
}

/// Lets this member decline one task or item.
#[derive(Debug)]
pub(super) struct DeclineSender {
    work: String,
    /// How often members had declined the work when this member got it.
    pub(super) earlier_declines: u32,
    publisher: mpsc::Sender<String>,
}

impl DeclineSender {
    pub(super) fn new(work: &str, declines: &Declines, publisher: mpsc::Sender<String>) -> Self {
        Self {
            work: work.to_owned(),
            earlier_declines: declines.last_number(work),
            publisher,
        }
    }

    pub(super) async fn decline(&self) {
        // The publisher ends only when the member leaves, which also hands over the work.
        let _is_member = self.publisher.send(self.work.clone()).await;
    }
}

/// When a decline of this member ends.
#[derive(Debug, Clone, Copy)]
struct DeclineExpiry {
    at: Instant,
    lifetime: Duration,
}

impl DeclineExpiry {
    fn after(previous: Option<&Self>, now: Instant) -> Self {
        let lifetime = match previous {
            // The work came back before the last decline expired, so all members have declined it.
            // The cause is not local, and a longer decline would not help.
            Some(previous) if now < previous.at => previous.lifetime,
            Some(previous) => LIFETIME_MAX.min(previous.lifetime * 2),
            None => LIFETIME_MIN,
        };
        Self {
            at: now + lifetime,
            lifetime,
        }
    }
}

/// Keeps the declines in the member's znode current. `failed_work` yields the names to decline.
pub(super) async fn publish_declines(
    mut failed_work: mpsc::Receiver<String>,
    member_node: Arc<KeepAliveNode>,
    members: ZnodeCache,
    mut record: MemberRecord,
) {
    let path = member_node.path();
    let mut expiries = BTreeMap::<String, DeclineExpiry>::new();
    loop {
        let mut names = Vec::new();
        let published = record.declined.keys().filter_map(|work| expiries.get(work));
        let next_expiry = published.map(|expiry| expiry.at).min();
        tokio::select! {
            biased;
            count = failed_work.recv_many(&mut names, WAITING_DECLINES_MAX) => if count == 0 {
                return;
            },
            () = sleep_until(next_expiry.unwrap_or_else(now)), if next_expiry.is_some() => {}
        }

        let declines = Declines::from_members(&members.snapshot()).await;
        expiries.retain(|_, expiry| now() < expiry.at + EXPIRED_MEMORY);
        for work in names {
            warn!(
                path,
                work, "the work keeps failing; offering it to other members"
            );
            let number = declines.last_number(&work).saturating_add(1);
            record.declined.insert(work.clone(), number);
            let expiry = DeclineExpiry::after(expiries.get(&work), now());
            expiries.insert(work, expiry);
        }
        record
            .declined
            .retain(|work, _| expiries.get(work).is_some_and(|expiry| now() < expiry.at));

        let written = member_node.set_data(record.encode()).await;
        if let Err(error) = written {
            warn!(path, %error, "cannot offer failing work to other members");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_decline_lasts_longer_only_if_the_last_one_has_expired() {
        let start = now();
        let first = DeclineExpiry::after(None, start);
        let repeated = DeclineExpiry::after(Some(&first), start);
        assert_eq!(repeated.lifetime, LIFETIME_MIN);
        let returned = DeclineExpiry::after(Some(&first), first.at);
        assert_eq!(returned.lifetime, LIFETIME_MIN * 2);
    }
}
