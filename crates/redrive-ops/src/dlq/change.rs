//! Claims, releases, closes and reopens cases by sending control requests to the task owners.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::ControlFlow;

use serde::Serialize;
use serde_json::json;
use utoipa::ToSchema;

use crate::audit::AuditAction;
use crate::dlq::digest::Digest;
use crate::dlq::filter::FilterArgs;
use crate::dlq::select::DlqSource;
use crate::dlq::versions::Versions;
use crate::dlq::{DlqClient, DlqError};
use redrive_core::case::{Case, CaseId, Change, State};
use redrive_core::control::{Command, RequestId, RequestStatus};
use redrive_core::policy::{First, Guard};
use redrive_core::position::Partition;
use redrive_kafka::ops::control_client::{Actor, ControlClient, NOT_SENT, QUEUED, RequestState};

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

/// A control request that is ready to be sent.
#[derive(Clone, Debug)]
pub struct PreparedRequest {
    /// The case id, or the name of the pending record.
    pub subject: String,
    /// Why the task owner is expected to refuse the request.
    pub obstacle: Option<String>,
    pub(crate) task: Partition,
    pub(crate) command: Command,
    /// A follow-up that is sent once `command` is applied.
    pub(crate) then: Option<Command>,
}

/// Covers each case, its claim version and whether it has an obstacle, in any order of `wishes`.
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

/// The outcome of one control request.
#[derive(Clone, Debug, Serialize, ToSchema)]
pub struct RequestOutcome {
    pub subject: String,
    /// `obeyed`, `refused`, `queued`, `not-sent` or `unreadable`. `not-skipped` reports a version
    /// skip that was not sent, because the close is still queued or the task stopped responding.
    pub result: &'static str,
    pub words: String,
    /// The request id, for `redrive answer`. Empty if no request was sent.
    pub request: String,
}

impl DlqClient {
    /// Prepares a request for each matching case. It carries the claim version `seen`, or else the
    /// current one.
    pub fn prepare_changes(
        &self,
        terms: &FilterArgs,
        change: &Change,
        (seen, followers): (Option<u32>, LaterVersions),
        actor: &Actor,
    ) -> Result<Vec<PreparedRequest>, DlqError> {
        let default_states: &[State] = match change {
            Change::Claim(_) => &[State::Open],
            Change::Release => &[State::Claimed],
            Change::Close(..) => &[State::Open, State::Claimed, State::EvidenceLost],
            Change::Reopen => &[State::Compensated, State::WontFix, State::Cancelled],
        };
        let (now, policy) = (self.now(), &self.pipeline.policy);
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
            self.versions()?
        } else {
            self.no_versions()
        };
        let mut requests = Vec::new();
        self.scan(&DlqSource::Own, &filter, |letter| {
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
            let lost = self
                .without_evidence(&filter)?
                .into_iter()
                .map(|(task, id, case)| prepared(task, &id, &case));
            requests.extend(lost.filter(|prepared| !found.contains(&prepared.subject)));
        }
        let blocking = requests
            .iter()
            .filter(|prepared| prepared.then.is_some())
            .count();
        match followers {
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
            LaterVersions::Released => {
                check_no_gaps(&requests, &versions, first).map(|()| requests)
            }
        }
    }

