//! Parses a time, whether it comes from the topology, the command line, a record or a response: RFC 3339,
//! `2026-12-26 14:03:26 UTC`, `2026-12-26`, an HTTP or email date, Go's `Time.String`, or Unix
//! seconds or milliseconds.

use std::time::UNIX_EPOCH;

use jiff::civil::{self, Time};
use jiff::fmt::rfc2822::DateTimeParser;
use jiff::fmt::temporal::Pieces;

use super::duration::{self, DurationError};
use super::{Timestamp, rfc3339};

const MALFORMED: &str = "expected an existing date as YYYY-MM-DD, with an optional time and offset";
const NAMED_ZONE: &str = "the only zone name that is known is UTC; write an offset, like `+02:00`";
const NO_UNIT: &str =
    "a number has no unit; only Unix seconds (10 digits) and milliseconds (13 digits) need none";

/// Why a text is refused where UTC is not assumed.
pub const NO_ZONE: &str = "it has no time zone; add `UTC` or an offset";

/// A timestamp, and whether its time zone was explicit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ParsedTimestamp<T = Timestamp> {
    Exact(T),
    /// The text names no zone.
    AssumingUtc(T),
}

/// Parses a timestamp. The error describes why the text is invalid.
pub fn parse(text: &str) -> Result<ParsedTimestamp, &'static str> {
    let time = |micros: i64| Timestamp::from_millis(micros.div_euclid(1_000));
    Ok(match parse_micros(text)? {
        ParsedTimestamp::Exact(micros) => ParsedTimestamp::Exact(time(micros)),
        ParsedTimestamp::AssumingUtc(micros) => ParsedTimestamp::AssumingUtc(time(micros)),
    })
}

/// Like [`parse`], in Unix microseconds.
pub(crate) fn parse_micros(text: &str) -> Result<ParsedTimestamp<i64>, &'static str> {
    let text = text.trim();
    if let Some(micros) = rfc3339::parse_micros(text.as_bytes()) {
        return Ok(ParsedTimestamp::Exact(micros));
    }
    if let Some(millis) = text.strip_suffix(" ms since 1970") {
        let micros = millis
            .parse()
            .ok()
            .and_then(|millis: i64| millis.checked_mul(1_000));
        return micros.map(ParsedTimestamp::Exact).ok_or(MALFORMED);
    }
    if let Some((whole, fraction)) = decimal(text) {
        return unix_micros(whole, fraction)
            .map(ParsedTimestamp::Exact)
            .ok_or(NO_UNIT);
    }
    match scientific(text)
        .or_else(|| http_date(text))
        .or_else(|| email_date(text))
    {
        Some(micros) => Ok(ParsedTimestamp::Exact(micros)),
        None => date_and_time(without_zone_name(text).unwrap_or(text)),
    }
}

/// Whether a text is a time but for its missing zone.
pub(crate) fn lacks_zone(text: &[u8]) -> bool {
    str::from_utf8(text)
        .is_ok_and(|text| matches!(parse(text), Ok(ParsedTimestamp::AssumingUtc(_))))
}

/// Like [`parse`], but also accepts a duration before `now`, such as `2h` or `2h ago`.
pub fn parse_or_ago(text: &str, now: Timestamp) -> Result<Timestamp, &'static str> {
    let text = text.trim();
    match (
        duration::read(text.strip_suffix(" ago").unwrap_or(text)),
        parse(text),
    ) {
        (Ok(ago), _) => Ok(now.minus(ago)),
        (Err(_), Ok(ParsedTimestamp::Exact(time) | ParsedTimestamp::AssumingUtc(time))) => Ok(time),
        (
            Err(DurationError::Malformed | DurationError::NoUnit | DurationError::Colon),
            Err(cause),
        ) => Err(cause),
        (Err(error), Err(_)) => Err(error.cause()),
    }
}

/// The digits of an unsigned number, before and after its point.
pub(super) fn decimal(text: &str) -> Option<(&str, &str)> {
    let (whole, fraction) = text.split_once('.').unwrap_or((text, ""));
    let mut digits = whole.bytes().chain(fraction.bytes()).peekable();
    (digits.peek().is_some() && digits.all(|byte| byte.is_ascii_digit()))
        .then_some((whole, fraction))
}

