//! The headers that describe a payload: its content type and its CloudEvents attributes, in requests and in output records.
//!
//! Follows the Kafka and HTTP protocol bindings of CloudEvents 1.0.

use bytes::Bytes;
use hyper::header::{CONTENT_ENCODING, CONTENT_TYPE, HeaderMap, HeaderName, HeaderValue};
use percent_encoding::percent_decode;
use serde::de::IgnoredAny;
use url::Url;

use crate::Delivery;
use crate::http::value;
use redrive_core::record::{self, Header};
use redrive_core::text::invisible::without_bom;
use redrive_core::time::Timestamp;

/// Headers of a Kafka record that describe its value, in lower case: those of HTTP, Spring and Confluent.
const DESCRIBE_VALUE: [&str; 8] = [
    "content-type",
    "content-encoding",
    "content-length",
    "contenttype",
    "__typeid__",
    "__contenttypeid__",
    "__keytypeid__",
    "__value_schema_id",
];

/// Prefixes of such headers: those of CloudEvents and Apicurio.
const DESCRIBE_VALUE_PREFIXES: [&str; 2] = ["ce_", "apicurio.value."];

pub(super) const JSON: HeaderValue = HeaderValue::from_static("application/json");

/// The content type that the bytes of a body show.
pub(super) fn detected_type(body: &[u8]) -> HeaderValue {
    let is_json = str::from_utf8(without_bom(body))
        .is_ok_and(|text| serde_json::from_str::<IgnoredAny>(text).is_ok());
    if is_json {
        JSON
    } else {
        HeaderValue::from_static("application/octet-stream")
    }
}

/// The content type of the body, if it is known without reading the body.
pub(super) fn declared_type(delivery: &Delivery) -> Option<HeaderValue> {
    if delivery.json.is_some() {
        return Some(JSON);
    }
    let headers = &delivery.envelope.foreign;
    last(headers, "content-type")
        .or_else(|| last(headers, "ce_datacontenttype"))
        .filter(|text| text.contains(&b'/'))
        .and_then(|text| HeaderValue::from_maybe_shared(text.clone()).ok())
}

/// A content type without its parameters.
pub(super) fn media_type(content_type: &str) -> &str {
    content_type.split(';').next().unwrap_or_default().trim()
}

pub(super) fn is_json(content_type: &str) -> bool {
    let suffix = media_type(content_type).rsplit(['/', '+']).next();
    suffix.is_some_and(|suffix| suffix.eq_ignore_ascii_case("json"))
}

/// The `ce-*` headers of a record that is a CloudEvent. Empty in structured mode, where the value holds the attributes.
pub(super) fn cloud_event(delivery: &Delivery) -> Option<Vec<(HeaderName, HeaderValue)>> {
    let headers = &delivery.envelope.foreign;
    let is_structured = last(headers, "content-type").is_some_and(|text| {
        text.to_ascii_lowercase()
            .starts_with(b"application/cloudevents")
    });
    if is_structured && delivery.json.is_none() {
        return Some(Vec::new());
    }
    let has = |name| last(headers, name).is_some_and(|text| !text.is_empty());
    if !(has("ce_id") && has("ce_source") && has("ce_type")) {
        return None;
    }
    let attributes = headers.iter().filter_map(|header| {
        let name = header.name.as_str().to_ascii_lowercase();
        let attribute = name
            .strip_prefix("ce_")
            .filter(|attribute| is_attribute(attribute))?;
        Some((
            HeaderName::try_from(format!("ce-{attribute}")).ok()?,
            value::text(&valid_value(attribute, header.value.as_ref()?)?),
        ))
    });
    // The record's own version replaces this one.
    let version = (
        HeaderName::from_static("ce-specversion"),
        HeaderValue::from_static("1.0"),
    );
    Some(std::iter::once(version).chain(attributes).collect())
}

/// Removes the headers that describe the value of the source record.
pub(super) fn remove_descriptions(headers: &mut Vec<Header>) {
    remove(headers, &DESCRIBE_VALUE, &DESCRIBE_VALUE_PREFIXES);
}

/// Removes the headers that name the schema or type of the source record's key: those of
/// Confluent, Spring and Apicurio.
pub(super) fn remove_key_descriptions(headers: &mut Vec<Header>) {
    remove(
        headers,
        &["__key_schema_id", "__key_typeid__"],
        &["apicurio.key."],
    );
}

fn remove(headers: &mut Vec<Header>, names: &[&str], prefixes: &[&str]) {
    headers.retain(|header| {
        let name = header.name.as_str().to_ascii_lowercase();
        !names.contains(&name.as_str()) && !prefixes.iter().any(|prefix| name.starts_with(prefix))
    });
}

/// Adds the content type and coding of a response, unless the record has them.
pub(super) fn add_content_type(headers: &mut Vec<Header>, response: &HeaderMap) {
    for name in [CONTENT_TYPE, CONTENT_ENCODING] {
        if let Some(text) = response.get(&name)
            && last(headers, name.as_str()).is_none()
        {
            headers.push(header(name.as_str(), text.as_bytes().to_vec()));
        }
    }
}

/// Adds the attributes of a response that is a CloudEvent in binary mode.
pub(super) fn add_cloud_event(headers: &mut Vec<Header>, response: &HeaderMap) {
    headers.extend(response.iter().filter_map(|(name, text)| {
        let attribute = name
            .as_str()
            .strip_prefix("ce-")
            .filter(|attribute| is_attribute(attribute))?;
        Some(header(
            &format!("ce_{attribute}"),
            percent_decode(text.as_bytes()).collect(),
        ))
    }));
}

/// `datacontenttype` travels as the content type in both bindings.
fn is_attribute(name: &str) -> bool {
    !name.is_empty()
        && name.bytes().all(|byte| byte.is_ascii_alphanumeric())
        && name != "datacontenttype"
}

/// `None` if the specification does not allow this value. An SDK would refuse the event, and with
/// it the whole batch.
fn valid_value(attribute: &str, value: &Bytes) -> Option<Bytes> {
    let text = || str::from_utf8(value).ok();
    let is_valid = match attribute {
        "time" => {
            Timestamp::from_rfc3339(value)?;
            // RFC 3339 allows a space and lower case, but not every parser does.
            return Some(text()?.replace(' ', "T").to_ascii_uppercase().into());
        }
        "subject" => !value.trim_ascii().is_empty(),
        "dataschema" => value.iter().all(u8::is_ascii_graphic) && Url::parse(text()?).is_ok(),
        "specversion" => matches!(text()?, "1.0" | "0.3"),
        _ => true,
    };
    is_valid.then(|| value.clone())
}

/// Of repeated headers the last one counts, as in Kafka's `lastHeader`.
fn last<'a>(headers: &'a [Header], name: &str) -> Option<&'a Bytes> {
    headers
        .iter()
        .rfind(|header| header.name.as_str().eq_ignore_ascii_case(name))?
        .value
        .as_ref()
}

/// The value is a copy, so that the record does not keep a connection's buffer.
fn header(name: &str, value: Vec<u8>) -> Header {
    Header {
        name: record::HeaderName::new(name),
        value: Some(value.into()),
    }
}
