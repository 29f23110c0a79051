//! The binary's log.
//!
//! ```text
//! any thread ───── a line, or dropped ────> queue ──> log thread ──> standard error
//! `audit`, `expiry` ── a line, waits ─────┘
//! ```
//!
//! The reader of standard error can stall, for example a container's log driver. The server then
//! continues, and ordinary lines that do not fit into the queue are dropped and counted. Audit
//! lines and the lines of expired sessions are lossless: their threads wait for room. Each of the
//! two kinds of lines has its own part of the queue.

use std::backtrace::{Backtrace, BacktraceStatus};
use std::collections::VecDeque;
use std::io::{self, IsTerminal as _, Write};
use std::panic::PanicHookInfo;
use std::sync::{Arc, Condvar, Mutex, MutexGuard};
use std::thread;
use std::time::Duration;

use tracing::{Metadata, error, warn};
use tracing_subscriber::filter::{ParseError, Targets};
use tracing_subscriber::fmt::MakeWriter;
use tracing_subscriber::prelude::*;

use super::expiry_log::EXPIRY;

/// Bytes of the waiting lines of each kind. A longer line is accepted if its part is empty.
const QUEUE_BYTES_MAX: usize = 1 << 20;
/// The memory that a waiting line needs in addition to its text.
const LINE_OVERHEAD_BYTES: usize = 48;
/// When the binary ends, it gives up on a reader that takes no line for this time. The last lines
/// are then lost.
const STALL_TIMEOUT: Duration = Duration::from_secs(3);
/// The target of audit lines, and the name of their thread.
const AUDIT: &str = "audit";
const NOT_POISONED: &str = "nothing panics while it holds the queue";

/// How log lines are written.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, clap::ValueEnum)]
pub enum LogFormat {
    /// For people.
    #[default]
    Text,
    /// One JSON object per line.
    Json,
}

/// The binary's log. [`LogWriter::finish`] ends it.
#[derive(Debug, Clone)]
pub struct LogWriter(Arc<LineQueue>);

impl LogWriter {
    /// Sends the log lines that pass `filter` to standard error. Panics are logged, too.
    ///
    /// # Errors
    /// If `filter` is not valid.
    pub fn init(format: LogFormat, filter: &str) -> Result<Self, ParseError> {
        let subscriber = tracing_subscriber::registry().with(parse_filter(filter)?);
        let log = Self::spawn(io::stderr());
        let lines = tracing_subscriber::fmt::layer()
            // Internal errors would go to standard error directly, which may block or be closed.
            .log_internal_errors(false)
            .with_ansi(io::stderr().is_terminal())
            .with_writer(log.clone());
        match format {
            LogFormat::Text => subscriber.with(lines).init(),
            LogFormat::Json => subscriber.with(lines.json()).init(),
        }
        std::panic::set_hook(Box::new(log_panic));
        Ok(log)
    }

    fn spawn(output: impl Write + Send + 'static) -> Self {
        let queue = Arc::new(LineQueue::default());
        let log = Self(Arc::clone(&queue));
        let thread = thread::Builder::new().name("log".to_owned());
        let thread = thread.spawn(move || queue.write_lines(output));
        thread.expect("a process that has just started can create a thread");
        log
    }

    /// From now on, the audit thread drops its lines if the reader stalls. Call this before
    /// anything waits for the end of that thread.
    pub fn begin_stop(&self) {
        self.0.lock().stall_timeout.get_or_insert(STALL_TIMEOUT);
        self.0.line_written.notify_all();
    }

    /// Writes the waiting lines, then `last_text` as it is. Returns early if the reader stalls.
    pub fn finish(self, last_text: &str) {
        self.begin_stop();
        let queue = &self.0;
        queue.push(queue.lock(), LineKind::Ordinary, last_text.as_bytes());
        drop(queue.wait_until(|state| state.ordinary_bytes + state.lossless_bytes == 0));
    }
}

/// Tidies the list first. `Targets` reads an empty directive or level as `error`, which would hide
/// warnings, and it reads a space as a part of the target.
fn parse_filter(text: &str) -> Result<Targets, ParseError> {
    let mut directives = Vec::new();
    for directive in text.split(',').map(str::trim) {
        if directive.ends_with('=') {
            directives.push(format!("{directive}trace"));
        } else if !directive.is_empty() {
            directives.push(directive.to_owned());
        }
    }
    directives.join(",").parse()
}

impl<'a> MakeWriter<'a> for LogWriter {
    type Writer = LineWriter<'a>;

    fn make_writer(&'a self) -> LineWriter<'a> {
        LineWriter(&self.0, LineKind::Ordinary)
    }

    fn make_writer_for(&'a self, line: &Metadata<'_>) -> LineWriter<'a> {
        if [AUDIT, EXPIRY].contains(&line.target())
            && thread::current().name() == Some(line.target())
        {
            return LineWriter(&self.0, LineKind::Lossless);
        }
        self.make_writer()
    }
}

