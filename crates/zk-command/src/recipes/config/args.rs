//! The verbs of `zk config` for the configuration of an application, and their flags.

use std::time::Duration;

use clap::{Args, Subcommand};
use zk_recipes::config::RevisionId;

use crate::parse::parse_duration;
use crate::verbs::value_file::ValueFile;

/// The commands for the configuration of an application.
#[derive(Debug, Subcommand)]
pub(crate) enum ConfigVerb {
    /// Print the published value
    ///
    /// JSON appears in one line. With --json, any other text is a JSON string, and other bytes are
    /// in the field value_base64.
    Get {
        /// Print the id of the revision and a tab before the value, for `set --if-revision`
        #[arg(long)]
        revision: bool,
        /// The configuration
        path: String,
    },
    /// Publish a value to all instances, which ends a staged rollout
    Set {
        /// The same as `zk config stage --share`
        #[arg(long, value_name = "SHARE")]
        stage: Option<f64>,
        /// Fail if anybody has written since `get --revision` printed this id.
        #[arg(long, value_name = "ID", conflicts_with = "stage")]
        if_revision: Option<RevisionId>,
        #[command(flatten)]
        wait: WaitArg,
        /// The configuration
        path: String,
        #[command(flatten)]
        value: ValueArgs,
    },
    /// Give a value to a share of the instances; run it again to change the share
    Stage {
        /// The share of the instances, from 0 to 1
        #[arg(long)]
        share: f64,
        #[command(flatten)]
        wait: WaitArg,
        /// The configuration
        path: String,
        #[command(flatten)]
        value: ValueArgs,
    },
    /// Publish the staged value to all instances
    Promote {
        #[command(flatten)]
        wait: WaitArg,
        /// The configuration
        path: String,
    },
    /// Take back the staged value, so that all instances use the published one
    Withdraw {
        #[command(flatten)]
        wait: WaitArg,
        /// The configuration
        path: String,
    },
    /// Print which revision each instance uses, or why it rejects the newest one
    Status {
        /// The configuration
        path: String,
    },
    /// Print the differences between two values
    ///
    /// Without a number, this compares the published value with the staged one. If none is staged,
    /// it compares the previous revision with the published value.
    Diff {
        /// The configuration
        path: String,
        /// The number of the older revision
        old: Option<i32>,
        /// The number of the newer revision. Default: the published value
        new: Option<i32>,
    },
    /// Print the current value and each new one
    Watch {
        /// The configuration
        path: String,
    },
    /// Print the values that were published, and then the staged one
    History {
        /// The configuration
        path: String,
    },
    /// Publish an earlier value again
    Rollback {
        #[command(flatten)]
        wait: WaitArg,
        /// The configuration
        path: String,
        /// Its number in the history
        number: i32,
    },
}

#[derive(Debug, Args)]
pub(crate) struct ValueArgs {
    /// Store any bytes, such as TOML, without the check for JSON
    #[arg(long)]
    pub(super) raw: bool,
    #[command(flatten)]
    pub(crate) file: ValueFile,
    /// The value, as JSON
    #[arg(allow_negative_numbers = true, conflicts_with = "file")]
    pub(super) value: Option<String>,
}

#[derive(Debug, Clone, Copy, Args)]
pub(crate) struct WaitArg {
    /// Wait this long until all reporting instances use the value. Fail if one rejects it, or if
    /// none reports. The change stays in either case
    #[arg(long, value_parser = parse_duration, value_name = "D")]
    pub(super) wait: Option<Duration>,
}
