//! Prints notes and warnings to stderr, and keeps those of work that runs side by side apart.

use std::cell::RefCell;
use std::fmt;
use std::io::Write;

use crate::cli::progress;

thread_local! {
    /// Present while this thread runs [`withhold`].
    static WITHHELD: RefCell<Option<Vec<String>>> = const { RefCell::new(None) };
}

/// Prints a line to stderr. Write errors are ignored so that they cannot abort a command.
pub(super) fn print_stderr(words: fmt::Arguments<'_>) {
    WITHHELD.with_borrow_mut(|withheld| match withheld {
        Some(lines) => lines.push(words.to_string()),
        None => drop(writeln!(progress::stderr(), "{words}")),
    });
}

/// Runs `work`, and returns its lines instead of printing them.
pub(super) fn withhold<R>(work: impl FnOnce() -> R) -> (R, Vec<String>) {
    let outer = WITHHELD.replace(Some(Vec::new()));
    let result = work();
    (result, WITHHELD.replace(outer).unwrap_or_default())
}
