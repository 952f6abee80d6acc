//! The progress line of a command that has printed nothing for 2 s.
//!
//! It is drawn on stderr, and only if that is a terminal. Its counts are those of the outermost
//! [`Meter`]. All other output must go through [`stdout`] and [`stderr`], which clear the line first.

use std::fs::File;
use std::io::{self, IsTerminal, Stderr, Stdout, Write};
use std::os::fd::AsFd;
use std::os::unix::fs::FileTypeExt;
use std::sync::{Mutex, MutexGuard, OnceLock, PoisonError};
use std::thread;
use std::time::Duration;

use indicatif::{HumanCount, ProgressBar, ProgressFinish, ProgressStyle};

use crate::cli::table::escape_control;
use crate::runtime::clock::Clock;
use redrive_core::time::Monotonic;
use redrive_telemetry::meter::{Meter, MeterReading};

/// A shorter wait needs no explanation.
const DELAY: Duration = Duration::from_secs(2);
const REDRAW_INTERVAL: Duration = Duration::from_millis(125);

/// Set only while progress can be shown.
static LINE: OnceLock<Mutex<Line>> = OnceLock::new();

/// Ends the progress line when it is dropped.
#[must_use]
pub(super) struct Progress(());

/// A writer that clears the progress line first, if both can reach the same terminal.
#[derive(Debug)]
pub(super) struct Clearing<W> {
    inner: W,
    may_reach_terminal: bool,
}

struct Line {
    command: String,
    clock: Clock,
    started: Monotonic,
    quiet_since: Monotonic,
    /// Whether the last output has not ended with a newline.
    is_mid_line: bool,
    mode: Mode,
}

enum Mode {
    /// Dropping the spinner clears it.
    InPlace(Option<ProgressBar>),
    /// Prints whole lines. It has the last one, which is not repeated.
    Appending(String),
    Off,
}

impl Progress {
    /// `command` is like `dlq groups`, without arguments.
    pub(super) fn start(command: String) -> Self {
        if io::stderr().is_terminal() {
            LINE.get_or_init(|| Mutex::new(Line::new(command, Clock::start())));
            // The command also works without this thread.
            let _ = thread::Builder::new()
                .name("progress".to_owned())
                .spawn(redraw);
        }
        Self(())
    }
}

impl Drop for Progress {
    fn drop(&mut self) {
        stop();
    }
}

pub(super) fn stdout() -> Clearing<Stdout> {
    let inner = io::stdout();
    // The reader of a pipe, such as `jq`, may print to the terminal.
    let is_pipe = || {
        let file = File::from(inner.as_fd().try_clone_to_owned()?);
        let kind = file.metadata()?.file_type();
        io::Result::Ok(kind.is_fifo() || kind.is_socket())
    };
    Clearing {
        may_reach_terminal: inner.is_terminal() || is_pipe().unwrap_or(true),
        inner,
    }
}

pub(super) fn stderr() -> Clearing<Stderr> {
    Clearing {
        inner: io::stderr(),
        may_reach_terminal: true,
    }
}

/// Shows no progress while `read` waits for input. It must not print.
pub(super) fn while_hidden<T>(read: impl FnOnce() -> T) -> T {
    let Some(mut line) = line() else {
        return read();
    };
    line.clear();
    let input = read();
    line.quiet_since = line.clock.mono();
    input
}

/// Switches to whole lines, because a child process prints without clearing the line.
pub(super) fn share_terminal() {
    if let Some(mut line) = line()
        && matches!(line.mode, Mode::InPlace(_))
    {
        line.mode = Mode::Appending(String::new());
    }
}

/// Shows no further progress.
pub(super) fn stop() {
    if let Some(mut line) = line() {
        line.mode = Mode::Off;
    }
}

impl<W: Write> Write for Clearing<W> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        if self.may_reach_terminal
            && let Some(last) = bytes.last()
            && let Some(mut line) = line()
        {
            line.clear();
            let written = self.inner.write_all(bytes);
            line.is_mid_line = *last != b'\n';
            line.quiet_since = line.clock.mono();
            return written.map(|()| bytes.len());
        }
        self.inner.write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.inner.flush()
    }
}

impl Line {
    fn new(command: String, clock: Clock) -> Self {
        let now = clock.mono();
        Self {
            command,
            clock,
            started: now,
            quiet_since: now,
            is_mid_line: false,
            mode: Mode::InPlace(None),
        }
    }

    /// `None` while nothing is to be shown.
    fn text(&self, now: Monotonic, reading: Option<MeterReading>) -> Option<String> {
        if self.is_mid_line || now.since(self.quiet_since) < DELAY {
            return None;
        }
        let command = &self.command;
        Some(match reading {
            Some(MeterReading { done, total, unit }) => format!(
                "{command}: {} of {} {}",
                HumanCount(done),
                HumanCount(total),
                escape_control(&unit)
            ),
            None => format!("{command}: running"),
        })
    }

    fn draw(&mut self) {
        let now = self.clock.mono();
        let Some(text) = self.text(now, Meter::outermost()) else {
            return;
        };
        match &mut self.mode {
            Mode::InPlace(shown) => {
                let shown = shown.get_or_insert_with(|| spinner(now.since(self.started)));
                shown.set_message(text);
                shown.tick();
            }
            Mode::Appending(last) if *last != text => {
                let _ = io::stderr().write_all(format!("{text}\n").as_bytes());
                *last = text;
                self.quiet_since = now;
            }
            Mode::Appending(_) | Mode::Off => {}
        }
    }

    fn clear(&mut self) {
        if let Mode::InPlace(shown) = &mut self.mode {
            *shown = None;
        }
    }
}

fn line() -> Option<MutexGuard<'static, Line>> {
    Some(LINE.get()?.lock().unwrap_or_else(PoisonError::into_inner))
}

fn redraw() {
    loop {
        thread::sleep(REDRAW_INTERVAL);
        match line() {
            Some(mut line) if !matches!(line.mode, Mode::Off) => line.draw(),
            Some(_) | None => return,
        }
    }
}

fn spinner(elapsed: Duration) -> ProgressBar {
    let style = ProgressStyle::with_template("{spinner} {elapsed} {wide_msg}");
    ProgressBar::new_spinner()
        .with_style(style.unwrap_or_else(|_| ProgressStyle::default_spinner()))
        .with_elapsed(elapsed)
        .with_finish(ProgressFinish::AndClear)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn progress_appears_after_two_quiet_seconds_and_never_within_a_line() {
        let mut line = Line::new("dlq groups".to_owned(), Clock::start());
        let started = line.started;
        let at = |millis| started.plus(Duration::from_millis(millis));
        assert_eq!(line.text(at(1_999), None), None);
        assert_eq!(line.text(at(2_000), None).unwrap(), "dlq groups: running");
        line.quiet_since = at(5_000);
        assert_eq!(line.text(at(6_000), None), None);
        let reading = MeterReading {
            done: 1_200,
            total: 1_000_000,
            unit: "offsets of shop.dlq".to_owned(),
        };
        assert_eq!(
            line.text(at(7_000), Some(reading)).unwrap(),
            "dlq groups: 1,200 of 1,000,000 offsets of shop.dlq"
        );
        line.is_mid_line = true;
        assert_eq!(line.text(at(7_000), None), None);
    }
}
