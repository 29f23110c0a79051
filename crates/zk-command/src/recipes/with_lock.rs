//! `zk lock`, `rwlock`, `semaphore`, `elect` and `barrier join`: run a command while zk holds a
//! lock, a permit, the leadership or its part in a barrier.
//!
//! ```text
//! wait ──► held ──► command runs ──► it ends ─────────────────────────► release
//!                        └─► lost ──► SIGTERM ──► grace ──► SIGKILL ──► exit code 123
//! ```

use std::convert::Infallible;
use std::io::{self, IsTerminal};
use std::pin::pin;
use std::time::Duration;

use clap::{Args, ValueEnum};
use futures::FutureExt;
use futures::future::BoxFuture;
use humantime::FormattedDuration;
use tokio::sync::mpsc;
use zk_recipes::__private::process_name;
use zk_recipes::election::ElectionOptions;
use zk_recipes::{
    DoubleBarrier, Layout, LeaderLatch, LeaderView, LockOptions, Mutex, RwLock, Semaphore, Term,
};

use crate::error::{Result, print_notice};
use crate::options::GlobalOptions;
use crate::output::stderr;
use crate::parse::parse_duration;
use crate::recipes::child_command::{
    COMMAND_HELP, ChildArgs, CommandRunner, EXIT_CANNOT_RUN, EXIT_ZK_FAILED, Interruption,
    NODE_VARIABLE, exit_code_for_signal,
};
use crate::session::{self, CliSession, WAIT_NOTICE_DELAY};
use crate::signals::TerminationSignals;

const LOCK_HELP: &str = "\
zk exits with the exit code of the command. After a loss of the lock, the exit code is always 123.";

const ELECT_HELP: &str = "\
After zk handover, the command gets SIGTERM, and SIGKILL after --grace. zk then releases the
leadership, and exits with 123. Let a service manager restart zk, so that it is a candidate again.";

/// Options of `lock`.
#[derive(Debug, Args)]
#[command(after_help = format!("{LOCK_HELP}\n\n{COMMAND_HELP}"))]
pub(crate) struct LockArgs {
    /// How long to wait for the lock, such as 10s. With 0, zk tries once. Without it, zk waits
    /// forever, but at most --timeout for a server
    #[arg(long, value_parser = parse_duration, value_name = "D")]
    pub(crate) wait: Option<Duration>,
    /// The library whose names the znodes have. All clients must use the same. Without it, zk uses
    /// Curator's names, and fails if it meets a client of kazoo
    #[arg(long, value_name = "LIBRARY")]
    pub(crate) layout: Option<LayoutArgument>,
    /// The path of the lock. All clients that compete for it use the same path
    pub(crate) path: String,
    #[command(flatten)]
    pub(crate) child: ChildArgs,
}

/// The library with which zk shares a lock.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(crate) enum LayoutArgument {
    Curator,
    Kazoo,
}

/// Options of `elect`.
#[derive(Debug, Args)]
#[command(after_help = format!("{LOCK_HELP}\n\n{ELECT_HELP}\n\n{COMMAND_HELP}"))]
pub(crate) struct ElectArgs {
    /// The name under which others see this candidate. The default is its host and process id
    #[arg(long)]
    pub(crate) id: Option<String>,
    /// When the leadership is free, the candidate with the highest rank gets it. A candidate
    /// without a rank leads in its turn
    #[arg(long, value_name = "N")]
    pub(crate) rank: Option<u64>,
    #[command(flatten)]
    pub(crate) lock: LockArgs,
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
    /// The number of permits. If the holders differ, the lowest one applies
    #[arg(long, value_name = "N")]
    pub(crate) limit: u32,
    #[command(flatten)]
    pub(crate) lock: LockArgs,
}

/// The exit code is the same as that of `timeout(1)`.
pub(crate) const EXIT_TIMED_OUT: u8 = 124;
/// The exit code after a loss. A command that traps SIGTERM may exit with 0 with its work undone.
const EXIT_LOCK_LOST: u8 = 123;

