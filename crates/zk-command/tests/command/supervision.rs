//! No process of a command outlives its lock, whatever happens to zk and its helpers, and however
//! the command starts its processes.
//!
//! The oracle is a file lock that all processes of the command inherit. The kernel frees it when
//! the last of them has ended.

use std::fs::File;
use std::process::Stdio;

use futures::future::join_all;
use procfs::process::Process;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};
use rustix::process::{Pid, Signal, kill_process};
use tempfile::NamedTempFile;
use tokio::io::{AsyncBufReadExt, BufReader};
use tokio::process::{Child, Command};
use zk_client::Client;
use zk_testkit::TestServer;

use super::cron::DUE_ONCE;
use super::slow_reader::full_socket;
use super::with_lock::{EXIT_LOST, pid_of, terminate};
use super::{wait_until, with_hang_timeout, zk_command};

/// Ways to start a program. Each is a prefix of its command line.
const WRAPPERS_IN_GROUP: [&str; 4] = [
    r#"sh -c '"$@"; true' child"#,
    r#"sh -c '"$@" &' orphan"#,
    r#"sh -c 'trap "" TERM HUP; exec "$@"' stubborn"#,
    "env -i",
];
const WRAPPERS_WITH_OWN_GROUP: [&str; 3] = ["timeout 100", "setsid", "setsid --fork"];

/// It lasts for longer than any wait of a test.
const WORKER: &str = "sh -c 'echo ready; exec sleep 100'";

const VERBS: [&[&str]; 6] = [
    &["lock"],
    &["rwlock", "write"],
    &["semaphore", "--limit=1"],
    &["elect"],
    &["barrier", "join", "--members=1"],
    &["cron", "--max-attempts=1"],
];

/// A command that runs under a lock.
struct Holder {
    zk: Child,
    /// zk, the supervisor and the monitor.
    chain: [Pid; 3],
    command: Pid,
    znode: String,
    file: NamedTempFile,
    description: String,
}

impl Holder {
    /// Runs these command lines in the background of a script. Each prints one line.
    async fn start(mut zk: Command, workers: &[String]) -> Self {
        let file = NamedTempFile::new().unwrap();
        let script = format!(
            "exec 9<{}; flock --shared 9; echo $$ $ZK_NODE; {} & wait",
            file.path().display(),
            workers.join(" & ")
        );
        zk.args(["--", "sh", "-c", &script]);
        let description = format!("{:?}", zk.as_std().get_args());
        let mut zk = zk.spawn().unwrap();
        let mut lines = BufReader::new(zk.stdout.as_mut().unwrap()).lines();
        let mut next_line = async || {
            let line = with_hang_timeout(lines.next_line()).await;
            line.unwrap().expect(&description)
        };
        let first_line = next_line().await;
        for _ in workers {
            assert_eq!(next_line().await, "ready");
        }
        let (command, znode) = first_line.split_once(' ').unwrap();
        let command = Pid::from_raw(command.parse().unwrap()).unwrap();
        let monitor = parent_of(command);
        Self {
            chain: [pid_of(&zk), parent_of(monitor), monitor],
            zk,
            command,
            znode: znode.to_owned(),
            file,
            description,
        }
    }

    fn is_running(&self) -> bool {
        File::open(self.file.path()).unwrap().try_lock().is_err()
    }

    async fn wait_for_end_of_command(&self) {
        wait_until(&self.description, || !self.is_running()).await;
    }

    async fn has_lock(&self, client: &Client) -> bool {
        client.exists(&self.znode).await.unwrap().is_some()
    }

    async fn expect_end_before_release(&self, client: &Client) {
        let (stat, deleted) = client.exists(&self.znode).watched().await.unwrap();
        if stat.is_some() {
            with_hang_timeout(deleted).await.unwrap();
        }
        assert!(!self.is_running(), "{}", self.description);
    }

    async fn exit_code(&mut self) -> Option<i32> {
        with_hang_timeout(self.zk.wait()).await.unwrap().code()
    }
}

fn parent_of(pid: Pid) -> Pid {
    let process = Process::new(pid.as_raw_nonzero().get()).unwrap();
    Pid::from_raw(process.stat().unwrap().ppid).unwrap()
}

/// One worker for each wrapper, and some with several wrappers.
fn generate_workers(random: &mut StdRng, wrappers: &[&str]) -> Vec<String> {
    let mut prefixes = Vec::from_iter(wrappers.iter().map(ToString::to_string));
    for _ in 0..3 {
        let nested = [(); 3].map(|()| *wrappers.choose(random).unwrap());
        prefixes.push(nested.join(" "));
    }
    let workers = prefixes.iter().map(|prefix| format!("{prefix} {WORKER}"));
    workers.collect()
}

