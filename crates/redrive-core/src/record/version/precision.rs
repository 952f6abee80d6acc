//! The precision of versions that are timestamps.
//!
//! Stored versions have no unit. Under [`Precision::Microseconds`] their magnitude tells it, so the
//! state and the records from before that setting need no migration.

use std::cmp::Ordering;

use crate::record::version::Version;
use crate::time::Timestamp;
use crate::time::timestamp::{self, ParsedTimestamp};

/// The key of a state entry that versions 0.3.0 to 0.5.0 write under [`Precision::Microseconds`].
/// It looks like that of a lane position, and must not be read as one.
pub const MICROSECONDS_KEY: &[u8] = b"\0\0\0\x01p\0\0\0\x11version-precision";

/// The start of 1980 in microseconds. In milliseconds, it is after the last year of RFC 3339.
const FIRST_IN_MICROS: i64 = 315_532_800_000_000;

/// The value of `order.version-precision`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Precision {
    /// Timestamps become Unix milliseconds.
    #[default]
    Milliseconds,
    /// Timestamps from 1980 on become Unix microseconds.
    Microseconds,
}

impl Precision {
    /// Parses a decimal integer or a timestamp with a zone.
    pub(crate) fn parse(self, text: &[u8]) -> Option<Version> {
        let text = str::from_utf8(text).ok()?;
        // An integer may be a counter, so it is never scaled like a time.
        if text.trim().parse::<i64>().is_ok() {
            return text.parse().ok().map(Version);
        }
        match timestamp::parse_micros(text).ok()? {
            ParsedTimestamp::Exact(micros) => self.version_at(micros.into()),
            ParsedTimestamp::AssumingUtc(_) => None,
        }
    }

    /// Returns the version of a time in Unix microseconds, or `None` on overflow.
    pub fn version_at(self, micros: i128) -> Option<Version> {
        let number = match self {
            Self::Microseconds if micros >= FIRST_IN_MICROS.into() => micros,
            Self::Microseconds | Self::Milliseconds => micros.div_euclid(1_000),
        };
        number.try_into().ok().map(Version)
    }

    /// Returns the version of a retry or a replay. It keeps the `stored` one, unless that is the
    /// version in the record at another precision.
    pub fn reread(
        self,
        stored: Option<Version>,
        read: impl FnOnce() -> Option<Version>,
    ) -> Option<Version> {
        match stored {
            None => read(),
            Some(version) if Self::of(version) == self => stored,
            Some(version) => read()
                .filter(|read| Self::of(*read) == self && millis(*read) == millis(version))
                .or(stored),
        }
    }

    /// Converts a version so that it can be compared with the `newest` one of its key as a number.
    /// If either is in milliseconds, two within one millisecond are equal.
    pub fn align(self, version: Version, newest: Option<Version>) -> Version {
        let differs = |newest: &Version| Self::of(*newest) != Self::of(version);
        let Some(newest) = newest.filter(|newest| self == Self::Microseconds && differs(newest))
        else {
            return version;
        };
        match (millis(version).cmp(&millis(newest)), Self::of(version)) {
            (Ordering::Less, _) => Version(millis(version)),
            (Ordering::Equal, _) => newest,
            (Ordering::Greater, Self::Microseconds) => version,
            (Ordering::Greater, Self::Milliseconds) => Version(version.0.saturating_mul(1_000)),
        }
    }

    const fn of(version: Version) -> Self {
        if version.0 < FIRST_IN_MICROS {
            Self::Milliseconds
        } else {
            Self::Microseconds
        }
    }
}

/// Whether two versions of a key are in the opposite order if one of them is Unix seconds near `written`.
/// A producer of fractional seconds can write a whole second as an integer, which is not scaled.
pub(crate) fn is_order_ambiguous(one: Version, other: Version, written: Timestamp) -> bool {
    const DAY: u64 = 86_400_000;
    let as_millis = one.min(other).0.saturating_mul(1_000);
    let higher = millis(one.max(other));
    (FIRST_IN_MICROS / 1_000..as_millis).contains(&higher)
        && as_millis.abs_diff(written.as_millis()) < DAY
}

const fn millis(version: Version) -> i64 {
    match Precision::of(version) {
        Precision::Milliseconds => version.0,
        Precision::Microseconds => version.0 / 1_000,
    }
}
