//! Builds the request for a batch: a JSON array of CloudEvents
//! (<https://github.com/cloudevents/spec/blob/v1.0.2/cloudevents/formats/json-format.md#4-json-batch-format>).
//!
//! An extension attribute has the name of the header of a single call, without its dashes.

use std::collections::BTreeMap;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use hyper::Method;
use hyper::header::{CONTENT_TYPE, HeaderValue};
use percent_encoding::percent_decode;
use serde::Serialize;
use serde_json::value::RawValue;

use super::{RequestTemplate, add_defaults, set_body};
use crate::Delivery;
use crate::http::client::HttpRequest;
use crate::http::{BATCH_MEDIA_TYPE, payload_headers, value};
use redrive_core::record::trace::TraceContext;
use redrive_core::text::invisible::without_bom;
use redrive_topology::model::CloudEvents;

/// The attributes of the specification, and those that redrive sets besides `redrive*`.
const RESERVED: [&str; 10] = [
    "specversion",
    "id",
    "source",
    "type",
    "time",
    "subject",
    "data",
    "datacontenttype",
    "dataschema",
    "idempotencykey",
];

/// The body of a batch, and the `id` of each of its events.
pub(in crate::http) struct BatchBody {
    pub(in crate::http) bytes: Bytes,
    pub(in crate::http) ids: Vec<String>,
}

#[derive(Serialize)]
struct Event<'a> {
    specversion: &'a str,
    id: &'a str,
    source: &'a str,
    r#type: &'a str,
    #[serde(skip_serializing_if = "Option::is_none")]
    time: Option<String>,
    idempotencykey: &'a str,
    #[serde(skip_serializing_if = "Option::is_none")]
    redrivekey: Option<String>,
    redriveattempt: u32,
    redriveexecution: u32,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    redrivetombstone: bool,
    #[serde(flatten)]
    others: BTreeMap<String, String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    datacontenttype: Option<&'a str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    data: Option<&'a RawValue>,
}

impl RequestTemplate {
    pub(in crate::http) fn batch_body(
        &self,
        deliveries: &[Delivery],
    ) -> serde_json::Result<BatchBody> {
        let size = |delivery: &Delivery| delivery.body().map_or(0, Bytes::len) / 3 * 4 + 384;
        let mut bytes = Vec::with_capacity(deliveries.iter().map(size).sum());
        let mut ids = Vec::with_capacity(deliveries.len());
        bytes.push(b'[');
        for delivery in deliveries {
            if !ids.is_empty() {
                bytes.push(b',');
            }
            ids.push(self.write_event(delivery, &mut bytes)?);
        }
        bytes.push(b']');
        let bytes = bytes.into();
        Ok(BatchBody { bytes, ids })
    }

    /// It has no `Idempotency-Key`: the same records never form the same batch twice.
    pub(in crate::http) fn batch_request(&self, body: &BatchBody) -> HttpRequest {
        let mut request = HttpRequest::default();
        *request.method_mut() = Method::POST;
        *request.uri_mut() = self.uri.clone();
        let headers = request.headers_mut();
        headers.clone_from(&self.headers);
        headers.insert(CONTENT_TYPE, HeaderValue::from_static(BATCH_MEDIA_TYPE));
        add_defaults(headers);
        set_body(&mut request, body.bytes.clone());
        request
    }

