//! One run of one recipe, with its own znodes, clients and clock.

use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};
use std::net::SocketAddr;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use futures::future::LocalBoxFuture;
use tokio::runtime::{Builder, Runtime};
use tokio::task::LocalSet;
use tokio::time::{sleep, timeout};
use zk_client::{Client, ClientBuilder, Handle};
use zk_recipes::Error;

use super::ensemble_clock::EnsembleClock;
use super::network::{Network, Role};
use super::recipe::{Actor, Actors, Argument, Recipe};
use super::{SESSION_TIMEOUT, Verdict};

/// Within this virtual time, a client recovers from a fault and finishes its background work.
pub(super) const SETTLE_TIME: Duration = Duration::from_secs(6);
/// A call that takes this much virtual time never returns.
pub(super) const WAIT_MAX: Duration = Duration::from_secs(200);

pub(super) type Describe = fn() -> Box<dyn Recipe>;

/// The runs of one rule with one recipe.
pub(super) struct TableCell {
    pub(super) describe: Describe,
    pub(super) runs: usize,
    pub(super) server: SocketAddr,
    pub(super) has_extensions: bool,
    /// The setting of the clients in the next runs.
    pub(super) marker_directory: &'static str,
    pub(super) name: String,
    prints_requests: bool,
}

impl TableCell {
    pub(super) fn new(
        server: SocketAddr,
        has_extensions: bool,
        name: &str,
        describe: Describe,
        prints_requests: bool,
    ) -> Self {
        Self {
            describe,
            runs: 0,
            marker_directory: "/.zk-markers",
            server,
            has_extensions,
            name: name.to_owned(),
            prints_requests,
        }
    }

    /// Runs a script with new clients.
    pub(super) fn run<T>(&mut self, script: impl AsyncFnOnce(TestRun) -> Result<T>) -> Result<T> {
        let runtime = VirtualRuntime::new();
        let run = runtime.block_on(Box::pin(self.begin_run()))?;
        let network = run.network.clone();
        let result = runtime.block_on(Box::pin(script(run)));
        if result.is_err() && self.prints_requests {
            self.print_requests(&network);
        }
        ensure!(!network.state().is_flooded(), "a busy loop of requests");
        result
    }

    /// Runs the last script of a rule.
    pub(super) fn check(
        &mut self,
        script: impl AsyncFnOnce(TestRun) -> Result<()>,
    ) -> Result<Verdict> {
        self.run(script).map(|()| Verdict::Passed)
    }

    pub(super) async fn begin_run(&mut self) -> Result<TestRun> {
        self.runs += 1;
        let seed = self.seed();
        let (network, root) = (Network::default(), format!("/{seed:016x}"));
        let recipe = (self.describe)();
        let needs_clock = recipe.properties().waits_for_ensemble_clock;
        network.state().ensemble_clock = needs_clock.then(EnsembleClock::start);
        let builder = Client::builder().runtime(tokio::runtime::Handle::current())
            // The network leads both addresses to the same server.
.servers(format!("{},127.0.0.2:{}", self.server, self.server.port()))
            .marker_directory(self.marker_directory)
            .session_timeout(SESSION_TIMEOUT);
        let connect = |role| {
            builder
                .clone()
                .connector(network.connector(role))
                .random_seed(seed ^ role as u64)
                .connect()
        };
        let (client, admin) = (connect(Role::Subject).await?, connect(Role::Peer).await?);
        admin.create(&*root, "").await?;
        let new_actor = |zk: &Handle, name: &str| {
            let mut actor = Actor {
                zk: zk.clone(),
                path: format!("{root}/recipe"),
                name: Argument::default(),
                duration: Argument::default(),
                options: Argument::default(),
                node_name: "node".to_owned(),
                jobs: &["job"],
            };
            actor.name.value = name.to_owned();
            actor
        };
        let actors = Actors {
            subject: new_actor(&client, "subject"),
            peer: new_actor(&admin, "peer"),
        };
        Ok(TestRun {
            recipe,
            actors,
            client,
            admin,
            builder: builder.random_seed(!seed),
            network,
            root,
            has_extensions: self.has_extensions,
        })
    }

    pub(super) fn seed(&self) -> u64 {
        BuildHasherDefault::<DefaultHasher>::new().hash_one((&self.name, self.runs))
    }

    /// The name of the recipe's type, which is the first word of its row.
    pub(super) fn recipe_type(&self) -> &str {
        self.name.split([' ', '/']).next().unwrap()
    }

    fn print_requests(&self, network: &Network) {
        let mut text = format!("The requests of {}:\n", self.name);
        for (role, request, code) in network.state().log.iter().take(200) {
            text += &format!("  {role:?} {code:?}: {request:?}\n");
        }
        print!("{text}");
    }
}

pub(super) struct TestRun {
    pub(super) recipe: Box<dyn Recipe>,
    pub(super) actors: Actors,
    /// The client of the subject, without a chroot.
    pub(super) client: Client,
    /// The client of the peer, without a chroot.
    pub(super) admin: Client,
    /// Builds a third client. It needs a connector.
    pub(super) builder: ClientBuilder,
    pub(super) network: Network,
    /// The parent of the recipe's path.
    pub(super) root: String,
    pub(super) has_extensions: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum LifecycleStep {
    Prepare,
    Start,
    Work,
    Check,
    Stop,
}

pub(super) const CYCLE: &[LifecycleStep] = &[
    LifecycleStep::Start,
    LifecycleStep::Work,
    LifecycleStep::Check,
    LifecycleStep::Stop,
    LifecycleStep::Check,
];

impl TestRun {
    pub(super) fn both_actors(&mut self) -> [&mut Actor; 2] {
        [&mut self.actors.subject, &mut self.actors.peer]
    }

