//! Removes credentials and masked record data from requests, responses and output records.
//!
//! [`Redactor`] has the rules for record data. This module knows where that data appears in HTTP.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use hyper::Uri;
use hyper::header::HeaderValue;

use super::caller::Call;
use redrive_core::record::headers::PREFIX;
use redrive_core::record::mask::{MASKED, Mask, Secrets};
use redrive_core::record::{Header, HeaderName, Record};
use redrive_handler::http::recording::{BodyFormat, percent_decoded};
use redrive_ops::dlq::view::{BytesView, Redactor};
use redrive_topology::model::{HandlerSpec, Pipeline, Route};

/// Response headers that describe the response and are shown even if values are hidden.
const RESPONSE_METADATA: [&str; 6] = [
    "content-length",
    "content-type",
    "date",
    "redrive-reason",
    "retry-after",
    "server",
];

#[derive(Debug)]
pub(super) struct CallRedactor<'a> {
    redactor: Redactor,
    record: &'a Record,
    /// The tokens and secret headers that were sent. A handler may echo them.
    credentials: Secrets,
    /// The path segments that the topology spells out, if the others must be hidden. A route fills
    /// them with the record's headers and fields.
    fixed_segments: Option<Vec<&'a str>>,
}

impl<'a> CallRedactor<'a> {
    pub(super) fn new(
        redactor: Redactor,
        record: &'a Record,
        pipeline: &'a Pipeline,
        routes: &'a [Route],
        calls: &[Call],
    ) -> Self {
        let exchanges = calls.iter().flat_map(|call| &call.exchanges);
        let sensitive = exchanges
            .flat_map(|exchange| exchange.headers.values())
            .filter(|value| value.is_sensitive())
            .map(HeaderValue::as_bytes);
        let url = match &pipeline.handler {
            HandlerSpec::Http(http) => Some(&http.url),
            HandlerSpec::Passthrough(_) | HandlerSpec::Rust { .. } => None,
        };
        let urls = || url.into_iter().chain(routes.iter().map(|route| &route.url));
        let query = urls().filter_map(|url| Some(url.split_once('?')?.1.as_bytes()));
        let fixed_segments = (redactor.hides_values() && !routes.is_empty())
            .then(|| urls().flat_map(|url| url.split(['/', '?'])).collect());
        // As masked headers, so that the token within `Bearer …` is found too.
        let name = HeaderName::from_static("authorization");
        let header = |value| Header {
            name: name.clone(),
            value: Some(Bytes::copy_from_slice(value)),
        };
        let headers: Vec<Header> = sensitive.chain(query).map(header).collect();
        let mask = Mask {
            pointers: Vec::new(),
            headers: vec![name],
        };
        Self {
            redactor,
            record,
            credentials: mask.secrets(None, &headers),
            fixed_segments,
        }
    }

    /// Hides the query, which may contain an API key. The path of `verify` contains the operation id.
    pub(super) fn url(&self, url: &Uri) -> String {
        let text = url.to_string();
        let (address, query) = match text.split_once('?') {
            Some((address, _)) => (address, format!("?{MASKED}")),
            None => (text.as_str(), String::new()),
        };
        let server = address.strip_suffix(url.path()).unwrap_or_default();
        let is_shown = |segment| {
            let fixed = self.fixed_segments.as_ref();
            fixed.is_none_or(|fixed| fixed.contains(&segment))
        };
        let segments = url.path().split('/');
        let segments: Vec<_> = segments
            .map(|segment| if is_shown(segment) { segment } else { MASKED })
            .collect();
        let path = encoded(segments.join("/").as_bytes(), |path| self.id(path));
        format!("{server}{}{query}", BytesView::display(Some(&path)))
    }

