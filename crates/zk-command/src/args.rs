//! The command line: options, commands and their flags.
//!
//! The commands and flags are those of Apache ZooKeeper's `zkCli.sh` (3.9.5), so that scripts for
//! it keep working. The shell reads its lines through the same definitions.

use std::ffi::OsString;
use std::path::PathBuf;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use clap::{ArgAction, Args, CommandFactory, FromArgMatches, Parser, Subcommand, ValueEnum};
use zk_client::{ClientConfig, ConnectString};
use zk_proto::Acl;

use crate::acl::parse_acl;
use crate::backup::BackupArgs;
use crate::bench::BenchArgs;
use crate::client_config::ClientProperties;
use crate::credentials::{DigestArgs, parse_auth, read_logins};
use crate::error::CliError;
use crate::help;
use crate::inspect::{SnapshotDiffArgs, SnapshotTopArgs};
use crate::local_server;
use crate::member::MemberVerb;
use crate::pod::PodArgs;
use crate::purge::PurgeArgs;
use crate::restore::RestoreArgs;
use crate::restore_points::RestorePointsArgs;
use crate::security::{Connector, SecurityOptions};
use crate::set_aside::SetAsideVerb;
use crate::verbs::recipes::{ConfigVerb, GroupVerb, QueueVerb, TaskVerb};

/// A command line for ZooKeeper. It has all commands of zkCli, runs programs under a lock, prints
/// log and snapshot files, and measures servers. Without a command it starts an interactive shell.
#[derive(Debug, Parser)]
#[command(
    name = "zk",
    version,
    after_help = help::FOOTER,
    infer_long_args = true,
    args_override_self = true
)]
pub(crate) struct Cli {
    #[command(flatten)]
    pub(crate) options: GlobalOptions,
    #[command(subcommand)]
    pub(crate) command: Option<CliCommand>,
}

impl Cli {
    /// The definition of the command line. It also has the verbs that only the shell has, to report
    /// where they can be used, but the help does not list them.
    pub(crate) fn definition() -> clap::Command {
        let shell = ShellVerb::augment_subcommands(clap::Command::new("shell"));
        help::group_commands(shell.get_subcommands().fold(Self::command(), |cli, verb| {
            cli.mut_subcommand(verb.get_name(), |verb| verb.hide(true))
        }))
    }

    pub(crate) fn parse_words(words: &[OsString]) -> Result<Self, clap::Error> {
        let matches = Self::definition().try_get_matches_from(words)?;
        Self::from_arg_matches(&matches)
    }
}

/// Options of every command. Global ones can stand before or after the command. `--auth`, which can
/// be repeated, and `-r`, which some commands use for themselves, must stand before it.
#[derive(Debug, Clone, Args)]
#[command(next_help_heading = "Common options")]
pub(crate) struct GlobalOptions {
    /// Servers, and optionally a path that is the root of all others: host:port,host:port/path
    #[arg(
        long,
        global = true,
        env = "ZK_SERVER",
        default_value = local_server::default_address(),
        value_name = "LIST"
    )]
    pub(crate) server: String,
    /// Print JSON, one document per line. Zxids and session ids are text, such as "0x1f"
    #[arg(long, global = true)]
    pub(crate) json: bool,
    /// The session timeout, such as 10s. It also limits the wait for a server and for each reply. A
    /// number without a unit is in milliseconds
    #[arg(
        long,
        global = true,
        default_value = "30s",
        value_parser = parse_duration,
        value_name = "D"
    )]
    pub(crate) timeout: Duration,
    /// Log in with this identity, such as digest:user:password. Can be repeated. Other users of
    /// this machine can read it, so prefer --auth-file or the variable ZK_AUTH
    #[arg(long, value_parser = parse_auth, value_name = "SCHEME:AUTH")]
    pub(crate) auth: Vec<(String, String)>,
    /// Log in with the identities in this file, one SCHEME:AUTH per line
    #[arg(long, global = true, env = "ZK_AUTH_FILE", value_name = "FILE")]
    pub(crate) auth_file: Option<PathBuf>,
    /// Where recipes keep their markers, if you may not create /.zk-markers
    #[arg(long, global = true, env = "ZK_MARKER_DIRECTORY", value_name = "PATH")]
    pub(crate) marker_directory: Option<String>,
    /// The result of [`Self::logins`]. The file may be a pipe, which zk can read only once.
    #[arg(skip)]
    pub(crate) known_logins: Arc<OnceLock<Vec<(String, String)>>>,
    /// Also connect to a read-only server, which has lost its quorum
    #[arg(short, long)]
    pub(crate) read_only: bool,
    /// A file with client settings for zkCli, such as zookeeper.client.secure=true. zk also reads
    /// the -D flags in CLIENT_JVMFLAGS and JVMFLAGS
    #[arg(long, global = true, value_name = "FILE")]
    pub(crate) client_configuration: Option<PathBuf>,
    /// Wait for a server for up to --timeout even if none is running. `lock` and `elect` always do
    #[arg(long, global = true)]
    pub(crate) waitforconnection: bool,
    /// Send only the requests of Apache ZooKeeper. ClickHouse Keeper needs this option
    #[arg(long, global = true)]
    pub(crate) no_extensions: bool,
    /// From [`LockArgs`].
    #[arg(skip)]
    pub(crate) disconnect_timeout: Option<Duration>,
    #[command(flatten)]
    pub(crate) security: SecurityOptions,
}

