//! Jobs that finish later: the 202 that opens one, and its polls.
//!
//! A poll carries the handler's login. So it only goes to the server that has opened the job, and only
//! while the topology names that server, whatever a response or a stored header says.

use std::any::Any;
use std::sync::Arc;

use hyper::header::LOCATION;
use hyper::{StatusCode, Uri};
use url::{Position, Url};

use crate::http::client::EndpointClient;
use crate::http::response_body::FullResponse;
use crate::http::signature::Nonce;
use crate::http::url_template::OperationUrl;
use crate::http::{EndpointHandler, code, error_message};
use crate::{AnyHandler, BuildHandlerError, Delivery};
use redrive_auth::retry_after;
use redrive_core::failure::outcome::{Failure, Outcome, UNROUTABLE};
use redrive_core::record::headers::job::JobLocation;
use redrive_core::retry::job::{JOB_ABANDONED, JOB_LOCATION, JOB_VANISHED, JobStatus};
use redrive_topology::model::{Accepted, PollMeaning, VerifyMethod};

/// The most 303 responses that one poll follows, as RFC 2068 recommended.
const MAX_REDIRECTS: usize = 5;

/// Polls the job at `poll`. Without a location, sends the record, which may open a job.
pub async fn call_job(
    handler: AnyHandler,
    delivery: Delivery,
    poll: Option<JobLocation>,
) -> JobStatus {
    // `Handler` is released, and its results cannot describe a job.
    let erased = Arc::clone(&handler.0);
    let any: Arc<dyn Any + Send + Sync> = erased;
    match (any.downcast::<EndpointHandler>().ok(), poll) {
        (Some(http), Some(location)) => http.jobs.poll(&http, &delivery, location).await,
        (Some(http), None) => http.jobs.submit(&http, delivery).await,
        (None, Some(_)) => JobStatus::Lost {
            reason: JOB_ABANDONED,
            detail: "only an HTTP handler can poll a job".to_owned(),
        },
        (None, None) => handler.handle(delivery).await.into(),
    }
}

#[derive(Debug)]
pub(super) struct Jobs {
    spec: Accepted,
    /// `None` if the `Location` header says where to poll.
    url: Option<OperationUrl>,
}

impl Jobs {
    pub(super) fn new(spec: Accepted, handler: &Url) -> Result<Self, BuildHandlerError> {
        let url = |path: &String| OperationUrl::new(&on_server(handler, path));
        Ok(Self {
            url: spec.poll.as_ref().map(url).transpose()?,
            spec,
        })
    }

    async fn submit(&self, http: &EndpointHandler, mut delivery: Delivery) -> JobStatus {
        let fill = |url: &OperationUrl| {
            let url = url.fill(&delivery.envelope)?;
            JobLocation::new(url.path_and_query()?.to_string())
        };
        // A job that could not be polled must not be opened.
        let configured = self.url.as_ref().map(fill);
        if configured == Some(None) {
            return JobStatus::Ended(Outcome::Failed(Failure {
                cause: UNROUTABLE,
                detail: "with this operation id the path of `accepted.poll` would point to another resource: put `{operation-id}` into its query".to_owned(),
                retry_after: None,
            }));
        }
        let (response, url) = match http.execute(&mut delivery).await {
            Ok(answered) => answered,
            Err(outcome) => return outcome.into(),
        };
        if response.status != StatusCode::ACCEPTED
            || http.reader.failure_by_rule(&response).is_some()
        {
            return http.result(response, &delivery.envelope).into();
        }
        let location = match configured.flatten() {
            Some(path) => Url::parse(&url.to_string())
                .ok()
                .and_then(|server| JobLocation::new(on_server(&server, path.as_str())))
                .ok_or_else(|| "the URL of `accepted.poll` is too long".to_owned()),
            None => location_in(&response, &url),
        };
        match location {
            Ok(location) => running(location, &response),
            Err(detail) => JobStatus::Lost {
                reason: JOB_LOCATION,
                detail,
            },
        }
    }

