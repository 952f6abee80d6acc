//! Decimals: a two's complement integer, with the scale taken from the schema.

use num_bigint::{BigInt, Sign};

/// PostgreSQL's limit, the highest of the common databases.
pub(crate) const MOST_DIGITS: usize = 1_000;
/// Enough for that many digits. Formatting takes time quadratic in the length.
pub(crate) const MOST_BYTES: usize = 512;
/// The digits of the largest 64-bit integer.
const DIGITS_OF_LONG: usize = 19;

/// Formats a decimal with exactly `scale` fractional digits.
pub(crate) fn digits(bytes: &[u8], scale: usize) -> String {
    let number = BigInt::from_signed_bytes_be(bytes);
    let sign = if number.sign() == Sign::Minus {
        "-"
    } else {
        ""
    };
    with_point(sign, &number.magnitude().to_string(), scale)
}

/// Puts the decimal point before the last `scale` digits, and adds the zeros that this needs.
pub(crate) fn with_point(sign: &str, digits: &str, scale: usize) -> String {
    let digits = format!("{digits:0>width$}", width = scale + 1);
    let (whole, fraction) = digits.split_at(digits.len() - scale);
    format!(
        "{sign}{whole}{}{fraction}",
        if scale == 0 { "" } else { "." }
    )
}

/// Encodes text like `-12.50` or `1E-9` in `size` bytes, or in as few as possible. `None` if it is invalid or
/// would be rounded or truncated.
pub(super) fn bytes(
    text: &str,
    (precision, scale): (usize, usize),
    size: Option<usize>,
) -> Option<Vec<u8>> {
    let number: BigInt = unscaled(text, (precision, scale))?.parse().ok()?;
    let least = number.to_signed_bytes_be();
    let padding = match size {
        None => 0,
        Some(size) if size > MOST_BYTES => return None,
        Some(size) => size.checked_sub(least.len())?,
    };
    Some(
        [
            vec![
                if number.sign() == Sign::Minus {
                    0xff
                } else {
                    0
                };
                padding
            ],
            least,
        ]
        .concat(),
    )
}

/// Reads text like `3`, `3.0` or `1e3`. `None` if it is not exactly a 64-bit integer.
pub(super) fn integer(text: &str) -> Option<i64> {
    let converted = || unscaled(text, (DIGITS_OF_LONG, 0))?.parse().ok();
    text.parse().ok().or_else(converted)
}

/// The digits of a number times 10 to the power of `scale`, with a sign. `None` if that is not an
/// integer of up to `precision` digits.
fn unscaled(text: &str, (precision, scale): (usize, usize)) -> Option<String> {
    let (mantissa, exponent) = text.split_once(['e', 'E']).unwrap_or((text, "0"));
    let exponent: i64 = exponent.parse().ok()?;
    let sign = if mantissa.starts_with('-') { "-" } else { "" };
    let mantissa = mantissa.strip_prefix(['-', '+']).unwrap_or(mantissa);
    let (whole, fraction) = mantissa.split_once('.').unwrap_or((mantissa, ""));
    let digits = [whole, fraction].concat();
    if digits.is_empty() || !digits.bytes().all(|digit| digit.is_ascii_digit()) {
        return None;
    }
    let significant = digits.trim_matches('0');
    if significant.is_empty() {
        return Some("0".to_owned());
    }
    let trailing = digits.len() - digits.trim_end_matches('0').len();
    let zeros = i64::try_from(scale + trailing)
        .ok()?
        .checked_add(exponent)?
        .checked_sub(fraction.len().try_into().ok()?)?;
    // A negative count means that digits would be lost.
    let zeros = usize::try_from(zeros).ok()?;
    (significant.len().checked_add(zeros)? <= precision.min(MOST_DIGITS))
        .then(|| [sign, significant, &"0".repeat(zeros)].concat())
}
