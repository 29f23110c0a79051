//! `zk files purge`: removes old snapshots and logs, as Apache's `zkCleanup.sh` does.

use std::num::NonZeroUsize;
use std::path::PathBuf;

use clap::Args;
use indicatif::{HumanBytes, ProgressBar};
use serde_json::json;
use zk_storage::{ExternalPurge, RealFileSystem, StorageConfig};

use crate::error::{Result, usage_error};
use crate::output::{Printer, TextOrJson, start_spinner};

/// The lowest number of snapshots to keep, as for `autopurge.snapRetainCount`.
const KEEP_MIN: usize = 3;

/// Options of `purge`.
#[derive(Debug, Args)]
pub(crate) struct PurgeArgs {
    /// How many snapshots to keep, at least 3
    #[arg(short = 'n', long, default_value = "3", value_name = "COUNT")]
    keep: NonZeroUsize,
    /// The server's dataLogDir, if it differs from dataDir
    #[arg(long, value_name = "DIR")]
    data_log_dir: Option<PathBuf>,
    /// Only print the files, and remove nothing
    #[arg(long)]
    dry_run: bool,
    /// The server's dataDir, which contains version-2
    data_dir: PathBuf,
}

/// Removes the obsolete files and prints their paths.
pub(crate) fn run(args: &PurgeArgs, out: Printer) -> Result {
    if args.keep.get() < KEEP_MIN {
        return usage_error(format!(
            "--keep is {}, expected at least {KEEP_MIN}",
            args.keep
        ));
    }
    let mut config = StorageConfig::new(&args.data_dir);
    if let Some(dir) = &args.data_log_dir {
        config.data_log_dir.clone_from(dir);
    }
    let spinner = start_spinner("checking the newest snapshot".to_owned());
    let purge = ExternalPurge::plan(&RealFileSystem, &config, args.keep);
    drop(spinner);
    let purge = purge.map_err(anyhow::Error::msg)?;
    let count = purge.files().count();
    if !args.dry_run {
        let bar = ProgressBar::new(count as u64);
        let removed = purge.remove_files(&RealFileSystem, |_| bar.inc(1));
        removed.map_err(anyhow::Error::msg)?;
    }
    for (path, bytes) in purge.files() {
        let text = path.display().to_string();
        let json = json!({ "file": text, "bytes": bytes });
        out.print(&TextOrJson { json, text })?;
    }
    let bytes = purge.files().map(|(_, bytes)| bytes).sum();
    let verb = if args.dry_run {
        "Would remove"
    } else {
        "Removed"
    };
    Ok(out.print(&TextOrJson {
        json: json!({ "files": count, "bytes": bytes, "dry_run": args.dry_run }),
        text: format!("{verb} {count} files with {}", HumanBytes(bytes)),
    })?)
}
