//! Assigns items to members. All members compute the same assignment from the same two lists.
//!
//! So the members need no coordinator. The functions send no request. They are async only to let
//! other tasks run, because their work grows with the product of items and members.

use std::collections::BTreeMap;

use tokio::task::coop::consume_budget;

use crate::support::hash::stable_hash;

/// Returns each item with its member. The numbers of items of two members differ by at most one.
///
/// First the `holders` keep their items, in this order, unless they have enough. Each other item
/// goes to the member with the highest score for it that has room (rendezvous hashing: D. Thaler
/// and C. Ravishankar, *A Name-Based Mapping Scheme for Rendezvous*). The result does not change
/// while the items move to their assigned members, so a rebalance causes no further one.
pub(super) async fn assign_evenly<'a>(
    items: &[&'a str],
    members: &[&'a str],
    holders: &[(&'a str, &'a str)],
) -> BTreeMap<&'a str, &'a str> {
    let Some(load_min) = items.len().checked_div(members.len()) else {
        return BTreeMap::new();
    };
    let mut division = Division {
        owners: BTreeMap::new(),
        loads: members.iter().map(|member| (*member, 0)).collect(),
        load_min,
        extra_items: items.len() % members.len(),
    };

    for (item, holder) in holders {
        division.assign(item, &[holder]);
        consume_budget().await;
    }
    for item in items {
        division.assign(item, members);
        consume_budget().await;
    }
    division.owners
}

/// An even division in progress.
struct Division<'a> {
    /// The member of each item that has one.
    owners: BTreeMap<&'a str, &'a str>,
    /// The number of items of each member.
    loads: BTreeMap<&'a str, usize>,
    /// The number of items that every member gets.
    load_min: usize,
    /// How many more members get one additional item.
    extra_items: usize,
}

impl<'a> Division<'a> {
    /// Gives an item without an owner to the best of the candidates that have room.
    fn assign(&mut self, item: &'a str, candidates: &[&'a str]) {
        if self.owners.contains_key(item) {
            return;
        }
        let best = candidates
            .iter()
            .filter(|member| self.has_room(member))
            .max_by_key(|member| rendezvous_score(item, member));
        let Some(member) = best else {
            return;
        };

        let load = self.loads.entry(member).or_default();
        if *load == self.load_min {
            self.extra_items -= 1;
        }
        *load += 1;
        self.owners.insert(item, member);
    }

    /// A holder that is no longer a member has no room.
    fn has_room(&self, member: &str) -> bool {
        let load_max = self.load_min + self.extra_items.min(1);
        self.loads.get(member).is_some_and(|load| *load < load_max)
    }
}

/// Returns each item with its member, as kazoo's `SetPartitioner` assigns them.
pub(super) fn assign_round_robin<'a>(
    items: &[&'a str],
    members: &[&'a str],
) -> BTreeMap<&'a str, &'a str> {
    let owners = members.iter().copied().cycle();
    items.iter().copied().zip(owners).collect()
}

pub(super) fn rendezvous_score(item: &str, member: &str) -> u64 {
    stable_hash(item.bytes().chain([0]).chain(member.bytes()))
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use futures::FutureExt;
    use proptest::prelude::*;

    use super::*;

    /// Outside of a runtime, an assignment never yields.
    fn finish<F: Future>(assignment: F) -> F::Output {
        assignment.now_or_never().unwrap()
    }

    fn make_names(prefix: &str, count: usize) -> Vec<String> {
        (0..count)
            .map(|number| format!("{prefix}{number:03}"))
            .collect()
    }

    fn as_strs(names: &[String]) -> Vec<&str> {
        names.iter().map(String::as_str).collect()
    }

    fn item_counts(members: &[&str], owners: &BTreeMap<&str, &str>) -> BTreeSet<usize> {
        let size = |member| owners.values().filter(|owner| *owner == member).count();
        members.iter().map(size).collect()
    }

    proptest! {
        #[test]
        fn every_item_has_one_member_and_the_division_is_even(
            items in 0..200_usize,
            members in 1..20_usize,
        ) {
            let items = make_names("item-", items);
            let members = make_names("host-", members);
            let items = as_strs(&items);
            let members = as_strs(&members);
            let even = finish(assign_evenly(&items, &members, &[]));
            let cyclic = assign_round_robin(&items, &members);
            for owners in [even, cyclic] {
                prop_assert!(owners.keys().eq(&items));
                let sizes = item_counts(&members, &owners);
                prop_assert!(sizes.last().unwrap() - sizes.first().unwrap() <= 1);
            }
        }

        #[test]
        fn the_assignment_is_stable_while_the_items_move(
            items in 0..50_usize,
            members in 2..10_usize,
        ) {
            let items = make_names("item-", items);
            let members = make_names("host-", members);
            let items = as_strs(&items);
            let members = as_strs(&members);
            let owners = finish(assign_evenly(&items, &members, &[]));
            let mut holders: Vec<_> = owners.clone().into_iter().collect();
            while holders.pop().is_some() {
                holders.reverse();
                prop_assert_eq!(&finish(assign_evenly(&items, &members, &holders)), &owners);
            }
        }
    }

    #[test]
    fn most_items_stay_when_a_member_joins() {
        let items = make_names("item-", 1_000);
        let members = make_names("host-", 10);
        let items = as_strs(&items);
        let after = as_strs(&members);
        let before = after.get(1..).unwrap();
        let before = finish(assign_evenly(&items, before, &[]));
        let after = finish(assign_evenly(&items, &after, &[]));
        let stay = items
            .iter()
            .filter(|item| before.get(*item) == after.get(*item));
        let stay = stay.count();
        assert!(stay > 750, "{stay} of at most 900 stay");
    }

    #[test]
    fn all_versions_compute_the_same_scores() {
        assert_eq!(rendezvous_score("queue-1", "host-1"), 0x48a4_b409_d79b_53be);
    }
}
