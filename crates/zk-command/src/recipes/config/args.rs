//! The verbs of `zk config` for the configuration of an application, and their flags.

use std::time::Duration;

use clap::{Args, Subcommand};
use zk_recipes::config::RevisionId;

use super::follow::FollowArgs;
use crate::parse::parse_duration;
use crate::verbs::value_file::ValueFile;

/// The commands for the configuration of an application.
#[derive(Debug, Subcommand)]
pub(crate) enum ConfigVerb {
    /// Print the published value
    ///
    /// JSON appears in one line. With --json, any other text is a JSON string, and other bytes are
    /// in the field value_base64. With overrides, the merged value is followed by one line for each
    /// field: its JSON pointer, and the layer from which it comes.
    Get {
        /// Print the id of the revision and a tab before the value, for `set --if-revision`
        #[arg(long, conflicts_with = "overrides")]
        revision: bool,
        #[command(flatten)]
        layers: LayerArgs,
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
        change: ChangeArgs,
        /// The configuration
        path: String,
        #[command(flatten)]
        value: ValueArgs,
    },
    /// Give a value to some instances, its canaries; run it again to change them
    Stage {
        #[command(flatten)]
        canaries: CanaryArgs,
        #[command(flatten)]
        change: ChangeArgs,
        /// The configuration
        path: String,
        #[command(flatten)]
        value: ValueArgs,
    },
    /// Publish the staged value to all instances
    ///
    /// This first waits up to 30s for the canaries to confirm the value. It fails if one of them
    /// rejects the value, was lost or does not confirm it, or if no reporting instance is a canary.
    Promote {
        /// Publish the value whatever the canaries report
        #[arg(long)]
        force: bool,
        #[command(flatten)]
        change: ChangeArgs,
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
    /// Print who has changed the value, and which revision each instance uses or rejects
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
        #[command(flatten)]
        layers: LayerArgs,
    },
    /// Write each value to a file, let a program check and reload it, and report the result
    Follow(FollowArgs),
    /// Print the values that were published, and then the staged one
    ///
    /// Each line has the number, the time and the value, and then any author and message.
    History {
        /// The configuration
        path: String,
    },
    /// Publish an earlier value again
    Rollback {
        /// The reason for the change, for the history
        #[arg(short, long, value_name = "TEXT")]
        message: Option<String>,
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

#[derive(Debug, Args)]
pub(crate) struct LayerArgs {
    /// The configuration
    pub(super) path: String,
    /// Further layers of JSON, each of which overrides those before it
    #[arg(value_name = "OVERRIDE")]
    pub(super) overrides: Vec<String>,
}

#[derive(Debug, Args)]
#[group(required = true, multiple = false)]
pub(crate) struct CanaryArgs {
    /// The instance that reports under this name. Repeat the flag for several
    #[arg(long, value_name = "NAME")]
    pub(super) instance: Vec<String>,
    /// Exactly this number of the reporting instances
    #[arg(long, value_name = "N")]
    pub(super) count: Option<usize>,
    /// About this share of all instances, from 0 to 1
    #[arg(long)]
    pub(super) share: Option<f64>,
}

impl CanaryArgs {
    pub(super) const fn of_share(share: f64) -> Self {
        Self {
            instance: Vec::new(),
            count: None,
            share: Some(share),
        }
    }
}

#[derive(Debug, Default, Args)]
pub(crate) struct ChangeArgs {
    /// The reason for the change, for the history
    #[arg(short, long, value_name = "TEXT")]
    pub(super) message: Option<String>,
    #[command(flatten)]
    pub(super) wait: WaitArg,
    /// An instance confirms the value when it has survived it for this time. The default is 2s
    #[arg(long, value_parser = parse_duration, value_name = "D")]
    pub(super) min_ready: Option<Duration>,
    /// Take the change back if --wait fails, unless somebody has written since
    #[arg(long, requires = "wait")]
    pub(super) rollback: bool,
}

#[derive(Debug, Clone, Copy, Default, Args)]
pub(crate) struct WaitArg {
    /// Wait this long, plus the time for a confirmation, until all reporting instances have
    /// confirmed the value. Fail if one rejects it or is lost, or if none reports
    #[arg(long, value_parser = parse_duration, value_name = "D")]
    pub(super) wait: Option<Duration>,
}
