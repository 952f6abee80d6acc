//! Redacts the errors of a batch, which may quote any of its records.

use super::{Redacted, Redactor};
use crate::record::mask::{SecretParts, Secrets};

/// The masked contents of the records of a batch, in order.
#[derive(Debug)]
pub struct BatchRedactor {
    records: Vec<Secrets>,
    parts: SecretParts,
}

impl BatchRedactor {
    pub fn new(records: impl Iterator<Item = Redactor>) -> Self {
        let records: Vec<_> = records.map(|record| record.secrets).collect();
        let parts = SecretParts::of(&records);
        Self { records, parts }
    }

    /// The error message of the whole batch.
    pub fn detail(&self, text: &str) -> Redacted {
        let quoted = Secrets::default().with_quoted(&self.records, text);
        let text = quoted.scrub_cut(text.to_owned());
        Redacted(
            self.records
                .iter()
                .fold(text, |text, own| own.scrub_cut(text)),
        )
    }

    /// The error message of the record at `index`.
    pub fn detail_of(&self, index: usize, text: &str) -> Redacted {
        self.records
            .get(index)
            .map_or_else(Redacted::masked, |own| {
                let text = own
                    .with_quoted(&self.records, text)
                    .scrub_cut(text.to_owned());
                Redacted(self.parts.scrub(&text))
            })
    }
}
