//! The rules of `run(shutdown, handler)`, which are the same for all recipes that have it.

use std::cell::Cell;
use std::future::poll_fn;
use std::sync::mpsc as blocking_mpsc;
use std::task::Poll;
use std::time::Duration;

use futures::FutureExt;
use futures::future::BoxFuture;
use tokio::sync::{mpsc, oneshot};
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep, timeout};
use zk_client::{CancellationToken, Client, ErrorKind};
use zk_recipes::cron::{CronOptions, CronRun, CronStatus, RunResult};
use zk_recipes::election::{ElectionOptions, LeaderGuard};
use zk_recipes::job_queue::JobQueueOptions;
use zk_recipes::tasks::{
    PartitionGuard, PartitionerOptions, Standby, Task, TaskGuard, TaskPoolOptions,
};
use zk_recipes::{
    CronJob, Job, JobError, JobQueue, LeaderLatch, LeaderSelector, Partitioner, Result, Schedule,
    TaskPool, Term,
};

use crate::common::clock::{skip_time, start_server_on_real_clock};
use crate::common::{
    ProxiedClient, or_timeout, start_with_client, start_with_proxied_clients, use_test_runtime,
};

const PATH: &str = "/recipe";
/// No test lasts this long, unless it skips time.
const LONG_GRACE: Duration = Duration::from_secs(600);
/// A wrong handover would happen within this time.
const HANDOVER_TIME: Duration = Duration::from_millis(200);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Recipe {
    Jobs,
    Cron,
    Latch,
    Selector,
    Partitions,
    Tasks,
}

/// Declares a module for a rule, with one test for each of these recipes.
macro_rules! test_each {
    ($attribute:meta, $rule:ident) => {
        test_each!($attribute, $rule: Jobs, Cron, Latch, Selector, Partitions, Tasks);
    };
    ($attribute:meta, $rule:ident: $($recipe:ident),+) => {
        #[expect(non_snake_case, reason = "the tests have the names of the variants")]
        mod $rule {
            $(
                #[$attribute]
                async fn $recipe() {
                    super::$rule(super::Recipe::$recipe).await;
                }
            )+
        }
    };
}

/// The last step of a handler, which the test sends.
type HandlerEnd = Box<dyn FnOnce() -> Result<(), JobError> + Send>;

/// One call of a handler, which waits for the test. The handler has already dropped its guard.
struct HandlerCall {
    term: Term,
    /// The number of the attempt, for jobs and schedules.
    attempt: Option<u32>,
    span_name: Option<&'static str>,
    end: oneshot::Sender<HandlerEnd>,
}

impl HandlerCall {
    fn end_with(self, end: impl FnOnce() -> Result<(), JobError> + Send + 'static) {
        assert!(self.end.send(Box::new(end)).is_ok(), "the handler is gone");
    }

    /// Blocks the handler's thread until the result is dropped.
    async fn block_thread(self) -> blocking_mpsc::Sender<()> {
        let (blocker, unblocked) = blocking_mpsc::channel();
        let (begin, has_begun) = oneshot::channel();
        self.end_with(move || {
            // Lets the runtime move its other tasks. The handler still cannot be dropped.
            tokio::task::block_in_place(|| {
                begin.send(()).unwrap();
                Ok(unblocked.recv()?)
            })
        });
        has_begun.await.unwrap();
        blocker
    }
}

/// Passes each call of a handler to the test.
struct CallSender(mpsc::UnboundedSender<HandlerCall>);

impl CallSender {
    fn call(&self, term: &Term, attempt: Option<u32>) -> BoxFuture<'static, Result<(), JobError>> {
        let (term, calls) = (term.observe(), self.0.clone());
        Box::pin(async move {
            let (end, receiver) = oneshot::channel::<HandlerEnd>();
            let span_name = tracing::Span::current().metadata().map(|span| span.name());
            let _unread = calls.send(HandlerCall {
                term,
                attempt,
                span_name,
                end,
            });
            receiver.await?()
        })
    }
}

