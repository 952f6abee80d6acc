//! Finds the tenant of a record, passes it to the engine in a header, and checks its name against the
//! masked fields.

use std::sync::atomic::{AtomicUsize, Ordering};

use bytes::Bytes;
use redrive_core::config::tenant::TENANT_HEADER;
use redrive_core::record::decoded::DecodeError;
use redrive_core::record::envelope::Envelope;
use redrive_core::record::filter::{RecordPart, RecordView, ValueView};
use redrive_core::record::mask::Mask;
use redrive_core::record::{Header, Record};
use redrive_core::redact::Redactor;
use redrive_core::worker::data_warning::{DataWarningKind, DataWarnings};
use redrive_topology::model::Pipeline;

use crate::document::SchemaResolver;
use crate::frame::{RecordParts, Side};
use crate::registry::Awaited;
use crate::unwrap::Unwrapped;

/// Finding the masked fields takes a parse of the whole value, so later records are checked only if
/// they fail.
const FIRST_RECORDS: usize = 100;

/// Warns if the name of a tenant repeats a masked field. Workers then hide the names.
#[derive(Debug)]
pub(super) struct NameCheck {
    key: RecordPart,
    mask: Mask,
    warnings: DataWarnings,
    checked: AtomicUsize,
}

impl NameCheck {
    /// `None` without tenants or a mask, or if the names are masked anyway.
    pub(super) fn of(pipeline: &Pipeline, warnings: &DataWarnings) -> Option<Self> {
        let policy = &pipeline.policy;
        let (settings, limits) = pipeline.tenants.as_ref().zip(policy.tenants.as_ref())?;
        let mask = &policy.dead_letters.mask;
        (!mask.is_empty() && !limits.are_names_masked).then(|| Self {
            key: settings.key.clone(),
            mask: mask.clone(),
            warnings: warnings.clone(),
            checked: AtomicUsize::new(0),
        })
    }

    /// Checks the first records that have a tenant. Call it after [`add_header`].
    pub(super) fn fetched_record(&self, record: &Record, resolver: &mut SchemaResolver) {
        if self.checked.load(Ordering::Relaxed) >= FIRST_RECORDS {
            return;
        }
        let Some(name) = record
            .headers
            .last()
            .and_then(|header| header.value.as_deref())
        else {
            return;
        };
        self.checked.fetch_add(1, Ordering::Relaxed);
        let value = if resolver.renders(Side::Value) {
            let opened = resolver.open(Side::Value, record.into(), &mut Awaited::default());
            opened
                .ok()
                .flatten()
                .and_then(|document| document.to_json().ok())
        } else {
            record.value.clone()
        };
        self.check(name, value.as_slice(), &record.headers);
    }

    /// `decoded` returns the value as JSON, if its bytes are not.
    pub(super) fn failed_record(
        &self,
        envelope: &Envelope,
        decoded: impl FnOnce() -> Option<Bytes>,
    ) {
        if self.warnings.has(DataWarningKind::MaskedTenant) {
            return;
        }
        let value = decoded().or_else(|| envelope.value.clone());
        let view = RecordView {
            key: envelope.key.as_deref(),
            headers: &envelope.foreign,
            value: value
                .as_deref()
                .map_or(ValueView::Tombstone, ValueView::Json),
        };
        if let Some(name) = self.key.read(&view) {
            self.check(&name, value.as_slice(), &envelope.foreign);
        }
    }

    fn check(&self, name: &[u8], documents: &[Bytes], headers: &[Header]) {
        if Redactor::for_documents(documents, headers, &self.mask).is_revealed_by(name) {
            self.warnings.raise(DataWarningKind::MaskedTenant, (), || {
                (
                    "a tenant's name repeats a masked field, so names are hidden from now on"
                        .to_owned(),
                    "add the header or field of `tenants.key` to `dead-letter.mask`, which hides \
                     them from the start"
                        .to_owned(),
                )
            });
        }
    }
}

/// Adds the header, also without a tenant, so that no producer can set it. `field` is what the plan
/// has found in the value. Returns `false` if the record must wait for a schema.
pub(super) fn add_header(
    record: &mut Record,
    (key, field): (&RecordPart, Option<Bytes>),
    resolver: &mut SchemaResolver,
    awaited: &mut Awaited,
) -> bool {
    let value = match key {
        RecordPart::Field(_) => Ok(field),
        RecordPart::Key | RecordPart::KeyField(_) | RecordPart::Header(_) => {
            outside_value(key, (&*record).into(), resolver, awaited)
        }
    };
    if matches!(value, Err(DecodeError::NotYet)) {
        return false;
    }
    record.headers.push(Header {
        name: TENANT_HEADER,
        value: value.unwrap_or_default(),
    });
    true
}

fn outside_value(
    key: &RecordPart,
    parts: RecordParts<'_>,
    resolver: &mut SchemaResolver,
    awaited: &mut Awaited,
) -> Result<Option<Bytes>, DecodeError> {
    let read = |view: RecordView<'_>| key.read(&view).map(|found| found.into_owned().into());
    if resolver.unwrap.is_some() {
        return Ok(read(
            Unwrapped::read(resolver, parts, awaited)?.view_for(key),
        ));
    }
    if !matches!(key, RecordPart::KeyField(_)) {
        return Ok(read(parts.view()));
    }
    let json = resolver.key_json(parts, awaited)?;
    Ok(read(RecordView {
        key: json.as_deref(),
        ..parts.view()
    }))
}
