//! Redacts the errors of a batch, which may quote any of its records.

use super::{Redacted, Redactor};
use crate::record::mask::Secrets;

/// The masked contents of the records of a batch, in order.
#[derive(Debug)]
pub struct BatchRedactor(Vec<Secrets>);

impl BatchRedactor {
    pub fn new(records: impl Iterator<Item = Redactor>) -> Self {
        Self(records.map(|record| record.secrets).collect())
    }

    /// The error message of the whole batch.
    pub fn detail(&self, text: &str) -> Redacted {
        let quoted = Secrets::default().with_quoted(&self.0, text);
        let text = quoted.scrub_cut(text.to_owned());
        Redacted(self.0.iter().fold(text, |text, own| own.scrub_cut(text)))
    }

    /// The error message of the record at `index`.
    pub fn detail_of(&self, index: usize, text: &str) -> Redacted {
        // Searching for partial quotes of every record would take minutes in the largest batch.
        self.0.get(index).map_or_else(Redacted::masked, |own| {
            Redacted(own.with_quoted(&self.0, text).scrub_cut(text.to_owned()))
        })
    }
}