impl GlobalOptions {
    /// The settings of a client with these options.
    pub(crate) fn client_config(&self) -> Result<ClientConfig, CliError> {
        let mut config = ClientConfig::default();
        config.session_timeout = self.timeout;
        config.disconnect_timeout = self.disconnect_timeout;
        config.connect_timeout = self.timeout;
        config.request_timeout = Some(self.timeout);
        config.read_only = self.read_only;
        config.extensions = !self.no_extensions;
        if let Some(directory) = &self.marker_directory {
            config.marker_directory.clone_from(directory);
        }
        let properties = self.client_properties()?;
        self.security.apply(properties, &mut config)?;
        if config.sasl.is_some() {
            self.check_tls_for_login()?;
        }
        Ok(config)
    }

    fn client_properties(&self) -> Result<ClientProperties, CliError> {
        let defaults = local_server::properties_for(&self.server);
        ClientProperties::read(defaults, self.client_configuration.as_deref())
    }

    /// The logins of `--auth`, of the variable and of the file.
    pub(crate) fn logins(&self) -> Result<Vec<(String, String)>, CliError> {
        if let Some(logins) = self.known_logins.get() {
            return Ok(logins.clone());
        }
        let logins = [self.auth.clone(), read_logins(self.auth_file.as_deref())?].concat();
        if !logins.is_empty() {
            self.check_tls_for_login()?;
        }
        Ok(self.known_logins.get_or_init(|| logins).clone())
    }

    /// Refuses a login in plain text, if the settings suggest that the user expects TLS.
    pub(crate) fn check_tls_for_login(&self) -> Result<(), CliError> {
        let properties = self.client_properties()?;
        if properties.suggests_tls() && !self.security.uses_tls() {
            let text = "refusing to log in without TLS, because there are TLS settings: set \
                        zookeeper.client.secure to true or false";
            return Err(CliError::Usage(text.to_owned()));
        }
        Ok(())
    }

    /// Opens connections with the TLS settings of a client.
    pub(crate) fn connector(&self) -> Result<Connector, CliError> {
        Connector::new(self.client_config()?.java_tls)
    }

    /// The servers and the path below which to work.
    pub(crate) fn servers(&self) -> Result<ConnectString, CliError> {
        let servers = self.server.parse();
        servers.map_err(|error| CliError::Usage(format!("--server: {error}")))
    }
}

/// The commands of the program.
#[derive(Debug, Subcommand)]
pub(crate) enum CliCommand {
    #[command(flatten)]
    Verb(Verb),
    #[command(flatten)]
    Shell(ShellVerb),
    /// Run a command while holding a lock
    Lock(LockArgs),
    /// Run a command while holding a lock that many readers can share
    Rwlock(RwlockArgs),
    /// Run a command while holding one of a limited number of permits
    Semaphore(SemaphoreArgs),
    /// Run a command after winning a leader election
    Elect(LockArgs),
    /// Hold other clients back, or begin and end something together with them
    #[command(subcommand)]
    Barrier(BarrierVerb),
    /// Save a consistent copy of all data of a running ensemble, or check such a file
    Backup(BackupArgs),
    /// Restore a backup, or an earlier state from the logs: all data or one subtree
    Restore(RestoreArgs),
    /// Print the earlier states that the files of a server can rebuild, or who deleted a znode
    RestorePoints(RestorePointsArgs),
    /// Print a transaction log file and check it for damage
    Txnlog(TxnlogArgs),
    /// List, show or remove the data that a server has set aside
    #[command(subcommand)]
    SetAside(SetAsideVerb),
    /// Print a snapshot file and check it for damage
    Snapshot(SnapshotArgs),
    /// Compare the znodes of two snapshot files
    SnapshotDiff(SnapshotDiffArgs),
    /// Print the largest subtrees of a snapshot file
    SnapshotTop(SnapshotTopArgs),
    /// Remove old snapshots and logs. The server can keep running
    Purge(PurgeArgs),
    /// Add, remove or replace a server of the ensemble
    #[command(subcommand)]
    Member(MemberVerb),
    /// Show the role of each member, and how far it is behind
    #[command(
        after_help = "The exit code is 1 if the servers are not one ensemble or accept no \
                            writes, and 3 if no server serves clients."
    )]
    Ensemble,
    /// Check a running ensemble, and print what to do about each finding
    #[command(
        after_help = "The exit code is 1 if there is a problem, and 3 if no server was \
                            reached. Warnings and skipped checks do not change it."
    )]
    Doctor,
    /// Show the clients that cause the most load on the servers in --server
    Top,
    /// Print the hash of a password, for superDigest or an ACL
    Digest(DigestArgs),
    /// Measure the speed of a server
    Bench(BenchArgs),
    /// Run or restore a server in a pod of the Helm chart
    #[command(hide = true)]
    Pod(PodArgs),
    /// Write manual pages and shell completions into a folder such as /usr/local/share
    #[command(hide = true)]
    Manuals { share: PathBuf },
}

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

