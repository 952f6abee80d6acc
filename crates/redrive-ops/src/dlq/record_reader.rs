//! Interprets single records. This file matches `--key` and `--tenant` against decoded records
//! (`decode-key`, `unwrap`).

use crate::client::PipelineClient;
use crate::dlq::dead_letter::DeadLetter;
use crate::dlq::filter::Filter;
use redrive_core::config::tenant::Tenant;
use redrive_core::record::Record;
use redrive_core::record::headers::name;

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
            && (filter.tenant.as_ref()).is_none_or(|tenant| self.has_tenant(letter, tenant))
    }

    pub(crate) fn matches_apart_from_tenant(&self, filter: &Filter, letter: &DeadLetter) -> bool {
        let mask = &self.client.pipeline.policy.dead_letters.mask;
        filter.matches_record(letter, mask, |typed| {
            self.has_decoded_key(&letter.record, typed)
        })
    }

    /// A record whose tenant cannot be determined does not match, and the result gets a warning.
    fn has_tenant(&self, letter: &DeadLetter, wanted: &Tenant) -> bool {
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
