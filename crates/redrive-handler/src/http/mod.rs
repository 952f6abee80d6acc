//! The HTTP handler: one POST per execution, and one request per verification.
//!
//! It sends requests and reports their results. The engine decides what a result means for the
//! record.
//!
//! A side effect is possible once the whole request may have reached the handler. A call without a
//! response is therefore transient only with proof that it did not: there was no connection, the
//! TLS handshake was refused, part of the request was never written, or HTTP/2 guarantees that it
//! was not processed. This module retries only such requests and, once, a call whose token was
//! rejected.

use std::error::Error;
use std::io;
use std::time::Duration;

use hyper::StatusCode;
use hyper::header::{AUTHORIZATION, HeaderValue};
use tokio::time::{Instant, timeout_at};

use crate::http::client::{EndpointClient, HttpRequest};
use crate::http::outcome::ResponseReader;
use crate::http::recording::Recording;
use crate::http::request::RequestTemplate;
use crate::http::response_body::FullResponse;
use crate::http::token::{BearerToken, Renewal};
use crate::http::verify::Verifier;
use crate::passthrough::OutputMode;
use crate::{BuildHandlerError, Handler};
use redrive_core::event::Delivery;
use redrive_core::outcome::{Cause, Failure, Outcome, VerifyResult};
use redrive_topology::model::{HttpHandler, HttpOptions, Pipeline};

pub mod client;
mod connection;
mod error_message;
mod http1;
mod http2;
mod outcome;
mod payload_headers;
pub mod recording;
mod request;
mod response_body;
mod retry_after;
mod token;
mod value;
mod verify;

/// Calls an HTTP endpoint.
#[derive(Debug)]
pub(super) struct EndpointHandler {
    client: EndpointClient,
    form: RequestTemplate,
    token: Option<BearerToken>,
    timeout: Duration,
    max_response_size: usize,
    reader: ResponseReader,
    verifier: Option<Verifier>,
    recording: Option<Recording>,
}

/// The limits of one call.
#[derive(Clone, Copy, Debug)]
struct CallLimits {
    timeout: Duration,
    deadline: Instant,
    max_response_size: usize,
}

impl EndpointHandler {
    /// Prepares everything that is the same for each call. Opens no connection.
    pub(super) fn new(
        app: &str,
        pipeline: &Pipeline,
        spec: &HttpHandler,
        options: HttpOptions,
        answer: OutputMode,
        recording: Option<Recording>,
    ) -> Result<Self, BuildHandlerError> {
        let (form, max_age) = (
            RequestTemplate::new(app, pipeline, spec, options.cloudevents)?,
            options.max_connection_age,
        );
        Ok(Self {
            client: client::new(spec, form.url(), spec.timeout, max_age)?,
            form,
            token: spec.token.as_ref().map(BearerToken::new).transpose()?,
            timeout: spec.timeout,
            max_response_size: options
                .max_response_size
                .unwrap_or(HttpOptions::MAX_RESPONSE_SIZE),
            reader: ResponseReader::new(
                pipeline,
                spec.code.clone(),
                answer,
                options.output_headers,
            ),
            verifier: spec
                .verify
                .as_ref()
                .map(|verify| Verifier::new(spec, verify, max_age))
                .transpose()?,
            recording,
        })
    }

    /// Makes a call, and repeats it once if the token was rejected and a newer one exists.
    async fn send(
        &self,
        client: &EndpointClient,
        timeout: Duration,
        request: impl Fn() -> HttpRequest,
    ) -> Result<FullResponse, Failure> {
        let bounds = CallLimits {
            timeout,
            deadline: Instant::now() + timeout,
            max_response_size: self.max_response_size,
        };
        let Some(token) = &self.token else {
            return self.call(client, &request, None, bounds).await;
        };
        let bearer = token.current();
        let whole = self
            .call(client, &request, Some(bearer.clone()), bounds)
            .await?;
        if whole.status != StatusCode::UNAUTHORIZED {
            return Ok(whole);
        }
        match timeout_at(bounds.deadline, token.renew(&bearer)).await {
            Ok(Renewal::Newer(bearer)) => self.call(client, &request, Some(bearer), bounds).await,
            Ok(Renewal::Same) | Err(_) => Ok(whole),
            Ok(Renewal::Unreadable(detail)) => Err(Failure {
                cause: Cause::NoToken,
                detail,
                retry_after: None,
            }),
        }
    }

