//! Prepares the control requests that claim, release, close and reopen cases.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::ControlFlow;

use crate::audit::Actor;
use crate::client::PipelineClient;
use crate::dlq::DlqError;
use crate::dlq::digest::Digest;
use crate::dlq::filter::FilterArgs;
use crate::dlq::select::{CaseReader, DlqSource};
use crate::dlq::versions::Versions;
use crate::request::PreparedRequest;
use redrive_core::case::{Case, CaseId, Change, State};
use redrive_core::control::Command;
use redrive_core::policy::{First, Guard};

/// What closing a case does under the contiguous guard, where later versions of the key wait for
/// it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum LaterVersions {
    /// The operator made no choice.
    #[default]
    Unspecified,
    /// The version of the case counts as applied.
    Released,
    /// Later versions keep waiting.
    Blocked,
}

/// Covers each case, its claim version and whether it has an obstacle, in any order of `requests`.
pub(crate) fn digest(requests: &[PreparedRequest]) -> Digest {
    let version = |prepared: &PreparedRequest| {
        if let Command::Case { seen, .. } = prepared.command {
            Some(seen)
        } else {
            None
        }
    };
    let cases: BTreeSet<_> = requests
        .iter()
        .map(|prepared| {
            (
                &prepared.subject,
                version(prepared),
                prepared.obstacle.is_some(),
            )
        })
        .collect();
    Digest::of(&cases)
}

/// Prepares a request for each matching case. It carries the claim version `seen`, or else the
/// current one.
pub fn prepare_changes(
    client: &PipelineClient,
    terms: &FilterArgs,
    change: &Change,
    seen: Option<u32>,
    later_versions: LaterVersions,
    actor: &Actor,
) -> Result<Vec<PreparedRequest>, DlqError> {
    let default_states: &[State] = match change {
        Change::Claim(_) => &[State::Open],
        Change::Release => &[State::Claimed],
        Change::Close(..) => &[State::Open, State::Claimed, State::EvidenceLost],
        Change::Reopen => &[State::Compensated, State::WontFix, State::Cancelled],
    };
    let (now, policy) = (client.now(), &client.pipeline.policy);
    let filter = terms.read(default_states, now)?;
    let prepared = |task, id: &CaseId, case: &Case| PreparedRequest {
        subject: id.to_string(),
        obstacle: change.of(case, &actor.by, policy.deadline, now).err(),
        task,
        command: Command::Case {
            id: id.clone(),
            seen: seen.unwrap_or(case.version),
            opened: case.opened,
            change: change.clone(),
        },
        then: None,
    };
    let first = if let Guard::Contiguous(rules) = &policy.order.guard {
        Some(rules.first)
    } else {
        None
    };
    let counts = matches!(change, Change::Close(..)) && first.is_some();
    let mut versions = if counts {
        Versions::read(client)?
    } else {
        Versions::empty(client)
    };
    let mut requests = Vec::new();
    CaseReader::new(client).scan(&DlqSource::Own, &filter, |letter| {
        let task = letter.place.partition;
        let missing =
            counts
                .then(|| versions.key_of(&letter))
                .flatten()
                .and_then(|(key, version)| {
                    let to = version.filter(|version| {
                        versions
                            .applied(&key, task)
                            .is_none_or(|(_, applied)| applied.version < *version)
                    })?;
                    Some(Command::SkipVersions { key, to })
                });
        requests.push(PreparedRequest {
            then: missing,
            ..prepared(task, &letter.id, &letter.case)
        });
        ControlFlow::Continue(())
    })?;
    versions.check_decoded()?;
    if filter.states.contains(&State::EvidenceLost)
        && (filter.cases.is_empty() || requests.len() < filter.cases.len())
    {
        let found: BTreeSet<String> = requests
            .iter()
            .map(|prepared| prepared.subject.clone())
            .collect();
        let lost = CaseReader::new(client)
            .without_evidence(&filter)?
            .into_iter()
            .map(|(task, id, case)| prepared(task, &id, &case));
        requests.extend(lost.filter(|prepared| !found.contains(&prepared.subject)));
    }
    let blocking = requests
        .iter()
        .filter(|prepared| prepared.then.is_some())
        .count();
    match later_versions {
        LaterVersions::Unspecified if blocking > 0 => Err(DlqError::LaterVersions(format!(
            "later versions of the same key wait for {blocking} of these cases\n\
                 hint: pass --skip-version to unblock them, or --keep-blocked to leave them waiting"
        ))),
        LaterVersions::Unspecified | LaterVersions::Blocked => Ok(requests
            .into_iter()
            .map(|prepared| PreparedRequest {
                then: None,
                ..prepared
            })
            .collect()),
        LaterVersions::Released => check_no_gaps(&requests, &versions, first).map(|()| requests),
    }
}

/// A skip covers all versions up to the given one. Fails unless the versions in between are closed
/// too, because they would silently become stale.
fn check_no_gaps(
    requests: &[PreparedRequest],
    versions: &Versions<'_>,
    first: Option<First>,
) -> Result<(), DlqError> {
    let mut closed = BTreeMap::new();
    for prepared in requests
        .iter()
        .filter(|prepared| prepared.obstacle.is_none())
    {
        if let Some(Command::SkipVersions { key, to }) = &prepared.then {
            closed.insert((prepared.task, key, to.0), &prepared.subject);
        }
    }
    for ((task, key, version), case) in &closed {
        let before = version.saturating_sub(1);
        let follows = match (versions.applied(key, *task), first) {
            (Some((_, applied)), _) => applied.version.0 == before,
            (None, Some(First::At(first))) => first.0 >= *version,
            (None, Some(First::Any) | None) => true,
        };
        if !follows && !closed.contains_key(&(*task, *key, before)) {
            return Err(DlqError::Input(format!(
                "--skip-version would also skip the version before that of case `{case}`, which is not applied\n\
                 hint: close it with --keep-blocked; `redrive versions KEY` shows what is missing"
            )));
        }
    }
    Ok(())
}
