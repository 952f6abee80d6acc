//! The one way from record data to a terminal, a page, a log, a metric or an audit record.
//!
//! Views, reports and audit records hold record data as [`Redacted`] or [`BytesView`], which only a
//! [`Redactor`] creates. [`Mask`] finds the masked fields, and this module decides what is shown.

use bytes::Bytes;
use serde::de::IgnoredAny;

use crate::config::policy::{Policy, Source};
use crate::config::tenant::Tenant;
use crate::failure::outcome::{Cause, Failure};
use crate::record::case_id::CaseId;
use crate::record::envelope::Envelope;
use crate::record::filter::RecordPart;
use crate::record::headers::{PREFIX, job, name};
use crate::record::mask::{MASKED, Mask, Secrets};
use crate::record::version::Version;
use crate::record::{Header, HeaderName, Record, content_id, unique_id};
use crate::retry::job::JOB_FAILED;
use crate::text::invisible::without_bom;

mod batch;
mod edit;
mod note;
mod view;

pub use batch::BatchRedactor;
pub use edit::{RestoredValue, UnknownStars};
pub use note::NoteRedactor;
pub use view::{BytesView, Redacted};

/// The control headers that may contain record data. The others hold only numbers and redrive's own
/// constants.
const FROM_THE_RECORD: [HeaderName; 4] = [
    name::EVENT_ID,
    name::OPERATION_ID,
    name::DETAIL,
    name::VERSION,
];

/// The conditions of a filter that hold no record data. Every other condition is masked.
const HARMLESS_CONDITIONS: [&str; 15] = [
    "attempts",
    "class",
    "group",
    "lane",
    "origin",
    "overtaken",
    "owner",
    "reason",
    "records",
    "replayed-by",
    "schema-id",
    "since",
    "source-topic",
    "state",
    "until",
];

/// A shorter key, such as `7`, would be masked all over an error message.
const SHORTEST_SECRET_KEY: usize = 6;

/// How much of a record is shown.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Redaction {
    /// Hides the value and the values of user headers.
    Hidden,
    /// Shows everything except what `dead-letter.mask` names.
    Masked,
    /// Shows everything. Only [`Redaction::plain`] creates it.
    #[non_exhaustive]
    Plain,
}

/// The key and the value of a record as JSON, where a schema has decoded them.
#[derive(Clone, Copy, Debug, Default)]
pub struct DecodedParts<'a> {
    pub key: Option<&'a [u8]>,
    pub value: Option<&'a [u8]>,
    /// Whether one of them should have a schema, and cannot be decoded.
    pub has_failed: bool,
}

/// Redacts the parts of one record, and any text that may quote them.
#[derive(Debug)]
pub struct Redactor {
    mask: Mask,
    redaction: Redaction,
    secrets: Secrets,
    /// Tokens that were sent with the record. They are masked at every level.
    credentials: Secrets,
    /// The value is not at hand, or cannot be decoded or parsed. Its masked fields are unknown, and the key,
    /// the ids or the tenant may repeat them.
    is_blind: bool,
    hides_key: bool,
    /// The value is encoded, and has masked fields once it is decoded.
    has_masked_fields: bool,
}

impl Redaction {
    /// Turns the masks off. `clippy.toml` bans it outside the code that audits this.
    pub const fn plain() -> Self {
        Self::Plain
    }

    /// Whether the masks are off.
    pub const fn is_plain(self) -> bool {
        matches!(self, Self::Plain)
    }
}

impl Redactor {
    /// Finds the masked contents of `record`.
    pub fn new(
        record: &Record,
        decoded: DecodedParts<'_>,
        mask: &Mask,
        redaction: Redaction,
    ) -> Self {
        let is_reference = record.value.is_none()
            && record
                .headers
                .iter()
                .any(|header| header.name == name::PAYLOAD_REF);
        let decoded = DecodedParts {
            has_failed: decoded.has_failed || is_reference,
            ..decoded
        };
        let stored = (record.key.as_deref(), record.value.as_deref());
        Self::of_parts(stored, &record.headers, decoded, mask, redaction)
    }

    /// For what a worker logs and stores about a record.
    pub fn for_envelope(envelope: &Envelope, mask: &Mask) -> Self {
        let stored = (envelope.key.as_deref(), envelope.value.as_deref());
        let decoded = DecodedParts::default();
        Self::of_parts(stored, &envelope.foreign, decoded, mask, Redaction::Masked)
    }

    /// Like [`Self::for_envelope`], for a value that cannot be converted to JSON.
    pub fn for_unconverted(envelope: &Envelope, mask: &Mask) -> Self {
        Self {
            is_blind: !mask.is_empty(),
            ..Self::for_envelope(envelope, mask)
        }
    }

