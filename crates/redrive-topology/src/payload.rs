//! Parses a pipeline's payload settings: `decode`, `decode-key`, the handler's `body`, `encode` and
//! their schemas.

use serde_json::Value;

use crate::code::Code;
use crate::handler::{self, BODY, HANDLER, HTTP};
use crate::key::{Key, Setting, key, required, table};
use crate::kind::{Numbers, OneOrMore, OrWord, Parsed, SWITCH, Shaped, TEXT};
use crate::model::{Assumption, Body, Format, OutputSchema, Payload, RootBytes};
use crate::output::OUTPUT;
use crate::parser::ParseResult;
use crate::section::{Field, Section};
use crate::shape::{Shape, TableKeys};
use redrive_core::record::position::TopicName;

pub(crate) mod unwrap;

/// Whether the topology has a `[schema-registry]` table, even an invalid one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum HasRegistry {
    Yes,
    No,
}

/// The subject naming strategy of an output.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Strategy {
    Topic,
    Record,
    TopicRecord,
}

const FORMATS: [(&str, Format); Format::ALL.len()] = [
    (Format::Bytes.as_str(), Format::Bytes),
    (Format::Json.as_str(), Format::Json),
    (Format::Avro.as_str(), Format::Avro),
    (Format::JsonSchema.as_str(), Format::JsonSchema),
    (Format::Protobuf.as_str(), Format::Protobuf),
];

/// Parses all payload keys except `decode`, which is passed as `values`.
pub(super) fn read(
    pipeline: &Section<'_>,
    values: ParseResult<Format>,
    output: Option<&TopicName>,
    registry: HasRegistry,
) -> ParseResult<Payload> {
    let mut payload = formats(pipeline, values, output, registry);
    let unwrap = unwrap::read(pipeline, values, &mut payload);
    check_format_options(pipeline, values, payload.as_ref().ok());
    Ok(Payload {
        unwrap,
        null_means_unchanged: unwrap::null_means_unchanged(pipeline, unwrap),
        null_means_null: unwrap::null_means_null(pipeline, unwrap),
        assumptions: ASSUME.read(pipeline),
        skips_schema_validation: !SCHEMA_VALIDATION.read(pipeline),
        avro_root_bytes: AVRO_ROOT_BYTES.read(pipeline),
        avro_union_names: AVRO_UNION_NAMES.read(pipeline),
        ..payload?
    })
}

/// Reports the options of formats that the pipeline does not use.
fn check_format_options(
    pipeline: &Section<'_>,
    values: ParseResult<Format>,
    payload: Option<&Payload>,
) {
    let Ok(values) = values else { return };
    if values != Format::Avro {
        without_effect(AVRO_UNION_NAMES.field(pipeline), "`decode = \"avro\"`");
    }
    let Some(payload) = payload else { return };
    let formats = [values, payload.decode_key];
    if !formats.contains(&Format::JsonSchema) {
        let needs = "`decode = \"json-schema\"`";
        without_effect(SCHEMA_VALIDATION.field(pipeline), needs);
    }
    if !formats.contains(&Format::Avro) && payload.encode.is_none() {
        let needs = "`decode = \"avro\"` or `encode = \"avro\"`";
        without_effect(AVRO_ROOT_BYTES.field(pipeline), needs);
    }
}

/// Parses the formats and schemas, on which the other keys depend.
fn formats(
    pipeline: &Section<'_>,
    values: ParseResult<Format>,
    output: Option<&TopicName>,
    registry: HasRegistry,
) -> ParseResult<Payload> {
    let keys = DECODE_KEY.try_read(pipeline);
    let schemas = DECODE_SCHEMAS.try_read(pipeline);
    let has_no_schemas = schemas.as_ref().is_ok_and(Vec::is_empty);
    for (key, format) in [(DECODE, values), (DECODE_KEY, keys)] {
        if let (Some(field), Ok(format)) = (key.field(pipeline), format)
            && format.has_schema()
            && (format != Format::Avro || has_no_schemas)
        {
            need_registry(&field, registry);
        }
    }
    if let (Ok(values), Ok(keys)) = (values, keys)
        && ![values, keys].contains(&Format::Avro)
    {
        without_effect(DECODE_SCHEMAS.field(pipeline), "`decode = \"avro\"`");
    }
    let body = body(pipeline, values);
    let encode = encode(pipeline, output, registry);
    Ok(Payload {
        // An invalid format has been reported, and the other keys are still checked.
        decode: values.unwrap_or_default(),
        decode_key: keys?,
        schemas: schemas?.into_iter().map(|(text, _)| text).collect(),
        body,
        encode: encode?,
        ..Payload::default()
    })
}

