//! `zk restore --hosts`: restores a whole ensemble over SSH (ADR 20).
//!
//! ```text
//! copy and check ─> stop ─> lock ─> write ─> wait for old sessions ─> start ─> confirm
//! ```
//!
//! Each step ends on all hosts before the next one begins. The command keeps no state: a second
//! run stops all members again, and begins another history.
#![expect(
    clippy::disallowed_methods,
    reason = "it waits for sessions and servers"
)]

mod checks;
mod remote;
pub(crate) mod steps;

use std::cell::Cell;
use std::path::Path;
use std::time::Duration;

use anyhow::{Result, anyhow, ensure};
use serde_json::json;
use tokio::time::{Instant, sleep, sleep_until};
use zk_proto::Zxid;
use zk_startup::backup::{BackupSummary, RestoreTicket, clock_epoch};
use zk_storage::RealFileSystem;

use super::RestoreArgs;
use crate::args::GlobalOptions;
use crate::backup::{check_consistency, with_spinner};
use crate::error::{CliError, print_notice};
use crate::output::{HexId, Printer, TextOrJson};
use remote::RemoteHost;
use steps::MemberReport;

const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// The state in which a failure leaves the ensemble. A run knows nothing about earlier runs.
#[derive(Debug, Clone, Copy)]
enum RestorePhase {
    Checking,
    Stopping,
    Writing,
    Starting,
}

impl RestorePhase {
    const fn describe_state(self) -> &'static str {
        match self {
            Self::Checking => "this run has stopped no member, and has changed no data",
            Self::Stopping => {
                "members may be stopped, and this run has changed no data: run this command again. \
                 Start the members instead only if no earlier run has begun to restore them"
            }
            Self::Writing => {
                "all members are stopped, and some may have the restored data: start no member, \
                 and run this command again"
            }
            Self::Starting => {
                "all members have the restored data: start those that do not run, and check them \
                 with zk ensemble. Running this command again would drop the writes since the start"
            }
        }
    }
}

/// A host that has received the backup.
#[derive(Debug)]
struct CheckedHost {
    host: RemoteHost,
    report: MemberReport,
}

#[derive(Debug)]
struct EnsembleRestore<'a> {
    options: &'a GlobalOptions,
    args: &'a RestoreArgs,
    phase: Cell<RestorePhase>,
}

pub(super) fn restore(options: &GlobalOptions, args: &RestoreArgs) -> crate::error::Result {
    let summary = with_spinner("checking the backup", || {
        BackupSummary::verify_file(&RealFileSystem, &args.source)
    })?;
    check_consistency(options, summary, args.allow_inconsistent)?;
    let restore = EnsembleRestore {
        options,
        args,
        phase: Cell::new(RestorePhase::Checking),
    };
    let work = async { restore.run().await.map_err(CliError::Other) };
    let roles = crate::block_on(crate::run_until_ctrl_c(work)).inspect_err(|_| {
        restore.announce(restore.phase.get().describe_state());
    })?;

    let BackupSummary { znodes, zxid, .. } = summary;
    let mut text = format!("restored the backup with {znodes} znodes at zxid {zxid}");
    let mut members = Vec::new();
    for (host, role) in args.hosts.iter().zip(roles) {
        text += &format!("\n  {host}: {role}");
        members.push(json!({ "host": host, "role": role }));
    }
    let json = json!({ "source_zxid": HexId(zxid.0), "members": members });
    Ok(Printer::new(options.json).print(&TextOrJson { text, json })?)
}

