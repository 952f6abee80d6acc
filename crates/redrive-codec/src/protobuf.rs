//! Decodes Protobuf messages with `.proto` schemas from a registry.

use std::collections::BTreeSet;
use std::io::{self, Write};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use prost_reflect::{
    DynamicMessage, FieldDescriptor, FileDescriptor, MapKey, MessageDescriptor, ReflectMessage,
    SerializeOptions, Value,
};
use serde_json::ser::Formatter;

use crate::avro::{LARGEST_JSON, zigzag};
use crate::frame::Frame;
use crate::plan::TypedField;
use redrive_core::record::pointer::{Pointer, Step};

mod compile;
mod known;
mod write;

/// A compiled file. The `json_name` of each field is its name in the `.proto` text.
#[derive(Debug)]
pub(super) struct ProtobufSchema {
    file: FileDescriptor,
    /// The full names of the entry messages that the parser generated for `map<K, V>` fields.
    generated_entries: BTreeSet<String>,
}

/// A decoded message.
pub(super) struct Message(DynamicMessage);

impl ProtobufSchema {
    /// Decodes a frame. The error never quotes its bytes.
    pub(super) fn read(&self, frame: &Frame) -> Result<Message, String> {
        let (kind, rest) = self
            .message(frame.in_header.as_ref().unwrap_or(&frame.body))
            .ok_or("invalid Protobuf: its message indexes match no message in its schema")?;
        let body = if frame.in_header.is_some() {
            frame.body.clone()
        } else {
            frame.body.slice_ref(rest)
        };
        let message = DynamicMessage::decode(kind.clone(), body);
        message
            .map(Message)
            .map_err(|error| format!("invalid Protobuf for `{}`: {error}", kind.full_name()))
    }

    /// Whether the frame's message type has no field at a pointer. It looks only into single messages
    /// of the schema's own types, because the JSON of others does not follow their fields.
    pub(super) fn lacks(&self, frame: &Frame, place: &Pointer) -> bool {
        let root = self.message(frame.in_header.as_ref().unwrap_or(&frame.body));
        let mut kind = root.map(|(kind, _)| kind);
        for step in place.steps() {
            let Some(message) = kind.filter(|message| message.package_name() != "google.protobuf")
            else {
                return false;
            };
            let Some(field) = message.get_field_by_json_name(&step.name) else {
                return true;
            };
            let is_single = !field.is_list() && !field.is_map();
            kind = if is_single {
                field.kind().as_message().cloned()
            } else {
                None
            };
        }
        false
    }

    /// The message type that the leading message indexes name, and the bytes after them.
    ///
    /// Confluent's serializers count the messages of the schema that they register, including map entries that are declared there.
    /// A registry may store another form of that schema, so the other two ways to count apply where the first names no message.
    fn message<'a>(&self, bytes: &'a [u8]) -> Option<(MessageDescriptor, &'a [u8])> {
        self.message_among(bytes, |message| {
            !self.generated_entries.contains(message.full_name())
        })
        .or_else(|| self.message_among(bytes, |_| true))
        .or_else(|| self.message_among(bytes, |message| !message.is_map_entry()))
    }

    /// Reads a count and that many indexes, each among the messages nested in the previous one. A count of 0 means the first message.
    fn message_among<'a>(
        &self,
        mut bytes: &'a [u8],
        is_counted: impl Fn(&MessageDescriptor) -> bool,
    ) -> Option<(MessageDescriptor, &'a [u8])> {
        let mut next = || usize::try_from(zigzag(&mut bytes)?).ok();
        let count = next()?;
        let outermost = self
            .file
            .messages()
            .nth(if count == 0 { 0 } else { next()? })?;
        let message = (1..count).try_fold(outermost, |outer, _| {
            outer.child_messages().filter(&is_counted).nth(next()?)
        })?;
        (!message.is_map_entry()).then_some((message, bytes))
    }
}

impl Message {
    /// Finds the field at a pointer, using the names in the `.proto` text.
    pub(super) fn find(&self, place: &Pointer) -> Option<TypedField> {
        let (first, rest) = place.steps().split_first()?;
        in_field(&self.0, first, rest)
    }

    /// Uses the proto3 JSON mapping (<https://protobuf.dev/programming-guides/json/>), with the
    /// original field names and with default values.
    pub(super) fn to_json(&self) -> Result<Vec<u8>, String> {
        let options = SerializeOptions::new().skip_default_fields(false);
        let mut json = serde_json::Serializer::with_formatter(Bounded(Vec::new()), Shallow(0));
        // The library's error may quote the message.
        self.0.serialize_with_options(&mut json, &options).map_err(|_| {
            "Protobuf that cannot be converted to JSON: it exceeds 16 MiB or 128 levels, has an `Any` of a type that its schema lacks, or has a time out of range"
        })?;
        Ok(json.into_inner().0)
    }
}

