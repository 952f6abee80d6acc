//! Converts an HTTP response to an outcome.

use std::collections::BTreeSet;

use hyper::StatusCode;
use hyper::header::HeaderName;

use crate::http::credentials::SentSecrets;
use crate::http::outputs::{self, OutputFormat};
use crate::http::request::TOMBSTONE;
use crate::http::response_body::{FullResponse, ResponseBody};
use crate::http::{code, error_message};
use crate::passthrough::OutputMode;
use redrive_auth::retry_after;
use redrive_core::failure::classify::classify;
use redrive_core::failure::outcome::{
    Cause, ENCODE_FAILED, Failure, Outcome, OutputName, RESPONSE_TOO_LARGE,
};
use redrive_core::failure::rule::{Rule, Stage};
use redrive_core::record::class::{Class, ReasonName};
use redrive_core::record::envelope::Envelope;
use redrive_core::record::pointer::Pointer;
use redrive_topology::model::{OutputHeaders, Pipeline};

pub(super) const REDRIVE_REASON: HeaderName = HeaderName::from_static("redrive-reason");

/// A rule could match the code of a 2xx response, but the code cannot be read.
const UNREADABLE_CODE: ReasonName = ReasonName::from_static("unreadable-code");

/// Interprets responses according to a pipeline's rules and output settings.
#[derive(Debug)]
pub(super) struct ResponseReader {
    pub(super) rules: Vec<Rule>,
    pub(super) secrets: SentSecrets,
    code: Option<Pointer>,
    max_response_size: usize,
    /// The headers that rules name.
    named: BTreeSet<String>,
    success: InspectionDepth,
    pub(super) output_mode: OutputMode,
    pub(super) output_format: OutputFormat,
}

/// How much of a 2xx response the rules inspect.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum InspectionDepth {
    Nothing,
    Head,
    Body,
}

impl ResponseReader {
    pub(super) fn new(
        pipeline: &Pipeline,
        code: Option<Pointer>,
        output_mode: OutputMode,
        output_headers: OutputHeaders,
        max_response_size: usize,
    ) -> Self {
        let rules = &pipeline.policy.failure.rules;
        let encodes = pipeline.payload.encode.is_some();
        let conditions = || rules.iter().map(|rule| &rule.when);
        let named = conditions()
            .flat_map(|when| &when.headers)
            .map(|(name, _)| name.clone())
            .collect();
        let success = conditions()
            .filter(|when| when.may_match_success() && when.stage != Some(Stage::Verify))
            .map(|when| {
                if when.code.is_empty() {
                    InspectionDepth::Head
                } else {
                    InspectionDepth::Body
                }
            })
            .fold(InspectionDepth::Nothing, Ord::max);
        Self {
            rules: rules.clone(),
            secrets: pipeline
                .handler
                .http()
                .map(SentSecrets::new)
                .unwrap_or_default(),
            code,
            max_response_size,
            named,
            success,
            output_mode,
            output_format: OutputFormat {
                headers: output_headers,
                encodes,
            },
        }
    }

    /// The outcome of a response whose status means that the work is done.
    pub(super) fn result(&self, response: FullResponse, envelope: &Envelope) -> Outcome {
        let status = response.status;
        if let Some(failure) = self.failure_by_rule(&response) {
            return Outcome::Failed(failure);
        }
        // Any other body has its own failure below.
        if self.success == InspectionDepth::Body
            && matches!(response.body, ResponseBody::Whole(_))
            && let Err(why) = self.code_of(&response)
        {
            let detail = format!("{status} with a body {why}");
            return Outcome::failed(Class::Unknown, UNREADABLE_CODE, detail);
        }
        let has_outputs = response.has_outputs();
        let is_tombstone = response
            .headers
            .get(TOMBSTONE)
            .is_some_and(|value| value.as_bytes().eq_ignore_ascii_case(b"true"));
        let written = |value| {
            let output =
                self.output_format
                    .output(OutputName::Main, value, &response.headers, envelope);
            Outcome::Done(vec![output])
        };
        let output_mode = if has_outputs {
            OutputMode::Written
        } else {
            self.output_mode
        };
        match (response.body, output_mode) {
            (ResponseBody::Whole(body), _) if has_outputs && status != StatusCode::NO_CONTENT => {
                outputs::read_body(&body, envelope, self.output_format)
            }
            (ResponseBody::Whole(_), OutputMode::Written) if is_tombstone => written(None),
            (ResponseBody::Whole(value), OutputMode::Written)
                if status != StatusCode::NO_CONTENT && !value.is_empty() =>
            {
                written(Some(value))
            }
            (ResponseBody::Whole(_), _) => Outcome::done(),
            // The body is not needed, unless a rule could match an error code in it.
            (_, OutputMode::Ignored) if self.success != InspectionDepth::Body => Outcome::done(),
            (ResponseBody::Longer(limit), _) => {
                let detail = format!(
                    "{status} with a body of more than {limit} bytes: raise `max-response-size` or the output topic's `max.message.bytes`"
                );
                Outcome::failed(Class::Permanent, RESPONSE_TOO_LARGE, detail)
            }
            (ResponseBody::Undecodable(why), _) => Outcome::failed(
                Class::Permanent,
                ENCODE_FAILED,
                format!("{status} with a body that cannot be decoded: {why}"),
            ),
        }
    }

    /// Whether a rule can match a 2xx response.
    pub(super) fn inspects_success(&self) -> bool {
        self.success != InspectionDepth::Nothing
    }

    /// The failure that a rule makes of a 2xx response.
    pub(super) fn failure_by_rule(&self, response: &FullResponse) -> Option<Failure> {
        let failure = (self.inspects_success() && response.status.is_success())
            .then(|| self.failure(response));
        failure.filter(|failure| classify(&self.rules, failure).rule.is_some())
    }

    /// See [`code::read`].
    pub(super) fn code_of(&self, response: &FullResponse) -> Result<Option<String>, String> {
        let read = |place| code::read(response, place, self.max_response_size);
        self.code.as_ref().map_or(Ok(None), read)
    }

    /// Extracts the parts of a response that rules match on.
    pub(super) fn failure(&self, response: &FullResponse) -> Failure {
        let FullResponse {
            status, headers, ..
        } = response;
        let reason = headers
            .get(REDRIVE_REASON)
            .and_then(|reason| reason.to_str().ok()?.parse().ok());
        let code = self.code_of(response).unwrap_or_default();
        let named = self.named.iter().flat_map(|name| {
            let values = headers.get_all(name).into_iter();
            values.map(|value| {
                (
                    name.clone(),
                    String::from_utf8_lossy(value.as_bytes()).into_owned(),
                )
            })
        });
        let mut detail = status.to_string();
        if let Some(code) = code.as_deref().and_then(error_message::one_line) {
            detail = format!("{detail}, code `{code}`");
        }
        // The body of a 2xx response is a result, not an error message.
        if !status.is_success()
            && let Some(text) = error_message::of(response, &self.secrets)
        {
            detail = format!("{detail}: {text}");
        }
        let cause = Cause::Status {
            status: status.as_u16(),
            reason,
            code,
            headers: named.collect(),
        };
        Failure::new(cause, detail).with_retry_after(retry_after::read(headers))
    }
}
