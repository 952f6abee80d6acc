//! Reads the schema ID of a key or value from its prefix or from a header.
//!
//! <https://docs.confluent.io/platform/current/schema-registry/fundamentals/serdes-develop/index.html#wire-format>,
//! <https://avro.apache.org/docs/1.12.0/specification/#single-object-encoding>.

use std::fmt;

use bytes::Bytes;

use redrive_core::record::envelope::Envelope;
use redrive_core::record::filter::{RecordView, ValueView};
use redrive_core::record::headers::input;
use redrive_core::record::{Header, Record};
use redrive_topology::model::Format;

/// Precedes a schema ID.
pub(super) const MAGIC: u8 = 0;
/// Precedes a GUID.
const MAGIC_OF_GUID: u8 = 1;
/// Precedes a fingerprint.
const SINGLE_OBJECT: [u8; 2] = [0xc3, 0x01];

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) enum Side {
    Key,
    Value,
}

impl Side {
    /// The header in which Confluent's serializers may put the schema ID.
    pub(super) const fn header(self) -> &'static str {
        match self {
            Self::Key => "__key_schema_id",
            Self::Value => "__value_schema_id",
        }
    }
}

impl fmt::Display for Side {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(if *self == Self::Key {
            "the key"
        } else {
            "the value"
        })
    }
}

/// The parts of a record that a codec reads.
#[derive(Clone, Copy, Debug)]
pub(super) struct RecordParts<'a> {
    key: Option<&'a Bytes>,
    value: Option<&'a Bytes>,
    headers: &'a [Header],
    /// An envelope no longer has it in its headers.
    origin_topic: Option<&'a str>,
}

impl<'a> RecordParts<'a> {
    /// Meaningless for a source record of a pipeline without `sources`, whose producer can set it.
    pub(super) fn origin_topic(self) -> Option<&'a str> {
        self.origin_topic.or_else(|| input::topic_in(self.headers))
    }

    /// What a filter sees before the value is decoded.
    pub(super) fn view(self) -> RecordView<'a> {
        RecordView {
            key: self.key.map(|key| key.as_ref()),
            headers: self.headers,
            value: self
                .value
                .map_or(ValueView::Tombstone, |_| ValueView::Undecoded),
        }
    }
}

impl<'a> From<&'a Record> for RecordParts<'a> {
    fn from(record: &'a Record) -> Self {
        Self {
            key: record.key.as_ref(),
            value: record.value.as_ref(),
            headers: &record.headers,
            origin_topic: None,
        }
    }
}

impl<'a> From<&'a Envelope> for RecordParts<'a> {
    fn from(envelope: &'a Envelope) -> Self {
        Self {
            key: envelope.key.as_ref(),
            value: envelope.value.as_ref(),
            headers: &envelope.foreign,
            origin_topic: Some(envelope.origin.topic.as_str()),
        }
    }
}

/// Identifies a schema.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) enum SchemaName {
    Id(u32),
    Guid(u128),
    /// CRC-64-AVRO of its canonical form.
    Fingerprint(u64),
}

impl SchemaName {
    pub(super) const fn id(self) -> Option<u32> {
        if let Self::Id(id) = self {
            Some(id)
        } else {
            None
        }
    }
}

/// Uses the registry's notation.
impl fmt::Display for SchemaName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Id(id) => id.fmt(f),
            Self::Guid(guid) => Uuid(*guid).fmt(f),
            Self::Fingerprint(print) => write!(f, "{print:#018x}"),
        }
    }
}

/// Displays in the format of RFC 9562.
pub(super) struct Uuid(pub(super) u128);

impl fmt::Display for Uuid {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let [a, b, c, d, e] = [(96, 32), (80, 16), (64, 16), (48, 16), (0, 48)]
            .map(|(from, bits)| (self.0 >> from) & ((1 << bits) - 1));
        write!(f, "{a:08x}-{b:04x}-{c:04x}-{d:04x}-{e:012x}")
    }
}

/// A key or value, split into schema ID and body.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Frame {
    pub(super) schema: SchemaName,
    pub(super) body: Bytes,
    /// The rest of the header, if the schema ID is in one. Protobuf's message indexes are then here
    /// instead of in the body.
    pub(super) in_header: Option<Bytes>,
}

impl<'a> RecordParts<'a> {
    pub(super) const fn of_key(key: &'a Bytes, headers: &'a [Header]) -> Self {
        Self {
            key: Some(key),
            value: None,
            headers,
            origin_topic: None,
        }
    }

    pub(super) const fn bytes(self, side: Side) -> Option<&'a Bytes> {
        match side {
            Side::Key => self.key,
            Side::Value => self.value,
        }
    }

    /// Splits off the schema ID. A header takes precedence, as in Confluent's deserializers.
    pub(super) fn frame(self, side: Side, bytes: &Bytes, format: Format) -> Result<Frame, String> {
        let header = self
            .headers
            .iter()
            .rev()
            .find(|header| header.name.as_str() == side.header());
        if let Some(value) = header.and_then(|header| header.value.as_ref()) {
            let guid = || {
                let (guid, rest) = value.strip_prefix(&[MAGIC_OF_GUID])?.split_first_chunk()?;
                Some((SchemaName::Guid(u128::from_be_bytes(*guid)), rest))
            };
            let (schema, rest) = id(value)
                .or_else(guid)
                .ok_or_else(|| format!("has no valid schema id in header `{}`", side.header()))?;
            return Ok(Frame {
                schema,
                body: bytes.clone(),
                in_header: Some(value.slice_ref(rest)),
            });
        }
        let fingerprint = || {
            if format != Format::Avro {
                return None;
            }
            let (print, rest) = bytes.strip_prefix(&SINGLE_OBJECT)?.split_first_chunk()?;
            Some((SchemaName::Fingerprint(u64::from_le_bytes(*print)), rest))
        };
        let (schema, body) = id(bytes).or_else(fingerprint).ok_or_else(|| {
            format!(
                "has no schema id: its {} bytes do not start with the magic byte 0 and an id",
                bytes.len()
            )
        })?;
        Ok(Frame {
            schema,
            body: bytes.slice_ref(body),
            in_header: None,
        })
    }
}

/// IDs are Java `int`s. For a larger number, a registry would report an unknown path instead of an
/// unknown schema.
fn id(bytes: &[u8]) -> Option<(SchemaName, &[u8])> {
    let (id, rest) = bytes.strip_prefix(&[MAGIC])?.split_first_chunk()?;
    Some((
        SchemaName::Id(i32::from_be_bytes(*id).try_into().ok()?),
        rest,
    ))
}
