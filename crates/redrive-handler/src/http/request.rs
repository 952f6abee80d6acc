//! Builds requests: the record value is the body, and metadata goes in headers (CloudEvents 1.0,
//! binary mode).

use std::str::FromStr;

use bytes::Bytes;
use hyper::header::{
    ACCEPT, ACCEPT_ENCODING, AUTHORIZATION, CACHE_CONTROL, CONTENT_LENGTH, CONTENT_TYPE, HOST,
    HeaderMap, HeaderName, HeaderValue, USER_AGENT,
};
use hyper::http::uri::Authority;
use hyper::{Method, Uri};
use url::Url;

use crate::http::client::HttpRequest;
use crate::http::{payload_headers, value};
use crate::{BuildHandlerError, Delivery};
use redrive_core::record::Header;
use redrive_core::record::position::{Lane, TopicName};
use redrive_core::record::trace::{self, TraceContext};
use redrive_topology::model::{
    CloudEvents, FRAMING_HEADERS, Format, HttpHandler, HttpProtocol, IDENTITY_HEADERS, Pipeline,
    Shown, VerifyMethod,
};
use redrive_topology::secret::holds_secret;

mod batch;

const CE_SPECVERSION: HeaderName = HeaderName::from_static("ce-specversion");
const CE_ID: HeaderName = HeaderName::from_static("ce-id");
const CE_SOURCE: HeaderName = HeaderName::from_static("ce-source");
const CE_TYPE: HeaderName = HeaderName::from_static("ce-type");
const CE_TIME: HeaderName = HeaderName::from_static("ce-time");
const IDEMPOTENCY_KEY: HeaderName = HeaderName::from_static("idempotency-key");
const KEY: HeaderName = HeaderName::from_static("redrive-key");
const KEY_JSON: HeaderName = HeaderName::from_static("redrive-key-json");
const SCHEMA_ID: HeaderName = HeaderName::from_static("redrive-schema-id");
const ATTEMPT: HeaderName = HeaderName::from_static("redrive-attempt");
const EXECUTION: HeaderName = HeaderName::from_static("redrive-execution");
const VERSION: HeaderName = HeaderName::from_static("redrive-version");
const DUE: HeaderName = HeaderName::from_static("redrive-due");
const REPLAY_ID: HeaderName = HeaderName::from_static("redrive-replay-id");
pub(super) const TOMBSTONE: HeaderName = HeaderName::from_static("redrive-tombstone");
const TRACEPARENT: HeaderName = HeaderName::from_static(trace::TRACEPARENT);
const TRACESTATE: HeaderName = HeaderName::from_static(trace::TRACESTATE);

/// The headers of a record that is not sent as its own CloudEvent.
const EVENT_HEADERS: [HeaderName; 5] = [CE_SPECVERSION, CE_ID, CE_SOURCE, CE_TYPE, CE_TIME];

/// The value of a header that each call replaces or removes.
const PLACEHOLDER: HeaderValue = HeaderValue::from_static("");

/// A record adds no further header names beyond this. No server accepts so many, and `HeaderMap` panics at 32,768.
const MAX_HEADERS: usize = 1_000;

const AGENT: HeaderValue = HeaderValue::from_static(concat!("redrive/", env!("CARGO_PKG_VERSION")));

/// The parts of a request that are the same for every call.
#[derive(Debug)]
pub(super) struct RequestTemplate {
    url: Url,
    uri: Uri,
    /// The topology's headers.
    headers: HeaderMap,
    /// All headers of a usual call. To copy them and replace a few costs less than to insert each.
    usual_headers: HeaderMap,
    /// Whether a value from the source lane has been decoded as JSON.
    decodes_json: bool,
    /// `ce-source` of records that are not sent as their own CloudEvent.
    event_source: HeaderValue,
    /// Their `ce-type`, unless the pipeline has `sources`.
    event_type: Option<HeaderValue>,
    cloudevents: CloudEvents,
    /// The names in `forward-headers`.
    forward: Vec<HeaderName>,
    /// The patterns in `forward-headers`, without their `*`.
    forward_prefixes: Vec<String>,
    trace_context: bool,
}

