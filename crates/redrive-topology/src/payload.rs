//! Parses a pipeline's payload settings: `decode`, `decode-key`, the handler's `body`, `encode` and
//! their schemas.

use serde_json::Value;

use crate::code::Code;
use crate::handler::HANDLER;
use crate::handler::http::is_body_part;
use crate::model::{Body, Format, OutputSchema, Payload, RootBytes};
use crate::parser::{ParseResult, Parser};
use crate::section::{Field, Section};
use crate::setting::{SwitchKey, WordKey, switch, word};
use crate::shape::{Shape, TableKeys, required};
use crate::value::{ResolvedString, or};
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
pub(crate) const BODIES: [(&str, Body); 2] = [("raw", Body::Raw), ("json", Body::Json)];

/// Parses all payload keys except `decode`, which is passed as `values`.
pub(super) fn read(
    parser: &Parser<'_>,
    pipeline: &Section<'_>,
    values: ParseResult<Format>,
    output: Option<&TopicName>,
    registry: HasRegistry,
) -> ParseResult<Payload> {
    let mut payload = formats(parser, pipeline, values, output, registry);
    let unwrap = unwrap::read(parser, pipeline, values, &mut payload);
    Ok(Payload {
        unwrap,
        null_means_unchanged: unwrap::null_means_unchanged(parser, pipeline, unwrap),
        skips_schema_validation: skips_validation(parser, pipeline, values, &payload),
        avro_root_bytes: root_bytes(parser, pipeline, values, &payload),
        avro_union_names: union_names(parser, pipeline, values),
        ..payload?
    })
}

/// Parses the formats and schemas, on which the other keys depend.
fn formats(
    parser: &Parser<'_>,
    pipeline: &Section<'_>,
    values: ParseResult<Format>,
    output: Option<&TopicName>,
    registry: HasRegistry,
) -> ParseResult<Payload> {
    let keys = DECODE_KEY.try_read(parser, pipeline);
    let given = pipeline.field("decode-schemas");
    let schemas = given.iter().flat_map(|field| field.one_or_more(parser));
    let schemas: Vec<_> = schemas
        .map(|field| Ok(schema(parser, &field, &field.resolved(parser)?)?.0))
        .collect();
    for (key, format) in [(DECODE.name(), values), (DECODE_KEY.name(), keys)] {
        let Some((field, format)) = pipeline.field(key).zip(format.ok()) else {
            continue;
        };
        if format.has_schema() && (format != Format::Avro || schemas.is_empty()) {
            need_registry(parser, &field, registry);
        }
    }
    if let (Some(field), Ok(values), Ok(keys)) = (&given, values, keys)
        && ![values, keys].contains(&Format::Avro)
    {
        without_effect(parser, field, "`decode = \"avro\"`");
    }
    let body = body(parser, pipeline, values);
    let encode = encode(parser, pipeline, output, registry);
    Ok(Payload {
        // An invalid format has been reported, and the other keys are still checked.
        decode: values.unwrap_or_default(),
        decode_key: keys?,
        schemas: schemas.into_iter().collect::<ParseResult<_>>()?,
        body,
        encode: encode?,
        ..Payload::default()
    })
}

/// Whether the pipeline has `schema-validation = false`.
fn skips_validation(
    parser: &Parser<'_>,
    pipeline: &Section<'_>,
    values: ParseResult<Format>,
    payload: &ParseResult<Payload>,
) -> bool {
    !SCHEMA_VALIDATION.read_with::<bool>(pipeline, |field| {
        if let (Ok(values), Ok(payload)) = (values, payload)
            && ![values, payload.decode_key].contains(&Format::JsonSchema)
        {
            without_effect(parser, &field, "`decode = \"json-schema\"`");
        }
        SCHEMA_VALIDATION.parse(parser, &field)
    })
}

/// Parses `avro-root-bytes`.
fn root_bytes(
    parser: &Parser<'_>,
    pipeline: &Section<'_>,
    values: ParseResult<Format>,
    payload: &ParseResult<Payload>,
) -> RootBytes {
    AVRO_ROOT_BYTES.read_with(pipeline, |field| {
        if let (Ok(values), Ok(payload @ Payload { encode: None, .. })) = (values, payload)
            && ![values, payload.decode_key].contains(&Format::Avro)
        {
            without_effect(parser, &field, "`decode = \"avro\"` or `encode = \"avro\"`");
        }
        AVRO_ROOT_BYTES.parse(parser, &field)
    })
}

