//! Renders a dead letter as a redacted NDJSON line, which an import reads back.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::dlq::dead_letter::DeadLetter;
use crate::dlq::record_reader::RecordReader;
use crate::dlq::tails::Overtaken;
use redrive_codec::Rendered;
use redrive_core::record::Header;
use redrive_core::record::class::Class;
use redrive_core::record::headers::name;
use redrive_core::record::mask::Mask;
use redrive_core::redact::{BytesView, Redacted, Redaction, Redactor};
use redrive_core::time::Timestamp;

// It has the JSON form of `BytesView`, which cannot be deserialized, and stands for it in the schema.
/// Bytes in JSON. A Kafka null is `null` instead of a `BytesView`, and empty bytes are `""`.
#[derive(Debug, Deserialize, ToSchema)]
#[serde(untagged)]
#[schema(as = BytesView)]
pub(crate) enum BytesInput {
    /// Valid UTF-8.
    Text(String),
    /// Any other bytes.
    Binary { b64: String },
    /// A placeholder like `<412 bytes json>`.
    Hidden {
        #[expect(dead_code, reason = "it only tells this form from the others")]
        hidden: String,
    },
    /// Partly masked text.
    Masked { masked: String },
}

/// One dead letter. An import uses `state`, `key`, `value` and `headers`. The derived fields are
/// informational.
#[derive(Clone, Debug, Default, Serialize, ToSchema)]
#[serde(default)]
#[schema(as = DeadLetter)]
pub struct DeadLetterView {
    #[schema(required)]
    pub case: String,
    #[schema(required)]
    pub state: String,
    #[schema(required)]
    pub(crate) claim_version: u32,
    pub owner: Option<String>,
    pub(crate) lease_until: Option<i64>,
    /// The replay that holds or finished the case.
    pub replay_id: Option<String>,
    /// The write time in epoch milliseconds.
    #[schema(required)]
    pub at: i64,
    /// The position, as `topic/partition/offset`.
    #[schema(required)]
    pub place: String,
    #[schema(required)]
    pub source_topic: String,
    /// Null if the record has none, or cannot be decoded.
    #[schema(value_type = Option<String>)]
    pub tenant: Option<Redacted>,
    #[schema(required)]
    pub class: String,
    #[schema(required)]
    pub(crate) reason: String,
    /// The reason of the last attempt, if it ran out of retries.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) last_failure: Option<String>,
    /// Whether `state` is unreliable because the cases topic has lost the history of the case.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub history_lost: bool,
    /// Absent if a replay is safe, if the case is finished, and with a guard or without an order.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub overtaken: Option<Overtaken>,
    /// Whether a replay leaves the case out unless it has `ignore-max-replays`.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub max_replays_reached: bool,
    /// Whether a replay is refused without `--verified`.
    #[serde(skip)]
    pub needs_verified: bool,
    #[schema(required, value_type = String)]
    pub detail: Redacted,
    #[schema(value_type = Option<String>)]
    pub event_id: Option<Redacted>,
    #[schema(value_type = Option<String>)]
    pub operation_id: Option<Redacted>,
    #[schema(required)]
    pub attempts: u32,
    #[schema(required)]
    pub replays: u32,
    pub version: Option<i64>,
    pub schema_id: Option<u32>,
    pub payload_ref: Option<String>,
    #[schema(value_type = Option<BytesInput>)]
    pub key: Option<BytesView>,
    #[schema(value_type = Option<BytesInput>)]
    pub value: Option<BytesView>,
    /// The key as JSON text, if it has a schema.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<BytesInput>)]
    pub decoded_key: Option<BytesView>,
    /// The value as JSON text, if it has a schema and values are shown.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<BytesInput>)]
    pub decoded_value: Option<BytesView>,
    /// Why the key or value could not be decoded.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<String>)]
    pub not_decoded: Option<Redacted>,
    /// All headers, in order.
    #[schema(required, value_type = Vec<(String, Option<BytesInput>)>)]
    pub headers: Vec<(String, Option<BytesView>)>,
}