impl Recipe {
    fn first_member_path(self) -> &'static str {
        match self {
            Self::Partitions => "/recipe/party/first",
            _ => "/recipe/members/first",
        }
    }

    /// Adds the one job or task. The other recipes always have work.
    async fn add_work(self, zk: &Client) {
        match self {
            Self::Jobs => _ = JobQueue::new(zk, PATH).put(&()).await.unwrap(),
            Self::Tasks => TaskPool::new(zk, PATH)
                .publish("only", &Task::new(""))
                .await
                .unwrap(),
            _ => {}
        }
    }

    async fn run(
        self,
        zk: Client,
        id: &str,
        grace: Duration,
        shutdown: impl Future,
        sender: CallSender,
    ) -> Result<()> {
        let short = Duration::from_millis(1);
        let election_options = ElectionOptions::default().shutdown_grace(grace);
        let lead = |leader: LeaderGuard| sender.call(&leader, None);
        match self {
            Self::Jobs => {
                let options = JobQueueOptions::default().max_backoff(short);
                let jobs = JobQueue::with_options(&zk, PATH, options.shutdown_grace(grace));
                let handler = |job: Job<()>| sender.call(&job, Some(job.attempt()));
                jobs.run(shutdown, handler).await
            }
            Self::Cron => {
                let options = CronOptions::default().max_attempts(100).backoff(short);
                let options = options.shutdown_grace(grace);
                let schedule = Schedule::every(Duration::from_millis(50))?;
                let job = CronJob::with_options(&zk, PATH, id, schedule, options);
                let handler = |run: CronRun| sender.call(&run, Some(run.attempt()));
                job.run(shutdown, handler).await
            }
            Self::Latch => {
                let latch = LeaderLatch::with_options(&zk, PATH, id, election_options);
                latch.run(shutdown, lead).await
            }
            Self::Selector => {
                let selector = LeaderSelector::with_options(&zk, PATH, id, election_options);
                selector.run(shutdown, lead).await
            }
            Self::Partitions => {
                let options = PartitionerOptions::default()
                    .settle(short)
                    .shutdown_grace(grace);
                let partitioner = Partitioner::with_options(&zk, PATH, ["only"], options);
                let handler = |partition: PartitionGuard| sender.call(&partition, None);
                partitioner.run(id, shutdown, handler).await
            }
            Self::Tasks => {
                let options = TaskPoolOptions::default()
                    .settle(short)
                    .shutdown_grace(grace);
                let pool = TaskPool::with_options(&zk, PATH, options);
                let handler = |task: TaskGuard| sender.call(&task, None);
                pool.run(id, shutdown, handler).await
            }
        }
    }
}

/// One process that calls `run`.
struct Instance {
    calls: mpsc::UnboundedReceiver<HandlerCall>,
    shutdown: CancellationToken,
    task: JoinHandle<Result<()>>,
}

impl Instance {
    fn start(recipe: Recipe, zk: &Client, id: &'static str, grace: Duration) -> Self {
        let (sender, calls) = mpsc::unbounded_channel();
        let shutdown = CancellationToken::new();
        let signal = shutdown.clone().cancelled_owned();
        let run = recipe.run(zk.clone(), id, grace, signal, CallSender(sender));
        Self {
            calls,
            shutdown,
            task: tokio::spawn(run),
        }
    }

    /// Adds the work, and starts an instance that gets it.
    async fn start_first(recipe: Recipe, zk: &Client, grace: Duration) -> (Self, HandlerCall) {
        recipe.add_work(zk).await;
        let mut instance = Self::start(recipe, zk, "first", grace);
        let call = instance.next_call().await;
        (instance, call)
    }

    async fn next_call(&mut self) -> HandlerCall {
        or_timeout(self.calls.recv()).await.unwrap()
    }

    async fn expect_no_call(&mut self) {
        assert!(timeout(HANDOVER_TIME, self.calls.recv()).await.is_err());
    }

    async fn wait_for_return(self) -> Result<()> {
        or_timeout(self.task).await.unwrap()
    }
}