/// Verbs about znodes, the session and the ensemble.
#[derive(Debug, Subcommand)]
pub(crate) enum Verb {
    /// Log in with an identity, for the rest of this session
    Addauth {
        /// The scheme, such as digest
        scheme: String,
        /// The credentials, such as user:password
        auth: Option<String>,
    },
    /// Add a persistent watch
    #[command(name = "addWatch", alias = "addwatch")]
    AddWatch {
        /// Whether the watch includes everything below the znode
        #[arg(short, default_value = "PERSISTENT_RECURSIVE", ignore_case = true)]
        mode: WatchMode,
        /// The znode
        path: String,
    },
    /// Print the members of the ensemble; with a subcommand, use the configuration of an
    /// application
    #[command(args_conflicts_with_subcommands = true)]
    Config {
        #[command(subcommand)]
        verb: Option<ConfigVerb>,
        /// Print only the version and the client addresses
        #[arg(short)]
        client: bool,
        /// Also print the next change, as a watch event
        #[arg(short)]
        watch: bool,
        /// Print the Stat
        #[arg(short)]
        stat: bool,
    },
    /// Print a counter, as Curator's DistributedAtomicLong, and change it first if asked to
    Counter {
        /// Add this number
        #[arg(
            long,
            allow_negative_numbers = true,
            value_name = "N",
            conflicts_with = "set"
        )]
        add: Option<i64>,
        /// Replace the counter by this number
        #[arg(long, allow_negative_numbers = true, value_name = "N")]
        set: Option<i64>,
        /// The counter
        path: String,
    },
    /// Create a znode
    Create {
        /// Append a counter to the name
        #[arg(short)]
        sequential: bool,
        /// The server deletes the znode when the session ends
        #[arg(short, conflicts_with_all = ["container", "ttl"])]
        ephemeral: bool,
        /// The server deletes the znode some time after its last child was deleted
        #[arg(short, conflicts_with_all = ["sequential", "ttl"])]
        container: bool,
        /// The server deletes the znode when it has had no children and no change for this time. A
        /// number without a unit is in milliseconds
        #[arg(short, value_parser = parse_duration, value_name = "TTL")]
        ttl: Option<Duration>,
        /// The path of the znode; with -s, the path before the counter
        path: String,
        /// Its data
        data: Option<String>,
        /// Its ACL, such as world:anyone:r,digest:user:hash:cdrwa
        #[arg(value_parser = parse_acl_argument)]
        acl: Option<AclArgument>,
    },
    /// Delete a znode
    Delete {
        /// Delete it only if its data has this version
        #[arg(short, allow_negative_numbers = true)]
        version: Option<i32>,
        /// The znode
        path: String,
    },
    /// Delete a znode and everything below it, with zk-server in one transaction if it fits
    Deleteall {
        /// Delete nothing unless one transaction can delete everything
        #[arg(long)]
        atomic: bool,
        /// No effect. zkCli has this option
        #[arg(short, value_name = "SIZE", hide = true)]
        batch: Option<usize>,
        /// The znode
        path: String,
    },
    /// Delete the quotas of a znode; without an option, all of them
    Delquota {
        /// The soft limit for the number of znodes
        #[arg(short = 'n', group = "limit")]
        count: bool,
        /// The soft limit for bytes
        #[arg(short = 'b', group = "limit")]
        bytes: bool,
        /// The hard limit for the number of znodes
        #[arg(short = 'N', group = "limit")]
        hard_count: bool,
        /// The hard limit for bytes
        #[arg(short = 'B', group = "limit")]
        hard_bytes: bool,
        /// The znode
        path: String,
    },
    /// Print the services below a path in the format of Curator, or the instances of one service
    Discover {
        /// The path of all services
        base: String,
        /// The service
        service: Option<String>,
    },
    /// Print a subtree as JSON lines, which `load` can read
    Dump {
        /// The top of the subtree
        #[arg(default_value = "/")]
        path: String,
    },
    /// Print a znode's data
    Get {
        /// Print the Stat
        #[arg(short)]
        stat: bool,
        /// Also print the next change, as a watch event
        #[arg(short)]
        watch: bool,
        /// Print the data in base64
        #[arg(short)]
        base64: bool,
        /// Print the data as a hex dump. Wins over -b
        #[arg(short = 'x')]
        hex: bool,
        /// The znode
        path: String,
        #[command(flatten)]
        legacy_watch: LegacyWatchArg,
    },
    /// Print a znode's ACL
    #[command(name = "getAcl", alias = "getacl")]
    GetAcl {
        /// Print the Stat
        #[arg(short)]
        stat: bool,
        /// The znode
        path: String,
    },
    /// Count the znodes below a znode, at all levels
    #[command(name = "getAllChildrenNumber", alias = "getallchildrennumber")]
    GetAllChildrenNumber {
        /// The znode
        path: String,
    },
    /// Print the ephemeral znodes of this session
    #[command(name = "getEphemerals", alias = "getephemerals")]
    GetEphemerals {
        /// Print only paths that begin with this text
        #[arg(default_value = "/")]
        path: String,
    },
    /// Join a group, or print its members
    #[command(subcommand)]
    Group(GroupVerb),
    /// Print the quotas of a znode and how much of them is used
    Listquota {
        /// The znode
        path: String,
    },
    /// Create znodes from JSON lines as `dump` and `snapshot --json` print them
    Load {
        /// The action for znodes that exist already
        #[arg(long, default_value = "fail")]
        existing: ExistingNodePolicy,
        /// The file. Without it, zk reads from standard input; the shell always needs a file
        file: Option<PathBuf>,
    },
    /// Print a znode's children
    Ls {
        /// Print the Stat
        #[arg(short)]
        stat: bool,
        /// Also print the next change, as a watch event
        #[arg(short)]
        watch: bool,
        /// Print the paths of the whole subtree
        #[arg(short = 'R')]
        recursive: bool,
        /// Print help
        #[arg(short = '?', hide = true, action = ArgAction::Help)]
        help_as_zkcli: Option<bool>,
        /// The znode
        #[arg(default_value = "/")]
        path: String,
        #[command(flatten)]
        legacy_watch: LegacyWatchArg,
    },
    /// Put items into a queue, or take them
    #[command(subcommand)]
    Queue(QueueVerb),
    /// Add, remove or change members of the ensemble
    Reconfig {
        /// Print the Stat of the configuration
        #[arg(short)]
        stat: bool,
        /// Change it only if the configuration has this version, in hexadecimal
        #[arg(short, value_parser = parse_hex, value_name = "VERSION")]
        version: Option<i64>,
        /// A file that lists all members, as server.N= lines
        #[arg(long, group = "whole", conflicts_with_all = ["add", "remove"])]
        file: Option<PathBuf>,
        /// All members: server.1=host:2888:3888;2181,…
        #[arg(long, group = "whole", conflicts_with_all = ["add", "remove"])]
        members: Option<String>,
        /// Members to add: server.4=host:2888:3888;2181,…
        #[arg(long, required_unless_present_any = ["whole", "remove"])]
        add: Option<String>,
        /// Ids of the members to remove, separated by commas
        #[arg(long)]
        remove: Option<String>,
    },
    /// Remove watches of this session
    #[command(name = "removewatches", alias = "removeWatches")]
    RemoveWatches {
        /// Watches on the list of children
        #[arg(short, group = "kind")]
        children: bool,
        /// Watches on the data
        #[arg(short, group = "kind")]
        data: bool,
        /// Persistent watches
        #[arg(short, group = "kind")]
        persistent: bool,
        /// Persistent recursive watches
        #[arg(short, group = "kind")]
        recursive: bool,
        /// All watches. This is the default
        #[arg(short, group = "kind")]
        any: bool,
        /// Remove them even without a connection
        #[arg(short)]
        local: bool,
        /// The znode
        path: String,
    },
    /// Replace a znode's data
    Set {
        /// Print the Stat
        #[arg(short)]
        stat: bool,
        /// Replace it only if it has this version
        #[arg(short, allow_negative_numbers = true)]
        version: Option<i32>,
        /// DATA is in base64
        #[arg(short)]
        base64: bool,
        /// The znode
        path: String,
        /// The data
        data: String,
    },
    /// Replace a znode's ACL
    #[command(name = "setAcl", alias = "setacl")]
    SetAcl {
        /// Print the Stat; with -R, of every znode
        #[arg(short)]
        stat: bool,
        /// Replace it only if it has this version
        #[arg(short, allow_negative_numbers = true)]
        version: Option<i32>,
        /// Also replace the ACLs of all znodes below it
        #[arg(short = 'R')]
        recursive: bool,
        /// The znode
        path: String,
        /// The ACL, such as world:anyone:r,digest:user:hash:cdrwa
        #[arg(value_parser = parse_acl_argument)]
        acl: AclArgument,
    },
    /// Limit the size of a subtree
    Setquota {
        #[command(flatten)]
        limit: QuotaLimitArgs,
        /// The znode
        path: String,
    },
    /// Print a znode's Stat
    Stat {
        /// Also print the next change, as a watch event
        #[arg(short)]
        watch: bool,
        /// The znode
        path: String,
        #[command(flatten)]
        legacy_watch: LegacyWatchArg,
    },
    /// Wait until the server has every write that the leader has committed
    Sync {
        /// Any path; ZooKeeper does not use it
        #[arg(default_value = "/")]
        path: String,
    },
    /// Give long-running tasks to a pool, or see who works on them
    #[command(subcommand)]
    Task(TaskVerb),
    /// Draw a subtree
    Tree {
        /// How many levels to draw below the top
        #[arg(short = 'L', long)]
        depth: Option<usize>,
        /// The top of the subtree
        #[arg(default_value = "/")]
        path: String,
    },
    /// Print the version of this program
    Version,
    /// Print changes of a znode until you press Ctrl-C
    Watch {
        /// Also print changes of everything below it
        #[arg(short, long)]
        recursive: bool,
        /// The znode
        path: String,
    },
    /// Print the identities that you are logged in with
    Whoami,
}

