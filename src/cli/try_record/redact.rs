//! Finds credentials and record data in requests, responses and output records, and passes each
//! part to the [`Redactor`].

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use hyper::Uri;
use hyper::header::HeaderValue;

use super::caller::Call;
use redrive_core::record::headers::{PREFIX, job};
use redrive_core::record::mask::MASKED;
use redrive_core::record::{HeaderName, Record};
use redrive_core::redact::{BytesView, Redacted, Redactor};
use redrive_handler::http::recording::{BodyFormat, percent_decoded};
use redrive_topology::model::{HttpHandler, Pipeline, Shown, Text};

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
    /// The path segments that the topology spells out, if the others must be hidden. A route fills
    /// them with the record's headers and fields, and so may the location of a job. A URL from a
    /// variable or a file may have a secret there.
    fixed_segments: Option<Vec<&'a str>>,
    has_jobs: bool,
}

impl<'a> CallRedactor<'a> {
    pub(super) fn new(
        redactor: Redactor,
        record: &'a Record,
        pipeline: &'a Pipeline,
        calls: &[Call],
    ) -> Self {
        let exchanges = calls.iter().flat_map(|call| &call.exchanges);
        let sensitive = exchanges
            .flat_map(|exchange| exchange.headers.values())
            .filter(|value| value.is_sensitive())
            .map(HeaderValue::as_bytes);
        let routes = pipeline.handler.routes();
        let urls = || {
            pipeline
                .handler
                .http()
                .into_iter()
                .flat_map(HttpHandler::urls)
        };
        let query = urls().filter_map(|url| Some(url.plain.split_once('?')?.1.as_bytes()));
        let has_jobs = pipeline.policy.jobs.is_some();
        let is_written = |url: &&Text| url.shown != Shown::HostOnly;
        let has_secret_path = urls().any(|url| !is_written(&url) && url.hidden().len() > 1);
        let hides_record = redactor.hides_values() && (has_jobs || !routes.is_empty());
        let fixed_segments = (has_secret_path || hides_record).then(|| {
            let written = urls().filter(is_written);
            let segments = written.flat_map(|url| url.plain.split(['/', '?']));
            segments.chain([""]).collect()
        });
        Self {
            redactor: redactor.with_credentials(sensitive.chain(query)),
            record,
            fixed_segments,
            has_jobs,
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
        let path = encoded(segments.join("/").as_bytes(), |path| {
            self.redactor.id_bytes(path)
        });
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
            _ if value.is_sensitive() => BytesView::masked(),
            "idempotency-key" | "ce-id" | "redrive-version" if !is_attribute => {
                encoded(bytes, |id| self.redactor.id_bytes(id))
            }
            "redrive-key"
                if STANDARD
                    .decode(bytes)
                    .is_ok_and(|key| self.key(&key).is_whole()) =>
            {
                Redactor::own_header(bytes)
            }
            "redrive-key" => BytesView::masked(),
            "redrive-key-json" => encoded(bytes, |key| {
                self.redactor
                    .decoded_key(key)
                    .unwrap_or_else(BytesView::masked)
            }),
            _ if is_attribute || has_header(name) && !name.starts_with(PREFIX) => {
                encoded(bytes, |value| self.record_header(name, value))
            }
            _ => Redactor::own_header(bytes),
        }
    }

    pub(super) fn response_header(&self, name: &str, value: &HeaderValue) -> BytesView {
        match name {
            "authorization" | "set-cookie" => BytesView::masked(),
            "location" if self.has_jobs => encoded(value.as_bytes(), |location| {
                self.record_header(job::JOB.as_str(), location)
            }),
            "redrive-reason"
                if self
                    .redactor
                    .hides_reason(&String::from_utf8_lossy(value.as_bytes())) =>
            {
                BytesView::masked()
            }
            _ if RESPONSE_METADATA.contains(&name) => self.redactor.id_bytes(value.as_bytes()),
            // A handler's `redrive-*` header is no control header, and may contain anything.
            _ => encoded(value.as_bytes(), |value| {
                self.record_header(name.trim_start_matches(PREFIX), value)
            }),
        }
    }

    pub(super) fn record_header(&self, name: &str, value: &[u8]) -> BytesView {
        self.redactor.header(&HeaderName::new(name), value)
    }

    pub(super) fn key(&self, key: &[u8]) -> BytesView {
        self.redactor.key(key)
    }

    /// The body of a request or a response.
    pub(super) fn body(&self, body: &[u8], format: BodyFormat) -> BytesView {
        // No mask would find a key or a value in base64.
        if format == BodyFormat::Records && !body.is_empty() && self.redacts_record() {
            return BytesView::hidden(body);
        }
        self.payload(body)
    }

    fn redacts_record(&self) -> bool {
        let key = self.record.key.as_deref().map(|key| self.key(key));
        let value = self.record.value.as_deref();
        let mut views = key
            .into_iter()
            .chain(value.map(|value| self.payload(value)));
        views.any(|view| !view.is_whole())
    }

    /// A plain body, or the value of an output record.
    pub(super) fn payload(&self, payload: &[u8]) -> BytesView {
        match payload {
            [_, ..] if self.record.value.as_deref() == Some(payload) => {
                self.redactor.value(payload)
            }
            // Outputs that lack their content type are a plain body, and then an output's value.
            _ if has_base64_member(payload) && self.redacts_record() => BytesView::hidden(payload),
            _ => self.redactor.derived(payload),
        }
    }

    pub(super) fn detail(&self, text: &str) -> Redacted {
        self.redactor.detail(text)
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