test_each!(tokio::test, an_error_and_a_panic_are_retried);
async fn an_error_and_a_panic_are_retried(recipe: Recipe) {
    let (_server, [a]) = start_with_proxied_clients().await;
    let (mut first, call) = Instance::start_first(recipe, &a.zk, Duration::ZERO).await;
    let token = call.term.token();
    call.end_with(|| Err("the database is down".into()));
    let call = first.next_call().await;
    assert!(call.term.token() > token);
    call.end_with(|| panic!("a bug"));
    assert!(first.next_call().await.term.is_held());
}

test_each!(tokio::test, a_handler_has_a_span);
async fn a_handler_has_a_span(recipe: Recipe) {
    // If only one dispatcher exists, a thread without it disables spans for all threads.
    let _second = tracing::Dispatch::new(tracing::subscriber::NoSubscriber::new());
    let _subscriber = tracing::subscriber::set_default(tracing_subscriber::registry());
    let (_server, [a]) = start_with_proxied_clients().await;
    let (_first, call) = Instance::start_first(recipe, &a.zk, Duration::ZERO).await;
    let expected = match recipe {
        Recipe::Jobs | Recipe::Cron => "job",
        Recipe::Latch | Recipe::Selector => "leader",
        Recipe::Partitions => "partition",
        Recipe::Tasks => "task",
    };
    assert_eq!(call.span_name, Some(expected));
}

test_each!(tokio::test, run_continues_after_an_expired_session);
async fn run_continues_after_an_expired_session(recipe: Recipe) {
    let (server, [a]) = start_with_proxied_clients().await;
    let (mut first, mut call) = Instance::start_first(recipe, &a.zk, LONG_GRACE).await;
    a.expire_session(&server).await;
    or_timeout(call.end.closed()).await;
    assert!(first.next_call().await.term.token() > call.term.token());
}

test_each!(tokio::test, the_term_is_held_during_the_grace);
async fn the_term_is_held_during_the_grace(recipe: Recipe) {
    let (_server, [a, b]) = start_with_proxied_clients().await;
    let (first, call) = Instance::start_first(recipe, &a.zk, LONG_GRACE).await;
    assert!(call.term.stopping().now_or_never().is_none());
    first.shutdown.cancel();
    or_timeout(call.term.stopping()).await;
    let mut second = Instance::start(recipe, &b.zk, "second", LONG_GRACE);
    second.expect_no_call().await;
    assert!(call.term.is_held() && !first.task.is_finished());
    call.term.commit(a.zk.txn().set("/", "")).await.unwrap();

    // This error uses no attempt.
    call.end_with(|| Err("cancelled".into()));
    first.wait_for_return().await.unwrap();
    assert!(matches!(second.next_call().await.attempt, None | Some(1)));
}

test_each!(tokio::test, a_handler_is_dropped_after_the_grace);
async fn a_handler_is_dropped_after_the_grace(recipe: Recipe) {
    let (_server, [a, b]) = start_with_proxied_clients().await;
    let (first, call) = Instance::start_first(recipe, &a.zk, Duration::ZERO).await;
    first.shutdown.cancel();
    let mut second = Instance::start(recipe, &b.zk, "second", Duration::ZERO);
    let next = second.next_call().await;
    assert!(call.end.is_closed() && !call.term.is_held());
    assert!(matches!(next.attempt, None | Some(1)));
    first.wait_for_return().await.unwrap();
}

test_each!(tokio::test, no_handler_is_called_after_the_signal);
/// The signal completes one step later in each round, until the handler is called before it.
async fn no_handler_is_called_after_the_signal(recipe: Recipe) {
    use_test_runtime();
    for mut steps in 0.. {
        let (_server, zk) = start_with_client().await;
        recipe.add_work(&zk).await;
        let (sender, mut calls) = mpsc::unbounded_channel();
        let senders = sender.downgrade();
        let is_signal_first = Cell::new(false);
        let signal = poll_fn(|_| {
            if steps > 0 {
                steps -= 1;
                return Poll::Pending;
            }
            // A call of the handler clones the sender.
            is_signal_first.set(senders.strong_count() == 1);
            Poll::Ready(())
        });
        let run = recipe.run(zk.clone(), "first", LONG_GRACE, signal, CallSender(sender));
        tokio::select! {
            result = or_timeout(run) => result.unwrap(),
            Some(_call) = calls.recv() => return assert!(!is_signal_first.get()),
        }

        // Work that was recorded as begun is given back, and has used no attempt.
        if recipe == Recipe::Cron {
            let status = CronStatus::read(&zk, PATH).await.unwrap();
            let run = status.and_then(|status| status.last_run);
            assert_ne!(run.map(|run| run.result), Some(RunResult::Running));
        }
        let mut second = Instance::start(recipe, &zk, "second", Duration::ZERO);
        assert!(matches!(second.next_call().await.attempt, None | Some(1)));
    }
}