/// One quota.
#[derive(Debug, Clone, Copy, Args)]
#[group(required = true, multiple = false)]
pub(crate) struct QuotaLimitArgs {
    /// Soft limit for the number of znodes: the server logs a warning above it
    #[arg(short = 'n', value_parser = clap::value_parser!(i64).range(1..), value_name = "COUNT")]
    pub(crate) count: Option<i64>,
    /// Soft limit for bytes: the server logs a warning above it
    #[arg(short = 'b', value_parser = clap::value_parser!(i64).range(0..), value_name = "BYTES")]
    pub(crate) bytes: Option<i64>,
    /// Hard limit for the number of znodes: a server with enforceQuota=true refuses writes above it
    #[arg(short = 'N', value_parser = clap::value_parser!(i64).range(1..), value_name = "COUNT")]
    pub(crate) hard_count: Option<i64>,
    /// Hard limit for bytes: a server with enforceQuota=true refuses writes above it
    #[arg(short = 'B', value_parser = clap::value_parser!(i64).range(0..), value_name = "BYTES")]
    pub(crate) hard_bytes: Option<i64>,
}

/// The kind of watch that `addWatch` sets.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
#[value(rename_all = "SCREAMING_SNAKE_CASE")]
pub(crate) enum WatchMode {
    Persistent,
    PersistentRecursive,
}

