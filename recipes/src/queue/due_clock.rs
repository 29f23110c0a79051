//! The time by which a consumer decides whether a delayed item is due.
//!
//! It is the earlier one of this host's time and the ensemble's, so no single wrong clock delivers
//! an item early. Reading the ensemble's clock is a write. So the consumer reads it only when its
//! own clock says that an item is due, and counts on from that reading for a while.

use std::time::{Duration, SystemTime};

use tokio::time::Instant;
use tracing::warn;
use zk_client::Handle;

use crate::error::Result;
use crate::layout::Rank;
use crate::support::clock::{now, to_unix_ms, try_read_ensemble_clock, wall_clock_now};
use crate::support::environment::acl_poll_interval;

#[derive(Debug, Default)]
pub(super) struct DueClock {
    reading: Option<ClockReading>,
    has_warned: bool,
}

#[derive(Debug, Clone, Copy)]
struct ClockReading {
    /// `None` if the consumer cannot read the ensemble's clock.
    time: Option<SystemTime>,
    received_at: Instant,
}

impl DueClock {
    /// Reads the ensemble's clock if only that clock can still delay the next item.
    pub(super) async fn update(&mut self, zk: &Handle, path: &str, next: Rank) -> Result<()> {
        self.reading
            .take_if(|reading| now() - reading.received_at >= acl_poll_interval());
        if self.reading.is_some() || self.is_due(next) || !self.time_until_due(next).is_zero() {
            return Ok(());
        }
        let time = try_read_ensemble_clock(zk).await?;
        if time.is_none() && !std::mem::replace(&mut self.has_warned, true) {
            warn!(
                path,
                "cannot read the ensemble's clock, so this host's clock decides when an item is \
                 due; let the client create and write znodes in its marker_directory"
            );
        }
        let received_at = now();
        self.reading = Some(ClockReading { time, received_at });
        Ok(())
    }

    /// Without a reading, no delayed item is due.
    pub(super) fn is_due(&self, rank: Rank) -> bool {
        match rank {
            Rank::At(_) => self.reading.is_some() && self.time_until_due(rank).is_zero(),
            Rank::Arrival | Rank::Priority(_) => true,
        }
    }

    /// Without a reading, only this host's clock counts.
    pub(super) fn time_until_due(&self, rank: Rank) -> Duration {
        let Rank::At(due_ms) = rank else {
            return Duration::ZERO;
        };
        let own_time = wall_clock_now();
        let ensemble_time = self
            .reading
            .and_then(|reading| Some(reading.time? + (now() - reading.received_at)));
        let time = ensemble_time.map_or(own_time, |time| time.min(own_time));
        Duration::from_millis(due_ms.saturating_sub(to_unix_ms(time)))
    }
}