test_each!(tokio::test, an_expired_lease_ends_the_grace);
async fn an_expired_lease_ends_the_grace(recipe: Recipe) {
    let server = start_server_on_real_clock().await;
    let a = ProxiedClient::connect_with_timeout(&server, LONG_GRACE / 2).await;
    let (first, mut call) = Instance::start_first(recipe, &a.zk, LONG_GRACE).await;
    first.shutdown.cancel();
    or_timeout(call.term.stopping()).await;
    let _outage = (a.isolate(), a.proxy.stall_new_connections());
    skip_time(LONG_GRACE / 2);
    or_timeout(call.end.closed()).await;
}

test_each!(tokio::test, a_shutdown_ends_without_a_connection);
async fn a_shutdown_ends_without_a_connection(recipe: Recipe) {
    let server = start_server_on_real_clock().await;
    let a = ProxiedClient::connect(&server).await;
    let (first, mut call) = Instance::start_first(recipe, &a.zk, Duration::ZERO).await;
    let _outage = a.isolate();
    first.shutdown.cancel();
    or_timeout(call.end.closed()).await;
    let dropped_at = Instant::now();
    tokio::time::pause();
    first.wait_for_return().await.unwrap();
    assert!(dropped_at.elapsed() < Duration::from_secs(4));
}

test_each!(
    tokio::test(flavor = "multi_thread"),
    a_shutdown_waits_for_a_handler_that_blocks_its_thread
);
async fn a_shutdown_waits_for_a_handler_that_blocks_its_thread(recipe: Recipe) {
    let (_server, [a, b]) = start_with_proxied_clients().await;
    let (first, call) = Instance::start_first(recipe, &a.zk, Duration::ZERO).await;
    let blocker = call.block_thread().await;
    first.shutdown.cancel();
    let mut second = Instance::start(recipe, &b.zk, "second", Duration::ZERO);
    second.expect_no_call().await;
    assert!(!first.task.is_finished());
    drop(blocker);
    second.next_call().await;
    first.wait_for_return().await.unwrap();
}

test_each!(
    tokio::test(flavor = "multi_thread"),
    a_dropped_run_keeps_the_guard_of_a_blocked_handler
);
async fn a_dropped_run_keeps_the_guard_of_a_blocked_handler(recipe: Recipe) {
    let (_server, [a, b]) = start_with_proxied_clients().await;
    let (first, call) = Instance::start_first(recipe, &a.zk, Duration::ZERO).await;
    let blocker = call.block_thread().await;
    first.task.abort();
    let mut second = Instance::start(recipe, &b.zk, "second", Duration::ZERO);
    second.expect_no_call().await;
    drop(blocker);
    second.next_call().await;
}

test_each!(tokio::test, run_fails_after_the_client_is_closed);
async fn run_fails_after_the_client_is_closed(recipe: Recipe) {
    let (_server, [a]) = start_with_proxied_clients().await;
    let (first, mut call) = Instance::start_first(recipe, &a.zk, LONG_GRACE).await;
    assert!(a.zk.close(Duration::MAX).await.session_closed);
    let error = first.wait_for_return().await.unwrap_err();
    assert_eq!(error.kind(), Some(&ErrorKind::Closed), "{error}");
    or_timeout(call.end.closed()).await;
}

