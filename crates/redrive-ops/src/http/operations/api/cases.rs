//! Claims, releases, closes and reopens cases.

use std::time::Duration;

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use super::outcomes::{Outcomes, preview_or_outcomes};
use super::{Context, MAX_LISTED, Request};
use crate::audit::AuditLog;
use crate::dlq::change::{LaterVersions, digest, prepare_changes};
use crate::dlq::digest::Digest;
use crate::dlq::filter::FilterArgs;
use crate::http::operations::response::ApiError;
use crate::http::operations::roles::Permission;
use crate::http::operations::tokens::Role;
use crate::request::RequestSender;
use redrive_core::case::{Change, State};
use redrive_topology::duration;

/// Long enough to investigate a case, and expired by the next shift.
const LEASE: Duration = Duration::from_secs(3600);

#[derive(Debug, Default, Deserialize, ToSchema)]
#[serde(default, deny_unknown_fields, rename_all = "kebab-case")]
pub(in crate::http::operations) struct ChangeRequest {
    filter: FilterArgs,
    /// Refuses a case that has changed since it had this claim version.
    claim_version: Option<u32>,
    /// Acts only on the cases of the preview with this digest.
    digest: Option<Digest>,
    /// Applies the change. The default is a preview.
    yes: bool,
}

#[derive(Debug, Default, Deserialize, ToSchema)]
#[serde(default, deny_unknown_fields, rename_all = "kebab-case")]
pub(in crate::http::operations) struct ClaimRequest {
    filter: FilterArgs,
    claim_version: Option<u32>,
    digest: Option<Digest>,
    yes: bool,
    /// Like `30m`. The default is `1h`.
    lease: Option<String>,
}

#[derive(Debug, Deserialize, ToSchema)]
#[serde(deny_unknown_fields, rename_all = "kebab-case")]
pub(in crate::http::operations) struct CloseRequest {
    #[serde(default)]
    filter: FilterArgs,
    claim_version: Option<u32>,
    digest: Option<Digest>,
    #[serde(default)]
    yes: bool,
    /// `failed`, `compensated`, `duplicate`, `stale`, `wont-fix` or `cancelled`.
    #[serde(rename = "as")]
    state: String,
    note: String,
    /// With the contiguous guard: marks the versions as applied, which releases later ones.
    #[serde(default)]
    skip_version: bool,
    /// With the contiguous guard: keeps later versions blocked.
    #[serde(default)]
    keep_blocked: bool,
}

#[derive(Debug, Serialize, ToSchema)]
pub(in crate::http::operations) struct ChangePreview {
    matched: usize,
    refused: usize,
    /// Up to 100, those with an obstacle first.
    cases: Vec<PreviewedCase>,
    digest: Digest,
}

#[derive(Debug, Serialize, ToSchema)]
struct PreviewedCase {
    subject: String,
    /// Why the task owner would refuse the change.
    obstacle: Option<String>,
}

preview_or_outcomes!(ChangeReply, ChangePreview);

pub(in crate::http::operations) fn claim(
    request: ClaimRequest,
    context: &Context<'_>,
) -> Result<ChangeReply, ApiError> {
    let lease = match request.lease.as_deref().map_or(Ok(LEASE), duration::parse) {
        Ok(lease) if lease.as_secs() > 0 => Ok(lease),
        Ok(_) => Err("`lease` must be at least one second".to_owned()),
        Err(bad) => Err(format!("`lease`: {bad}")),
    };
    let lease = lease.map_err(|why| ApiError::input(format!("{why}\nhint: like `30m` or `2h`")))?;
    let request = ChangeRequest {
        filter: request.filter,
        claim_version: request.claim_version,
        digest: request.digest,
        yes: request.yes,
    };
    request.run(&Change::Claim(lease), LaterVersions::Unspecified, context)
}

pub(in crate::http::operations) fn release(
    request: ChangeRequest,
    context: &Context<'_>,
) -> Result<ChangeReply, ApiError> {
    request.run(&Change::Release, LaterVersions::Unspecified, context)
}

pub(in crate::http::operations) fn reopen(
    request: ChangeRequest,
    context: &Context<'_>,
) -> Result<ChangeReply, ApiError> {
    request.run(&Change::Reopen, LaterVersions::Unspecified, context)
}

pub(in crate::http::operations) fn close(
    request: CloseRequest,
    context: &Context<'_>,
) -> Result<ChangeReply, ApiError> {
    let closed = || State::ALL.into_iter().filter(|state| state.is_closed());
    let state = closed().find(|state| request.state.eq_ignore_ascii_case(state.as_str()));
    let state = state.ok_or_else(|| {
        let all = Vec::from_iter(closed().map(State::as_str)).join(", ");
        ApiError::input(format!("`as` is not a closed state\nhint: {all}"))
    })?;
    if request.note.trim().is_empty() {
        return Err(ApiError::input("`close` needs `note`"));
    }
    let later = match (request.skip_version, request.keep_blocked) {
        (true, true) => {
            let why = "`skip-version` and `keep-blocked` are mutually exclusive";
            return Err(ApiError::input(why));
        }
        (true, false) => LaterVersions::Released,
        (false, true) => LaterVersions::Blocked,
        (false, false) => LaterVersions::Unspecified,
    };
    let change = Change::Close(state, request.note);
    let request = ChangeRequest {
        filter: request.filter,
        claim_version: request.claim_version,
        digest: request.digest,
        yes: request.yes,
    };
    request.run(&change, later, context)
}

impl ChangeRequest {
    fn run(
        self,
        change: &Change,
        later: LaterVersions,
        context: &Context<'_>,
    ) -> Result<ChangeReply, ApiError> {
        if self.filter.is_empty() {
            return Err(ApiError::input(
                "there is no `filter`\nhint: set `cases`, or `state` to select all cases in a state",
            ));
        }
        let (client, action, terms) = (
            context.client,
            &context.action,
            context.terms(&self.filter)?,
        );
        let mut requests = prepare_changes(
            client,
            &terms,
            change,
            self.claim_version,
            later,
            action.actor,
        )?;
        if !self.yes {
            requests.sort_by_key(|it| it.obstacle.is_none());
            let cases = requests.iter().take(MAX_LISTED).map(|it| PreviewedCase {
                subject: it.subject.clone(),
                obstacle: it.obstacle.clone(),
            });
            return Ok(ChangeReply::Preview(ChangePreview {
                matched: requests.len(),
                refused: requests.partition_point(|it| it.obstacle.is_some()),
                cases: cases.collect(),
                digest: digest(&requests),
            }));
        }
        AuditLog::new(client).check_digest(action, self.digest.as_ref(), &digest(&requests))?;
        // The preview listed these as refused, and a claim can expire before the worker reads the
        // request.
        requests.retain(|it| self.digest.is_none() || it.obstacle.is_none());
        let responses = RequestSender::new(client).ask(action, &requests, |_| ())?;
        Ok(ChangeReply::Sent(Outcomes::of(responses)))
    }
}

impl Request for ChangeRequest {
    fn filter(&self) -> FilterArgs {
        self.filter.clone()
    }
}

impl Request for ClaimRequest {
    fn filter(&self) -> FilterArgs {
        self.filter.clone()
    }
}

impl Request for CloseRequest {
    fn filter(&self) -> FilterArgs {
        self.filter.clone()
    }

    fn permission(&self) -> Option<Permission> {
        (self.skip_version).then(|| Role::Admin.to("skipping a version"))
    }
}
