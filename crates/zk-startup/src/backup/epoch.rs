//! Epochs for restored histories. Only the clock survives the loss of all disks, so an epoch can
//! stand for a time.

use std::time::{SystemTime, UNIX_EPOCH};

use zk_proto::quorum::HistoryId;

/// The highest epoch in which a restored history may begin. It leaves 16 million elections before
/// zxids become negative.
pub const RESTORED_EPOCH_MAX: u32 = (1 << 31) - (1 << 24);
const EPOCH_STEP: u32 = 1 << 15;
/// The time of epoch 0: the beginning of 2025, in seconds since 1970.
const EPOCH_ORIGIN_SECONDS: u64 = 1_735_689_600;

/// An epoch that is at least 32,768 above `known`. The result is rounded, so that members whose
/// epochs differ a little usually get the same one.
#[must_use]
pub const fn epoch_above(known: u32) -> u32 {
    (known / EPOCH_STEP + 2).saturating_mul(EPOCH_STEP)
}

/// The epoch that stands for the present time: the seconds since the beginning of 2025.
#[must_use]
#[expect(clippy::disallowed_methods, reason = "this epoch is a time")]
pub fn clock_epoch() -> u32 {
    let since_1970 = SystemTime::now().duration_since(UNIX_EPOCH);
    let seconds = since_1970.unwrap_or_default().as_secs();
    u32::try_from(seconds.saturating_sub(EPOCH_ORIGIN_SECONDS)).unwrap_or(u32::MAX)
}

/// An unused id: the [`clock_epoch`], followed by 96 random bits.
#[must_use]
pub fn generate_history_id() -> HistoryId {
    HistoryId(u128::from(clock_epoch()) << 96 | rand::random::<u128>() >> 32)
}

/// The [`clock_epoch`] at which an id was generated. All members of an ensemble agree on it.
#[must_use]
pub const fn creation_epoch(id: HistoryId) -> u32 {
    (id.0 >> 96) as u32
}
