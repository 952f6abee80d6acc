//! Verification requests, which ask the handler whether an operation was applied.
//!
//! A 404 allows the work to be repeated. So a request must go to exactly its operation's URL or not
//! be sent, and must not be served from a cache.

use std::time::Duration;

use hyper::Uri;
use url::Url;

use crate::BuildHandlerError;
use crate::http::client::EndpointClient;
use crate::http::{EndpointHandler, client, request, value};
use redrive_core::class::{Class, ReasonName};
use redrive_core::event::Delivery;
use redrive_core::outcome::{Cause, Failure, VerifyResult};
use redrive_topology::model::{HttpHandler, Verify, VerifyStatus};

/// The operation id cannot be put into the URL.
const UNVERIFIABLE: ReasonName = ReasonName::from_static("unverifiable-id");

/// Replaces the operation ID during URL normalization, which leaves these characters unchanged.
const MARK: &str = "~redrive~operation~id~";

#[derive(Debug)]
pub(super) struct Verifier {
    spec: Verify,
    /// A separate client, because the scheme and timeout may differ from those of executions.
    client: EndpointClient,
    /// The normalized URL, containing [`MARK`].
    template: Url,
}

impl Verifier {
    pub(super) fn new(
        handler: &HttpHandler,
        spec: &Verify,
        max_age: Option<Duration>,
    ) -> Result<Self, BuildHandlerError> {
        let (template, _) = request::url(&spec.url.replace(Verify::PLACEHOLDER, MARK))?;
        if !template.path().contains(MARK)
            && !template.query().is_some_and(|query| query.contains(MARK))
        {
            return Err(BuildHandlerError::Url {
                url: spec.url.split('?').next().unwrap_or_default().to_owned(),
                why: "it is the same for every operation".to_owned(),
                hint: "`{operation-id}` in its path or query, with no `..` after it",
            });
        }
        Ok(Self {
            client: client::new(handler, &template, spec.timeout, max_age)?,
            spec: spec.clone(),
            template,
        })
    }

    /// Sends one verification request and interprets the response.
    pub(super) async fn ask(
        &self,
        http: &EndpointHandler,
        delivery: &Delivery,
    ) -> Result<VerifyResult, Failure> {
        let url = self.url(&delivery.envelope.operation_id()).ok_or_else(|| Failure {
            cause: Cause::Named { class: Class::Unknown, reason: UNVERIFIABLE },
            detail: "with this operation id the path of `verify.url` would lead elsewhere: put `{operation-id}` into its query".to_owned(),
            retry_after: None,
        })?;
        let question = || {
            http.form
                .verify_request(self.spec.method, url.clone(), delivery)
        };
        let whole = http.send(&self.client, self.spec.timeout, question).await?;
        let failure = http.reader.failure(&whole);
        match self
            .spec
            .said(&http.reader.rules, &failure.cause)
            .ok_or(failure)?
        {
            VerifyStatus::Applied => Ok(VerifyResult::Applied(
                http.reader.result(whole, &delivery.envelope),
            )),
            VerifyStatus::NotApplied => Ok(VerifyResult::NotApplied),
            VerifyStatus::Pending => Ok(VerifyResult::Pending),
        }
    }

    /// `None` if the URL cannot represent the ID. Parsers resolve `.` and `..` even as `%2E`
    /// (<https://url.spec.whatwg.org/#double-dot-path-segment>), and proxies such as nginx also do
    /// so between `%2F`.
    fn url(&self, id: &[u8]) -> Option<Uri> {
        let has_dots = id
            .split(|byte| matches!(byte, b'/' | b'\\'))
            .any(|part| matches!(part, b"." | b".."));
        if id.is_empty() || (has_dots && self.spec.has_id_in_path()) {
            return None;
        }
        let text = self.template.as_str().replace(MARK, &value::in_url(id));
        Url::parse(&text).ok().filter(|url| url.as_str() == text)?;
        Uri::try_from(text).ok()
    }
}
