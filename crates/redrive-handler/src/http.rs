//! The HTTP handler: one request per execution or batch, and one per verification or poll.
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
use std::hash::Hash;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use hyper::header::{AUTHORIZATION, HeaderValue};
use hyper::{Method, Uri};
use tokio::time::Instant;

use crate::http::client::{EndpointClient, HttpRequest};
use crate::http::credentials::Recipients;
use crate::http::echo::Sent;
use crate::http::jobs::Jobs;
use crate::http::outcome::ResponseReader;
use crate::http::recording::Recording;
use crate::http::request::RequestTemplate;
use crate::http::response_body::{BodyUse, FullResponse};
use crate::http::route_check::RouteCheck;
use crate::http::routes::Routes;
use crate::http::script::Script;
use crate::http::signature::{Nonce, Signer};
use crate::http::token::BearerToken;
use crate::http::undeclared_jobs::UndeclaredJobs;
use crate::http::verify::Verifier;
use crate::passthrough::OutputMode;
use crate::{BuildHandlerError, Delivery, Handler};
use redrive_auth::{CallId, Rejection};
use redrive_core::failure::outcome::{Cause, Failure, Outcome, VerifyResult};
use redrive_core::record::pointer::Pointer;
use redrive_core::worker::calls::VERIFY_URL;
use redrive_core::worker::data_warning::DataWarnings;
use redrive_topology::model::{HttpHandler, Pipeline, VerifyMethod};

mod batch_response;
mod body_part;
pub mod client;
mod code;
mod connection;
mod credentials;
mod echo;
pub(crate) mod error_message;
mod http1;
mod http2;
mod jobs;
mod outcome;
pub(crate) mod outputs;
mod payload_headers;
pub mod probe;
mod proxy;
pub mod recording;
mod request;
mod response_body;
mod route_check;
mod routes;
pub mod script;
mod signature;
mod token;
mod undeclared_jobs;
mod url_template;
pub(crate) mod value;
mod verify;

pub use batch_response::read_batch_response;
pub use jobs::call_job;
pub use proxy::needs_tunnel;

/// The content type of a request that carries a batch.
const BATCH_MEDIA_TYPE: &str = "application/cloudevents-batch+json";

/// Calls an HTTP endpoint.
#[derive(Debug)]
pub(super) struct EndpointHandler {
    client: Arc<EndpointClient>,
    template: RequestTemplate,
    routes: Routes,
    route_check: RouteCheck,
    warnings: DataWarnings,
    body_part: Option<Pointer>,
    recipients: Recipients,
    token: Option<BearerToken>,
    signer: Option<Signer>,
    timeout: Duration,
    max_response_size: usize,
    /// Whether a code, a job's state or a recording can need any part of any response.
    inspects_bodies: bool,
    reader: ResponseReader,
    verifier: Option<Verifier>,
    jobs: Jobs,
    /// `None` if the topology has `accepted`.
    undeclared_jobs: Option<UndeclaredJobs>,
    recording: Option<Recording>,
    /// Replaces every connection.
    script: Option<Script>,
}

/// The limits of one call.
#[derive(Clone, Copy, Debug)]
struct CallLimits {
    timeout: Duration,
    deadline: Instant,
    max_response_size: usize,
    body_use: BodyUse,
}

impl EndpointHandler {
    /// Prepares everything that is the same for each call. Opens no connection.
    pub(super) fn new(
        pipeline: &Pipeline,
        spec: &HttpHandler,
        output_mode: OutputMode,
        warnings: &DataWarnings,
        recording: Option<Recording>,
    ) -> Result<Self, BuildHandlerError> {
        let template = RequestTemplate::new(pipeline, spec)?;
        let connect = |url: &_| client::new(spec, url, spec.timeout);
        let client = Arc::new(connect(template.url())?);
        let max_response_size = spec
            .max_response_size
            .unwrap_or(HttpHandler::MAX_RESPONSE_SIZE);
        Ok(Self {
            routes: Routes::new(&spec.routes, (template.url(), &client), connect)?,
            route_check: RouteCheck::new(pipeline),
            jobs: Jobs::new(spec, template.url())?,
            undeclared_jobs: (!spec.declares_jobs).then(UndeclaredJobs::default),
            warnings: warnings.clone(),
            body_part: spec.body_part.clone(),
            client,
            template,
            recipients: Recipients::new(spec),
            token: BearerToken::new(spec)?,
            signer: Signer::new(&spec.signing_secrets)?,
            timeout: spec.timeout,
            max_response_size,
            inspects_bodies: spec.code.is_some() || spec.accepted.is_some() || recording.is_some(),
            reader: ResponseReader::new(
                pipeline,
                spec.code.clone(),
                output_mode,
                spec.output_headers,
                max_response_size,
            ),
            verifier: spec
                .verify
                .as_ref()
                .map(|verify| Verifier::new(spec, verify))
                .transpose()?,
            recording,
            script: None,
        })
    }

