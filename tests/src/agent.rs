//! Programs that use the recipes of one library on request: `scripts/CuratorAgent.java`,
//! `scripts/kazoo_agent.py` and `scripts/rust_agent.rs`.
//!
//! Their arguments are the server, the session timeout in ms, the layout, and an id. The layout is
//! `curator` or `kazoo` for two libraries, and `all` for three.
//!
//! Each line of the input is `NUMBER VERB RECIPE PATH`, and each line of the output is
//! `NUMBER ANSWER`. Requests for different recipes or paths run at the same time.
//!
//! | Verb | Effect | Answer |
//! |---|---|---|
//! | `take` | waits for something and holds it, puts an item, or increments a counter | `done` |
//! | `give` | releases what `take` holds | `done` |
//! | `count` | reads a counter, or counts members or instances | the number |
//! | `check` | inspects the guard of the last `take`; only in Rust | `held` or `lost` |

use std::collections::BTreeMap;
use std::path::Path;
use std::process::Stdio;
use std::sync::{Arc, Mutex, PoisonError};

use rustix::process::{Pid, Signal, kill_process};
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};
use tokio::process::{Child, ChildStdin, Command};
use tokio::sync::oneshot;

type PendingAnswers = Arc<Mutex<BTreeMap<usize, oneshot::Sender<String>>>>;

/// A program that handles several requests at the same time.
#[derive(Debug)]
pub struct RecipeAgent {
    child: Child,
    input: ChildStdin,
    requests_sent: usize,
    pending_answers: PendingAnswers,
}

impl RecipeAgent {
    /// Starts a program that reads requests from its input and writes answers to its output.
    ///
    /// # Panics
    /// If it does not start.
    #[must_use]
    pub fn start(command: std::process::Command) -> Self {
        let mut child = Command::from(command)
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .kill_on_drop(true)
            .spawn()
            .expect("the program starts");
        let input = child.stdin.take().expect("the input is a pipe");
        let output = child.stdout.take().expect("the output is a pipe");
        let pending_answers = PendingAnswers::default();
        let answered = Arc::clone(&pending_answers);
        tokio::spawn(async move {
            let mut lines = BufReader::new(output).lines();
            while let Ok(Some(line)) = lines.next_line().await {
                let (number, answer) = line.split_once(' ').unwrap_or(("", &line));
                let number = number.parse().unwrap_or(usize::MAX);
                let sender = lock(&answered).remove(&number);
                // No test waits for the answer any more if the test has ended.
                let _unheard = sender.map(|sender| sender.send(answer.to_owned()));
            }
        });
        Self {
            child,
            input,
            requests_sent: 0,
            pending_answers,
        }
    }

    /// Sends a request to the program. The returned receiver gets the answer.
    ///
    /// # Panics
    /// If the program has ended.
    pub async fn send_request(
        &mut self,
        verb: &str,
        recipe: &str,
        path: &str,
    ) -> oneshot::Receiver<String> {
        self.requests_sent += 1;
        let (sender, answer) = oneshot::channel();
        lock(&self.pending_answers).insert(self.requests_sent, sender);
        let line = format!("{} {verb} {recipe} {path}\n", self.requests_sent);
        let sent = self.input.write_all(line.as_bytes()).await;
        sent.expect("the program reads requests");
        answer
    }

    /// Sends a signal to the program.
    ///
    /// # Panics
    /// If the program has ended.
    pub fn signal(&self, signal: Signal) {
        let pid = self
            .child
            .id()
            .and_then(|id| Pid::from_raw(id.cast_signed()));
        kill_process(pid.expect("the program runs"), signal).expect("a child accepts signals");
    }
}

fn lock<T>(mutex: &Mutex<T>) -> std::sync::MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

/// A script in the directory `scripts`.
#[must_use]
pub fn script_path(name: &str) -> std::path::PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR"))
        .join("scripts")
        .join(name)
}