/// The action of `load` for a znode that exists.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(crate) enum ExistingNodePolicy {
    /// Stop with an error
    Fail,
    /// Leave the znode unchanged
    Keep,
    /// Replace its data and ACL
    Overwrite,
}

/// The older form of `-w`: a word after the path requests a watch. zkCli still accepts it.
#[derive(Debug, Args)]
pub(crate) struct LegacyWatchArg {
    #[arg(hide = true, value_parser = parse_legacy_watch, value_name = "watch")]
    watch_word: Option<String>,
}

fn parse_legacy_watch(text: &str) -> Result<String, &'static str> {
    match text {
        "watch" | "true" | "1" => Ok(text.to_owned()),
        _ => Err("expected one path; to watch it, write -w before the path"),
    }
}

impl LegacyWatchArg {
    /// Whether either form requests a watch. The older one prints a hint.
    pub(crate) fn requests_watch(&self, watch: bool) -> bool {
        if self.watch_word.is_some() {
            eprintln!(
                "zk: a word after the path is deprecated; write -w before the path to watch it"
            );
        }
        watch || self.watch_word.is_some()
    }
}

/// Options of `rwlock`.
#[derive(Debug, Args)]
pub(crate) struct RwlockArgs {
    /// How to hold the lock
    pub(crate) access: RwlockMode,
    #[command(flatten)]
    pub(crate) lock: LockArgs,
}

