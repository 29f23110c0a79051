//! Starts an application, and gives its tasks what all workloads need.

use std::time::Duration;

use futures::FutureExt as _;
use tokio::time::{sleep, timeout};
use zk_client::{Client, Handle, SessionEnd};
use zk_recipes::{Error, Guard, Result, Term};

use super::journal::{AppJournal, AppReport, HeldResource};
use super::server_address;
use super::sockets::AppSockets;
use super::workloads::RecipeWorkload;
use crate::context::SimContext;
use crate::faults::FaultKind;
use crate::random::Random;
use crate::schedule::ClientIndex;

/// The longest time between two uses of a recipe. It must be shorter than the time that an
/// application gets to finish its work at the end of a simulation.
const THINK_TIME_MAX: Duration = Duration::from_secs(10);
/// The shortest mean time between two uses in all workloads but the basic one. With a shorter time,
/// items and proposals pile up on slow networks.
const LONG_THINK_TIME_MIN: Duration = Duration::from_secs(1);

/// The settings of one incarnation of an application.
#[derive(Debug)]
pub(super) struct AppSettings {
    app: ClientIndex,
    servers: String,
    sockets: AppSockets,
    journal: AppJournal,
    random: Random,
    session_timeout: Duration,
    has_extensions: bool,
    disconnect_timeout: Option<Duration>,
    think_time: Duration,
    workloads: Vec<RecipeWorkload>,
    simulation_seed: u64,
    has_clock_jumps: bool,
}

impl AppSettings {
    pub(super) fn draw(
        ctx: &mut SimContext,
        app: ClientIndex,
        sockets: AppSockets,
        journal: AppJournal,
    ) -> Self {
        let servers: Vec<_> = (0..ctx.plan.server_count()).map(server_address).collect();
        let session_timeout = ctx.plan.apps.session_timeout;
        Self {
            app,
            servers: servers.join(","),
            sockets,
            journal,
            random: Random::new(ctx.random.next()),
            session_timeout,
            // One application works as with Apache's servers, beside the others.
            has_extensions: ctx.plan.has_extensions() && app != 2,
            disconnect_timeout: ctx.plan.disconnect_timeout(app, session_timeout),
            think_time: ctx.plan.apps.think_time,
            workloads: ctx.plan.apps.workloads.clone(),
            simulation_seed: ctx.plan.seed,
            has_clock_jumps: ctx.plan.faults.has_kind(FaultKind::ClockJumps),
        }
    }
}

/// Connects, and starts the workloads. They run until the runtime is dropped.
pub(super) async fn run_app(mut settings: AppSettings) {
    let journal = settings.journal;
    let _work = journal.begin_work();
    let mut builder = Client::builder()
        .runtime(tokio::runtime::Handle::current())
        .servers(settings.servers)
        .connector(settings.sockets)
        .random_seed(settings.random.next())
        .session_timeout(settings.session_timeout)
        .extensions(settings.has_extensions)
        .connect_timeout(Duration::MAX)
        .backoff(Duration::from_millis(20))
        .max_backoff(settings.session_timeout / 4);
    if let Some(timeout) = settings.disconnect_timeout {
        builder = builder.disconnect_timeout(timeout);
    }
    if settings.random.chance(250) {
        builder = builder.request_timeout(settings.session_timeout / 2);
    }
    let zk = match builder.connect().await {
        Ok(zk) => zk,
        Err(error) => return journal.report(AppReport::Failed(format!("no client: {error}"))),
    };
    for workload in settings.workloads {
        workload.start(&mut AppTask {
            app: settings.app,
            zk: Handle::clone(&zk),
            journal: journal.clone(),
            random: Random::new(settings.random.next()),
            common_random: Random::new(settings.simulation_seed ^ (workload as u64) << 48),
            has_clock_jumps: settings.has_clock_jumps,
            think_time: match workload {
                RecipeWorkload::Basic => settings.think_time,
                _ => settings.think_time.max(LONG_THINK_TIME_MIN),
            },
        });
    }
    // The application stays connected after its tasks have finished.
    tokio::spawn(std::future::pending().map(move |()| drop(zk)));
}

/// One task of an application.
#[derive(Debug, Clone)]
pub(super) struct AppTask {
    pub(super) app: ClientIndex,
    pub(super) zk: Handle,
    pub(super) journal: AppJournal,
    pub(super) random: Random,
    /// Gives all applications the same numbers, for options on which they must agree.
    pub(super) common_random: Random,
    /// The mean time between two uses of a recipe. It also determines how long something is held.
    pub(super) think_time: Duration,
    /// Whether the clock of a server can jump in this simulation.
    pub(super) has_clock_jumps: bool,
}

impl AppTask {
    /// Starts a task that must end after the simulation has requested the application to finish.
    pub(super) fn spawn<F>(&mut self, run: impl FnOnce(Self) -> F)
    where
        F: Future<Output = ()> + Send + 'static,
    {
        let work = self.journal.begin_work();
        self.spawn_background(|task| run(task).map(|()| drop(work)));
    }