// A schedule begins its next time anyway.
test_each!(
    tokio::test,
    a_delay_of_the_handler_replaces_the_backoff: Jobs, Latch, Selector, Partitions, Tasks
);
async fn a_delay_of_the_handler_replaces_the_backoff(recipe: Recipe) {
    const DELAY: Duration = Duration::from_millis(700);
    let (_server, [a]) = start_with_proxied_clients().await;
    let (mut first, call) = Instance::start_first(recipe, &a.zk, LONG_GRACE).await;
    let failed_at = Instant::now();
    call.end_with(|| Err(JobError::retry_after(DELAY, "too many requests")));
    first.next_call().await;
    // A job's time is stored in whole milliseconds.
    assert!(failed_at.elapsed() + Duration::from_millis(2) >= DELAY);
}

test_each!(tokio::test, a_shutdown_ends_a_delay: Jobs, Latch, Selector, Partitions, Tasks);
async fn a_shutdown_ends_a_delay(recipe: Recipe) {
    let (_server, [a]) = start_with_proxied_clients().await;
    let (mut first, call) = Instance::start_first(recipe, &a.zk, LONG_GRACE).await;
    call.end_with(|| Err(JobError::retry_after(LONG_GRACE, "too many requests")));
    first.expect_no_call().await;
    first.shutdown.cancel();
    first.wait_for_return().await.unwrap();
}

test_each!(tokio::test, closing_the_client_ends_a_snooze);
async fn closing_the_client_ends_a_snooze(recipe: Recipe) {
    let (_server, [a]) = start_with_proxied_clients().await;
    let (first, call) = Instance::start_first(recipe, &a.zk, LONG_GRACE).await;
    call.end_with(|| Err(JobError::snooze(LONG_GRACE)));
    sleep(HANDOVER_TIME).await;
    assert!(a.zk.close(Duration::MAX).await.session_closed);
    let error = first.wait_for_return().await.unwrap_err();
    assert_eq!(error.kind(), Some(&ErrorKind::Closed), "{error}");
}

test_each!(tokio::test, a_leader_that_returns_at_once_leads_once_a_second: Latch, Selector);
async fn a_leader_that_returns_at_once_leads_once_a_second(recipe: Recipe) {
    let (_server, [a]) = start_with_proxied_clients().await;
    let started_at = Instant::now();
    let (mut first, call) = Instance::start_first(recipe, &a.zk, Duration::ZERO).await;
    call.end_with(|| Ok(()));
    first.next_call().await;
    assert!(started_at.elapsed() >= Duration::from_secs(1));
}

test_each!(tokio::test, a_leader_that_ends_lets_the_next_lead: Latch, Selector);
async fn a_leader_that_ends_lets_the_next_lead(recipe: Recipe) {
    let (_server, [a, b]) = start_with_proxied_clients().await;
    let (mut first, call) = Instance::start_first(recipe, &a.zk, Duration::ZERO).await;
    let mut second = Instance::start(recipe, &b.zk, "second", Duration::ZERO);
    wait_for_children(&a.zk, PATH, 2).await;
    call.end_with(|| Err("the disk is full".into()));
    let call = second.next_call().await;
    wait_for_children(&a.zk, PATH, 2).await;
    call.end_with(|| Ok(()));
    first.next_call().await.end_with(|| Ok(()));
    second.next_call().await;
}

test_each!(tokio::test, only_failures_decline_the_work: Partitions, Tasks);
async fn only_failures_decline_the_work(recipe: Recipe) {
    let (_server, [a]) = start_with_proxied_clients().await;
    let (mut first, mut call) = Instance::start_first(recipe, &a.zk, Duration::ZERO).await;
    let member = recipe.first_member_path();
    let (_, change) = a.zk.get(member).watched().await.unwrap();
    let started_at = Instant::now();
    for is_snooze in [false, false, true] {
        call.end_with(move || match is_snooze {
            true => Err(JobError::snooze(Duration::ZERO)),
            false => Ok(()),
        });
        call = first.next_call().await;
    }
    assert!(started_at.elapsed() >= Duration::from_millis(50 + 100 + 200));
    assert_eq!(a.zk.get(member).await.unwrap().stat.version, 0);

    for _ in 0..2 {
        call.end_with(|| Err("the disk is full".into()));
        call = first.next_call().await;
    }
    assert_eq!(a.zk.get(member).await.unwrap().stat.version, 0);
    call.end_with(|| Err("the disk is full".into()));
    or_timeout(change).await.unwrap();
}