fn body(pipeline: &Section<'_>, values: ParseResult<Format>) -> Body {
    let handlers = HANDLER.open(pipeline);
    let Some(kind) = handler::chosen(&handlers).into_iter().next() else {
        return BODY.default();
    };
    BODY.read_with(&handlers.open_section(kind.name), |field| {
        let body = if kind.name == HTTP.name() && field.is_plain_table() {
            Body::Json
        } else {
            BODY.parse(field)?
        };
        if body == Body::Json && values == Ok(Format::Bytes) {
            let message = format!("`{}` asks for JSON, but values are not decoded", field.path);
            let hint = "set their format with `decode`";
            return Err(field.report(Code::NeedsDecode, message, hint));
        }
        Ok(body)
    })
}

fn encode(
    pipeline: &Section<'_>,
    output: Option<&TopicName>,
    registry: HasRegistry,
) -> ParseResult<Option<OutputSchema>> {
    let subject_keys = [SUBJECT.field(pipeline), SUBJECT_STRATEGY.field(pipeline)];
    let which = ENCODE_SCHEMA.field(pipeline);
    let field = if ENCODE.try_read(pipeline)? {
        ENCODE.field(pipeline)
    } else {
        None
    };
    let Some(field) = field else {
        for field in subject_keys.into_iter().chain([which]) {
            without_effect(field, "`encode = \"avro\"`");
        }
        return Ok(None);
    };
    need_registry(&field, registry);
    if OUTPUT.field(pipeline).is_none() {
        without_effect(Some(field), "an `output`");
    }
    if let Some(field) = which.filter(Field::is_plain_table) {
        let needs = "a schema that is found by its subject, not by its id";
        for field in subject_keys {
            without_effect(field, needs);
        }
        let section = field.section(SCHEMA_ID_TABLE)?;
        let id = section.required(ID.name(), "encode-schema = { id = 7 }")?;
        return Ok(Some(OutputSchema::Id(ID.parse(&id)?)));
    }
    let given = ENCODE_SCHEMA.try_read(pipeline)?;
    let record = given.as_ref().and_then(|(_, json)| full_name(json));
    let subject = subject(pipeline, output.map_or("", TopicName::as_str), record)?;
    Ok(Some(match given {
        Some((text, _)) => OutputSchema::Given { subject, text },
        None => OutputSchema::Latest { subject },
    }))
}

/// Derives the subject name as Confluent's serializers do.
fn subject(pipeline: &Section<'_>, topic: &str, record: Option<String>) -> ParseResult<String> {
    if let Some(field) = SUBJECT.field(pipeline) {
        without_effect(SUBJECT_STRATEGY.field(pipeline), "no `subject`");
        let name = SUBJECT.parse(&field)?;
        if name.trim_matches('.').is_empty() {
            let message = format!("`{name}` is not a valid subject name");
            return Err(field.parser.report(Code::BadName, &field.at, message));
        }
        return Ok(name);
    }
    let subject = |field: &Field<'_>| match (SUBJECT_STRATEGY.parse(field)?, &record) {
        (Strategy::Topic, _) => Ok(format!("{topic}-value")),
        (Strategy::Record, Some(record)) => Ok(record.clone()),
        (Strategy::TopicRecord, Some(record)) => Ok(format!("{topic}-{record}")),
        (Strategy::Record | Strategy::TopicRecord, None) => {
            let message = format!(
                "`{}` needs a record name, but no schema with a name is given",
                field.path
            );
            let hint = "add `encode-schema = { file = \"…\" }`, or name the `subject` instead";
            Err(field.report(Code::MissingKey, message, hint))
        }
    };
    SUBJECT_STRATEGY.try_read_with(pipeline, subject)
}

/// Checks that an Avro schema is valid JSON. The codec validates the rest.
fn schema(field: &Field<'_>) -> ParseResult<(String, Value)> {
    let text = field.string()?;
    let json = serde_json::from_str(&text).map_err(|error| {
        let message = format!("`{}` is not an Avro schema: {error}", field.path);
        let hint = "name its file: `{ file = \"order.avsc\" }`";
        field.report(Code::BadSchema, message, hint)
    })?;
    Ok((text, json))
}

fn full_name(schema: &Value) -> Option<String> {
    let name = schema.get("name")?.as_str()?;
    let space = schema
        .get("namespace")
        .and_then(Value::as_str)
        .filter(|space| !space.is_empty() && !name.contains('.'));
    Some(space.map_or_else(|| name.to_owned(), |space| format!("{space}.{name}")))
}

fn need_registry(field: &Field<'_>, registry: HasRegistry) {
    if registry == HasRegistry::No {
        let message = format!("`{}` needs schemas, and there is no registry", field.path);
        let hint = "add a table `[schema-registry]` with its `urls`; Avro in single-object encoding is read by `decode-schemas`";
        field.report(Code::NeedsRegistry, message, hint);
    }
}

