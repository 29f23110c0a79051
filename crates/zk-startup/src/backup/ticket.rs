//! The one rule for the id and the first epoch of a restored history. All members need the same
//! ones, so the first restore issues a ticket and the others use it.
//!
//! A backup cannot show which epochs the ensemble used later, or which ones earlier restores
//! chose. Only the clock survives the loss of all disks. So the epoch is the time in seconds: see
//! `docs/adr/0020-backup-and-restore.md`.

use std::fmt;
use std::str::FromStr;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use zk_proto::Zxid;
use zk_proto::quorum::ClusterId;

/// The highest epoch in which a restored history may begin. It leaves 16 million elections before
/// zxids become negative.
pub const RESTORED_EPOCH_MAX: u32 = (1 << 31) - (1 << 24);
const EPOCH_INCREMENT: u32 = 1 << 15;
/// The time of epoch 0: the beginning of 2025, in seconds since 1970.
const EPOCH_ORIGIN_SECONDS: u64 = 1_735_689_600;
/// A restore waits at most this long until the clock has reached its epoch.
const CLOCK_WAIT_SECONDS_MAX: u32 = 30;
/// A ticket that stayed in a script would repeat the zxids of its first use.
const TICKET_SECONDS_MAX: u32 = 6 * 60 * 60;
const ADVICE: &str = "if the restored ensemble runs, start this member with empty directories; \
                      otherwise restore this member and then all others with a new ticket";

/// The history that a restore begins. As text: `ID-EPOCH-CHECKSUM`, in hexadecimal.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct RestoreTicket {
    /// The id of the restored history.
    pub id: ClusterId,
    /// Its first epoch.
    pub epoch: u32,
    /// Covers the id, the epoch and the checksum of the backup.
    checksum: u32,
}

/// Why a ticket cannot be issued or used.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum TicketError {
    /// The text is no ticket.
    #[error("expected the ticket that the restore of the first member returned")]
    Malformed,
    /// The checksum differs.
    #[error(
        "the ticket is mistyped or belongs to other data: restore the same backup on every member"
    )]
    OtherBackup,
    /// The member has this zxid, so the ticket would repeat zxids.
    #[error("the files reach zxid {0}, which is newer than the ticket: {ADVICE}")]
    Outdated(Zxid),
    /// The ticket is older than six hours.
    #[error("the ticket has expired: {ADVICE}")]
    Expired,
    /// The clock is not set.
    #[error("the clock shows a time before 2025: set the correct time")]
    ClockNotSet,
    /// The clock or a known zxid is too far ahead.
    #[error("cannot restore in epoch {0}, expected at most {RESTORED_EPOCH_MAX}: check the clock")]
    EpochTooHigh(u32),
}

impl RestoreTicket {
    /// Issues a ticket for the unused `id`, with an epoch above the [`clock`](clock_epoch) and
    /// the newest `known` zxid. Let [`clock_wait`](Self::clock_wait) pass before you use it.
    ///
    /// # Errors
    /// [`TicketError`] if the clock is wrong.
    pub fn issue(
        id: ClusterId,
        backup_checksum: u64,
        known: Zxid,
        clock: u32,
    ) -> Result<Self, TicketError> {
        if clock == 0 {
            return Err(TicketError::ClockNotSet);
        }
        let epoch = if known.epoch().saturating_sub(clock) < CLOCK_WAIT_SECONDS_MAX {
            clock.max(known.epoch()).saturating_add(1)
        } else {
            epoch_above(known.epoch())
        };
        if epoch > RESTORED_EPOCH_MAX {
            return Err(TicketError::EpochTooHigh(epoch));
        }
        Ok(Self::new(id, epoch, backup_checksum))
    }

    /// The time until the `clock` has reached the epoch. After it, every later restore chooses a
    /// higher epoch. `None` if the epoch is too far ahead: a later restore must then know it.
    #[must_use]
    pub fn clock_wait(self, clock: u32) -> Option<Duration> {
        let seconds = self.epoch.saturating_sub(clock);
        (seconds <= CLOCK_WAIT_SECONDS_MAX).then(|| Duration::from_secs(seconds.into()))
    }

    /// Checks that a member whose data reaches `newest_zxid` may restore with this ticket.
    ///
    /// # Errors
    /// [`TicketError`].
    pub fn check(
        self,
        backup_checksum: u64,
        newest_zxid: Zxid,
        clock: u32,
    ) -> Result<(), TicketError> {
        if self != Self::new(self.id, self.epoch, backup_checksum) {
            Err(TicketError::OtherBackup)
        } else if newest_zxid > Zxid::of_epoch(self.epoch).next() {
            Err(TicketError::Outdated(newest_zxid))
        } else if clock.saturating_sub(self.epoch) > TICKET_SECONDS_MAX {
            Err(TicketError::Expired)
        } else {
            Ok(())
        }
    }