    /// For data that comes without a value in which to find the masked fields: the keys of the state
    /// topic, and what an operator types. Any mask hides all of it.
    pub fn without_record(mask: &Mask, redaction: Redaction) -> Self {
        let unknown = DecodedParts {
            has_failed: true,
            ..DecodedParts::default()
        };
        Self::of_parts((None, None), &[], unknown, mask, redaction)
    }

    /// For a record whose parts have been decoded to these documents.
    pub fn for_documents(documents: &[Bytes], headers: &[Header], mask: &Mask) -> Self {
        let decoded = DecodedParts::default();
        let mut redactor = Self::of_parts((None, None), headers, decoded, mask, Redaction::Masked);
        for document in documents {
            redactor.secrets = redactor.secrets.merged(mask.secrets(Some(document), &[]));
        }
        redactor
    }

    /// For the names of tenants in a command that reads no heartbeats. Only a worker knows whether
    /// they repeat a masked field, so any mask hides them.
    pub fn for_tenants(policy: &Policy, redaction: Redaction) -> Self {
        let has_mask = !policy.dead_letters.mask.is_empty();
        Self::for_names(has_mask || masks_tenants(policy), redaction)
    }

    /// For names of which a worker has reported whether its mask covers them.
    pub fn for_names(are_masked: bool, redaction: Redaction) -> Self {
        Self {
            is_blind: are_masked && !redaction.is_plain(),
            ..Self::without_record(&Mask::default(), Redaction::Hidden)
        }
    }

