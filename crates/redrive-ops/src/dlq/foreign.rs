//! What the headers of another system's dead letter say about it.
//!
//! Owns the names and encodings of each [`System`] and their translation into class and reason. Reads no topic and writes
//! none. The headers come from outside: any bytes may stand in any of them, and what cannot be read is left out.

mod apache;
mod exception;
mod field;
mod karafka;
mod spring;
mod wolverine;

use std::str::FromStr;

use redrive_core::class::{Class, Reason, ReasonName, UnknownWord};
use redrive_core::position::Origin;
use redrive_core::record::{Header, Record};
use redrive_core::time::Timestamp;

/// A system whose dead letters can be read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum System {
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
}

impl System {
    /// Every system, in the order of the documentation.
    pub(crate) const ALL: [Self; 6] = [
        Self::Spring,
        Self::Connect,
        Self::Streams,
        Self::ShareGroup,
        Self::Karafka,
        Self::Wolverine,
    ];

    /// The word that stands behind `--as`.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Spring => "spring",
            Self::Connect => "connect",
            Self::Streams => "streams",
            Self::ShareGroup => "share-group",
            Self::Karafka => "karafka",
            Self::Wolverine => "wolverine",
        }
    }

    /// The system that wrote a dead letter. Each appends its headers, so of several it is the one whose stand last.
    pub(crate) fn of(record: &Record) -> Option<Self> {
        let signed_by = |name| {
            Self::ALL
                .into_iter()
                .find(|system| system.signs_with(name, record))
        };
        record
            .headers
            .iter()
            .rev()
            .find_map(|header| signed_by(header.name.as_str()))
    }

    /// Whether any header of a record is this system's.
    pub(crate) fn has_signed(self, record: &Record) -> bool {
        record
            .headers
            .iter()
            .any(|header| self.signs_with(header.name.as_str(), record))
    }

    /// Reads a record as a dead letter of this system, whether it is one or not.
    pub(crate) fn read(self, record: &Record) -> Account {
        match self {
            Self::Spring => spring::read(record),
            Self::Connect => apache::read_connect(record),
            Self::Streams => apache::read_streams(record),
            Self::ShareGroup => apache::read_share_group(record),
            Self::Karafka => karafka::read(record),
            Self::Wolverine => wolverine::read(record),
        }
    }

    /// Whether this header of the record shows it to be a dead letter of this system.
    fn signs_with(self, name: &str, record: &Record) -> bool {
        match self {
            Self::Spring => spring::signs_with(name),
            Self::Connect => name.starts_with(apache::CONNECT),
            Self::Streams => name.starts_with(apache::STREAMS),
            Self::ShareGroup => name.starts_with(apache::SHARE_GROUP),
            Self::Karafka => karafka::signs_with(name, record),
            Self::Wolverine => wolverine::signs_with(name, record),
        }
    }

    /// The reason of a dead letter that names none.
    fn reason(self) -> Reason {
        // `connect` is taken: it says that there was no connection to the handler.
        let word = if self == Self::Connect {
            "kafka-connect"
        } else {
            self.as_str()
        };
        Reason::Named(ReasonName::from_static(word))
    }
}

impl FromStr for System {
    type Err = UnknownWord;

    fn from_str(word: &str) -> Result<Self, UnknownWord> {
        const KIND: &str = "system (spring, connect, streams, share-group, karafka, wolverine)";
        let known = Self::ALL.into_iter().find(|system| system.as_str() == word);
        known.ok_or_else(|| UnknownWord {
            kind: KIND,
            word: word.to_owned(),
        })
    }
}

/// What a foreign dead letter tells of itself, in redrive's words.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Account {
    /// Where the record failed first.
    pub(crate) origin: Option<Origin>,
    /// The time that it carried there.
    pub(crate) origin_timestamp: Option<Timestamp>,
    /// Poison where it could not be decoded, unknown after a timeout, transient where retries were used up, else permanent.
    pub(crate) class: Class,
    /// Always [`Reason::Named`]: after the innermost exception, else a word of the system.
    pub(crate) reason: Reason,
    /// Class and message of that exception, on one line and without stack trace; may be empty.
    pub(crate) detail: String,
    /// How often the system has tried it.
    pub(crate) attempts: Option<u32>,
    /// The headers that the system has not added, as they stand.
    pub(crate) headers: Vec<Header>,
    /// Whether key and value are those of the record that failed.
    pub(crate) has_payload: bool,
}

/// The class where only the number of attempts speaks: a system that repeats has held the failure for one that may heal.
fn class_after(attempts: Option<u32>) -> Class {
    if attempts.is_some_and(|attempts| attempts > 1) {
        Class::Transient
    } else {
        Class::Permanent
    }
}

#[cfg(test)]
mod tests;
