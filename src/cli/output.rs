//! The parts of output that many commands share: JSON documents, optional text and the exit code.

use std::fmt::Display;
use std::io::{self, Write};
use std::process::ExitCode;

use serde::Serialize;

/// Prints one indented JSON document.
pub(super) fn print_json(out: &mut dyn Write, value: &impl Serialize) -> io::Result<()> {
    writeln!(out, "{}", serde_json::to_string_pretty(value)?)
}

/// The value after `before`, or no text without a value.
pub(super) fn prefixed(before: &str, value: Option<impl Display>) -> String {
    enclosed(before, value, "")
}

/// The value between `before` and `after`, or no text without a value.
pub(super) fn enclosed(before: &str, value: Option<impl Display>, after: &str) -> String {
    value.map_or_else(String::new, |value| format!("{before}{value}{after}"))
}

/// Exit code 1 if the condition holds, and otherwise 0.
pub(super) fn failure_if(condition: bool) -> ExitCode {
    ExitCode::from(u8::from(condition))
}