/// From 2001 to 2286, Unix seconds have 10 digits, milliseconds 13, and microseconds 16.
fn unix_micros(whole: &str, fraction: &str) -> Option<i64> {
    if !matches!(whole.len(), 10 | 13) || whole.starts_with('0') {
        return None;
    }
    let digits = format!("{whole}{fraction}");
    format!("{digits:0<16.16}").parse().ok()
}

/// Unix seconds or milliseconds as Java prints a `double`: `1.7723592011234E9`.
fn scientific(text: &str) -> Option<i64> {
    let (mantissa, exponent) = text.split_once(['e', 'E'])?;
    let (first, rest) = decimal(mantissa).filter(|(first, _)| first.len() == 1)?;
    let exponent: u8 = exponent.parse().ok()?;
    let digits = format!("{first}{rest:0<15}");
    let (whole, fraction) = digits.split_at_checked(usize::from(exponent) + 1)?;
    unix_micros(whole, fraction)
}

fn http_date(text: &str) -> Option<i64> {
    let since_epoch = httpdate::parse_http_date(text)
        .ok()?
        .duration_since(UNIX_EPOCH);
    since_epoch.ok()?.as_micros().try_into().ok()
}

/// RFC 2822 with a numeric offset. jiff would read an unknown zone name as UTC.
fn email_date(text: &str) -> Option<i64> {
    let before_comment = text.split('(').next()?;
    let zone = before_comment.split_whitespace().next_back()?;
    if !zone.starts_with(['+', '-']) {
        return None;
    }
    let time = DateTimeParser::new().parse_timestamp(text).ok()?;
    Some(time.as_microsecond())
}

/// Cuts Go's `2026-03-01 10:00:01 +0100 CET m=+0.5` after its offset. A zone without a name is `+01`
/// there, and `m` is the monotonic clock.
fn without_zone_name(text: &str) -> Option<&str> {
    let text = text.split(" m=").next()?;
    let (time, name) = text.rsplit_once(' ')?;
    let (_, offset) = time.rsplit_once(' ')?;
    if !offset.starts_with(['+', '-']) || name.len() < 3 {
        return None;
    }
    // These must agree with the offset.
    if ["UTC", "GMT"]
        .iter()
        .any(|utc| name.eq_ignore_ascii_case(utc))
    {
        return Some(text);
    }
    (name.bytes().all(|byte| byte.is_ascii_alphabetic()) || offset.starts_with(name))
        .then_some(time)
}

fn date_and_time(text: &str) -> Result<ParsedTimestamp<i64>, &'static str> {
    let text = text
        .to_ascii_uppercase()
        .replace(" +", "+")
        .replace(" -", "-");
    let in_utc = ["UTC", "GMT", "Z"]
        .into_iter()
        .find_map(|zone| text.strip_suffix(zone));
    let local = in_utc.unwrap_or(&text).trim_end();
    let dashed = if local.find('/') == Some(4) {
        local.replacen('/', "-", 2)
    } else {
        local.to_owned()
    };
    let pieces = Pieces::parse(&dashed).map_err(|_| cause(local))?;
    let offset = pieces
        .to_numeric_offset()
        .map(|offset| i64::from(offset.seconds()));
    match (offset, in_utc) {
        (None, _) if pieces.time_zone_annotation().is_some() => return Err(NAMED_ZONE),
        (Some(seconds), Some(_)) if seconds != 0 => return Err("it has both an offset and UTC"),
        _ => {}
    }
    let since_epoch = pieces
        .date()
        .to_datetime(pieces.time().unwrap_or(Time::midnight()))
        .duration_since(civil::datetime(1970, 1, 1, 0, 0, 0, 0));
    // jiff reads a leap second as the second before it, and `Timestamp::from_rfc3339` as the one
    // after.
    let shift = i64::from(local.contains(":60")) - offset.unwrap_or(0);
    let micros = i64::try_from(since_epoch.as_nanos().div_euclid(1_000)).map_err(|_| MALFORMED)?;
    let micros = micros + shift * 1_000_000;
    Ok(if offset.is_some() || in_utc.is_some() {
        ParsedTimestamp::Exact(micros)
    } else {
        ParsedTimestamp::AssumingUtc(micros)
    })
}