    /// Also masks these header values and the tokens within them, which a handler may echo.
    #[must_use]
    pub fn with_credentials<'a>(self, values: impl Iterator<Item = &'a [u8]>) -> Self {
        let name = HeaderName::from_static("authorization");
        let header = |value: &[u8]| Header {
            name: name.clone(),
            value: Some(value.to_vec().into()),
        };
        let headers: Vec<Header> = values.map(header).collect();
        let mask = Mask {
            pointers: Vec::new(),
            headers: vec![name],
        };
        Self {
            credentials: mask.secrets(None, &headers),
            ..self
        }
    }

    /// Whether values and header values are hidden altogether.
    pub fn hides_values(&self) -> bool {
        self.redaction == Redaction::Hidden
    }

    /// Whether [`Self::name`] shows nothing.
    pub const fn hides_names(&self) -> bool {
        self.is_blind
    }

    /// Whether showing `name` would reveal a masked field of the record, or words of one.
    pub fn is_revealed_by(&self, name: &[u8]) -> bool {
        self.secrets.overlap(&lossy(name))
    }

    /// An order key or the name of a tenant, in any notation.
    pub fn name(&self, text: &str) -> Redacted {
        if self.is_blind {
            Redacted::masked()
        } else {
            self.scrubbed_text(text)
        }
    }

    /// The tenant of the record. A name that overlaps a masked field is hidden as a whole.
    pub fn tenant(&self, tenant: &Tenant, policy: &Policy) -> Redacted {
        let name = tenant.as_str();
        // Masked fields cannot be found in a name that is hexadecimal or shortened.
        let is_rewritten = name.starts_with("0x") || name.contains('~');
        let may_reveal = self.hides_key || is_rewritten || self.is_revealed_by(name.as_bytes());
        if !self.redaction.is_plain() && masks_tenants(policy)
            || !self.mask.is_empty() && may_reveal
        {
            Redacted::masked()
        } else {
            self.name(name)
        }
    }

    /// An event id, an operation id, a version, or the position of a record or a case.
    pub fn id(&self, text: &str) -> Redacted {
        if self.is_hash_of_masked(text.as_bytes()) {
            return Redacted::masked();
        }
        let is_position = unique_id::origin_in(text)
            .is_some_and(|origin| unique_id::is_named_by(text, &origin.to_string()))
            || text.parse::<CaseId>().is_ok();
        if is_position {
            self.scrubbed_text(text)
        } else {
            self.name(text)
        }
    }

    /// Like [`Self::id`], for an id in an HTTP message.
    pub fn id_bytes(&self, id: &[u8]) -> BytesView {
        let text = lossy(id);
        match self.id(&text) {
            shown if shown.0 == text => BytesView::of(id),
            masked => BytesView::Masked { masked },
        }
    }

    /// An error message.
    pub fn detail(&self, text: &str) -> Redacted {
        let text = self.secrets.scrub_cut(text.to_owned());
        Redacted(self.credentials.scrub_cut(text))
    }

    /// Whether a `Redrive-Reason` quotes a masked field, or cannot be checked for one.
    pub fn hides_reason(&self, name: &str) -> bool {
        self.lacks_secrets() || self.secrets.are_in_slug(name)
    }

    /// Removes a `Redrive-Reason` that must be hidden, so that the status becomes the reason.
    /// Reasons are metric labels, and are shown to everyone.
    pub fn clear_reason(&self, failure: &mut Failure) {
        clear_reason(failure, |name| self.hides_reason(name));
    }

    /// What an operator has written about the record.
    pub fn note(&self, text: &str) -> Redacted {
        if self.is_blind {
            Redacted::masked()
        } else {
            self.detail(text)
        }
    }

    /// The ticket of an action on the record. Only a whole secret is masked, because tickets are
    /// numbers that may resemble a part of one.
    pub fn ticket(&self, text: &str) -> Redacted {
        self.scrubbed_text(text)
    }

    /// One of redrive's own messages, which has `key` with escapes and in backticks.
    pub fn quoting_key(&self, message: &str, key: &[u8]) -> Redacted {
        let key = key.escape_ascii().to_string();
        let shown = format!("`{}`", self.name(&key));
        Redacted(message.replace(&format!("`{key}`"), &shown))
    }

    /// The value of a filter's condition, such as `key`.
    pub fn condition(&self, name: &str, value: &str) -> Redacted {
        match (name, value.split_once('=')) {
            _ if HARMLESS_CONDITIONS.contains(&name) => Redacted(value.to_owned()),
            ("cases" | "event-id" | "operation-id", _) => self.id(value),
            ("header", Some((header, _))) if self.is_blind || self.hides_values() => {
                Redacted(format!("{header}={MASKED}"))
            }
            _ => self.name(value),
        }
    }

    /// A filter's condition as an unquoted command-line argument.
    pub fn argument(&self, name: &str, value: &str) -> Redacted {
        match (name, self.condition(name, value)) {
            ("cases", case) => case,
            ("overtaken", _) => Redacted(format!("--{name}")),
            (_, value) => Redacted(format!("--{name}={value}")),
        }
    }

    /// Like [`Self::argument`], for a suggested command. `None` if the value is masked, because the
    /// command would select other records.
    pub fn suggested_argument(&self, name: &str, value: &str) -> Option<Redacted> {
        (self.condition(name, value).as_str() == value).then(|| self.argument(name, value))
    }

    /// The value of a user header or a control header.
    pub fn header(&self, name: &HeaderName, value: &[u8]) -> BytesView {
        let is_control = name.as_str().starts_with(PREFIX);
        match self.redaction {
            _ if self.mask.hides(name.as_str()) || self.is_hash_of_masked(value) => {
                BytesView::masked()
            }
            _ if *name == name::DETAIL && str::from_utf8(value).is_ok() => self.quoted(value),
            _ if name::ALL.contains(name) && !FROM_THE_RECORD.contains(name) => {
                self.unchanged(value)
            }
            // The handler has chosen it, and may have put parts of the record into it.
            Redaction::Hidden if *name == job::JOB => BytesView::hidden(value),
            Redaction::Hidden if !is_control => BytesView::hidden(value),
            _ if self.is_blind => BytesView::hidden(value),
            _ if *name == job::JOB => self.scrubbed(&job::with_masked_query(value)),
            Redaction::Hidden | Redaction::Masked | Redaction::Plain => self.scrubbed(value),
        }
    }

    /// A request header that redrive or the topology has set without any data of the record.
    pub fn own_header(value: &[u8]) -> BytesView {
        BytesView::of(value)
    }

    /// The key as it is stored.
    pub fn key(&self, key: &[u8]) -> BytesView {
        if self.hides_key {
            BytesView::hidden(key)
        } else {
            self.scrubbed(key)
        }
    }

    /// The key as JSON. `None` if it must not be shown.
    pub fn decoded_key(&self, json: &[u8]) -> Option<BytesView> {
        (!self.is_blind && (!self.hides_values() || !self.hides_key)).then(|| self.scrubbed(json))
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

    /// A value that needs no decoding.
    pub fn document(&self, value: &[u8]) -> BytesView {
        let shown = (!self.hides_values()).then(|| self.mask.value(value, &self.secrets));
        match shown.flatten() {
            Some(shown) if shown == value => self.unchanged(value),
            Some(shown) => self.partly_masked(lossy(&shown)),
            None => BytesView::hidden(value),
        }
    }

    /// A payload that was derived from the value, such as a handler's response. Masked fields can
    /// only be found in JSON, and may be quoted in part.
    pub fn derived(&self, payload: &[u8]) -> BytesView {
        if payload.is_empty() {
            return BytesView::of(payload);
        }
        if self.is_blind || !(self.mask.is_empty() || is_json(payload)) {
            return BytesView::hidden(payload);
        }
        match self.document(payload) {
            BytesView::Text(_) => self.quoted(payload),
            BytesView::Masked { masked } => self.partly_masked(self.secrets.scrub_cut(masked.0)),
            other @ (BytesView::Binary { .. } | BytesView::Hidden { .. }) => other,
        }
    }

    /// Whether the record may have masked contents that are unknown.
    const fn lacks_secrets(&self) -> bool {
        self.is_blind || self.secrets.is_incomplete()
    }

    /// A content id would confirm a guess of a masked field.
    fn is_hash_of_masked(&self, id: &[u8]) -> bool {
        !self.mask.is_empty() && content_id::is_content_id(id)
    }

    fn of_parts(
        (key, value): (Option<&[u8]>, Option<&[u8]>),
        headers: &[Header],
        decoded: DecodedParts<'_>,
        mask: &Mask,
        redaction: Redaction,
    ) -> Self {
        let mask = if redaction.is_plain() {
            Mask::default()
        } else {
            mask.clone()
        };
        let key = if mask.is_empty() { None } else { key };
        let is_object = |key: &&[u8]| {
            key.trim_ascii_start().starts_with(b"{") && is_json(key)
                || key.contains(&b'{') && mask.is_named_in(key)
        };
        // A key with fields can have columns that the value lacks.
        let key_fields = decoded.key.or(key.filter(is_object));
        // A tombstone has no value that shows whether its key is a masked field.
        let bare_key = if decoded.value.or(value).is_none() && key_fields.is_none() {
            key
        } else {
            None
        };
        let secret_key = bare_key.filter(|key| key.len() >= SHORTEST_SECRET_KEY);
        let secrets = mask
            .secrets(decoded.value.or(value), headers)
            .merged(mask.secrets(key_fields, &[]))
            .merged(secret_key.map(Secrets::of_text).unwrap_or_default());
        let is_blind = decoded.has_failed && !mask.is_empty() || secrets.is_incomplete();
        Self {
            hides_key: is_blind
                || bare_key.is_some()
                || decoded.key.is_some_and(|key| secrets.are_in(key)),
            has_masked_fields: is_blind
                || decoded.value.is_some_and(|json| {
                    !mask.pointers.is_empty() || mask.value(json, &secrets).as_deref() != Some(json)
                }),
            mask,
            redaction,
            secrets,
            credentials: Secrets::default(),
            is_blind,
        }
    }

    fn scrubbed_text(&self, text: &str) -> Redacted {
        Redacted(self.credentials.scrub(self.secrets.scrub(text.to_owned())))
    }

    /// The bytes without any of the secrets.
    fn scrubbed(&self, bytes: &[u8]) -> BytesView {
        if self.secrets.are_in(bytes) {
            self.partly_masked(self.secrets.scrub(lossy(bytes)))
        } else {
            self.unchanged(bytes)
        }
    }

    /// Like [`Self::scrubbed`], for a text that may quote a part of a secret.
    fn quoted(&self, bytes: &[u8]) -> BytesView {
        match self.secrets.scrub_cut(lossy(bytes)) {
            shown if shown.as_bytes() == bytes => self.unchanged(bytes),
            shown => self.partly_masked(shown),
        }
    }

    /// Bytes without masked fields, which may still echo a credential.
    fn unchanged(&self, bytes: &[u8]) -> BytesView {
        if self.credentials.are_in(bytes) {
            self.partly_masked(lossy(bytes))
        } else {
            BytesView::of(bytes)
        }
    }

    fn partly_masked(&self, text: String) -> BytesView {
        BytesView::Masked {
            masked: Redacted(self.credentials.scrub(text)),
        }
    }
}