    /// Starts a task that may run until the end of the simulation.
    pub(super) fn spawn_background<F>(&mut self, run: impl FnOnce(Self) -> F)
    where
        F: Future<Output = ()> + Send + 'static,
    {
        tokio::spawn(run(self.fork()).boxed());
    }

    /// Returns a copy with other random numbers.
    pub(super) fn fork(&mut self) -> Self {
        Self {
            random: Random::new(self.random.next()),
            ..self.clone()
        }
    }

    /// Waits before the next use of a recipe. Returns `false` if the application has to finish.
    pub(super) async fn wait_think_time(&mut self) -> bool {
        let wait = self.random.exponential_delay(self.think_time);
        sleep(wait.min(THINK_TIME_MAX)).await;
        !self.journal.is_finish_requested()
    }

    /// Draws a number that no other task draws.
    pub(super) fn draw_unique_number(&mut self) -> u64 {
        self.random.next() >> 8
    }

    /// Draws the id of a member. A late request of an ended session could replace a member that
    /// uses an earlier id again.
    pub(super) fn draw_member_id(&mut self) -> String {
        let number = self.draw_unique_number();
        format!("app{}-{number:x}", self.app)
    }

    /// Whether the application misbehaves now. It never does so while it has to finish.
    pub(super) fn draw_mishap(&mut self, per_mille: u32) -> bool {
        self.random.chance(per_mille) && !self.journal.is_finish_requested()
    }

    /// Waits until the application misbehaves. It draws a mishap after each think time.
    pub(super) async fn wait_for_mishap(mut self, per_mille: u32) {
        while self.wait_think_time().await {
            if self.draw_mishap(per_mille) {
                return;
            }
        }
        std::future::pending().await
    }

    pub(super) fn report(&self, report: AppReport) {
        self.journal.report(report);
    }

    /// Reports an error that must not occur.
    pub(super) fn report_failure(&self, what: &str, error: &Error) {
        self.report(AppReport::Failed(format!("{what}: {error}")));
    }

    /// Returns the result of a recipe, and reports an error unless it is transient. The client
    /// gives up a request after its time limit, or after it lost several connections in a row.
    pub(super) fn allow_transient<T>(&self, what: &str, result: Result<T>) -> Option<T> {
        match &result {
            Err(error) if !error.is_transient() => self.report_failure(what, error),
            _ => {}
        }
        result.ok()
    }

    /// Like [`Self::allow_transient`], for an operation that also fails with its session or term.
    pub(super) fn allow_loss<T>(&self, what: &str, result: Result<T>) -> Option<T> {
        match result {
            Err(Error::Lost(_)) => None,
            Err(error)
                if error
                    .session_end()
                    .is_some_and(|end| end != SessionEnd::Closed) =>
            {
                None
            }
            result => self.allow_transient(what, result),
        }
    }

    /// Returns the item of a stream that must never fail.
    pub(super) fn expect_item<T>(&self, what: &str, item: Option<Result<T>>) -> Option<T> {
        let item = item.unwrap_or(Err(Error::Stopped));
        item.inspect_err(|error| self.report_failure(what, error))
            .ok()
    }

    /// Waits for a recipe. Sometimes the application gives up early, and drops the future.
    pub(super) async fn wait_or_give_up<T>(
        &mut self,
        what: &str,
        wait: impl Future<Output = Result<T>>,
    ) -> Option<T> {
        let wait_max = if self.random.chance(700) {
            Duration::MAX
        } else {
            self.random.exponential_delay(self.think_time * 2)
        };
        let result = timeout(wait_max, wait).await.ok()?;
        self.allow_transient(what, result)
    }

    /// Holds one resource for a while, and gives it back.
    pub(super) async fn hold_and_release(&mut self, resource: HeldResource, guard: impl Guard) {
        self.hold(&[resource], &guard).await;
        self.release_or_drop(guard).await;
    }

    pub(super) async fn release_or_drop(&mut self, guard: impl Guard) {
        if self.random.chance(700) {
            let released = guard.release().await;
            self.allow_transient("release", released);
        }
    }

    /// Reports for a while that the application holds the resources, or until it loses them.
    pub(super) async fn hold(&mut self, resources: &[HeldResource], term: &Term) {
        let rounds = self.random.log_uniform(1, 32);
        let wait = self.random.exponential_delay(self.think_time) / 8;
        let uses_run = self.random.chance(500);
        let work = async {
            for _ in 0..rounds {
                if self.journal.is_finish_requested() || !uses_run && !term.is_held() {
                    return;
                }
                for resource in resources {
                    self.report(AppReport::Holding(resource.clone()));
                }
                sleep(wait).await;
            }
        };
        if uses_run {
            let _lost = term.run(work).await;
        } else {
            work.await;
        }
        for resource in resources.iter().filter(|_| !term.is_held()) {
            self.report(AppReport::HoldLost(resource.clone()));
        }
    }
}
