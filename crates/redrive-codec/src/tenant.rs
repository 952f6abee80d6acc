//! Finds the tenant of a record, and passes it to the engine in a header.

use bytes::Bytes;
use redrive_core::config::tenant::TENANT_HEADER;
use redrive_core::record::filter::{RecordPart, RecordView};
use redrive_core::record::{Header, Record};

use crate::document::{DecodeError, SchemaResolver};
use crate::frame::RecordParts;
use crate::registry::Awaited;
use crate::unwrap::Unwrapped;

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