    fn limits(&self, timeout: Duration) -> CallLimits {
        CallLimits {
            timeout,
            deadline: Instant::now() + timeout,
            max_response_size: self.max_response_size,
            body_use: BodyUse::ALL,
        }
    }

    /// Makes a call, and repeats it once if the token was rejected and a newer one exists.
    async fn send(
        &self,
        client: &EndpointClient,
        mut bounds: CallLimits,
        (url, records): (&Uri, impl Hash),
        request: impl Fn() -> HttpRequest,
    ) -> Result<FullResponse, Failure> {
        if !self.recipients.include(url) {
            let request = || self.recipients.strip(request(), &self.template);
            return self.exchange(client, request, bounds).await;
        }
        let Some(token) = &self.token else {
            return self.call(client, &request, None, bounds).await;
        };
        // Pipelines can reach different services through one gateway.
        let id = CallId::new((self.template.uri(), url.authority()), records);
        // Waiting for a token does not count toward the timeout: the outcome would be unknown.
        let bearer = token.current().await.map_err(no_token)?;
        let sent_at = Instant::now();
        bounds.deadline = sent_at + bounds.timeout;
        let response = self
            .call(client, &request, Some(bearer.clone()), bounds)
            .await?;
        token.record_response(id, &bearer, sent_at, response.status);
        let Some(rejection) = Rejection::of(response.status) else {
            return Ok(response);
        };
        let rejected_at = Instant::now();
        let Some(bearer) = token
            .renew(id, &bearer, rejection)
            .await
            .map_err(no_token)?
        else {
            return Ok(response);
        };
        let sent_at = Instant::now();
        bounds.deadline += sent_at - rejected_at;
        let response = self
            .call(client, &request, Some(bearer.clone()), bounds)
            .await?;
        token.record_response(id, &bearer, sent_at, response.status);
        Ok(response)
    }

    /// Asks about an earlier call with a record, for a verification or a poll.
    async fn ask(
        &self,
        client: &EndpointClient,
        timeout: Duration,
        method: VerifyMethod,
        url: &Uri,
        delivery: &Delivery,
    ) -> Result<FullResponse, Failure> {
        // A handler that deduplicates by message id would repeat an earlier response.
        let nonce = Nonce::random();
        let request = || {
            let mut request = self.template.verify_request(method, url.clone(), delivery);
            request.extensions_mut().insert(nonce);
            request
        };
        let subject = (url, &delivery.envelope.origin);
        self.send(client, self.limits(timeout), subject, request)
            .await
    }

    /// Sends a record. Returns a 2xx response with the URL of its request, or else the outcome.
    async fn execute(&self, delivery: &mut Delivery) -> Result<(FullResponse, Uri), Outcome> {
        let record = routes::view(delivery);
        let (index, route) = self.routes.find(&record).unzip();
        if let Some(why) = self.route_check.doubt(&record, index) {
            return Err(Outcome::Failed(why.before_call()));
        }
        let (client, method, url) = match route.map(|route| (route, route.url(delivery))) {
            None => (&self.client, Method::POST, self.template.uri().clone()),
            Some((route, Ok(url))) => (&route.client, route.method.clone(), url),
            Some((_, Err(unroutable))) => return Err(unroutable),
        };
        let part = if request::has_body(&method) {
            self.body_part.as_ref()
        } else {
            None
        };
        body_part::select(part, delivery)?;
        let request = || self.template.request(method.clone(), url.clone(), delivery);
        let subject = (&url, &delivery.envelope.origin);
        let mut bounds = self.limits(self.timeout);
        if !self.inspects_bodies {
            bounds.body_use = BodyUse::of_call(self.reader.output_mode, delivery);
        }
        let sent = self.send(client, bounds, subject, request).await;
        let mut failure = match sent {
            Ok(response) if response.status.is_success() => return Ok((response, url)),
            Ok(response) if route.is_some_and(|route| route.counts_as_success(response.status)) => {
                return Err(Outcome::done());
            }
            Ok(response) => self.reader.failure(&response),
            Err(failure) => failure,
        };
        let is_elsewhere = !Arc::ptr_eq(client, &self.client);
        // The status of a route says nothing about the handler's own URL, even on the same server.
        let is_of_route = url != *self.template.uri() && failure.cause.http_status().is_some();
        if (is_elsewhere || is_of_route)
            && let Some(host) = url.host()
        {
            let port = url
                .port()
                .map(|port| format!(":{port}"))
                .unwrap_or_default();
            if is_elsewhere {
                failure.detail = format!("route to {host}{port}: {}", failure.detail);
            }
            failure.server = Some(format!("{host}{port}").into());
        }
        Err(Outcome::Failed(failure))
    }

