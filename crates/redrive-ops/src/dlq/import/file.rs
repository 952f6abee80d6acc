//! Reads the NDJSON that `export` writes, line by line.

use std::collections::BTreeSet;
use std::fmt::Display;
use std::io::BufRead;
use std::ops::Range;

use serde::{Deserialize, Deserializer};
use serde_json::Value;

use crate::dlq::dead_letter::DeadLetter;
use crate::dlq::view::BytesInput;
use crate::error::DlqError;
use crate::record::record;
use redrive_core::operator::case::CaseId;
use redrive_core::operator::wording::Wording;
use redrive_core::record::class::{Class, Reason};
use redrive_core::record::headers::first_origin::{FIRST_ORIGIN, FIRST_TIMESTAMP};
use redrive_core::record::headers::input::POSITION;
use redrive_core::record::headers::job::JOB;
use redrive_core::record::headers::{PREFIX, name};
use redrive_core::record::position::Origin;
use redrive_core::record::{Header, HeaderName, Record};
use redrive_core::time::Timestamp;
use redrive_topology::text_file::{self, TextError};

/// Fits a 20 MiB value in base64, which is twenty times Kafka's default record limit.
const LONGEST_LINE: u64 = 32 << 20;

/// The years 2001 to 2286 in seconds. As milliseconds, they are in 1970.
const SECONDS: Range<i64> = 1_000_000_000..10_000_000_000;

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
    /// `None` if the field is missing, which is not a tombstone.
    #[serde(deserialize_with = "present")]
    value: Option<Option<BytesInput>>,
    headers: Vec<(String, Option<BytesInput>)>,
    // `export` derives these from headers. They only show that a header was lost.
    class: Value,
    event_id: Value,
    operation_id: Value,
    payload_ref: Value,
}

fn present<'de, D: Deserializer<'de>>(field: D) -> Result<Option<Option<BytesInput>>, D::Error> {
    Option::deserialize(field).map(Some)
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
    fn letter(self) -> Result<DeadLetter, String> {
        let value = self
            .value
            .ok_or("`value` is missing\nhint: a tombstone has `\"value\": null`")?;
        if SECONDS.contains(&self.at) {
            return Err("`at` is in seconds\nhint: it takes milliseconds since 1970".to_owned());
        }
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
            bytes(value)?,
            headers,
        );
        check_control_headers(&record)?;
        let derived = [
            ("class", self.class == Class::Unknown.as_str(), name::CLASS),
            ("event_id", self.event_id.is_string(), name::EVENT_ID),
            (
                "operation_id",
                self.operation_id.is_string(),
                name::OPERATION_ID,
            ),
            (
                "payload_ref",
                self.payload_ref.is_string(),
                name::PAYLOAD_REF,
            ),
        ];
        for (field, is_set, name) in derived {
            if is_set && record.headers.iter().all(|header| header.name != name) {
                let name = name.as_str();
                return Err(format!(
                    "it has `{field}`, but no header `{name}`, which an import reads instead"
                ));
            }
        }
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

/// Finds the mistakes that no worker would see, because it ignores the header, or because the import
/// replaces it with a default.
fn check_control_headers(record: &Record) -> Result<(), String> {
    let mut seen = BTreeSet::new();
    for Header { name, value } in &record.headers {
        if !name.as_str().starts_with(PREFIX) {
            continue;
        }
        let text = value
            .as_deref()
            .and_then(|bytes| str::from_utf8(bytes).ok());
        let text = text.unwrap_or_default();
        let is_valid = match name {
            _ if *name == name::CASE => text.parse::<CaseId>().is_ok(),
            _ if *name == name::CLASS => text.parse::<Class>().is_ok(),
            _ if *name == name::REASON => text.parse::<Reason>().is_ok(),
            _ if *name == name::ORIGIN_TOPIC => !text.is_empty(),
            _ if *name == name::ORIGIN_PARTITION => text.parse::<i32>().is_ok(),
            _ if *name == name::ORIGIN_OFFSET => text.parse::<i64>().is_ok(),
            _ if *name == name::ORIGIN_TIMESTAMP => text.parse::<i64>().is_ok(),
            _ if *name == name::REPLAYS => text.parse::<u32>().is_ok(),
            _ => true,
        };
        let problem = if !name::ALL.contains(name)
            && ![POSITION, JOB, FIRST_ORIGIN, FIRST_TIMESTAMP].contains(name)
        {
            "is not a header of redrive\nhint: correct its name, or remove it"
        } else if !seen.insert(name.as_str()) {
            "is repeated"
        } else if !is_valid {
            "is malformed"
        } else {
            continue;
        };
        let shown = format!("{:.64}", name.as_str());
        return Err(format!("`{}` {problem}", shown.escape_debug()));
    }
    Ok(())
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
                entry
                    .map(|line| (line.number, line.letter.record.key))
                    .unwrap()
            };
            let read: Vec<_> = entries(bytes.as_slice()).map(read).collect();
            assert_eq!(read, [(1, Some("ключ".into())), (3, Some("ключ".into()))]);
        }
    }

    #[test]
    fn a_time_in_seconds_is_refused() {
        let message = refusal(LINE.replace('}', r#","at":1700000000}"#).as_bytes());
        assert!(message.contains("`at` is in seconds"), "{message}");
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
    fn only_an_explicit_null_without_a_reference_is_a_tombstone() {
        let with = |fields: &str| LINE.replace(r#""value":"😀""#, fields);
        let tombstone = with(r#""value":null,"payload_ref":null"#);
        let entry = entries(tombstone.as_bytes()).next().unwrap().unwrap();
        assert_eq!(entry.letter.record.value, None);
        for (fields, cause) in [
            (r#""Value":"a""#, "`value` is missing"),
            (r#""value":null,"payload_ref":"a/0/1""#, "`payload_ref`"),
        ] {
            assert!(refusal(with(fields).as_bytes()).contains(cause), "{fields}");
        }
    }

    #[test]
    fn a_control_header_is_never_replaced_by_a_default_because_of_a_typo() {
        let with = |headers: &str| LINE.replace('}', &format!(r#","headers":[{headers}]}}"#));
        let valid = with(r#"["redrive-class","unknown"],["redrive-job","/1"],["own",null]"#);
        assert!(entries(valid.as_bytes()).all(|entry| entry.is_ok()));
        for field in [r#""class":"unknown""#, r#""operation_id":"a""#] {
            let line = LINE.replace('{', &format!("{{{field},"));
            assert!(refusal(line.as_bytes()).contains("no header"), "{field}");
        }
        for (headers, cause) in [
            (r#"["redrive-operaton-id","a"]"#, "is not a header"),
            (
                r#"["Redrive-Class","unknown"],["redrive-clas","unknown"]"#,
                "`redrive-clas`",
            ),
            (r#"["redrive-class","unkown"]"#, "is malformed"),
            (r#"["redrive-class",null]"#, "is malformed"),
            (
                r#"["redrive-origin-timestamp","2026-01-01"]"#,
                "is malformed",
            ),
            (r#"["redrive-case","a/0/1"]"#, "is malformed"),
            (
                r#"["redrive-replays","1"],["redrive-replays","2"]"#,
                "is repeated",
            ),
        ] {
            assert!(
                refusal(with(headers).as_bytes()).contains(cause),
                "{headers}"
            );
        }
    }

    #[test]
    fn indented_and_truncated_json_get_specific_errors() {
        assert!(refusal(&b"{\n  \"state\": \"open\"\n}\n"[..]).contains("jq -c"));
        assert!(refusal(&LINE.as_bytes()[..20]).ends_with("it ends early"));
    }
}
