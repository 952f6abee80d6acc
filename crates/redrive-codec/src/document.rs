//! Pairs a key or value with its schema.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;

use crate::avro::{self, UnionNames, root_bytes};
use crate::cache::Cache;
use crate::connect::{EmbeddedSchemas, Payload};
use crate::frame::{Frame, RecordParts, SchemaName, Side};
use crate::plan::FieldPlan;
use crate::registry::{Awaited, Registry, SchemaStatus, Subject, encryption};
use crate::schema::{CompiledSchema, SchemaKind};
use crate::unwrap::{DeletedFlag, KnownTables, NullColumns, mongodb, outbox};
use redrive_core::failure::unsettled::Unsettled;
use redrive_core::record::class::Reason;
use redrive_core::record::decoded::{DecodeError, Decoded, Undecodable};
use redrive_core::record::pointer::Pointer;
use redrive_core::record::position::TopicName;
use redrive_core::redact::DecodedParts;
use redrive_core::text::invisible::without_bom;
use redrive_core::worker::data_warning::Name;
use redrive_topology::model::{Assumption, Format, Pipeline, RootBytes, Unwrap};

pub(crate) mod edit;

/// Resolves the schemas of a pipeline's keys and values. Recently used schemas need no lock.
#[derive(Clone, Debug)]
pub(super) struct SchemaResolver {
    keys: Format,
    values: Format,
    given: BTreeMap<u64, Arc<CompiledSchema>>,
    /// With `sources`, also by subject: an id can mean another schema in each topic's context.
    seen: Cache<(Side, SchemaName, Option<Subject>)>,
    /// Whether `json-schema` documents are validated. If not, their schemas are not fetched.
    pub(super) validates_json: bool,
    pub(super) root_bytes: RootBytes,
    /// Applies to values only.
    pub(super) union_names: UnionNames,
    pub(super) unwrap: Option<Unwrap>,
    pub(super) deleted_flag: DeletedFlag,
    pub(super) tables: KnownTables,
    pub(super) null_columns: NullColumns,
    pub(super) assumptions: Vec<Assumption>,
    /// Whether any schema so far has had an encryption rule.
    has_seen_encryption: bool,
    pub(super) source: TopicName,
    pub(super) has_sources: bool,
    embedded: EmbeddedSchemas,
    registry: Option<Registry>,
}

/// A key or value that is ready to decode.
#[derive(Clone, Debug)]
pub(super) struct Document {
    side: Side,
    form: DocumentFormat,
}

#[derive(Clone, Debug)]
enum DocumentFormat {
    /// With the schema id of its frame, if it had one.
    Json(Bytes, Option<u32>),
    Framed(Frame, Arc<CompiledSchema>, UnionNames),
    /// With `unwrap`: the payload of either of the others, and its schema id.
    Connect(Payload, Option<u32>),
}

/// A record's key and value as JSON, for display. `None` if there is no schema and no `unwrap`.
#[derive(Clone, Debug, Default)]
pub struct Rendered {
    pub key: Option<Bytes>,
    pub value: Option<Bytes>,
    /// Why a key or value that should have a schema could not be rendered.
    pub why_not: Option<String>,
}

impl<'a> From<&'a Rendered> for DecodedParts<'a> {
    fn from(rendered: &'a Rendered) -> Self {
        Self {
            key: rendered.key.as_deref(),
            value: rendered.value.as_deref(),
            has_failed: rendered.why_not.is_some(),
        }
    }
}

impl SchemaResolver {
    /// Fails with the index of an invalid schema in `decode-schemas`.
    pub(super) fn new(
        pipeline: &Pipeline,
        registry: Option<&Registry>,
    ) -> Result<Self, (usize, avro::BadSchema)> {
        let payload = &pipeline.payload;
        let mut given = BTreeMap::new();
        let mut before = Vec::new();
        for text in &payload.schemas {
            let schema = avro::Schema::parse(text, &before).map_err(|bad| (before.len(), bad))?;
            let fingerprint = schema.fingerprint();
            let compiled = CompiledSchema::new(None, text.len(), SchemaKind::Avro(schema));
            given.insert(fingerprint, Arc::new(compiled));
            before.push(text.as_str());
        }
        let registry = if payload.uses_schemas() {
            registry.cloned()
        } else {
            None
        };
        Ok(Self {
            keys: payload.decode_key,
            values: payload.decode,
            given,
            seen: Cache::default(),
            validates_json: !payload.skips_schema_validation,
            root_bytes: payload.avro_root_bytes,
            union_names: if payload.avro_union_names == Some(true) {
                UnionNames::Written
            } else {
                UnionNames::Omitted
            },
            unwrap: payload.unwrap,
            deleted_flag: DeletedFlag::of(pipeline),
            tables: KnownTables::default(),
            null_columns: NullColumns::new(payload),
            assumptions: payload.assumptions.clone(),
            has_seen_encryption: false,
            source: pipeline.source.clone(),
            has_sources: pipeline.policy.sources.is_some(),
            embedded: EmbeddedSchemas::default(),
            registry,
        })
    }