/// How long zk ignores signals while it closes the session. Other clients may be waiting for the
/// lock.
const UNINTERRUPTIBLE_CLOSE_TIME: Duration = Duration::from_secs(1);

/// The lock or similar object that zk holds.
struct HeldLock {
    term: Term,
    /// Releases the lock. Dropping this future also releases it, because it contains the guard.
    release: BoxFuture<'static, zk_recipes::Result<()>>,
}

/// The recipe to use.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum LockKind<'a> {
    Lock,
    Read,
    Write,
    Semaphore {
        limit: u32,
    },
    Elect {
        id: Option<&'a str>,
        rank: Option<u64>,
    },
    Join {
        members: usize,
    },
}

/// Waits for the lock, runs the command, and returns the exit code.
pub(crate) async fn run(
    options: &GlobalOptions,
    args: &LockArgs,
    lock_kind: LockKind<'_>,
) -> Result<u8> {
    stderr::stop_waiting_for_reader(options.json);
    let mut signals = TerminationSignals::listen()?;
    let (sender, _events) = mpsc::channel(session::QUEUED_EVENTS_MAX);
    let mut deadline = pin!(sleep_until_wait_limit(args));
    let connect_options = args.child.connect_options(options);
    let session = tokio::select! {
        session = CliSession::open(&connect_options, sender) => session?,
        wait = &mut deadline => {
            print_notice(
                options.json, format_args!("no server reached at {} within {wait}", options.server)
            );
            return Ok(EXIT_TIMED_OUT);
        }
        signal = signals.next() => return Ok(exit_code_for_signal(signal.as_raw())),
    };
    let code = tokio::select! {
        held = acquire(&session, args, lock_kind) => match held {
            Ok(Some(held)) => run_and_release(held, &session, options, args, &mut signals).await,
            Ok(None) => {
                let notice = format_args!("cannot get {} without waiting for others", args.path);
                print_notice(options.json, notice);
                Ok(EXIT_TIMED_OUT)
            }
            Err(error) => Err(error.into()),
        },
        wait = &mut deadline => {
            print_notice(options.json, format_args!("did not get {} within {wait}", args.path));
            Ok(EXIT_TIMED_OUT)
        }
        signal = signals.next() => Ok(exit_code_for_signal(signal.as_raw())),
        never = session.report_outages() => match never {},
        never = report_holder(&session, options, args) => match never {},
    };
    close_session(session, &mut signals).await;
    code
}

pub(crate) async fn close_session(session: CliSession, signals: &mut TerminationSignals) {
    // If the servers do not answer, the session expires on its own.
    let interrupted = async {
        tokio::time::sleep(UNINTERRUPTIBLE_CLOSE_TIME).await;
        signals.next().await
    };
    tokio::select! {
        () = session.close() => {}
        _ = interrupted => {}
    }
}

/// Waits until the time in `--wait` is over, and returns this time.
async fn sleep_until_wait_limit(args: &LockArgs) -> FormattedDuration {
    match args.wait.filter(|wait| !wait.is_zero()) {
        Some(wait) => {
            tokio::time::sleep(wait).await;
            humantime::format_duration(wait)
        }
        None => std::future::pending().await,
    }
}

