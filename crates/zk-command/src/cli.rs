//! The list of all commands. Each command defines its own arguments.

use std::ffi::OsString;
use std::path::PathBuf;

use clap::{CommandFactory, FromArgMatches, Parser, Subcommand};

use crate::backup::BackupArgs;
use crate::bench::BenchArgs;
use crate::credentials::DigestArgs;
use crate::files::FilesVerb;
use crate::help;
use crate::member::MemberVerb;
use crate::options::GlobalOptions;
use crate::pod::PodArgs;
use crate::recipes::barrier::BarrierVerb;
use crate::recipes::cron::CronArgs;
use crate::recipes::with_lock::{ElectArgs, LockArgs, RwlockArgs, SemaphoreArgs};
use crate::restore::RestoreArgs;
use crate::restore::load::LoadArgs;
use crate::shell::args::ShellVerb;
use crate::verbs::Verb;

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

/// The commands of the binary.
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
    Elect(ElectArgs),
    /// Run a command on a schedule, once for all machines
    Cron(CronArgs),
    /// Hold other clients back, or begin and end something together with them
    #[command(subcommand)]
    Barrier(BarrierVerb),
    /// Save a consistent copy of all data of a running ensemble, or check such a file
    Backup(BackupArgs),
    /// Restore a backup, or a point in time from the logs: all data or one subtree
    Restore(RestoreArgs),
    /// Create znodes from JSON lines as `dump` and `files snapshot --json` print them
    Load(LoadArgs),
    /// Read, verify or purge the logs, snapshots and quarantined data of a server
    #[command(subcommand)]
    Files(FilesVerb),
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
    /// Write manual pages and shell completions into a directory such as /usr/local/share
    #[command(hide = true)]
    Manuals { share: PathBuf },
}

/// Whether a command line requests JSON, even if the rest of it is wrong.
pub(crate) fn has_json_flag(args: &[OsString]) -> bool {
    let own = args.iter().take_while(|arg| *arg != "--");
    own.into_iter().any(|arg| arg == "--json")
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::parse::normalize_zkcli_options;
    use crate::shell::args::ShellLine;
    use crate::verbs::WatchMode;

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
            "zk set /a b 3",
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
        let parse_create = |line| match parse_verb(line) {
            Verb::Create(args) => args,
            other => panic!("{line}: {other:?}"),
        };
        let args = parse_create("zk create -s -e /a x");
        assert!(args.sequential && args.ephemeral && !args.container);
        assert_eq!((args.ttl, args.data.as_deref()), (None, Some("x")));
        for line in ["zk create -t 2000 /a", "zk create -t 2s /a"] {
            let args = parse_create(line);
            assert_eq!((args.ttl, args.data), (Some(Duration::from_secs(2)), None));
        }
        assert!(matches!(
            parse_verb("zk addWatch /a"),
            Verb::AddWatch {
                mode: WatchMode::PersistentRecursive,
                ..
            }
        ));
        let Verb::Setquota { limit, .. } = parse_verb("zk setquota -N 7 /a") else {
            panic!("no setquota");
        };
        let limits = [limit.count, limit.bytes, limit.hard_count, limit.hard_bytes];
        assert_eq!(limits, [None, None, Some(7), None]);
        let Verb::Reconfig(args) = parse_verb("zk reconfig -v 1f -remove 2") else {
            panic!("no reconfig");
        };
        assert_eq!((args.version, args.add), (Some(0x1f), None));
        assert_eq!(args.remove.as_deref(), Some("2"));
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
        assert_eq!(args.child.command, ["run", "-file", "x", "--json"]);
        assert_eq!(args.wait, Some(Duration::from_secs(1)));
        assert!(!cli.options.json);
    }
}
