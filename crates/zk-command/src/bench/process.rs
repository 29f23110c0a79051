//! The CPU time and the memory of a process.

use std::time::Duration;

use anyhow::Context;
use serde::Serialize;
use sysinfo::{Pid, ProcessRefreshKind, ProcessesToUpdate, System};

/// The CPU time and the memory of a process at one moment.
#[derive(Debug, Clone, Copy, Serialize)]
pub(crate) struct ProcessUsage {
    /// The user and system time of all threads, including threads that have ended.
    #[serde(skip)]
    pub(crate) cpu: Duration,
    /// Resident memory.
    pub(crate) rss_bytes: u64,
    /// The resident memory, where each shared page counts only in part. `None` if the system does
    /// not report it.
    pub(crate) pss_bytes: Option<u64>,
}

impl ProcessUsage {
    /// Reads the usage of a process.
    pub(crate) fn of_process(pid: u32) -> anyhow::Result<Self> {
        let pid = Pid::from_u32(pid);
        let mut system = System::new()?;
        let kind = ProcessRefreshKind::nothing()
            .with_cpu()
            .with_memory()
            .without_tasks();
        system.refresh_processes_specifics(ProcessesToUpdate::Some(&[pid]), false, kind);
        let process = system
            .process(pid)
            .with_context(|| format!("there is no process {pid}"))?;
        Ok(Self {
            cpu: Duration::from_millis(process.accumulated_cpu_time()),
            rss_bytes: process.memory(),
            pss_bytes: read_pss_bytes(pid),
        })
    }

    /// The sum for several processes. `None` if there are no processes.
    pub(crate) fn of_processes(pids: &[u32]) -> anyhow::Result<Option<Self>> {
        let add = |sum: Option<Self>, usage: Self| {
            let Some(sum) = sum else { return usage };
            Self {
                cpu: sum.cpu + usage.cpu,
                rss_bytes: sum.rss_bytes + usage.rss_bytes,
                pss_bytes: sum
                    .pss_bytes
                    .zip(usage.pss_bytes)
                    .map(|(sum, bytes)| sum + bytes),
            }
        };
        pids.iter()
            .try_fold(None, |sum, pid| Ok(Some(add(sum, Self::of_process(*pid)?))))
    }

    /// The usage of this process.
    pub(crate) fn of_this_process() -> anyhow::Result<Self> {
        Self::of_process(std::process::id())
    }
}

/// Only Linux has this file, and it is not readable for processes of other users.
fn read_pss_bytes(pid: Pid) -> Option<u64> {
    let rollup = std::fs::read_to_string(format!("/proc/{pid}/smaps_rollup")).ok()?;
    let field = rollup.lines().find_map(|line| line.strip_prefix("Pss:"))?;
    let kib: u64 = field.strip_suffix("kB")?.trim().parse().ok()?;
    Some(kib * 1024)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn this_process_has_memory() {
        let own = std::process::id();
        let once = ProcessUsage::of_processes(&[own]).unwrap().unwrap();
        let twice = ProcessUsage::of_processes(&[own, own]).unwrap().unwrap();
        assert!(once.rss_bytes > 0 && twice.rss_bytes > once.rss_bytes);
        assert_eq!(once.pss_bytes.is_some(), cfg!(target_os = "linux"));
        assert!(ProcessUsage::of_processes(&[]).unwrap().is_none());
    }
}