fn all_wrappers() -> Vec<&'static str> {
    [&WRAPPERS_IN_GROUP[..], &WRAPPERS_WITH_OWN_GROUP].concat()
}

fn workers_of_all_shapes() -> Vec<String> {
    generate_workers(&mut StdRng::seed_from_u64(0), &all_wrappers())
}

fn lock_command(server: &TestServer, options: &[&str]) -> Command {
    let args = [&["lock", "--grace=100ms"], options, &["/held"]].concat();
    zk_command(server, &args)
}

/// What happens to zk, the supervisor and the monitor.
type Faults = [Option<Signal>; 3];

fn all_faults() -> impl Iterator<Item = Faults> {
    let choices = [None, Some(Signal::STOP), Some(Signal::KILL)];
    let pairs = choices.map(|first| choices.map(|second| (first, second)));
    let pairs = pairs.into_iter().flatten();
    pairs.flat_map(move |(first, second)| choices.map(|third| [first, second, third]))
}

fn kills_both_helpers(faults: Faults) -> bool {
    matches!(faults, [_, Some(Signal::KILL), Some(Signal::KILL)])
}

async fn start_generated_holder(server: &TestServer, seed: u64, faults: Faults) -> Holder {
    let mut random = StdRng::seed_from_u64(seed);
    let (verb, path) = (VERBS.choose(&mut random).unwrap(), format!("/{seed}"));
    let mut zk = zk_command(server, &["--timeout=60s"]);
    zk.args(*verb).args(["--grace=100ms", &path]);
    if verb.contains(&"cron") {
        let client = server.client().await.unwrap();
        client.create(&path, DUE_ONCE).await.unwrap();
        zk.arg("@every 99years");
    }
    if faults.contains(&Some(Signal::STOP)) {
        // The lease ends soon, but the session of a stopped zk lasts.
        zk.arg("--disconnect-timeout=6s");
    }
    // Without both helpers, only the command's own group can end.
    let wrappers = match kills_both_helpers(faults) {
        true => WRAPPERS_IN_GROUP.to_vec(),
        false => all_wrappers(),
    };
    if !kills_both_helpers(faults) && random.random() {
        zk.arg("--foreground");
    }
    let mut holder = Holder::start(zk, &generate_workers(&mut random, &wrappers)).await;
    holder.description += &format!(", seed {seed}, faults {faults:?}");
    holder
}

fn inject_faults(holder: &Holder, faults: Faults) {
    for signal in [Signal::STOP, Signal::KILL] {
        for (pid, fault) in holder.chain.into_iter().zip(faults) {
            if fault == Some(signal) {
                // A helper can have finished after an earlier fault.
                let _ended = kill_process(pid, signal);
            }
        }
    }
    if faults.first() == Some(&None) && !faults.contains(&Some(Signal::KILL)) {
        terminate(&holder.zk);
    }
}

#[tokio::test]
async fn the_command_ends_whichever_processes_of_zk_are_stopped_or_killed() {
    let server = TestServer::start().await.unwrap();
    let client = server.client().await.unwrap();
    let check = async |holder: Holder, faults: Faults| match faults {
        [None, ..] if !kills_both_helpers(faults) => {
            holder.expect_end_before_release(&client).await;
        }
        _ => {
            holder.wait_for_end_of_command().await;
            let has_long_session = match faults {
                [Some(Signal::STOP), ..] => true,
                [Some(_), ..] => !faults.contains(&Some(Signal::STOP)),
                [None, ..] => false,
            };
            if has_long_session {
                assert!(holder.has_lock(&client).await, "{}", holder.description);
            }
        }
    };
    // The commands start one after the other, so that their leases do not suffer from the load.
    let starting = tokio::sync::Mutex::new(());
    let run = async |(seed, faults)| {
        let turn = starting.lock().await;
        let holder = start_generated_holder(&server, seed, faults).await;
        assert!(holder.is_running());
        inject_faults(&holder, faults);
        drop(turn);
        check(holder, faults).await;
    };
    join_all((0..).zip(all_faults()).map(run)).await;
}

#[tokio::test]
async fn the_command_ends_after_a_loss_although_nobody_reads_the_message() {
    let server = TestServer::start().await.unwrap();
    let client = server.client().await.unwrap();
    let (stderr, mut reader) = full_socket();
    let mut zk = lock_command(&server, &[]);
    zk.stderr(stderr);
    let mut holder = Holder::start(zk, &workers_of_all_shapes()).await;
    client.delete(&holder.znode).await.unwrap();
    holder.wait_for_end_of_command().await;
    while !reader
        .next_line()
        .await
        .unwrap()
        .unwrap()
        .contains("lost /held")
    {}
    assert_eq!(holder.exit_code().await, Some(EXIT_LOST));
}

