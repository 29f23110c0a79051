//! Resources of this process, as the operating system reports them.

use sysinfo::{ProcessRefreshKind, ProcessesToUpdate, System, get_current_pid};

use crate::limits::process_limit::memory_limit_bytes;

/// Resources of the process. A value is `None` where the system does not report it.
#[derive(Debug, Default, Clone, Copy)]
pub(super) struct ProcessStats {
    pub(super) open_files: Option<usize>,
    pub(super) open_files_max: Option<usize>,
    pub(super) cpu_seconds: Option<f64>,
    pub(super) resident_bytes: Option<u64>,
    pub(super) virtual_bytes: Option<u64>,
    /// The memory that the process may use: the limit of its container or unit, or all of the
    /// machine.
    pub(super) memory_bytes_max: Option<u64>,
    pub(super) threads: Option<usize>,
    /// Seconds since the Unix epoch.
    pub(super) started_seconds: Option<u64>,
}

impl ProcessStats {
    /// Reads the values on a thread that may wait: counting thousands of open files takes long.
    pub(super) async fn read() -> Self {
        let process = tokio::task::spawn_blocking(|| Self::read_blocking().unwrap_or_default());
        process.await.unwrap_or_default()
    }

    fn read_blocking() -> Option<Self> {
        let pid = get_current_pid().ok()?;
        let mut system = System::new().ok()?;
        let kind = ProcessRefreshKind::nothing()
            .with_cpu()
            .with_memory()
            .with_tasks();
        system.refresh_processes_specifics(ProcessesToUpdate::Some(&[pid]), false, kind);
        let process = system.process(pid)?;
        #[expect(clippy::cast_precision_loss, reason = "milliseconds of this process")]
        let cpu_seconds = process.accumulated_cpu_time() as f64 / 1000.0;
        Some(Self {
            open_files: process.open_files(),
            open_files_max: process.open_files_limit(),
            cpu_seconds: Some(cpu_seconds),
            resident_bytes: Some(process.memory()),
            virtual_bytes: Some(process.virtual_memory()),
            memory_bytes_max: memory_limit_bytes(),
            threads: process.tasks().map(|tasks| tasks.len()),
            started_seconds: Some(process.start_time()),
        })
    }
}

/// The memory that this process may use and does not use yet. This function blocks.
pub(crate) fn unused_memory_bytes() -> Option<u64> {
    let process = ProcessStats::read_blocking()?;
    Some(
        process
            .memory_bytes_max?
            .saturating_sub(process.resident_bytes?),
    )
}

/// The memory in use. This is much cheaper than [`ProcessStats::read`].
pub(crate) fn resident_bytes() -> Option<u64> {
    let pid = get_current_pid().ok()?;
    let mut system = System::new().ok()?;
    let kind = ProcessRefreshKind::nothing().with_memory().without_tasks();
    system.refresh_processes_specifics(ProcessesToUpdate::Some(&[pid]), false, kind);
    // `sysinfo` reports a failed read as 0 bytes.
    Some(system.process(pid)?.memory()).filter(|&bytes| bytes > 0)
}
