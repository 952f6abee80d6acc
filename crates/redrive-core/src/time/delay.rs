//! Parses the delay that a failure asks for, in `Retry-After` or in a consumer's header.

use std::time::Duration;

use super::timestamp::{self, ParsedTimestamp};
use super::{Timestamp, duration};

/// Reads a number of seconds, a [duration] with units, or a [timestamp] with a zone. A past time is a zero
/// delay. The result is rounded up to seconds, so that no retry is early.
pub fn parse(text: &str, now: Timestamp) -> Option<Duration> {
    let text = text.trim();
    let delay = match (timestamp::parse(text), timestamp::decimal(text)) {
        (Ok(ParsedTimestamp::Exact(until)), _) => until.since(now),
        // RFC 9110 allows only digits, but servers also send `10.0`.
        (_, Some((whole, fraction))) => {
            let seconds = format!("0{whole}").parse().unwrap_or(u64::MAX);
            Duration::new(seconds, fraction.bytes().any(|digit| digit != b'0').into())
        }
        (_, None) => duration::read(text).ok()?,
    };
    let seconds = delay
        .as_secs()
        .saturating_add((delay.subsec_nanos() > 0).into());
    Some(Duration::from_secs(seconds.min(u32::MAX.into())))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// 2026-12-26 14:03:26 UTC.
    const NOW: Timestamp = Timestamp::from_millis(1_798_293_806_000);

    #[test]
    fn every_form_is_rounded_up_to_seconds() {
        for (text, seconds) in [
            ("120", 120),
            (" 8.0 ", 8),
            ("8.25", 9),
            ("0.000", 0),
            (".5", 1),
            ("7.", 7),
            ("1.00000000000000000001", 2),
            ("99999999999999999999999", u64::from(u32::MAX)),
            ("1m30s", 90),
            ("500ms", 1),
            ("1798293814", 8),
            ("1798293814.5", 9),
            ("1798293814000", 8),
            ("1798293000", 0),
            ("Sat, 26 Dec 2026 14:03:34 GMT", 8),
            ("Saturday, 26-Dec-26 14:03:34 GMT", 8),
            ("2026-12-26T15:03:34+01:00", 8),
        ] {
            assert_eq!(
                parse(text, NOW),
                Some(Duration::from_secs(seconds)),
                "{text}"
            );
        }
    }

    #[test]
    fn an_invalid_or_ambiguous_value_is_no_delay() {
        let ambiguous = ["2026-12-26 14:03:34", "1,5", "1M"];
        let invalid = [
            "",
            "soon",
            "-1",
            "-1.5",
            ".",
            "1.2.3",
            "1e3",
            "NaN",
            "Wed, 21 Oct",
        ];
        for text in ambiguous.into_iter().chain(invalid) {
            assert_eq!(parse(text, NOW), None, "{text}");
        }
    }
}
