//! Finds and signals all descendants of this process, in whichever group or session they are.
//!
//! A subreaper becomes the parent of each orphan below it. So a process is a descendant exactly if
//! the chain of its parents leads here, and no descendant is left when `wait` finds no child. The
//! system reuses the ids of processes, so a process is identified by its id and its start time.
#![expect(clippy::disallowed_methods, reason = "reads /proc")]

use std::collections::BTreeSet;
use std::fs::{self, File};

use rustix::io::{Errno, Result};
use rustix::process::{Pid, Signal, getpid, kill_process, kill_process_group};

/// The descendants of this process, which is a subreaper.
pub(super) struct Descendants {
    /// This process, before it has left its session.
    root: ProcessStat,
}

/// The fields of `/proc/PID/stat` that show the position of a process.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct ProcessStat {
    pid: Pid,
    start_ticks: u64,
    /// These ids are `None` if they belong to an outer namespace.
    parent: Option<Pid>,
    group: Option<Pid>,
    session: Option<Pid>,
}

impl Descendants {
    /// Makes this process a subreaper. `None` unless the system is Linux, and `/proc` shows the
    /// namespace of this process.
    pub(super) fn adopt() -> Option<Self> {
        let pid = getpid();
        let status = fs::read("/proc/self/status").ok()?;
        let status = String::from_utf8_lossy(&status);
        let field = |name| status.lines().find_map(|line| line.strip_prefix(name));
        // `NSpid` has one id for each namespace, from that of `/proc` inwards.
        let ids = field("NSpid:").or_else(|| field("Pid:"))?;
        if parse_pid(ids.trim()) != Some(pid) {
            return None;
        }
        let root = ProcessStat::read(pid)?;
        become_subreaper().ok()?;
        Some(Self { root })
    }

    /// The descendants that exist now. A process that starts meanwhile can be missing.
    pub(super) fn list_pids(&self) -> impl Iterator<Item = Pid> {
        self.list().into_iter().map(|process| process.pid)
    }

    /// Sends a signal to each descendant outside `signalled_group`. Parents come first, so that no
    /// script goes on to its next line.
    ///
    /// # Errors
    /// The last refusal. All other descendants still get the signal.
    pub(super) fn send_signal(&self, signal: Signal, signalled_group: Option<Pid>) -> Result<()> {
        if signal == Signal::KILL {
            self.kill_groups_of_children();
        }
        let mut result = Ok(());
        for process in self.list() {
            if signalled_group.is_some() && process.group == signalled_group {
                continue;
            }
            match process.send_signal(signal) {
                Ok(()) | Err(Errno::SRCH) => {}
                Err(error) => result = Err(error),
            }
        }
        result
    }

    /// Processes can fork faster than a walk finds them, but no fork escapes a signal to its group.
    ///
    /// A descendant has created the group if the child leads it, or if it is in a new session. The
    /// child keeps the id of its group in use until this process reaps it.
    fn kill_groups_of_children(&self) {
        for child in self.list_children(&self.root) {
            let is_own = child.group == Some(child.pid) || child.session != self.root.session;
            if is_own && let Some(group) = child.group {
                // The walk reports a refusal.
                let _refused = kill_process_group(group, Signal::KILL);
            }
        }
    }

    /// Each process comes after its parent.
    fn list(&self) -> Vec<ProcessStat> {
        let mut found = Vec::new();
        let mut seen = BTreeSet::new();
        let mut parents = vec![self.root];
        while let Some(parent) = parents.pop() {
            for child in self.list_children(&parent) {
                if seen.insert(child.pid.as_raw_nonzero()) {
                    found.push(child);
                    parents.push(child);
                }
            }
        }
        found
    }

    /// The children of a descendant, including those that its end has just orphaned.
    fn list_children(&self, parent: &ProcessStat) -> Vec<ProcessStat> {
        let candidates = list_possible_children(parent.pid).into_iter();
        let mut children = Vec::from_iter(candidates.filter_map(ProcessStat::read));
        // If the parent exists after those reads, its id has meant no other process in them.
        let has_parent = parent.exists();
        children.retain(|child| match child.parent {
            Some(pid) if pid == parent.pid => has_parent,
            Some(pid) => pid == self.root.pid,
            None => false,
        });
        children
    }
}

