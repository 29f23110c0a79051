//! Writes to standard error without blocking the threads that a session or a lock depends on.
//!
//! Log lines wait in a queue, which a thread of its own writes. So do all messages of a verb that
//! runs a command. Other verbs write their messages themselves, which keeps them in order with
//! their answers.

use std::collections::VecDeque;
use std::io::{self, Write};
use std::sync::{Condvar, Mutex, MutexGuard, OnceLock, PoisonError};
use std::thread;
use std::time::Duration;

use tokio::sync::Notify;

use crate::error::Result;
use crate::runtime::block_on;
use crate::signals::{TerminationSignals, has_received_termination};

/// Prints a line. If nobody can read it any more, this is not an error.
pub(crate) fn print(line: Vec<u8>) {
    if QUEUE_ALL_AS_JSON.get().is_some() {
        return enqueue(line);
    }
    drop(wait_for_queue(|queue| queue.is_written()));
    let _unread = io::stderr().write_all(&line);
}

/// From now on, [`print()`] returns at once.
pub(crate) fn stop_waiting_for_reader(json: bool) {
    QUEUE_ALL_AS_JSON.get_or_init(|| json);
}

/// Waits until the queue is written. After a signal, it waits only for a moment.
pub(crate) fn flush_before_exit() {
    if !lock_queue().is_written() {
        // Nothing could report an error any more.
        let _unflushed = block_on(flush_until_signal());
    }
}

/// The writer for `tracing`, which passes each line in one call.
pub(crate) struct LogWriter;

impl Write for LogWriter {
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        enqueue(line.to_vec());
        Ok(line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

async fn flush_until_signal() -> Result {
    let mut signals = TerminationSignals::listen()?;
    let interrupted = async {
        if !has_received_termination() {
            signals.next().await;
        }
        tokio::time::sleep(FLUSH_TIME_AFTER_SIGNAL).await;
    };
    let written = async {
        while !lock_queue().is_written() {
            LINE_WRITTEN.notified().await;
        }
    };
    tokio::select! {
        () = written => {}
        () = interrupted => {}
    }
    Ok(())
}

fn enqueue(line: Vec<u8>) {
    static HAS_THREAD: OnceLock<bool> = OnceLock::new();
    let start = || thread::Builder::new().spawn(write_lines).is_ok();
    if *HAS_THREAD.get_or_init(start) {
        lock_queue().push(line);
        QUEUE_CHANGED.notify_all();
    } else {
        let _unread = io::stderr().write_all(&line);
    }
}

fn write_lines() {
    loop {
        let mut queue = wait_for_queue(|queue| !queue.lines.is_empty());
        let text = queue.begin_write(QUEUE_ALL_AS_JSON.get() == Some(&true));
        drop(queue);
        let _unread = io::stderr().write_all(&text);
        lock_queue().is_writing = false;
        QUEUE_CHANGED.notify_all();
        LINE_WRITTEN.notify_one();
    }
}

fn lock_queue() -> MutexGuard<'static, LineQueue> {
    QUEUE.lock().unwrap_or_else(PoisonError::into_inner)
}

fn wait_for_queue(is_ready: impl Fn(&LineQueue) -> bool) -> MutexGuard<'static, LineQueue> {
    let queue = QUEUE_CHANGED.wait_while(lock_queue(), |queue| !is_ready(queue));
    queue.unwrap_or_else(PoisonError::into_inner)
}

/// The lines that wait for the reader. A full queue drops its oldest lines, because the last ones
/// explain why zk has ended.
struct LineQueue {
    lines: VecDeque<Vec<u8>>,
    bytes: usize,
    dropped_lines: u64,
    is_writing: bool,
}

impl LineQueue {
    const EMPTY: Self = Self {
        lines: VecDeque::new(),
        bytes: 0,
        dropped_lines: 0,
        is_writing: false,
    };

    fn push(&mut self, line: Vec<u8>) {
        while self.bytes + line.len() > QUEUED_BYTES_MAX && self.pop().is_some() {
            self.dropped_lines += 1;
        }
        self.bytes += line.len();
        self.lines.push_back(line);
    }

    fn pop(&mut self) -> Option<Vec<u8>> {
        let line = self.lines.pop_front()?;
        self.bytes -= line.len();
        Some(line)
    }

    /// Returns the next line, or first a notice about the lines that are missing before it.
    fn begin_write(&mut self, json: bool) -> Vec<u8> {
        self.is_writing = true;
        let dropped = std::mem::take(&mut self.dropped_lines);
        if dropped == 0 {
            return self.pop().unwrap_or_default();
        }
        let what = format!("dropped {dropped} messages, because nobody read standard error");
        match json {
            true => format!("{}\n", serde_json::json!({ "message": what })).into_bytes(),
            false => format!("zk: {what}\n").into_bytes(),
        }
    }

    fn is_written(&self) -> bool {
        self.lines.is_empty() && !self.is_writing
    }
}

static QUEUE: Mutex<LineQueue> = Mutex::new(LineQueue::EMPTY);
static QUEUE_CHANGED: Condvar = Condvar::new();
static LINE_WRITTEN: Notify = Notify::const_new();
/// Set if all messages go through the queue. The value is the option `--json`.
static QUEUE_ALL_AS_JSON: OnceLock<bool> = OnceLock::new();

const QUEUED_BYTES_MAX: usize = 1 << 20;
const FLUSH_TIME_AFTER_SIGNAL: Duration = Duration::from_secs(1);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_full_queue_keeps_its_newest_lines_and_counts_the_others() {
        let mut queue = LineQueue::EMPTY;
        for byte in *b"abcde" {
            queue.push(vec![byte; QUEUED_BYTES_MAX / 2]);
        }
        let notice = queue.begin_write(false);
        assert!(notice.starts_with(b"zk: dropped 3 messages"));
        assert_eq!(queue.begin_write(false)[0], b'd');
        assert_eq!(queue.begin_write(false)[0], b'e');
        assert_eq!(queue.bytes, 0);
    }
}
