//! Redacts the note of a close, which may quote any of the records that it closes.

use std::collections::BTreeMap;

use super::{BatchRedactor, Redacted, Redactor};

/// Collects the records that a note quotes.
#[derive(Debug)]
pub struct NoteRedactor<'a> {
    note: &'a str,
    /// By what each leaves of the note, so that many records with one secret are kept once.
    quoted: BTreeMap<String, Redactor>,
}

impl<'a> NoteRedactor<'a> {
    pub const fn new(note: &'a str) -> Self {
        Self {
            note,
            quoted: BTreeMap::new(),
        }
    }

    pub fn add(&mut self, record: Redactor) {
        let left = record.detail(self.note);
        if left.as_str() != self.note {
            self.quoted.insert(left.into(), record);
        }
    }

    /// The note without the masked contents of any added record.
    pub fn finish(self) -> Redacted {
        BatchRedactor::new(self.quoted.into_values()).detail(self.note)
    }
}
