//! Reads user-supplied text within a size limit, as UTF-8 or as the UTF-16 that Windows tools
//! write.

use std::fs::File;
use std::io::{self, BufRead, Read};
use std::path::Path;

use crate::size;

/// Far above any secret, schema or bundle of certificates that a topology names.
pub(crate) const MAX_REFERENCED_FILE_SIZE: u64 = 16 << 20;

/// The error returned when text cannot be read.
#[derive(Debug, thiserror::Error)]
pub enum TextError {
    #[error("it is larger than the limit of {}", size::format_size(*.0))]
    TooLarge(u64),
    #[error("it is neither UTF-8 nor UTF-16")]
    Encoding,
    #[error("line {0} is not UTF-8; save the file as UTF-8")]
    NotUtf8(usize),
    #[error(transparent)]
    Io(#[from] io::Error),
}

/// The text of a file of at most `limit` bytes. A byte order mark is kept.
pub fn read(path: &Path, limit: u64) -> Result<String, TextError> {
    let mut bytes = Vec::new();
    File::open(path)?
        .take(limit.saturating_add(1))
        .read_to_end(&mut bytes)?;
    check_size(bytes.len(), limit)?;
    match TextEncoding::of(&bytes) {
        TextEncoding::Utf8 => String::from_utf8(bytes).map_err(|error| {
            let before = error
                .as_bytes()
                .iter()
                .take(error.utf8_error().valid_up_to());
            TextError::NotUtf8(before.filter(|byte| **byte == b'\n').count() + 1)
        }),
        utf16 @ (TextEncoding::Utf16Le | TextEncoding::Utf16Be) => utf16.decode(bytes),
    }
}

/// The text of a file that a topology names, without a byte order mark.
pub fn read_named(path: &Path) -> Result<String, TextError> {
    read(path, MAX_REFERENCED_FILE_SIZE).map(strip_bom)
}

pub(crate) fn strip_bom(mut text: String) -> String {
    if text.starts_with('\u{feff}') {
        text.remove(0);
    }
    text
}

pub(crate) fn check_size(bytes: usize, limit: u64) -> Result<(), TextError> {
    if u64::try_from(bytes).is_ok_and(|bytes| bytes <= limit) {
        Ok(())
    } else {
        Err(TextError::TooLarge(limit))
    }
}

/// The lines of a stream with their line ends, each of at most `limit` bytes. Stop at the first
/// error.
pub fn lines(
    mut reader: impl BufRead,
    limit: u64,
) -> impl Iterator<Item = Result<String, TextError>> {
    const STEP: u64 = 1 << 20;
    let mut known = None;
    let mut next = move || {
        let mut reader = (&mut reader).take(limit.saturating_add(1));
        let mut line = Vec::new();
        if known.is_none() {
            (&mut reader).take(1).read_to_end(&mut line)?;
            if line != b"\n" || reader.fill_buf()?.first() == Some(&0) {
                (&mut reader).take(1).read_to_end(&mut line)?;
            }
        }
        let encoding = *known.get_or_insert_with(|| TextEncoding::of(&line));
        let end = encoding.line_end();
        while !line.ends_with(end) && (&mut reader).take(STEP).read_until(b'\n', &mut line)? > 0 {
            // Doubling the buffer of a long line would take three times the limit.
            if check_size(line.len(), STEP).is_err() {
                line.reserve_exact(reader.limit().try_into().unwrap_or(0));
            }
            // In UTF-16 that byte may be either half of a code unit.
            if !line.len().is_multiple_of(end.len()) {
                (&mut reader).take(1).read_to_end(&mut line)?;
            }
        }
        check_size(line.len(), limit)?;
        (!line.is_empty())
            .then(|| encoding.decode(line).map(strip_bom))
            .transpose()
    };
    std::iter::from_fn(move || next().transpose())
}

#[derive(Clone, Copy, Debug)]
enum TextEncoding {
    Utf8,
    Utf16Le,
    Utf16Be,
}

impl TextEncoding {
    /// Detects the encoding from the byte order mark, or from the zero byte of a leading ASCII
    /// character.
    const fn of(start: &[u8]) -> Self {
        match start {
            [0xff, 0xfe, ..] | [1..=0x7f, 0, ..] => Self::Utf16Le,
            [0xfe, 0xff, ..] | [0, 1..=0x7f, ..] => Self::Utf16Be,
            _ => Self::Utf8,
        }
    }

    const fn line_end(self) -> &'static [u8] {
        match self {
            Self::Utf8 => b"\n",
            Self::Utf16Le => b"\n\0",
            Self::Utf16Be => b"\0\n",
        }
    }

    fn decode(self, bytes: Vec<u8>) -> Result<String, TextError> {
        let unit = match self {
            Self::Utf8 => return String::from_utf8(bytes).map_err(|_| TextError::Encoding),
            Self::Utf16Le => u16::from_le_bytes,
            Self::Utf16Be => u16::from_be_bytes,
        };
        let (pairs, []) = bytes.as_chunks::<2>() else {
            return Err(TextError::Encoding);
        };
        char::decode_utf16(pairs.iter().copied().map(unit))
            .collect::<Result<_, _>>()
            .map_err(|_| TextError::Encoding)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Has a byte 0x0a in either half of a code unit.
    const TEXT: &str = "a\u{10a}\u{a00}\u{100}\u{a41}😀\r\n\nlast";

    fn encodings(text: &str) -> Vec<Vec<u8>> {
        let all = |text: String| {
            let utf16 = |bytes: fn(u16) -> [u8; 2]| text.encode_utf16().flat_map(bytes).collect();
            [
                utf16(u16::to_le_bytes),
                utf16(u16::to_be_bytes),
                text.clone().into_bytes(),
            ]
        };
        [text.to_owned(), format!("\u{feff}{text}")]
            .into_iter()
            .flat_map(all)
            .collect()
    }

    fn of_file(bytes: &[u8], limit: u64) -> Result<String, String> {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(&file, bytes).unwrap();
        read(file.path(), limit)
            .map(strip_bom)
            .map_err(|error| error.to_string())
    }

    #[test]
    fn every_encoding_gives_the_same_text_and_lines() {
        for text in [TEXT.to_owned(), format!("\n{TEXT}")] {
            for bytes in encodings(&text) {
                assert_eq!(of_file(&bytes, 100), Ok(text.clone()));
                let read: Vec<_> = lines(bytes.as_slice(), 100).map(Result::unwrap).collect();
                assert_eq!(
                    read,
                    text.split_inclusive('\n').collect::<Vec<_>>(),
                    "{bytes:?}"
                );
            }
        }
    }

    #[test]
    fn a_file_beyond_the_limit_or_in_another_encoding_is_refused() {
        assert!(of_file(&[b'a'; 1024], 1024).is_ok());
        assert_eq!(
            of_file(&[b'a'; 1025], 1024).unwrap_err(),
            "it is larger than the limit of 1KiB"
        );
        assert!(
            of_file(b"a\n# caf\xe9", 100)
                .unwrap_err()
                .starts_with("line 2 is not UTF-8")
        );
        assert!(of_file(b"\xff\xfea", 100).unwrap_err().contains("neither"));
    }

    #[test]
    fn an_endless_line_is_read_only_up_to_the_limit() {
        let endless = io::BufReader::new(b"short\n".chain(io::repeat(b'a')));
        let read: Vec<_> = lines(endless, 1024).take(2).collect();
        assert!(
            matches!(read.as_slice(), [Ok(_), Err(TextError::TooLarge(1024))]),
            "{read:?}"
        );
    }
}