    pub(super) fn steps<'a>(
        &'a mut self,
        steps: &'a [LifecycleStep],
    ) -> LocalBoxFuture<'a, Result<()>> {
        Box::pin(async move {
            for step in steps {
                let call = match step {
                    LifecycleStep::Prepare => self.recipe.prepare(&self.actors),
                    LifecycleStep::Start => self.recipe.start(&self.actors),
                    LifecycleStep::Work => self.recipe.work(&self.actors),
                    LifecycleStep::Stop => self.recipe.stop(&self.actors),
                    LifecycleStep::Check => {
                        sleep(SETTLE_TIME).await;
                        self.recipe.check_guarantee(&self.actors)
                    }
                };
                let result = timeout(WAIT_MAX, call).await.context("it waits forever");
                result.flatten().with_context(|| format!("{step:?}"))?;
            }
            Ok(())
        })
    }

    /// Prepares the recipe and runs one cycle, which must succeed.
    pub(super) async fn run_cycle(&mut self) -> Result<()> {
        self.steps(&[LifecycleStep::Prepare]).await?;
        self.steps(CYCLE).await?;
        self.check_no_ephemerals()
    }

    /// Checks that the subject has left no ephemeral znode, except the markers of its session.
    pub(super) fn check_no_ephemerals(&self) -> Result<()> {
        let session = self.client.session().id();
        for (path, znode) in &self.network.state().znodes {
            let is_own = znode.mode.is_ephemeral() && znode.creator == session;
            ensure!(!is_own || is_marker(path), "the subject has left {path}");
        }
        Ok(())
    }

    /// Deletes the znodes of the run, which must trigger no watch of the subject.
    pub(super) async fn check_no_watches(&self) -> Result<()> {
        sleep(SETTLE_TIME).await;
        let (events, mut txn) = (self.network.state().events, self.admin.txn());
        for path in self.paths().into_iter().rev() {
            txn = txn.delete(path);
        }
        txn.await?;
        ensure!(
            self.network.state().events == events,
            "the subject has left a watch"
        );
        Ok(())
    }

    /// The znodes at and below the root, parents first.
    pub(super) fn paths(&self) -> Vec<String> {
        let mut paths = Vec::from_iter(self.network.state().znodes.keys().cloned());
        paths.retain(|path| path.starts_with(&self.root));
        paths
    }

    /// Deletes the containers that a server may delete now. Fails if this destroys data that was
    /// stored in a directory. A container that is created with its data is meant to expire.
    pub(super) async fn delete_empty_containers(&self) -> Result<()> {
        let find_container = || {
            let state = self.network.state();
            let found = state.znodes.iter().find(|(path, znode)| {
                znode.mode.is_container() && znode.had_children && !state.has_children(path)
            });
            found.map(|(path, znode)| (path.clone(), *znode))
        };
        sleep(SETTLE_TIME).await;
        while let Some((path, znode)) = find_container() {
            let data = self.admin.get(&path).await?.data;
            ensure!(
                data.is_empty() || !znode.was_created_empty,
                "a server may delete the data of {path}"
            );
            self.admin.delete(path).await?;
            sleep(Duration::from_millis(1)).await;
        }
        Ok(())
    }
}

pub(super) fn is_marker(path: &str) -> bool {
    path.contains("/.zk-") && path.ends_with("marker")
}

/// The error that a recipe has returned. `None` means a broken promise or an endless wait.
pub(super) fn recipe_error(error: &anyhow::Error) -> Option<&Error> {
    error.downcast_ref()
}

/// A runtime whose clock advances only when all tasks wait.
pub(super) struct VirtualRuntime {
    tasks: LocalSet,
    runtime: Runtime,
}

impl VirtualRuntime {
    pub(super) fn new() -> Self {
        let mut builder = Builder::new_current_thread();
        let runtime = builder.enable_time().start_paused(true).build().unwrap();
        Self {
            tasks: LocalSet::new(),
            runtime,
        }
    }

    pub(super) fn block_on<T>(&self, script: LocalBoxFuture<'_, Result<T>>) -> Result<T> {
        let limited = async { timeout(3 * SESSION_TIMEOUT, script).await };
        self.tasks
            .block_on(&self.runtime, limited)
            .context("the run waits forever")?
    }
}

thread_local! {
    static HAS_PANICKED: std::cell::Cell<bool> = const { std::cell::Cell::new(false) };
}

/// Makes the panics of background tasks visible. Tokio catches them.
pub(super) fn record_panics() {
    let report = std::panic::take_hook();
    std::panic::set_hook(Box::new(move |panic| {
        HAS_PANICKED.set(true);
        report(panic);
    }));
}

/// Returns whether this thread has panicked since the last call.
pub(super) fn take_panic() -> bool {
    HAS_PANICKED.take()
}
