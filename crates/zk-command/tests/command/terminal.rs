//! Tests of the shell on a terminal. The shell completes input, prints events while the user types,
//! and stores lines without secrets in its history.

use std::fs::{File, OpenOptions};
use std::io::{Read, Write};
use std::path::Path;
use std::process::Stdio;

use procfs::process::{ProcState, Process};
use rustix::process::{Pid, Signal, kill_process};
use rustix::pty::{OpenptFlags, grantpt, openpt, ptsname, unlockpt};
use tokio::process::{Child, Command};
use tokio::sync::mpsc;
use zk_recipes::{LockOptions, Mutex};
use zk_testkit::TestServer;

use super::with_lock::{EXIT_LOST, FIND_ZK};
use super::{HANG_TIMEOUT, with_hang_timeout, zk_command};

/// The binary on a terminal, and the user's side of this terminal.
struct Terminal {
    keys: File,
    screen_output: mpsc::UnboundedReceiver<Vec<u8>>,
    text: String,
    child: Child,
}

impl Terminal {
    fn start(server: &TestServer, args: &[&str], history: &Path) -> Self {
        let master = openpt(OpenptFlags::RDWR | OpenptFlags::NOCTTY).unwrap();
        grantpt(&master).unwrap();
        unlockpt(&master).unwrap();
        let name = ptsname(&master, Vec::new()).unwrap();
        let slave = OpenOptions::new()
            .read(true)
            .write(true)
            .open(name.to_str().unwrap())
            .unwrap();
        let end = || Stdio::from(slave.try_clone().unwrap());
        // The binary controls the terminal, so that it receives ^C.
        let plain = zk_command(server, args);
        let mut command = Command::new("setsid");
        let plain = plain.as_std();
        command.args(["--ctty", "--wait"]).arg(plain.get_program());
        command.args(plain.get_args()).kill_on_drop(true);
        let child = command
            .env("TERM", "xterm")
            .env("ZK_HISTORY", history)
            .stdin(end())
            .stdout(end())
            .stderr(end())
            .spawn()
            .expect("setsid of util-linux is installed");
        let keys = File::from(master);
        let mut screen = keys.try_clone().unwrap();
        let (sender, screen_output) = mpsc::unbounded_channel();
        std::thread::spawn(move || {
            let mut bytes = [0; 1024];
            // Reading fails after the binary has ended.
            while let Ok(count @ 1..) = screen.read(&mut bytes) {
                let some = bytes.get(..count).unwrap().to_vec();
                if sender.send(some).is_err() {
                    return;
                }
            }
        });
        Self {
            keys,
            screen_output,
            text: String::new(),
            child,
        }
    }

    fn press_keys(&mut self, keys: &str) {
        self.keys.write_all(keys.as_bytes()).unwrap();
    }

    /// Waits for a text, and discards everything before it.
    async fn expect_text(&mut self, text: &str) {
        let found = async {
            while !self.text.contains(text) {
                let Some(more) = self.screen_output.recv().await else {
                    return false;
                };
                self.text.push_str(&String::from_utf8_lossy(&more));
            }
            true
        };
        let found = tokio::time::timeout(HANG_TIMEOUT, found).await;
        assert_eq!(found, Ok(true), "{text:?} is not in {:?}", self.text);
        let at = self.text.find(text).unwrap() + text.len();
        self.text.drain(..at);
    }

    async fn expect_prompt(&mut self, number: usize) {
        self.expect_text(&format!("(CONNECTED) {number}] ")).await;
    }

    /// Ends the shell with an end of file.
    async fn quit_shell(mut self) {
        self.press_keys("\x04");
        self.expect_success().await;
    }

    async fn expect_success(self) {
        self.expect_exit_code(0).await;
    }

    async fn expect_exit_code(mut self, code: i32) {
        let ended = tokio::time::timeout(HANG_TIMEOUT, self.child.wait()).await;
        assert_eq!(ended.unwrap().unwrap().code(), Some(code));
    }
}

