//! Converts dates and times in ISO 8601 to the numbers of Avro's logical types.
//!
//! jiff's own parsers ignore the parts of a text that a type cannot hold, so they get only one part.

use jiff::civil::{Date, Time};

const EPOCH: Date = Date::constant(1970, 1, 1);
const NANOS_OF_MINUTE: i128 = 60_000_000_000;

/// The nanoseconds in one unit.
#[derive(Clone, Copy, Debug)]
pub(super) struct Unit(i128);

pub(super) const MILLIS: Unit = Unit(1_000_000);
pub(super) const MICROS: Unit = Unit(1_000);
pub(super) const NANOS: Unit = Unit(1);
const DAYS: Unit = Unit(24 * 60 * NANOS_OF_MINUTE);

/// The logical type of an `int` or a `long`.
#[derive(Clone, Copy, Debug)]
pub(super) enum Temporal {
    Date,
    Time(Unit),
    Instant(Unit),
    /// A timestamp without a time zone.
    Local(Unit),
}

impl Temporal {
    /// `None` if the text has another form, or if the number would be rounded.
    pub(super) fn parse(self, text: &str) -> Option<i64> {
        let (nanos, Unit(unit)) = match self {
            Self::Date => (date(text)?, DAYS),
            Self::Time(unit) => (time(text)?, unit),
            Self::Instant(unit) => {
                let (local, zone) = date_time(text)?;
                (local - offset(zone)?, unit)
            }
            Self::Local(unit) => {
                // `unwrap` writes such a timestamp with `Z`, and a handler may return it.
                let (local, _) = date_time(text).filter(|(_, zone)| ["", "Z"].contains(zone))?;
                (local, unit)
            }
        };
        if nanos % unit != 0 {
            return None;
        }
        i64::try_from(nanos / unit).ok()
    }

    pub(super) const fn describe(self) -> &'static str {
        match self {
            Self::Date => "a date like `2024-02-29`",
            Self::Time(_) => "a time like `12:00:00` that needs no rounding",
            Self::Instant(_) => "a timestamp like `2024-02-29T12:00:00Z` that needs no rounding",
            Self::Local(_) => "a timestamp like `2024-02-29T12:00:00` that needs no rounding",
        }
    }
}

/// Nanoseconds since 1970.
fn date(text: &str) -> Option<i128> {
    let is_date = matches!(text.as_bytes(), [_, _, _, _, b'-', _, _, b'-', _, _]);
    if !is_date {
        return None;
    }
    let date: Date = text.parse().ok()?;
    Some(date.duration_since(EPOCH).as_nanos())
}

/// Nanoseconds since midnight.
fn time(text: &str) -> Option<i128> {
    // jiff would read a leap second as the second before it.
    let is_time = text.chars().all(is_of_time) && text.contains(':') && !text.contains(":60");
    if !is_time {
        return None;
    }
    let time: Time = text.parse().ok()?;
    Some(time.duration_since(Time::midnight()).as_nanos())
}

/// Nanoseconds since 1970 on the local clock, and the text after the time.
fn date_time(text: &str) -> Option<(i128, &str)> {
    let (day, rest) = text.split_once(['T', 't', ' '])?;
    let zone = rest.trim_start_matches(is_of_time);
    Some((date(day)? + time(rest.strip_suffix(zone)?)?, zone))
}

/// Nanoseconds east of UTC.
fn offset(zone: &str) -> Option<i128> {
    // Java's `ZonedDateTime` adds the name of the zone in brackets.
    let named = zone.strip_suffix(']').and_then(|rest| rest.split_once('['));
    let (sign, digits) = match named
        .map_or(zone, |(offset, _)| offset)
        .split_at_checked(1)?
    {
        ("Z" | "z", "") => return Some(0),
        ("+", digits) => (1, digits),
        ("-", digits) => (-1, digits),
        _ => return None,
    };
    let (hours, minutes) = digits.split_at_checked(2)?;
    let minutes = match minutes {
        "" => "00",
        minutes => minutes.strip_prefix(':').unwrap_or(minutes),
    };
    Some(sign * time(&format!("{hours}:{minutes}"))?)
}

const fn is_of_time(letter: char) -> bool {
    matches!(letter, '0'..='9' | ':' | '.')
}