/// Parses `avro-union-names`.
fn union_names(parser: &Parser<'_>, pipeline: &Section<'_>, values: ParseResult<Format>) -> bool {
    AVRO_UNION_NAMES.read_with::<bool>(pipeline, |field| {
        if values.is_ok_and(|values| values != Format::Avro) {
            without_effect(parser, &field, "`decode = \"avro\"`");
        }
        AVRO_UNION_NAMES.parse(parser, &field)
    })
}

fn body(parser: &Parser<'_>, pipeline: &Section<'_>, values: ParseResult<Format>) -> Body {
    let handler = pipeline.open_section(parser, "handler");
    let kind = handler
        .chosen()
        .into_iter()
        .find(|kind| HANDLER.contains(kind.name));
    let is_http = kind.as_ref().is_some_and(|kind| kind.name == "http");
    or(
        kind.and_then(|kind| handler.open_section(parser, kind.name).field(BODY.name())),
        BODY.default(),
        |field| {
            let body = if is_http && is_body_part(&field) {
                Body::Json
            } else {
                BODY.parse(parser, &field)?
            };
            if body == Body::Json && values == Ok(Format::Bytes) {
                let message = format!("`{}` asks for JSON, but values are not decoded", field.path);
                let hint = "set their format with `decode`";
                return Err(parser.report_with_hint(Code::NeedsDecode, &field.at, message, hint));
            }
            Ok(body)
        },
    )
}

fn encode(
    parser: &Parser<'_>,
    pipeline: &Section<'_>,
    output: Option<&TopicName>,
    registry: HasRegistry,
) -> ParseResult<Option<OutputSchema>> {
    let [which, subject, strategy] =
        ["encode-schema", "subject", SUBJECT_STRATEGY.name()].map(|key| pipeline.field(key));
    let encodes = ENCODE.try_read(parser, pipeline)?;
    let encode = if encodes {
        ENCODE.field(pipeline)
    } else {
        None
    };
    let Some(field) = encode else {
        for field in [which, subject, strategy].iter().flatten() {
            without_effect(parser, field, "`encode = \"avro\"`");
        }
        return Ok(None);
    };
    need_registry(parser, &field, registry);
    if pipeline.field("output").is_none() {
        without_effect(parser, &field, "an `output`");
    }
    let given = match &which {
        Some(field) if field.value.is_table() && !field.is_reference() => {
            for field in [subject, strategy].iter().flatten() {
                without_effect(
                    parser,
                    field,
                    "a schema that is found by its subject, not by its id",
                );
            }
            let id = field.section(parser, SCHEMA_ID)?.required(
                parser,
                "id",
                "encode-schema = { id = 7 }",
            )?;
            return Ok(Some(OutputSchema::Id(
                id.number(parser, &(0..=i32::MAX.unsigned_abs().into()))?,
            )));
        }
        Some(field) => {
            let resolved = field.resolved(parser)?;
            (!field.is_word("latest"))
                .then(|| schema(parser, field, &resolved))
                .transpose()?
        }
        None => None,
    };
    let record = given.as_ref().and_then(|(_, json)| full_name(json));
    let subject = subject_of(
        parser,
        (subject, strategy),
        output.map_or("", TopicName::as_str),
        record,
    )?;
    Ok(Some(match given {
        Some((text, _)) => OutputSchema::Given { subject, text },
        None => OutputSchema::Latest { subject },
    }))
}

/// Derives the subject name as Confluent's serializers do.
fn subject_of(
    parser: &Parser<'_>,
    (subject, strategy): (Option<Field<'_>>, Option<Field<'_>>),
    topic: &str,
    record: Option<String>,
) -> ParseResult<String> {
    if let Some(field) = subject {
        if let Some(strategy) = &strategy {
            without_effect(parser, strategy, "no `subject`");
        }
        let name = field.string(parser)?;
        if name.trim_matches('.').is_empty() {
            return Err(parser.report(
                Code::BadName,
                &field.at,
                format!("`{name}` is not a valid subject name"),
            ));
        }
        return Ok(name);
    }
    let Some(field) = strategy else {
        return Ok(format!("{topic}-value"));
    };
    match (SUBJECT_STRATEGY.parse(parser, &field)?, record) {
        (Strategy::Topic, _) => Ok(format!("{topic}-value")),
        (Strategy::Record, Some(record)) => Ok(record),
        (Strategy::TopicRecord, Some(record)) => Ok(format!("{topic}-{record}")),
        (Strategy::Record | Strategy::TopicRecord, None) => {
            let message = format!(
                "`{}` needs a record name, but no schema with a name is given",
                field.path
            );
            let hint = "add `encode-schema = { file = \"…\" }`, or name the `subject` instead";
            Err(parser.report_with_hint(Code::MissingKey, &field.at, message, hint))
        }
    }
}

