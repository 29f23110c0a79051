//! `zk lock`, `rwlock`, `semaphore`, `elect` and `barrier join`: run a command while zk holds a
//! lock, a permit, the leadership or its part in a barrier.
//!
//! ```text
//! wait ──► held ──► command runs ──► it ends ─────────────────────────► release
//!                        └─► lost ──► SIGTERM ──► grace ──► SIGKILL ──► its exit code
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
use zk_recipes::{
    DoubleBarrier, LeaderLatch, LeaderView, LockOptions, Mutex, RwLock, Semaphore, Term,
};

use crate::child_command::{COMMAND_HELP, ChildArgs, CommandRunner, exit_code_for_signal};
use crate::error::{Result, print_notice};
use crate::options::GlobalOptions;
use crate::parse::parse_duration;
use crate::session::{self, CliSession, WAIT_NOTICE_DELAY};
use crate::signals::TerminationSignals;

/// Options of `lock` and `elect`.
#[derive(Debug, Args)]
#[command(after_help = COMMAND_HELP)]
pub(crate) struct LockArgs {
    /// How long to wait for the lock, such as 10s. Without it, zk waits forever, but at most
    /// --timeout for a server
    #[arg(long, value_parser = parse_duration, value_name = "D")]
    pub(crate) wait: Option<Duration>,
    /// The path of the lock. All clients that compete for it use the same path
    pub(crate) path: String,
    #[command(flatten)]
    pub(crate) child: ChildArgs,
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

/// The exit code is the same as that of `timeout(1)`.
pub(crate) const EXIT_TIMED_OUT: u8 = 124;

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
pub(crate) enum LockKind {
    Lock,
    Read,
    Write,
    Semaphore { limit: u32 },
    Elect,
    Join { members: usize },
}

/// Waits for the lock, runs the command, and returns the exit code.
pub(crate) async fn run(
    options: &GlobalOptions,
    args: &LockArgs,
    lock_kind: LockKind,
) -> Result<u8> {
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
            Ok(held) => run_and_release(held, &session, options, args, &mut signals).await,
            Err(error) => Err(error.into()),
        },
        wait = &mut deadline => {
            print_notice(
                options.json, format_args!("another client still holds {} after {wait}", args.path)
            );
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
    match args.wait {
        Some(wait) => {
            tokio::time::sleep(wait).await;
            humantime::format_duration(wait)
        }
        None => std::future::pending().await,
    }
}

async fn acquire(
    session: &CliSession,
    args: &LockArgs,
    lock_kind: LockKind,
) -> zk_recipes::Result<HeldLock> {
    // The guards of the recipes have different types.
    macro_rules! acquire_held_lock {
        ($acquire:expr, $release:ident) => {{
            let guard = $acquire.await?;
            let term = guard.observe();
            let release = guard.$release().boxed();
            Ok(HeldLock { term, release })
        }};
    }
    let who = process_name();
    let (zk, path) = (session.chroot_handle(), &args.path);
    let options = LockOptions::default().data(&who);
    match lock_kind {
        LockKind::Lock => {
            acquire_held_lock!(Mutex::with_options(zk, path, options).lock(), release)
        }
        LockKind::Read => {
            acquire_held_lock!(RwLock::with_options(zk, path, options).read(), release)
        }
        LockKind::Write => {
            acquire_held_lock!(RwLock::with_options(zk, path, options).write(), release)
        }
        LockKind::Semaphore { limit } => {
            acquire_held_lock!(
                Semaphore::with_options(zk, path, limit, options).acquire(),
                release
            )
        }
        LockKind::Elect => {
            acquire_held_lock!(LeaderLatch::new(zk, path, who).campaign(), release)
        }
        LockKind::Join { members } => {
            acquire_held_lock!(
                DoubleBarrier::with_options(zk, path, members, options).enter(),
                leave
            )
        }
    }
}

/// The name by which other clients know this process.
pub(crate) fn process_name() -> String {
    let system = rustix::system::uname();
    let host = system.nodename().to_string_lossy();
    format!("{host} pid {}", std::process::id())
}

/// Prints at a terminal which client holds the lock.
async fn report_holder(
    session: &CliSession,
    options: &GlobalOptions,
    args: &LockArgs,
) -> Infallible {
    if io::stderr().is_terminal() {
        tokio::time::sleep(WAIT_NOTICE_DELAY).await;
        // If the path is not valid, the recipe reports it.
        if let Ok(Some(holder)) = LeaderView::new(session.chroot_handle(), &args.path)
            .get()
            .await
        {
            let id = String::from_utf8_lossy(&holder.id);
            print_notice(
                options.json,
                format_args!("waiting for {}, held by {id:?}", args.path),
            );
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
    let runner = CommandRunner::new(options, &args.child, &args.path, session);
    let code = runner.run(&term, &[], signals).await?.code;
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
