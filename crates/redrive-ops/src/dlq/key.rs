//! Matches `--key` against decoded keys (`decode-key`, `unwrap`).

use crate::dlq::DlqClient;
use crate::dlq::dead_letter::DeadLetter;
use crate::dlq::filter::Filter;
use redrive_core::record::Record;

impl DlqClient {
    /// [`Filter::matches_record`] with this pipeline's mask and key schemas.
    pub(super) fn matches_record(&self, filter: &Filter, letter: &DeadLetter) -> bool {
        let mask = &self.pipeline.policy.dead_letters.mask;
        filter.matches_record(letter, mask, |typed| {
            self.has_decoded_key(&letter.record, typed)
        })
    }

    /// A key whose schema cannot be fetched does not match, and the result gets a warning.
    pub(super) fn has_decoded_key(&self, record: &Record, typed: &[u8]) -> bool {
        let Some(key) = &record.key else {
            return false;
        };
        match self.codec().decode_key(key, &record.headers) {
            Ok(decoded) => decoded.is_some_and(|decoded| decoded.matches(typed)),
            Err(error) => {
                self.key_error.replace(Some(error));
                false
            }
        }
    }
}
