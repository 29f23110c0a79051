//! Processes with our recipes, with Curator's and with kazoo's share locks, elections, barriers,
//! queues, counters, groups and services. Each library in turn holds everything while a fault
//! occurs. There are never two holders, nothing is lost, and nothing hangs.

use std::collections::BTreeSet;
use std::process::Command;
use std::time::Duration;

use futures::future::{BoxFuture, FutureExt, Shared, select_all};
use rustix::process::Signal;
use tokio::sync::oneshot::Receiver;
use tokio::sync::oneshot::error::TryRecvError;
use tokio::time::sleep;
use zk_client::Client;
use zk_recipes::lock::Limit;
use zk_recipes::{Barrier, Layout, LockOptions, Semaphore};
use zk_testkit::{FaultProxy, Frame, FrameContent, TestServer};
use zk_tests::{RecipeAgent, binary_path};

use super::curator::CuratorProgram;
use crate::common::{python_command, run_command};

/// The session timeouts of processes that survive the test, and of those that do not.
const LONG_SESSION_MS: &str = "60000";
const SHORT_SESSION_MS: &str = "6000";
/// Within this time after its first watch, a faulty recipe would take something that is not free.
const QUIET_PERIOD: Duration = Duration::from_millis(150);
const POLL_INTERVAL: Duration = Duration::from_millis(10);

/// A recipe that the holder takes, and a recipe with which the others then have to wait.
const CONFLICTING_RECIPES: [(&str, &str); 6] = [
    ("mutex", "mutex"),
    ("write", "write"),
    ("read", "write"),
    ("semaphore", "semaphore"),
    ("latch", "latch"),
    ("selector", "selector"),
];

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn our_recipes_work_together_with_curators() {
    let libraries = [RecipeLibrary::java(), RecipeLibrary::Rust];
    let golden = include_str!("../golden/recipes/curator.txt");
    check_golden_znodes("curator", &libraries, golden).await;
    run_rounds("curator", &libraries).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn our_recipes_work_together_with_kazoos() {
    let libraries = [RecipeLibrary::Python, RecipeLibrary::Rust];
    let golden = include_str!("../golden/recipes/kazoo.txt");
    check_golden_znodes("kazoo", &libraries, golden).await;
    run_rounds("kazoo", &libraries).await;
}

/// kazoo uses the names of Curator here.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn three_libraries_work_together() {
    let java = RecipeLibrary::java();
    run_rounds("all", &[java, RecipeLibrary::Python, RecipeLibrary::Rust]).await;
}

