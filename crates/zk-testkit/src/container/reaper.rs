//! A process that removes an ensemble after the end of the tests, also if they were killed.
//!
//! The reaper is the binary of the tests itself, so it needs no image and no tool, and it reaches
//! the same engine. A function that runs before `main` takes that process over.
//!
//! ```text
//! test process                        reaper
//! starts the reaper              ──►  reaches the engine
//! creates network and containers ◄──  prints READY_LINE
//! ends, or drops the ensemble    ──►  reads the end of its input
//!                                     waits until a shared ensemble is idle
//!                                     removes all that has the owner's label
//! ```

use std::io::{self, BufRead, BufReader, Write};
use std::process::{Child, ChildStdout, Command, Stdio};
use std::time::Duration;
use std::{env, thread};

use testcontainers::TestcontainersError;
use tokio::sync::oneshot;
use tokio::time::{sleep, timeout};

use super::environment::connect_to_engine;
use super::owner::{CREATION_TIME_MAX, OwnerId};
use super::users::wait_until_idle;

/// Turns a process into the reaper of this owner.
const OWNER_VARIABLE: &str = "ZK_TESTKIT_REAP";
const READY_LINE: &str = "zk-testkit: the reaper is ready\n";
const START_TIMEOUT: Duration = Duration::from_secs(60);
/// An engine that is busy or restarts gets a minute.
const REMOVAL_ATTEMPTS: u32 = 30;
const REMOVAL_BACKOFF: Duration = Duration::from_secs(2);

/// The reaper begins its work when this value is dropped or its process ends.
#[derive(Debug)]
pub(super) struct ReaperProcess(Option<Child>);

impl ReaperProcess {
    /// Returns when the reaper has reached the engine.
    pub(super) async fn start(owner: OwnerId) -> Result<Self, TestcontainersError> {
        Self::try_start(owner).await.map_err(|error| {
            let text = format!("cannot start the process that removes the containers: {error}");
            TestcontainersError::other(text)
        })
    }

    async fn try_start(owner: OwnerId) -> io::Result<Self> {
        // Without this check, a reaper that has reached `main` would start reapers without end.
        if env::var_os(OWNER_VARIABLE).is_some() {
            return Err(io::Error::other("this platform runs no code before main"));
        }
        let mut child = detached_command()?
            .env(OWNER_VARIABLE, owner.to_string())
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::null())
            .spawn()?;
        let output = child.stdout.take().expect("the output is a pipe");
        let reaper = Self(Some(child));
        match timeout(START_TIMEOUT, read_line(output)).await??.as_str() {
            READY_LINE => Ok(reaper),
            "" => Err(io::Error::other("it has ended without a message")),
            message => Err(io::Error::other(message.trim_end())),
        }
    }
}

impl Drop for ReaperProcess {
    fn drop(&mut self) {
        if let Some(mut child) = self.0.take() {
            // This closes the reaper's input, and later keeps it from becoming a zombie.
            thread::spawn(move || child.wait());
        }
    }
}

/// Runs this binary in its own process group, which Ctrl-C and test runners do not signal.
fn detached_command() -> io::Result<Command> {
    // This name stays valid if a build replaces the binary.
    let mut command = if cfg!(target_os = "linux") {
        Command::new("/proc/self/exe")
    } else {
        Command::new(env::current_exe()?)
    };
    #[cfg(unix)]
    {
        use std::os::unix::process::CommandExt;
        command.arg0("zk-testkit-reaper").process_group(0);
    }
    #[cfg(windows)]
    {
        use std::os::windows::process::CommandExt;
        const DETACHED_PROCESS: u32 = 0x8;
        const CREATE_NEW_PROCESS_GROUP: u32 = 0x200;
        command.creation_flags(DETACHED_PROCESS | CREATE_NEW_PROCESS_GROUP);
    }
    Ok(command)
}

async fn read_line(output: ChildStdout) -> io::Result<String> {
    let (sender, receiver) = oneshot::channel();
    // With `spawn_blocking`, a cancelled call would delay the end of the runtime.
    thread::spawn(move || {
        let mut line = String::new();
        let read = BufReader::new(output).read_line(&mut line);
        sender.send(read.map(|_| line))
    });
    receiver.await.map_err(io::Error::other)?
}

ctor::declarative::ctor! {
    /// In any other process, this only reads a variable. In a reaper, it uses the allocator,
    /// threads and sockets, which the system's libraries have initialized before the binary.
    #[ctor(unsafe)]
    fn take_over_if_reaper() {
        if let Ok(owner) = env::var(OWNER_VARIABLE) {
            std::process::exit(run_reaper(&owner));
        }
    }
}

/// Returns the exit code.
fn run_reaper(owner: &str) -> i32 {
    let Err(error) = reap(owner) else {
        return 0;
    };
    // Only an error before `READY_LINE` has a reader.
    let _unread = writeln!(io::stdout(), "{error}");
    1
}

fn reap(owner: &str) -> Result<(), Box<dyn std::error::Error>> {
    let owner: OwnerId = owner.parse()?;
    install_crypto_provider();
    let mut runtime = tokio::runtime::Builder::new_current_thread();
    let runtime = runtime.enable_all().build()?;
    let docker = runtime.block_on(connect_to_engine())?;
    runtime.block_on(docker.ping())?;
    io::stdout().write_all(READY_LINE.as_bytes())?;

    io::copy(&mut io::stdin(), &mut io::sink())?;
    let _users = wait_until_idle(owner)?;
    runtime.block_on(async {
        sleep(CREATION_TIME_MAX).await;
        for _ in 1..REMOVAL_ATTEMPTS {
            match owner.remove_all(&docker).await {
                Ok(()) => return Ok(()),
                Err(_) => sleep(REMOVAL_BACKOFF).await,
            }
        }
        Ok(owner.remove_all(&docker).await?)
    })
}

/// The application installs its provider in `main`, which a reaper never reaches.
fn install_crypto_provider() {
    #[cfg(feature = "container-tls-ring")]
    #[expect(deprecated, reason = "the application has chosen this provider")]
    let _is_second = rustls::crypto::ring::default_provider().install_default();
    #[cfg(feature = "container-tls-aws-lc")]
    let _is_second = rustls::crypto::aws_lc_rs::default_provider().install_default();
}
