//! What keys and values are, how a handler gets them, and where their schemas come from.

use std::path::PathBuf;
use std::time::Duration;

use super::Token;

/// What the keys or values of a source are, as far as redrive looks into them. They are carried as they are whatever this says.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Format {
    /// Bytes, into which nobody looks.
    #[default]
    Bytes,
    /// JSON documents (RFC 8259).
    Json,
    /// Avro, in the wire format of a registry or in single-object encoding.
    Avro,
    /// JSON in the wire format of a registry, valid by its JSON Schema.
    JsonSchema,
    /// Protocol Buffers in the wire format of a registry.
    Protobuf,
}

impl Format {
    /// All of them.
    pub const ALL: [Self; 5] = [
        Self::Bytes,
        Self::Json,
        Self::Avro,
        Self::JsonSchema,
        Self::Protobuf,
    ];

    /// Its word in a topology.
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

/// What a pipeline does with payloads beside reading its values.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Payload {
    /// What the keys of its source are.
    pub decode_key: Format,
    /// The texts of the Avro schemas that records in single-object encoding name; each may use the types of those before it.
    pub schemas: Vec<String>,
    /// What its handler gets.
    pub body: Body,
    /// The Avro schema by which the JSON that its handler answers is written to `output`; `None`: it is written as it is.
    pub encode: Option<OutputSchema>,
}

/// What a handler gets of a value.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Body {
    /// Its bytes.
    #[default]
    Raw,
    /// What it holds, as JSON.
    Json,
}

/// Which schema of a registry an output is written with.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum OutputSchema {
    /// The one of this id.
    Id(u32),
    /// The newest version of a subject.
    Latest {
        /// The subject.
        subject: String,
    },
    /// The version of a subject that is this schema.
    Given {
        /// The subject.
        subject: String,
        /// The schema.
        text: String,
    },
}

/// A schema registry that speaks Confluent's API.
#[derive(Clone, Debug)]
pub struct SchemaRegistry {
    /// Base URLs without a `/` at their ends; at least one. All lead to the same schemas.
    pub urls: Vec<String>,
    /// Who asks.
    pub auth: Option<Auth>,
    /// Further certificate authorities, PEM.
    pub ca_file: Option<PathBuf>,
    /// The longest that one request may take.
    pub timeout: Duration,
    /// How long the registry must say that it has no such schema until that is believed.
    pub unknown_after: Duration,
    /// Whether an [`OutputSchema::Given`] is registered where its subject does not have it.
    pub auto_register: bool,
}

/// What a registry is told of who asks.
#[derive(Clone, Debug)]
pub struct Auth {
    /// With it basic authentication, without it a bearer token.
    pub user: Option<String>,
    /// The password or the token; a file is read anew for each request.
    pub secret: Token,
}
