//! Merges the output of several processes into one timeline.
#![expect(clippy::print_stdout, reason = "the timeline is for people")]
#![expect(clippy::disallowed_methods, reason = "a timeline needs a clock")]

use std::collections::BTreeMap;
use std::future::pending;
use std::process::Stdio;
use std::time::Instant;

use anyhow::{Context, bail};
use futures::StreamExt;
use futures::stream::{self, BoxStream, SelectAll};
use rustix::process::{Pid, Signal, WaitId, WaitIdOptions, kill_process, waitid};
use tokio::io::{AsyncBufReadExt, BufReader};
use tokio::process::{Child, Command};

/// A line that a process has printed.
#[derive(Debug, Clone)]
pub struct OutputLine {
    /// The name of the process.
    pub name: String,
    /// The text without the line break.
    pub text: String,
}

/// Starts processes and sends signals to them. Prints their output and the signals with the time in
/// seconds. The processes are killed when this value is dropped.
pub struct ProcessTimeline {
    started_at: Instant,
    processes: BTreeMap<String, Child>,
    unread_lines: SelectAll<BoxStream<'static, OutputLine>>,
    lines: Vec<OutputLine>,
}

impl Default for ProcessTimeline {
    fn default() -> Self {
        Self {
            started_at: Instant::now(),
            processes: BTreeMap::new(),
            unread_lines: SelectAll::new(),
            lines: Vec::new(),
        }
    }
}

impl ProcessTimeline {
    /// Prints a line.
    pub fn print(&self, name: &str, text: &str) {
        let time = self.started_at.elapsed().as_secs_f64();
        println!("{time:5.1} s  {name:<9} {text}");
    }

    /// Starts this program again in another process, with other arguments.
    ///
    /// # Errors
    /// An error if the system cannot start the process.
    pub fn spawn_process(&mut self, name: &str, args: &[&str]) -> anyhow::Result<()> {
        let mut process = Command::new(std::env::current_exe()?)
            .args(args)
            .stdout(Stdio::piped())
            .kill_on_drop(true)
            .spawn()?;
        let output = process.stdout.take().context("the output is no pipe")?;
        self.processes.insert(name.to_owned(), process);
        let lines = BufReader::new(output).lines();
        let lines = stream::unfold((name.to_owned(), lines), |(name, mut lines)| async {
            let text = lines.next_line().await.ok()??;
            let line = OutputLine {
                name: name.clone(),
                text,
            };
            Some((line, (name, lines)))
        });
        self.unread_lines.push(lines.boxed());
        Ok(())
    }

    /// Prints `text` and sends a signal to a process.
    ///
    /// # Errors
    /// An error if the process has ended or never started.
    pub fn signal(&self, name: &str, signal: Signal, text: &str) -> anyhow::Result<()> {
        self.print(name, text);
        Ok(kill_process(self.pid(name)?, signal)?)
    }

    /// Lets a process continue that stops itself. An earlier signal would get lost, so this first
    /// waits until the process has stopped.
    ///
    /// # Errors
    /// An error if the process has ended or never started.
    pub fn resume(&self, name: &str) -> anyhow::Result<()> {
        waitid(WaitId::Pid(self.pid(name)?), WaitIdOptions::STOPPED)?;
        self.signal(name, Signal::CONT, "<-- kill -CONT")
    }

    /// Returns whether a process still runs.
    ///
    /// # Errors
    /// An error if no process has this name.
    pub fn is_running(&mut self, name: &str) -> anyhow::Result<bool> {
        let process = self.processes.get_mut(name).context("no such process")?;
        Ok(process.try_wait()?.is_none())
    }

    fn pid(&self, name: &str) -> anyhow::Result<Pid> {
        let process = self.processes.get(name).and_then(Child::id);
        let pid = process.and_then(|id| Pid::from_raw(id.try_into().ok()?));
        pid.context("the process has ended")
    }

    /// Prints the output of the processes up to a line that `wanted` accepts, and returns this
    /// line.
    ///
    /// # Errors
    /// An error if all processes have ended.
    ///
    /// # Cancel safety
    /// If you drop the future, no line is lost.
    pub async fn print_until(
        &mut self,
        wanted: impl Fn(&OutputLine) -> bool,
    ) -> anyhow::Result<OutputLine> {
        while let Some(line) = self.unread_lines.next().await {
            self.print(&line.name, &line.text);
            self.lines.push(line.clone());
            if wanted(&line) {
                return Ok(line);
            }
        }
        bail!("all processes have ended")
    }

    /// Prints the output of the processes until `work` is done.
    pub async fn print_during<T>(&mut self, work: impl Future<Output = T>) -> T {
        let print = async {
            let _ended = self.print_until(|_| false).await;
            pending().await
        };
        tokio::select! {
            output = work => output,
            output = print => output,
        }
    }

    /// All lines that the processes have printed so far.
    #[must_use]
    pub fn lines(&self) -> &[OutputLine] {
        &self.lines
    }
}

/// Makes the system kill this process when its parent process ends. Otherwise a process that is
/// paused at that moment would stay forever. Only Linux supports this. On other systems this has no
/// effect.
pub(crate) fn end_with_parent() -> anyhow::Result<()> {
    #[cfg(target_os = "linux")]
    rustix::process::set_parent_process_death_signal(Some(Signal::KILL))?;
    Ok(())
}
