//! Sessions that write until they are stopped, and keep the times of their writes.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use anyhow::{Result, anyhow};
use zk_proto::{CreateMode, Request};
use zk_testkit::raw::{RawClient, create, set_data};

use crate::deployment::SESSION_AND_START_TIMEOUT;

const SESSIONS: usize = 6;
const ZNODES_PER_SESSION: usize = 80;

/// How each session writes. It sends a window of writes, waits for all replies, and pauses.
#[derive(Debug, Clone, Copy)]
pub(super) struct WritePattern {
    pub(super) window_writes: usize,
    value_bytes: usize,
    pause: Duration,
}

/// Running sessions. Dropping this stops them after their current windows.
pub(super) struct WritingSessions {
    threads: Vec<JoinHandle<Result<Vec<WriteWindow>>>>,
    is_stopped: Arc<AtomicBool>,
}

/// The times of one window of writes.
#[derive(Debug, Clone, Copy)]
pub(super) struct WriteWindow {
    pub(super) sent_at: Instant,
    pub(super) answered_at: Instant,
}

impl WritePattern {
    /// As many writes in flight as in the other benchmarks.
    pub(super) const FULL: Self = Self {
        window_writes: ZNODES_PER_SESSION,
        value_bytes: 1024,
        pause: Duration::ZERO,
    };
    /// Up to 100 writes per second.
    pub(super) const LIGHT: Self = Self {
        window_writes: 1,
        pause: Duration::from_millis(60),
        ..Self::FULL
    };
    /// 30 MiB in flight.
    pub(super) const BURST: Self = Self {
        value_bytes: 64 << 10,
        ..Self::FULL
    };

    fn window_of(self, session_index: usize) -> Vec<Request> {
        let value = vec![b'v'; self.value_bytes];
        let paths = written_paths(session_index).take(self.window_writes);
        paths.map(|path| set_data(&path, &value)).collect()
    }
}

impl WritingSessions {
    pub(super) fn start(sessions: Vec<RawClient>, pattern: WritePattern) -> Self {
        let is_stopped = Arc::new(AtomicBool::new(false));
        let threads = sessions.into_iter().enumerate().map(|(index, session)| {
            let is_stopped = Arc::clone(&is_stopped);
            thread::spawn(move || write_until_stopped(session, index, pattern, &is_stopped))
        });
        Self {
            threads: threads.collect(),
            is_stopped,
        }
    }

    /// Whether a session has ended with an error.
    pub(super) fn has_failed(&self) -> bool {
        self.threads.iter().any(JoinHandle::is_finished)
    }

    /// Returns the windows of all sessions, or the error of a session.
    pub(super) fn stop(mut self) -> Result<Vec<WriteWindow>> {
        self.is_stopped.store(true, Ordering::Relaxed);
        let mut windows = Vec::new();
        for thread in self.threads.drain(..) {
            windows.extend(thread.join().map_err(|_| anyhow!("a session panicked"))??);
        }
        Ok(windows)
    }
}

impl Drop for WritingSessions {
    fn drop(&mut self) {
        self.is_stopped.store(true, Ordering::Relaxed);
    }
}

/// Opens sessions that are spread evenly over the servers.
pub(super) fn connect_sessions(servers: &[SocketAddr]) -> Result<Vec<RawClient>> {
    let addresses = servers.iter().cycle().take(SESSIONS);
    let connect = |&address| Ok(RawClient::connect(address, SESSION_AND_START_TIMEOUT)?);
    addresses.map(connect).collect()
}

/// Creates the znodes that [`WritingSessions`] change.
pub(super) fn create_written_znodes(server: SocketAddr) -> Result<()> {
    let mut session = RawClient::connect(server, SESSION_AND_START_TIMEOUT)?;
    let paths = (0..SESSIONS).flat_map(written_paths);
    let creates = paths.map(|path| create(&path, None, CreateMode::Persistent));
    Ok(session.call_all_ok(&Vec::from_iter(creates))?)
}

/// Sends this many windows of [`WritePattern::FULL`] on one session.
pub(super) fn write_windows(server: SocketAddr, count: usize) -> Result<()> {
    let mut session = RawClient::connect(server, SESSION_AND_START_TIMEOUT)?;
    let writes = WritePattern::FULL.window_of(0);
    (0..count).try_for_each(|_| Ok(session.call_all_ok(&writes)?))
}

fn write_until_stopped(
    mut session: RawClient,
    index: usize,
    pattern: WritePattern,
    is_stopped: &AtomicBool,
) -> Result<Vec<WriteWindow>> {
    let writes = pattern.window_of(index);
    let mut windows = Vec::new();
    while !is_stopped.load(Ordering::Relaxed) {
        let sent_at = Instant::now();
        session.call_all_ok(&writes)?;
        windows.push(WriteWindow {
            sent_at,
            answered_at: Instant::now(),
        });
        thread::sleep(pattern.pause);
    }
    Ok(windows)
}

fn written_paths(session_index: usize) -> impl Iterator<Item = String> {
    (0..ZNODES_PER_SESSION).map(move |znode| format!("/written-{session_index}-{znode}"))
}
