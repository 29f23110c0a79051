//! Restores into the data directories of one stopped server.

use std::io::ErrorKind;
use std::net::TcpListener;
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{anyhow, ensure};
use serde_json::json;
use zk_proto::Zxid;
use zk_startup::Config;
use zk_startup::backup::{
    Backup, BackupError, RestoreTicket, clock_epoch, default_start_delay, generate_cluster_id,
};
use zk_startup::config::ListenAddress;
use zk_storage::{RealFileSystem, RestoreTarget, StorageConfig};

use super::RestoreArgs;
use crate::backup::{check_consistency, with_spinner};
use crate::error::{Result, print_notice};
use crate::local_server::load_config;
use crate::options::GlobalOptions;
use crate::output::{HexId, Printer, TextOrJson};

/// Prints only the ticket to standard output, so that a script can pass it on.
pub(super) fn restore(
    options: &GlobalOptions,
    args: &RestoreArgs,
    backup: Backup,
    newest_source_zxid: Zxid,
) -> Result {
    // The text of a storage error already contains its cause.
    let (target, start_delay) = open_target(args).map_err(|error| anyhow!("{error}"))?;
    let newest_zxid = target
        .newest_zxid()
        .map_err(BackupError::from)?
        .max(newest_source_zxid);
    let ticket = if let Some(ticket) = args.ticket {
        let checked = ticket.check(backup.checksum(), newest_source_zxid, clock_epoch());
        checked.map_err(BackupError::from)?;
        ticket
    } else {
        let known = newest_zxid.max(Zxid(args.above_zxid.unwrap_or(0)));
        issue_ticket(options, &backup, known)?
    };
    let (source_zxid, ephemerals) = (backup.zxid(), backup.tree().ephemeral_count());
    let target = target.with_start_delay(start_delay);
    let restore = || backup.restore_with_ticket(target, ticket);
    let first_zxid = with_spinner("writing the data directory", restore)?;
    print_notice(
        options.json,
        format_args!(
            "restored the state at zxid {source_zxid} without its {ephemerals} ephemeral znodes; \
             the history continues at {first_zxid}. Restore all other members with --ticket \
             before you start any member. The server will wait {start_delay:?} from now for the \
             old sessions to end, and then serve clients"
        ),
    );
    Ok(Printer::new(options.json).print(&TextOrJson {
        text: ticket.to_string(),
        json: json!({
            "ticket": ticket.to_string(),
            "cluster_id": ticket.id.to_string(),
            "source_zxid": HexId(source_zxid.0),
            "first_zxid": HexId(first_zxid.0),
            "start_delay_ms": start_delay.as_millis(),
        }),
    })?)
}

/// Restores a member from which all others copy the data, so that they need no ticket. The
/// member gets no start delay, so the caller must wait before it lets the member start.
pub(crate) fn restore_first_member(
    options: &GlobalOptions,
    backup_file: &Path,
    storage: StorageConfig,
) -> Result {
    let backup = Backup::read_file(&RealFileSystem, backup_file)?;
    check_consistency(options, backup.summary(), false)?;
    check_owner(&storage.data_dir)?;
    let target = RestoreTarget::open(Arc::new(RealFileSystem), storage)
        .map_err(|error| anyhow!("{error}"))?;
    let replaced_zxid = target.newest_zxid().map_err(BackupError::from)?;
    let ticket = issue_ticket(options, &backup, replaced_zxid.max(backup.zxid()))?;
    backup.restore_with_ticket(target, ticket)?;
    Ok(())
}

/// Also returns the start delay, which depends on the data that the restore replaces.
fn open_target(args: &RestoreArgs) -> anyhow::Result<(RestoreTarget, Duration)> {
    let config = load_config(args.config.as_ref().expect("the command line has a target"))?;
    check_server_is_stopped(&config)?;
    check_owner(&config.data_dir)?;
    let storage = StorageConfig {
        data_log_dir: config.data_log_dir.clone(),
        ..StorageConfig::new(&config.data_dir)
    };
    let target = RestoreTarget::open(Arc::new(RealFileSystem), storage)?;
    ensure!(
        args.overwrite || !target.has_data()?,
        "the server of {} has data: add --overwrite to quarantine that data",
        config.data_dir.display()
    );
    let timeout_max = config.core.session_timeout_max;
    let default_delay = || default_start_delay(&config.data_dir, &config.data_log_dir, timeout_max);
    Ok((target, args.start_delay.unwrap_or_else(default_delay)))
}

/// Apache's server ignores the lock on the directories, so only its ports show that it runs.
#[expect(clippy::disallowed_methods, reason = "it probes ports")]
fn check_server_is_stopped(config: &Config) -> anyhow::Result<()> {
    for (address, port) in config.client_port.endpoints() {
        let hosts: &[&str] = match &address {
            ListenAddress::Nowhere => continue,
            ListenAddress::Host(host) => &[host],
            ListenAddress::Loopback => &["127.0.0.1"],
            // macOS reports a conflict only with a socket on the same address.
            ListenAddress::Any | ListenAddress::AnyIpv4 => &["0.0.0.0", "::", "127.0.0.1"],
        };
        let is_in_use = |&host| {
            TcpListener::bind((host, port)).is_err_and(|error| error.kind() == ErrorKind::AddrInUse)
        };
        ensure!(
            !hosts.iter().any(is_in_use),
            "a server still listens on the client port {port}: stop it"
        );
    }
    Ok(())
}

/// Only their owner can read the restored files. A missing directory has no owner to compare.
fn check_owner(dir: &Path) -> anyhow::Result<()> {
    if rustix::process::geteuid().is_root() && dir.try_exists()? {
        let owner = dir.metadata()?.uid();
        ensure!(
            owner == 0,
            "{} belongs to user {owner}, who could not read files of root: run this command with \
             sudo -u '#{owner}'",
            dir.display()
        );
    }
    Ok(())
}

/// Issues a ticket, and waits until the clock has reached its epoch.
fn issue_ticket(options: &GlobalOptions, backup: &Backup, known: Zxid) -> Result<RestoreTicket> {
    let clock = clock_epoch();
    let ticket = RestoreTicket::issue(generate_cluster_id(), backup.checksum(), known, clock);
    let ticket = ticket.map_err(BackupError::from)?;
    match ticket.clock_wait(clock) {
        Some(wait) => with_spinner("waiting for the clock", || std::thread::sleep(wait)),
        None => print_notice(
            options.json,
            format_args!(
                "epoch {} is ahead of the clock: check the time, and give later restores \
                 --above-zxid, so that fencing tokens keep growing",
                known.epoch()
            ),
        ),
    }
    Ok(ticket)
}