    pub(super) fn request_header(&self, name: &str, value: &HeaderValue) -> BytesView {
        let has_header = |wanted: &str| {
            let mut names = self
                .record
                .headers
                .iter()
                .map(|header| header.name.as_str());
            names.any(|name| name.eq_ignore_ascii_case(wanted))
        };
        let is_attribute = name
            .strip_prefix("ce-")
            .is_some_and(|attribute| has_header(&format!("ce_{attribute}")));
        let bytes = value.as_bytes();
        match name {
            _ if value.is_sensitive() => masked(),
            "idempotency-key" | "ce-id" | "redrive-version" if !is_attribute => {
                encoded(bytes, |id| self.id(id))
            }
            "redrive-key" => match STANDARD.decode(bytes).map(|key| self.key(&key)) {
                Ok(BytesView::Text(_) | BytesView::Binary { .. }) => BytesView::of(bytes),
                Ok(BytesView::Hidden { .. } | BytesView::Masked { .. }) | Err(_) => masked(),
            },
            "redrive-key-json" => encoded(bytes, |key| {
                self.redactor.decoded_key(key).unwrap_or_else(masked)
            }),
            _ if is_attribute || has_header(name) && !name.starts_with(PREFIX) => {
                encoded(bytes, |value| self.record_header(name, value))
            }
            // redrive or the topology has set it.
            _ => BytesView::of(bytes),
        }
    }

    pub(super) fn response_header(&self, name: &str, value: &HeaderValue) -> BytesView {
        match name {
            "authorization" | "set-cookie" => masked(),
            _ if RESPONSE_METADATA.contains(&name) => {
                self.without_credentials(self.id(value.as_bytes()))
            }
            // A handler's `redrive-*` header is no control header, and may contain anything.
            _ => encoded(value.as_bytes(), |value| {
                self.record_header(name.trim_start_matches(PREFIX), value)
            }),
        }
    }

    pub(super) fn record_header(&self, name: &str, value: &[u8]) -> BytesView {
        self.without_credentials(self.redactor.header(&HeaderName::new(name), value))
    }

    pub(super) fn key(&self, key: &[u8]) -> BytesView {
        self.redactor.key(key)
    }

    /// The body of a request or a response.
    pub(super) fn body(&self, body: &[u8], format: BodyFormat) -> BytesView {
        // No mask would find a key or a value in base64.
        if format == BodyFormat::Records && !body.is_empty() && self.redacts_record() {
            return hidden(body);
        }
        self.payload(body)
    }

    fn redacts_record(&self) -> bool {
        let key = self.record.key.as_deref().map(|key| self.key(key));
        let value = self.record.value.as_deref();
        let mut views = key
            .into_iter()
            .chain(value.map(|value| self.payload(value)));
        views.any(|view| matches!(view, BytesView::Masked { .. } | BytesView::Hidden { .. }))
    }

    /// A plain body, or the value of an output record.
    pub(super) fn payload(&self, payload: &[u8]) -> BytesView {
        self.without_credentials(match payload {
            [] => BytesView::of(payload),
            _ if self.record.value.as_deref() == Some(payload) => self.redactor.value(payload),
            // Outputs that lack their content type are a plain body, and then an output's value.
            _ if has_base64_member(payload) && self.redacts_record() => hidden(payload),
            _ => self.redactor.derived(payload),
        })
    }

    pub(super) fn detail(&self, text: &str) -> String {
        self.credentials.scrub_cut(self.redactor.detail(text))
    }

    fn id(&self, id: &[u8]) -> BytesView {
        let text = String::from_utf8_lossy(id);
        match self.redactor.id(&text) {
            shown if shown == text => BytesView::of(id),
            masked => BytesView::Masked { masked },
        }
    }

    fn without_credentials(&self, view: BytesView) -> BytesView {
        match view {
            BytesView::Text(text) => BytesView::scrubbed(text.as_bytes(), &self.credentials),
            BytesView::Masked { masked } => BytesView::Masked {
                masked: self.credentials.scrub(masked),
            },
            BytesView::Binary { b64 } => match STANDARD.decode(&b64) {
                Ok(bytes) => BytesView::scrubbed(&bytes, &self.credentials),
                Err(_) => masked(),
            },
            BytesView::Hidden { .. } => view,
        }
    }
}

/// Redacts text that may be percent-encoded, so that a secret is found in either form.
fn encoded(sent: &[u8], redact: impl Fn(&[u8]) -> BytesView) -> BytesView {
    match (redact(sent), redact(&percent_decoded(sent))) {
        (_, decoded @ BytesView::Masked { .. }) => decoded,
        (as_sent, _) => as_sent,
    }
}

fn has_base64_member(json: &[u8]) -> bool {
    String::from_utf8_lossy(json).contains("_base64\"")
}

fn hidden(bytes: &[u8]) -> BytesView {
    BytesView::Hidden {
        hidden: format!("<{} bytes>", bytes.len()),
    }
}

fn masked() -> BytesView {
    BytesView::Masked {
        masked: MASKED.to_owned(),
    }
}
