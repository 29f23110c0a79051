//! The id and the first epoch of a restored history. All members need the same ones.
//!
//! A backup cannot show which epochs the ensemble used later, or which ones earlier restores
//! chose. So the epoch is the time in seconds: see `docs/adr/0020-backup-and-restore.md`.

use std::fmt;
use std::str::FromStr;

use anyhow::{Result, ensure};
use zk_proto::Zxid;
use zk_proto::quorum::HistoryId;
use zk_startup::backup::epoch_above;

/// A restore waits at most this long until the clock has reached its epoch.
pub(super) const CLOCK_WAIT_SECONDS_MAX: u32 = 30;
/// A ticket that stayed in a script would repeat the zxids of its first use.
const TICKET_SECONDS_MAX: u32 = 6 * 60 * 60;

/// As text: `ID-EPOCH-CHECKSUM`, in hexadecimal.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct RestoreTicket {
    pub(super) id: HistoryId,
    pub(super) epoch: u32,
    /// Covers the id, the epoch and the checksum of the backup.
    checksum: u32,
}

impl RestoreTicket {
    pub(super) fn new(id: HistoryId, epoch: u32, backup_checksum: u64) -> Self {
        let checksum = crc32fast::hash(format!("{id} {epoch} {backup_checksum}").as_bytes());
        Self {
            id,
            epoch,
            checksum,
        }
    }

    /// Checks that a member whose files reach `newest_zxid` may restore with this ticket.
    pub(super) fn check(self, backup_checksum: u64, newest_zxid: Zxid, clock: u32) -> Result<()> {
        ensure!(
            self == Self::new(self.id, self.epoch, backup_checksum),
            "the ticket is mistyped or belongs to other data: restore the same backup on every \
             member"
        );
        let advice = "if the restored ensemble runs, start this member with empty directories; \
                      otherwise restore this member without --ticket, and all others with its \
                      ticket";
        ensure!(
            newest_zxid <= Zxid::of_epoch(self.epoch).next(),
            "the files reach zxid {newest_zxid}, which is newer than the ticket: {advice}"
        );
        ensure!(
            clock.saturating_sub(self.epoch) <= TICKET_SECONDS_MAX,
            "the ticket has expired: {advice}"
        );
        Ok(())
    }
}

/// The first epoch of a restored history, above the `clock` and the newest `known` epoch.
pub(super) fn choose_epoch(clock: u32, known: u32) -> u32 {
    if known.saturating_sub(clock) < CLOCK_WAIT_SECONDS_MAX {
        clock.max(known).saturating_add(1)
    } else {
        epoch_above(known)
    }
}

impl fmt::Display for RestoreTicket {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}-{:x}-{:08x}", self.id, self.epoch, self.checksum)
    }
}

impl FromStr for RestoreTicket {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let parse = || {
            let mut parts = text.trim().splitn(3, '-');
            Some(Self {
                id: parts.next()?.parse().ok()?,
                epoch: u32::from_str_radix(parts.next()?, 16).ok()?,
                checksum: u32::from_str_radix(parts.next()?, 16).ok()?,
            })
        };
        parse().ok_or("expected the line that the restore of the first member printed")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_epoch_is_above_the_clock_and_every_known_epoch() {
        assert_eq!(choose_epoch(86_400, 7), 86_401);
        assert_eq!(choose_epoch(86_400, 86_402), 86_403);
        assert!(choose_epoch(86_400, 1_000_000) > 1_032_768);
    }

    #[test]
    fn a_ticket_is_valid_for_one_backup_one_history_and_six_hours() {
        let ticket = RestoreTicket::new(HistoryId(5), 100, 42);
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
}