    /// Sends the requests and waits for as long as responses keep arriving. Refuses an empty list.
    /// Calls `progress` with the number of new responses, including those to version skips.
    pub fn ask(
        &self,
        action: &AuditAction<'_>,
        requests: &[PreparedRequest],
        mut progress: impl FnMut(usize),
    ) -> Result<Vec<RequestOutcome>, DlqError> {
        if requests.is_empty() {
            return Err(self.refuse(action, "nothing matches in a state that allows this action"));
        }
        let control_client = ControlClient::open(&self.topology, &self.pipeline)?;
        let mut responses =
            self.send_requests(&control_client, action.actor, requests, &mut progress)?;
        let obeyed = requests
            .iter()
            .zip(&responses)
            .filter(|(_, response)| response.is_applied());
        let mut next: Vec<PreparedRequest> = obeyed
            .filter_map(|(prepared, _)| {
                Some(PreparedRequest {
                    command: prepared.then.clone()?,
                    ..prepared.clone()
                })
            })
            .collect();
        // Versions must be skipped in version order, which may differ from the dead letter order.
        next.sort_by_key(|prepared| {
            if let Command::SkipVersions { to, .. } = prepared.command {
                Some(to)
            } else {
                None
            }
        });
        let queued = requests
            .iter()
            .zip(&responses)
            .filter(|(prepared, response)| prepared.skips() && response.result == QUEUED);
        let queued: Vec<_> = queued
            .map(|(prepared, _)| RequestOutcome::not_skipped(prepared.subject.clone()))
            .collect();
        let skips = self.send_requests(&control_client, action.actor, &next, progress)?;
        responses.extend(
            skips
                .into_iter()
                .map(RequestOutcome::for_skip)
                .chain(queued),
        );
        // Task owners audit each request but do not know the filter.
        if action.filter.is_empty() || action.filter.iter().any(|word| word.starts_with("--")) {
            self.audit(
                action,
                "by a filter; each request has a line of its own",
                json!(tally(&responses)),
            )?;
        }
        Ok(responses)
    }

    fn send_requests(
        &self,
        control_client: &ControlClient<'_>,
        actor: &Actor,
        requests: &[PreparedRequest],
        progress: impl FnMut(usize),
    ) -> Result<Vec<RequestOutcome>, DlqError> {
        if requests.is_empty() {
            return Ok(Vec::new());
        }
        let commands = requests
            .iter()
            .map(|prepared| (prepared.task, prepared.command.clone()));
        let responses = control_client.ask(actor, self.now(), commands, progress)?;
        let outcomes = (requests.iter().zip(responses))
            .map(|(prepared, response)| RequestOutcome::of(prepared.subject.clone(), response));
        Ok(outcomes.collect())
    }
}

/// Counts the responses by result.
pub fn tally(responses: &[RequestOutcome]) -> BTreeMap<&'static str, u64> {
    let mut results = BTreeMap::new();
    responses
        .iter()
        .for_each(|response| *results.entry(response.result).or_default() += 1);
    results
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

impl PreparedRequest {
    /// Whether the request also marks the version of the case as applied.
    pub const fn skips(&self) -> bool {
        self.then.is_some()
    }
}

impl RequestOutcome {
    pub(crate) fn of(subject: String, (id, state): (RequestId, RequestState)) -> Self {
        let (result, words) = state.describe();
        Self {
            subject,
            result,
            words,
            request: if result == NOT_SENT {
                String::new()
            } else {
                id.to_string()
            },
        }
    }

    pub fn is_applied(&self) -> bool {
        self.result == RequestStatus::Obeyed.as_str()
    }

    /// Repeating the command would not send a version skip, since its case is closed.
    fn for_skip(self) -> Self {
        if self.result == NOT_SENT {
            Self::not_skipped(self.subject)
        } else {
            self
        }
    }

    fn not_skipped(subject: String) -> Self {
        Self {
            subject,
            result: "not-skipped",
            words: "later versions keep waiting; once the case is closed, \
                    `redrive versions skip KEY --to N` unblocks them"
                .to_owned(),
            request: String::new(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_unsent_version_skip_names_the_command_that_sends_it() {
        let [unsent, queued] = [NOT_SENT, QUEUED].map(|result| {
            let [subject, words, request] = Default::default();
            RequestOutcome {
                subject,
                result,
                words,
                request,
            }
            .for_skip()
        });
        assert_eq!((unsent.result, queued.result), ("not-skipped", QUEUED));
        assert!(unsent.words.contains("redrive versions skip"));
    }
}