impl RecordReader<'_> {
    /// Renders a dead letter at a redaction level.
    pub fn view(&self, letter: &DeadLetter, redaction: Redaction) -> DeadLetterView {
        let mask = &self.client.pipeline.policy.dead_letters.mask;
        // Masked fields of the value are scrubbed from all other fields, so a mask needs the value.
        let is_needed = redaction != Redaction::Hidden || !mask.is_empty();
        let rendered = if is_needed {
            self.client.codec().render(&letter.record)
        } else {
            self.client.codec().render_key(&letter.record)
        };
        let mut view = DeadLetterView::of(letter, &rendered, mask, redaction, self.client.now());
        view.state = self.client.wording().shown(&view.state).to_owned();
        view.tenant = self.shown_tenant(letter, redaction);
        view.needs_verified = letter.parsed(&name::CLASS) == Some(Class::Unknown)
            && !self.client.pipeline.policy.verifies();
        view
    }
}

impl DeadLetterView {
    fn of(
        letter: &DeadLetter,
        rendered: &Rendered,
        mask: &Mask,
        redaction: Redaction,
        now: Timestamp,
    ) -> Self {
        let DeadLetter {
            id,
            case,
            record,
            place,
            ..
        } = letter;
        let redactor = Redactor::new(record, rendered.into(), mask, redaction);
        let text = |name| letter.text(name).map(|text| redactor.id(text));
        let detail = redactor.detail(letter.text(&name::DETAIL).unwrap_or_default());
        let header = |Header { name, value }: &Header| {
            let shown = value.as_deref().map(|value| redactor.header(name, value));
            (name.as_str().to_owned(), shown)
        };
        Self {
            case: id.to_string(),
            state: letter.state_at(now).as_str().to_owned(),
            claim_version: case.version,
            owner: case.owner(now).map(str::to_owned),
            lease_until: case
                .owner(now)
                .and(case.lease_end())
                .map(Timestamp::as_millis),
            replay_id: case.replay().map(str::to_owned),
            at: letter.failed_at.as_millis(),
            place: place.to_string(),
            source_topic: id.origin.topic.to_string(),
            tenant: None,
            class: letter.class().to_owned(),
            reason: letter.reason().to_owned(),
            last_failure: letter.last_failure(),
            history_lost: letter.is_history_lost,
            overtaken: letter.overtaken,
            max_replays_reached: letter.has_max_replays,
            needs_verified: false,
            detail,
            event_id: text(&name::EVENT_ID),
            operation_id: text(&name::OPERATION_ID),
            attempts: letter.parsed(&name::ATTEMPT).unwrap_or(0),
            replays: letter.replays(),
            version: text(&name::VERSION).and_then(|version| version.as_str().parse().ok()),
            schema_id: letter.schema_id(),
            payload_ref: letter.text(&name::PAYLOAD_REF).map(str::to_owned),
            key: record.key.as_deref().map(|key| redactor.key(key)),
            decoded_key: rendered
                .key
                .as_deref()
                .and_then(|key| redactor.decoded_key(key)),
            decoded_value: if redaction == Redaction::Hidden {
                None
            } else {
                rendered
                    .value
                    .as_deref()
                    .map(|json| redactor.document(json))
            },
            not_decoded: if redaction == Redaction::Hidden {
                None
            } else {
                rendered.why_not.as_deref().map(|why| redactor.detail(why))
            },
            value: record.value.as_deref().map(|value| redactor.value(value)),
            headers: record.headers.iter().map(header).collect(),
        }
    }

    /// Like `http-422` or `exhausted (http-500)`.
    pub fn full_reason(&self) -> String {
        self.last_failure.as_ref().map_or_else(
            || self.reason.clone(),
            |last| format!("{} ({last})", self.reason),
        )
    }

    /// Whether nothing of it is hidden or masked.
    pub fn is_whole(&self) -> bool {
        let parts = [&self.key, &self.value]
            .into_iter()
            .chain(self.headers.iter().map(|(_, value)| value));
        parts.flatten().all(BytesView::is_whole)
    }
}

impl BytesInput {
    /// The original bytes. Fails if they are hidden or masked.
    pub(crate) fn into_bytes(self) -> Result<Bytes, &'static str> {
        match self {
            Self::Text(text) => Ok(text.into()),
            Self::Binary { b64 } => STANDARD
                .decode(b64)
                .map(Bytes::from)
                .map_err(|_| "a `b64` field is not valid base64"),
            Self::Hidden { .. } => Err("its values are hidden\nhint: export it with --show-values"),
            Self::Masked { .. } => Err("a part of it is masked\nhint: export it with --unmask"),
        }
    }
}

#[cfg(test)]
mod tests;
