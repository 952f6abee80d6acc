//! Finds the URL of a job's polls. An error never quotes a path or a query, which may hold secrets.

use hyper::Uri;
use hyper::header::LOCATION;
use url::{Position, Url};

use crate::BuildHandlerError;
use crate::http::code;
use crate::http::response_body::FullResponse;
use crate::http::url_template::{OperationUrl, UrlTemplate};
use redrive_core::record::envelope::Envelope;
use redrive_core::record::headers::job::JobLocation;
use redrive_topology::model::{JobName, Poll, PollUrl};

/// `accepted.poll`, with its templates parsed.
#[derive(Debug)]
pub(super) enum Locator {
    Operation(OperationUrl),
    Url(JobName),
    Path(JobName),
    Id(JobName, UrlTemplate),
}

impl Locator {
    pub(super) fn new(poll: &Poll, handler: &Url) -> Result<Self, BuildHandlerError> {
        Ok(match poll.clone() {
            Poll::ByOperation(path) => {
                Self::Operation(OperationUrl::new(&on_server(handler, &path.plain))?)
            }
            Poll::Named(name, PollUrl::Same) => Self::Url(name),
            Poll::Named(name, PollUrl::OwnServer) => Self::Path(name),
            Poll::Named(name, PollUrl::WithId(path)) => {
                let url = on_server(handler, &path.plain);
                let template = UrlTemplate::new(&Vec::from_iter(url.split(Poll::ID)))?;
                let template = template.ok_or_else(|| BuildHandlerError::Url {
                    url: url.split('?').next().unwrap_or_default().to_owned(),
                    why: "it is the same for every job".to_owned(),
                    hint: "`{id}` in its path or query, with no `..` after it",
                })?;
                Self::Id(name, template)
            }
        })
    }

    /// Whether it is known before the request that its job could not be polled.
    pub(super) fn excludes(&self, envelope: &Envelope) -> bool {
        let Self::Operation(template) = self else {
            return false;
        };
        let url = template.fill(envelope);
        url.and_then(|url| JobLocation::new(url.to_string()))
            .is_none()
    }

    /// The path of `url` on the server of `job`, if only the paths of the service's URLs are used.
    pub(super) fn on_server_of(&self, job: &Url, url: &Url) -> Option<Url> {
        if !matches!(self, Self::Path(_)) {
            return None;
        }
        Url::parse(&on_server(job, path_of(url))).ok()
    }

    /// The location of the job that the request for `url` has opened.
    pub(super) fn find(
        &self,
        (response, url): (&FullResponse, &Uri),
        envelope: &Envelope,
        max_size: usize,
    ) -> Result<JobLocation, String> {
        let server = Url::parse(&url.to_string()).ok();
        let name_in = |part| name_in(response, part, max_size);
        let on_own_server = |path: &str| Some(on_server(server.as_ref()?, path));
        let filled = |url: Option<Uri>| on_own_server(url?.path_and_query()?.as_str());
        let resolve = |name: String| server.as_ref()?.join(&name).ok();
        let found = match self {
            Self::Operation(template) => filled(template.fill(envelope)),
            Self::Url(part) => resolve(name_in(part)?).map(|url| request_url(&url)),
            Self::Path(part) => {
                resolve(name_in(part)?).and_then(|url| on_own_server(path_of(&url)))
            }
            Self::Id(part, template) => {
                // The name of a Google operation is a path.
                let id = template.encode(0, name_in(part)?.as_bytes());
                filled(id.and_then(|id| template.fill([id.replace("%2F", "/")])))
            }
        };
        let status = response.status;
        let found = found.and_then(JobLocation::new);
        found.ok_or_else(|| format!("{status} with a job whose URL is invalid or too long"))
    }
}

/// Where a redirect leads.
pub(super) fn redirected(response: &FullResponse, from: &Url) -> Result<Url, String> {
    let status = response.status;
    let text = header(response, LOCATION.as_str());
    let text = text.ok_or_else(|| format!("{status} without a `Location`"))?;
    from.join(text)
        .map_err(|_| format!("{status} with a `Location` that is invalid"))
}

/// Leaves out a login and a fragment.
pub(super) fn request_url(url: &Url) -> String {
    on_server(url, path_of(url))
}

fn path_of(url: &Url) -> &str {
    &url[Position::BeforePath..Position::AfterQuery]
}

fn on_server(server: &Url, path: &str) -> String {
    format!("{}{path}", server.origin().ascii_serialization())
}

fn name_in(response: &FullResponse, part: &JobName, max_size: usize) -> Result<String, String> {
    let status = response.status;
    match part {
        JobName::Header(name) => header(response, name)
            .map(str::to_owned)
            .ok_or_else(|| format!("{status} without the header `{name}`")),
        JobName::Json(place) => code::read(response, place, max_size)
            .map_err(|why| format!("{status} with a body {why}"))?
            .filter(|text| !text.is_empty())
            .ok_or_else(|| format!("{status} without a string or a number at `{place}`")),
    }
}

fn header<'a>(response: &'a FullResponse, name: &str) -> Option<&'a str> {
    let text = response.headers.get(name)?.to_str().ok()?.trim();
    Some(text).filter(|text| !text.is_empty())
}