    async fn poll(
        &self,
        http: &EndpointHandler,
        delivery: &Delivery,
        job: JobLocation,
    ) -> JobStatus {
        let lost = |reason, detail| JobStatus::Lost { reason, detail };
        let mut location = job.clone();
        let mut redirects = 0;
        loop {
            let Some((client, url)) = endpoint(http, &location) else {
                let detail = "the job's location is invalid, or on a server that the handler's `url` and routes no longer name";
                return lost(JOB_LOCATION, detail.to_owned());
            };
            // A handler that deduplicates by message id would repeat an earlier response.
            let nonce = Nonce::random();
            let request = || {
                let mut request =
                    http.template
                        .verify_request(VerifyMethod::Get, url.clone(), delivery);
                request.extensions_mut().insert(nonce);
                request
            };
            let subject = (&url, &delivery.envelope.origin);
            let mut response = match http.send(client, http.timeout, subject, request).await {
                Ok(response) => response,
                Err(failure) => return JobStatus::NoAnswer(failure),
            };
            // The rules describe the job's status, and not the result that a 303 leads to.
            let status = response.status.as_u16();
            let (meaning, state) = if redirects == 0 {
                let state = self.state_in(&mut response, http.max_response_size);
                let code = state.clone().unwrap_or_default();
                (self.spec.meaning(status, code), state)
            } else {
                (PollMeaning::of_status(status), Ok(None))
            };
            return match meaning {
                PollMeaning::Running => running(job, &response),
                PollMeaning::Succeeded => match state {
                    Ok(_) => http.result(response, &delivery.envelope).into(),
                    // The state may say that the job is running or has failed.
                    Err(why) => {
                        let mut failure = http.reader.failure(&response);
                        failure.detail = format!("{} with a body {why}", failure.detail);
                        JobStatus::NoAnswer(failure)
                    }
                },
                PollMeaning::Failed => {
                    Outcome::Failed(job_failure(http, &response, state.unwrap_or_default())).into()
                }
                PollMeaning::Vanished => {
                    let detail = http.reader.failure(&response).detail;
                    lost(JOB_VANISHED, format!("poll: {detail}"))
                }
                PollMeaning::SeeOther if redirects < MAX_REDIRECTS => {
                    match location_in(&response, &url) {
                        Ok(next) => {
                            location = next;
                            redirects += 1;
                            continue;
                        }
                        Err(detail) => lost(JOB_LOCATION, detail),
                    }
                }
                PollMeaning::SeeOther => JobStatus::NoAnswer(Failure {
                    detail: format!("more than {MAX_REDIRECTS} redirects"),
                    ..http.reader.failure(&response)
                }),
                PollMeaning::Inconclusive => JobStatus::NoAnswer(http.reader.failure(&response)),
            };
        }
    }

    /// The job's state, if a rule needs it.
    fn state_in(
        &self,
        response: &mut FullResponse,
        max_size: usize,
    ) -> Result<Option<String>, String> {
        let Some(place) = self.spec.code.as_ref().filter(|_| self.spec.reads_code()) else {
            return Ok(None);
        };
        // The state is read, whatever `Accept-Encoding` the topology sets.
        response.decode(max_size);
        code::read(response, place, max_size)
    }
}

/// The client and the URL for a poll. The routes may have changed since the job was opened, and
/// another server could have another job at the same path.
fn endpoint<'a>(
    http: &'a EndpointHandler,
    location: &JobLocation,
) -> Option<(&'a EndpointClient, Uri)> {
    let url = Url::parse(location.as_str()).ok()?;
    let origin = url.origin();
    let client: &EndpointClient = if origin == http.template.url().origin() {
        &http.client
    } else {
        http.routes.client_for(&origin)?
    };
    Some((client, Uri::try_from(request_url(&url)).ok()?))
}

/// Leaves out a login and a fragment.
fn request_url(url: &Url) -> String {
    on_server(url, &url[Position::BeforePath..Position::AfterQuery])
}

fn on_server(server: &Url, path: &str) -> String {
    format!("{}{path}", server.origin().ascii_serialization())
}

fn running(location: JobLocation, response: &FullResponse) -> JobStatus {
    let retry_after = retry_after::read(&response.headers);
    JobStatus::Running {
        location,
        retry_after,
    }
}

fn job_failure(http: &EndpointHandler, response: &FullResponse, state: Option<String>) -> Failure {
    let mut failure = http.reader.failure(response);
    Accepted::name_failure(&mut failure);
    // The detail of any other status has the message already.
    if response.status.is_success()
        && let Some(message) = error_message::of(response)
    {
        failure.detail = format!("{}: {message}", failure.detail);
    }
    let state = state.as_deref().and_then(error_message::one_line);
    let state = state
        .map(|it| format!(" with the state `{it}`"))
        .unwrap_or_default();
    failure.detail = format!("the job failed{state}: {}", failure.detail);
    failure
}

/// Resolves the `Location` of the response to a request for `url`. The error never quotes a path or a
/// query, which may hold secrets.
fn location_in(response: &FullResponse, url: &Uri) -> Result<JobLocation, String> {
    let status = response.status;
    let text = response
        .headers
        .get(LOCATION)
        .map(|it| it.to_str().map(str::trim));
    let Some(text) = text.filter(|it| !matches!(it, Ok(""))) else {
        return Err(format!(
            "{status} without a `Location`: send one, or set `accepted.poll`"
        ));
    };
    let invalid = || format!("{status} with a `Location` that is invalid or too long");
    let base = Url::parse(&url.to_string()).map_err(|_| invalid())?;
    let target = text
        .ok()
        .and_then(|text| base.join(text).ok())
        .ok_or_else(invalid)?;
    if target.origin() != base.origin() {
        let [other, own] = [&target, &base].map(|it| it.origin().ascii_serialization());
        return Err(format!(
            "{status} with a `Location` at {other}, but polls only go to {own}: send a relative one"
        ));
    }
    JobLocation::new(request_url(&target)).ok_or_else(invalid)
}