fn in_field(message: &DynamicMessage, step: &Step, rest: &[Step]) -> Option<TypedField> {
    let field = message.descriptor().get_field_by_json_name(&step.name)?;
    if field.supports_presence() && !message.has_field(&field) {
        return None;
    }
    in_value(&message.get_field(&field), &field, rest)
}

fn in_value(value: &Value, field: &FieldDescriptor, steps: &[Step]) -> Option<TypedField> {
    let Some((step, rest)) = steps.split_first() else {
        return Some(typed(value, field));
    };
    if let Some(message) = value.as_message() {
        return in_field(message, step, rest);
    }
    if let Some(entries) = value.as_map() {
        let of_values = field.kind().as_message()?.map_entry_value_field();
        return in_value(
            entries.get(&MapKey::String(step.name.to_string()))?,
            &of_values,
            rest,
        );
    }
    in_value(value.as_list()?.get(step.item?)?, field, rest)
}

fn typed(value: &Value, field: &FieldDescriptor) -> TypedField {
    let text = |text: &str| TypedField::Text(Bytes::copy_from_slice(text.as_bytes()));
    match value {
        Value::I32(number) => TypedField::whole(*number),
        Value::I64(number) => TypedField::whole(*number),
        Value::U32(number) => TypedField::whole(*number),
        Value::U64(number) => TypedField::whole(*number),
        Value::String(string) => text(string),
        Value::EnumNumber(number) => {
            let named = field
                .kind()
                .as_enum()
                .and_then(|all| all.get_value(*number));
            named.map_or(TypedField::whole(*number), |named| text(named.name()))
        }
        Value::Bytes(bytes) => text(&STANDARD.encode(bytes)),
        Value::Bool(_) => TypedField::Unfit("a boolean"),
        Value::F32(_) | Value::F64(_) => TypedField::Unfit("a floating-point number"),
        Value::List(_) => TypedField::Unfit("a list"),
        Value::Map(_) => TypedField::Unfit("a map"),
        Value::Message(message) => well_known(message).unwrap_or(TypedField::Unfit("a message")),
    }
}

/// Reads a timestamp, and unwraps wrapper types.
fn well_known(message: &DynamicMessage) -> Option<TypedField> {
    let kind = message.descriptor();
    match kind.full_name().strip_prefix("google.protobuf.")? {
        "Timestamp" => {
            let seconds = i128::from(message.get_field_by_name("seconds")?.as_i64()?);
            let nanos = i128::from(message.get_field_by_name("nanos")?.as_i32()?);
            Some(TypedField::Whole {
                digits: seconds * 1_000 + nanos.div_euclid(1_000_000),
                micros: Some(seconds * 1_000_000 + nanos.div_euclid(1_000)),
            })
        }
        name => {
            if !name.ends_with("Value") {
                return None;
            }
            let field = kind.get_field_by_name("value")?;
            Some(typed(&message.get_field(&field), &field))
        }
    }
}

/// Limits nesting to 128 objects. Each `Any` is decoded separately during serialization, which
/// bypasses the decoder's limit.
struct Shallow(u8);

impl Formatter for Shallow {
    fn begin_object<W: ?Sized + Write>(&mut self, to: &mut W) -> io::Result<()> {
        self.0 = self
            .0
            .checked_add(1)
            .filter(|depth| *depth <= 128)
            .ok_or(io::ErrorKind::InvalidData)?;
        to.write_all(b"{")
    }

    fn end_object<W: ?Sized + Write>(&mut self, to: &mut W) -> io::Result<()> {
        self.0 = self.0.saturating_sub(1);
        to.write_all(b"}")
    }
}

/// A buffer that enforces the JSON size limit.
struct Bounded(Vec<u8>);

impl Write for Bounded {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        if self.0.len().saturating_add(bytes.len()) > LARGEST_JSON {
            return Err(io::ErrorKind::FileTooLarge.into());
        }
        self.0.write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::frame::SchemaName;

    #[test]
    fn deeply_nested_any_is_not_converted_to_json() {
        let schema = ProtobufSchema::parse(
            r#"syntax = "proto3"; import "google/protobuf/any.proto"; message M { google.protobuf.Any a = 2; }"#,
            &[],
        );
        let json = |levels| {
            let within = |inner: Vec<u8>| {
                let mut field = vec![0x12];
                prost::encode_length_delimiter(inner.len(), &mut field).unwrap();
                [field, inner].concat()
            };
            let named = |name: &str, inner| {
                [
                    &[0x0a, u8::try_from(name.len()).unwrap()],
                    name.as_bytes(),
                    &within(inner),
                ]
                .concat()
            };
            let any = (0..levels).fold(named("type.googleapis.com/M", Vec::new()), |inner, _| {
                named("type.googleapis.com/google.protobuf.Any", inner)
            });
            let frame = Frame {
                schema: SchemaName::Id(1),
                body: within(any).into(),
                in_header: Some(Bytes::from_static(&[0])),
            };
            schema.as_ref().unwrap().read(&frame).unwrap().to_json()
        };
        assert!(json(3).is_ok());
        assert!(json(5_000).unwrap_err().contains("128 levels"));
    }
}
