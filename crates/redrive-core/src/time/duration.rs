//! Parses durations such as `250ms`, `1h30m`, `1.5 s`, `7d 5s` and `PT5S`. Names use the canonical
//! form of [`crate::time::format_duration`].

use std::time::Duration;

use jiff::{Span, SpanRelativeTo};

/// The units of the canonical form, in milliseconds.
const UNITS: [(&str, u64); 5] = [
    ("d", 86_400_000),
    ("h", 3_600_000),
    ("m", 60_000),
    ("s", 1_000),
    ("ms", 1),
];
/// Units for which jiff accepts no fraction, in hours.
const LONG_UNITS: [(&[&str], u32); 2] = [
    (&["d", "day", "days"], 24),
    (&["w", "wk", "wks", "week", "weeks"], 7 * 24),
];

/// The error message for a comma between digits.
pub const COMMA: &str =
    "a comma may mark decimals or thousands; use a point for decimals, and no thousands separator";

/// The error returned for an invalid duration.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("`{text}` is not a duration: {}", read(text).err().map_or("", DurationError::cause))]
pub struct BadDuration {
    /// The invalid input.
    pub text: String,
}

/// The reason why a duration is invalid.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DurationError {
    Malformed,
    NoUnit,
    Comma,
    Colon,
    CapitalM,
    Calendar,
    Negative,
    TooFine,
}

impl DurationError {
    pub const fn cause(self) -> &'static str {
        match self {
            Self::Malformed => "expected numbers with the units w, d, h, m, s or ms, largest first",
            Self::NoUnit => "it has no unit; add one, such as `ms` or `s`",
            Self::Comma => COMMA,
            Self::Colon => {
                "with colons it may be hours, minutes or a time of day; use units, like `1h30m`"
            }
            Self::CapitalM => "`M` may be minutes or months; write `m` for minutes",
            Self::Calendar => "months and years have no fixed length; use days, like `30d`",
            Self::Negative => "it is negative",
            Self::TooFine => "it is not a whole number of milliseconds",
        }
    }
}

/// Parses a duration: numbers with units, largest first, or ISO 8601. A day has 24 hours.
///
/// # Errors
///
/// Fails if the text is malformed, is ambiguous, or is not a whole number of milliseconds below
/// 2^64.
pub fn parse(text: &str) -> Result<Duration, BadDuration> {
    read(text).map_err(|_| BadDuration {
        text: text.to_owned(),
    })
}

/// Like [`parse`], but the error does not contain the input.
pub fn read(text: &str) -> Result<Duration, DurationError> {
    let text = text.trim();
    if let Some(duration) = canonical(text) {
        return Ok(duration);
    }
    if has_comma_between_digits(text) {
        return Err(DurationError::Comma);
    }
    if !text.is_empty() && text.chars().all(is_decimal) {
        return Err(DurationError::NoUnit);
    }
    if text.contains(':') {
        return Err(if text.starts_with(is_decimal) {
            DurationError::Colon
        } else {
            DurationError::Malformed
        });
    }
    if !text.starts_with(['P', 'p'])
        && text
            .split(|c: char| !c.is_alphabetic())
            .any(|unit| unit == "M")
    {
        return Err(DurationError::CapitalM);
    }
    let text = text.to_ascii_lowercase();
    let (number, unit) = text.split_at(text.find(|c| !is_decimal(c)).unwrap_or(text.len()));
    let duration = match LONG_UNITS
        .iter()
        .find(|(names, _)| names.contains(&unit.trim_start()))
    {
        Some((_, hours)) => span(&format!("{number}h"))?.saturating_mul(*hours),
        None => span(&text)?,
    };
    if duration.subsec_nanos().is_multiple_of(1_000_000) {
        Ok(duration)
    } else {
        Err(DurationError::TooFine)
    }
}

pub fn has_comma_between_digits(text: &str) -> bool {
    text.as_bytes()
        .windows(3)
        .any(|three| matches!(three, [b'0'..=b'9', b',', b'0'..=b'9']))
}

pub const fn is_decimal(character: char) -> bool {
    character.is_ascii_digit() || character == '.'
}

