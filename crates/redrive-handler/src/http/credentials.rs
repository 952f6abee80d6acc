//! Keeps the handler's credentials from other servers, and out of the details of failures.

use std::cmp::Reverse;
use std::fmt;

use hyper::Uri;
use hyper::header::{HeaderName, HeaderValue};
use url::Url;

use crate::http::client::HttpRequest;
use crate::http::request::RequestTemplate;
use redrive_topology::model::{ClientLogin, HttpHandler, Text};

/// A shorter text is hardly a secret, and masking it would garble messages.
const SHORTEST_SECRET: usize = 8;

/// The same for a segment of a path, most of which are words such as `payments`.
const SHORTEST_SEGMENT: usize = 16;

/// Which servers get the credentials.
#[derive(Debug)]
pub(super) struct Recipients {
    origins: Vec<Uri>,
    headers: Vec<HeaderName>,
}

impl Recipients {
    pub(super) fn new(spec: &HttpHandler) -> Self {
        let origins = origins(spec).flat_map(|origin| origin.ascii_serialization().parse());
        Self {
            origins: origins.collect(),
            headers: spec.credential_headers().flat_map(str::parse).collect(),
        }
    }

    /// `url` must be normalized.
    pub(super) fn include(&self, url: &Uri) -> bool {
        self.origins
            .iter()
            .any(|origin| origin.scheme() == url.scheme() && origin.authority() == url.authority())
    }

    /// Whether a response from `from` names a request that would carry credentials which `from` must
    /// not use.
    pub(super) fn is_escalation(&self, from: &str, to: &str) -> bool {
        let is_included = |url: &str| url.parse().is_ok_and(|url| self.include(&url));
        !is_included(from) && is_included(to)
    }

    /// Removes the headers that are only for these servers.
    pub(super) fn strip(
        &self,
        mut request: HttpRequest,
        template: &RequestTemplate,
    ) -> HttpRequest {
        let is_credential =
            |name: &&HeaderName| self.headers.contains(name) || template.forwards_secret(name);
        let sent = request.headers().keys();
        let credentials: Vec<_> = sent.filter(is_credential).cloned().collect();
        for name in credentials {
            request.headers_mut().remove(name);
        }
        request
    }
}

/// The login for connections to `url`. Another server gets no client certificate.
pub(super) fn login_for(spec: &HttpHandler, url: &Url) -> ClientLogin {
    if origins(spec).any(|origin| origin == url.origin()) {
        return spec.login.clone();
    }
    ClientLogin {
        proxy: spec.login.proxy.clone(),
        ..ClientLogin::default()
    }
}

fn origins(spec: &HttpHandler) -> impl Iterator<Item = url::Origin> {
    let urls = spec.shares_credentials_with.iter().chain([&spec.url.plain]);
    urls.filter_map(|url| Some(Url::parse(url).ok()?.origin()))
}

/// The secrets in a request's URL and headers. An error response may quote them, and its text is
/// stored with the record.
#[derive(Default)]
pub(super) struct SentSecrets(Vec<String>);

impl SentSecrets {
    pub(super) fn new(spec: &HttpHandler) -> Self {
        let headers = spec.headers.iter().map(|(_, value)| value);
        let mut secrets = Vec::new();
        for hidden in headers.chain(spec.urls()).map(Text::hidden) {
            let (path, query) = hidden.split_once('?').unwrap_or((hidden, hidden));
            let values = query.split(['&', ';', '=', ' ']);
            let segments = path
                .split('/')
                .filter(|part| part.len() >= SHORTEST_SEGMENT);
            let parts = [hidden, path].into_iter().chain(values).chain(segments);
            secrets.extend(
                parts
                    .filter(|part| part.len() >= SHORTEST_SECRET)
                    .map(str::to_owned),
            );
        }
        // One secret may contain another.
        secrets.sort_by_key(|secret| Reverse(secret.len()));
        Self(secrets)
    }

    /// `bearer` is the `Authorization` header of the request.
    pub(super) fn mask(&self, text: String, bearer: Option<&HeaderValue>) -> String {
        let token = bearer.and_then(|value| value.to_str().ok()?.strip_prefix("Bearer "));
        let token = token.filter(|token| token.len() >= SHORTEST_SECRET);
        let secrets = token.into_iter().chain(self.0.iter().map(String::as_str));
        secrets.fold(text, |text, secret| text.replace(secret, "***"))
    }
}

impl fmt::Debug for SentSecrets {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("SentSecrets")
    }
}