/// Returns `None` if `--wait` is 0, and the one attempt has failed.
async fn acquire(
    session: &CliSession,
    args: &LockArgs,
    lock_kind: LockKind<'_>,
) -> zk_recipes::Result<Option<HeldLock>> {
    // The guards of the recipes have different types.
    macro_rules! acquire_held_lock {
        ($recipe:expr, $acquire:ident, $acquire_timeout:ident, $release:ident) => {{
            let recipe = $recipe;
            let guard = match args.wait {
                Some(Duration::ZERO) => recipe.$acquire_timeout(Duration::ZERO).await?,
                _ => Some(recipe.$acquire().await?),
            };
            Ok(guard.map(|guard| HeldLock {
                term: guard.observe(),
                release: guard.$release().boxed(),
            }))
        }};
    }
    let (zk, path) = (session.chroot_handle(), &args.path);
    let options = LockOptions::default().data(process_name());
    let options = match args.layout {
        None => options,
        Some(LayoutArgument::Curator) => options.layout(Layout::Curator),
        Some(LayoutArgument::Kazoo) => options.layout(Layout::Kazoo),
    };
    match lock_kind {
        LockKind::Lock => {
            let mutex = Mutex::with_options(zk, path, options);
            acquire_held_lock!(mutex, lock, lock_timeout, release)
        }
        LockKind::Read => {
            let lock = RwLock::with_options(zk, path, options);
            acquire_held_lock!(lock, read, read_timeout, release)
        }
        LockKind::Write => {
            let lock = RwLock::with_options(zk, path, options);
            acquire_held_lock!(lock, write, write_timeout, release)
        }
        LockKind::Semaphore { limit } => {
            let semaphore = Semaphore::with_options(zk, path, limit, options);
            acquire_held_lock!(semaphore, acquire, acquire_timeout, release)
        }
        LockKind::Elect { id, rank } => {
            let options = ElectionOptions::default().lock(options);
            let options = options.shutdown_grace(args.child.signal_grace());
            let latch = LeaderLatch::with_options(zk, path, id.unwrap_or(process_name()), options);
            if rank.is_some() {
                latch.set_rank(rank);
            }
            acquire_held_lock!(latch, campaign, campaign_timeout, release)
        }
        LockKind::Join { members } => {
            let barrier = DoubleBarrier::with_options(zk, path, members, options);
            acquire_held_lock!(barrier, enter, enter_timeout, leave)
        }
    }
}

/// Prints which client holds the lock: at a terminal, or if zk runs in the command of that client.
async fn report_holder(
    session: &CliSession,
    options: &GlobalOptions,
    args: &LockArgs,
) -> Infallible {
    #[expect(
        clippy::disallowed_methods,
        reason = "an enclosing zk names its znode here"
    )]
    let enclosing_node = std::env::var(NODE_VARIABLE).ok();
    let is_terminal = io::stderr().is_terminal();
    if is_terminal || enclosing_node.is_some() {
        tokio::time::sleep(WAIT_NOTICE_DELAY).await;
        let path = &args.path;
        // If the path is not valid, the recipe reports it.
        if let Ok(Some(holder)) = LeaderView::new(session.chroot_handle(), path).get().await {
            let id = String::from_utf8_lossy(&holder.id);
            let notice = format!("waiting for {path}, held by {id:?}");
            if enclosing_node == Some(holder.path) {
                let cause = "that zk has started this one, so both may wait for ever";
                print_notice(options.json, format_args!("{notice}; {cause}"));
            } else if is_terminal {
                print_notice(options.json, format_args!("{notice}"));
            }
        }
    }
    std::future::pending().await
}

/// Runs the command until it ends, then releases the lock.
async fn run_and_release(
    held: HeldLock,
    session: &CliSession,
    options: &GlobalOptions,
    args: &LockArgs,
    signals: &mut TerminationSignals,
) -> Result<u8> {
    let HeldLock { term, release } = held;
    let runner = CommandRunner::new(options, &args.child, &args.path, session).with_handovers();
    let end = runner.run(&term, &[], signals).await?;
    let code = match end.interruption {
        Some(Interruption::Loss | Interruption::Handover) => EXIT_LOCK_LOST,
        Some(Interruption::Terminal) => EXIT_CANNOT_RUN,
        Some(Interruption::HelperDied) => EXIT_ZK_FAILED,
        Some(Interruption::Signal | Interruption::Killed | Interruption::Timeout) | None => {
            end.code
        }
    };
    if runner.has_lease(&term) {
        tokio::select! {
            // The result is the exit code of the command. If the release fails, the end of the
            // session releases the lock.
            released = release => if let Err(error) = released {
                print_notice(options.json, format_args!("{}: {error}", args.path));
            },
            _ = signals.next() => {}
        }
    }
    Ok(code)
}
