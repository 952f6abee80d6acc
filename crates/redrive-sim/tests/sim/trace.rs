//! The trace of a run: a hash of all lines, and the last lines for failure reports.

use std::collections::VecDeque;
use std::fmt::{self, Write as _};
use std::time::Duration;

/// The number of lines that a failure shows.
const SHOWN_LINES: usize = 60;

#[derive(Debug)]
pub(crate) struct Trace {
    hash: u64,
    steps: u64,
    lines: VecDeque<String>,
    shown: usize,
}

impl Trace {
    /// Creates a trace that keeps its last `lines` lines. `REDRIVE_SIM_SEED` raises the default.
    pub(crate) fn new(lines: Option<usize>) -> Self {
        Self {
            hash: 0xcbf2_9ce4_8422_2325,
            steps: 0,
            lines: VecDeque::new(),
            shown: lines.unwrap_or(SHOWN_LINES),
        }
    }

    /// Writes one line, unless the trace shows none.
    pub(crate) fn log_line(&mut self, now: Duration, text: fmt::Arguments<'_>) {
        if self.shown == 0 {
            return;
        }
        let mut line = if self.lines.len() < self.shown {
            String::new()
        } else {
            self.lines.pop_front().unwrap_or_default()
        };
        line.clear();
        let _ = write!(line, "{:>12.6} {text}", now.as_secs_f64());
        // Only the numbers count: times, partitions, offsets, epochs and counts. Renaming a type keeps the hash.
        let numbers = line
            .split(|c: char| !c.is_ascii_digit())
            .filter(|number| !number.is_empty());
        for byte in numbers
            .flat_map(|number| number.bytes().chain(*b" "))
            .chain(*b"\n")
        {
            self.hash = (self.hash ^ u64::from(byte)).wrapping_mul(0x0100_0000_01b3);
        }
        self.steps += 1;
        self.lines.push_back(line);
    }

    /// FNV-1a of the numbers in all lines so far.
    pub(crate) fn hash(&self) -> u64 {
        self.hash
    }

    pub(crate) fn steps(&self) -> u64 {
        self.steps
    }

    /// The last lines, oldest first.
    pub(crate) fn tail(&self) -> String {
        self.lines.iter().fold(String::new(), |mut text, line| {
            let _ = writeln!(text, "  {line}");
            text
        })
    }
}