/// Adds one line to the queue. `tracing` passes the whole line in one call.
#[derive(Debug)]
pub struct LineWriter<'a>(&'a LineQueue, LineKind);

impl Write for LineWriter<'_> {
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        let Self(queue, kind) = *self;
        let mut state = match kind {
            LineKind::Ordinary => queue.lock(),
            LineKind::Lossless => queue.wait_until(|state| state.has_room(kind, line)),
        };
        if state.has_room(kind, line) {
            queue.push(state, kind, line);
        } else {
            state.dropped_lines += 1;
        }
        Ok(line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

#[derive(Debug, Clone, Copy)]
enum LineKind {
    Ordinary,
    Lossless,
}

#[derive(Debug, Default)]
struct LineQueue {
    state: Mutex<QueueState>,
    line_added: Condvar,
    line_written: Condvar,
}

#[derive(Debug, Default)]
struct QueueState {
    lines: VecDeque<(LineKind, Box<[u8]>)>,
    /// The memory of each kind of line, including the line that the log thread is writing.
    ordinary_bytes: usize,
    lossless_bytes: usize,
    dropped_lines: usize,
    /// How long a thread waits for the next written line. `None` until the binary ends.
    stall_timeout: Option<Duration>,
    /// Whether this timeout has passed since the last written line.
    is_stalled: bool,
}

impl LineQueue {
    fn lock(&self) -> MutexGuard<'_, QueueState> {
        self.state.lock().expect(NOT_POISONED)
    }

    fn push(&self, mut state: MutexGuard<'_, QueueState>, kind: LineKind, line: &[u8]) {
        *state.bytes_mut(kind) += line.len() + LINE_OVERHEAD_BYTES;
        state.lines.push_back((kind, line.into()));
        drop(state);
        self.line_added.notify_one();
    }

    /// Waits until the log thread has written enough, or until the reader counts as stalled.
    fn wait_until(&self, is_done: impl Fn(&QueueState) -> bool) -> MutexGuard<'_, QueueState> {
        let mut state = self.lock();
        while !is_done(&state) && !state.is_stalled {
            let timeout = state.stall_timeout.unwrap_or(Duration::MAX);
            let (woken, wait) = self
                .line_written
                .wait_timeout(state, timeout)
                .expect(NOT_POISONED);
            state = woken;
            state.is_stalled |= wait.timed_out();
        }
        state
    }

    /// The log thread. It ends with the process.
    fn write_lines(&self, mut output: impl Write) {
        let mut reported_drops = 0;
        loop {
            let waited = self
                .line_added
                .wait_while(self.lock(), |state| state.lines.is_empty());
            let next = waited.expect(NOT_POISONED).lines.pop_front();
            let (kind, line) = next.expect("the wait ends when there is a line");
            // Standard error may be closed, and there is no other place to report that.
            _ = output.write_all(&line);
            let mut state = self.lock();
            *state.bytes_mut(kind) -= line.len() + LINE_OVERHEAD_BYTES;
            state.is_stalled = false;
            let total = state.dropped_lines;
            drop(state);
            // If the report is dropped too, the next line causes another report.
            if total > reported_drops {
                warn!(
                    lines = total - reported_drops,
                    total,
                    "log lines were dropped, because standard error was not read fast enough"
                );
                reported_drops = total;
            }
            self.line_written.notify_all();
        }
    }
}

impl QueueState {
    fn has_room(&self, kind: LineKind, line: &[u8]) -> bool {
        let bytes = match kind {
            LineKind::Ordinary => self.ordinary_bytes,
            LineKind::Lossless => self.lossless_bytes,
        };
        bytes == 0 || bytes + line.len() + LINE_OVERHEAD_BYTES <= QUEUE_BYTES_MAX
    }

    fn bytes_mut(&mut self, kind: LineKind) -> &mut usize {
        match kind {
            LineKind::Ordinary => &mut self.ordinary_bytes,
            LineKind::Lossless => &mut self.lossless_bytes,
        }
    }
}

/// Logs a panic. The standard hook would write to standard error on the thread that panicked. That
/// thread would hang if nobody reads standard error.
fn log_panic(panic: &PanicHookInfo<'_>) {
    let backtrace = Backtrace::capture();
    let thread = thread::current();
    let thread = thread.name().unwrap_or("unnamed");
    match backtrace.status() {
        BacktraceStatus::Captured => error!(thread, "{panic}\n{backtrace}"),
        _ => error!(thread, "{panic}"),
    }
}

#[cfg(test)]
mod tests {
    use std::io::{BufRead as _, BufReader, PipeReader};
    use std::thread::JoinHandle;