    /// Returns the event's id.
    fn write_event(&self, delivery: &Delivery, out: &mut Vec<u8>) -> serde_json::Result<String> {
        let envelope = &*delivery.envelope;
        let event_id = value::text(&envelope.event_id());
        let operation_id = envelope.identity.operation_id.as_ref().map(value::text);
        let mut others = self.other_attributes(delivery);
        let [specversion, id, source, kind, time] =
            ["specversion", "id", "source", "type", "time"].map(|name| others.remove(name));
        let own_type = self.event_type(delivery);
        let time = match id {
            Some(_) => time,
            None => value::rfc3339(envelope.origin_timestamp),
        };
        let id = id.unwrap_or_else(|| text(&event_id).to_owned());

        let declared = payload_headers::declared_type(delivery);
        let declared = declared.as_ref().and_then(|value| value.to_str().ok());
        let body = delivery.body();
        let data = match body {
            Some(body) if declared.is_none_or(payload_headers::is_json) => {
                serde_json::from_slice(without_bom(body)).ok()
            }
            Some(_) | None => None,
        };
        let datacontenttype = match (body, data, declared) {
            (None, _, _) => None,
            (_, Some(_), declared) => declared.or(Some("application/json")),
            // An SDK would parse the bytes if they were declared as JSON.
            (_, None, Some(declared)) if !payload_headers::is_json(declared) => Some(declared),
            (_, None, _) => Some("application/octet-stream"),
        };
        let event = Event {
            specversion: specversion.as_deref().unwrap_or("1.0"),
            id: &id,
            source: source.as_deref().unwrap_or(text(&self.event_source)),
            r#type: kind.as_deref().unwrap_or(text(&own_type)),
            time,
            idempotencykey: text(operation_id.as_ref().unwrap_or(&event_id)),
            redrivekey: envelope.key.as_ref().map(|key| STANDARD.encode(key)),
            redriveattempt: delivery.attempt,
            redriveexecution: delivery.execution,
            redrivetombstone: body.is_none(),
            others,
            datacontenttype,
            data,
        };
        serde_json::to_writer(&mut *out, &event)?;
        if let (Some(body), None) = (body, data) {
            add_data_base64(out, body);
        }
        Ok(id)
    }

    /// The attributes that not every record has. All are strings, because an integer of CloudEvents
    /// has only 32 bits.
    fn other_attributes(&self, delivery: &Delivery) -> BTreeMap<String, String> {
        let envelope = &*delivery.envelope;
        let mut attributes = BTreeMap::new();
        let lossy = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
        let forwarded = self.forwarded(&envelope.foreign);
        for (name, value) in &forwarded {
            let mut name = name
                .as_str()
                .replace(|c: char| !c.is_ascii_alphanumeric(), "");
            if name.is_empty() || name.starts_with("redrive") || RESERVED.contains(&name.as_str()) {
                name.insert_str(0, "header");
            }
            attributes.insert(name, lossy(value.as_bytes()));
        }
        let own_event = (self.cloudevents == CloudEvents::Forward)
            .then(|| payload_headers::cloud_event(delivery));
        for (name, value) in own_event.flatten().into_iter().flatten() {
            let name = name.as_str().trim_start_matches("ce-");
            // A producer must not be able to replace the value or redrive's own attributes.
            if !(name.starts_with("redrive") || ["data", "idempotencykey"].contains(&name)) {
                let value = percent_decode(value.as_bytes()).decode_utf8_lossy();
                attributes.insert(name.to_owned(), value.into_owned());
            }
        }
        let mut add = |name: &str, value: String| attributes.insert(name.to_owned(), value);
        if let Some(key) = delivery.json.as_ref().and_then(|json| json.key.as_ref()) {
            add("redrivekeyjson", lossy(key));
        }
        if let Some(id) = envelope.schema_id {
            add("redriveschemaid", id.to_string());
        }
        if let Some(due) = delivery.due {
            add("redrivedue", due.as_millis().to_string());
        }
        if let Some(version) = envelope.version {
            add("redriveversion", version.0.to_string());
        }
        if let Some(replay) = &envelope.life.replay {
            add("redrivereplayid", replay.id.as_str().to_owned());
        }
        if self.trace_context
            && let Some(trace) = TraceContext::of(&envelope.foreign)
        {
            add("traceparent", lossy(&trace.traceparent()));
            if let Some(state) = &trace.state {
                add("tracestate", lossy(state));
            }
        }
        attributes
    }
}

/// Adds the member to the object that `json` ends with. `serde_json` would search the text for
/// characters to escape, which takes longer than encoding it.
fn add_data_base64(json: &mut Vec<u8>, data: &[u8]) {
    json.pop();
    json.extend_from_slice(br#","data_base64":""#);
    json.extend_from_slice(STANDARD.encode(data).as_bytes());
    json.extend_from_slice(br#""}"#);
}

/// For values from [`value::text`], which are ASCII.
fn text(value: &HeaderValue) -> &str {
    value.to_str().unwrap_or_default()
}
