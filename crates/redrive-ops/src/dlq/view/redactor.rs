//! Decides which parts of a record are shown, masked or hidden.

use serde::de::IgnoredAny;

use crate::dlq::view::{BytesView, Redaction};
use redrive_codec::Rendered;
use redrive_core::record::headers::{PREFIX, name};
use redrive_core::record::mask::{MASKED, Mask, Secrets};
use redrive_core::record::position::Origin;
use redrive_core::record::{HeaderName, Record};

/// The control headers that may contain record data.
const FROM_THE_RECORD: [HeaderName; 4] = [
    name::EVENT_ID,
    name::OPERATION_ID,
    name::DETAIL,
    name::VERSION,
];

/// Redacts the parts of one record, and any text that may quote them.
#[derive(Debug)]
pub struct Redactor {
    mask: Mask,
    redaction: Redaction,
    secrets: Secrets,
    /// The value cannot be decoded. Its masked fields are unknown, and the key or the ids may
    /// repeat them.
    is_blind: bool,
    hides_key: bool,
    /// The value is encoded, and has masked fields once it is decoded.
    has_masked_fields: bool,
}

impl Redactor {
    /// Finds the masked contents of `record`. `rendered` is its decoded key and value.
    pub fn new(record: &Record, rendered: &Rendered, mask: &Mask, redaction: Redaction) -> Self {
        let mask = if redaction == Redaction::Plain {
            Mask::default()
        } else {
            mask.clone()
        };
        let (key, json) = (rendered.key.as_deref(), rendered.value.as_deref());
        // A decoded key can have columns that the value lacks.
        let secrets = mask
            .secrets(json.or(record.value.as_deref()), &record.headers)
            .merged(mask.secrets(key, &[]));
        let is_blind = rendered.why_not.is_some() && !mask.is_empty();
        Self {
            hides_key: is_blind || key.is_some_and(|key| secrets.are_in(key)),
            has_masked_fields: is_blind
                || json.is_some_and(|json| {
                    !mask.pointers.is_empty() || mask.value(json, &secrets).as_deref() != Some(json)
                }),
            mask,
            redaction,
            secrets,
            is_blind,
        }
    }

    /// Whether values and header values are hidden altogether.
    pub fn hides_values(&self) -> bool {
        self.redaction == Redaction::Hidden
    }

    /// An event id, an operation id or a version.
    pub fn id(&self, text: &str) -> String {
        if !self.is_blind || Origin::read(text).is_some() {
            self.secrets.scrub(text.to_owned())
        } else {
            MASKED.to_owned()
        }
    }

    /// An error message.
    pub fn detail(&self, text: &str) -> String {
        self.secrets.scrub_cut(text.to_owned())
    }

    /// The value of a user header or a control header.
    pub fn header(&self, name: &HeaderName, value: &[u8]) -> BytesView {
        let is_control = name.as_str().starts_with(PREFIX);
        match self.redaction {
            _ if self.mask.hides(name.as_str()) => BytesView::Masked {
                masked: MASKED.to_owned(),
            },
            _ if *name == name::DETAIL && str::from_utf8(value).is_ok() => {
                BytesView::detail(value, &self.secrets)
            }
            // These headers hold only numbers and redrive's own constants.
            _ if is_control && !FROM_THE_RECORD.contains(name) => BytesView::of(value),
            Redaction::Hidden if !is_control => BytesView::hidden(value),
            _ if self.is_blind => BytesView::hidden(value),
            Redaction::Hidden | Redaction::Masked | Redaction::Plain => {
                BytesView::scrubbed(value, &self.secrets)
            }
        }
    }

    /// The key as it is stored.
    pub fn key(&self, key: &[u8]) -> BytesView {
        if self.hides_key {
            BytesView::hidden(key)
        } else {
            BytesView::scrubbed(key, &self.secrets)
        }
    }

    /// The key as JSON. `None` if it must not be shown.
    pub fn decoded_key(&self, json: &[u8]) -> Option<BytesView> {
        (!self.is_blind && (self.redaction != Redaction::Hidden || !self.hides_key))
            .then(|| BytesView::scrubbed(json, &self.secrets))
    }

    /// The value as it is stored.
    pub fn value(&self, value: &[u8]) -> BytesView {
        // The encoded bytes may happen to be JSON with nothing at the masked paths.
        if self.has_masked_fields {
            BytesView::hidden(value)
        } else {
            self.document(value)
        }
    }

    /// A payload that was derived from the value, such as a handler's response. Masked fields can
    /// only be found in JSON, and may be quoted in part.
    pub fn derived(&self, payload: &[u8]) -> BytesView {
        let is_json = || serde_json::from_slice::<IgnoredAny>(payload).is_ok();
        if self.is_blind || !(self.mask.is_empty() || is_json()) {
            return BytesView::hidden(payload);
        }
        match self.document(payload) {
            BytesView::Text(text) => BytesView::detail(text.as_bytes(), &self.secrets),
            BytesView::Masked { masked } => BytesView::Masked {
                masked: self.detail(&masked),
            },
            other @ (BytesView::Binary { .. } | BytesView::Hidden { .. }) => other,
        }
    }

    /// A value that needs no decoding.
    pub(super) fn document(&self, value: &[u8]) -> BytesView {
        match (self.redaction != Redaction::Hidden)
            .then(|| self.mask.value(value, &self.secrets))
            .flatten()
        {
            Some(shown) if shown == value => BytesView::of(value),
            Some(shown) => BytesView::Masked {
                masked: String::from_utf8_lossy(&shown).into_owned(),
            },
            None => BytesView::hidden(value),
        }
    }
}
