//! `unwrap`: the form of a Connect or Debezium record that filters, routes and handlers see.
//!
//! The engine keeps the original record, and never sees this form.

use std::sync::Arc;

use bytes::Bytes;

use crate::Codec;
use crate::connect::{Object, text};
use crate::document::{Document, SchemaResolver};
use crate::filter::{Selection, doubt};
use crate::frame::{RecordParts, SchemaName, Side};
use crate::plan::FieldPlan;
use crate::registry::Awaited;
use redrive_core::record::cdc;
use redrive_core::record::class::{Reason, ReasonName};
use redrive_core::record::completeness::Completeness;
use redrive_core::record::decoded::{AsJson, DecodeError, Decoded, Undecodable};
use redrive_core::record::envelope::Envelope;
use redrive_core::record::filter::{Filter, RecordPart, RecordView, TopicRecord, ValueView};
use redrive_core::record::headers::held_fate::HeldFate;
use redrive_core::record::pointer::Pointer;
use redrive_core::record::position::Lane;
use redrive_core::record::{Header, Record};
use redrive_core::state::Held;
use redrive_core::worker::event::Delivery;
use redrive_topology::model::Unwrap;

pub(super) mod debezium;
mod flattened;
pub(super) mod mongodb;
mod null_columns;
pub(super) mod outbox;
mod tombstone;

pub(super) use flattened::DeletedFlag;
pub(super) use null_columns::NullColumns;
pub(super) use tombstone::KnownTables;

const INCOMPLETE_ROW: Reason = Reason::Named(ReasonName::from_static("cdc-incomplete-row"));
const TRUNCATE: Reason = Reason::Named(ReasonName::from_static("cdc-truncate"));

/// A record without its envelopes.
pub(super) struct Unwrapped {
    /// The JSON of the key, the content of a string, or the bytes if keys are not decoded.
    key: Option<Bytes>,
    key_json: Option<Bytes>,
    may_be_mongodb: bool,
    event: Event,
    /// What masks are applied to: the value with both rows, and the key.
    documents: Vec<Document>,
    schema_id: Option<u32>,
}

struct Event {
    change: Change,
    headers: Vec<Header>,
    /// The JSON of Debezium's `source` block.
    source: Option<Bytes>,
    /// The row that a delete has removed, as far as the database has logged it.
    old_row: Option<Bytes>,
    /// What a transform has added to a flattened delete, such as `__lsn`.
    added_fields: Option<Bytes>,
    /// `None` if nothing names the connector, as for a tombstone of an unknown table.
    is_mongodb: Option<bool>,
    /// The columns whose values the database did not log.
    unavailable: Vec<String>,
    /// The columns whose null may stand for a value that the database did not log.
    ambiguous: Vec<String>,
    /// A flattened delete that the topology neither routes as a delete nor tests for its flag.
    is_deleted_row: bool,
}

enum Change {
    Row(Bytes),
    /// A row without some columns, which cannot be merged into an earlier one.
    Incomplete {
        row: Bytes,
        detail: String,
    },
    /// A MongoDB update that only describes what has changed.
    NoDocument,
    Delete,
    Truncate,
    /// A heartbeat or another event that changes no row.
    None,
}

impl From<Change> for Event {
    fn from(change: Change) -> Self {
        Self {
            change,
            headers: Vec::new(),
            source: None,
            old_row: None,
            added_fields: None,
            is_mongodb: None,
            unavailable: Vec::new(),
            ambiguous: Vec::new(),
            is_deleted_row: false,
        }
    }
}

impl Codec {
    /// Like [`Self::decode_lane`], for the state entries of held records. It adds whether a change
    /// event is complete, and decodes the records that could not be read when they were held. The
    /// other entries have everything else that the engine needs.
    pub fn decode_held(&mut self, entries: &mut [Record], awaited: &mut Awaited) -> usize {
        let marked = self.mark_held_rows(entries, awaited);
        let mut marked_entries = entries.iter_mut().take(marked);
        let waits = marked_entries.position(|entry| !self.decode_unreadable(entry, awaited));
        waits.unwrap_or(marked)
    }

    /// Returns false if the entry must wait for a schema.
    fn decode_unreadable(&mut self, entry: &mut Record, awaited: &mut Awaited) -> bool {
        if !HeldFate::is_unreadable(&entry.headers) {
            return true;
        }
        let Some(held) = Held::in_entry(entry) else {
            return true;
        };
        let mut record = held.record(entry.offset, entry.timestamp, entry.headers.clone());
        if self.decode_lane(Lane::Replay, std::slice::from_mut(&mut record), awaited) == 0 {
            return false;
        }
        entry.headers = record.headers;
        entry.decoded = record.decoded;
        if !self.take_filtered().is_empty() {
            HeldFate::Filtered.set_in(&mut entry.headers);
        }
        true
    }

