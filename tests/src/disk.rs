//! Disks that hang or fail under a running server. strace delays the syncs, or lets them fail.

use std::io::{BufRead as _, BufReader};
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use rustix::process::{Pid, Signal, kill_process};

use crate::ServerProcess;

/// The fault of every sync of a file or a directory.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SyncFault {
    /// The sync fails with EIO.
    Fails,
    /// The sync takes this much longer.
    Hangs(Duration),
}

/// The disk of one server. Dropping this ends the fault, even for a sync in progress.
#[derive(Debug)]
pub struct FaultyDisk(Child);

impl FaultyDisk {
    /// Begins a fault. Needs strace.
    ///
    /// # Panics
    /// If the server cannot be traced.
    #[must_use]
    pub fn new(server: &ServerProcess, fault: SyncFault) -> Self {
        let fault = match fault {
            SyncFault::Fails => String::from("error=EIO"),
            SyncFault::Hangs(delay) => format!("delay_enter={}", delay.as_micros()),
        };
        let mut strace = Command::new("strace")
            .args(["-f", "-o", "/dev/null", "-e", "trace=fsync,fdatasync"])
            .args(["-e", &format!("inject=fsync,fdatasync:{fault}")])
            .args(["-p", &server.pid().to_string()])
            .stderr(Stdio::piped())
            .spawn()
            .expect("strace starts");
        let stderr = strace.stderr.as_mut().expect("it is piped");
        let mut line = String::new();
        let read = BufReader::new(stderr).read_line(&mut line);
        read.expect("strace reports that it has attached");
        assert!(line.contains("attached"), "{line}");
        Self(strace)
    }
}

impl Drop for FaultyDisk {
    fn drop(&mut self) {
        // strace releases the server when it receives SIGTERM. If the server has ended, strace has
        // ended too.
        let pid = i32::try_from(self.0.id()).ok().and_then(Pid::from_raw);
        _ = kill_process(pid.expect("a child has a pid"), Signal::TERM);
        _ = self.0.wait();
    }
}