test_each!(tokio::test, a_minute_of_work_resets_the_failures: Partitions, Tasks);
async fn a_minute_of_work_resets_the_failures(recipe: Recipe) {
    let server = start_server_on_real_clock().await;
    let a = ProxiedClient::connect(&server).await;
    let (mut first, mut call) = Instance::start_first(recipe, &a.zk, Duration::ZERO).await;
    let (_, change) =
        a.zk.get(recipe.first_member_path())
            .watched()
            .await
            .unwrap();
    for run_secs in [0, 0, 61, 0] {
        skip_time(Duration::from_secs(run_secs));
        call.end_with(|| Err("the connection was reset".into()));
        call = first.next_call().await;
    }
    let member = a.zk.get(recipe.first_member_path()).await.unwrap();
    assert_eq!(member.stat.version, 0);
    call.end_with(|| Err("the connection was reset".into()));
    or_timeout(change).await.unwrap();
}

test_each!(tokio::test, a_long_delay_does_not_reset_the_failures: Partitions, Tasks);
async fn a_long_delay_does_not_reset_the_failures(recipe: Recipe) {
    const DELAY: Duration = Duration::from_secs(61);
    let server = start_server_on_real_clock().await;
    let a = ProxiedClient::connect(&server).await;
    let (mut first, mut call) = Instance::start_first(recipe, &a.zk, Duration::ZERO).await;
    let (_, change) =
        a.zk.get(recipe.first_member_path())
            .watched()
            .await
            .unwrap();
    call.end_with(|| Err("the disk is full".into()));
    call = first.next_call().await;
    call.end_with(|| Err(JobError::retry_after(DELAY, "the disk is full")));
    first.expect_no_call().await;
    skip_time(DELAY);
    let call = first.next_call().await;
    call.end_with(|| Err("the disk is full".into()));
    or_timeout(change).await.unwrap();
}

test_each!(tokio::test, a_replaced_member_gives_its_handlers_their_grace: Partitions, Tasks);
async fn a_replaced_member_gives_its_handlers_their_grace(recipe: Recipe) {
    let (_server, [a, b]) = start_with_proxied_clients().await;
    let (first, call) = Instance::start_first(recipe, &a.zk, LONG_GRACE).await;
    let mut twin = Instance::start(recipe, &b.zk, "first", LONG_GRACE);
    or_timeout(call.term.stopping()).await;
    twin.expect_no_call().await;
    assert!(call.term.is_held() && !first.task.is_finished());
    call.end_with(|| Ok(()));
    let error = first.wait_for_return().await.unwrap_err();
    assert!(error.to_string().contains("has replaced"), "{error}");
    twin.next_call().await;
}

#[tokio::test]
async fn a_rebalance_gives_a_partition_its_grace() {
    let (_server, [a, b]) = start_with_proxied_clients().await;
    let start = |zk: &Client, id: &'static str| {
        let options = PartitionerOptions::default().settle(Duration::ZERO);
        let options = options.shutdown_grace(LONG_GRACE);
        let partitioner = Partitioner::with_options(zk, PATH, ["x", "y"], options);
        let (sender, calls) = mpsc::unbounded_channel();
        let handler = move |guard: PartitionGuard| CallSender(sender.clone()).call(&guard, None);
        let shutdown = std::future::pending::<()>();
        Instance {
            calls,
            shutdown: CancellationToken::new(),
            task: tokio::spawn(async move { partitioner.run(id, shutdown, handler).await }),
        }
    };
    let mut first = start(&a.zk, "first");
    let (one, other) = (first.next_call().await, first.next_call().await);
    let mut second = start(&b.zk, "second");
    let (moving, staying) = tokio::select! {
        () = one.term.stopping() => (one, other),
        () = or_timeout(other.term.stopping()) => (other, one),
    };
    second.expect_no_call().await;
    assert!(moving.term.is_held() && staying.term.stopping().now_or_never().is_none());
    moving.end_with(|| Ok(()));
    second.next_call().await;
}