/// Runs a command at a terminal, and returns all that it has shown.
pub(super) async fn run_at_terminal(server: &TestServer, args: &[&str]) -> String {
    let mut terminal = Terminal::start(server, args, Path::new(""));
    let mut shown = Vec::new();
    while let Some(more) = with_hang_timeout(terminal.screen_output.recv()).await {
        shown.extend(more);
    }
    terminal.expect_success().await;
    let shown = String::from_utf8(shown).unwrap().replace("\r\n", "\n");
    // A spinner erases its line in this way.
    shown.replace("\r\x1b[2K", "")
}

#[tokio::test]
async fn a_terminal_has_completion_interrupts_and_a_history() {
    let server = TestServer::start().await.unwrap();
    let client = server.client().await.unwrap();
    client.create("/apple", "green").await.unwrap();
    client.create("/apple/core", "").await.unwrap();
    let dir = tempfile::tempdir().unwrap();
    let history = dir.path().join("history");

    let mut terminal = Terminal::start(&server, &[], &history);
    terminal.expect_prompt(0).await;
    // The terminal completes verbs, here with several candidates, and paths.
    terminal.press_keys("getA\t\t");
    terminal.expect_text("getAllChildrenNumber").await;
    terminal.expect_text("getA").await;
    terminal.press_keys("\x03");
    terminal.expect_prompt(0).await;
    terminal.press_keys("ls /ap\t\r");
    terminal.expect_text("[core]").await;
    terminal.expect_prompt(1).await;
    terminal.press_keys("get -w /apple/\t\x7f\x7f\x7f\x7f\x7f\r");
    terminal.expect_text("green").await;
    terminal.expect_prompt(2).await;
    // The event is printed above the line that the user is typing. Then the line is printed again.
    terminal.press_keys("vers");
    client.set("/apple", "red").await.unwrap();
    terminal
        .expect_text("type:NodeDataChanged path:/apple")
        .await;
    terminal.expect_text("vers").await;
    terminal.press_keys("ion\r");
    terminal.expect_text("ZooKeeper CLI version").await;
    terminal.expect_prompt(3).await;
    terminal.press_keys("watch /apple\r");
    while server.watch_count().await.unwrap() == 0 {
        tokio::task::yield_now().await;
    }
    terminal.press_keys("\x03");
    terminal.expect_text("interrupted").await;
    terminal.expect_prompt(4).await;
    terminal.press_keys("addauth digest bob:secret\r");
    terminal.expect_prompt(5).await;
    terminal.quit_shell().await;
    let lines = std::fs::read_to_string(&history).unwrap();
    assert!(lines.contains("ls /apple\n"), "{lines}");
    assert!(!lines.contains("secret"), "{lines}");

    // Another shell reads the last line from the history.
    let mut terminal = Terminal::start(&server, &[], &history);
    terminal.expect_prompt(0).await;
    terminal.press_keys("\x1b[A\x1b[A\r");
    terminal.expect_text("ZooKeeper CLI version").await;
    terminal.expect_prompt(1).await;
    terminal.quit_shell().await;
}

#[tokio::test]
async fn all_lines_run_that_are_pasted_or_typed_in_advance() {
    let server = TestServer::start().await.unwrap();
    let client = server.client().await.unwrap();
    client.create("/apple", "").await.unwrap();
    let dir = tempfile::tempdir().unwrap();
    let history = dir.path().join("history");
    let mut terminal = Terminal::start(&server, &[], &history);
    terminal.expect_prompt(0).await;
    terminal.press_keys("ls /\rls /apple\rprintwatches\r");
    for answer in ["[apple, zookeeper]", "[]", "printwatches is on"] {
        terminal.expect_text(answer).await;
    }
    terminal.expect_prompt(3).await;
    // Terminals mark pasted text like this.
    terminal.press_keys("\x1b[200~ls /\naddauth digest bob:secret\nls /apple\n\x1b[201~\r");
    terminal.expect_text("[apple, zookeeper]").await;
    terminal.expect_text("[]").await;
    terminal.expect_prompt(6).await;
    terminal.quit_shell().await;
    let lines = std::fs::read_to_string(&history).unwrap();
    let kept: Vec<&str> = lines
        .lines()
        .filter(|line| !line.starts_with('#'))
        .collect();
    let expected = ["ls /", "ls /apple", "printwatches", "ls /", "ls /apple"];
    assert_eq!(kept, expected);
}