impl RequestTemplate {
    /// Checks the URL and every header that the topology names.
    pub(super) fn new(pipeline: &Pipeline, spec: &HttpHandler) -> Result<Self, BuildHandlerError> {
        let mut headers = HeaderMap::new();
        for (name, text) in &spec.headers {
            let key = match name.eq_ignore_ascii_case("host") {
                true => HOST,
                false => own_name(name)?,
            };
            if key == AUTHORIZATION && spec.token.is_some() {
                return Err(header(name, "`token` sets it"));
            }
            let mut value = HeaderValue::from_str(&text.plain).map_err(|_| {
                header(
                    name,
                    "its value contains characters that HTTP does not allow",
                )
            })?;
            value.set_sensitive(text.shown == Shown::Masked);
            headers.append(key, value);
        }
        let mut forward = Vec::new();
        let mut forward_prefixes = Vec::new();
        for name in &spec.forward_headers {
            let key = own_name(name.as_str())?;
            if let Some(prefix) = key.as_str().strip_suffix('*') {
                forward_prefixes.push(prefix.to_owned());
                continue;
            }
            if headers.contains_key(&key) || (key == AUTHORIZATION && spec.token.is_some()) {
                return Err(header(
                    name.as_str(),
                    "it is in `forward-headers`, but redrive already sets it",
                ));
            }
            // The trace context is sent separately, and only if it is well-formed.
            if !(spec.trace_context && [TRACEPARENT, TRACESTATE].contains(&key)) {
                forward.push(key);
            }
        }
        // CloudEvents identifies an event by its source and its id, so a rename must keep both.
        let event_source = format!("/{}/{}", pipeline.app, pipeline.stored_name());
        let event_source = value::text(&event_source.into());
        let event_type = pipeline
            .policy
            .sources
            .is_none()
            .then(|| type_of(&pipeline.source));
        let (url, uri) = url(&spec.url.plain)?;
        let mut template = Self {
            url,
            uri,
            headers,
            usual_headers: HeaderMap::new(),
            decodes_json: pipeline.payload.decode == Format::Json,
            event_source,
            event_type,
            cloudevents: spec.cloudevents,
            forward,
            forward_prefixes,
            trace_context: spec.trace_context,
        };
        template.usual_headers = template.usual_headers(spec.protocol);
        Ok(template)
    }

    /// The headers of the first execution of a JSON record that has a key.
    fn usual_headers(&self, protocol: HttpProtocol) -> HeaderMap {
        let mut headers = self.headers.clone();
        headers.extend([
            (IDEMPOTENCY_KEY, PLACEHOLDER),
            (CE_SPECVERSION, HeaderValue::from_static("1.0")),
            (CE_ID, PLACEHOLDER),
            (CE_SOURCE, self.event_source.clone()),
            (CE_TYPE, self.event_type.clone().unwrap_or(PLACEHOLDER)),
            (CE_TIME, PLACEHOLDER),
            (KEY, PLACEHOLDER),
            (ATTEMPT, HeaderValue::from_static("1")),
            (EXECUTION, HeaderValue::from_static("1")),
        ]);
        add_defaults(&mut headers);
        headers.entry(CONTENT_TYPE).or_insert(payload_headers::JSON);
        if let Some(host) = value::host(&self.uri)
            && protocol == HttpProtocol::Http1
        {
            headers.entry(HOST).or_insert(host);
        }
        headers.insert(CONTENT_LENGTH, PLACEHOLDER);
        headers
    }

    pub(super) const fn url(&self) -> &Url {
        &self.url
    }

    pub(super) const fn uri(&self) -> &Uri {
        &self.uri
    }

    /// Whether the topology sets `Accept-Encoding`. Results then keep the handler's content coding.
    pub(super) fn asks_for_coding(&self) -> bool {
        self.headers.contains_key(ACCEPT_ENCODING)
    }

    /// Builds the request for an execution, without copying the value.
    pub(super) fn request(&self, method: Method, url: Uri, delivery: &Delivery) -> HttpRequest {
        let body = has_body(&method).then(|| delivery.body());
        let mut request = self.head(method, url, delivery, body.flatten());
        match body {
            Some(body) => set_body(&mut request, body.cloned().unwrap_or_default()),
            None => drop(request.headers_mut().remove(CONTENT_LENGTH)),
        }
        request
    }

    /// Builds the request for a verification: the same headers as an execution, and no body.
    pub(super) fn verify_request(
        &self,
        method: VerifyMethod,
        url: Uri,
        delivery: &Delivery,
    ) -> HttpRequest {
        let mut request = self.head(Method::GET, url, delivery, None);
        request.headers_mut().remove(CONTENT_LENGTH);
        // A 404 is cacheable by default (RFC 9110, section 15.1).
        request.headers_mut().append(
            CACHE_CONTROL,
            HeaderValue::from_static("no-cache, no-store"),
        );
        if method == VerifyMethod::Post {
            *request.method_mut() = Method::POST;
            // Idempotency middleware would store the response and replay it when it is stale.
            request.headers_mut().remove(IDEMPOTENCY_KEY);
            set_body(&mut request, Bytes::new());
        }
        request
    }

