//! `zk backup`: saves the snapshot of a running server, and checks such files.
//!
//! The snapshot arrives on an ordinary session, so it needs no options of its own.
#![expect(
    clippy::disallowed_methods,
    reason = "it limits the wait for a busy server"
)]

mod file;

use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::anyhow;
use bytes::Bytes;
use clap::Args;
use indicatif::HumanBytes;
use serde_json::json;
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep};
use zk_client::{Client, ErrorCode, ErrorKind};
use zk_startup::backup::{BackupError, BackupSummary};
use zk_storage::RealFileSystem;

use crate::error::{CliError, Result, print_notice, usage_error};
use crate::options::GlobalOptions;
use crate::output::{HexId, Printer, TextOrJson, start_spinner};
use crate::runtime::{block_on, run_until_ctrl_c};
use crate::session::CliSession;
pub(crate) use file::PendingFile;

/// By default, a server begins a snapshot at most every 300 ms.
const BUSY_RETRY_DELAY: Duration = Duration::from_millis(350);

#[derive(Debug, Args)]
pub(crate) struct BackupArgs {
    /// The backup file
    file: PathBuf,
    /// Only check an existing file. This needs no server
    #[arg(long, conflicts_with = "overwrite")]
    verify: bool,
    /// Replace an existing file, after the backup is complete
    #[arg(long)]
    overwrite: bool,
    /// Accept a snapshot during which Apache's server applied writes
    #[arg(long)]
    allow_inconsistent: bool,
}

pub(crate) fn run(options: &GlobalOptions, args: &BackupArgs) -> Result {
    if args.verify {
        return print_summary(options, &args.file, verify(options, args, &args.file)?);
    }
    let file = block_on(run_until_ctrl_c(download_from_any(options, args)))?;
    let summary = verify(options, args, file.temporary_path())?;
    file.persist()?;
    print_summary(options, &args.file, summary)
}

/// Tries the servers in their order. The error is that of the last one.
async fn download_from_any(options: &GlobalOptions, args: &BackupArgs) -> Result<PendingFile> {
    let servers = options.servers()?;
    if !servers.chroot().trim_matches('/').is_empty() {
        return usage_error("a backup contains the whole tree: remove the path from --server");
    }
    let mut failure = None;
    for host in servers.hosts() {
        if let Some(error) = failure.take() {
            print_notice(options.json, format_args!("{error}; trying {host}"));
        }
        let mut file = PendingFile::create(&args.file, args.overwrite)?;
        let options = GlobalOptions {
            server: host.to_string(),
            ..options.clone()
        };
        match download_from(&options, &mut file).await {
            Ok(()) => return Ok(file),
            Err(error) => failure = Some(error),
        }
    }
    Err(failure.unwrap_or(CliError::NoServingServer))
}

async fn download_from(options: &GlobalOptions, file: &mut PendingFile) -> Result {
    let session = CliSession::open(options, mpsc::channel(1).0).await?;
    let downloaded = download(session.root_handle(), options.timeout, file).await;
    session.close().await;
    downloaded
}

async fn download(zk: &Client, wait_max: Duration, file: &mut PendingFile) -> Result {
    // The server catches up with its leader, so that the backup has all acknowledged writes.
    zk.sync("/").await?;
    let spinner = start_spinner("downloading".to_owned());
    let mut bytes = begin_snapshot(zk, wait_max)
        .await
        .map_err(explain_failure)?;
    let mut offset = 0;
    while !bytes.is_empty() {
        file.append(&bytes)?;
        offset += bytes.len() as u64;
        spinner.set_message(format!("downloaded {}", HumanBytes(offset)));
        bytes = zk.read_snapshot(offset).await.map_err(explain_failure)?;
    }
    Ok(())
}

/// Returns the first bytes. Waits up to `wait_max` while the server sends another snapshot.
async fn begin_snapshot(zk: &Client, wait_max: Duration) -> zk_client::Result<Bytes> {
    let start = Instant::now();
    loop {
        match zk.read_snapshot(0).await {
            Err(error) if error.kind() == ErrorKind::Throttled && start.elapsed() < wait_max => {
                sleep(BUSY_RETRY_DELAY).await;
            }
            result => return result,
        }
    }
}

fn explain_failure(error: zk_client::Error) -> CliError {
    let reason = match error.kind() {
        ErrorKind::NoAuth => {
            "access denied: authenticate as the super user, or as an administrator of all znodes \
             (see --auth); the server's log has the reason"
        }
        ErrorKind::Unimplemented => {
            "it is Apache's server, or has admin.snapshot.enabled=false; `zk restore DATADIR \
             --output FILE` makes a backup from a server's files"
        }
        ErrorKind::Throttled => "it is sending another one; try again, or raise --timeout",
        _ if error.kind().code() == ErrorCode::BAD_ARGUMENTS => {
            "the connection was lost during the download; try again"
        }
        _ => return error.into(),
    };
    anyhow!("the server sends no snapshot: {reason}").into()
}

fn verify(options: &GlobalOptions, args: &BackupArgs, path: &Path) -> Result<BackupSummary> {
    let summary = with_spinner("checking the backup", || {
        BackupSummary::verify_file(&RealFileSystem, path)
    })?;
    check_consistency(options, summary, args.allow_inconsistent)?;
    Ok(summary)
}

pub(crate) fn check_consistency(
    options: &GlobalOptions,
    summary: BackupSummary,
    is_allowed: bool,
) -> Result {
    let what = "the data is inconsistent: Apache's server applied writes while it wrote the \
                snapshot, or the logs do not belong to the snapshot";
    if summary.is_inconsistent {
        if !is_allowed {
            return Err(CliError::InvalidData(format!(
                "{what}; `zk restore DATADIR --output FILE` makes a consistent backup from a \
                 server's files, and --allow-inconsistent accepts this data"
            )));
        }
        print_notice(options.json, format_args!("{what}"));
    }
    Ok(())
}

pub(crate) fn print_summary(
    options: &GlobalOptions,
    file: &Path,
    summary: BackupSummary,
) -> Result {
    let BackupSummary { znodes, zxid, .. } = summary;
    Ok(Printer::new(options.json).print(&TextOrJson {
        text: format!("{}: {znodes} znodes at zxid {zxid}", file.display()),
        json: json!({
            "file": file.to_string_lossy(),
            "znodes": znodes,
            "zxid": HexId(zxid.0),
            "inconsistent": summary.is_inconsistent,
        }),
    })?)
}

/// Shows `message` on a terminal while `work` runs.
pub(crate) fn with_spinner<T>(message: &'static str, work: impl FnOnce() -> T) -> T {
    let _spinner = start_spinner(message.to_owned());
    work()
}

impl From<BackupError> for CliError {
    fn from(error: BackupError) -> Self {
        Self::InvalidData(error.to_string())
    }
}
