//! `zk holders` for a time lease: prints the ids that have it.

use std::io::{self, Write};

use jiff::Timestamp;
use serde::Serialize;
use zk_inspect::LeaseReport;

use crate::output::{Printable, format_date};

#[derive(Debug, Serialize)]
pub(super) struct LeasesReport {
    path: String,
    kind: &'static str,
    holders: Vec<LeaseReport>,
}

impl LeasesReport {
    pub(super) fn new(path: &str, mut leases: Vec<LeaseReport>) -> Self {
        leases.retain(is_held);
        Self {
            path: path.to_owned(),
            kind: "time_lease",
            holders: leases,
        }
    }
}

/// Whether the lease lasts by the clock of this machine.
pub(super) fn is_held(lease: &LeaseReport) -> bool {
    Timestamp::now().as_millisecond() < lease.end_ms
}

impl Printable for LeasesReport {
    fn write_text(&self, out: &mut dyn Write) -> io::Result<()> {
        let holding = self.holders.len();
        writeln!(out, "time lease {}: {holding} holding", self.path)?;
        for lease in &self.holders {
            // Any client can write the id, so it must not control the terminal.
            let id = lease.id.replace(char::is_control, " ");
            writeln!(out, "\nholder   {id}")?;
            writeln!(out, "until    {}", format_date(lease.end_ms))?;
            writeln!(out, "znode    {}", lease.path)?;
        }
        Ok(())
    }
}