/// How to hold a read-write lock.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(crate) enum RwlockMode {
    /// Together with other readers
    Read,
    /// Alone
    Write,
}

/// Options of `semaphore`.
#[derive(Debug, Args)]
pub(crate) struct SemaphoreArgs {
    /// The number of permits. All clients must use the same
    #[arg(long, value_name = "N")]
    pub(crate) limit: u32,
    #[command(flatten)]
    pub(crate) lock: LockArgs,
}

/// The commands for barriers.
#[derive(Debug, Subcommand)]
pub(crate) enum BarrierVerb {
    #[command(flatten)]
    Simple(SimpleBarrierVerb),
    /// Run a command as soon as enough clients have joined, and wait until the commands of all have
    /// ended
    Join(BarrierJoinArgs),
}

/// The commands for a barrier that holds clients back until somebody removes it.
#[derive(Debug, Subcommand)]
pub(crate) enum SimpleBarrierVerb {
    /// Set a barrier: clients that wait for it wait until somebody removes it
    Set {
        /// The path of the barrier
        path: String,
    },
    /// Remove a barrier
    Remove {
        /// The path of the barrier
        path: String,
    },
    /// Wait until there is no barrier
    Wait {
        /// How long to wait, such as 10s. Then the exit code is 124
        #[arg(long, value_parser = parse_duration, value_name = "D")]
        wait: Option<Duration>,
        /// The path of the barrier
        path: String,
    },
}

/// Options of `barrier join`.
#[derive(Debug, Args)]
pub(crate) struct BarrierJoinArgs {
    /// The number of clients
    #[arg(long, value_name = "N")]
    pub(crate) members: usize,
    #[command(flatten)]
    pub(crate) lock: LockArgs,
}

/// Options of `lock` and `elect`.
#[derive(Debug, Args)]
#[command(after_help = "\
The command runs with two environment variables. ZK_TOKEN is a number that grows with every
holder: a system that the command writes to can refuse writes with an older number. ZK_NODE is
the znode that represents the lock. The command does not inherit the passwords in ZK_AUTH,
ZK_SASL_PASSWORD and ZK_TLS_PASSWORD.

If zk loses the lock, it sends SIGTERM to the command and all processes that the command
started, and SIGKILL after --grace. zk sends SIGTERM one sixth of the session timeout, or of
--disconnect-timeout, before another client could get the lock. The default of --grace ends the
command within that time. zk prints a warning if --grace is longer.

If zk itself is killed, the command continues without the lock. Another client gets the lock after
--disconnect-timeout, or after the session timeout.

zk passes signals on to the same processes. If some of them are still running when the command has
ended, zk waits up to --grace before it releases the lock.")]
pub(crate) struct LockArgs {
    /// How long to wait for the lock, such as 10s. Without it, zk waits forever, but at most
    /// --timeout for a server
    #[arg(long, value_parser = parse_duration, value_name = "D")]
    pub(crate) wait: Option<Duration>,
    /// How long the command may take to end after SIGTERM. Then zk sends SIGKILL. The default is
    /// 5s. If zk loses the lock, the default is at most one eighth of the session timeout or of
    /// --disconnect-timeout
    #[arg(long, value_parser = parse_duration, value_name = "D")]
    pub(crate) grace: Option<Duration>,
    /// How long the lock stays held if zk is killed, such as 2s. By default, this is the session
    /// timeout. zk must also reach another server in this time if its connection is lost. Apache's
    /// servers ignore this option
    #[arg(long, value_parser = parse_duration, value_name = "D")]
    pub(crate) disconnect_timeout: Option<Duration>,
    /// Let the command read from the terminal. zk then ends only the command itself, not the
    /// processes that it started
    #[arg(long)]
    pub(crate) foreground: bool,
    /// The path of the lock. All clients that compete for it use the same path
    pub(crate) path: String,
    /// The command and its arguments
    #[arg(last = true, required = true)]
    pub(crate) command: Vec<OsString>,
}

/// Options of `txnlog`.
#[derive(Debug, Args)]
pub(crate) struct TxnlogArgs {
    /// Only check the file and print a summary
    #[arg(short, long)]
    pub(crate) quiet: bool,
    /// The file, such as version-2/log.1
    pub(crate) file: PathBuf,
}

/// Options of `snapshot`.
#[derive(Debug, Args)]
pub(crate) struct SnapshotArgs {
    /// Only check the file and print a summary
    #[arg(short, long)]
    pub(crate) quiet: bool,
    /// Also print the data of each znode. JSON output always has it
    #[arg(short, long)]
    pub(crate) data: bool,
    /// The file, such as version-2/snapshot.0
    pub(crate) file: PathBuf,
}