    fn mark_held_rows(&mut self, entries: &mut [Record], awaited: &mut Awaited) -> usize {
        if self.resolver.unwrap != Some(Unwrap::Debezium) {
            return entries.len();
        }
        let waits = entries.iter_mut().position(|entry| {
            let held = Held::in_entry(entry).map(|held| held.envelope(entry.headers.clone()));
            // The engine reports an entry that it cannot read.
            let Some(Ok(envelope)) = held else {
                return false;
            };
            let completeness =
                match Unwrapped::read(&mut self.resolver, (&envelope).into(), awaited) {
                    Ok(unwrapped) => unwrapped.completeness(),
                    Err(DecodeError::Never(_)) => Completeness::Partial,
                    Err(DecodeError::NotYet) => return true,
                };
            entry.decoded = Some(Box::new(Ok(Decoded {
                completeness,
                ..Decoded::default()
            })));
            false
        });
        waits.unwrap_or(entries.len())
    }

    /// The record as routes see it, with the row as its value. `None` without `unwrap`, or if the
    /// record cannot be decoded now.
    pub fn unwrapped(&mut self, envelope: &Envelope) -> Option<Envelope> {
        self.resolver.unwrap?;
        let record =
            Unwrapped::read(&mut self.resolver, envelope.into(), &mut Awaited::default()).ok()?;
        let mut unwrapped = envelope.clone();
        unwrapped.value = record.row().ok()?.cloned();
        unwrapped.key = record.key;
        unwrapped.foreign = record.event.headers;
        Some(unwrapped)
    }
}

impl Unwrapped {
    pub(super) fn read(
        resolver: &mut SchemaResolver,
        parts: RecordParts<'_>,
        awaited: &mut Awaited,
    ) -> Result<Self, DecodeError> {
        let is_debezium = resolver.unwrap == Some(Unwrap::Debezium);
        let value = resolver.open(Side::Value, parts, awaited)?;
        let schema_id = value.as_ref().and_then(Document::schema_id);
        let of_key = |mut error: DecodeError| {
            if let DecodeError::Never(Undecodable { detail, .. }) = &mut error {
                detail.push_str("; if keys have another format, set `decode-key`");
            }
            error.beside(schema_id)
        };
        let key = resolver
            .open_payload(Side::Key, parts, awaited)
            .map_err(of_key)?;
        // To Connect, a null payload is a tombstone.
        let value = value.filter(|value| {
            value
                .payload()
                .is_some_and(|payload| payload.text() != "null")
        });
        let fields = key.as_ref().and_then(Document::payload);
        let topic = resolver.topic_of(parts).unwrap_or(resolver.source.as_str());
        let mut event = match value
            .as_ref()
            .and_then(|value| Some((value, value.payload()?)))
        {
            Some((value, payload)) if is_debezium => {
                let event = debezium::event(
                    payload,
                    (fields, parts.view().headers),
                    &mut resolver.null_columns,
                )
                .map_err(|why| value.is(&why))?;
                resolver.tables.remember(&event, fields, topic);
                event
            }
            Some((value, payload)) => flattened::event(value, payload, resolver)?,
            None if is_debezium => resolver.tables.tombstone(fields, topic),
            None => Change::Delete.into(),
        };
        let key = match (key, event.is_mongodb) {
            (Some(key), Some(true)) => Some(key.rewritten(mongodb::key)?),
            (Some(key), None) if is_debezium => Some(key.rewritten(mongodb::key).unwrap_or(key)),
            (key, _) => key,
        };
        let key_json = key.as_ref().map(Document::to_json).transpose();
        let key_json = key_json.map_err(|error| of_key(error.into()))?;
        let own = parts.view().headers.iter();
        let own = own.filter(|header| !(is_debezium && debezium::is_reserved(&header.name)));
        event.headers.extend(own.cloned());
        let key_text = key_json
            .as_ref()
            .and_then(|json| text(str::from_utf8(json).ok()?));
        Ok(Self {
            key: key_text
                .map(|text| text.into_owned().into())
                .or_else(|| key_json.as_ref().or(parts.bytes(Side::Key)).cloned()),
            key_json,
            may_be_mongodb: is_debezium && event.is_mongodb != Some(false),
            event,
            documents: value.into_iter().chain(key).collect(),
            schema_id,
        })
    }

    /// Whether the record ends as filtered, without a call.
    pub(super) fn select(
        &self,
        filter: Option<&Filter>,
        topic: &str,
        resolver: &SchemaResolver,
    ) -> Selection {
        let row = match &self.event.change {
            Change::None => return Selection::Excluded,
            Change::Row(row) | Change::Incomplete { row, .. } => Some(row),
            Change::Delete | Change::Truncate | Change::NoDocument => None,
        };
        let Some(filter) = filter else {
            return Selection::Kept;
        };
        let is_delete = matches!(self.event.change, Change::Delete);
        let value = match row {
            Some(row) => ValueView::Json(row),
            None if is_delete => ValueView::Tombstone,
            None => ValueView::Undecoded,
        };
        let view = RecordView {
            key: self.key.as_deref(),
            headers: &self.event.headers,
            value,
        };
        let record = TopicRecord { topic, view };
        let passes = if row.is_some() || is_delete {
            record.passes(filter, &|part| self.is_available(part))
        } else {
            // A condition on a column must not hide these.
            record.passes_undecoded_key(filter)
        };
        if passes != Some(false) {
            return Selection::Kept;
        }
        // With Avro, a row has every column of its schema that is available.
        let schema_without = |place: &Pointer| {
            let schema = SchemaName::Id(self.schema_id?);
            let name: &str = &place.steps().first()?.name;
            let columns = Object::parse(str::from_utf8(row?).ok()?)?;
            let is_unavailable = self.event.unavailable.iter().any(|column| column == name);
            (columns.get(name).is_none() && !is_unavailable).then_some(schema)
        };
        doubt::about_mismatch(filter, record, schema_without, resolver)
    }

