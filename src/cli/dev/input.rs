//! Parses the lines of stdin into records and commands.

use std::io::{self, BufRead, Read};
use std::{iter, thread};

use anyhow::{Context, Result, ensure};
use bytes::Bytes;
use crossbeam_channel::Receiver;

use super::InvalidInput;

/// Bounds the memory for input without line breaks. The broker's limit is about 1 MB after
/// compression.
const MAX_LINE_MIB: usize = 16;

#[derive(Debug, PartialEq, Eq)]
pub(super) enum Line {
    Record {
        key: Option<Bytes>,
        value: Bytes,
    },
    /// The text after the `/`.
    Command(String),
}

/// Reads stdin on a thread. The channel closes at the end of the input.
pub(super) fn read_stdin(separator: Option<String>) -> io::Result<Receiver<Result<Line>>> {
    let (sender, receiver) = crossbeam_channel::bounded(0);
    thread::Builder::new()
        .name("stdin".to_owned())
        .spawn(move || {
            let _ = lines(io::stdin().lock(), separator.as_deref())
                .try_for_each(|line| sender.send(line));
        })?;
    Ok(receiver)
}

/// Skips empty lines and a byte order mark. Records need not be UTF-8.
fn lines(mut reader: impl BufRead, separator: Option<&str>) -> impl Iterator<Item = Result<Line>> {
    let mut is_first = true;
    let mut next = move || loop {
        let mut line = Vec::new();
        let mut limited = (&mut reader).take(u64::try_from(MAX_LINE_MIB << 20)?);
        if limited
            .read_until(b'\n', &mut line)
            .context("cannot read stdin")?
            == 0
        {
            return Ok(None);
        }
        ensure!(
            limited.limit() > 0,
            InvalidInput(format!(
                "a line of stdin reaches the limit of {MAX_LINE_MIB} MiB\nhint: write one record per line"
            ))
        );
        let mut text = line.as_slice();
        if std::mem::take(&mut is_first) {
            ensure!(
                !matches!(text, [0xff, 0xfe, ..] | [0xfe, 0xff, ..]),
                InvalidInput("stdin is UTF-16\nhint: save the file as UTF-8".to_owned())
            );
            text = redrive_core::text::invisible::without_bom(text);
        }
        text = text.strip_suffix(b"\n").unwrap_or(text);
        text = text.strip_suffix(b"\r").unwrap_or(text);
        if !text.is_empty() {
            return Ok(Some(parse(text, separator)));
        }
    };
    iter::from_fn(move || next().transpose())
}

fn parse(line: &[u8], separator: Option<&str>) -> Line {
    let line = match line.strip_prefix(b"/") {
        Some(escaped) if escaped.starts_with(b"/") => escaped,
        Some(command) => return Line::Command(String::from_utf8_lossy(command).into_owned()),
        None => line,
    };
    let split = separator.and_then(|separator| {
        (0..line.len()).find_map(|at| {
            let (key, rest) = line.split_at(at);
            Some((key, rest.strip_prefix(separator.as_bytes())?))
        })
    });
    Line::Record {
        key: split.map(|(key, _)| Bytes::copy_from_slice(key)),
        value: Bytes::copy_from_slice(split.map_or(line, |(_, value)| value)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(input: &[u8], separator: Option<&str>) -> Vec<Line> {
        lines(input, separator).map(Result::unwrap).collect()
    }

    fn record(key: Option<&'static str>, value: &'static [u8]) -> Line {
        Line::Record {
            key: key.map(Bytes::from),
            value: value.into(),
        }
    }

    #[test]
    fn line_ends_and_the_byte_order_mark_are_not_part_of_a_value() {
        assert_eq!(
            read(b"\xef\xbb\xbfa\r\n\r\n\n caf\xe9\nlast", None),
            [
                record(None, b"a"),
                record(None, b" caf\xe9"),
                record(None, b"last")
            ]
        );
    }

    #[test]
    fn the_first_separator_ends_the_key() {
        assert_eq!(
            read(b"k::a::b\nplain\n::\n", Some("::")),
            [
                record(Some("k"), b"a::b"),
                record(None, b"plain"),
                record(Some(""), b"")
            ]
        );
    }

    #[test]
    fn one_slash_starts_a_command_and_two_escape_it() {
        assert_eq!(
            read(b"/dlq ls\r\n//path:v\n", Some(":")),
            [
                Line::Command("dlq ls".to_owned()),
                record(Some("/path"), b"v")
            ]
        );
    }

    #[test]
    fn utf_16_and_endless_lines_are_invalid_input() {
        let endless = lines(io::BufReader::new(io::repeat(b'a')), None).next();
        for first in [lines(&b"\xff\xfea\0\n\0"[..], None).next(), endless] {
            assert!(first.unwrap().unwrap_err().is::<InvalidInput>());
        }
    }
}