#[tokio::test]
async fn a_changed_task_restarts_after_its_grace() {
    let (_server, [a]) = start_with_proxied_clients().await;
    let (mut first, call) = Instance::start_first(Recipe::Tasks, &a.zk, LONG_GRACE).await;
    let pool = TaskPool::new(&a.zk, PATH);
    pool.publish("only", &Task::new("changed")).await.unwrap();
    or_timeout(call.term.stopping()).await;
    first.expect_no_call().await;
    assert!(call.term.is_held());
    call.end_with(|| Ok(()));
    first.next_call().await;
}

/// Two members with a task that has a standby. The first one runs it.
async fn start_with_standby(zk: &Client) -> (Instance, Instance, HandlerCall) {
    let task = Task::new("").standby(Standby::Hot);
    TaskPool::new(zk, PATH)
        .publish("only", &task)
        .await
        .unwrap();
    let mut first = Instance::start(Recipe::Tasks, zk, "first", LONG_GRACE);
    let call = first.next_call().await;
    let mut second = Instance::start(Recipe::Tasks, zk, "second", LONG_GRACE);
    wait_for_children(zk, "/recipe/members", 2).await;
    second.expect_no_call().await;
    (first, second, call)
}

#[tokio::test]
async fn a_changed_task_with_a_standby_starts_once() {
    let (_server, [a]) = start_with_proxied_clients().await;
    let (mut first, mut second, call) = start_with_standby(&a.zk).await;
    let task = Task::new("changed").standby(Standby::Hot);
    TaskPool::new(&a.zk, PATH)
        .publish("only", &task)
        .await
        .unwrap();
    or_timeout(call.term.stopping()).await;
    call.end_with(|| Ok(()));
    let call = first.next_call().await;
    second.expect_no_call().await;
    assert!(call.term.stopping().now_or_never().is_none());
}

#[tokio::test]
async fn a_standby_does_not_end_a_snooze() {
    let (_server, [a]) = start_with_proxied_clients().await;
    let (mut first, mut second, call) = start_with_standby(&a.zk).await;
    call.end_with(|| Err(JobError::snooze(LONG_GRACE)));
    second.expect_no_call().await;
    first.expect_no_call().await;
}

#[tokio::test]
async fn a_handler_that_releases_its_guard_is_dropped() {
    let (_server, [a]) = start_with_proxied_clients().await;
    let (sender, mut tokens) = mpsc::unbounded_channel();
    let handler = |leader: LeaderGuard| {
        sender.send(leader.token()).unwrap();
        leader.release().then(|_| std::future::pending())
    };
    let two_terms = async { assert!(tokens.recv().await < tokens.recv().await) };
    let latch = LeaderLatch::new(&a.zk, PATH, "first");
    or_timeout(latch.run(two_terms, handler)).await.unwrap();
}

#[tokio::test]
async fn tasks_are_even_within_two_minutes_after_all_have_failed() {
    let server = start_server_on_real_clock().await;
    let a = ProxiedClient::connect(&server).await;
    let pool = TaskPool::new(&a.zk, PATH);
    for name in ["a", "b", "c", "d"] {
        pool.publish(name, &Task::new("")).await.unwrap();
    }
    let mut first = Instance::start(Recipe::Tasks, &a.zk, "first", Duration::ZERO);
    let mut calls = Vec::new();
    for round in 0..4 {
        for _ in 0..4 {
            calls.push(first.next_call().await);
        }
        if round < 3 {
            let fail = |call: HandlerCall| call.end_with(|| Err("the database is down".into()));
            calls.drain(..).for_each(fail);
        }
    }

    // The first member has declined all tasks, so a new member gets them.
    let mut second = Instance::start(Recipe::Tasks, &a.zk, "second", Duration::ZERO);
    for _ in 0..4 {
        calls.push(second.next_call().await);
    }
    skip_time(Duration::from_secs(110));
    calls.extend([first.next_call().await, first.next_call().await]);
    first.expect_no_call().await;
}

async fn wait_for_children(zk: &Client, path: &str, count: usize) {
    while zk.children(path).await.unwrap().names.len() != count {
        tokio::task::yield_now().await;
    }
}
