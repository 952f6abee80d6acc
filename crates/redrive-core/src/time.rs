//! Wall-clock and monotonic time.

use std::fmt;
use std::time::Duration;

pub mod delay;
pub mod duration;
pub mod timestamp;

mod rfc3339;

/// Milliseconds since the Unix epoch, as in Kafka record timestamps. Producers set these, so any
/// value can occur, including negative ones.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Timestamp(i64);

impl Timestamp {
    /// The time `millis` milliseconds after the Unix epoch.
    pub const fn from_millis(millis: i64) -> Self {
        Self(millis)
    }

    /// Parses an RFC 3339 timestamp such as `2024-05-01T00:00:00.25+02:00`. Returns `None` if it is
    /// malformed.
    ///
    /// Fractions are rounded down to milliseconds. A leap second counts as the following second.
    pub fn from_rfc3339(text: &[u8]) -> Option<Self> {
        rfc3339::parse(text)
    }

    /// Formats as RFC 3339 in UTC with milliseconds. Outside the years 0 to 9999, formats as a
    /// number of milliseconds.
    pub fn to_rfc3339(self) -> String {
        rfc3339::write(self)
    }

    /// Milliseconds since the Unix epoch.
    pub const fn as_millis(self) -> i64 {
        self.0
    }

    /// Adds `wait`, saturating on overflow.
    #[must_use]
    pub fn plus(self, wait: Duration) -> Self {
        Self(
            self.0
                .saturating_add(i64::try_from(wait.as_millis()).unwrap_or(i64::MAX)),
        )
    }

    /// Subtracts `span`, saturating on overflow.
    #[must_use]
    pub fn minus(self, span: Duration) -> Self {
        Self(
            self.0
                .saturating_sub(i64::try_from(span.as_millis()).unwrap_or(i64::MAX)),
        )
    }

    /// Returns the time elapsed since `earlier`, or zero if `earlier` is later.
    pub fn since(self, earlier: Self) -> Duration {
        let millis = self.0.saturating_sub(earlier.0);
        Duration::from_millis(u64::try_from(millis).unwrap_or(0))
    }
}

impl fmt::Display for Timestamp {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

/// Monotonic time, measured from an arbitrary point in this process.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Monotonic(Duration);

impl Monotonic {
    /// Returns the instant `elapsed` after that point.
    pub const fn from_start(elapsed: Duration) -> Self {
        Self(elapsed)
    }

    /// This instant plus `wait`.
    #[must_use]
    pub fn plus(self, wait: Duration) -> Self {
        Self(self.0.saturating_add(wait))
    }

    /// Returns the time elapsed since `earlier`, or zero if `earlier` is later.
    pub fn since(self, earlier: Self) -> Duration {
        self.0.saturating_sub(earlier.0)
    }
}

/// Both clocks, read together and passed to the engine with every event.
///
/// Wall-clock time is used for anything that outlives the process, and monotonic time for waits
/// within it. A clock jump therefore neither releases a waiting record early nor stalls it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Now {
    /// The wall-clock time.
    pub wall: Timestamp,
    /// The monotonic time.
    pub mono: Monotonic,
}

/// Formats a duration in the largest unit that divides it: `250ms`, `5s`, `1m`, `2h`, `14d`. Lane
/// names use this format.
pub fn format_duration(duration: Duration) -> String {
    let millis = duration.as_millis();
    let units = [
        ("d", 86_400_000),
        ("h", 3_600_000),
        ("m", 60_000),
        ("s", 1_000),
    ];
    let whole = units
        .into_iter()
        .find(|(_, unit)| millis >= *unit && millis.is_multiple_of(*unit));
    match whole {
        Some((name, unit)) => format!("{}{name}", millis / unit),
        None => format!("{millis}ms"),
    }
}

/// Formats a duration in its two largest units, rounded up to seconds: `3d 4h`, `9m 30s`, `1s`.
pub fn lasting(duration: Duration) -> String {
    let seconds = duration
        .as_secs()
        .saturating_add(u64::from(duration.subsec_nanos() > 0));
    let units = [("d", 86_400), ("h", 3_600), ("m", 60), ("s", 1)];
    let mut left = seconds;
    let mut parts = Vec::new();
    for (name, unit) in units {
        if left >= unit && parts.len() < 2 {
            parts.push(format!("{}{name}", left / unit));
            left %= unit;
        } else if !parts.is_empty() {
            break;
        }
    }
    if parts.is_empty() {
        "0s".to_owned()
    } else {
        parts.join(" ")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_duration_has_its_two_largest_units() {
        for (millis, expected) in [
            (0, "0s"),
            (1, "1s"),
            (59_000, "59s"),
            (60_000, "1m"),
            (570_000, "9m 30s"),
            (3_600_000, "1h"),
            (3_605_000, "1h"),
            (90_061_000, "1d 1h"),
            (86_460_000, "1d"),
        ] {
            assert_eq!(lasting(Duration::from_millis(millis)), expected);
        }
    }
}
