//! Reads a business code, or the state of a job, from the body of a response.

use hyper::header::CONTENT_ENCODING;
use serde_json::Value;
use serde_json::value::RawValue;

use crate::http::response_body::{FullResponse, ResponseBody};
use redrive_core::record::filter::json_at;
use redrive_core::record::pointer::Pointer;
use redrive_core::text::invisible::without_bom;
use redrive_topology::model::BodyField;

/// The string, number or boolean at a pointer into the body. `None` if the body has none there.
///
/// Fails if the body may have a code that cannot be read. The error continues "a body", and does not
/// quote it.
pub(super) fn read(
    response: &FullResponse,
    place: &Pointer,
    max_size: usize,
) -> Result<Option<String>, String> {
    Ok(match field(response, place, max_size)? {
        BodyField::Code(code) => Some(code),
        BodyField::Unknown | BodyField::Absent | BodyField::Structure => None,
    })
}

/// Like [`read`], and tells why there is no code.
pub(super) fn field(
    response: &FullResponse,
    place: &Pointer,
    max_size: usize,
) -> Result<BodyField, String> {
    // A successful response stays compressed if the topology sets `Accept-Encoding`.
    let decoded = response.headers.contains_key(CONTENT_ENCODING).then(|| {
        let mut copy = response.clone();
        copy.decode(max_size);
        copy
    });
    match &decoded.as_ref().unwrap_or(response).body {
        ResponseBody::Whole(body) => in_body(body, place),
        ResponseBody::Longer(limit) => Err(format!(
            "of more than {limit} bytes: raise `max-response-size`"
        )),
        ResponseBody::Undecodable(why) => Err(format!("that cannot be decoded: {why}")),
    }
}

fn in_body(body: &[u8], place: &Pointer) -> Result<BodyField, String> {
    // A message in another character set must not hide the code beside it.
    let text = String::from_utf8_lossy(without_bom(body));
    if let Err(error) = serde_json::from_str::<&RawValue>(&text) {
        let is_in_list = place
            .steps()
            .first()
            .is_some_and(|step| step.item.is_some());
        let opening = if is_in_list { '[' } else { '{' };
        // Plain text, such as `OK`, has no code.
        if !text.trim_start().starts_with(opening) {
            return Ok(BodyField::Unknown);
        }
        return Err(format!(
            "that is not valid JSON at line {}, column {}, so `{place}` cannot be read",
            error.line(),
            error.column()
        ));
    }
    let found = json_at(text.as_bytes(), place).and_then(|json| serde_json::from_str(json).ok());
    Ok(match found {
        Some(Value::String(text)) => BodyField::Code(text),
        Some(value @ (Value::Number(_) | Value::Bool(_))) => BodyField::Code(value.to_string()),
        Some(Value::Array(_) | Value::Object(_)) => BodyField::Structure,
        Some(Value::Null) | None if text.trim_start().starts_with(['{', '[']) => BodyField::Absent,
        Some(Value::Null) | None => BodyField::Unknown,
    })
}