/// An ACL on the command line. With a plain `Vec`, clap would expect an argument that can be
/// repeated.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct AclArgument(pub(crate) Vec<Acl>);

fn parse_acl_argument(text: &str) -> Result<AclArgument, String> {
    parse_acl(text).map(AclArgument)
}

/// Reads a duration such as `10s`. A number without a unit is in milliseconds, as in zkCli.
pub(crate) fn parse_duration(text: &str) -> Result<Duration, String> {
    if let Ok(ms) = text.parse() {
        return Ok(Duration::from_millis(ms));
    }
    humantime::parse_duration(text)
        .map_err(|error| format!("{error}; expected such as 500ms or 10s"))
}

pub(crate) fn parse_hex(text: &str) -> Result<i64, String> {
    let digits = text.strip_prefix("0x").unwrap_or(text);
    i64::from_str_radix(digits, 16).map_err(|error| format!("{error}; expected hexadecimal digits"))
}

/// Checks a path for commands that read files, where no server checks it.
pub(crate) fn parse_znode_path(text: &str) -> Result<String, zk_proto::PathError> {
    zk_proto::Path::parse(text).map(|path| path.as_str().to_owned())
}

/// Long options that zkCli writes with one dash.
const SINGLE_DASH_OPTIONS: &[&str] = &[
    "-server",
    "-timeout",
    "-waitforconnection",
    "-client-configuration",
    "-file",
    "-members",
    "-add",
    "-remove",
];

/// Turns zkCli's long options with one dash into ours with two, up to a `--`.
pub(crate) fn normalize_zkcli_options(args: impl IntoIterator<Item = OsString>) -> Vec<OsString> {
    let mut literal = false;
    args.into_iter()
        .map(|arg| {
            literal |= arg == "--";
            match arg.to_str() {
                Some(text) if !literal && SINGLE_DASH_OPTIONS.contains(&text) => {
                    format!("-{text}").into()
                }
                _ => arg,
            }
        })
        .collect()
}