    /// Leaves a placeholder in `Content-Length`.
    fn head(
        &self,
        method: Method,
        url: Uri,
        delivery: &Delivery,
        body: Option<&Bytes>,
    ) -> HttpRequest {
        let envelope = &delivery.envelope;
        let mut request = HttpRequest::default();
        let is_own_server =
            url.authority().map(Authority::as_str) == self.uri.authority().map(Authority::as_str);
        *request.method_mut() = method;
        *request.uri_mut() = url;
        *request.headers_mut() = self.usual_headers.clone();
        let headers = request.headers_mut();
        if !is_own_server && !self.headers.contains_key(HOST) {
            headers.remove(HOST);
        }
        if !self.headers.contains_key(CONTENT_TYPE) {
            match body.map(|body| self.content_type(delivery, body)) {
                Some(content_type) if content_type == payload_headers::JSON => {}
                content_type => set(headers, CONTENT_TYPE, content_type),
            }
        }
        let event_id = value::text(&envelope.event_id());
        let operation_id = envelope.identity.operation_id.as_ref();
        let operation_id = operation_id.map_or_else(|| event_id.clone(), value::text);
        headers.insert(IDEMPOTENCY_KEY, operation_id);
        let own_event = (self.cloudevents == CloudEvents::Forward)
            .then(|| payload_headers::cloud_event(delivery))
            .flatten();
        if own_event.is_some() {
            for name in EVENT_HEADERS {
                headers.remove(name);
            }
        }
        if !(self.forward.is_empty() && self.forward_prefixes.is_empty()) {
            // These replace the defaults.
            headers.extend(self.forwarded(&envelope.foreign));
        }
        if let Some(attributes) = own_event {
            for (name, value) in attributes.into_iter().take(MAX_HEADERS) {
                headers.insert(name, value);
            }
        } else {
            headers.insert(CE_ID, event_id);
            if self.event_type.is_none() {
                headers.insert(CE_TYPE, type_of(&envelope.origin.topic));
            }
            set(headers, CE_TIME, value::time(envelope.origin_timestamp));
        }
        set(
            headers,
            KEY,
            envelope.key.as_deref().and_then(value::base64),
        );
        if let Some(key) = delivery.json.as_ref().and_then(|json| json.key.as_ref()) {
            headers.insert(KEY_JSON, value::text(key));
        }
        if let Some(id) = envelope.schema_id {
            headers.insert(SCHEMA_ID, HeaderValue::from(id));
        }
        if delivery.attempt != 1 {
            headers.insert(ATTEMPT, delivery.attempt.into());
        }
        if delivery.execution != 1 {
            headers.insert(EXECUTION, delivery.execution.into());
        }
        if let Some(due) = delivery.due {
            headers.insert(DUE, HeaderValue::from(due.as_millis()));
        }
        if let Some(version) = envelope.version {
            headers.insert(VERSION, HeaderValue::from(version.0));
        }
        if let Some(Ok(id)) = envelope
            .life
            .replay
            .as_ref()
            .map(|replay| HeaderValue::from_str(replay.id.as_str()))
        {
            headers.insert(REPLAY_ID, id);
        }
        if self.trace_context
            && let Some(context) = TraceContext::of(&envelope.foreign)
        {
            for (name, value) in [
                (TRACEPARENT, Some(context.traceparent())),
                (TRACESTATE, context.state),
            ] {
                if let Some(Ok(value)) = value.map(HeaderValue::from_maybe_shared) {
                    headers.insert(name, value);
                }
            }
        }
        if envelope.value.is_none() {
            headers.insert(TOMBSTONE, HeaderValue::from_static("true"));
        }
        request
    }

    fn event_type(&self, delivery: &Delivery) -> HeaderValue {
        let of_origin = || type_of(&delivery.envelope.origin.topic);
        self.event_type.clone().unwrap_or_else(of_origin)
    }

    /// The content type of a body for which the topology sets none.
    fn content_type(&self, delivery: &Delivery, body: &[u8]) -> HeaderValue {
        payload_headers::declared_type(delivery).unwrap_or_else(|| {
            if self.decodes_json && delivery.id.lane == Lane::Source {
                payload_headers::JSON
            } else {
                payload_headers::detected_type(body)
            }
        })
    }

