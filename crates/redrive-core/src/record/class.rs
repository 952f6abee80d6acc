//! Failure classes and reasons. Both are used as metric labels.

use std::cmp::Ordering;
use std::fmt;
use std::hash::{Hash, Hasher};
use std::str::FromStr;
use std::sync::Arc;

/// The kind of a failure, which decides whether and how the record is retried.
///
/// ```
/// # mod redrive { pub use redrive_core::{failure::outcome::*, record::class::*}; }
/// use redrive::{Class, Outcome, ReasonName};
///
/// const LOCKED: ReasonName = ReasonName::from_static("row-locked");
/// let retried = Outcome::failed(Class::Transient, LOCKED, "lock wait timed out");
/// ```
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Class {
    /// Retrying cannot help. The record is dead-lettered immediately.
    Permanent,
    /// The call had no side effect and may succeed later. It is retried in place, then through the
    /// tiers.
    Transient,
    /// The downstream service is rate limiting. The record skips in-place retries and goes to a
    /// tier that waits long enough.
    Throttled,
    /// The request was sent and may have taken effect. The topology decides whether the record is
    /// dead-lettered, retried or verified.
    Unknown,
    /// The record cannot be decoded, or its control headers are invalid. It is dead-lettered
    /// immediately with its bytes unchanged.
    Poison,
}

impl Class {
    /// Every class, in the order of the documentation.
    pub const ALL: [Self; 5] = [
        Self::Permanent,
        Self::Transient,
        Self::Throttled,
        Self::Unknown,
        Self::Poison,
    ];

    /// Returns the name used in headers, metrics and the topology file.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Permanent => "permanent",
            Self::Transient => "transient",
            Self::Throttled => "throttled",
            Self::Unknown => "unknown",
            Self::Poison => "poison",
        }
    }
}

impl fmt::Display for Class {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}

/// The error for a string that is not a valid class, reason, state or id.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("`{word}` is not a {kind}")]
pub struct UnknownWord {
    /// What was expected.
    pub kind: &'static str,
    /// The rejected string.
    pub word: String,
}

impl FromStr for Class {
    type Err = UnknownWord;

    fn from_str(word: &str) -> Result<Self, UnknownWord> {
        let known = Self::ALL.into_iter().find(|class| class.as_str() == word);
        known.ok_or_else(|| UnknownWord {
            kind: "failure class",
            word: word.to_owned(),
        })
    }
}

/// Why a delivery failed or a record was dead-lettered. Displayed in kebab-case.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[non_exhaustive]
pub enum Reason {
    /// The retry schedule is exhausted.
    Exhausted,
    /// The next retry could end after the deadline.
    Deadline,
    /// The record is older than `expires-after`.
    Expired,
    /// Handling the record crashes the process. This is unrelated to the class `poison`.
    Lethal,
    /// Verification reports that the call is still undecided.
    Pending,
    /// `identity.operation-id` is configured and the record has none.
    NoOperationId,
    /// The pipeline has a guard that orders by key, and the record has no key.
    NoKey,
    /// The pipeline has a guard, and the record has no valid version.
    NoVersion,
    /// The same version is already applied or held with a different value.
    VersionConflict,
    /// The preceding versions did not arrive within the gap timeout.
    VersionGap,
    /// The version is older than the first one of its key, and no operator has skipped it.
    VersionBeforeFirst,
    /// The record waited behind another of its key, and an operator gave up that backlog.
    PredecessorDead,
    /// The value is not in the configured format.
    DecodeFailed,
    /// The value references an unknown schema.
    UnknownSchema,
    /// A control header on one of redrive's own topics is missing, repeated or malformed.
    BadControlHeader,
    /// A header name is not UTF-8, so the Kafka client cannot write it.
    BadHeaderName,
    /// The record's copy or output exceeds the topic's size limit.
    TooLarge,
    /// The broker rejected the record's copy or output as invalid.
    Refused,
    /// An operator cancelled the waiting retry.
    Cancelled,
    /// Connecting to the handler failed.
    Connect,
    /// The connection closed before the response was complete.
    Cut,
    /// The handler call timed out.
    Timeout,
    /// The handler responded with this HTTP status.
    Http(u16),
    /// A custom reason from the handler or the topology.
    Named(ReasonName),
}

/// A custom failure reason, such as `out-of-stock`.
///
/// A name has 1 to 64 characters from `a-z`, `0-9` and `-`, and starts with a letter. Use
/// [`Self::from_static`] for a literal and [`str::parse`] for any other string.
///
/// ```
/// # mod redrive { pub use redrive_core::record::class::*; }
/// use redrive::ReasonName;
///
/// const DECLINED: ReasonName = ReasonName::from_static("card-declined");
/// assert_eq!("card-declined".parse(), Ok(DECLINED));
/// assert!("Card declined".parse::<ReasonName>().is_err());
/// ```
#[derive(Clone, Debug)]
pub struct ReasonName(ReasonNameRepr);

#[derive(Clone, Debug)]
enum ReasonNameRepr {
    Static(&'static str),
    Shared(Arc<str>),
}

/// The reason of the dead letter that replaces a lost retry under `guard = "strict"`.
pub const RETRY_LOST: ReasonName = ReasonName::from_static("retry-lost");
/// The reason of a source record that is older than a finished record of its key in another partition.
pub const OVERTAKEN: Reason = Reason::Named(ReasonName::from_static("overtaken"));
/// The failure is of another consumer group, and is skipped.
pub const OTHER_GROUP: Reason = Reason::Named(ReasonName::from_static("other-group"));
/// The failure lacks its record, and names an offset of the cluster before a failover.
pub const OLD_ORIGIN: Reason = Reason::Named(ReasonName::from_static("failover"));

impl ReasonName {
    /// The maximum length in bytes. It bounds what a failure adds to the headers.
    pub const LONGEST: usize = 64;