/// Checks that an Avro schema is valid JSON. The codec validates the rest.
fn schema(
    parser: &Parser<'_>,
    field: &Field<'_>,
    resolved: &ResolvedString,
) -> ParseResult<(String, Value)> {
    let json = serde_json::from_str(&resolved.text).map_err(|error| {
        let message = format!("`{}` is not an Avro schema: {error}", field.path);
        parser.report_with_hint(
            Code::BadSchema,
            &resolved.at,
            message,
            "name its file: `{ file = \"order.avsc\" }`",
        )
    })?;
    Ok((resolved.text.clone(), json))
}

fn full_name(schema: &Value) -> Option<String> {
    let name = schema.get("name")?.as_str()?;
    let space = schema
        .get("namespace")
        .and_then(Value::as_str)
        .filter(|space| !space.is_empty() && !name.contains('.'));
    Some(space.map_or_else(|| name.to_owned(), |space| format!("{space}.{name}")))
}

fn need_registry(parser: &Parser<'_>, field: &Field<'_>, registry: HasRegistry) {
    if registry == HasRegistry::No {
        let message = format!("`{}` needs schemas, and there is no registry", field.path);
        let hint = "add a table `[schema-registry]` with its `urls`; Avro in single-object encoding is read by `decode-schemas`";
        parser.report_with_hint(Code::NeedsRegistry, &field.at, message, hint);
    }
}

pub(crate) fn without_effect(parser: &Parser<'_>, field: &Field<'_>, needs: &str) {
    let message = format!("`{}` has no effect here", field.path);
    parser.report_with_hint(
        Code::NoEffect,
        &field.key_at,
        message,
        format!("it requires {needs}"),
    );
}

pub(crate) const SCHEMA_ID: TableKeys = TableKeys {
    id: "schema-id",
    keys: &[required(
        "id",
        Shape::Integer,
        "The schema's id in the registry.",
    )],
};

pub(crate) const DECODE: WordKey<Format> = word(
    "decode",
    &FORMATS,
    "The [format](payloads.md) of source values. Retries and dead letters always keep the original bytes. Default: {default}.",
)
.with_default(Format::Bytes);

pub(crate) const DECODE_KEY: WordKey<Format> = word(
    "decode-key",
    &FORMATS,
    "The format of source keys. Default: {default}; with `unwrap`: as `decode`.",
)
.with_default(Format::Bytes);

pub(crate) const SCHEMA_VALIDATION: SwitchKey = switch(
    "schema-validation",
    r#"`false` reads `"json-schema"` keys and values without fetching their schemas or validating them. Default: {default}."#,
)
.with_default(true);

pub(crate) const AVRO_ROOT_BYTES: WordKey<RootBytes> = word(
    "avro-root-bytes",
    &[
        ("unambiguous", RootBytes::Unambiguous),
        ("raw", RootBytes::Raw),
        ("length-prefixed", RootBytes::LengthPrefixed),
    ],
    "Whether a length follows the schema id if an Avro schema is [just `bytes` or a decimal](payloads.md#avro-bytes-at-the-root). Default: {default}.",
)
.with_default(RootBytes::Unambiguous);

pub(crate) const AVRO_UNION_NAMES: SwitchKey = switch(
    "avro-union-names",
    "Whether the JSON of a value [names the record](payloads.md#unions-of-records) in an Avro union of several records. Default: {default}.",
)
.with_default(false);

pub(crate) const ENCODE: WordKey<bool> = word(
    "encode",
    &[("raw", false), ("avro", true)],
    r#"`"avro"` [converts the handler's JSON response to Avro](payloads.md#avro-for-the-output). Default: {default}."#,
)
.with_default(false);

pub(crate) const SUBJECT_STRATEGY: WordKey<Strategy> = word(
    "subject-strategy",
    &[
        ("topic", Strategy::Topic),
        ("record", Strategy::Record),
        ("topic-record", Strategy::TopicRecord),
    ],
    "The subject is `<output>-value`, `<record>` or `<output>-<record>`, where `<record>` is the full record name in `encode-schema`. Default: {default}.",
)
.with_default(Strategy::Topic);

pub(crate) const BODY: WordKey<Body> = word(
    "body",
    &BODIES,
    "Whether the handler receives the value's bytes or the [decoded value as JSON](payloads.md#json-for-the-handler). Default: {default}.",
)
.with_default(Body::Raw);