    use tracing::info;

    use super::*;

    const AUDIT_LINES: usize = 40_000;

    /// A log whose reader has not read anything yet.
    fn unread_log() -> (LogWriter, PipeReader) {
        let (reader, writer) = io::pipe().unwrap();
        (LogWriter::spawn(writer), reader)
    }

    fn log_on_thread(log: &LogWriter, name: &str, emit: fn()) -> JoinHandle<()> {
        let lines = tracing_subscriber::fmt().with_writer(log.clone()).finish();
        let thread = thread::Builder::new().name(name.to_owned());
        thread
            .spawn(move || tracing::subscriber::with_default(lines, emit))
            .unwrap()
    }

    /// Returns when the audit lines have filled their part of the queue.
    fn fill_with_audit_lines(log: &LogWriter) -> JoinHandle<()> {
        let emit = || (0..AUDIT_LINES).for_each(|n| info!(target: "audit", "znode=/{n}"));
        let audit = log_on_thread(log, AUDIT, emit);
        while log.0.lock().has_room(LineKind::Lossless, &[0; 200]) {
            assert!(!audit.is_finished(), "the audit thread must wait");
            thread::sleep(Duration::from_millis(1));
        }
        audit
    }

    /// Ends the log when the threads have ended, and returns all its lines.
    #[expect(clippy::disallowed_methods, reason = "the log waits for the reader")]
    fn read_to_end(
        log: LogWriter,
        reader: PipeReader,
        threads: Vec<JoinHandle<()>>,
    ) -> Vec<String> {
        log.0.lock().stall_timeout = Some(Duration::MAX);
        thread::spawn(move || {
            threads
                .into_iter()
                .for_each(|thread| thread.join().unwrap());
            log.finish("end\n");
        });
        let lines = BufReader::new(reader).lines().map(Result::unwrap);
        lines.take_while(|line| line != "end").collect()
    }

    #[test]
    fn spaces_and_empty_parts_of_a_filter_hide_no_lines() {
        for text in ["info,", "info,,b=debug", "warn, a=info", "a="] {
            let filter = parse_filter(text).unwrap();
            assert!(filter.would_enable("a", &tracing::Level::INFO), "{text}");
        }
    }

    #[test]
    fn other_lines_and_other_threads_never_wait_and_are_bounded_in_bytes() {
        let as_audit = || (0..80).for_each(|_| info!(target: "audit", "{:60000}", ""));
        let as_ordinary = || (0..80).for_each(|_| info!("{:60000}", ""));
        for (name, emit) in [("main", as_audit as fn()), (AUDIT, as_ordinary)] {
            let (log, reader) = unread_log();
            log_on_thread(&log, name, emit).join().unwrap();
            let dropped = log.0.lock().dropped_lines;
            let lines = read_to_end(log, reader, Vec::new());
            assert_eq!(lines.len() + dropped, 80);
            assert!(lines.concat().len() < 3 * QUEUE_BYTES_MAX, "with the pipe");
        }
    }

    #[test]
    fn audit_lines_wait_for_the_reader_and_leave_room_for_other_lines() {
        let (log, reader) = unread_log();
        let audit = fill_with_audit_lines(&log);
        let other = log_on_thread(&log, "main", || info!("{:60000}", "ordinary"));
        other.join().unwrap();
        assert!(log.0.lock().lossless_bytes <= QUEUE_BYTES_MAX);
        let lines = read_to_end(log, reader, vec![audit]);
        assert_eq!(lines.len(), AUDIT_LINES + 1);
        let numbers = lines.iter().filter_map(|line| line.split_once("znode=/"));
        assert!(numbers.map(|(_, n)| n.parse()).eq((0..AUDIT_LINES).map(Ok)));
    }

    #[test]
    fn the_lines_of_a_mass_expiry_wait_for_the_reader() {
        let (log, reader) = unread_log();
        let emit = || (0..80).for_each(|_| info!(target: EXPIRY, "{:60000}", ""));
        let expiry = log_on_thread(&log, EXPIRY, emit);
        let line = vec![0; 60_000];
        while log.0.lock().has_room(LineKind::Lossless, &line) {
            assert!(!expiry.is_finished(), "the thread must wait");
            thread::sleep(Duration::from_millis(1));
        }
        assert_eq!(read_to_end(log, reader, vec![expiry]).len(), 80);
    }

    #[test]
    fn a_stalled_reader_does_not_keep_the_program_from_ending() {
        let (log, _reader) = unread_log();
        let audit = fill_with_audit_lines(&log);
        log.0.lock().stall_timeout = Some(Duration::from_millis(1));
        log.begin_stop();
        audit.join().unwrap();
        assert!(log.0.lock().dropped_lines > 0);
        log.finish("");
    }
}
