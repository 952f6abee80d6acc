//! The HTTP handler: one POST per execution, and one question per verification.
//!
//! Owns the connection, what goes over it and how the answer is read. It reports what happened; what that means for
//! the record is decided in the core.
//!
//! **What was sent.** A side effect is possible as soon as the first byte of a request may have left. So
//! [`Cause::NotSent`] is said only where there was no connection to send on, or where HTTP/2 promises that the request
//! was not processed. Nothing but such requests is repeated here and, once, a call whose token was refused.

use std::error::Error;
use std::io;
use std::time::Duration;

use hyper::StatusCode;
use hyper::header::{AUTHORIZATION, HeaderValue};

use crate::core::event::Delivery;
use crate::core::outcome::{Cause, Failure, Finding, Outcome};
use crate::handler::http::answer::{Reader, Whole};
use crate::handler::http::client::{Client, Request};
use crate::handler::http::request::Form;
use crate::handler::http::token::{Renewal, Token};
use crate::handler::http::verify::Verifier;
use crate::handler::passthrough::Answer;
use crate::handler::{BuildHandlerError, Handler};
use crate::topology::model::{HttpHandler, Pipeline};

mod answer;
pub(crate) mod client;
mod http2;
mod request;
mod retry_after;
mod token;
mod value;
mod verify;

/// Calls an HTTP endpoint.
#[derive(Debug)]
pub(super) struct Http {
    client: Client,
    form: Form,
    token: Option<Token>,
    timeout: Duration,
    reader: Reader,
    verifier: Option<Verifier>,
}

impl Http {
    /// Prepares everything that is the same for each call. Opens no connection.
    pub(super) fn new(
        app: &str,
        pipeline: &Pipeline,
        spec: &HttpHandler,
        answer: Answer,
    ) -> Result<Self, BuildHandlerError> {
        let form = Form::new(app, pipeline, spec)?;
        Ok(Self {
            client: client::new(spec, form.url(), spec.timeout)?,
            form,
            token: spec.token.as_ref().map(Token::new).transpose()?,
            timeout: spec.timeout,
            reader: Reader::new(&pipeline.policy.failure.rules, spec.code.clone(), answer),
            verifier: spec.verify.as_ref().map(|verify| Verifier::new(spec, verify)).transpose()?,
        })
    }

    /// A call, and once more where the token was refused and there is a newer one.
    async fn send(&self, client: &Client, request: impl Fn() -> Request) -> Result<Whole, Failure> {
        let Some(token) = &self.token else {
            return call(client, &request, None).await;
        };
        let bearer = token.current();
        let whole = call(client, &request, Some(bearer.clone())).await?;
        if whole.status != StatusCode::UNAUTHORIZED {
            return Ok(whole);
        }
        match token.renew(&bearer).await {
            Renewal::Newer(bearer) => call(client, &request, Some(bearer)).await,
            Renewal::Same => Ok(whole),
            Renewal::Unreadable(detail) => Err(Failure { cause: Cause::NoToken, detail, retry_after: None }),
        }
    }
}

impl Handler for Http {
    async fn handle(&self, delivery: Delivery) -> Outcome {
        match within(self.timeout, self.send(&self.client, || self.form.request(&delivery))).await {
            Ok(whole) if whole.status.is_success() => self.reader.result(whole, &delivery.envelope),
            Ok(whole) => Outcome::Failed(self.reader.failure(&whole)),
            Err(failure) => Outcome::Failed(failure),
        }
    }

    async fn verify(&self, delivery: Delivery) -> Finding {
        let Some(verifier) = &self.verifier else {
            let detail = "the handler has no `verify`".to_owned();
            return Finding::NoAnswer(Failure { cause: Cause::NotSent, detail, retry_after: None });
        };
        within(verifier.spec.timeout, verifier.ask(self, &delivery)).await.unwrap_or_else(Finding::NoAnswer)
    }
}

/// One request and its whole answer. Where that ends early, the outcome is unknown, whatever its head said.
async fn call(
    client: &Client,
    request: &impl Fn() -> Request,
    bearer: Option<HeaderValue>,
) -> Result<Whole, Failure> {
    let request = || {
        let mut request = request();
        if let Some(bearer) = &bearer {
            request.headers_mut().insert(AUTHORIZATION, bearer.clone());
        }
        request
    };
    let response = match client {
        Client::Http1(pool) => {
            let sent = pool.request(request()).await;
            sent.map_err(|error| {
                broken(if error.is_connect() { Cause::NotSent } else { Cause::Cut }, &error)
            })?
        }
        Client::Http2(client) => http2::send(client, request).await?,
    };
    Whole::read(response).await.map_err(|error| broken(Cause::Cut, &*error))
}

/// An error and what lies behind it.
fn chain<'a>(error: &'a (dyn Error + 'static)) -> impl Iterator<Item = &'a (dyn Error + 'static)> {
    std::iter::successors(Some(error), |&error| error.source())
}

async fn within<T>(timeout: Duration, work: impl Future<Output = Result<T, Failure>>) -> Result<T, Failure> {
    tokio::time::timeout(timeout, work).await.map_err(|_elapsed| Failure {
        cause: Cause::TimedOut,
        detail: format!("no whole answer within {timeout:?}"),
        retry_after: None,
    })?
}

/// A call that ended without a whole answer. The client's words do not hold the URL, which may hold secrets.
fn broken(cause: Cause, error: &(dyn Error + 'static)) -> Failure {
    // The system has time limits of its own: for keep-alive, and for bytes that are not acknowledged.
    let mut of_system = chain(error).filter_map(|error| {
        error.downcast_ref().or_else(|| error.downcast_ref().and_then(h2::Error::get_io))
    });
    let timed_out =
        cause == Cause::Cut && of_system.any(|error: &io::Error| error.kind() == io::ErrorKind::TimedOut);
    Failure {
        cause: if timed_out { Cause::TimedOut } else { cause },
        detail: in_words(error),
        retry_after: None,
    }
}

/// An error and its causes on one line.
pub(crate) fn in_words(error: &(dyn Error + 'static)) -> String {
    chain(error).map(ToString::to_string).collect::<Vec<_>>().join(": ")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_time_limit_of_the_system_is_a_timeout_once_the_request_was_sent() {
        let cause = |cause, kind| {
            let error = anyhow::Error::new(io::Error::from(kind)).context("connection error");
            broken(cause, error.as_ref()).cause
        };
        assert_eq!(cause(Cause::Cut, io::ErrorKind::TimedOut), Cause::TimedOut);
        assert_eq!(cause(Cause::Cut, io::ErrorKind::ConnectionReset), Cause::Cut);
        assert_eq!(cause(Cause::NotSent, io::ErrorKind::TimedOut), Cause::NotSent);
    }
}