impl ProcessStat {
    /// `None` if the process has been reaped.
    fn read(pid: Pid) -> Option<Self> {
        Self::parse(pid, &fs::read(format!("/proc/{pid}/stat")).ok()?)
    }

    /// The name of a process can contain any bytes. See `proc_pid_stat(5)`.
    fn parse(pid: Pid, stat: &[u8]) -> Option<Self> {
        let stat = String::from_utf8_lossy(stat);
        let (_name, fields) = stat.rsplit_once(')')?;
        let field = |number: usize| fields.split_whitespace().nth(number - 3);
        Some(Self {
            pid,
            parent: parse_pid(field(4)?),
            group: parse_pid(field(5)?),
            session: parse_pid(field(6)?),
            start_ticks: field(22)?.parse().ok()?,
        })
    }

    fn exists(&self) -> bool {
        Self::read(self.pid).is_some_and(|now| now.start_ticks == self.start_ticks)
    }

    /// The open directory refers to one process, also after the system has reused the id.
    fn send_signal(&self, signal: Signal) -> Result<()> {
        let directory = File::open(format!("/proc/{}", self.pid));
        let Some(directory) = directory.ok().filter(|_| self.exists()) else {
            return Ok(());
        };
        match send_signal_to_directory(&directory, signal) {
            // Linux before 5.1 lacks this call, and sandboxes may forbid it.
            Err(error) if error != Errno::SRCH => kill_process(self.pid, signal),
            sent => sent,
        }
    }
}

/// Returns all processes if the kernel has no lists of children.
fn list_possible_children(parent: Pid) -> Vec<Pid> {
    if !fs::exists("/proc/thread-self/children").unwrap_or(false) {
        return list_numbered_entries("/proc");
    }
    let mut children = Vec::new();
    for thread in list_numbered_entries(&format!("/proc/{parent}/task")) {
        // The thread may have ended.
        let list = fs::read_to_string(format!("/proc/{parent}/task/{thread}/children"));
        children.extend(list.unwrap_or_default().split(' ').filter_map(parse_pid));
    }
    children
}

fn list_numbered_entries(directory: &str) -> Vec<Pid> {
    let entries = fs::read_dir(directory).into_iter().flatten().flatten();
    let pids = entries.filter_map(|entry| parse_pid(entry.file_name().to_str()?));
    pids.collect()
}

fn parse_pid(text: &str) -> Option<Pid> {
    Pid::from_raw(text.parse().ok().filter(|&pid| pid > 0)?)
}

#[cfg(target_os = "linux")]
fn become_subreaper() -> Result<()> {
    rustix::process::set_child_subreaper(Some(getpid()))
}

#[cfg(target_os = "linux")]
fn send_signal_to_directory(directory: &File, signal: Signal) -> Result<()> {
    rustix::process::pidfd_send_signal(directory, signal)
}

#[cfg(not(target_os = "linux"))]
fn become_subreaper() -> Result<()> {
    Err(Errno::NOSYS)
}

#[cfg(not(target_os = "linux"))]
fn send_signal_to_directory(_directory: &File, _signal: Signal) -> Result<()> {
    Err(Errno::NOSYS)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_name_of_a_process_is_not_taken_for_its_fields() {
        let stat = b"7 (\xff) S 1 1 1) S 5 6 0 0 -1 0 0 0 0 0 0 0 0 0 20 0 1 0 4242 0";
        let process = ProcessStat::parse(getpid(), stat).unwrap();
        let ids = [process.parent, process.group, process.session];
        assert_eq!(ids, [Pid::from_raw(5), Pid::from_raw(6), None]);
        assert_eq!(process.start_ticks, 4242);
    }

    #[cfg(target_os = "linux")]
    #[test]
    fn a_process_that_has_reused_an_id_gets_no_signal() {
        use std::os::unix::process::ExitStatusExt as _;

        let sleep = std::process::Command::new("sleep").arg("1000").spawn();
        let mut sleep = sleep.unwrap();
        let current = ProcessStat::read(Pid::from_child(&sleep)).unwrap();
        let former = ProcessStat {
            start_ticks: current.start_ticks - 1,
            ..current
        };
        former.send_signal(Signal::KILL).unwrap();
        current.send_signal(Signal::ALARM).unwrap();
        let signal = sleep.wait().unwrap().signal();
        assert_eq!(signal, Some(Signal::ALARM.as_raw()));
    }
}
