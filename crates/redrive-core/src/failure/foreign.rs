//! Parses the headers of other systems' dead letters.
//!
//! Holds the header names and encodings of each [`ForeignSystem`] and maps them to a class and a reason.
//! Does no I/O. The headers are untrusted and may hold any bytes; unreadable values are ignored.

mod apache;
mod cloud_stream;
mod exception;
mod field;
mod karafka;
pub(crate) mod plain;
mod smallrye;
mod spring;
mod wolverine;

use std::str::FromStr;

use self::exception::ExceptionChain;
use crate::record::class::{Class, Reason, ReasonName, UnknownWord};
use crate::record::position::Origin;
use crate::record::{Header, Record};
use crate::time::Timestamp;

/// A system whose dead letters can be read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ForeignSystem {
    /// Spring for Apache Kafka, with or without its retry topics.
    Spring,
    /// A sink of Kafka Connect.
    Connect,
    /// Kafka Streams (KIP-1034).
    Streams,
    /// The broker itself, for a share group (KIP-1191).
    ShareGroup,
    /// Karafka Pro, for Ruby.
    Karafka,
    /// Wolverine, for .NET.
    Wolverine,
    /// SmallRye Reactive Messaging, which Quarkus uses.
    SmallRye,
    /// The Kafka binder of Spring Cloud Stream.
    CloudStream,
}

impl ForeignSystem {
    /// Every system, in the order of the documentation.
    pub const ALL: [Self; 8] = [
        Self::Spring,
        Self::Connect,
        Self::Streams,
        Self::ShareGroup,
        Self::Karafka,
        Self::Wolverine,
        Self::SmallRye,
        Self::CloudStream,
    ];

    /// The value of `--as`.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Spring => "spring",
            Self::Connect => "connect",
            Self::Streams => "streams",
            Self::ShareGroup => "share-group",
            Self::Karafka => "karafka",
            Self::Wolverine => "wolverine",
            Self::SmallRye => "smallrye",
            Self::CloudStream => "spring-cloud-stream",
        }
    }

    /// Detects the system that wrote a dead letter. Systems append their headers, so the last match
    /// wins. Those with generic header names count only if no other matches.
    pub fn of(record: &Record) -> Option<Self> {
        let mut found = record.headers.iter().rev().filter_map(|header| {
            let mut all = Self::ALL.into_iter();
            all.find(|system| system.is_marker_header(header.name.as_str(), record))
        });
        let is_distinct = |system: &Self| !matches!(system, Self::SmallRye | Self::CloudStream);
        found.clone().find(is_distinct).or_else(|| found.next())
    }

    /// Whether any header of the record identifies this system.
    pub fn has_marker_header(self, record: &Record) -> bool {
        record
            .headers
            .iter()
            .any(|header| self.is_marker_header(header.name.as_str(), record))
    }

    /// Reads a record as a dead letter of this system, whether it is one or not.
    pub fn read(self, record: &Record) -> ForeignMetadata {
        match self {
            Self::Spring => spring::read(record),
            Self::Connect => apache::read_connect(record),
            Self::Streams => apache::read_streams(record),
            Self::ShareGroup => apache::read_share_group(record),
            Self::Karafka => karafka::read(record),
            Self::Wolverine => wolverine::read(record),
            Self::SmallRye => smallrye::read(record),
            Self::CloudStream => cloud_stream::read(record),
        }
    }

    /// Whether this header identifies the record as a dead letter of this system.
    fn is_marker_header(self, name: &str, record: &Record) -> bool {
        match self {
            Self::Spring => spring::is_marker_header(name),
            Self::Connect => name.starts_with(apache::CONNECT),
            Self::Streams => name.starts_with(apache::STREAMS),
            Self::ShareGroup => name.starts_with(apache::SHARE_GROUP),
            Self::Karafka => karafka::is_marker_header(name, record),
            Self::Wolverine => wolverine::is_marker_header(name, record),
            Self::SmallRye => name == smallrye::REASON,
            Self::CloudStream => cloud_stream::is_marker_header(name, record),
        }
    }

    /// The default reason.
    fn reason(self) -> Reason {
        // The reason `connect` already means that the connection to the handler failed.
        let word = if self == Self::Connect {
            "kafka-connect"
        } else {
            self.as_str()
        };
        Reason::Named(ReasonName::from_static(word))
    }
}

impl FromStr for ForeignSystem {
    type Err = UnknownWord;

    fn from_str(word: &str) -> Result<Self, UnknownWord> {
        const KIND: &str = "system (spring, connect, streams, share-group, karafka, wolverine, smallrye, spring-cloud-stream)";
        let known = Self::ALL.into_iter().find(|system| system.as_str() == word);
        known.ok_or_else(|| UnknownWord {
            kind: KIND,
            word: word.to_owned(),
        })
    }
}

/// The metadata of a foreign dead letter, in redrive's terms.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ForeignMetadata {
    /// Where the record first failed.
    pub origin: Option<Origin>,
    /// The timestamp of the original record.
    pub origin_timestamp: Option<Timestamp>,
    /// Poison after a decoding error, unknown after a timeout, transient after exhausted retries,
    /// otherwise permanent.
    pub class: Class,
    /// Always [`Reason::Named`], after the innermost exception or else the system.
    pub reason: Reason,
    /// Class and message of that exception, on one line and without stack trace; may be empty.
    pub detail: String,
    /// The number of attempts that the system made.
    pub attempts: Option<u32>,
    /// The headers that the system did not add, unchanged.
    pub headers: Vec<Header>,
    /// Whether key and value are those of the record that failed.
    pub has_payload: bool,
    /// Whether the system itself says that it could not deserialise the record. An exception of a parser
    /// can also be about the response of another service.
    pub is_undecodable: bool,
    /// The consumer group in which it failed, if the system records that.
    pub group: Option<String>,
}

impl ForeignMetadata {
    /// What an exception alone says about a dead letter that has its payload and these own `headers`.
    fn of_exception(
        system: ForeignSystem,
        chain: &ExceptionChain<'_>,
        headers: Vec<Header>,
    ) -> Self {
        Self {
            origin: None,
            origin_timestamp: None,
            class: chain.class().unwrap_or(Class::Permanent),
            reason: chain.reason().unwrap_or_else(|| system.reason()),
            detail: chain.detail(),
            attempts: None,
            headers,
            has_payload: true,
            is_undecodable: false,
            group: None,
        }
    }
}

/// Infers the class from the attempts alone: a system that retried considered the failure
/// transient.
fn class_after(attempts: Option<u32>) -> Class {
    if attempts.is_some_and(|attempts| attempts > 1) {
        Class::Transient
    } else {
        Class::Permanent
    }
}

#[cfg(test)]
mod tests;
