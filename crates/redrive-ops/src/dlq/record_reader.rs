//! Interprets single records. This file matches `--key` and `--tenant` against decoded records
//! (`decode-key`, `unwrap`).

use crate::client::PipelineClient;
use crate::dlq::dead_letter::DeadLetter;
use crate::dlq::filter::Filter;
use redrive_codec::Rendered;
use redrive_core::config::tenant::Tenant;
use redrive_core::record::Record;
use redrive_core::record::headers::name;
use redrive_core::redact::{Redacted, Redaction, Redactor};

/// Decodes, matches and renders a record with the pipeline's schemas and mask, and fetches a
/// payload that it only refers to.
#[derive(Clone, Copy, Debug)]
pub struct RecordReader<'a> {
    pub(super) client: &'a PipelineClient,
}

impl<'a> RecordReader<'a> {
    pub const fn new(client: &'a PipelineClient) -> Self {
        Self { client }
    }

    /// [`Filter::matches_record`] with this pipeline's mask, schemas and tenants.
    pub(crate) fn matches_record(&self, filter: &Filter, letter: &DeadLetter) -> bool {
        self.matches_apart_from_tenant(filter, letter)
            && filter
                .tenant
                .as_ref()
                .is_none_or(|tenant| self.has_tenant(letter, tenant))
            && filter.matches_tenant_groups(|| self.shown_tenant(letter, Redaction::Hidden))
    }

    /// `None` if the record has no tenant, or does not show it. A referenced payload is not fetched,
    /// because that takes a request for each row.
    pub(crate) fn tenant(&self, letter: &DeadLetter) -> Option<Tenant> {
        self.client.pipeline.policy.tenants.as_ref()?;
        let found = self.client.codec().tenant_of(&letter.record).ok();
        found.filter(|tenant| *tenant != Tenant::default())
    }

    /// [`Self::tenant`] with the masks applied.
    pub(crate) fn shown_tenant(
        &self,
        letter: &DeadLetter,
        redaction: Redaction,
    ) -> Option<Redacted> {
        let tenant = self.tenant(letter)?;
        let policy = &self.client.pipeline.policy;
        Some(self.redactor(letter, redaction).tenant(&tenant, policy))
    }

    /// Decodes the record only if the pipeline has a mask.
    pub(crate) fn redactor(&self, letter: &DeadLetter, redaction: Redaction) -> Redactor {
        let mask = &self.client.pipeline.policy.dead_letters.mask;
        let rendered = &if mask.is_empty() {
            Rendered::default()
        } else {
            self.client.codec().render(&letter.record)
        };
        Redactor::new(&letter.record, rendered.into(), mask, redaction)
    }

    pub(crate) fn matches_apart_from_tenant(&self, filter: &Filter, letter: &DeadLetter) -> bool {
        let mask = &self.client.pipeline.policy.dead_letters.mask;
        filter.matches_record(letter, mask, |typed| {
            self.has_decoded_key(&letter.record, typed)
        })
    }

    /// A record whose tenant cannot be determined does not match, and the result gets a warning.
    pub(crate) fn has_tenant(&self, letter: &DeadLetter, wanted: &Tenant) -> bool {
        let found = match letter
            .text(&name::PAYLOAD_REF)
            .map(|_| self.with_payload(letter.clone()))
        {
            None | Some(Ok(None)) => self.client.codec().tenant_of(&letter.record),
            Some(Ok(Some(whole))) => self.client.codec().tenant_of(&whole.record),
            Some(Err(error)) => Err(error.to_string()),
        };
        found.map_or_else(
            |error| {
                self.client.read_warnings.note_key_error(error);
                false
            },
            |found| found == *wanted,
        )
    }

    /// A key whose schema cannot be fetched does not match, and the result gets a warning.
    pub(crate) fn has_decoded_key(&self, record: &Record, typed: &[u8]) -> bool {
        let Some(key) = &record.key else {
            return false;
        };
        match self.client.codec().decode_key(key, &record.headers) {
            Ok(decoded) => decoded.is_some_and(|decoded| decoded.matches(typed)),
            Err(error) => {
                self.client.read_warnings.note_key_error(error);
                false
            }
        }
    }
}