    pub(super) const fn registry(&self) -> Option<&Registry> {
        self.registry.as_ref()
    }

    /// The record's own topic, if the pipeline has `sources`.
    pub(super) fn topic_of<'a>(&self, parts: RecordParts<'a>) -> Option<&'a str> {
        self.has_sources.then(|| parts.origin_topic())?
    }

    pub(super) fn reads(&self, side: Side) -> bool {
        self.format(side) != Format::Bytes
    }

    pub(super) const fn format(&self, side: Side) -> Format {
        match side {
            Side::Key => self.keys,
            Side::Value => self.values,
        }
    }

    /// Whether the JSON form can differ from the bytes.
    pub(super) fn renders(&self, side: Side) -> bool {
        self.format(side).has_schema() || self.unwrap.is_some() && self.reads(side)
    }

    /// Returns `None` for a null and for the `bytes` format. With `unwrap`, removes Connect's envelope,
    /// and expands the JSON that Debezium writes into strings, so that masks see what a handler sees.
    pub(super) fn open(
        &mut self,
        side: Side,
        parts: RecordParts<'_>,
        awaited: &mut Awaited,
    ) -> Result<Option<Document>, DecodeError> {
        let Some(document) = self.open_payload(side, parts, awaited)? else {
            return Ok(None);
        };
        Ok(Some(match (self.unwrap, side) {
            (Some(Unwrap::Connect), Side::Value) => document.rewritten(outbox::message)?,
            (Some(Unwrap::Debezium), Side::Value) => document.rewritten(mongodb::event)?,
            // A key does not name its connector, so it may only resemble one of MongoDB.
            (Some(Unwrap::Debezium), Side::Key) => {
                document.rewritten(mongodb::key).unwrap_or(document)
            }
            _ => document,
        }))
    }

    pub(super) fn assumes(&self, assumption: Assumption) -> bool {
        self.assumptions.contains(&assumption)
    }

    /// Why a record whose schemas have been looked up must wait, if one has an encryption rule.
    pub(super) fn encrypted(&mut self, parts: RecordParts<'_>) -> Option<Unsettled> {
        if !self.has_seen_encryption || self.assumes(Assumption::HandlerDecrypts) {
            return None;
        }
        [Side::Value, Side::Key].into_iter().find_map(|side| {
            let (frame, schema) = self.framed(side, parts)?;
            let rule = schema.encryption_rule.as_deref()?;
            Some(encryption::of_input(side, frame.schema, rule))
        })
    }

    /// Why a value must wait, if its JSON does not show which record of an Avro union it has.
    pub(super) fn look_alike(&mut self, parts: RecordParts<'_>) -> Option<Unsettled> {
        let (frame, schema) = self.framed(Side::Value, parts)?;
        let SchemaKind::Avro(avro) = &schema.kind else {
            return None;
        };
        let [first, second] = avro::look_alikes(avro, &frame.body)?.map(Name);
        Some(Unsettled::new(
            &format!(
                "the Avro records `{first}` and `{second}` of a union have the same fields, so the \
                 handler cannot tell them apart in JSON"
            ),
            "add `avro-union-names = true` to send the name as `@type`, or \
             `avro-union-names = false` if the handler does not need it",
        ))
    }

    /// `None` unless that side has a schema that is available.
    fn framed(
        &mut self,
        side: Side,
        parts: RecordParts<'_>,
    ) -> Option<(Frame, Arc<CompiledSchema>)> {
        let opened = self.open_wrapped(side, parts, &mut Awaited::default());
        match opened.ok()??.form {
            DocumentFormat::Framed(frame, schema, _) => Some((frame, schema)),
            DocumentFormat::Json(..) | DocumentFormat::Connect(..) => None,
        }
    }

    /// [`Self::open`] without expanding strings.
    pub(super) fn open_payload(
        &mut self,
        side: Side,
        parts: RecordParts<'_>,
        awaited: &mut Awaited,
    ) -> Result<Option<Document>, DecodeError> {
        let document = match self.open_wrapped(side, parts, awaited)? {
            Some(document) if self.unwrap.is_some() => document,
            other => return Ok(other),
        };
        let json = document.to_json()?;
        let payload = if let DocumentFormat::Framed(_, schema, _) = &document.form
            && let SchemaKind::Avro(schema) = &schema.kind
        {
            let types = Arc::clone(&schema.connect);
            Payload { json, types }
        } else {
            self.embedded
                .split(&json)
                .map_err(|why| document.is(&why))?
        };
        let form = DocumentFormat::Connect(payload, document.schema_id());
        Ok(Some(Document { side, form }))
    }

    fn open_wrapped(
        &mut self,
        side: Side,
        parts: RecordParts<'_>,
        awaited: &mut Awaited,
    ) -> Result<Option<Document>, DecodeError> {
        let format = self.format(side);
        if !self.reads(side) {
            return Ok(None);
        }
        let Some(bytes) = parts.bytes(side) else {
            return Ok(None);
        };
        let opened = |form| Ok(Some(Document { side, form }));
        if format == Format::Json {
            return opened(DocumentFormat::Json(
                bytes.slice_ref(without_bom(bytes)),
                None,
            ));
        }
        let mut frame = parts
            .frame(side, bytes, format)
            .map_err(|why| undecodable(side, None, Reason::DecodeFailed, &why))?;
        let name = frame.schema;
        if format == Format::JsonSchema {
            frame.body = frame.body.slice_ref(without_bom(&frame.body));
        }
        if format == Format::JsonSchema && !self.validates_json {
            return opened(DocumentFormat::Json(frame.body, name.id()));
        }
        let never = |reason, why: &str| {
            undecodable(
                side,
                name.id(),
                reason,
                &format!("names schema `{name}`, which {why}"),
            )
        };
        let schema = match self.schema(side, name, parts, awaited) {
            SchemaStatus::Known(schema) => schema,
            SchemaStatus::Unknown(why) => return Err(never(Reason::UnknownSchema, why).into()),
            SchemaStatus::NotYet => return Err(DecodeError::NotYet),
        };
        if let Some(why) = schema.flaw(format) {
            return Err(never(Reason::DecodeFailed, &why).into());
        }
        // Single-object encoding follows Avro's specification.
        if let (SchemaKind::Avro(avro), SchemaName::Id(_) | SchemaName::Guid(_)) =
            (&schema.kind, name)
        {
            frame.body =
                root_bytes::to_avro(avro, frame.body, self.root_bytes).map_err(|what| {
                    undecodable(side, name.id(), Reason::DecodeFailed, &format!("is {what}"))
                })?;
        }
        let names = match side {
            Side::Key => UnionNames::Omitted,
            Side::Value => self.union_names,
        };
        opened(DocumentFormat::Framed(frame, schema, names))
    }

    fn schema(
        &mut self,
        side: Side,
        name: SchemaName,
        parts: RecordParts<'_>,
        awaited: &mut Awaited,
    ) -> SchemaStatus {
        if let SchemaName::Fingerprint(print) = name {
            return self.given.get(&print).cloned().map_or(
                SchemaStatus::Unknown("is not in `decode-schemas`"),
                SchemaStatus::Known,
            );
        }
        let subject_of = |topic: &str| {
            Subject::from(match side {
                Side::Key => [topic, "-key"].concat(),
                Side::Value => [topic, "-value"].concat(),
            })
        };
        let own = self.topic_of(parts).map(subject_of);
        if let Some(schema) = self.seen.find((side, name, own.clone())) {
            return SchemaStatus::Known(schema);
        }
        let Some(registry) = &self.registry else {
            return SchemaStatus::Unknown("requires a `schema-registry`");
        };
        let subject = own
            .clone()
            .unwrap_or_else(|| subject_of(self.source.as_str()));
        let answer = registry.schema(name, &subject, awaited);
        if let SchemaStatus::Known(schema) = &answer {
            self.has_seen_encryption |= schema.encryption_rule.is_some();
            self.seen.keep((side, name, own), Arc::clone(schema));
        }
        answer
    }
}

