//! The `zk` command line.
//!
//! This crate reads command lines and prints results. `zk-client` and `zk-recipes` run the
//! operations, and `zk-storage` reads the files.

mod acl;
mod backup;
mod bench;
mod cli;
mod client_config;
mod credentials;
mod doctor;
mod ensemble;
mod error;
mod files;
mod first_process;
mod help;
mod local_server;
mod member;
mod options;
mod output;
mod parse;
mod pod;
mod probe;
mod recipes;
mod restore;
mod runtime;
mod security;
mod session;
mod shell;
mod signals;
mod top;
mod verbs;
mod zkcli;

use std::net::ToSocketAddrs;
use std::process::ExitCode;

use indicatif::ProgressBar;
// Only the tests of the feature `suites` use this crate. Without them, cargo reports it as unused.
#[cfg(all(test, target_os = "linux"))]
use procfs as _;
use tokio::sync::mpsc;
use tracing_subscriber::filter::{LevelFilter, Targets};
use tracing_subscriber::prelude::*;

use crate::bench::{BenchArgs, BenchTarget};
use crate::cli::{Cli, CliCommand};
use crate::error::{CliError, Result, usage_error};
use crate::options::GlobalOptions;
use crate::output::{EventOutput, Printer, stderr};
use crate::recipes::barrier::BarrierVerb;
use crate::recipes::child_command::EXIT_ZK_FAILED;
use crate::recipes::config::{ConfigVerb, follow};
use crate::recipes::with_lock::{LockArgs, LockKind, RwlockMode};
use crate::recipes::{barrier, child_command, cron, with_lock};
use crate::runtime::{block_on, run_reporting_outages, run_until_ctrl_c};
use crate::session::CliSession;
use crate::shell::args::ShellLineVerb;
use crate::verbs::Verb;

const ONLY_IN_SHELL_MESSAGE: &str =
    "this command works only in the interactive shell: run zk without a command";

fn main() -> ExitCode {
    let words = zk_startup::original_arguments();
    if let Some(result) = child_command::run_if_helper(&words) {
        let result = result.inspect_err(|error| error.report(false));
        return ExitCode::from(result.unwrap_or(EXIT_ZK_FAILED));
    }
    let words = parse::normalize_zkcli_options(zkcli::activate_if_requested(words));
    let cli = match Cli::parse_words(&words) {
        Ok(cli) => cli,
        Err(error) if error.use_stderr() && (cli::has_json_flag(&words) || zkcli::is_active()) => {
            let error = CliError::from(error);
            error.report(cli::has_json_flag(&words));
            return ExitCode::from(error.exit_code());
        }
        Err(error) => error.exit(),
    };
    let json = cli.options.json;
    if !json {
        // Recipes warn about the znodes that they skip, such as a task with invalid JSON.
        let filter = Targets::new()
            .with_target("zk_recipes", LevelFilter::WARN)
            .with_target("zk_client::security", LevelFilter::WARN)
            .with_target("zk_tls", LevelFilter::WARN);
        let lines = tracing_subscriber::fmt::layer()
            .without_time()
            .with_target(false)
            .with_ansi(false)
            .log_internal_errors(false)
            .with_writer(|| stderr::LogWriter);
        tracing_subscriber::registry()
            .with(filter)
            .with(lines)
            .init();
    }
    let code = match run(cli) {
        Ok(code) => ExitCode::from(code),
        Err(CliError::Io(error)) if error.kind() == std::io::ErrorKind::BrokenPipe => {
            // The reader has closed the pipe, as in `zk ls -R / | head`.
            ExitCode::SUCCESS
        }
        Err(error) => {
            error.report(json);
            ExitCode::from(error.exit_code())
        }
    };
    stderr::flush_before_exit();
    code
}