    async fn call(
        &self,
        client: &EndpointClient,
        request: &impl Fn() -> HttpRequest,
        bearer: Option<HeaderValue>,
        bounds: CallLimits,
    ) -> Result<FullResponse, Failure> {
        let request = || {
            let mut request = request();
            if let Some(bearer) = &bearer {
                request.headers_mut().insert(AUTHORIZATION, bearer.clone());
            }
            request
        };
        let mut result = match client {
            EndpointClient::Http1(client) => client.call(request, bounds).await,
            // Boxed, so that the future of every HTTP/1.1 call stays small.
            EndpointClient::Http2(client) => Box::pin(client.call(request, bounds)).await,
        };
        if let Ok(whole) = &mut result
            && !(whole.status.is_success() && self.form.asks_for_coding())
        {
            whole.decode(bounds.max_response_size);
        }
        if let Some(recording) = &self.recording {
            recording.add(client, request(), result.as_ref().ok());
        }
        result
    }
}

impl Handler for EndpointHandler {
    async fn handle(&self, delivery: Delivery) -> Outcome {
        match self
            .send(&self.client, self.timeout, || self.form.request(&delivery))
            .await
        {
            Ok(whole) if whole.status.is_success() => self.reader.result(whole, &delivery.envelope),
            Ok(whole) => Outcome::Failed(self.reader.failure(&whole)),
            Err(failure) => Outcome::Failed(failure),
        }
    }

    async fn verify(&self, delivery: Delivery) -> VerifyResult {
        let Some(verifier) = &self.verifier else {
            return VerifyResult::NoAnswer(not_sent("the handler has no `verify`".to_owned()));
        };
        verifier
            .ask(self, &delivery)
            .await
            .unwrap_or_else(VerifyResult::NoAnswer)
    }
}

impl CallLimits {
    fn timed_out(self) -> Failure {
        Failure {
            cause: Cause::TimedOut,
            detail: format!("no complete response within {:?}", self.timeout),
            retry_after: None,
        }
    }
}

const fn not_sent(detail: String) -> Failure {
    Failure {
        cause: Cause::NotSent,
        detail,
        retry_after: None,
    }
}

/// JSON parsers may ignore a byte order mark (RFC 8259, section 8.1).
fn without_bom(json: &[u8]) -> &[u8] {
    json.strip_prefix(b"\xef\xbb\xbf").unwrap_or(json)
}

/// An error and its sources.
fn chain<'a>(error: &'a (dyn Error + 'static)) -> impl Iterator<Item = &'a (dyn Error + 'static)> {
    std::iter::successors(Some(error), |&error| error.source())
}

/// The failure for a call without a complete response. The client's error omits the URL, which may
/// contain secrets.
fn transport_failure(cause: Cause, error: &(dyn Error + 'static)) -> Failure {
    // The OS has its own timeouts, for keep-alive and for unacknowledged data.
    let mut of_system = chain(error).filter_map(|error| {
        error
            .downcast_ref()
            .or_else(|| error.downcast_ref().and_then(h2::Error::get_io))
    });
    let timed_out = cause == Cause::Cut
        && of_system.any(|error: &io::Error| error.kind() == io::ErrorKind::TimedOut);
    Failure {
        cause: if timed_out { Cause::TimedOut } else { cause },
        detail: format_error_chain(error),
        retry_after: None,
    }
}

/// An error and its causes on one line.
pub fn format_error_chain(error: &(dyn Error + 'static)) -> String {
    chain(error)
        .map(ToString::to_string)
        .collect::<Vec<_>>()
        .join(": ")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_time_limit_of_the_system_is_a_timeout_once_the_request_was_sent() {
        let cause = |cause, kind| {
            let error = anyhow::Error::new(io::Error::from(kind)).context("connection error");
            transport_failure(cause, error.as_ref()).cause
        };
        assert_eq!(cause(Cause::Cut, io::ErrorKind::TimedOut), Cause::TimedOut);
        assert_eq!(
            cause(Cause::Cut, io::ErrorKind::ConnectionReset),
            Cause::Cut
        );
        assert_eq!(
            cause(Cause::NotSent, io::ErrorKind::TimedOut),
            Cause::NotSent
        );
    }
}
