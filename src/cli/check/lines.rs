//! The text of one pipeline: a heading, and a label before each line.

use std::fmt::{self, Display};

#[derive(Debug)]
pub(super) struct Lines(String);

impl Lines {
    pub(super) fn new(pipeline: &str) -> Self {
        Self(format!("pipeline {pipeline}"))
    }

    pub(super) fn add(&mut self, label: &str, text: impl Display) {
        self.0 += &format!("\n  {label:<12} {text}");
    }

    /// Adds a line for each text. An `Option` gives at most one.
    pub(super) fn add_each(&mut self, label: &str, texts: impl IntoIterator<Item: Display>) {
        for text in texts {
            self.add(label, text);
        }
    }
}

/// Without a final line break.
impl Display for Lines {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}
