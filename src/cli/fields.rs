//! Labelled values, printed as a table with two columns.

use std::fmt::Display;
use std::io::{self, Write};

use crate::cli::table;

#[derive(Debug, Default)]
pub(super) struct Fields(Vec<Vec<String>>);

impl Fields {
    pub(super) fn add(&mut self, label: &str, value: impl Display) {
        self.0.push(vec![label.to_owned(), value.to_string()]);
    }

    /// Adds a line for each value, and so none for `None`.
    pub(super) fn add_each(&mut self, label: &str, values: impl IntoIterator<Item: Display>) {
        for value in values {
            self.add(label, value);
        }
    }

    pub(super) fn print(self, out: &mut dyn Write) -> io::Result<()> {
        table::print(out, self.0)
    }
}
