//! Redacts the errors of a batch, which may quote any of its records.

use std::collections::BTreeMap;

use super::{Redacted, Redactor, clear_reason};
use crate::failure::outcome::Failure;
use crate::record::mask::{SecretParts, Secrets, UncheckedWords};

/// The masked contents of the records of a batch, in order.
#[derive(Debug)]
pub struct BatchRedactor {
    records: Vec<Secrets>,
    parts: SecretParts,
    /// The secrets of all records.
    all: Secrets,
    unchecked: UncheckedWords,
    /// One of the records may have masked contents that are unknown.
    lacks_secrets: bool,
}

impl BatchRedactor {
    pub fn new(records: impl Iterator<Item = Redactor>) -> Self {
        let records: Vec<_> = records.collect();
        let lacks_secrets = records.iter().any(Redactor::lacks_secrets);
        let records: Vec<_> = records.into_iter().map(|record| record.secrets).collect();
        let unchecked = UncheckedWords::of(&records);
        let parts = SecretParts::of(&records);
        let all = Secrets::of_all(&records);
        Self {
            records,
            parts,
            all,
            unchecked,
            lacks_secrets,
        }
    }

    /// Like [`Redactor::clear_reason`], for the masked fields of all records. Each distinct reason is
    /// searched once, because the results of a batch share few reasons.
    pub fn clear_reasons<'a>(&self, failures: impl IntoIterator<Item = &'a mut Failure>) {
        let mut is_quote = BTreeMap::new();
        for failure in failures {
            clear_reason(failure, |name| {
                *is_quote
                    .entry(name.to_owned())
                    .or_insert_with(|| self.lacks_secrets || self.all.are_in_slug(name))
            });
        }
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
                Redacted(self.unchecked.scrub(&self.parts.scrub(&text)))
            })
    }
}
