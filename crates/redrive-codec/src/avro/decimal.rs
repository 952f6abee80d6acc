//! Decimals: a whole number in two's complement, and the scale of its schema.

use num_bigint::{BigInt, Sign};

/// PostgreSQL's limit, the highest of the common databases.
pub(super) const MOST_DIGITS: usize = 1_000;
/// Room for as many digits. To spell a number takes time by the square of its length.
pub(super) const MOST_BYTES: usize = 512;

/// With exactly `scale` digits behind the point.
pub(super) fn digits(bytes: &[u8], scale: usize) -> String {
    let number = BigInt::from_signed_bytes_be(bytes);
    let sign = if number.sign() == Sign::Minus {
        "-"
    } else {
        ""
    };
    let digits = format!(
        "{:0>width$}",
        number.magnitude().to_string(),
        width = scale + 1
    );
    let (whole, fraction) = digits.split_at(digits.len() - scale);
    format!(
        "{sign}{whole}{}{fraction}",
        if scale == 0 { "" } else { "." }
    )
}

/// The bytes of a text like `-12.50`, as few as it takes or `size`; `None` where it is none, or would have to be rounded or cut.
pub(super) fn bytes(
    text: &str,
    (precision, scale): (usize, usize),
    size: Option<usize>,
) -> Option<Vec<u8>> {
    let (sign, text) = text
        .strip_prefix('-')
        .map_or(("", text), |rest| ("-", rest));
    let (whole, fraction) = text.split_once('.').unwrap_or((text, ""));
    let fraction = fraction.trim_end_matches('0');
    let is_plain = !whole.is_empty()
        && whole
            .bytes()
            .chain(fraction.bytes())
            .all(|digit| digit.is_ascii_digit());
    let digits = format!("{whole}{fraction:0<scale$}");
    let digits = digits.trim_start_matches('0');
    if !is_plain || fraction.len() > scale || digits.len() > precision.min(MOST_DIGITS) {
        return None;
    }
    let number: BigInt = format!("{sign}0{digits}").parse().ok()?;
    let least = number.to_signed_bytes_be();
    let padding = size.map_or(Some(0), |size| {
        size.checked_sub(least.len()).filter(|_| size <= MOST_BYTES)
    })?;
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
