//! Jobs that finish later: the request that opens one, and its polls.
//!
//! A poll carries the handler's login. So that only goes to a server of the handler, and only while the
//! topology names that server, whatever a response or a stored header says. A server in
//! `accepted.origins` gets a request without a login and without headers.

use hyper::Uri;
use url::{Origin, Url};

use self::location::{Locator, redirected, request_url};
use self::state::JobState;
use crate::http::client::{self, EndpointClient, HttpRequest};
use crate::http::response_body::FullResponse;
use crate::http::{EndpointHandler, request};
use crate::{AnyHandler, BuildHandlerError, Delivery};
use redrive_auth::retry_after;
use redrive_core::failure::outcome::{Failure, Outcome, UNROUTABLE};
use redrive_core::record::class::ReasonName;
use redrive_core::record::headers::job::JobLocation;
use redrive_core::retry::job::{JOB_ABANDONED, JOB_LOCATION, JOB_STATE, JobStatus, unknown_state};
use redrive_core::worker::data_warning::{DataWarningKind, Name};
use redrive_topology::model::{Accepted, HttpHandler, PollMeaning, VerifyMethod};

mod location;
mod state;

/// The most redirects that one poll follows, as RFC 2068 recommended.
const MAX_REDIRECTS: usize = 5;

/// Polls the job at `poll`. Without a location, sends the record, which may open a job.
pub async fn call_job(
    handler: AnyHandler,
    delivery: Delivery,
    poll: Option<JobLocation>,
) -> JobStatus {
    match (&handler.http, poll) {
        (Some(http), Some(location)) => http.jobs.poll(http, &delivery, location).await,
        (Some(http), None) => http.jobs.submit(http, delivery).await,
        (None, Some(_)) => no_answer(
            JOB_ABANDONED,
            "only an HTTP handler can poll a job".to_owned(),
        ),
        (None, None) => handler.handle(delivery).await.into(),
    }
}

#[derive(Debug)]
pub(super) struct Jobs {
    spec: Accepted,
    locator: Locator,
    /// The servers of `accepted.origins`.
    others: Vec<(Origin, EndpointClient)>,
}

