//! Record versions.

use std::fmt;

pub(crate) use precision::is_order_ambiguous;
pub use precision::{MICROSECONDS_KEY, Precision};

mod precision;

/// The version of a record within its key. A newer record has a greater version.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Version(pub i64);

impl Version {
    /// Parses a header value: a decimal integer with an optional sign, or a
    /// [timestamp](crate::time::timestamp) with a zone, which becomes Unix milliseconds.
    ///
    /// Returns `None` for anything else, including integers that overflow an `i64`.
    pub fn from_header(value: &[u8]) -> Option<Self> {
        Precision::Milliseconds.parse(value)
    }

    /// Reinterprets the bits as the tag of an [entry](crate::state::guard::Entry).
    pub const fn as_tag(self) -> u64 {
        u64::from_ne_bytes(self.0.to_ne_bytes())
    }

    /// The inverse of [`Self::as_tag`].
    pub(crate) const fn from_tag(tag: u64) -> Self {
        Self(i64::from_ne_bytes(tag.to_ne_bytes()))
    }

    /// Returns the next version, or `None` on overflow.
    #[must_use]
    pub fn next(self) -> Option<Self> {
        self.0.checked_add(1).map(Self)
    }

    /// Returns the previous version, or `None` on overflow.
    #[must_use]
    pub fn before(self) -> Option<Self> {
        self.0.checked_sub(1).map(Self)
    }
}

impl fmt::Display for Version {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(value: &str) -> Option<i64> {
        Version::from_header(value.as_bytes()).map(|version| version.0)
    }

    #[test]
    fn decimal_numbers_of_64_bits_are_versions() {
        for (value, expected) in [
            ("0", 0),
            ("-0", 0),
            ("-5", -5),
            ("+7", 7),
            ("0042", 42),
            ("9223372036854775807", i64::MAX),
            ("-9223372036854775808", i64::MIN),
            ("00000000000000000000000000000000000000000001", 1),
        ] {
            assert_eq!(read(value), Some(expected), "{value}");
        }
    }

    #[test]
    fn times_are_versions_in_milliseconds() {
        assert_eq!(read("2024-02-29T12:00:00.5+01:30"), Some(1_709_202_600_500));
        for text in [
            "2026-03-01T10:00:01.123+0000",
            "2026-03-01 10:00:01.123456+00",
            "2026-03-01 10:00:01.123 UTC",
            "1772359201.123456",
        ] {
            assert_eq!(read(text), Some(1_772_359_201_123), "{text}");
        }
        assert_eq!(read("1969-12-31T23:59:59Z"), Some(-1_000));
    }

    #[test]
    fn other_values_are_rejected() {
        for value in [
            "",
            "-",
            "+",
            "--5",
            "+-5",
            "ten",
            "1e3",
            "12.5",
            "12,5",
            "1_000",
            "0x10",
            " 7",
            " 1772359201",
            "7 ",
            "7\n",
            "7\0",
            "٧",
            "9223372036854775808",
            "-9223372036854775809",
            "99999999999999999999999999",
            "NaN",
            "2024-02-29",
            "null",
        ] {
            assert_eq!(read(value), None, "{value:?}");
        }
        assert_eq!(Version::from_header(b"\xff"), None);
        assert_eq!(Version::from_header(b"7\xff"), None);
    }

    #[test]
    fn every_version_has_a_next_but_the_largest() {
        assert_eq!(Version(-1).next(), Some(Version(0)));
        assert_eq!(Version(i64::MIN).next(), Some(Version(i64::MIN + 1)));
        assert_eq!(Version(i64::MAX - 1).next(), Some(Version(i64::MAX)));
        assert_eq!(Version(i64::MAX).next(), None);
    }

    #[test]
    fn a_version_round_trips_through_display() {
        for version in [i64::MIN, -1, 0, 12, i64::MAX].map(Version) {
            assert_eq!(
                Version::from_header(version.to_string().as_bytes()),
                Some(version)
            );
        }
    }
}
