//! The verbs and their flags.
//!
//! They are those of Apache ZooKeeper's `zkCli.sh` (3.9.5), so that scripts for it keep working.

use clap::{ArgAction, Args, Subcommand, ValueEnum};

use super::config::ReconfigArgs;
use super::node::{CreateArgs, SetArgs};
use super::quota::QuotaLimitArgs;
use crate::acl::{AclArgument, parse_acl_argument};
use crate::error::print_to_stderr;
use crate::parse::refuse_trailing_version;
use crate::recipes::config::ConfigVerb;
use crate::recipes::group::GroupVerb;
use crate::recipes::handover::HandoverArgs;
use crate::recipes::jobs::JobsVerb;
use crate::recipes::queue::QueueVerb;
use crate::recipes::task::TaskVerb;
use crate::zkcli;

/// Verbs about znodes, the session and the ensemble.
#[derive(Debug, Subcommand)]
pub(crate) enum Verb {
    /// Authenticate with an identity, for the rest of this session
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
    /// Print the ensemble's members; subcommands read or change an application's configuration
    #[command(
        args_conflicts_with_subcommands = true,
        after_help = "Without a subcommand, this is zkCli's short form of: zk get /zookeeper/config"
    )]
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
    Create(CreateArgs),
    /// Delete a znode
    Delete {
        /// Delete it only if its data has this version
        #[arg(short, allow_negative_numbers = true)]
        version: Option<i32>,
        /// The znode
        path: String,
        #[arg(hide = true, value_parser = refuse_trailing_version, value_name = "version")]
        trailing_word: Option<String>,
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
    ///
    /// zk reads again what changes meanwhile, so the lines show one moment. If the subtree does not
    /// settle, zk prints all that it saw, and warns; `zk backup` is exact under any load. A large
    /// dump waits in a file in TMPDIR until it is complete.
    ///
    /// Apache's server reports containers and znodes with a TTL as persistent znodes. To keep these
    /// kinds there, run `zk files snapshot --json` on a snapshot.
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
    /// Make the leader step down, and print the new leader
    ///
    /// This works for an election, for zk elect, and for a time lease whose holder uses run. The
    /// leader gets its grace to stop, and the successor begins after that.
    ///
    /// Nothing changes if the named candidate is absent or ineligible, or waits behind one of
    /// Curator or kazoo. If the leader does not accept in time, zk withdraws the request.
    Handover(HandoverArgs),
    /// Print who holds a lock, a semaphore or a leadership, and who waits
    ///
    /// For the path of a partitioner, this prints the member that has each item.
    ///
    /// This also works for the znodes of Curator and kazoo. Curator's leader selector and kazoo's
    /// election appear as locks. The id is the data of a client's znode, and "since" is its
    /// creation.
    ///
    /// zk delete on a holder's znode passes the lock to the next waiter. That does not stop the
    /// holder's process, so stop the process first.
    Holders {
        /// The path that the clients lock
        path: String,
    },
    /// Add, print, retry or delete the jobs of a job queue, or pause it
    #[command(subcommand)]
    Jobs(JobsVerb),
    /// Print the quotas of a znode and how much of them is used
    Listquota {
        /// The znode
        path: String,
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
        // For zkCli.sh, an empty variable of a script must not list the root.
        #[arg(default_value = (!zkcli::is_active()).then_some("/"), required = zkcli::is_active())]
        path: String,
        #[command(flatten)]
        legacy_watch: LegacyWatchArg,
    },
    /// Put items into a queue, or take them
    #[command(subcommand)]
    Queue(QueueVerb),
    /// Find the locks, elections, queues, groups and configurations below a path
    ///
    /// Each line has a path, the kind of the recipe and its state. zk holders, zk jobs and
    /// zk config show more. With --json, a line also has the first five holders, members or jobs.
    ///
    /// This also works for the znodes of Curator and kazoo. It reads every znode below the path. A
    /// free lock and an empty queue have no znodes that show their kind, so they do not appear.
    Recipes {
        /// Where the search begins
        #[arg(default_value = "/")]
        path: String,
    },
    /// Add, remove or change members of the ensemble
    Reconfig(ReconfigArgs),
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
    /// The name of deleteall in ZooKeeper 3.4
    #[command(hide = true)]
    Rmr { path: String },
    /// Replace a znode's data
    Set(SetArgs),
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
    /// Print the version of this binary
    Version,
    /// Print changes of a znode until you press Ctrl-C
    Watch {
        /// Also print changes of everything below it
        #[arg(short, long)]
        recursive: bool,
        /// The znode
        path: String,
    },
    /// Print the identities that you are authenticated with
    Whoami,
}

impl Verb {
    /// The znode of a verb that zkCli has too.
    pub(crate) fn path(&self) -> Option<&str> {
        match self {
            Self::AddWatch { path, .. }
            | Self::Create(CreateArgs { path, .. })
            | Self::Delete { path, .. }
            | Self::Deleteall { path, .. }
            | Self::Get { path, .. }
            | Self::GetAcl { path, .. }
            | Self::GetAllChildrenNumber { path }
            | Self::Ls { path, .. }
            | Self::Set(SetArgs { path, .. })
            | Self::SetAcl { path, .. }
            | Self::Stat { path, .. } => Some(path),
            _ => None,
        }
    }

    /// Whether the verb takes its value from standard input.
    pub(crate) fn reads_stdin(&self) -> bool {
        let file = match self {
            Self::Create(CreateArgs { file, .. })
            | Self::Set(SetArgs { file, .. })
            | Self::Jobs(JobsVerb::Put { file, .. }) => file,
            Self::Config {
                verb: Some(ConfigVerb::Set { value, .. } | ConfigVerb::Stage { value, .. }),
                ..
            } => &value.file,
            _ => return false,
        };
        file.is_stdin()
    }
}

/// The kind of watch that `addWatch` sets.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
#[value(rename_all = "SCREAMING_SNAKE_CASE")]
pub(crate) enum WatchMode {
    Persistent,
    PersistentRecursive,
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
        _ if zkcli::is_active() => Ok(text.to_owned()),
        _ => Err("expected one path; to watch it, write -w before the path"),
    }
}

impl LegacyWatchArg {
    /// Whether either form requests a watch. The older one prints a hint.
    pub(crate) fn requests_watch(&self, verb: &str, watch: bool) -> bool {
        if self.watch_word.is_none() {
            return watch;
        }
        let hint = if zkcli::is_active() {
            &zkcli::describe_deprecated_watch(verb)
        } else {
            "zk: a word after the path is deprecated; write -w before the path to watch it"
        };
        print_to_stderr(format_args!("{hint}"));
        true
    }
}
