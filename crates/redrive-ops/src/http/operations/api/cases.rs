//! Claims, releases, closes and reopens cases.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use super::outcomes::{Outcomes, preview_or_outcomes};
use super::{Context, MAX_LISTED, Request, not_prepared};
use crate::audit::AuditLog;
use crate::dlq::change::{
    CaseChange, CaseSelection, ClosedState, DEFAULT_LEASE, InvalidChange, prepare_changes,
};
use crate::dlq::digest::Digest;
use crate::dlq::filter::FilterArgs;
use crate::http::operations::response::ApiError;
use crate::http::operations::roles::Permission;
use crate::http::operations::tokens::Role;
use crate::request::{self, BacklogFate, ReleasedKeys, RequestPreview};
use redrive_core::operator::case::State;
use redrive_topology::duration;

const LEASE_HINT: &str = "hint: like `30m` or `2h`";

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
    /// With `order = "strict"`: the records behind these cases become dead letters without calls.
    #[serde(default)]
    dead_letter_backlog: bool,
}

#[derive(Debug, Serialize, ToSchema)]
pub(in crate::http::operations) struct ChangePreview {
    matched: usize,
    refused: usize,
    /// Up to 100, those with an obstacle first.
    cases: Vec<PreviewedCase>,
    #[serde(skip_serializing_if = "Option::is_none")]
    releases: Option<ReleasedKeys>,
    /// Instead of `releases`, if those records become dead letters.
    #[serde(skip_serializing_if = "Option::is_none")]
    backlog: Option<ReleasedKeys>,
    digest: Digest,
}

#[derive(Debug, Serialize, ToSchema)]
struct PreviewedCase {
    subject: String,
    /// Why the task owner would refuse the change.
    obstacle: Option<String>,
    /// Present if `overtaken` selects the case only because the search of the source cannot tell. The
    /// warning `maybe-overtaken` counts these cases.
    #[serde(skip_serializing_if = "Option::is_none")]
    maybe_overtaken: Option<bool>,
}

preview_or_outcomes!(ChangeReply, ChangePreview);

pub(in crate::http::operations) fn claim(
    request: ClaimRequest,
    context: &Context<'_>,
) -> Result<ChangeReply, ApiError> {
    let lease = duration::parse(request.lease.as_deref().unwrap_or(DEFAULT_LEASE))
        .map_err(|bad| ApiError::input(format!("`lease`: {bad}\n{LEASE_HINT}")))?;
    let change = CaseChange::claim(lease)?;
    let request = ChangeRequest {
        filter: request.filter,
        claim_version: request.claim_version,
        digest: request.digest,
        yes: request.yes,
    };
    request.run(&change, context)
}

pub(in crate::http::operations) fn release(
    request: ChangeRequest,
    context: &Context<'_>,
) -> Result<ChangeReply, ApiError> {
    request.run(&CaseChange::RELEASE, context)
}

pub(in crate::http::operations) fn reopen(
    request: ChangeRequest,
    context: &Context<'_>,
) -> Result<ChangeReply, ApiError> {
    request.run(&CaseChange::REOPEN, context)
}

pub(in crate::http::operations) fn close(
    request: CloseRequest,
    context: &Context<'_>,
) -> Result<ChangeReply, ApiError> {
    let state = ClosedState::parse(&request.state)?;
    let change = CaseChange::close(
        state,
        &request.note,
        request.skip_version,
        request.keep_blocked,
    )?
    .with_backlog(BacklogFate::of_option(request.dead_letter_backlog));
    let request = ChangeRequest {
        filter: request.filter,
        claim_version: request.claim_version,
        digest: request.digest,
        yes: request.yes,
    };
    request.run(&change, context)
}

impl From<InvalidChange> for ApiError {
    fn from(error: InvalidChange) -> Self {
        Self::input(match error {
            InvalidChange::LeaseUnderOneSecond => {
                format!("`lease` must be at least one second\n{LEASE_HINT}")
            }
            InvalidChange::NotAClosedState => {
                let all = Vec::from_iter(ClosedState::all().map(State::as_str)).join(", ");
                format!("`as` is not a closed state\nhint: {all}")
            }
            InvalidChange::BlankNote => {
                "closing a case requires a note\nhint: say why in `note`".to_owned()
            }
            InvalidChange::SkipAndKeepBlocked => {
                "`skip-version` and `keep-blocked` are mutually exclusive".to_owned()
            }
        })
    }
}

impl ChangeRequest {
    fn run(self, change: &CaseChange, context: &Context<'_>) -> Result<ChangeReply, ApiError> {
        let client = context.client;
        let action = &context.action;
        let selection = CaseSelection {
            terms: &context.terms(&self.filter)?,
            all: false,
            claim_version: self.claim_version,
        };
        let hint = "set `cases`, or `state` to select all cases in a state";
        let changes = prepare_changes(client, change, &selection, action.actor)
            .map_err(|error| not_prepared(error, hint))?;
        let digest = changes.digest();
        if !self.yes {
            let preview = RequestPreview::of(changes.into_requests(), MAX_LISTED);
            let cases = preview.listed.into_iter().map(|request| PreviewedCase {
                subject: request.subject,
                obstacle: request.obstacle,
                maybe_overtaken: request.is_maybe_overtaken.then_some(true),
            });
            let [releases, backlog] = change.backlog().split(preview.released);
            return Ok(ChangeReply::Preview(ChangePreview {
                matched: preview.matched,
                refused: preview.refused,
                cases: cases.collect(),
                releases,
                backlog,
                digest,
            }));
        }
        AuditLog::new(client).check_digest(action, self.digest.as_ref(), &digest)?;
        let mut requests = Vec::from_iter(changes.into_requests());
        // The preview listed these as refused, and a claim can expire before the worker reads the
        // request.
        requests.retain(|request| self.digest.is_none() || request.obstacle.is_none());
        let responses = request::send(client, action, &requests, |_| ())?;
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
        self.skip_version
            .then(|| Role::Admin.to("skipping a version"))
    }
}
