//! `zk restore-step`: the steps of `zk restore --hosts` that run on a member, as the server's user.

use std::io::{self, BufRead as _, Write as _};
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context as _, Result, anyhow};
use clap::Subcommand;
use serde::{Deserialize, Serialize};
use zk_startup::backup::{BackupSummary, clock_epoch, longest_session_timeout};
use zk_storage::RealFileSystem;

use crate::backup::PendingFile;
use crate::local_server::load_config;
use crate::restore::directories::{check_server_is_stopped, lock_directories};

/// The name of a member's copy of the backup, in its `dataDir`. The restore overwrites and
/// removes this file, so the name must differ from those that operators give their backups.
const BACKUP_FILE_NAME: &str = "restore-step.tmp";

/// The subcommands of `restore-step`.
#[derive(Debug, Subcommand)]
pub(crate) enum RestoreStep {
    /// Save and verify the backup on standard input, and describe this member
    Receive { config: PathBuf },
    /// Check that no server uses the data directories. Print their newest zxid and longest timeout
    Lock { config: PathBuf },
}

/// The answer of a member that has received the backup.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct MemberReport {
    /// `None` for a standalone server.
    pub(super) membership: Option<ReportedMembership>,
    pub(super) session_timeout_max: Duration,
    /// The member's [`clock_epoch`].
    pub(super) clock: u32,
    pub(super) backup_file: String,
}

#[derive(Debug, Serialize, Deserialize)]
pub(super) struct ReportedMembership {
    pub(super) id: i64,
    /// The `server.N` lines of the configuration files.
    pub(super) lines: String,
}

pub(crate) fn run(step: &RestoreStep) -> Result<()> {
    let answer = match step {
        RestoreStep::Receive { config } => serde_json::to_string(&receive_backup(config)?)?,
        RestoreStep::Lock { config } => {
            let config = load_config(config)?;
            check_server_is_stopped(&config)?;
            let target = lock_directories(&config.data_dir, &config.data_log_dir)?;
            let timeout = longest_session_timeout(&config.data_dir, &config.data_log_dir);
            serde_json::to_string(&(target.newest_zxid()?.0, timeout))?
        }
    };
    Ok(writeln!(io::stdout(), "{answer}")?)
}

fn receive_backup(config_file: &Path) -> Result<MemberReport> {
    let config = load_config(config_file)?;
    let path = config.data_dir.join(BACKUP_FILE_NAME);
    let mut file = PendingFile::create(&path, true)?;
    let mut input = io::stdin().lock();
    loop {
        let chunk = input.fill_buf().context("cannot receive the backup")?;
        if chunk.is_empty() {
            break;
        }
        file.append(chunk)?;
        let length = chunk.len();
        input.consume(length);
    }
    // The text of the error already contains its cause.
    BackupSummary::verify_file(&RealFileSystem, file.temporary_path())
        .map_err(|error| anyhow!("{error}"))?;
    file.persist()?;
    let membership = config.membership.map(|membership| ReportedMembership {
        id: membership.id.0,
        lines: membership.ensemble.to_string(),
    });
    Ok(MemberReport {
        membership,
        session_timeout_max: config.core.session_timeout_max,
        clock: clock_epoch(),
        backup_file: path.to_string_lossy().into_owned(),
    })
}
