//! Turns the value that an operator has corrected into the value that an edit sends.

use bytes::Bytes;

use crate::client::PipelineClient;
use crate::dlq::dead_letter::DeadLetter;
use crate::dlq::replay::forecast::{CopyReader, Reading};
use crate::error::DlqError;
use redrive_codec::encode_edit;
use redrive_core::admission::Intake;
use redrive_core::record::Record;
use redrive_core::redact::{Redacted, Redaction, Redactor};

pub(super) struct Edit {
    pub(super) value: Bytes,
    /// The JSON pointers of the masked fields that keep their original values.
    pub(super) kept_masked: Vec<Redacted>,
    /// Why the value must not be sent. Its case would end without a handler call.
    pub(super) refusal: Option<String>,
}

impl Edit {
    /// The operator may have copied `edited` from a view of `letter`, which has the stars of its mask,
    /// and JSON in place of a value with a schema. `copy` builds the replay's copy with a value.
    pub(super) fn of(
        client: &PipelineClient,
        letter: &DeadLetter,
        edited: &[u8],
        copy: impl FnOnce(Bytes) -> Record,
    ) -> Result<Self, DlqError> {
        let record = &letter.record;
        let mask = &client.pipeline.policy.dead_letters.mask;
        let rendered = (!mask.is_empty()).then(|| client.codec().render(record));
        let rendered = rendered.unwrap_or_default();
        let original = rendered.value.as_deref().or(record.value.as_deref());
        let redactor = Redactor::new(record, (&rendered).into(), mask, Redaction::Masked);
        let restored = redactor
            .restore(original, edited)
            .map_err(|error| DlqError::Input(error.to_string()))?;
        let mut value = Bytes::from(restored.value);
        let encoded = encode_edit(&mut client.codec(), record, &value);
        let refusal = match encoded {
            Ok(encoded) => {
                value = encoded.unwrap_or(value);
                let reading = CopyReader::new(client).read(letter, copy(value.clone()));
                reading.ok().and_then(|reading| refusal(reading, &redactor))
            }
            Err(why) => Some(format!(
                "the corrected value cannot be encoded: {}\n\
                 hint: pass JSON in the form that `dlq show --show-values` prints, or the bytes as a producer would write them",
                redactor.detail(&why)
            )),
        };
        Ok(Self {
            value,
            kept_masked: restored.kept,
            refusal,
        })
    }
}

fn refusal(reading: Reading, redactor: &Redactor) -> Option<String> {
    if reading.is_filtered {
        return Some(
            "the pipeline's filter excludes the corrected value, so the handler would not be called\n\
             hint: check the fields that the filter reads; to end the case without a call, use `dlq close`"
                .to_owned(),
        );
    }
    let Intake::Rejected(verdict, detail) = reading.intake else {
        return None;
    };
    Some(format!(
        "the corrected record would become a dead letter `{}` without a call: {}",
        verdict.reason,
        redactor.detail(&detail)
    ))
}