    /// Whether the handler gets a row without some of its columns.
    pub(super) fn lacks_columns(&self) -> bool {
        matches!(self.event.change, Change::Row(_)) && !self.event.unavailable.is_empty()
    }

    fn is_available(&self, part: &RecordPart) -> bool {
        let RecordPart::Field(pointer) = part else {
            return true;
        };
        let column = pointer.steps().first().map(|step| &*step.name);
        !self
            .event
            .unavailable
            .iter()
            .any(|name| Some(name.as_str()) == column)
    }

    /// Extracts the ids, the version and the order key from the row and from `__source`.
    ///
    /// The old row of a delete only names its tenant. It has the ids and the version of the change
    /// before, so the delete would be dropped as a duplicate. Its order key comes from the record key.
    pub(super) fn decoded(&self, plan: Option<&mut FieldPlan>) -> Result<Decoded, Undecodable> {
        let row = self.row()?;
        let mut plan = plan.filter(|plan| !plan.is_empty());
        if let Some((plan, old_row)) = plan.as_mut().zip(self.event.old_row.as_ref()) {
            plan.find_tenant(old_row);
        }
        let in_key = plan.as_mut().and_then(|plan| {
            if row.is_some() {
                return None;
            }
            let key = self.key_json.as_ref()?;
            let found = plan.in_json(key).ok()?.order_key;
            if found.is_some() || !self.may_be_mongodb {
                return found;
            }
            plan.in_json(&mongodb::document_of(key)?).ok()?.order_key
        });
        let found = plan.and_then(|plan| {
            let Some(source) = &self.event.source else {
                return plan.in_json(row.or(self.event.added_fields.as_ref())?).ok();
            };
            let columns = row.and_then(|row| row.strip_prefix(b"{")).unwrap_or(b"}");
            let comma = if columns == b"}" { "" } else { "," };
            let start = format!("{{\"{}\":", cdc::SOURCE_FIELD);
            let fields = [start.as_bytes(), source, comma.as_bytes(), columns].concat();
            plan.in_json(&fields.into()).ok()
        });
        let found = found.unwrap_or_default();
        Ok(Decoded {
            schema_id: self.schema_id,
            order_key: found.order_key.or(in_key),
            completeness: self.completeness(),
            ..found
        })
    }

    /// Follows the header that routes see, so that the guard and the handler cannot disagree. A row
    /// with an ambiguous null may become partial with the next topology, so it supersedes nothing.
    fn completeness(&self) -> Completeness {
        let is_partial = self
            .event
            .headers
            .iter()
            .any(|header| header.name == cdc::PARTIAL);
        if is_partial || !self.event.ambiguous.is_empty() || self.row().is_err() {
            Completeness::Partial
        } else {
            Completeness::Complete
        }
    }

    /// The key and the headers, as `part` reads them.
    pub(super) fn view_for(&self, part: &RecordPart) -> RecordView<'_> {
        let is_field = matches!(part, RecordPart::KeyField(_));
        RecordView {
            key: if is_field { &self.key_json } else { &self.key }.as_deref(),
            headers: &self.event.headers,
            value: ValueView::Undecoded,
        }
    }

    /// Puts this form into a delivery. Returns the documents in which to find masked fields.
    pub(super) fn deliver(self, delivery: &mut Delivery) -> Result<Vec<Document>, Undecodable> {
        let row = self.row()?.cloned();
        let key = self.key_json;
        let envelope = Arc::make_mut(&mut delivery.envelope);
        envelope.key = self.key;
        envelope.foreign = self.event.headers;
        envelope.value.take_if(|_| row.is_none());
        delivery.json = row.map(|value| Arc::new(AsJson { key, value }));
        Ok(self.documents)
    }

    fn row(&self) -> Result<Option<&Bytes>, Undecodable> {
        let (reason, detail) = match &self.event.change {
            Change::Row(row) => return Ok(Some(row)),
            Change::Delete | Change::None => return Ok(None),
            Change::Incomplete { detail, .. } => (INCOMPLETE_ROW, detail.clone()),
            Change::NoDocument => (
                INCOMPLETE_ROW,
                "the MongoDB update has no full document; set the connector's `capture.mode` to \
                 `change_streams_update_full`, or close this case if the document was deleted since"
                    .to_owned(),
            ),
            Change::Truncate => (
                TRUNCATE,
                "the table was truncated; remove the older rows from the service and close this \
                 case, or exclude `cdc-op` `truncate` with `filter`"
                    .to_owned(),
            ),
        };
        Err(Undecodable {
            detail,
            reason,
            schema_id: self.schema_id,
        })
    }
}
