//! Key and value formats, request body formats and schema registry settings.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use super::{Assumption, ClientLogin, Text, Token};

/// The format of source keys or values. It only affects decoding: the original bytes are always
/// preserved.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Format {
    /// Opaque bytes.
    #[default]
    Bytes,
    /// JSON documents (RFC 8259).
    Json,
    /// Avro, in the wire format of a registry or in single-object encoding.
    Avro,
    /// JSON in the registry wire format, validated against its JSON Schema.
    JsonSchema,
    /// Protocol Buffers in the wire format of a registry.
    Protobuf,
}

impl Format {
    /// All variants.
    pub const ALL: [Self; 5] = [
        Self::Bytes,
        Self::Json,
        Self::Avro,
        Self::JsonSchema,
        Self::Protobuf,
    ];

    /// Returns the name used in topology files.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Bytes => "bytes",
            Self::Json => "json",
            Self::Avro => "avro",
            Self::JsonSchema => "json-schema",
            Self::Protobuf => "protobuf",
        }
    }

    /// Whether each record names a schema.
    pub const fn has_schema(self) -> bool {
        !matches!(self, Self::Bytes | Self::Json)
    }
}

/// Whether a length follows the schema ID if an Avro schema is just `bytes`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum RootBytes {
    /// As `Raw`, but a key or value that is also valid with a length is not decoded.
    #[default]
    Unambiguous,
    /// No length, as Confluent's serializers write it.
    Raw,
    /// A length, as in Avro's specification.
    LengthPrefixed,
}

/// The envelope that is removed from keys and values before they reach the handler.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Unwrap {
    /// Kafka Connect's `schema` and `payload`.
    Connect,
    /// Debezium's change event, and Connect's envelope around it.
    Debezium,
}

impl Unwrap {
    /// Returns the name used in topology files.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Connect => "connect",
            Self::Debezium => "debezium",
        }
    }
}

/// How a pipeline decodes records and encodes results.
#[derive(Clone, Debug, Default)]
pub struct Payload {
    /// The format of source values.
    pub decode: Format,
    /// The format of source keys.
    pub decode_key: Format,
    /// Avro schemas for records in single-object encoding. Each may reference the types of earlier
    /// ones.
    pub schemas: Vec<String>,
    /// The form in which the handler receives the value.
    pub body: Body,
    /// The Avro schema used to encode the handler's JSON response for `output`. If `None`, the
    /// response is written unchanged.
    pub encode: Option<OutputSchema>,
    /// Whether `json-schema` keys and values are read without validation.
    pub skips_schema_validation: bool,
    /// Applies to keys, values and outputs.
    pub avro_root_bytes: RootBytes,
    /// Whether the JSON of a value names the record in an Avro union of several records. `None`
    /// if the topology does not say.
    pub avro_union_names: Option<bool>,
    /// The envelope that is removed from keys and values.
    pub unwrap: Option<Unwrap>,
    /// The columns in which the null of an update stands for an unchanged value.
    pub null_means_unchanged: Vec<String>,
    /// The columns in which it is the new value.
    pub null_means_null: Vec<String>,
    /// What the topology states about ambiguous records.
    pub assumptions: Vec<Assumption>,
    /// The topology's registry, if it has one and the pipeline [uses schemas](Self::uses_schemas).
    pub registry: Option<Arc<SchemaRegistry>>,
}

impl Payload {
    /// Returns whether keys or values are decoded.
    pub fn decodes(&self) -> bool {
        [self.decode, self.decode_key] != [Format::Bytes; 2]
    }

    /// Returns whether the pipeline may need a schema registry.
    pub const fn uses_schemas(&self) -> bool {
        self.decode.has_schema() || self.decode_key.has_schema() || self.encode.is_some()
    }
}

/// The form in which a handler receives a value.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Body {
    /// The original bytes.
    #[default]
    Raw,
    /// The decoded value as JSON.
    Json,
}

/// The registry schema used to encode the output.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum OutputSchema {
    /// The schema with this id.
    Id(u32),
    /// The newest version of a subject.
    Latest {
        /// The subject name.
        subject: String,
    },
    /// The version of a subject that matches this schema.
    Given {
        /// The subject name.
        subject: String,
        /// The schema text.
        text: String,
    },
}

/// A Confluent-compatible schema registry.
#[derive(Clone, Debug)]
pub struct SchemaRegistry {
    /// One or more base URLs without a trailing `/`. All must serve the same schemas.
    pub urls: Vec<Text>,
    /// The credentials.
    pub auth: Option<Auth>,
    /// A PEM file with additional certificate authorities.
    pub ca_file: Option<PathBuf>,
    /// The timeout of one request.
    pub timeout: Duration,
    /// How long the registry must report a schema as missing before it is treated as unknown.
    pub unknown_after: Duration,
    /// Whether to register an [`OutputSchema::Given`] that its subject does not have.
    pub auto_register: bool,
    /// How the registry is reached.
    pub login: ClientLogin,
    /// Headers that are sent with every request.
    pub headers: Vec<(String, Text)>,
}

/// Credentials for a schema registry.
#[derive(Clone, Debug)]
pub struct Auth {
    /// The user for basic authentication. If `None`, `secret` is a bearer token.
    pub user: Option<String>,
    /// The password or the token. A file is re-read for each request.
    pub secret: Token,
}
