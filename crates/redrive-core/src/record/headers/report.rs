//! The headers of a pipeline with `handler.consumer`: the one on a returned record, and those that
//! describe a failure on its copy in the input topic.

use std::fmt;
use std::time::Duration;

use xxhash_rust::xxh3::xxh3_64;

use super::first_origin::FirstOrigin;
use super::read::{ControlHeaders, non_negative, parsed, time};
use super::{BadControlHeader, Packed};
use crate::record::class::{Class, ReasonName};
use crate::record::position::{Origin, Partition, TopicName};
use crate::record::{Header, HeaderName};
use crate::time::Timestamp;

/// A [`ReturnToken`].
pub const RETURN: HeaderName = HeaderName::from_static("redrive-return");
pub const REASON: HeaderName = HeaderName::from_static("redrive-failure-reason");
pub const DETAIL: HeaderName = HeaderName::from_static("redrive-failure-detail");
/// In seconds.
pub const RETRY_AFTER: HeaderName = HeaderName::from_static("redrive-retry-after");
const CLASS: HeaderName = HeaderName::from_static("redrive-failure-class");
const ORIGIN: HeaderName = HeaderName::from_static("redrive-failure-origin");
const ORIGIN_TIMESTAMP: HeaderName = HeaderName::from_static("redrive-failure-origin-timestamp");
const GROUP: HeaderName = HeaderName::from_static("redrive-failure-group");

/// The value of [`RETURN`] on a copy that is [`Returned::Unidentified`].
const UNIDENTIFIED: &str = "unknown";

/// A hash of the origin of a history, which is the place of its first failure.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct HistoryId(pub u64);

/// Refers to a task's record of one return. It proves nothing by itself.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ReturnToken {
    /// See [`Self::scope_of`].
    pub scope: u64,
    pub task: Partition,
    pub history: HistoryId,
    /// Counts the returns of the history, from 1.
    pub number: u32,
    pub check: u64,
}

/// What a failure shows about an earlier return of its record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Returned {
    Unknown,
    /// It has a malformed token, or none and an origin in the return topic.
    Unidentified,
    As(ReturnToken),
}

/// A consumer's failure, whichever system has published it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FailureReport {
    /// Transient or poison. Failure rules are not applied yet.
    pub class: Class,
    pub reason: ReasonName,
    pub detail: String,
    pub retry_after: Option<Duration>,
    /// Where the consumer has read the record, according to the publisher.
    pub origin: Option<Origin>,
    pub origin_timestamp: Option<Timestamp>,
    pub returned: Returned,
    /// The group that it names, if that is not the consumer's.
    pub other_group: Option<String>,
}

impl ReturnToken {
    /// Tells the tokens of one return topic from others. Frameworks pass headers on to the records
    /// that a consumer produces, and those may fail in another pipeline.
    pub fn scope_of(return_to: &TopicName) -> u64 {
        xxh3_64(return_to.as_str().as_bytes()) >> 32
    }

    fn read(value: &[u8]) -> Option<Self> {
        let parts = Vec::from_iter(str::from_utf8(value).ok()?.splitn(5, '-'));
        let [scope, task, history, number, check] = parts.as_slice() else {
            return None;
        };
        let hex = |text: &str| u64::from_str_radix(text, 16).ok();
        Some(Self {
            scope: hex(scope)?,
            task: Partition(task.parse().ok()?),
            history: HistoryId(hex(history)?),
            number: number.parse().ok()?,
            check: hex(check)?,
        })
    }

    pub fn header(&self) -> Header {
        Header {
            name: RETURN,
            value: Some(self.to_string().into()),
        }
    }
}

impl fmt::Display for ReturnToken {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self {
            scope,
            task,
            history: HistoryId(history),
            number,
            check,
        } = self;
        write!(f, "{scope:08x}-{task}-{history:016x}-{number}-{check:016x}")
    }
}

impl Returned {
    /// Reads the untrusted headers of a record that the consumer has read at `origin`.
    pub fn of(headers: &[Header], origin: Option<&Origin>, return_to: &TopicName) -> Self {
        let scope = ReturnToken::scope_of(return_to);
        let named = headers.iter().filter(|header| header.name == RETURN);
        let mut tokens = named.map(|header| ReturnToken::read(header.value.as_ref()?));
        if let Some(token) = tokens.clone().flatten().rfind(|token| token.scope == scope) {
            Self::As(token)
        } else if tokens.any(|token| token.is_none())
            || origin.is_some_and(|origin| origin.topic == *return_to)
        {
            Self::Unidentified
        } else {
            Self::Unknown
        }
    }
}

impl FailureReport {
    /// Whether it shows that its record has failed before, and was returned.
    pub fn is_repeat(&self) -> bool {
        self.returned != Returned::Unknown
    }

    /// Where the consumer has first read the record, if this is its first failure.
    pub fn first_origin(&self) -> Option<FirstOrigin> {
        if self.is_repeat() {
            return None;
        }
        Some(FirstOrigin {
            origin: self.origin.clone()?,
            timestamp: self.origin_timestamp,
        })
    }

    /// Parses the headers of a copy in the input topic.
    ///
    /// # Errors
    ///
    /// Returns the first invalid control header.
    pub fn read(headers: &[Header]) -> Result<Self, BadControlHeader> {
        let control = ControlHeaders(headers);
        let returned = control.optional(&RETURN, |value| {
            Some(ReturnToken::read(value).map_or(Returned::Unidentified, Returned::As))
        })?;
        Ok(Self {
            class: control.required(&CLASS, parsed)?,
            reason: control.required(&REASON, parsed)?,
            detail: control.required(&DETAIL, parsed)?,
            retry_after: control
                .optional(&RETRY_AFTER, non_negative)?
                .map(Duration::from_secs),
            origin: control.optional(&ORIGIN, |bytes| Origin::read(str::from_utf8(bytes).ok()?))?,
            origin_timestamp: control.optional(&ORIGIN_TIMESTAMP, time)?,
            returned: returned.unwrap_or(Returned::Unknown),
            other_group: control.optional(&GROUP, parsed)?,
        })
    }

    /// Returns the headers of a copy with those of this report.
    pub fn added_to(&self, headers: &Packed) -> Packed {
        let returned = match self.returned {
            Returned::Unknown => None,
            Returned::Unidentified => Some(UNIDENTIFIED.to_owned()),
            Returned::As(token) => Some(token.to_string()),
        };
        let own = [
            (CLASS, Some(self.class.to_string())),
            (REASON, Some(self.reason.as_str().to_owned())),
            (DETAIL, Some(self.detail.clone())),
            (
                RETRY_AFTER,
                self.retry_after.map(|delay| delay.as_secs().to_string()),
            ),
            (ORIGIN, self.origin.as_ref().map(Origin::to_string)),
            (
                ORIGIN_TIMESTAMP,
                self.origin_timestamp.map(|timestamp| timestamp.to_string()),
            ),
            (RETURN, returned),
            (GROUP, self.other_group.clone()),
        ];
        let own = own.into_iter().filter_map(|(name, text)| {
            Some(Header {
                name,
                value: Some(text?.into()),
            })
        });
        Vec::from_iter(headers.to_vec().into_iter().chain(own)).into()
    }
}