/// Our clients pass the other library's client in the queue, but leave its permit to it.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_contended_semaphore_keeps_its_limit_together_with_other_libraries() {
    const LIMIT: u32 = 12;
    for (library, name, layout) in [
        (RecipeLibrary::java(), "curator", Layout::Curator),
        (RecipeLibrary::Python, "kazoo", Layout::Kazoo),
    ] {
        let server = start_server().await;
        let zk = server.client().await.unwrap();
        let mut process = library
            .start_agent(&server, LONG_SESSION_MS, name, "id")
            .await;
        let options = LockOptions::default()
            .layout(layout)
            .parents(zk_client::Parents::Persistent);
        let semaphore = Semaphore::with_options(&zk, "/limit", LIMIT, options);
        let local_permits = tokio::sync::Semaphore::new(LIMIT as usize);
        let hold = async || {
            let _permit = local_permits.try_acquire().expect("the limit holds");
            sleep(5 * POLL_INTERVAL).await;
        };
        let contend = async |_| loop {
            let permit = semaphore.acquire().await.unwrap();
            hold().await;
            permit.release().await.unwrap();
        };
        let contend_in_library = async {
            for _ in 0..50 {
                process.call("take", "semaphore-of-12", "limit").await;
                hold().await;
                process.call("give", "semaphore-of-12", "limit").await;
            }
        };
        tokio::select! {
            _ = futures::future::join_all((0..=LIMIT).map(contend)) => {}
            () = contend_in_library => {}
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn zk_holders_lists_the_holders_and_waiters_of_other_libraries() {
    for (library, layout) in [
        (RecipeLibrary::java(), "curator"),
        (RecipeLibrary::Python, "kazoo"),
    ] {
        let server = start_server().await;
        let start = |id| library.start_agent(&server, LONG_SESSION_MS, layout, id);
        let (mut holder, mut waiter) = tokio::join!(start("first"), start("second"));
        for (held, wanted) in CONFLICTING_RECIPES {
            holder.call("take", held, held).await;
            let request = waiter.send_request("take", wanted, held).await;
            with_timeout(&request.what, request.watch_set).await;
        }
        let mut sessions = BTreeSet::new();
        for (held, _) in CONFLICTING_RECIPES {
            let mut zk = Command::new(binary_path("zk"));
            zk.args(["--json", "--server", &server.connect_string()]);
            zk.args(["holders", &format!("/{held}")]);
            let run = tokio::task::spawn_blocking(move || run_command(&mut zk, "").0);
            let report: serde_json::Value = serde_json::from_str(&run.await.unwrap()).unwrap();
            let holders = report["holders"].as_array().unwrap().iter();
            let holders = holders.filter(|holder| holder["may_be_waiting"] != true);
            let waiters = report["waiters"].as_array().unwrap();
            assert_eq!((holders.count(), waiters.len()), (1, 1), "{report}");
            if held == "selector" {
                assert_eq!(report["holders"][0]["id"], "first", "{report}");
            }
            sessions
                .insert(["holders", "waiters"].map(|key| report[key][0]["session"].to_string()));
        }
        assert_eq!(
            sessions.len(),
            1,
            "one process holds everything: {sessions:?}"
        );
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum HolderFault {
    None,
    ConnectionCut,
    ServerRestarted,
    HolderKilled,
    HolderStopped,
}

impl HolderFault {
    const ALL: [Self; 5] = [
        Self::None,
        Self::ConnectionCut,
        Self::ServerRestarted,
        Self::HolderKilled,
        Self::HolderStopped,
    ];

    const fn ends_holder(self) -> bool {
        matches!(self, Self::HolderKilled | Self::HolderStopped)
    }
}

/// Runs one round for each library and each fault.
async fn run_rounds(layout: &str, libraries: &[RecipeLibrary]) {
    let mut server = start_server().await;
    let mut processes = Vec::new();
    for library in libraries {
        let starting = library.start_agent(&server, LONG_SESSION_MS, layout, library.name());
        processes.push(starting.await);
    }
    for library in libraries {
        for fault in HolderFault::ALL {
            let mut mortal;
            let mut all: Vec<_> = processes.iter_mut().collect();
            if fault.ends_holder() {
                mortal = library
                    .start_agent(&server, SHORT_SESSION_MS, layout, library.name())
                    .await;
                all[0] = &mut mortal;
            }
            let root = format!("/{}-{fault:?}", library.name());
            all.iter_mut()
                .for_each(|agent| agent.root.clone_from(&root));
            let zk = server.client().await.unwrap();
            let round = FaultRound {
                server: &mut server,
                zk,
                all,
                root,
                layout,
                fault,
            };
            round.run().await;
        }
        processes.rotate_left(1);
    }
}

struct FaultRound<'a> {
    server: &'a mut TestServer,
    zk: Client,
    /// One process of each library. The first one is the holder.
    all: Vec<&'a mut AgentProcess>,
    root: String,
    layout: &'a str,
    fault: HolderFault,
}

/// Requests that are not answered yet, each with the index of its process.
type PendingRequests = Vec<(usize, AgentRequest)>;

impl FaultRound<'_> {
    async fn run(mut self) {
        let barrier = Barrier::new(&self.zk, format!("{}/barrier", self.root));
        barrier.set().await.unwrap();
        self.join_shared_recipes().await;
        let mut queues = Vec::new();
        for (held, wanted) in CONFLICTING_RECIPES {
            self.all[0].call("take", held, held).await;
            queues.push(self.send_to_agents_from(1, "take", wanted, held).await);
        }
        self.all[0].call("take", "write", "unread").await;
        let mut readers = self.send_to_agents_from(1, "take", "read", "unread").await;
        assert_waiting(queues.iter_mut().flatten().chain(&mut readers)).await;

        self.inject_fault().await;

        // kazoo's barriers wait for ever if their connection is lost, so these waits begin now.
        let mut blocked = self
            .send_to_agents_from(1, "take", "barrier", "barrier")
            .await;
        let mut leaving = self
            .send_to_agents_from(1, "give", "double", "double")
            .await;
        if !self.fault.ends_holder() {
            self.expect_group_size(self.all.len()).await;
            let contenders = queues.iter_mut().flatten().chain(&mut readers);
            assert_waiting(contenders.chain(&mut leaving)).await;
            self.release_everything().await;
        }
        self.expect_group_size(self.all.len() - 1).await;
        assert_waiting(&mut blocked).await;
        barrier.remove().await.unwrap();
        for waiting in [blocked, leaving, readers] {
            wait_until_all_done(waiting).await;
        }
        let mut heirs = Vec::new();
        for waiting in &mut queues {
            heirs.push(wait_for_next_holder(waiting).await);
        }
        if self.supports_queue_claims() && self.fault.ends_holder() {
            self.all[1].call("take", "claim", "claim").await;
        }
        if self.fault == HolderFault::HolderStopped {
            self.resume_holder(&heirs).await;
        }
        for ((heir, waiting), (name, recipe)) in
            heirs.into_iter().zip(queues).zip(CONFLICTING_RECIPES)
        {
            self.check_lock_handover(heir, waiting, recipe, name).await;
        }
        self.expect_nothing_lost().await;
    }

    /// Curator and kazoo have no common format for queues with claims.
    fn supports_queue_claims(&self) -> bool {
        self.layout != "all"
    }

    async fn join_shared_recipes(&mut self) {
        let mut entering = self
            .send_to_agents_from(1, "take", "double", "double")
            .await;
        assert_waiting(&mut entering).await;
        self.all[0].call("take", "double", "double").await;
        wait_until_all_done(entering).await;
        // kazoo creates a counter without data, which Curator cannot read.
        self.all[0].call("take", "counter", "counter").await;
        for recipe in ["member", "instance", "counter"] {
            self.acquire_on_agents_from(0, recipe, recipe).await;
        }
        self.acquire_on_agents_from(0, "read", "shared").await;
        self.expect_group_size(self.all.len()).await;
        for _ in 1..self.all.len() {
            self.all[0].call("take", "put-simple", "simple").await;
        }
        if self.supports_queue_claims() {
            self.all[1].call("take", "put", "claim").await;
            self.all[0].call("take", "claim", "claim").await;
        }
    }

    async fn inject_fault(&mut self) {
        match self.fault {
            HolderFault::None => {}
            HolderFault::HolderKilled => self.all[0].agent.signal(Signal::KILL),
            HolderFault::HolderStopped => self.all[0].agent.signal(Signal::STOP),
            HolderFault::ConnectionCut | HolderFault::ServerRestarted => {
                let reconnects: Vec<_> = self
                    .all
                    .iter()
                    .map(|agent| agent.wait_for_reconnect())
                    .collect();
                if self.fault == HolderFault::ConnectionCut {
                    self.all
                        .iter()
                        .for_each(|agent| agent.proxy.cut_connections());
                } else {
                    self.server.stop().await.unwrap();
                    self.server.resume().await.unwrap();
                }
                with_timeout(&self.root, futures::future::join_all(reconnects)).await;
                // An answer proves that the process uses its new connection.
                for process in &mut self.all {
                    process.read_count("counter").await;
                }
            }
        }
    }

    /// Resumes the stopped holder after the takeover, and checks that it takes nothing away from
    /// the new holders. `heirs` contains the new holder for each of the `CONFLICTING_RECIPES`.
    async fn resume_holder(&mut self, heirs: &[usize]) {
        let before = self.held_znodes().await;
        let claim = self.supports_queue_claims().then_some(("claim", 1));
        let locks = CONFLICTING_RECIPES.into_iter().map(|(held, _)| held);
        let holders: Vec<_> = locks
            .clone()
            .zip(heirs.iter().copied())
            .chain(claim)
            .collect();
        let old = &mut *self.all[0];
        // These requests wait in the pipe. The answers must be right before any server replies.
        let mut checks = Vec::new();
        if old.is_rust() {
            for (name, _) in &holders {
                checks.push(old.send_request("check", name, name).await);
            }
        }
        let renewed = old.wait_for_reconnect();
        old.agent.signal(Signal::CONT);
        for mut check in checks {
            assert_eq!(check.wait_for_answer().await, "lost", "{}", check.what);
        }
        with_timeout(&self.root, renewed).await;
        // An answer proves that the process uses a new session.
        old.read_count("counter").await;
        // Our selector is a candidate again, and would end only after its next term.
        for recipe in locks.filter(|recipe| *recipe != "selector") {
            old.call("give", recipe, recipe).await;
        }
        // Curator's consumer would delete the item and the claim of the new holder.
        if old.is_rust() && claim.is_some() {
            let AgentRequest { what, answer, .. } =
                old.send_request("give", "claim", "claim").await;
            let answer = with_timeout(&what, answer).await.unwrap();
            assert!(answer.starts_with("failed"), "{what}: {answer}");
        }

        let after = self.held_znodes().await;
        let deleted: Vec<_> = before.difference(&after).collect();
        assert!(deleted.is_empty(), "the old holder has deleted {deleted:?}");
        for (name, heir) in holders {
            if self.all[heir].is_rust() {
                let mut check = self.all[heir].send_request("check", name, name).await;
                assert_eq!(check.wait_for_answer().await, "held", "{}", check.what);
            }
        }
    }

    /// The znodes of the locks and elections, and of the queue with claims.
    async fn held_znodes(&self) -> BTreeSet<String> {
        let locks = CONFLICTING_RECIPES.into_iter().map(|(held, _)| held);
        let names = locks.chain(["unread", "claim", "claim-claims"]);
        let parents: Vec<_> = names.map(|name| format!("{}/{name}/", self.root)).collect();
        let mut nodes = self.server.node_paths().await.unwrap();
        nodes.retain(|path| parents.iter().any(|parent| path.starts_with(parent)));
        // The queue of a semaphore is a container, which the server deletes when it is empty.
        nodes.remove(&format!("{}/semaphore/locks", self.root));
        nodes
    }

    async fn release_everything(&mut self) {
        let claim = self.supports_queue_claims().then_some("claim");
        let locks = CONFLICTING_RECIPES.into_iter().map(|(held, _)| held);
        for recipe in locks.chain(["double", "member", "instance"]).chain(claim) {
            self.all[0].call("give", recipe, recipe).await;
        }
        self.all[0].call("give", "write", "unread").await;
    }

    /// Checks that the waiting processes get a lock from `holder`, one after the other.
    async fn check_lock_handover(
        &mut self,
        mut holder: usize,
        mut waiting: PendingRequests,
        recipe: &str,
        name: &str,
    ) {
        while !waiting.is_empty() {
            assert_waiting(&mut waiting).await;
            self.all[holder].call("give", recipe, name).await;
            holder = wait_for_next_holder(&mut waiting).await;
        }
        self.all[holder].call("give", recipe, name).await;
    }

    async fn expect_nothing_lost(&mut self) {
        self.acquire_on_agents_from(1, "counter", "counter").await;
        self.expect_count("counter", 2 * self.all.len()).await;
        self.acquire_on_agents_from(1, "simple", "simple").await;
        if self.supports_queue_claims() && self.fault.ends_holder() {
            self.all[1].call("give", "claim", "claim").await;
        }
        let items = if self.layout == "kazoo" {
            "claim/entries"
        } else {
            "claim"
        };
        for queue in ["simple", items].map(|name| format!("{}/{name}", self.root)) {
            let emptied = async {
                let read_stat = async || self.zk.exists(&queue).await.unwrap();
                while read_stat().await.is_some_and(|stat| stat.num_children > 0) {
                    sleep(POLL_INTERVAL).await;
                }
            };
            with_timeout(&queue, emptied).await;
        }
    }

    async fn expect_group_size(&mut self, count: usize) {
        self.expect_count("member", count).await;
        self.expect_count("instance", count).await;
    }

    /// Waits until all processes except the holder see this number.
    async fn expect_count(&mut self, recipe: &str, count: usize) {
        for process in &mut self.all[1..] {
            let what = format!("{} counts {count} at {}/{recipe}", process.name, self.root);
            let counted = async {
                while process.read_count(recipe).await != count.to_string() {
                    sleep(POLL_INTERVAL).await;
                }
            };
            with_timeout(&what, counted).await;
        }
    }

    /// Lets the process with the index `first` and all later ones take a recipe, and waits.
    async fn acquire_on_agents_from(&mut self, first: usize, recipe: &str, name: &str) {
        wait_until_all_done(self.send_to_agents_from(first, "take", recipe, name).await).await;
    }

    /// Sends a request to the process with the index `first`, and to all later ones.
    async fn send_to_agents_from(
        &mut self,
        first: usize,
        verb: &str,
        recipe: &str,
        name: &str,
    ) -> PendingRequests {
        let mut waiting = Vec::new();
        for (index, process) in self.all.iter_mut().enumerate().skip(first) {
            waiting.push((index, process.send_request(verb, recipe, name).await));
        }
        waiting
    }
}

async fn assert_waiting(waiting: impl IntoIterator<Item = &mut (usize, AgentRequest)>) {
    let mut waiting: Vec<_> = waiting.into_iter().map(|(_, request)| request).collect();
    // On a busy machine, a process may be silent only because it has not begun.
    for request in &mut waiting {
        with_timeout(&request.what, request.watch_set.clone()).await;
    }
    sleep(QUIET_PERIOD).await;
    for AgentRequest { what, answer, .. } in waiting {
        assert_eq!(answer.try_recv(), Err(TryRecvError::Empty), "{what}");
    }
}

/// Waits for the first answer, removes its request, and returns the index of its process.
async fn wait_for_next_holder(waiting: &mut PendingRequests) -> usize {
    let answers = waiting
        .iter_mut()
        .map(|(_, request)| Box::pin(request.wait_until_done()));
    let position = select_all(answers).await.1;
    waiting.remove(position).0
}

async fn wait_until_all_done(waiting: PendingRequests) {
    for (_, mut request) in waiting {
        request.wait_until_done().await;
    }
}

/// Checks that each library creates the znodes of a golden file. `golden/README.md` describes the
/// format.
async fn check_golden_znodes(layout: &str, libraries: &[RecipeLibrary], golden: &str) {
    for library in libraries {
        let server = start_server().await;
        let zk = server.client().await.unwrap();
        let mut process = library
            .start_agent(&server, LONG_SESSION_MS, layout, "id")
            .await;
        for line in golden.lines() {
            let words: Vec<_> = line.split_whitespace().collect();
            if !line.starts_with(' ') {
                process.call("take", words[0], words[1]).await;
                continue;
            }
            let created = async {
                loop {
                    let mut paths = server.node_paths().await.unwrap().into_iter();
                    if let Some(path) = paths.find(|path| matches_pattern(path, words[1])) {
                        return zk.get(path).await.unwrap();
                    }
                    sleep(POLL_INTERVAL).await;
                }
            };
            let what = format!("{} creates {}", library.name(), line.trim());
            let node = with_timeout(&what, created).await;
            let is_ephemeral = node.stat.ephemeral_owner != 0;
            assert_eq!(is_ephemeral, words[0] == "ephemeral", "{what}");
            // Python writes blanks into JSON.
            let data = node.data.escape_ascii().to_string();
            let data = data.replace(": ", ":").replace(", ", ",");
            assert!(
                words
                    .get(2)
                    .is_none_or(|pattern| matches_pattern(&data, pattern)),
                "{what}: {data}"
            );
        }
        check_semaphore_limit(&zk, library, &mut process).await;
    }
}

/// Checks that our semaphore follows a limit that another library has written.
async fn check_semaphore_limit(zk: &Client, library: &RecipeLibrary, process: &mut AgentProcess) {
    let (recipe, layout, limit, free) = match library {
        RecipeLibrary::Rust => return,
        RecipeLibrary::Java(_) => (
            "shared-count",
            Layout::Curator,
            Limit::Shared("/limit".into()),
            5,
        ),
        // kazoo holds one of the permits.
        RecipeLibrary::Python => ("semaphore-of-12", Layout::Kazoo, Limit::Stored, 11),
    };
    process.call("take", recipe, "limit").await;
    let semaphore =
        Semaphore::with_options(zk, "/limit", limit, LockOptions::default().layout(layout));
    let _permits = with_timeout(recipe, semaphore.acquire_many(free))
        .await
        .unwrap();
    let excess = with_timeout(recipe, semaphore.try_acquire()).await.unwrap();
    assert!(excess.is_none(), "{recipe} allows more than {free} permits");
}

/// In the pattern, `?` stands for one character. One `*` can stand for any text.
pub(crate) fn matches_pattern(text: &str, pattern: &str) -> bool {
    let missing = (text.len() + 1).saturating_sub(pattern.len());
    let pattern = pattern.replace('*', &"?".repeat(missing));
    let mut pairs = text.chars().zip(pattern.chars());
    text.len() == pattern.len() && pairs.all(|(found, wanted)| wanted == '?' || found == wanted)
}

enum RecipeLibrary {
    Rust,
    Java(CuratorProgram),
    Python,
}

impl RecipeLibrary {
    fn java() -> Self {
        Self::Java(CuratorProgram::compile("CuratorAgent"))
    }

    const fn name(&self) -> &'static str {
        match self {
            Self::Rust => "rust",
            Self::Java(_) => "java",
            Self::Python => "python",
        }
    }

    /// Starts a process and waits until it is connected.
    async fn start_agent(
        &self,
        server: &TestServer,
        session_ms: &str,
        layout: &str,
        id: &str,
    ) -> AgentProcess {
        let proxy = server.proxy().await.unwrap();
        let mut command;
        match self {
            Self::Java(curator) => command = curator.command(proxy.address(), &[]),
            Self::Rust => {
                command = Command::new(env!("CARGO_BIN_EXE_rust_agent"));
                command.arg(proxy.connect_string());
            }
            Self::Python => command = python_command("kazoo_agent.py", &proxy.connect_string()),
        }
        command.args([session_ms, layout, id]);
        let mut process = AgentProcess {
            name: self.name(),
            agent: RecipeAgent::start(command),
            proxy,
            root: String::new(),
        };
        process.call("take", "barrier", "open").await;
        process
    }
}

struct AgentProcess {
    name: &'static str,
    agent: RecipeAgent,
    proxy: FaultProxy,
    /// The parent of the paths in the current round.
    root: String,
}

impl AgentProcess {
    async fn send_request(&mut self, verb: &str, recipe: &str, name: &str) -> AgentRequest {
        let path = format!("{}/{name}", self.root);
        let watched = path.clone();
        let watch_set = self
            .proxy
            .wait_for_frame(move |frame| sets_watch_below(frame, &watched));
        AgentRequest {
            watch_set: watch_set.map(drop).boxed().shared(),
            what: format!("{}: {verb} {recipe} {path}", self.name),
            answer: self.agent.send_request(verb, recipe, &path).await,
        }
    }

    async fn call(&mut self, verb: &str, recipe: &str, name: &str) {
        self.send_request(verb, recipe, name)
            .await
            .wait_until_done()
            .await;
    }

    async fn read_count(&mut self, recipe: &str) -> String {
        self.send_request("count", recipe, recipe)
            .await
            .wait_for_answer()
            .await
    }

    fn is_rust(&self) -> bool {
        self.name == RecipeLibrary::Rust.name()
    }

    fn wait_for_reconnect(&self) -> impl Future + use<> {
        self.proxy
            .wait_for_frame(|frame| matches!(frame.content, FrameContent::Connected(_)))
    }
}

fn sets_watch_below(frame: &Frame, root: &str) -> bool {
    use zk_proto::Request::{AddWatch, Exists, GetChildren, GetChildren2, GetData};
    let FrameContent::Request { request, .. } = &frame.content else {
        return false;
    };
    match request {
        Exists { path, watch }
        | GetData { path, watch }
        | GetChildren { path, watch }
        | GetChildren2 { path, watch } => *watch && path.starts_with(root),
        AddWatch(watch) => watch.path.starts_with(root),
        _ => false,
    }
}

struct AgentRequest {
    /// Ends when the process sets a watch on a znode of the recipe, in order to wait.
    watch_set: Shared<BoxFuture<'static, ()>>,
    what: String,
    answer: Receiver<String>,
}

impl AgentRequest {
    async fn wait_for_answer(&mut self) -> String {
        let answer = with_timeout(&self.what, &mut self.answer).await.unwrap();
        assert!(!answer.starts_with("failed"), "{} {answer}", self.what);
        answer
    }

    async fn wait_until_done(&mut self) {
        assert_eq!(self.wait_for_answer().await, "done", "{}", self.what);
    }
}

/// Starts a server that keeps empty containers. kazoo fails if the directory of a lock disappears.
async fn start_server() -> TestServer {
    let server = TestServer::start_with(|config| {
        config.core.reaper.check_interval = Some(60 * TestServer::TICK);
        config.core.extended_types = true;
    });
    server.await.unwrap()
}

pub(crate) async fn with_timeout<T>(what: &str, future: impl Future<Output = T>) -> T {
    let limited = tokio::time::timeout(Duration::from_secs(30), future).await;
    limited.unwrap_or_else(|_| panic!("not done after 30 s: {what}"))
}
