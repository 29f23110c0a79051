//! Limits the writes that a member's clients have in the network
//! (`docs/adr/0035-times-follow-measurements.md`).
//!
//! Confirmations, resumes and the writes of other clients wait behind these writes. So the queue of
//! a thin link must stay short, and further writes wait in their connections, where the fair queue
//! orders them.
//!
//! A confirmation follows the earlier writes of its server over the same links. So it shows that
//! the fastest quorum has received them, and it waits for no disk. The *window* is the limit for
//! the unconfirmed bytes: a minimum, plus the bytes that were both sent and confirmed in the last
//! *period*. It doubles like TCP's slow start, until a confirmation takes half of a period.
//!
//! The write that fills the window may have any size. After it, a small reserve admits the short
//! writes of clients that wait for each reply.

use alloc::collections::VecDeque;
use core::time::Duration;

/// The default of [`CoreConfig::write_window_bytes_min`](crate::CoreConfig).
pub(crate) const WRITE_WINDOW_BYTES_MIN: usize = 64 << 10;

/// The headers of a transaction, of its proposal and of its commit.
const WRITE_OVERHEAD_BYTES: usize = 84;

/// With several confirmations in flight, the links stay busy while the server waits for one.
const CONFIRMATIONS_PER_WINDOW: usize = 4;

#[derive(Debug)]
pub(crate) struct WriteWindow {
    bytes_min: usize,
    /// The bytes since the last request for a confirmation.
    unrequested_bytes: usize,
    /// The earlier unconfirmed bytes, by the time of their request.
    requested: TimedBytes,
    /// The recently confirmed bytes, by the time until which they count.
    confirmed: TimedBytes,
    /// Confirmed bytes that still fill the window: see [`update`](Self::update).
    debt_bytes: usize,
    /// The bytes that have passed the window since it became full.
    reserve_bytes_used: usize,
}

impl WriteWindow {
    pub(crate) fn new(bytes_min: usize) -> Self {
        Self {
            bytes_min,
            unrequested_bytes: 0,
            requested: TimedBytes::default(),
            confirmed: TimedBytes::default(),
            debt_bytes: 0,
            reserve_bytes_used: 0,
        }
    }

    /// Whether further writes have to wait.
    pub(crate) const fn is_full(&self) -> bool {
        self.unrequested_bytes + self.requested.total + self.debt_bytes > self.bytes_max()
    }

    /// Whether the only write of a session may pass the full window. It may take half of the
    /// remaining reserve, so that shorter writes still find room.
    pub(crate) const fn has_reserve_for(&self, request_bytes: usize) -> bool {
        self.reserve_bytes_used + 2 * request_bytes < self.bytes_min
    }

    /// Whether the server should request a confirmation at once.
    pub(crate) fn needs_confirmation(&self) -> bool {
        self.unrequested_bytes > self.bytes_max() / CONFIRMATIONS_PER_WINDOW
            || self.debt_bytes > 0 && self.requested.entries.is_empty()
    }

    pub(crate) const fn on_submitted(&mut self, request_bytes: usize) {
        let bytes = request_bytes + WRITE_OVERHEAD_BYTES;
        if self.is_full() {
            self.reserve_bytes_used += bytes;
        }
        self.unrequested_bytes += bytes;
    }

    pub(crate) fn on_confirmation_requested(&mut self, now: Duration) {
        if self.unrequested_bytes > 0 || self.needs_confirmation() {
            self.requested.push(now, self.unrequested_bytes);
            self.unrequested_bytes = 0;
        }
    }

    /// Handles the confirmation of the requests up to `confirmed_at`. Returns whether a full
    /// window has opened.
    ///
    /// Without a `period`, a confirmation frees only the minimum, and the rest needs further ones.
    /// So a long write is followed by a pause.
    pub(crate) fn update(
        &mut self,
        now: Duration,
        confirmed_at: Duration,
        period: impl Fn() -> Option<Duration>,
    ) -> bool {
        let was_full = self.is_full();
        while self.confirmed.pop_due(now).is_some() {}
        while let Some((requested_at, bytes)) = self.requested.pop_due(confirmed_at) {
            let Some(period) = period() else {
                self.debt_bytes = (self.debt_bytes + bytes).saturating_sub(self.bytes_min);
                continue;
            };
            self.debt_bytes = 0;
            if requested_at + period > now {
                self.confirmed.push(requested_at + period, bytes);
            }
        }
        let has_opened = was_full && !self.is_full();
        if has_opened {
            self.reserve_bytes_used = 0;
        }
        has_opened
    }

    const fn bytes_max(&self) -> usize {
        self.bytes_min + self.confirmed.total
    }
}

/// A queue of numbers of bytes, each with a time.
#[derive(Debug, Default)]
struct TimedBytes {
    entries: VecDeque<(Duration, usize)>,
    total: usize,
}

impl TimedBytes {
    fn push(&mut self, time: Duration, bytes: usize) {
        self.entries.push_back((time, bytes));
        self.total += bytes;
    }

    /// Takes the oldest entry, unless its time is after `limit`.
    fn pop_due(&mut self, limit: Duration) -> Option<(Duration, usize)> {
        let (time, bytes) = self.entries.pop_front_if(|(time, _)| *time <= limit)?;
        self.total -= bytes;
        Some((time, bytes))
    }
}
