//! Finds the tenant of a record, and passes it to the engine in a header.

use bytes::Bytes;
use redrive_core::filter::{RecordPart, RecordView};
use redrive_core::position::Lane;
use redrive_core::record::{Header, Record};
use redrive_core::tenant::{TENANT_HEADER, Tenant};

use crate::Codec;
use crate::document::{DecodeError, SchemaResolver};
use crate::frame::RecordParts;
use crate::registry::Awaited;
use crate::unwrap::Unwrapped;

impl Codec {
    /// Makes [`Self::decode`] add the tenant to each record's headers.
    #[must_use]
    pub(super) fn with_tenants(mut self, key: Option<RecordPart>) -> Self {
        if let (Some(RecordPart::Field(place)), Some(source)) = (&key, &mut self.source) {
            source.add_tenant(place);
            let tiers = self.tiers.get_or_insert_with(crate::FieldPlan::nothing);
            tiers.add_tenant(place);
        }
        Self {
            tenant: key,
            ..self
        }
    }

    /// The tenant of a source record or of a copy. Blocks for one registry attempt per missing schema.
    ///
    /// # Errors
    ///
    /// Fails if the pipeline has no tenants, or a schema is unavailable.
    pub fn tenant_of(&mut self, record: &Record) -> Result<Tenant, String> {
        if self.tenant.is_none() {
            return Err("the pipeline has no `tenants` table".to_owned());
        }
        let (mut record, mut awaited) = (record.clone(), Awaited::one_try());
        if self.decode(
            Lane::Replay,
            std::slice::from_mut(&mut record),
            &mut awaited,
        ) == 0
        {
            let late = || "its schema has only just been fetched".to_owned();
            return Err(awaited.hindrance().unwrap_or_else(late));
        }
        Ok(Tenant::in_headers(&record.headers))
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