impl EnsembleRestore<'_> {
    /// Returns the role of each host.
    async fn run(&self) -> Result<Vec<String>> {
        let members = self.copy_and_check(&self.args.source).await?;

        self.phase.set(RestorePhase::Stopping);
        let (newest_zxid, session_timeout) = self.stop_and_lock(&members).await?;
        let timeouts = members
            .iter()
            .map(|member| member.report.session_timeout_max);
        let timeout_max = timeouts.max().unwrap_or_default();
        let sessions_end = Instant::now() + session_timeout.unwrap_or(timeout_max).min(timeout_max);

        self.phase.set(RestorePhase::Writing);
        self.write_data(&members, newest_zxid).await?;
        let seconds = sessions_end.duration_since(Instant::now()).as_secs();
        self.announce(&format!(
            "waiting {seconds} s, because disconnected clients may still rely on their locks"
        ));
        sleep_until(sessions_end).await;

        self.phase.set(RestorePhase::Starting);
        self.start_servers(&members).await?;
        let mut roles = Vec::new();
        for member in &members {
            roles.push(self.wait_for_role(&member.host).await?);
        }
        Ok(roles)
    }

    async fn copy_and_check(&self, backup: &Path) -> Result<Vec<CheckedHost>> {
        let mut members = Vec::new();
        for name in &self.args.hosts {
            self.announce(&format!("copying the backup to {name}"));
            let host = RemoteHost::new(name, self.args.sudo);
            let began = clock_epoch();
            let report = host.send_backup(backup).await?;
            checks::check_clock(name, report.clock, began..=clock_epoch())?;
            members.push(CheckedHost { host, report });
        }
        checks::check_one_ensemble(&members)?;
        Ok(members)
    }

    /// Returns the zxid above which the restored history must begin, and the longest session
    /// timeout in the readable data.
    async fn stop_and_lock(&self, members: &[CheckedHost]) -> Result<(Zxid, Option<Duration>)> {
        for CheckedHost { host, .. } in members {
            self.announce(&format!("stopping {host}"));
            host.stop_server().await?;
        }
        let mut longest_timeout = None;
        let mut newest_zxid = Zxid(self.args.above_zxid.unwrap_or(0));
        for CheckedHost { host, .. } in members {
            let (zxid, timeout) = host.inspect_data().await?;
            newest_zxid = newest_zxid.max(zxid);
            longest_timeout = longest_timeout.max(timeout);
        }
        Ok((newest_zxid, longest_timeout))
    }

    /// The first member issues the ticket, and the others use it.
    async fn write_data(&self, members: &[CheckedHost], newest_zxid: Zxid) -> Result<()> {
        let mut ticket: Option<RestoreTicket> = None;
        for CheckedHost { host, report } in members {
            self.announce(&format!("restoring {host}"));
            let history = match ticket {
                None => format!("--above-zxid {:x}", newest_zxid.0),
                Some(ticket) => format!("--ticket {ticket}"),
            };
            ticket = Some(host.write_data(&report.backup_file, &history).await?);
        }
        let latest_clock = clock_epoch().saturating_add(checks::CLOCK_ERROR_SECONDS_MAX);
        if ticket.is_some_and(|ticket| ticket.epoch > latest_clock) {
            self.announce(
                "the restored epoch is ahead of the clock: give later restores --above-zxid, so \
                 that fencing tokens keep growing",
            );
        }
        Ok(())
    }

    /// Tries all hosts, because the others may be a quorum.
    async fn start_servers(&self, members: &[CheckedHost]) -> Result<()> {
        let mut failures = Vec::new();
        for CheckedHost { host, .. } in members {
            self.announce(&format!("starting {host}"));
            if let Err(error) = host.start_server().await {
                failures.push(format!("{error:#}"));
            }
        }
        ensure!(failures.is_empty(), "{}", failures.join("\n"));
        Ok(())
    }

    async fn wait_for_role(&self, host: &RemoteHost) -> Result<String> {
        let deadline = Instant::now() + self.options.timeout;
        loop {
            let failure = match host.query_role().await {
                Ok(role) if role == "read-only" => anyhow!("{host} has no leader"),
                Ok(role) => return Ok(role),
                Err(error) => error,
            };
            if Instant::now() >= deadline {
                return Err(failure);
            }
            sleep(POLL_INTERVAL).await;
        }
    }

    fn announce(&self, text: &str) {
        print_notice(self.options.json, format_args!("{text}"));
    }
}
