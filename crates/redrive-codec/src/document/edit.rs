//! Encodes the JSON that an operator has corrected with the schema of the original value.

use bytes::Bytes;
use serde_json::Value;

use super::{Document, DocumentFormat, SchemaResolver};
use crate::Codec;
use crate::avro::root_bytes;
use crate::frame::{RecordParts, SchemaName, Side};
use crate::plan::FieldPlan;
use crate::registry::Awaited;
use crate::schema::SchemaKind;
use redrive_core::record::Record;
use redrive_core::record::decoded::DecodeError;
use redrive_core::text::invisible::without_bom;

/// Encodes `edited` with the writer's schema of `original`, and gives it the same schema ID. Returns
/// `None` if the pipeline's format has no schema, or if `edited` is binary or encoded already.
/// Blocks for one registry attempt per missing schema.
///
/// # Errors
///
/// Fails if the schema is unavailable or the JSON does not fit it. The error never quotes a value.
pub fn encode_edit(
    codec: &mut Codec,
    original: &Record,
    edited: &Bytes,
) -> Result<Option<Bytes>, String> {
    let with = |value: &Bytes| Record {
        value: Some(value.clone()),
        ..original.clone()
    };
    let json = without_bom(edited);
    let is_text = json.trim_ascii().first().is_some_and(u8::is_ascii_graphic);
    let resolver = &mut codec.resolver;
    if !resolver.format(Side::Value).has_schema() || !is_text {
        return Ok(None);
    }
    // With the schema ID in a header, an encoded value can start with any byte.
    if open(resolver, &with(edited))
        .is_ok_and(|reopened| reopened.decoded(&mut FieldPlan::nothing()).is_ok())
    {
        return Ok(None);
    }
    let encoded = encode(resolver, original, json)?;
    // `unwrap` shows logical types in a form that their schema could take for other data.
    if resolver.unwrap.is_some() {
        let parse = |json: &[u8]| serde_json::from_slice::<Value>(json).ok();
        let shown = codec.render(&with(&encoded)).value;
        if shown.and_then(|shown| parse(&shown)) != parse(json) {
            return Err("with `unwrap`, the encoded value would not read back as this JSON".into());
        }
    }
    Ok(Some(encoded))
}

fn open(resolver: &mut SchemaResolver, record: &Record) -> Result<Document, String> {
    let mut awaited = Awaited::one_try();
    match resolver.open_wrapped(Side::Value, record.into(), &mut awaited) {
        Ok(document) => document.ok_or_else(|| "it has no value".to_owned()),
        Err(DecodeError::Never(undecodable)) => Err(undecodable.detail),
        Err(DecodeError::NotYet) => Err(awaited
            .hindrance()
            .unwrap_or_else(|| "the schema has only just been fetched; try again".to_owned())),
    }
}

