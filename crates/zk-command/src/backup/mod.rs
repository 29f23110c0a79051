//! `zk backup`: saves the snapshot of a running server, and checks such files.

mod admin_client;
mod file;

use std::path::{Path, PathBuf};

use anyhow::{Context as _, anyhow};
use clap::Args;
use serde_json::json;
use tokio::sync::mpsc;
use zk_startup::backup::{Backup, BackupError};
use zk_storage::RealFileSystem;

use crate::args::GlobalOptions;
use crate::error::{CliError, Result, print_notice, usage_error};
use crate::output::{Printer, TextOrJson, start_spinner};
use crate::session::CliSession;
use admin_client::AdminClient;
pub(crate) use file::PendingFile;

#[derive(Debug, Args)]
pub(crate) struct BackupArgs {
    /// The backup file
    file: PathBuf,
    /// Only check an existing file. This needs no server
    #[arg(long, conflicts_with_all = ["overwrite", "admin_port", "admin_path"])]
    verify: bool,
    /// Replace an existing file, after the backup is complete
    #[arg(long)]
    overwrite: bool,
    /// The admin.serverPort of the servers in --server
    #[arg(long, default_value_t = 8080, value_name = "PORT")]
    admin_port: u16,
    /// Use HTTPS there, with the files of the --tls options
    #[arg(long)]
    admin_https: bool,
    /// Their admin.commandURL
    #[arg(long, default_value = "/commands", value_name = "PATH")]
    admin_path: String,
    /// Accept a snapshot during which Apache's server applied writes
    #[arg(long)]
    allow_inconsistent: bool,
}

pub(crate) fn run(options: &GlobalOptions, args: &BackupArgs) -> Result {
    if args.verify {
        return print_summary(options, &args.file, &verify(options, args, &args.file)?);
    }
    let file = crate::block_on(crate::run_until_ctrl_c(download_from_any(options, args)))?;
    let backup = verify(options, args, file.temporary_path())?;
    file.persist()?;
    print_summary(options, &args.file, &backup)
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
        let admin = AdminClient::new(options, args, host.host.as_str())?;
        let options = GlobalOptions {
            server: host.to_string(),
            ..options.clone()
        };
        let downloaded = async {
            sync_server(&options, &admin).await?;
            Ok(admin
                .download_snapshot(&mut file)
                .await
                .context(admin.to_string())?)
        };
        match downloaded.await {
            Ok(()) => return Ok(file),
            Err(error) => failure = Some(error),
        }
    }
    Err(failure.unwrap_or(CliError::NoServingServer))
}

/// Lets the server catch up with its leader, so that the backup has all acknowledged writes. Also
/// checks that the admin port belongs to this server, and not to another one on its machine.
async fn sync_server(options: &GlobalOptions, admin: &AdminClient) -> Result {
    let session = CliSession::open(options, mpsc::channel(1).0).await?;
    let zk = session.root_handle();
    let checked = async {
        zk.sync("/").await?;
        if admin
            .has_session(zk.session().id())
            .await
            .context(admin.to_string())?
        {
            return Ok(());
        }
        Err(anyhow!(
            "{admin} does not belong to {}: set --admin-port",
            options.server
        )
        .into())
    };
    let checked = checked.await;
    session.close().await;
    checked
}

fn verify(options: &GlobalOptions, args: &BackupArgs, path: &Path) -> Result<Backup> {
    let backup = with_spinner("checking the backup", || {
        Backup::read_file(&RealFileSystem, path)
    })?;
    check_consistency(options, &backup, args.allow_inconsistent)?;
    Ok(backup)
}

pub(crate) fn check_consistency(
    options: &GlobalOptions,
    backup: &Backup,
    is_allowed: bool,
) -> Result {
    let what = "the data is inconsistent: Apache's server applied writes while it wrote the \
                snapshot, or the logs do not belong to the snapshot";
    if backup.is_inconsistent() {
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

pub(crate) fn print_summary(options: &GlobalOptions, file: &Path, backup: &Backup) -> Result {
    let (znodes, zxid) = (backup.tree().view().node_count(), backup.zxid());
    Ok(Printer::new(options.json).print(&TextOrJson {
        text: format!("{}: {znodes} znodes at zxid {zxid}", file.display()),
        json: json!({
            "file": file.to_string_lossy(),
            "znodes": znodes,
            "zxid": zxid.to_string(),
            "inconsistent": backup.is_inconsistent(),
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