/// The server of a poll.
#[derive(Clone, Copy)]
enum Server<'a> {
    Own(&'a EndpointClient),
    Other(&'a EndpointClient),
}

impl Jobs {
    pub(super) fn new(handler: &HttpHandler, url: &Url) -> Result<Self, BuildHandlerError> {
        let spec = handler.accepted.clone().unwrap_or_default();
        let connect = |origin: &String| {
            let (url, _) = request::url(origin)?;
            Ok((url.origin(), client::anonymous(handler, &url)?))
        };
        Ok(Self {
            locator: Locator::new(&spec.poll, url)?,
            others: spec
                .origins
                .iter()
                .map(connect)
                .collect::<Result<_, BuildHandlerError>>()?,
            spec,
        })
    }

    async fn submit(&self, http: &EndpointHandler, mut delivery: Delivery) -> JobStatus {
        if self.locator.excludes(&delivery.envelope) {
            return JobStatus::Ended(Outcome::Failed(Failure::new(
                UNROUTABLE,
                "with this operation id the path of `accepted.poll` would point to another resource: put `{operation-id}` into its query",
            )));
        }
        let (response, url) = match http.execute(&mut delivery).await {
            Ok(answered) => answered,
            Err(outcome) => return outcome.into(),
        };
        if let Some(failure) = http.reader.failure_by_rule(&response) {
            return Outcome::Failed(failure).into();
        }
        let max_size = http.max_response_size;
        let state = JobState::read(&self.spec, &response, max_size);
        match state.meaning {
            PollMeaning::Succeeded => {
                return http.reader.result(response, &delivery.envelope).into();
            }
            PollMeaning::Failed => return Outcome::Failed(state.failure(http, &response)).into(),
            PollMeaning::Running => {}
            PollMeaning::Unlisted
            | PollMeaning::Vanished
            | PollMeaning::SeeOther
            | PollMeaning::Inconclusive => warn_of_state(http, &state.describe_publicly(&response)),
        }
        let found = self
            .locator
            .find((&response, &url), &delivery.envelope, max_size);
        let found = found.and_then(|job| {
            if http
                .recipients
                .is_escalation(&url.to_string(), job.as_str())
            {
                return Err(
                    "a job on a server that has credentials which it does not share".to_owned(),
                );
            }
            Ok(job)
        });
        let location = found.unwrap_or_else(|why| {
            let hint = "set `accepted.poll` to the part of the response that names the job; then end these jobs with `redrive pending cancel`";
            warn_of_location(http, &format!("the handler returned {why}"), hint);
            JobLocation::UNKNOWN
        });
        running(location, &response)
    }

    async fn poll(
        &self,
        http: &EndpointHandler,
        delivery: &Delivery,
        job: JobLocation,
    ) -> JobStatus {
        let Ok(mut url) = Url::parse(job.as_str()) else {
            let detail = "the response that opened the job did not say where to poll it";
            return no_answer(JOB_LOCATION, detail.to_owned());
        };
        let mut has_left = false;
        let mut is_renamed = false;
        let first = url.clone();
        for redirects in 0..=MAX_REDIRECTS {
            // With `{path}`, the service calls itself by a name that the topology does not have.
            if redirects > 0
                && self.server_of(http, &url).is_none()
                && let Some(renamed) = self.locator.on_server_of(&first, &url)
            {
                url = renamed;
                is_renamed = true;
            }
            let Some((server, uri)) = self.server_of(http, &url) else {
                let origin = url.origin().ascii_serialization();
                let why = format!(
                    "a job or its result is at {}, which the topology does not name",
                    Name(&origin)
                );
                let hint = r#"add it to `accepted.origins`; if it is another name of the handler, set `url = "{path}"` in `accepted.poll`"#;
                warn_of_location(http, &why, hint);
                return no_answer(JOB_LOCATION, why);
            };
            // Another server must not choose a request that has the handler's login.
            if has_left && matches!(server, Server::Own(_)) {
                let detail = "another server redirects to the handler".to_owned();
                return no_answer(JOB_LOCATION, detail);
            }
            has_left = matches!(server, Server::Other(_));
            let mut response = match get(http, server, uri, delivery).await {
                Ok(response) => response,
                Err(failure) => return JobStatus::NoAnswer(failure),
            };
            if redirects == 0 && !self.spec.pointers().is_empty() {
                response.decode(http.max_response_size);
            }
            let state = match redirects {
                0 => JobState::read(&self.spec, &response, http.max_response_size),
                _ => JobState::after_redirect(&self.spec, &response),
            };
            // A link to a storage server can expire, and a renamed URL may have been one.
            let is_about_job = redirects == 0 || !has_left && !is_renamed;
            return match state.meaning {
                PollMeaning::Running => running(job, &response),
                PollMeaning::Succeeded => http.reader.result(response, &delivery.envelope).into(),
                PollMeaning::Failed if is_about_job => {
                    Outcome::Failed(state.failure(http, &response)).into()
                }
                PollMeaning::Vanished if is_about_job => {
                    JobStatus::NotFound(http.reader.failure(&response))
                }
                PollMeaning::SeeOther => match redirected(&response, &url) {
                    Ok(next)
                        if http
                            .recipients
                            .is_escalation(url.as_str(), &request_url(&next)) =>
                    {
                        no_answer(
                            JOB_LOCATION,
                            "another server redirects to the handler".to_owned(),
                        )
                    }
                    Ok(next) => {
                        url = next;
                        continue;
                    }
                    Err(why) => no_answer(JOB_LOCATION, why),
                },
                PollMeaning::Unlisted if redirects == 0 => {
                    warn_of_state(http, &state.describe_publicly(&response));
                    let detail = format!("{}, which no rule lists", state.describe(&response));
                    JobStatus::NoAnswer(
                        unknown_state(JOB_STATE, detail)
                            .with_retry_after(retry_after::read(&response.headers)),
                    )
                }
                PollMeaning::Failed
                | PollMeaning::Vanished
                | PollMeaning::Unlisted
                | PollMeaning::Inconclusive => JobStatus::NoAnswer(http.reader.failure(&response)),
            };
        }
        no_answer(JOB_LOCATION, format!("more than {MAX_REDIRECTS} redirects"))
    }

    /// The routes may have changed since the job was opened, and another server could have another job
    /// at the same path.
    fn server_of<'a>(&'a self, http: &'a EndpointHandler, url: &Url) -> Option<(Server<'a>, Uri)> {
        let origin = url.origin();
        let server = if origin == http.template.url().origin() {
            Server::Own(&http.client)
        } else if let Some(client) = http.routes.client_for(&origin) {
            Server::Own(client)
        } else {
            Server::Other(&self.others.iter().find(|(other, _)| *other == origin)?.1)
        };
        Some((server, Uri::try_from(request_url(url)).ok()?))
    }
}

async fn get(
    http: &EndpointHandler,
    server: Server<'_>,
    url: Uri,
    delivery: &Delivery,
) -> Result<FullResponse, Failure> {
    match server {
        Server::Own(client) => {
            http.ask(client, http.timeout, VerifyMethod::Get, &url, delivery)
                .await
        }
        Server::Other(client) => {
            let request = || {
                let mut request = HttpRequest::default();
                *request.uri_mut() = url.clone();
                request
            };
            http.exchange(client, request, http.limits(http.timeout))
                .await
        }
    }
}

fn no_answer(reason: ReasonName, detail: String) -> JobStatus {
    JobStatus::NoAnswer(unknown_state(reason, detail))
}

fn running(location: JobLocation, response: &FullResponse) -> JobStatus {
    let retry_after = retry_after::read(&response.headers);
    JobStatus::Running {
        location,
        retry_after,
    }
}

fn warn_of_state(http: &EndpointHandler, described: &str) {
    http.warnings.raise(DataWarningKind::JobState, described, || {
        (
            format!("the handler returned {described} for a job; no rule lists that, so the job stays open"),
            "add it to `running`, `failed` or `succeeded` in `accepted`".to_owned(),
        )
    });
}

fn warn_of_location(http: &EndpointHandler, why: &str, hint: &str) {
    http.warnings.raise(DataWarningKind::JobLocation, why, || {
        (
            format!("{why}, so the job cannot be polled, and counts against `max-open` until its deadline"),
            hint.to_owned(),
        )
    });
}
