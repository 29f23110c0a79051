//! The runtimes on which clients work in the background (ADR 30).
//!
//! All clients of a process share three threads. One runs the sessions, and a blocked log can stop
//! it. One runs the tasks of recipes, which also call checks and codecs of the application. The
//! third only ends the terms of guards, so that neither can delay it. The first guard also starts a
//! thread that notices when a suspended machine resumes (`driver/clock.rs`).

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{LazyLock, mpsc};
use std::time::Duration;

use futures::StreamExt;
use futures::stream::FuturesUnordered;
use tokio::runtime::{Builder, Handle};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

/// The advice for a client whose task can no longer run.
pub(crate) const FORK_HINT: &str = "this process is the child of a fork, which lacks the threads \
    of zk-client: fork before you create the first client";
pub(crate) const ENDED_RUNTIME_HINT: &str = "the runtime of the client has ended, as that of a \
    test does with the test: create a client for each runtime";

/// Whether this process was forked after the threads of the library had started.
static IS_CHILD_OF_FORK: AtomicBool = AtomicBool::new(false);

#[derive(Debug, Clone)]
pub(crate) struct BackgroundRuntimes {
    pub(crate) sessions: Handle,
    pub(crate) recipes: Handle,
    pub(crate) deadlines: Handle,
    /// Cancelled when the process exits.
    pub(crate) exit: CancellationToken,
    /// The exit waits for these: running clients, and connections that close their session.
    pub(crate) exit_tasks: TaskTracker,
    /// Whether these are the threads of the library, which last as long as the process.
    pub(crate) is_shared: bool,
}

impl BackgroundRuntimes {
    /// The threads of the library. The first call starts them.
    pub(crate) fn shared() -> &'static Self {
        static SHARED: LazyLock<BackgroundRuntimes> = LazyLock::new(|| {
            let runtimes = BackgroundRuntimes {
                sessions: start_thread("zk-sessions", SESSION_POLLS_PER_ROUND),
                recipes: start_thread("zk-recipes", POLLS_PER_ROUND),
                deadlines: start_thread("zk-deadlines", POLLS_PER_ROUND),
                exit: CancellationToken::new(),
                exit_tasks: TaskTracker::new(),
                is_shared: true,
            };
            register_exit_handler();
            #[cfg(unix)]
            register_fork_handler();
            runtimes
        });
        &SHARED
    }

    /// Runs all tasks on one runtime of the application. Its end closes the sessions.
    pub(crate) fn of_application(runtime: Handle) -> Self {
        Self {
            sessions: runtime.clone(),
            recipes: runtime.clone(),
            deadlines: runtime,
            exit: CancellationToken::new(),
            exit_tasks: TaskTracker::new(),
            is_shared: false,
        }
    }

    /// Whether the threads have stayed in the parent of this process.
    pub(crate) fn is_lost_by_fork(&self) -> bool {
        self.is_shared && IS_CHILD_OF_FORK.load(Ordering::Relaxed)
    }
}

/// The runtime lasts as long as the process.
fn start_thread(name: &str, polls_per_round: u32) -> Handle {
    let mut builder = Builder::new_multi_thread();
    let runtime = builder
        .worker_threads(1)
        .event_interval(polls_per_round)
        .thread_name(name)
        .enable_all()
        .build();
    let runtime = runtime.expect("the system can start a thread");
    Box::leak(Box::new(runtime)).handle().clone()
}

#[expect(unsafe_code, reason = "the standard library has no exit handlers")]
fn register_exit_handler() {
    // SAFETY: `atexit` only stores the pointer. The function is safe and takes no arguments, and an
    // `extern "C"` function never unwinds into its caller.
    let status = unsafe { libc::atexit(close_sessions) };
    assert_eq!(status, 0, "the system can register an exit handler");
}

#[cfg(unix)]
#[expect(unsafe_code, reason = "the standard library has no fork handlers")]
fn register_fork_handler() {
    extern "C" fn mark_child() {
        IS_CHILD_OF_FORK.store(true, Ordering::Relaxed);
    }
    // SAFETY: `pthread_atfork` only stores the pointer. The function only writes an atomic value,
    // which the child of a process with threads may do.
    let status = unsafe { libc::pthread_atfork(None, None, Some(mark_child)) };
    assert_eq!(status, 0, "the system can register a fork handler");
}

/// Runs when the process exits. The tasks of dropped recipes end first, because their leases would
/// keep the sessions open.
extern "C" fn close_sessions() {
    let runtimes = BackgroundRuntimes::shared();
    if runtimes.is_lost_by_fork() {
        return;
    }
    run_during_exit(&runtimes.recipes, yield_to_ready_tasks());
    runtimes.exit.cancel();
    runtimes.exit_tasks.close();
    run_during_exit(&runtimes.sessions, runtimes.exit_tasks.wait());
}

/// Waits until the runtime has checked its timers and sockets.
///
/// `yield_now` alone ends at any wake of its task, and the next command wakes a busy session at
/// once. The set polls the future only after the runtime has woken that future itself.
pub(crate) async fn wait_for_next_round() {
    let mut yields = FuturesUnordered::from_iter([tokio::task::yield_now()]);
    yields.next().await;
}

/// Waits until the runtime has polled its woken tasks, and the tasks that these wake or abort.
async fn yield_to_ready_tasks() {
    for _ in 0..EXIT_ROUNDS {
        tokio::task::yield_now().await;
    }
}

/// Blocks until the runtime has finished `work`, but at most for [`EXIT_WAIT_MAX`].
fn run_during_exit(runtime: &Handle, work: impl Future<Output = ()> + Send + 'static) {
    let (done, receiver) = mpsc::channel::<()>();
    runtime.spawn(async move {
        work.await;
        drop(done);
    });
    // A blocked thread or a dead server must not prevent the exit. The sessions then expire.
    let _timed_out = receiver.recv_timeout(EXIT_WAIT_MAX);
}

/// Tokio checks timers and sockets when no task is ready, or after this default number of polls.
const POLLS_PER_ROUND: u32 = 61;
/// A busy session gets one turn in each round, so a round has room for hundreds of other sessions.
const SESSION_POLLS_PER_ROUND: u32 = 1024;
const EXIT_ROUNDS: u32 = 256;
/// With the rest of the exit, a dead server costs less than a second. On a slow ensemble,
/// closeSession takes longer, and the session may have to expire. An application can call `close`
/// with more time.
const EXIT_WAIT_MAX: Duration = Duration::from_millis(900);
/// The part of that time for the final tasks of a client. The rest is for closing its session. If
/// the tasks take longer, the client logs a warning, and items that a queue has removed may be
/// lost.
pub(crate) const EXIT_FINAL_TASKS_WAIT_MAX: Duration = Duration::from_millis(700);

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn other_wakes_of_a_task_do_not_end_its_wait_for_the_next_round() {
        let mut wait = std::pin::pin!(wait_for_next_round());
        for _ in 0..3 {
            assert!(futures::poll!(&mut wait).is_pending());
        }
        wait.await;
    }
}
