//! How long an idle consumer waits before it claims a new item (ADR 32).
//!
//! All idle consumers see a new item at the same time. Each waits for a random delay, so few claims
//! collide, and the items spread evenly, whichever consumer is nearest to the server.
//!
//! A consumer that has got all recent items is probably alone, and does not wait. It would then win
//! each race and never notice a newcomer, so now and then it waits for the longest delay. Any other
//! idle consumer then wins, which ends the series.

use std::time::Duration;

use rand::{Rng, RngExt};

/// The longest delay. It is much longer than a write in a local network. On a slow ensemble, claims
/// collide instead.
const CLAIM_DELAY_MAX: Duration = Duration::from_millis(50);

/// A consumer counts as alone after this many items in a row.
const ITEMS_UNTIL_ALONE: u32 = 8;

/// A consumer that counts as alone waits for one of this many items.
const ITEMS_PER_DELAY_ALONE: u32 = 16;

#[derive(Debug)]
pub(super) struct ClaimDelay {
    /// How many items this consumer has got since another consumer got one.
    own_items: u32,
    /// Whether this consumer has ever got an item, with or without a wait.
    has_had_item: bool,
}

/// A new consumer counts as alone.
impl Default for ClaimDelay {
    fn default() -> Self {
        Self {
            own_items: ITEMS_UNTIL_ALONE,
            has_had_item: false,
        }
    }
}

impl ClaimDelay {
    /// With several due items, several consumers should claim at once, so the delay is shorter.
    pub(super) fn draw(&self, due_items: usize, rng: &mut impl Rng) -> Duration {
        let delay = if self.own_items < ITEMS_UNTIL_ALONE {
            CLAIM_DELAY_MAX.mul_f64(rng.random())
        } else if self.own_items.is_multiple_of(ITEMS_PER_DELAY_ALONE) {
            CLAIM_DELAY_MAX
        } else {
            Duration::ZERO
        };
        delay / u32::try_from(due_items).unwrap_or(u32::MAX).max(1)
    }

    /// The consumer has got an item without waiting for it.
    pub(super) const fn on_item_drained(&mut self) {
        self.has_had_item = true;
    }

    /// The queue has claims. Before its first item, none of them belongs to this consumer.
    pub(super) const fn on_claims_found(&mut self) {
        if !self.has_had_item {
            self.on_item_missed();
        }
    }

    pub(super) const fn on_item_won(&mut self) {
        self.has_had_item = true;
        self.own_items = self.own_items.wrapping_add(1);
    }

    /// The host may be broken. Without a delay it would win each retry, until the job is dead.
    pub(super) const fn on_job_failed(&mut self) {
        self.own_items = 0;
    }

    /// Another consumer has got an item that this one was free to take.
    pub(super) const fn on_item_missed(&mut self) {
        self.own_items = 0;
    }
}

#[cfg(test)]
mod tests {
    use rand::SeedableRng;
    use rand::rngs::StdRng;

    use super::*;

    /// Returns the winner of each item with its delay. The first consumer is the nearest one: it
    /// sees each item up to a millisecond before the others.
    fn run_races(fleet: &mut [ClaimDelay], items: usize) -> Vec<(usize, Duration)> {
        let mut rng = StdRng::seed_from_u64(1);
        let distance = Duration::from_millis(1) / u32::try_from(fleet.len()).unwrap();
        let race = |_| {
            let delays = Vec::from_iter(fleet.iter().map(|own| own.draw(1, &mut rng)));
            let arrival = |index: &usize| delays[*index] + distance * (*index).try_into().unwrap();
            let winner = (0..fleet.len()).min_by_key(arrival).unwrap();
            for (index, own) in fleet.iter_mut().enumerate() {
                match index == winner {
                    true => own.on_item_won(),
                    false => own.on_item_missed(),
                }
            }
            (winner, delays[winner])
        };
        (0..items).map(race).collect()
    }

    #[test]
    fn a_consumer_that_is_alone_waits_only_for_every_sixteenth_item() {
        let races = run_races(&mut [ClaimDelay::default()], 160);
        assert_eq!(races[0].1, Duration::ZERO);
        let delayed = races.iter().filter(|(_, delay)| !delay.is_zero());
        assert_eq!(delayed.count(), 10);
    }

    #[test]
    fn only_the_claims_before_its_first_item_show_a_consumer_that_it_is_not_alone() {
        let [mut newcomer, mut holder] = [ClaimDelay::default(), ClaimDelay::default()];
        holder.on_item_drained();
        newcomer.on_claims_found();
        holder.on_claims_found();
        let mut rng = StdRng::seed_from_u64(1);
        assert!(!newcomer.draw(1, &mut rng).is_zero());
        assert!(holder.draw(1, &mut rng).is_zero());
    }

    #[test]
    fn the_nearest_consumer_gets_only_half_of_the_retries_of_its_failed_job() {
        let mut fleet = [ClaimDelay::default(), ClaimDelay::default()];
        fleet[1].on_item_missed();
        let mut wins = 0;
        let mut rng = StdRng::seed_from_u64(1);
        for _ in 0..200 {
            fleet[0].on_item_won();
            fleet[0].on_job_failed();
            wins += u32::from(fleet[0].draw(1, &mut rng) < fleet[1].draw(1, &mut rng));
        }
        assert!((70..130).contains(&wins), "{wins}");
    }

    #[test]
    fn the_series_of_a_consumer_that_was_alone_ends_at_its_first_delay() {
        let mut fleet = [ClaimDelay::default(), ClaimDelay::default()];
        let races = run_races(&mut fleet, 8);
        assert!(races.iter().all(|(winner, _)| *winner == 0));
        let mut rng = StdRng::seed_from_u64(1);
        for _ in 0..100 {
            assert!(fleet[1].draw(1, &mut rng) < fleet[0].draw(1, &mut rng));
        }
    }

    #[test]
    fn newcomers_get_their_share_although_the_nearest_consumer_was_alone() {
        for consumers in [2, 3, 6, 30] {
            let mut fleet = vec![ClaimDelay::default()];
            run_races(&mut fleet, 100);
            fleet.resize_with(consumers, ClaimDelay::default);
            let races = run_races(&mut fleet, consumers * 500);
            for consumer in 0..consumers {
                let wins = races.iter().filter(|(winner, _)| *winner == consumer);
                let wins = wins.count();
                assert!((300..750).contains(&wins), "{wins} with {consumers}");
            }
        }
    }
}
