//! `zk holders` for a time lease: prints the ids that have it, and those that wait.

use std::io::{self, Write};

use jiff::Timestamp;
use serde::Serialize;
use zk_inspect::{LeaseReport, LeaseTaker, TreeReader, read_takers};

use super::holders::WAITERS_SHOWN_MAX;
use crate::error::Result;
use crate::output::{Printable, format_date};

#[derive(Debug, Serialize)]
pub(super) struct LeasesReport {
    path: String,
    kind: &'static str,
    holders: Vec<LeaseReport>,
    /// The oldest comes first.
    waiters: Vec<LeaseTaker>,
}

impl LeasesReport {
    /// Adds the waiting clients to these records.
    pub(super) async fn read(
        zk: &dyn TreeReader,
        path: &str,
        mut leases: Vec<LeaseReport>,
    ) -> Result<Self> {
        leases.retain(is_held);
        Ok(Self {
            path: path.to_owned(),
            kind: "time_lease",
            holders: leases,
            waiters: read_takers(zk, path).await?,
        })
    }
}

/// Whether the lease lasts by the clock of this machine.
pub(super) fn is_held(lease: &LeaseReport) -> bool {
    Timestamp::now().as_millisecond() < lease.end_ms
}

impl Printable for LeasesReport {
    fn write_text(&self, out: &mut dyn Write) -> io::Result<()> {
        let holding = self.holders.len();
        let waiting = self.waiters.len();
        write!(out, "time lease {}: {holding} holding", self.path)?;
        match waiting {
            0 => writeln!(out)?,
            _ => writeln!(out, ", {waiting} waiting")?,
        }
        for lease in &self.holders {
            // Any client can write the id, so it must not control the terminal.
            let id = lease.id.replace(char::is_control, " ");
            writeln!(out, "\nholder   {id}")?;
            writeln!(out, "until    {}", format_date(lease.end_ms))?;
            writeln!(out, "znode    {}", lease.path)?;
        }
        for waiter in self.waiters.iter().take(WAITERS_SHOWN_MAX) {
            let id = waiter.id.replace(char::is_control, " ");
            writeln!(out, "\nwaiter   {id}")?;
            if let Some(rank) = waiter.rank {
                writeln!(out, "rank     {rank}")?;
            }
            writeln!(out, "since    {}", format_date(waiter.since_ms))?;
        }
        if waiting > WAITERS_SHOWN_MAX {
            writeln!(out, "\n--json lists all {waiting} waiters")?;
        }
        Ok(())
    }
}