fn run(cli: Cli) -> Result<u8> {
    credentials::hide_login_arguments(&cli)?;
    first_process::start_if_first()?;
    let options = cli.options;
    match cli.command {
        Some(CliCommand::Digest(args)) => {
            credentials::print_digest(&args, Printer::new(options.json)).map(|()| 0)
        }
        Some(CliCommand::Bench(args)) => run_bench(&options, &args).map(|()| 0),
        Some(CliCommand::Files(verb)) => files::run(&verb, Printer::new(options.json)).map(|()| 0),
        Some(CliCommand::Member(verb)) => {
            block_on(run_until_ctrl_c(member::run(&options, &verb))).map(|()| 0)
        }
        Some(CliCommand::Pod(args)) => block_on(pod::run(&options, args)).map(|()| 0),
        Some(CliCommand::Manuals { share }) => {
            zk_startup::write_manuals(Cli::definition(), &share)?;
            Ok(0)
        }
        Some(CliCommand::Doctor) => block_on(run_until_ctrl_c(doctor::run(&options))),
        Some(CliCommand::Top) => block_on(run_until_ctrl_c(top::print_top(&options))).map(|()| 0),
        Some(CliCommand::Ensemble) => {
            block_on(run_until_ctrl_c(ensemble::print_status(&options))).map(|()| 0)
        }
        Some(CliCommand::Backup(args)) => backup::run(&options, &args).map(|()| 0),
        Some(CliCommand::Restore(args)) => restore::run(&options, &args).map(|()| 0),
        Some(CliCommand::Load(args)) => restore::load::run(&options, &args).map(|()| 0),
        Some(CliCommand::Verb(Verb::Config {
            verb: Some(ConfigVerb::Follow(args)),
            ..
        })) => block_on(follow::run(&options, args)).map(|()| 0),
        Some(CliCommand::Verb(verb)) if zkcli::is_active() => {
            block_on(shell::run_one_verb(&options, ShellLineVerb::Verb(verb)))
        }
        Some(CliCommand::Shell(verb)) if zkcli::is_active() => {
            block_on(shell::run_one_verb(&options, ShellLineVerb::Shell(verb)))
        }
        Some(CliCommand::Verb(verb)) => block_on(run_verb(&options, verb)).map(|()| 0),
        Some(CliCommand::Lock(args)) => run_with_lock(&options, &args, LockKind::Lock),
        Some(CliCommand::Rwlock(args)) => {
            let lock_kind = match args.access {
                RwlockMode::Read => LockKind::Read,
                RwlockMode::Write => LockKind::Write,
            };
            run_with_lock(&options, &args.lock, lock_kind)
        }
        Some(CliCommand::Semaphore(args)) => {
            let limit = args.limit;
            run_with_lock(&options, &args.lock, LockKind::Semaphore { limit })
        }
        Some(CliCommand::Cron(args)) => block_on(cron::run(&options, &args)),
        Some(CliCommand::Elect(args)) => {
            let id = args.id.as_deref();
            run_with_lock(
                &options,
                &args.lock,
                LockKind::Elect {
                    id,
                    rank: args.rank,
                },
            )
        }
        Some(CliCommand::Barrier(BarrierVerb::Simple(verb))) => {
            block_on(run_until_ctrl_c(barrier::run(&options, &verb)))
        }
        Some(CliCommand::Barrier(BarrierVerb::Join(args))) => {
            let members = args.members;
            run_with_lock(&options, &args.lock, LockKind::Join { members })
        }
        Some(CliCommand::Shell(_)) => usage_error(ONLY_IN_SHELL_MESSAGE),
        None => block_on(shell::run(&options)),
    }
}

/// Returns a special exit code if zk itself fails, so that scripts can distinguish this from a
/// failure of the command.
fn run_with_lock(options: &GlobalOptions, args: &LockArgs, lock_kind: LockKind<'_>) -> Result<u8> {
    match block_on(with_lock::run(options, args, lock_kind)) {
        Err(error) => {
            error.report(options.json);
            Ok(EXIT_ZK_FAILED)
        }
        code => code,
    }
}

/// Runs one command in its own session, then waits for the events of the watches that it set.
async fn run_verb(options: &GlobalOptions, verb: Verb) -> Result {
    let out = Printer::new(options.json);
    if matches!(verb, Verb::Version) {
        return verbs::print_version(out);
    }
    let (sender, mut events) = mpsc::channel(session::QUEUED_EVENTS_MAX);
    let mut session = run_until_ctrl_c(CliSession::open(options, sender)).await?;
    let result = run_reporting_outages(session.report_outages(), async {
        verbs::run(verb, &mut session, out).await?;
        session.drop_event_sender();
        while let Some(event) = events.recv().await {
            out.print(&EventOutput::new(&event?))?;
        }
        Ok(())
    })
    .await;
    session.close().await;
    result
}

#[expect(
    clippy::disallowed_methods,
    reason = "nothing else runs while the servers are looked up"
)]
fn run_bench(options: &GlobalOptions, args: &BenchArgs) -> Result {
    let servers = options.servers()?;
    let config = options.client_config()?;
    let mut addresses = Vec::new();
    for host in servers.hosts() {
        let found = (host.host.as_str(), host.port).to_socket_addrs();
        addresses.extend(
            found
                .map_err(|error| CliError::Usage(format!("{host}: {error}")))?
                .next()
                .map(|address| (host.host.clone(), address)),
        );
    }
    let root = format!("{}{}", servers.chroot().trim_end_matches('/'), args.path);
    // The bar is drawn to standard error, and only if that is a terminal.
    let bar = ProgressBar::new(0);
    let target = BenchTarget {
        servers: addresses,
        session_timeout: options.timeout,
        read_only: options.read_only,
        auth: options.logins()?,
        sasl: config.sasl,
        connector: security::Connector::new(config.java_tls)?,
    };
    let report = bench::run(args, target, &root, &bar);
    bar.finish_and_clear();
    Ok(Printer::new(options.json).print(&report?)?)
}
