//! Reads the NDJSON that `export` writes, line by line.

use std::fmt::Display;
use std::io::BufRead;

use serde::Deserialize;

use crate::dlq::DlqError;
use crate::dlq::dead_letter::{DeadLetter, record};
use crate::dlq::view::BytesInput;
use redrive_core::operator::wording::Wording;
use redrive_core::record::position::Origin;
use redrive_core::record::{Header, HeaderName, Record};
use redrive_core::time::Timestamp;
use redrive_topology::text_file::{self, TextError};

/// Fits a 20 MiB value in base64, which is twenty times Kafka's default record limit.
const LONGEST_LINE: u64 = 32 << 20;

/// One line that is not blank.
pub struct ImportLine {
    /// Starts at 1.
    pub number: usize,
    /// Includes the line ending.
    pub text: String,
    pub(in crate::dlq) letter: DeadLetter,
}

/// The fields that an import uses. The others may hold anything.
#[derive(Default, Deserialize)]
#[serde(default)]
struct Fields {
    state: String,
    at: i64,
    place: String,
    key: Option<BytesInput>,
    value: Option<BytesInput>,
    headers: Vec<(String, Option<BytesInput>)>,
}

/// The dead letters of a file. Callers must stop at the first error.
pub fn entries(reader: impl BufRead) -> impl Iterator<Item = Result<ImportLine, DlqError>> {
    let lines = (1..).zip(text_file::lines(reader, LONGEST_LINE));
    lines.filter_map(|(number, line)| entry(number, line).transpose())
}

fn entry(number: usize, line: Result<String, TextError>) -> Result<Option<ImportLine>, DlqError> {
    let text =
        line.map_err(|error| DlqError::Input(format!("line {number} cannot be read: {error}")))?;
    let bad = |why: &dyn Display| {
        DlqError::Input(format!(
            "line {number} is not a complete dead letter: {why}"
        ))
    };
    let json = text.trim();
    if json.is_empty() {
        return Ok(None);
    }
    if json == "{" || json.starts_with('[') {
        return Err(bad(
            &"an import takes one JSON object per line\nhint: `jq -c .` writes that, or `jq -c '.[]'` for a list",
        ));
    }
    let fields: Fields = serde_json::from_str(json).map_err(|error| bad(&cause(json, &error)))?;
    let letter = fields.letter().map_err(|why| bad(&why))?;
    Ok(Some(ImportLine {
        number,
        text,
        letter,
    }))
}

impl Fields {
    /// Converts back to a dead letter. Fails if anything is hidden, masked or missing.
    fn letter(self) -> Result<DeadLetter, &'static str> {
        let bytes = |shown: Option<BytesInput>| shown.map(BytesInput::into_bytes).transpose();
        let header = |(name, value): (String, _)| {
            Ok(Header {
                name: HeaderName::new(&name),
                value: bytes(value)?,
            })
        };
        let headers = self
            .headers
            .into_iter()
            .map(header)
            .collect::<Result<_, &str>>()?;
        let record = record(
            Timestamp::from_millis(self.at),
            bytes(self.key)?,
            bytes(self.value)?,
            headers,
        );
        let place = Origin::read(&self.place).ok_or("`place` is missing or invalid")?;
        let mut letter = DeadLetter::new(
            &place.topic,
            place.partition,
            Record {
                offset: place.offset,
                ..record
            },
        );
        letter.case.state = Wording::stored(&self.state)
            .parse()
            .map_err(|_| "`state` is missing or invalid")?;
        Ok(letter)
    }
}

/// The parser's own message is used only where it cannot quote the record.
fn cause(json: &str, error: &serde_json::Error) -> String {
    let column = error.column();
    if error.is_eof() {
        return "it ends early".to_owned();
    }
    if error.is_syntax() {
        return format!(
            "it is not JSON: {}",
            error.to_string().replace(" line 1 ", " ")
        );
    }
    let before = json.get(..column).unwrap_or(json);
    let names = ["state", "at", "place", "key", "value", "headers"].into_iter();
    match names
        .filter_map(|name| Some((before.rfind(&format!("\"{name}\""))?, name)))
        .max()
    {
        Some((_, name)) => {
            format!(
                "`{name}` is repeated, or has another type than `export` writes, at column {column}"
            )
        }
        None => "it is not a JSON object".to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use std::io::{self, BufReader, Read};

    use super::*;

    const LINE: &str = r#"{"state":"open","place":"a.dlq/0/7","key":"ключ","value":"😀"}"#;

    fn refusal(reader: impl BufRead) -> String {
        entries(reader).find_map(Result::err).unwrap().to_string()
    }

    #[test]
    fn a_file_in_utf_16_holds_the_same_dead_letters() {
        let text = format!("\u{feff}{LINE}\r\n\r\n{LINE}\r\n");
        for bytes in [
            text.encode_utf16().flat_map(u16::to_le_bytes).collect(),
            text.into_bytes(),
        ] {
            let read = |entry: Result<ImportLine, _>| {
                entry.map(|it| (it.number, it.letter.record.key)).unwrap()
            };
            let read: Vec<_> = entries(bytes.as_slice()).map(read).collect();
            assert_eq!(read, [(1, Some("ключ".into())), (3, Some("ключ".into()))]);
        }
    }

    #[test]
    fn an_endless_line_is_refused_with_its_number_and_the_limit() {
        let first = format!("{LINE}\n");
        let message = refusal(BufReader::new(first.as_bytes().chain(io::repeat(b'a'))));
        assert_eq!(
            message,
            "line 2 cannot be read: it is larger than the limit of 32MiB"
        );
    }

    #[test]
    fn only_the_fields_that_are_imported_must_have_their_type() {
        assert!(
            entries(LINE.replace('{', r#"{"attempts":null,"#).as_bytes())
                .all(|entry| entry.is_ok())
        );
        let message = refusal(LINE.replace('}', r#","at":"secret"}"#).as_bytes());
        assert!(
            message.contains("`at` is repeated, or has another type")
                && !message.contains("secret"),
            "{message}"
        );
        assert!(
            refusal(format!("{LINE},").as_bytes())
                .contains("it is not JSON: trailing characters at column")
        );
    }

    #[test]
    fn indented_and_truncated_json_get_specific_errors() {
        assert!(refusal(&b"{\n  \"state\": \"open\"\n}\n"[..]).contains("jq -c"));
        assert!(refusal(&LINE.as_bytes()[..20]).ends_with("it ends early"));
    }
}