/// Explains why an upper-cased text is not a valid date.
fn cause(text: &str) -> &'static str {
    let (date, time) = text.split_once([' ', 'T']).unwrap_or((text, ""));
    let numbers: Vec<&str> = date.split(['/', '.', '-']).collect();
    let zone = time
        .rsplit(|c: char| c.is_ascii_digit())
        .next()
        .unwrap_or_default()
        .trim();
    match numbers.as_slice() {
        [first, _, _] if first.len() <= 2 && first.parse::<u8>().is_ok() => {
            "it may begin with the day or with the month; write YYYY-MM-DD"
        }
        [_, _, _] if matches!(zone, "AM" | "PM") => "use the 24-hour clock",
        [_, _, _] if zone.starts_with(|c: char| c.is_ascii_alphabetic()) => NAMED_ZONE,
        [time] if time.contains(':') => "it has no date",
        _ => MALFORMED,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// By `date -u -d '2026-12-26 14:03:26' +%s`.
    const AT: i64 = 1_798_293_806_000;
    const MIDNIGHT: i64 = AT - (14 * 3_600 + 3 * 60 + 26) * 1_000;

    #[test]
    fn a_time_with_a_zone_is_exact() {
        for (text, millis) in [
            ("2026-12-26T14:03:26Z", AT),
            ("2026-12-26 14:03:26 UTC", AT),
            ("2026-12-26t14:03:26.5 utc", AT + 500),
            ("2026-12-26 15:03:26 +0100", AT),
            ("2026-12-26 09:03:26-05", AT),
            ("2026-12-26 14:03:26 +0000 UTC", AT),
            ("2026-12-26T15:03:26+01:00[Europe/Berlin]", AT),
            ("2026-12-26T14:03Z", AT - 26_000),
            ("2026-12-26T14:03:60Z", AT + 34_000),
            ("2026-12-26 UTC", MIDNIGHT),
            ("1798293806000", AT),
            ("1798293806", AT),
            ("1798293806.123456", AT + 123),
            ("1798293806000.5", AT),
            ("1.7982938065E9", AT + 500),
            ("1.798293806e+12", AT),
            ("Sat, 26 Dec 2026 14:03:26 GMT", AT),
            ("Sat, 26 Dec 2026 15:03:26 +0100", AT),
            ("26 Dec 2026 09:03:26 -0500 (EST)", AT),
            ("2026-12-26 15:03:26.123 +0100 CET", AT + 123),
            ("2026-12-26 11:03:26 -0300 -03", AT),
            ("2026-12-26 14:03:26 +0000 UTC m=+0.000012", AT),
            ("1798293806000 ms since 1970", AT),
            ("1969-12-31 23:59:59.9995 UTC", -1),
        ] {
            assert_eq!(
                parse(text),
                Ok(ParsedTimestamp::Exact(Timestamp::from_millis(millis))),
                "{text}"
            );
        }
    }

    #[test]
    fn a_time_without_a_zone_is_marked_as_assuming_utc() {
        for (text, millis) in [
            ("2026-12-26", MIDNIGHT),
            ("2026/12/26", MIDNIGHT),
            ("2026-12-26 10:00", MIDNIGHT + 36_000_000),
            ("2026-12-26T14:03:26", AT),
        ] {
            assert_eq!(
                parse(text),
                Ok(ParsedTimestamp::AssumingUtc(Timestamp::from_millis(millis))),
                "{text}"
            );
        }
    }

    #[test]
    fn a_duration_is_relative_to_now() {
        let now = Timestamp::from_millis(AT);
        for text in ["90m", "1h30m", "1.5 hours ago", "2026-12-26 12:33:26"] {
            assert_eq!(
                parse_or_ago(text, now),
                Ok(Timestamp::from_millis(AT - 5_400_000)),
                "{text}"
            );
        }
    }

    #[test]
    fn errors_name_their_cause() {
        for (text, cause) in [
            ("01/02/2026", "day or with the month"),
            ("1.2.2026 10:00", "day or with the month"),
            ("2026-12-26 10:00 IST", "zone name"),
            ("2026-12-26T10:00[Europe/Berlin]", "zone name"),
            ("2026-12-26 10:00 pm", "24-hour"),
            ("2026-12-26 10:00+01:00 UTC", "both"),
            ("2026-12-26 10:00:00 +0100 UTC", "both"),
            ("Sat, 26 Dec 2026 15:03:26 CET", "existing date"),
            ("10:00:00", "no date"),
            ("2026-02-30", "existing date"),
            ("17982938", "no unit"),
            ("1M", "months"),
        ] {
            let error = parse_or_ago(text, Timestamp::from_millis(AT)).unwrap_err();
            assert!(error.contains(cause), "{text}: {error}");
        }
    }
}