    /// Creates a name from a string literal, without allocating.
    ///
    /// # Panics
    ///
    /// Panics if `name` is invalid. In a `const`, an invalid name is a compile error instead.
    pub const fn from_static(name: &'static str) -> Self {
        assert!(
            is_valid_name(name.as_bytes()),
            "a reason has 1 to 64 characters from a-z, 0-9 and -, and starts with a letter"
        );
        Self(ReasonNameRepr::Static(name))
    }

    /// Returns the name as a string.
    pub fn as_str(&self) -> &str {
        match &self.0 {
            ReasonNameRepr::Static(name) => name,
            ReasonNameRepr::Shared(name) => name,
        }
    }
}

const fn is_valid_name(mut name: &[u8]) -> bool {
    if name.len() > ReasonName::LONGEST || !matches!(name.first(), Some(b'a'..=b'z')) {
        return false;
    }
    while let Some((first, rest)) = name.split_first() {
        if !matches!(first, b'a'..=b'z' | b'0'..=b'9' | b'-') {
            return false;
        }
        name = rest;
    }
    true
}

// Compare by text, whether the name is static or shared.
impl PartialEq for ReasonName {
    fn eq(&self, other: &Self) -> bool {
        self.as_str() == other.as_str()
    }
}

impl Eq for ReasonName {}

impl PartialOrd for ReasonName {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl Ord for ReasonName {
    fn cmp(&self, other: &Self) -> Ordering {
        self.as_str().cmp(other.as_str())
    }
}

impl Hash for ReasonName {
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.as_str().hash(state);
    }
}

impl FromStr for ReasonName {
    type Err = UnknownWord;

    fn from_str(word: &str) -> Result<Self, UnknownWord> {
        if is_valid_name(word.as_bytes()) {
            Ok(Self(ReasonNameRepr::Shared(Arc::from(word))))
        } else {
            let shown = word.chars().take(Self::LONGEST).collect();
            Err(UnknownWord {
                kind: "reason (a-z, 0-9 and -, at most 64)",
                word: shown,
            })
        }
    }
}

impl fmt::Display for Reason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let word = match self {
            Self::Exhausted => "exhausted",
            Self::Expired => "expired",
            Self::Lethal => "lethal",
            Self::Pending => "pending",
            Self::Deadline => "deadline",
            Self::NoOperationId => "no-operation-id",
            Self::NoKey => "no-key",
            Self::NoVersion => "no-version",
            Self::VersionConflict => "version-conflict",
            Self::VersionGap => "version-gap",
            Self::VersionBeforeFirst => "version-before-first",
            Self::PredecessorDead => "predecessor-dead",
            Self::DecodeFailed => "decode-failed",
            Self::UnknownSchema => "unknown-schema",
            Self::BadControlHeader => "bad-control-header",
            Self::BadHeaderName => "bad-header-name",
            Self::TooLarge => "too-large",
            Self::Refused => "refused",
            Self::Cancelled => "cancelled",
            Self::Connect => "connect",
            Self::Cut => "cut",
            Self::Timeout => "timeout",
            Self::Http(status) => return write!(f, "http-{status}"),
            Self::Named(name) => name.as_str(),
        };
        f.write_str(word)
    }
}

impl FromStr for Reason {
    type Err = UnknownWord;

    fn from_str(word: &str) -> Result<Self, UnknownWord> {
        let reason = match word {
            "exhausted" => Self::Exhausted,
            "expired" => Self::Expired,
            "lethal" => Self::Lethal,
            "pending" => Self::Pending,
            "deadline" => Self::Deadline,
            "no-operation-id" => Self::NoOperationId,
            "no-key" => Self::NoKey,
            "no-version" => Self::NoVersion,
            "version-conflict" => Self::VersionConflict,
            "version-gap" => Self::VersionGap,
            "version-before-first" => Self::VersionBeforeFirst,
            "predecessor-dead" => Self::PredecessorDead,
            "decode-failed" => Self::DecodeFailed,
            "unknown-schema" => Self::UnknownSchema,
            "bad-control-header" => Self::BadControlHeader,
            "bad-header-name" => Self::BadHeaderName,
            "too-large" => Self::TooLarge,
            "refused" => Self::Refused,
            "cancelled" => Self::Cancelled,
            "connect" => Self::Connect,
            "cut" => Self::Cut,
            "timeout" => Self::Timeout,
            _ => match word
                .strip_prefix("http-")
                .and_then(|status| status.parse().ok())
            {
                Some(status @ 100..=599) => Self::Http(status),
                Some(_) | None => Self::Named(word.parse()?),
            },
        };
        Ok(reason)
    }
}

/// The class and reason of a failed call.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Verdict {
    /// The class.
    pub class: Class,
    /// The reason.
    pub reason: Reason,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn static_and_shared_reason_names_are_equal() {
        const LIMIT: ReasonName = ReasonName::from_static("limit-2");
        assert_eq!("limit-2".parse(), Ok(LIMIT));
    }

    #[test]
    fn a_reason_name_is_short_lower_case_and_begins_with_a_letter() {
        let longest = "a".repeat(ReasonName::LONGEST);
        let long = "a".repeat(ReasonName::LONGEST + 1);
        for good in ["a", "no-stock", "e42", &longest] {
            assert!(good.parse::<ReasonName>().is_ok(), "{good}");
        }
        for bad in [
            "", "-a", "4e", "No-stock", "no_stock", "no stock", "stück", &long,
        ] {
            assert!(bad.parse::<ReasonName>().is_err(), "{bad}");
        }
    }
}