/// Reports a key that the file has, although it `needs` something else.
fn without_effect(field: Option<Field<'_>>, needs: &str) {
    if let Some(field) = field {
        let message = format!("`{}` has no effect here", field.path);
        field.report_key(Code::NoEffect, message, format!("it requires {needs}"));
    }
}

pub(crate) const DECODE: Setting<Format> = key(
    "decode",
    &FORMATS,
    "The [format](payloads.md) of source values. Retries and dead letters always keep the original bytes. Default: {default}.",
)
.with_default("bytes");

pub(crate) const DECODE_KEY: Setting<Format> = key(
    "decode-key",
    &FORMATS,
    "The format of source keys. Default: {default}; with `unwrap`: as `decode`.",
)
.with_default("bytes");

pub(crate) const DECODE_SCHEMAS: Setting<Vec<(String, Value)>> = key(
    "decode-schemas",
    &OneOrMore(Parsed(Shape::Text, schema)),
    r#"Avro schemas for single-object encoding: `[{ file = "order.avsc" }]`. Each may use the types of earlier ones. Default: {default}."#,
)
.with_default("[]");

pub(crate) const SCHEMA_VALIDATION: Setting<bool> = key(
    "schema-validation",
    &SWITCH,
    r#"`false` reads `"json-schema"` keys and values without fetching their schemas or validating them. Default: {default}."#,
)
.with_default("true");

pub(crate) const AVRO_ROOT_BYTES: Setting<RootBytes> = key(
    "avro-root-bytes",
    &[
        ("unambiguous", RootBytes::Unambiguous),
        ("raw", RootBytes::Raw),
        ("length-prefixed", RootBytes::LengthPrefixed),
    ],
    "Whether a length follows the schema id if an Avro schema is [just `bytes` or a decimal](payloads.md#avro-bytes-at-the-root). Default: {default}.",
)
.with_default("unambiguous");

pub(crate) const AVRO_UNION_NAMES: Key<bool> = key(
    "avro-union-names",
    &SWITCH,
    "Whether the JSON of a value [names the record](payloads.md#unions-of-records) in an Avro union of several records. Without this key it does not, and a record that looks like another one of its union waits.",
);

const fn word(assumption: Assumption) -> (&'static str, Assumption) {
    (assumption.as_str(), assumption)
}

const ASSUMPTIONS: [(&str, Assumption); Assumption::ALL.len()] = [
    word(Assumption::MissingFieldIsNoMatch),
    word(Assumption::OtherNotationIsNoMatch),
    word(Assumption::SmallDueTimeIsPast),
    word(Assumption::ZeroIsAnId),
    word(Assumption::HandlerDecrypts),
    word(Assumption::HandlerReadsDeletedFlag),
    word(Assumption::UrlsIdentifyRows),
    word(Assumption::PartialRowsAreIndependent),
];

pub(crate) const ASSUME: Setting<Vec<Assumption>> = key(
    "assume",
    &OneOrMore(ASSUMPTIONS),
    "What is meant by [ambiguous records](ambiguous-records.md), which otherwise wait. Default: {default}.",
)
.with_default("[]");

pub(crate) const ENCODE: Setting<bool> = key(
    "encode",
    &[("raw", false), ("avro", true)],
    r#"`"avro"` [converts the handler's JSON response to Avro](payloads.md#avro-for-the-output). Default: {default}."#,
)
.with_default("raw");

const SCHEMA_SHAPE: Shape = Shape::AnyOf(&[
    Shape::Words(&["latest"]),
    Shape::Table(&SCHEMA_ID_TABLE),
    Shape::Text,
]);

pub(crate) const ENCODE_SCHEMA: Setting<Option<(String, Value)>> = key(
    "encode-schema",
    &Shaped(OrWord(Parsed(Shape::Text, schema), "latest"), SCHEMA_SHAPE),
    "The registered schema to encode with: the subject's latest version, a schema id, or the text of an Avro schema. Default: {default}.",
)
.with_default("latest");

pub(crate) const SUBJECT: Key<String> = key(
    "subject",
    &TEXT,
    "The registry subject of that schema. Default: from `subject-strategy`.",
);

pub(crate) const SUBJECT_STRATEGY: Setting<Strategy> = key(
    "subject-strategy",
    &[
        ("topic", Strategy::Topic),
        ("record", Strategy::Record),
        ("topic-record", Strategy::TopicRecord),
    ],
    "The subject is `<output>-value`, `<record>` or `<output>-<record>`, where `<record>` is the full record name in `encode-schema`. Default: {default}.",
)
.with_default("topic");

table!(
    const SCHEMA_ID_TABLE: TableKeys = TableKeys::new("schema-id");

    const ID: Key<u32> = required(
        "id",
        &Numbers(0..=i32::MAX.unsigned_abs()),
        "The schema's id in the registry.",
    );
);