    async fn send_batch(&self, deliveries: &[Delivery]) -> Result<Vec<Outcome>, Failure> {
        let body = self.template.batch_body(deliveries);
        let body = body.map_err(|error| not_sent(error.to_string()))?;
        let request = || self.template.batch_request(&body);
        let origins: Vec<_> = deliveries
            .iter()
            .map(|delivery| &delivery.envelope.origin)
            .collect();
        let subject = (self.template.uri(), origins);
        let mut response = self
            .send(&self.client, self.limits(self.timeout), subject, request)
            .await?;
        // The results are read, whatever `Accept-Encoding` the topology sets.
        response.decode(self.max_response_size);
        self.reader.batch_result(&response, &body.ids, deliveries)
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
            if let Some(signer) = &self.signer {
                signer.sign(&mut request);
            }
            request
        };
        let mut response = self.exchange(client, request, bounds).await?;
        response.bearer = bearer;
        Ok(response)
    }

    /// Sends a request as it is.
    async fn exchange(
        &self,
        client: &EndpointClient,
        request: impl Fn() -> HttpRequest + Copy,
        bounds: CallLimits,
    ) -> Result<FullResponse, Failure> {
        let mut result = match (&self.script, client) {
            (Some(script), _) => script.respond(&request(), bounds.max_response_size),
            (None, EndpointClient::Http1(client)) => client.call(request, bounds).await,
            // Boxed, so that the future of every HTTP/1.1 call stays small.
            (None, EndpointClient::Http2(client)) => Box::pin(client.call(request, bounds)).await,
        };
        if let Ok(response) = &mut result
            && !(response.status.is_success()
                && self.template.asks_for_coding()
                && !response.has_outputs())
        {
            response.decode(bounds.max_response_size);
        }
        if let Some(recording) = &self.recording {
            recording.add(client, request(), result.as_ref().ok());
        }
        result
    }
}

impl Handler for EndpointHandler {
    async fn handle(&self, mut delivery: Delivery) -> Outcome {
        if let Some(jobs) = &self.undeclared_jobs
            && let Err(waits) = jobs.check_request(&delivery.envelope.origin)
        {
            return Outcome::Failed(waits);
        }
        let (response, url) = match self.execute(&mut delivery).await {
            Ok(answered) => answered,
            Err(outcome) => return outcome,
        };
        let sent = || {
            let request = self.template.request(Method::POST, url, &delivery);
            Sent::new(&request, delivery.envelope.key.as_deref())
        };
        if let Some(jobs) = &self.undeclared_jobs
            && self.reader.failure_by_rule(&response).is_none()
            && let Err(waits) = jobs.check_response(&delivery.envelope.origin, &response, sent)
        {
            return Outcome::Failed(waits);
        }
        self.reader.result(response, &delivery.envelope)
    }

    async fn handle_batch(&self, mut deliveries: Vec<Delivery>) -> Result<Vec<Outcome>, Failure> {
        if self.body_part.is_none() {
            return self.send_batch(&deliveries).await;
        }
        let mut refusals = Vec::with_capacity(deliveries.len());
        deliveries.retain_mut(|delivery| {
            let refusal = body_part::select(self.body_part.as_ref(), delivery).err();
            let is_sent = refusal.is_none();
            refusals.push(refusal);
            is_sent
        });
        let mut sent = match deliveries.as_slice() {
            [] => Vec::new().into_iter(),
            deliveries => self.send_batch(deliveries).await?.into_iter(),
        };
        let outcome = |refusal: Option<Outcome>| refusal.or_else(|| sent.next());
        Ok(refusals.into_iter().filter_map(outcome).collect())
    }

    async fn verify(&self, delivery: Delivery) -> VerifyResult {
        let Some(verifier) = &self.verifier else {
            return VerifyResult::NoAnswer(not_sent("the handler has no `verify`".to_owned()));
        };
        verifier
            .verify(self, &delivery)
            .await
            .unwrap_or_else(|mut failure| {
                failure.server = Some(VERIFY_URL.into());
                VerifyResult::NoAnswer(failure)
            })
    }
}

impl CallLimits {
    fn timed_out(self) -> Failure {
        crate::timeout::timed_out(self.timeout)
    }
}

fn not_sent(detail: String) -> Failure {
    Failure::new(Cause::NotSent, detail)
}

fn no_token(detail: String) -> Failure {
    Failure::new(Cause::NoToken, detail)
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
    Failure::new(
        if timed_out { Cause::TimedOut } else { cause },
        format_error_chain(error),
    )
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