impl Document {
    /// Validates the whole document and extracts the plan's fields.
    pub(super) fn decoded(&self, plan: &mut FieldPlan) -> Result<Decoded, Undecodable> {
        let mut in_json = |body: &Bytes| plan.in_json(body).map_err(|not| not.to_string());
        let decoded = match &self.form {
            DocumentFormat::Json(body, _) => in_json(body),
            DocumentFormat::Connect(payload, _) => {
                payload.readable().and_then(|json| in_json(&json))
            }
            DocumentFormat::Framed(frame @ Frame { body, .. }, schema, _) => match &schema.kind {
                SchemaKind::Json(schema) => {
                    in_json(body).and_then(|decoded| schema.check(body).map(|()| decoded))
                }
                SchemaKind::Avro(schema) => {
                    let outline = schema.outline(body).map_err(|not| not.to_string());
                    outline.map(|outline| plan.in_typed(|place| schema.find(body, &outline, place)))
                }
                SchemaKind::Protobuf(schema) => schema
                    .read(frame)
                    .map(|message| plan.in_typed(|place| message.find(place))),
                SchemaKind::Unusable(why) => Err(why.clone()),
            },
        };
        decoded
            .map(|decoded| Decoded {
                schema_id: self.schema_id(),
                ..decoded
            })
            .map_err(|why| self.is(&why))
    }