/// Whether the names of tenants are masked, or the topology no longer says where they come from.
pub(crate) fn masks_tenants(policy: &Policy) -> bool {
    policy
        .tenants
        .as_ref()
        .is_none_or(|tenants| tenants.are_names_masked)
}

/// Whether the mask covers a header or a field that versions are read from.
pub fn masks_versions(policy: &Policy) -> bool {
    policy.order.versions().iter().any(|source| {
        policy.dead_letters.mask.hides_part(&match source {
            Source::Header(name) => RecordPart::Header(name.clone()),
            Source::Value(pointer) => RecordPart::Field(pointer.clone()),
        })
    })
}

/// A version that comes without its record.
pub fn shown_version(version: Version, is_masked: bool) -> Redacted {
    if is_masked {
        Redacted::masked()
    } else {
        Redacted(version.to_string())
    }
}

fn clear_reason(failure: &mut Failure, is_hidden: impl FnOnce(&str) -> bool) {
    if let Cause::Status { reason, .. } = &mut failure.cause {
        // redrive itself gives a failed job this reason.
        reason.take_if(|name| *name != JOB_FAILED && is_hidden(name.as_str()));
    }
}

fn lossy(bytes: &[u8]) -> String {
    String::from_utf8_lossy(bytes).into_owned()
}

fn is_json(bytes: &[u8]) -> bool {
    serde_json::from_slice::<IgnoredAny>(without_bom(bytes)).is_ok()
}

#[cfg(test)]
mod tests;