/// Parses one integer and one unit. This supports durations beyond jiff's 20,000 years.
fn canonical(text: &str) -> Option<Duration> {
    let (number, unit) =
        text.split_at_checked(text.bytes().take_while(u8::is_ascii_digit).count())?;
    let (_, millis) = UNITS.into_iter().find(|(name, _)| *name == unit)?;
    number
        .parse::<u64>()
        .ok()?
        .checked_mul(millis)
        .map(Duration::from_millis)
}

fn span(text: &str) -> Result<Duration, DurationError> {
    let span: Span = text.parse().map_err(|_| DurationError::Malformed)?;
    if span.get_years() != 0 || span.get_months() != 0 {
        return Err(DurationError::Calendar);
    }
    let signed = span
        .to_duration(SpanRelativeTo::days_are_24_hours())
        .map_err(|_| DurationError::Malformed)?;
    Duration::try_from(signed).map_err(|_| DurationError::Negative)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::time::{format_duration, lasting};

    #[test]
    fn every_unit_is_read() {
        let read = ["250ms", "5s", "1m", "2h", "14d", "0s", "007s"]
            .map(|text| parse(text).unwrap().as_millis());
        assert_eq!(
            read,
            [250, 5_000, 60_000, 7_200_000, 1_209_600_000, 0, 7_000]
        );
    }

    #[test]
    fn every_unambiguous_form_has_one_canonical_form() {
        for (canonical, forms) in [
            (
                "90m",
                &[
                    "1h30m",
                    "1h 30m",
                    "1.5h",
                    "1 hour, 30 minutes",
                    "PT1H30M",
                    "pt90m",
                    "5400s",
                ][..],
            ),
            ("1500ms", &["1.5s", "1s 500ms", "PT1.5S", "1500MS"]),
            ("5s", &["5 s", " 5s\n", "5sec", "5 seconds", "5S", "PT5S"]),
            ("1m", &["1min", "1 MIN", "60s"]),
            ("7d", &["1w", "P1W", "P7D", "168h", "1 week"]),
            ("36h", &["1.5d", "1.5 days", "P1DT12H"]),
            ("604805s", &["7d 5s"]),
        ] {
            for form in forms {
                assert_eq!(
                    parse(form).map(format_duration).as_deref(),
                    Ok(canonical),
                    "{form}"
                );
            }
        }
    }

    #[test]
    fn errors_name_their_cause() {
        for (error, texts) in [
            (
                DurationError::Malformed,
                &["", "s", "soon", "30m1h", "٣s", "213503982335d"][..],
            ),
            (DurationError::NoUnit, &["5", "1.5"]),
            (DurationError::Comma, &["1,500s", "PT1,5S"]),
            (DurationError::Colon, &["1:30", "10:00:00"]),
            (DurationError::CapitalM, &["1M", "1h 30M"]),
            (DurationError::Calendar, &["1mo", "1y", "P1M"]),
            (DurationError::Negative, &["-5s", "5s ago"]),
            (DurationError::TooFine, &["5\u{b5}s", "1.5ms"]),
        ] {
            for text in texts {
                assert_eq!(read(text), Err(error), "{text}");
                assert!(
                    parse(text)
                        .unwrap_err()
                        .to_string()
                        .ends_with(error.cause()),
                    "{text}"
                );
            }
        }
    }

    proptest! {
        #[test]
        fn a_duration_prints_as_the_same_duration(number in 0u64..=u64::MAX / 86_400_000, unit in "ms|s|m|h|d") {
            let time = parse(&format!("{number}{unit}")).unwrap();
            prop_assert_eq!(parse(&format_duration(time)), Ok(time));
        }

        #[test]
        fn a_rounded_duration_is_read_as_it_is_printed(seconds in 0u64..3_200_000_000) {
            let printed = lasting(Duration::from_secs(seconds));
            prop_assert_eq!(parse(&printed).map(lasting), Ok(printed));
        }

        #[test]
        fn any_text_that_is_a_duration_prints_as_the_same_duration(word in "([0-9.]{0,22}[dhmswµ ]{0,3}){1,2}") {
            if let Ok(time) = parse(&word) {
                prop_assert_eq!(parse(&format_duration(time)), Ok(time));
            }
        }
    }
}