    /// Converts to JSON. A JSON document only loses its byte order mark, and is not validated again.
    pub(super) fn to_json(&self) -> Result<Bytes, Undecodable> {
        let json = match &self.form {
            DocumentFormat::Json(body, _) => Ok(body.clone()),
            DocumentFormat::Connect(payload, _) => payload.readable(),
            DocumentFormat::Framed(frame @ Frame { body, .. }, schema, names) => match &schema.kind
            {
                SchemaKind::Json(_) => Ok(body.clone()),
                SchemaKind::Avro(schema) => schema
                    .to_json_with(body, *names)
                    .map(Bytes::from)
                    .map_err(|not| not.to_string()),
                SchemaKind::Protobuf(schema) => schema
                    .read(frame)
                    .and_then(|message| message.to_json())
                    .map(Bytes::from),
                SchemaKind::Unusable(why) => Err(why.clone()),
            },
        };
        json.map_err(|why| self.is(&why))
    }

    /// The name of this document's Avro or Protobuf schema, if that has no field at the pointer.
    pub(super) fn schema_without(&self, place: &Pointer) -> Option<SchemaName> {
        let DocumentFormat::Framed(frame, schema, names) = &self.form else {
            return None;
        };
        let lacks = match &schema.kind {
            SchemaKind::Avro(schema) => schema.lacks(place, *names),
            SchemaKind::Protobuf(schema) => schema.lacks(frame, place),
            SchemaKind::Json(_) | SchemaKind::Unusable(_) => false,
        };
        lacks.then_some(frame.schema)
    }

    /// This document with the payload that `rewrite` returns, if it returns one.
    pub(super) fn rewritten(
        &self,
        rewrite: fn(&Payload) -> Result<Option<Payload>, String>,
    ) -> Result<Self, Undecodable> {
        let payload = self.payload().map_or(Ok(None), rewrite);
        Ok(match payload.map_err(|why| self.is(&why))? {
            Some(payload) => Self {
                side: self.side,
                form: DocumentFormat::Connect(payload, self.schema_id()),
            },
            None => self.clone(),
        })
    }

    /// `None` without `unwrap`.
    pub(super) const fn payload(&self) -> Option<&Payload> {
        match &self.form {
            DocumentFormat::Connect(payload, _) => Some(payload),
            DocumentFormat::Json(..) | DocumentFormat::Framed(..) => None,
        }
    }

    pub(super) const fn schema_id(&self) -> Option<u32> {
        match &self.form {
            DocumentFormat::Json(_, id) | DocumentFormat::Connect(_, id) => *id,
            DocumentFormat::Framed(frame, ..) => frame.schema.id(),
        }
    }

    pub(super) fn is(&self, what: &str) -> Undecodable {
        undecodable(
            self.side,
            self.schema_id(),
            Reason::DecodeFailed,
            &format!("is {what}"),
        )
    }
}

fn undecodable(side: Side, schema_id: Option<u32>, reason: Reason, what: &str) -> Undecodable {
    Undecodable {
        detail: format!("{side} {what}"),
        reason,
        schema_id,
    }
}
