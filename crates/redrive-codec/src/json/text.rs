//! Unescapes JSON strings.

use std::borrow::Cow;

/// Unescapes the content of a well-formed string. `None` if it has an unpaired surrogate.
pub(crate) fn unescaped(written: &str) -> Option<Cow<'_, str>> {
    let Some((plain, mut rest)) = written.split_once('\\') else {
        return Some(Cow::Borrowed(written));
    };
    let mut text = String::with_capacity(written.len());
    text.push_str(plain);
    loop {
        let mut characters = rest.chars();
        text.push(match characters.next()? {
            'b' => '\u{8}',
            'f' => '\u{c}',
            'n' => '\n',
            'r' => '\r',
            't' => '\t',
            'u' => {
                let (character, behind) = character(characters.as_str())?;
                characters = behind.chars();
                character
            }
            itself => itself,
        });
        match characters.as_str().split_once('\\') {
            None => {
                text.push_str(characters.as_str());
                return Some(Cow::Owned(text));
            }
            Some((plain, behind)) => {
                text.push_str(plain);
                rest = behind;
            }
        }
    }
}

/// Decodes the digits of a `\u` escape, and returns the character and the remaining text. A
/// character outside the BMP takes two escapes, a surrogate pair.
fn character(digits: &str) -> Option<(char, &str)> {
    let (first, rest) = unit(digits)?;
    let is_high_surrogate = (0xd800..0xdc00).contains(&first);
    if !is_high_surrogate {
        return Some((char::from_u32(first)?, rest));
    }
    let (second, rest) = unit(rest.strip_prefix("\\u")?)?;
    let low = second.checked_sub(0xdc00).filter(|low| *low < 0x400)?;
    let high = first.checked_sub(0xd800)?;
    Some((char::from_u32(0x1_0000 + (high << 10) + low)?, rest))
}

fn unit(digits: &str) -> Option<(u32, &str)> {
    let (digits, rest) = digits.split_at_checked(4)?;
    Some((u32::from_str_radix(digits, 16).ok()?, rest))
}