    /// The record's headers that `forward-headers` selects. HTTP cannot carry nulls or control characters.
    fn forwarded(&self, record: &[Header]) -> HeaderMap {
        let mut headers = HeaderMap::new();
        for Header { name, value } in record {
            let named = self
                .forward
                .iter()
                .find(|named| named.as_str().eq_ignore_ascii_case(name.as_str()));
            if let Some(name) = named.cloned().or_else(|| self.by_pattern(name.as_str()))
                && let Some(Ok(value)) = value.clone().map(HeaderValue::from_maybe_shared)
                && headers.keys_len() < MAX_HEADERS
            {
                headers.append(name, value);
            }
        }
        headers
    }

    /// Whether a pattern in `forward-headers` selects this header, and its name is that of a secret.
    pub(super) fn forwards_secret(&self, name: &HeaderName) -> bool {
        holds_secret(name.as_str()) && self.by_pattern(name.as_str()).is_some()
    }

    /// A pattern never selects a header that redrive or the topology sets, or one that changes how a body is read.
    fn by_pattern(&self, name: &str) -> Option<HeaderName> {
        let begins_with = |prefix: &String| {
            name.get(..prefix.len())
                .is_some_and(|start| start.eq_ignore_ascii_case(prefix))
        };
        let name = self
            .forward_prefixes
            .iter()
            .any(begins_with)
            .then(|| own_name(name))?
            .ok()?;
        let is_taken = self.headers.contains_key(&name)
            || name.as_str().starts_with("content-")
            || name == ACCEPT_ENCODING
            || self.trace_context && [TRACEPARENT, TRACESTATE].contains(&name);
        (!is_taken).then_some(name)
    }
}

pub(super) fn has_body(method: &Method) -> bool {
    ![Method::GET, Method::DELETE].contains(method)
}

fn type_of(topic: &TopicName) -> HeaderValue {
    value::text(&Bytes::copy_from_slice(topic.as_str().as_bytes()))
}

fn add_defaults(headers: &mut HeaderMap) {
    headers
        .entry(ACCEPT)
        .or_insert(const { HeaderValue::from_static("*/*") });
    // Without it, any content coding is acceptable (RFC 9110, section 12.5.3).
    headers
        .entry(ACCEPT_ENCODING)
        .or_insert(const { HeaderValue::from_static("identity") });
    headers.entry(USER_AGENT).or_insert(AGENT);
}

/// Replaces or removes a header.
fn set(headers: &mut HeaderMap, name: HeaderName, value: Option<HeaderValue>) {
    match value {
        Some(value) => headers.insert(name, value),
        None => headers.remove(name),
    };
}

fn set_body(request: &mut HttpRequest, body: Bytes) {
    // The client would omit a length of zero, and some servers then respond with 411 (see RFC 9110,
    // section 8.6).
    set(request.headers_mut(), CONTENT_LENGTH, value::length(&body));
    *request.body_mut() = body.into();
}

/// Parses a header name from the topology, and rejects reserved names.
fn own_name(name: &str) -> Result<HeaderName, BuildHandlerError> {
    let key = HeaderName::from_str(name)
        .map_err(|_| header(name, "it is not a valid HTTP header name"))?;
    if key.as_str().starts_with("redrive-") || IDENTITY_HEADERS.contains(&key.as_str()) {
        return Err(header(name, "redrive sets it"));
    }
    if FRAMING_HEADERS.contains(&key.as_str()) {
        return Err(header(name, "it controls HTTP message framing"));
    }
    Ok(key)
}

fn header(name: &str, why: &'static str) -> BuildHandlerError {
    BuildHandlerError::Header {
        name: name.to_owned(),
        why,
    }
}

/// Validates a URL. Returns it normalized, and as a `Uri` for the client.
pub(super) fn url(text: &str) -> Result<(Url, Uri), BuildHandlerError> {
    let refuse = |url: &str, why: &str, hint| {
        Err(BuildHandlerError::Url {
            url: url.to_owned(),
            why: why.to_owned(),
            hint,
        })
    };
    let mut url = match Url::parse(text) {
        Ok(url) => url,
        Err(error) => {
            return refuse(
                text,
                &error.to_string(),
                "use an absolute URL, such as http://orders:8080/confirm",
            );
        }
    };
    if !matches!(url.scheme(), "http" | "https") {
        return refuse(text, "neither http nor https", "http://… or https://…");
    }
    if !url.username().is_empty() || url.password().is_some() {
        let _ = url.set_username("");
        let _ = url.set_password(None);
        return refuse(
            url.as_str(),
            "it contains a user name or password",
            "use `token` or `headers`",
        );
    }
    match Uri::try_from(url.as_str()) {
        Ok(uri) => Ok((url, uri)),
        Err(error) => refuse(
            text,
            &error.to_string(),
            "percent-encode special characters",
        ),
    }
}