/// Whether a command line requests JSON, even if the rest of it is wrong.
pub(crate) fn has_json_flag(args: &[OsString]) -> bool {
    let own = args.iter().take_while(|arg| *arg != "--");
    own.into_iter().any(|arg| arg == "--json")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(line: &str) -> Result<Cli, clap::Error> {
        let words = line.split_whitespace().map(OsString::from);
        Cli::parse_words(&normalize_zkcli_options(words))
    }

    fn parse_verb(line: &str) -> Verb {
        match parse(line).unwrap().command {
            Some(CliCommand::Verb(verb)) => verb,
            other => panic!("{line}: {other:?}"),
        }
    }

    #[test]
    fn the_definitions_are_consistent() {
        Cli::command().debug_assert();
        ShellLine::command().debug_assert();
    }

    /// Every command of zkCli, with all its flags.
    #[test]
    fn command_lines_of_zkcli_are_accepted() {
        for line in [
            "zk -server a:1,b:2/c -timeout 5000 -r ls /",
            "zk -waitforconnection -client-configuration client.properties ls /",
            "zk addauth digest user:password",
            "zk addauth digest",
            "zk addWatch -m PERSISTENT /a",
            "zk addWatch -m persistent_recursive /a",
            "zk addWatch /a",
            "zk config -c -w -s",
            "zk create /a",
            "zk create -s -e /a data world:anyone:cdrwa",
            "zk create -c /a",
            "zk create -s -t 1000 /a data",
            "zk delete -v 3 /a",
            "zk delete -v -1 /a",
            "zk deleteall /a -b 10",
            "zk delquota /a",
            "zk delquota -n /a",
            "zk delquota -b /a",
            "zk delquota -N /a",
            "zk delquota -B /a",
            "zk get -s -w -b /a",
            "zk get -x /a",
            "zk get -b -x /a",
            "zk get /a watch",
            "zk get /a true",
            "zk getAcl -s /a",
            "zk getAllChildrenNumber /a",
            "zk getEphemerals",
            "zk getEphemerals /a",
            "zk history",
            "zk listquota /a",
            "zk ls -s -w /a",
            "zk ls -R /a",
            "zk ls -R -w /a",
            "zk ls -s /a watch",
            "zk printwatches on",
            "zk quit",
            "zk reconfig -s -v 100000000 -file members.txt",
            "zk reconfig -members server.1=a:1:2;3",
            "zk reconfig -add server.4=a:1:2;3 -remove 1,2",
            "zk redo 3",
            "zk removewatches /a -c -l",
            "zk removewatches -d /a",
            "zk removewatches -a /a",
            "zk removewatches -p /a",
            "zk removewatches -r /a",
            "zk set /a data -s -v 2 -b",
            "zk setAcl -s -v 1 /a world:anyone:r",
            "zk setAcl -R /a world:anyone:r",
            "zk setAcl -s -R /a world:anyone:r",
            "zk setquota -n 5 /a",
            "zk setquota -b 5 /a",
            "zk setquota -N 5 /a",
            "zk setquota -B 5 /a",
            "zk stat -w /a",
            "zk stat /a watch",
            "zk sync /a",
            "zk version",
            "zk whoami",
            "zk close",
            "zk connect host:1",
        ] {
            assert!(parse(line).is_ok(), "{line}: {}", parse(line).unwrap_err());
        }
    }

    #[test]
    fn verbs_of_the_shell_are_known_but_not_in_the_help() {
        let help = parse("zk --help").unwrap_err().to_string();
        assert!(help.contains("getEphemerals"), "{help}");
        assert!(!help.contains("printwatches"), "{help}");
        assert!(parse("zk printwatches").is_ok());
    }

    #[test]
    fn invalid_command_lines_are_rejected() {
        for line in [
            "zk create",
            "zk create -c -e /a",
            "zk create -c -s /a",
            "zk create -e -t 5 /a",
            "zk create -c -t 5 /a",
            "zk create /a data world:anyone",
            "zk deleteall -b x /a",
            "zk delquota -n -b /a",
            "zk setquota /a",
            "zk setquota -n 5 -b 5 /a",
            "zk setquota -n 0 /a",
            "zk setquota -b -1 /a",
            "zk reconfig",
            "zk reconfig -members x -add y",
            "zk reconfig -file x -members y",
            "zk removewatches -c -d /a",
            "zk addWatch -m sometimes /a",
            "zk delete /a 3",
            "zk get /a /b",
            "zk ls /a /b",
            "zk stat /a /b",
            "zk set /a",
            "zk lock /a",
            "zk lock /a echo",
            "zk bench",
            "zk bench read --sessions 0",
            "zk bench mix --read-percent 101",
            "zk --auth digest ls /",
            "zk --timeout soon ls /",
            "zk nonsense",
        ] {
            let error = parse(line).expect_err(line);
            assert_eq!(error.exit_code(), 2, "{line}");
        }
    }

    #[test]
    fn flags_have_the_same_meaning_as_in_zkcli() {
        assert!(matches!(
            parse_verb("zk create -s -e /a x"),
            Verb::Create {
                sequential: true, ephemeral: true, container: false, ttl: None, data: Some(data), ..
            }
                if data == "x"
        ));
        assert!(matches!(
            parse_verb("zk create -t 1500 /a"),
            Verb::Create { ttl: Some(ttl), data: None, .. } if ttl == Duration::from_millis(1500)
        ));
        assert!(matches!(
            parse_verb("zk create -t 2s /a"),
            Verb::Create { ttl: Some(ttl), .. } if ttl == Duration::from_secs(2)
        ));
        assert!(matches!(
            parse_verb("zk addWatch /a"),
            Verb::AddWatch {
                mode: WatchMode::PersistentRecursive,
                ..
            }
        ));
        assert!(matches!(
            parse_verb("zk setquota -N 7 /a"),
            Verb::Setquota {
                limit: QuotaLimitArgs {
                    count: None,
                    bytes: None,
                    hard_count: Some(7),
                    hard_bytes: None
                },
                ..
            }
        ));
        assert!(matches!(
            parse_verb("zk reconfig -v 1f -remove 2"),
            Verb::Reconfig { version: Some(0x1f), remove: Some(ids), add: None, .. } if ids == "2"
        ));
        assert!(matches!(
            parse_verb("zk deleteall /a -b 10"),
            Verb::Deleteall {
                batch: Some(10),
                ..
            }
        ));
        let cli = parse("zk -server h:1 -timeout 250 --auth digest:u:p:q ls").unwrap();
        assert_eq!(cli.options.server, "h:1");
        assert_eq!(cli.options.timeout, Duration::from_millis(250));
        let config = cli.options.client_config().unwrap();
        assert_eq!(config.request_timeout, Some(cli.options.timeout));
        assert_eq!(
            cli.options.auth,
            [("digest".to_owned(), "u:p:q".to_owned())]
        );
    }

    #[test]
    fn the_command_to_run_is_not_changed() {
        let cli = parse("zk lock --wait 1s /a -- run -file x --json").unwrap();
        let Some(CliCommand::Lock(args)) = cli.command else {
            panic!("no lock");
        };
        assert_eq!(args.command, ["run", "-file", "x", "--json"]);
        assert_eq!(args.wait, Some(Duration::from_secs(1)));
        assert!(!cli.options.json);
    }
}
