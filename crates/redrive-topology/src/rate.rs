//! Parses rates such as `900/s`, `100/min`, `100/5m` and `2.5/s`.

use crate::duration::{self, COMMA, DurationError, has_comma_between_digits, is_decimal};
use redrive_core::config::limits::Rate;

const COUNT: &str = "the count must be above 0 and at most 4294967295";

/// Parses a rate. A fractional count becomes an integer over a longer period: `2.5/s` is `5/2s`.
pub fn parse(text: &str) -> Result<Rate, &'static str> {
    if has_comma_between_digits(text) {
        return Err(COMMA);
    }
    let (count, per) = text
        .split_once('/')
        .or_else(|| text.split_once(" per "))
        .ok_or("it has no period, such as `/s`")?;
    let (count, periods) = fraction(count.trim()).ok_or(COUNT)?;
    let per = per.trim();
    let has_number = per.starts_with(is_decimal) || per.starts_with(['P', 'p']);
    let per = duration::read(&format!("{}{per}", if has_number { "" } else { "1" }))
        .map_err(DurationError::cause)?;
    if per.is_zero() {
        return Err("its period is zero");
    }
    Ok(Rate {
        count,
        per: per.saturating_mul(periods),
    })
}

/// A decimal number above 0 as numerator and denominator, in lowest terms.
fn fraction(text: &str) -> Option<(u32, u32)> {
    let (whole, decimals) = text.split_once('.').unwrap_or((text, ""));
    if !decimals.bytes().all(|byte| byte.is_ascii_digit()) {
        return None;
    }
    let mut numerator = format!("{whole}{decimals}")
        .parse::<u64>()
        .ok()
        .filter(|count| *count > 0)?;
    let mut denominator = 10u64.checked_pow(decimals.len().try_into().ok()?)?;
    for factor in [2, 5] {
        while numerator.is_multiple_of(factor) && denominator.is_multiple_of(factor) {
            numerator /= factor;
            denominator /= factor;
        }
    }
    Some((numerator.try_into().ok()?, denominator.try_into().ok()?))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_unambiguous_form_is_read_and_prints_as_itself() {
        for (canonical, forms) in [
            (
                "100/1s",
                &[
                    "100/s",
                    "100/sec",
                    "100 / second",
                    "100 per second",
                    "100.00/s",
                    "100/PT1S",
                ][..],
            ),
            ("100/1m", &["100/m", "100/min", "+100/60s"]),
            ("100/90m", &["100/1h30m"]),
            ("5/2s", &["2.5/s", "2.50/s"]),
            ("1/2d", &["0.5/d"]),
        ] {
            for form in forms.iter().chain([&canonical]) {
                assert_eq!(
                    parse(form).map(|rate| rate.to_string()).as_deref(),
                    Ok(canonical),
                    "{form}"
                );
            }
        }
    }

    #[test]
    fn errors_name_their_cause() {
        for (text, cause) in [
            ("100", "no period"),
            ("100/", "no unit"),
            ("1,000/s", "comma"),
            ("0/s", "count"),
            ("-1/s", "count"),
            (".+5/s", "count"),
            ("4294967296/s", "count"),
            ("1/0s", "zero"),
            ("100/M", "months"),
        ] {
            assert!(parse(text).unwrap_err().contains(cause), "{text}");
        }
    }
}
