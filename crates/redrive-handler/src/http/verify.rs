//! Verification requests, which ask the handler whether an operation was applied.
//!
//! A response can allow the work to be repeated. So a request must go to exactly its operation's URL
//! or not be sent, and must not be served from a cache.

use crate::http::client::EndpointClient;
use crate::http::url_template::OperationUrl;
use crate::http::{EndpointHandler, client};
use crate::{BuildHandlerError, Delivery};
use redrive_core::failure::outcome::{Failure, VerifyResult};
use redrive_core::failure::rule::{Rule, Stage};
use redrive_core::record::class::ReasonName;
use redrive_core::retry::job::unknown_state;
use redrive_topology::model::{HttpHandler, Verify, VerifyStatus};

/// The operation id cannot be put into the URL.
const UNVERIFIABLE: ReasonName = ReasonName::from_static("unverifiable-id");

#[derive(Debug)]
pub(super) struct Verifier {
    spec: Verify,
    /// A separate client, because the scheme and timeout may differ from those of executions.
    client: EndpointClient,
    url: OperationUrl,
}

impl Verifier {
    pub(super) fn new(handler: &HttpHandler, spec: &Verify) -> Result<Self, BuildHandlerError> {
        let url = OperationUrl::new(&spec.url.plain)?;
        Ok(Self {
            client: client::new(handler, url.server(), spec.timeout)?,
            spec: spec.clone(),
            url,
        })
    }

    /// Sends one verification request and interprets the response.
    pub(super) async fn verify(
        &self,
        http: &EndpointHandler,
        delivery: &Delivery,
    ) -> Result<VerifyResult, Failure> {
        let url = self.url.fill(&delivery.envelope).ok_or_else(|| {
            let detail = "with this operation id the path of `verify.url` would point to another \
                          resource: put `{operation-id}` into its query";
            unknown_state(UNVERIFIABLE, detail.to_owned())
        })?;
        let Verify {
            method, timeout, ..
        } = self.spec;
        let response = http
            .ask(&self.client, timeout, method, &url, delivery)
            .await?;
        let mut failure = http.reader.failure(&response);
        if needs_code(&http.reader.rules, response.status.as_u16())
            && let Err(why) = http.reader.code_of(&response)
        {
            failure.detail = format!("{} with a body {why}", response.status);
            return Err(failure);
        }
        match self
            .spec
            .said(&http.reader.rules, &failure.cause)
            .ok_or(failure)?
        {
            VerifyStatus::Applied => Ok(VerifyResult::Applied(
                http.reader.result(response, &delivery.envelope),
            )),
            VerifyStatus::NotApplied => Ok(VerifyResult::NotApplied),
            VerifyStatus::Pending => Ok(VerifyResult::Pending),
        }
    }
}

/// Whether the code can overrule what this status means for a verification.
fn needs_code(rules: &[Rule], status: u16) -> bool {
    rules.iter().any(|Rule { when, .. }| {
        when.stage == Some(Stage::Verify)
            && !when.code.is_empty()
            && (when.status.is_empty() || when.status.iter().any(|range| range.contains(&status)))
    })
}
