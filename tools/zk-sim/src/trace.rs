//! The trace of a run: always a hash, and lines of text if requested.

use std::collections::VecDeque;
use std::fmt;

use crate::schedule::{ServerIndex, SimTime};

/// The number of lines that are kept for each server, and for the rest of the simulation.
const LINES_KEPT: usize = 200;

/// Which lines of text a run makes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum TraceLevel {
    /// No lines.
    Nothing,
    /// Keeps the last lines of each server, and the files on its disk.
    LastLines,
    /// Prints all lines.
    All,
}

/// The trace of a simulation.
#[derive(Debug)]
pub(crate) struct Trace {
    hash: u64,
    level: TraceLevel,
    line_count: u64,
    /// The last lines, with their order: first those about the simulation, then those of each
    /// server.
    recent_lines: Vec<VecDeque<(u64, String)>>,
}

impl Trace {
    pub(crate) fn new(level: TraceLevel, servers: usize) -> Self {
        Self {
            hash: 0,
            level,
            line_count: 0,
            recent_lines: vec![VecDeque::new(); servers + 1],
        }
    }

    pub(crate) fn level(&self) -> TraceLevel {
        self.level
    }

    pub(crate) fn hash(&self) -> u64 {
        self.hash
    }

    pub(crate) fn hash_word(&mut self, word: u64) {
        self.hash = (self.hash.rotate_left(5) ^ word).wrapping_mul(0x517c_c1b7_2722_0a95);
    }

    pub(crate) fn hash_bytes(&mut self, bytes: &[u8]) {
        self.hash_word(bytes.len() as u64);
        let (words, rest) = bytes.as_chunks::<8>();
        for word in words {
            self.hash_word(u64::from_le_bytes(*word));
        }
        for &byte in rest {
            self.hash_word(byte.into());
        }
    }

    /// Adds a line about a server or the simulation. The text is made only if it is kept or
    /// printed.
    #[expect(clippy::print_stdout, reason = "the option --trace asks for it")]
    pub(crate) fn add_line(
        &mut self,
        now: SimTime,
        server: Option<ServerIndex>,
        line: impl FnOnce() -> String,
    ) {
        if self.level == TraceLevel::Nothing {
            return;
        }
        let line = match server {
            Some(server) => format!("{now} server {}: {}", server + 1, line()),
            None => format!("{now} {}", line()),
        };
        if self.level == TraceLevel::All {
            println!("{line}");
        }
        self.line_count += 1;
        let position = server.map_or(0, |server| usize::from(server) + 1);
        if let Some(last) = self.recent_lines.get_mut(position) {
            if last.len() == LINES_KEPT {
                last.pop_front();
            }
            last.push_back((self.line_count, line));
        }
    }

    /// The last lines about each server and the rest of the simulation, in the order of time.
    pub(crate) fn last_lines(&self, of_each: usize) -> Vec<String> {
        let skipped = |lines: &VecDeque<_>| lines.len().saturating_sub(of_each);
        let lines = self
            .recent_lines
            .iter()
            .flat_map(|lines| lines.iter().skip(skipped(lines)));
        let mut lines: Vec<_> = lines.collect();
        lines.sort_unstable();
        lines.into_iter().map(|(_, line)| line.clone()).collect()
    }
}

/// The debug text of a value, cut to a number of characters.
pub(crate) struct TruncatedDebug<T>(pub(crate) T, pub(crate) usize);

impl<T: fmt::Debug> fmt::Display for TruncatedDebug<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let text = format!("{:?}", self.0);
        match text.char_indices().nth(self.1) {
            Some((end, _)) => write!(f, "{}…", text.get(..end).unwrap_or_default()),
            None => f.write_str(&text),
        }
    }
}