#[tokio::test]
async fn the_other_processes_end_before_the_release_if_the_command_is_killed() {
    let server = TestServer::start().await.unwrap();
    let client = server.client().await.unwrap();
    let mut holder = Holder::start(lock_command(&server, &[]), &workers_of_all_shapes()).await;
    kill_process(holder.command, Signal::KILL).unwrap();
    holder.expect_end_before_release(&client).await;
    assert_eq!(holder.exit_code().await, Some(128 + 9));
}

#[tokio::test]
async fn the_command_ends_while_zk_is_suspended_from_its_terminal() {
    let server = TestServer::start().await.unwrap();
    let zk = lock_command(&server, &["--disconnect-timeout=6s"]);
    let mut holder = Holder::start(zk, &workers_of_all_shapes()).await;
    kill_process(pid_of(&holder.zk), Signal::TSTP).unwrap();
    holder.wait_for_end_of_command().await;
    kill_process(pid_of(&holder.zk), Signal::CONT).unwrap();
    assert_eq!(holder.exit_code().await, Some(EXIT_LOST));
}

/// Each loop ends by itself when the test deletes its script.
#[tokio::test]
async fn processes_that_keep_forking_end() {
    let server = TestServer::start().await.unwrap();
    let client = server.client().await.unwrap();
    for step in [
        "sh $0 again &",
        "exec setsid --fork sh $0 again",
        "while test -e $0; do setsid sleep 100 & sleep 0.01; done",
    ] {
        for (victim, code) in [(0, 128 + 15), (2, 125)] {
            let script = NamedTempFile::new().unwrap();
            let text = format!("trap '' TERM; test -n \"$1\" || echo ready; {step}");
            std::fs::write(&script, text).unwrap();
            let fork_loop = format!("setsid sh {}", script.path().display());
            let workers = [WORKER.to_owned(), fork_loop];
            let mut holder = Holder::start(lock_command(&server, &[]), &workers).await;
            let signal = if victim == 0 {
                Signal::TERM
            } else {
                Signal::KILL
            };
            kill_process(*holder.chain.get(victim).unwrap(), signal).unwrap();
            holder.expect_end_before_release(&client).await;
            assert_eq!(holder.exit_code().await, Some(code), "{step}");
        }
    }
}

/// zk inherits one child from the shell that it replaces, and its first run leaves a process.
#[tokio::test]
async fn other_descendants_of_zk_get_no_signal() {
    let server = TestServer::start().await.unwrap();
    let dir = tempfile::tempdir().unwrap();
    let bystander = "(while test ! -e done; do sleep 0.05; done; echo alive) &";
    let script = format!(
        "if mkdir first; then {bystander} \
         elif mkdir second; then kill -KILL $PPID; exec sleep 100; \
         elif mkdir third; then touch done; fi 2>/dev/null"
    );
    let zk = zk_command(&server, &["cron", "--backoff=0", "/job", "@every 100ms"]);
    let mut shell = Command::new("sh");
    shell.args(["-c", &format!("{bystander} exec \"$@\""), "sh"]);
    shell.arg(zk.as_std().get_program());
    shell.args(zk.as_std().get_args());
    shell.args(["--", "sh", "-c", &script]).current_dir(&dir);
    shell.stdout(Stdio::piped()).stderr(Stdio::null());
    let mut zk = shell.kill_on_drop(true).spawn().unwrap();
    let mut lines = BufReader::new(zk.stdout.take().unwrap()).lines();
    for _ in 0..2 {
        let line = with_hang_timeout(lines.next_line()).await;
        assert_eq!(line.unwrap().unwrap(), "alive");
    }
}

/// The command lasts for longer than its first lease, and its helpers are stopped meanwhile.
#[tokio::test]
async fn a_command_continues_as_long_as_zk_renews_its_lease() {
    let server = TestServer::start().await.unwrap();
    let zk = lock_command(&server, &["--disconnect-timeout=6s"]);
    let workers = ["sh -c 'echo ready; sleep 7'".to_owned()];
    let mut holder = Holder::start(zk, &workers).await;
    let [_, supervisor, monitor] = holder.chain;
    kill_process(supervisor, Signal::STOP).unwrap();
    kill_process(monitor, Signal::STOP).unwrap();
    assert_eq!(holder.exit_code().await, Some(0));
}