fn encode(resolver: &mut SchemaResolver, original: &Record, json: &[u8]) -> Result<Bytes, String> {
    let unknown = |why: String| format!("the schema of the original is not known: {why}");
    let document = open(resolver, original).map_err(unknown)?;
    let bytes = original.value.clone().unwrap_or_default();
    let frame = RecordParts::from(original)
        .frame(Side::Value, &bytes, resolver.format(Side::Value))
        .map_err(unknown)?;
    let unfit = |why: String| format!("it does not fit schema `{}`: {why}", frame.schema);
    let kind = match &document.form {
        DocumentFormat::Framed(_, schema, _) => Some(&schema.kind),
        DocumentFormat::Json(..) | DocumentFormat::Connect(..) => None,
    };
    let body = match kind {
        Some(SchemaKind::Avro(schema)) => {
            let mut avro = Vec::new();
            let written = schema.write(json, &mut avro);
            written.map_err(|why| unfit(why.to_string()))?;
            match frame.schema {
                // Single-object encoding follows Avro's specification.
                SchemaName::Fingerprint(_) => avro,
                SchemaName::Id(_) | SchemaName::Guid(_) => {
                    root_bytes::from_avro(schema, &avro, resolver.root_bytes).to_vec()
                }
            }
        }
        Some(SchemaKind::Protobuf(schema)) => schema.write(&frame, json).map_err(unfit)?,
        Some(SchemaKind::Unusable(why)) => return Err(unknown(why.clone())),
        Some(SchemaKind::Json(_)) | None => json.to_vec(),
    };
    let prefix = bytes.strip_suffix(&*frame.body).unwrap_or_default();
    Ok([prefix, &body].concat().into())
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;
    use crate::schema::CompiledSchema;
    use redrive_core::record::position::Offset;
    use redrive_core::record::{Header, HeaderName};
    use redrive_core::time::Timestamp;
    use redrive_topology::environment::Process;
    use redrive_topology::model::{Topology, Unwrap};

    const ID: &[u8] = &[0, 0, 0, 0, 7];
    const AVRO: [&str; 3] = [
        "avro",
        "AVRO",
        r#"{"type":"record","name":"A","fields":[{"name":"id","type":"string"}]}"#,
    ];
    const PROTOBUF: [&str; 3] = [
        "protobuf",
        "PROTOBUF",
        "syntax = \"proto3\"; message A { int32 n = 1; } message B { string id = 2; }",
    ];
    const JSON: [&str; 3] = ["json-schema", "JSON", r#"{"required":["id"]}"#];

    /// A codec that knows this schema by the ID 7.
    fn codec([format, kind, schema]: [&str; 3]) -> Codec {
        let text = format!(
            "edition = 2\napp = 'a'\nkafka.bootstrap = 'k:1'\nschema-registry.urls = 'http://localhost:1'\n\
             [pipeline.p]\nsource = 's'\nstart = 'latest'\nhandler.passthrough = {{}}\n\
             retry.tiers = []\ndecode = '{format}'"
        );
        let topology =
            Topology::compile(&text, "f", &Process).unwrap_or_else(|errors| panic!("{errors}"));
        let mut codec = Codec::for_pipeline(&topology.pipelines[0], None).unwrap();
        let schema = Arc::new(CompiledSchema::parse(Some(7), kind, schema, &[]));
        let name = (Side::Value, SchemaName::Id(7), None);
        codec.resolver.seen.keep(name, schema);
        codec
    }

    fn record(value: &[&[u8]]) -> Record {
        Record {
            offset: Offset(0),
            timestamp: Timestamp::from_millis(0),
            key: None,
            value: Some(value.concat().into()),
            headers: Vec::new(),
            unnamed_headers: 0,
            decoded: None,
        }
    }

    #[test]
    fn json_is_encoded_with_the_schema_and_the_framing_of_the_original() {
        let edit = Bytes::from("\u{feff}{\"id\":\"b\"}");
        let cases: [(_, &[u8], &[u8], &[u8]); 3] = [
            (AVRO, b"", b"\x02a", b"\x02b"),
            (PROTOBUF, b"\x02\x02", b"\x12\x01a", b"\x12\x01b"),
            (JSON, b"", b"{}", br#"{"id":"b"}"#),
        ];
        for (schema, indexes, before, after) in cases {
            let mut codec = codec(schema);
            let original = record(&[ID, indexes, before]);
            let encoded = encode_edit(&mut codec, &original, &edit).unwrap().unwrap();
            assert_eq!(encoded, [ID, indexes, after].concat(), "{schema:?}");
            assert_eq!(encode_edit(&mut codec, &original, &encoded), Ok(None));

            let mut original = record(&[before]);
            original.headers.push(Header {
                name: HeaderName::new(Side::Value.header()),
                value: Some([ID, indexes].concat().into()),
            });
            let encoded = encode_edit(&mut codec, &original, &edit.slice(3..)).unwrap();
            assert_eq!(encoded.unwrap_or(edit.slice(3..)), after, "{schema:?}");
        }
    }

    #[test]
    fn json_that_cannot_be_encoded_is_an_error_without_its_values() {
        for (schema, original, edit, cause) in [
            (AVRO, ID, r#"{"id":["secret"]}"#, "`id` should be a string"),
            (AVRO, ID, r#"{"id":"secret","#, "line 1"),
            (AVRO, b"", r#"{"id":"secret"}"#, "original is not known"),
            (PROTOBUF, ID, r#"{"n":"secret"}"#, "JSON of a `A`"),
            (PROTOBUF, ID, r#"{"secret":1}"#, "JSON of a `A`"),
        ] {
            let original = record(&[original, &[0]]);
            let error = encode_edit(&mut codec(schema), &original, &edit.into()).unwrap_err();
            assert!(
                error.contains(cause) && !error.contains("secret"),
                "{error}"
            );
        }
    }

    #[test]
    fn a_decimal_that_unwrap_has_made_readable_is_not_taken_for_base64() {
        let schema = r#"{"type":"record","name":"A","fields":[{"name":"sum","type":{"type":"bytes",
            "connect.name":"org.apache.kafka.connect.data.Decimal","connect.parameters":{"scale":"0"}}}]}"#;
        let mut codec = codec(["avro", "AVRO", schema]);
        codec.resolver.unwrap = Some(Unwrap::Connect);
        let edit = r#"{"sum":"1250"}"#.into();
        let error = encode_edit(&mut codec, &record(&[ID, &[2, 1]]), &edit).unwrap_err();
        assert!(error.contains("would not read back"), "{error}");
    }
}