#[tokio::test]
async fn zk_prints_the_holder_while_it_waits_for_a_lock() {
    let server = TestServer::start().await.unwrap();
    let client = server.client().await.unwrap();
    let mutex = Mutex::with_options(&client, "/held", LockOptions::default().data("anna"));
    let guard = mutex.lock().await.unwrap();
    let args = ["lock", "/held", "--", "echo", "ran"];
    let mut terminal = Terminal::start(&server, &args, Path::new(""));
    terminal
        .expect_text("waiting for /held, held by \"anna\"")
        .await;
    guard.release().await.unwrap();
    terminal.expect_text("ran").await;
    terminal.expect_success().await;
}

/// The process ids of zk and of its command. The command prints them.
async fn read_pids(terminal: &mut Terminal) -> [Pid; 2] {
    terminal.expect_text("pids ").await;
    while !terminal.text.contains('.') {
        let more = terminal.screen_output.recv().await.unwrap();
        terminal.text.push_str(&String::from_utf8_lossy(&more));
    }
    let (pids, _) = terminal.text.split_once('.').unwrap();
    let (zk, command) = pids.split_once(' ').unwrap();
    [zk, command].map(|pid| Pid::from_raw(pid.parse().unwrap()).unwrap())
}

/// Waits until a process is stopped, or until it runs again.
async fn wait_for_stop_state(pid: Pid, expected: bool) {
    let process = Process::new(pid.as_raw_nonzero().get()).unwrap();
    let is_stopped = || process.stat().unwrap().state().unwrap() == ProcState::Stopped;
    let waiting = async {
        while is_stopped() != expected {
            tokio::task::yield_now().await;
        }
    };
    with_hang_timeout(waiting).await;
}

#[tokio::test]
async fn a_suspended_command_continues_if_zk_still_holds_the_lock() {
    suspend_and_continue("60s", false).await;
}

#[tokio::test]
async fn a_suspended_command_is_ended_if_the_lock_has_expired() {
    suspend_and_continue("5s", true).await;
}

async fn suspend_and_continue(timeout: &str, is_lost: bool) {
    let server = TestServer::start().await.unwrap();
    let client = server.client().await.unwrap();
    // The child prints the ids. It then has no signal handlers of its parent any more.
    let script = &format!(
        "{FIND_ZK}; trap 'kill $!; echo interrupted; exit 0' INT; \
        trap 'kill $!; echo ended; exit 0' TERM; \
        sh -c \"echo pids $zk $$.; exec sleep 1000\" & wait"
    );

    let lock = ["lock", "/held", "--", "sh", "-c", script];
    let args = [&["--timeout", timeout], &lock[..]].concat();
    let mut terminal = Terminal::start(&server, &args, Path::new(""));
    let [zk, command] = read_pids(&mut terminal).await;
    terminal.press_keys("\x1a");
    wait_for_stop_state(zk, true).await;
    wait_for_stop_state(command, true).await;
    while is_lost && !client.children("/held").await.unwrap().names.is_empty() {}
    kill_process(zk, Signal::CONT).unwrap();
    if !is_lost {
        wait_for_stop_state(command, false).await;
        terminal.press_keys("\x03");
    }
    let end = if is_lost { "ended" } else { "interrupted" };
    terminal.expect_text(end).await;
    let code = if is_lost { EXIT_LOST } else { 0 };
    terminal.expect_exit_code(code).await;
}

#[tokio::test]
async fn a_background_command_that_reads_from_the_terminal_is_ended() {
    let server = TestServer::start().await.unwrap();
    let script = "trap 'exit 0' TERM; read line; echo got $line";
    for foreground in [false, true] {
        let option = if foreground {
            "--foreground"
        } else {
            "--grace=5s"
        };
        let args = ["lock", option, "/held", "--", "sh", "-c", script];
        let mut terminal = Terminal::start(&server, &args, Path::new(""));
        if foreground {
            terminal.press_keys("text\r");
            terminal.expect_text("got text").await;
            terminal.expect_success().await;
        } else {
            terminal.expect_text("--foreground").await;
            terminal.expect_exit_code(126).await;
        }
    }
}