    fn new(id: ClusterId, epoch: u32, backup_checksum: u64) -> Self {
        let checksum = crc32fast::hash(format!("{id} {epoch} {backup_checksum}").as_bytes());
        Self {
            id,
            epoch,
            checksum,
        }
    }
}

/// The epoch that stands for the present time: the seconds since the beginning of 2025.
#[must_use]
#[expect(clippy::disallowed_methods, reason = "this epoch is a time")]
pub fn clock_epoch() -> u32 {
    let since_1970 = SystemTime::now().duration_since(UNIX_EPOCH);
    let seconds = since_1970.unwrap_or_default().as_secs();
    u32::try_from(seconds.saturating_sub(EPOCH_ORIGIN_SECONDS)).unwrap_or(u32::MAX)
}

/// Returns an epoch that is at least 32,768 above the epoch `known`.
///
/// A restore usually takes its epoch from the [clock](clock_epoch). It uses this function if the
/// old data already has a higher epoch. The old ensemble may have held more elections after
/// `known`, each with a new epoch. The gap keeps the restored zxids above those too.
#[must_use]
pub const fn epoch_above(known: u32) -> u32 {
    (known / EPOCH_INCREMENT + 2).saturating_mul(EPOCH_INCREMENT)
}

/// An unused id of 128 random bits.
#[must_use]
pub fn generate_cluster_id() -> ClusterId {
    ClusterId(rand::random())
}

impl fmt::Display for RestoreTicket {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}-{:x}-{:08x}", self.id, self.epoch, self.checksum)
    }
}

impl FromStr for RestoreTicket {
    type Err = TicketError;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let parse = || {
            let mut parts = text.trim().splitn(3, '-');
            Some(Self {
                id: parts.next()?.parse().ok()?,
                epoch: u32::from_str_radix(parts.next()?, 16).ok()?,
                checksum: u32::from_str_radix(parts.next()?, 16).ok()?,
            })
        };
        parse().ok_or(TicketError::Malformed)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn issue(known_epoch: u32, clock: u32) -> Result<RestoreTicket, TicketError> {
        RestoreTicket::issue(ClusterId(5), 42, Zxid::of_epoch(known_epoch), clock)
    }

    #[test]
    fn the_epoch_is_above_the_clock_and_every_known_epoch() {
        assert_eq!(issue(7, 86_400).unwrap().epoch, 86_401);
        assert_eq!(issue(86_402, 86_400).unwrap().epoch, 86_403);
        let far_ahead = issue(1_000_000, 86_400).unwrap();
        assert!(far_ahead.epoch > 1_032_768);
        assert_eq!(far_ahead.clock_wait(86_400), None);
        assert_eq!(issue(7, 0), Err(TicketError::ClockNotSet));
        assert!(issue(7, RESTORED_EPOCH_MAX).is_err());
    }

    #[test]
    fn after_the_wait_a_restore_that_knows_nothing_gets_a_higher_epoch() {
        for known_epoch in 990..1_030 {
            let first = issue(known_epoch, 1_000).unwrap();
            let wait = u32::try_from(first.clock_wait(1_000).unwrap().as_secs()).unwrap();
            assert!(issue(0, 1_000 + wait).unwrap().epoch > first.epoch);
        }
    }

    #[test]
    fn a_ticket_is_valid_for_one_backup_one_history_and_six_hours() {
        let ticket = RestoreTicket::new(ClusterId(5), 100, 42);
        assert_eq!(ticket.to_string().parse(), Ok(ticket));
        let first = Zxid::of_epoch(100).next();
        assert!(ticket.check(42, first, 21_700).is_ok());
        assert!(ticket.check(42, first, 21_701).is_err());
        assert!(ticket.check(43, first, 100).is_err());
        assert!(ticket.check(42, first.next(), 100).is_err());
        let mistyped = RestoreTicket {
            epoch: 101,
            ..ticket
        };
        assert!(mistyped.check(42, first, 100).is_err());
    }

    #[test]
    fn a_ticket_matches_its_golden_file() {
        let golden = include_str!("../../../../tests/golden/formats/ticket.txt");
        let ticket = RestoreTicket::new(ClusterId(0xabc << 70), 0x1a2b, 42);
        assert_eq!(format!("{ticket}\n"), golden);
        assert_eq!(golden.parse(), Ok(ticket));
    }
}
