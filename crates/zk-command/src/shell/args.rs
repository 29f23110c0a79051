//! The commands of the shell.

use clap::{Parser, Subcommand, ValueEnum};

use crate::verbs::Verb;

/// Commands of the shell. `help COMMAND` prints the options of one.
#[derive(Debug, Parser)]
#[command(
    name = "",
    no_binary_name = true,
    disable_version_flag = true,
    infer_long_args = true
)]
pub(crate) struct ShellLine {
    #[command(subcommand)]
    pub(crate) verb: ShellLineVerb,
}

/// The commands of the shell.
#[derive(Debug, Subcommand)]
pub(crate) enum ShellLineVerb {
    #[command(flatten)]
    Verb(Verb),
    #[command(flatten)]
    Shell(ShellVerb),
}

/// Verbs about the shell itself.
#[derive(Debug, Subcommand)]
pub(crate) enum ShellVerb {
    /// Close the session. `connect` opens a new one
    Close,
    /// Close the session and open a new one
    Connect {
        /// The servers; without them, the same servers as before
        servers: Option<String>,
    },
    /// Print the last commands
    History,
    /// Choose whether the shell prints watch events
    Printwatches {
        /// Without a value, print the current choice
        value: Option<OnOff>,
    },
    /// End the shell
    #[command(alias = "exit")]
    Quit,
    /// Run a command of the history again
    Redo {
        /// Its number in the history
        number: usize,
    },
}

/// On or off.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(crate) enum OnOff {
    On,
    Off,
}
