//! Sends prepared control requests to the task owners, and collects their responses.

use std::collections::BTreeMap;

use bytes::Bytes;
use serde::Serialize;
use serde_json::json;
use utoipa::ToSchema;

use crate::audit::{AuditAction, AuditLog};
use crate::client::PipelineClient;
use crate::control::{ControlResult, RequestResult};
use crate::error::DlqError;
use redrive_core::operator::control::Command;
use redrive_core::record::position::Partition;
use redrive_kafka::operator::control_client::ControlClient;

/// The note for a request that [is maybe overtaken](PreparedRequest::is_maybe_overtaken).
pub const MAYBE_OVERTAKEN: &str = "maybe overtaken: the search of the source cannot tell";

/// A control request that is ready to be sent.
#[derive(Clone, Debug)]
pub struct PreparedRequest {
    /// The case id, or the name of the pending record.
    pub subject: String,
    /// Why the task owner is expected to refuse the request.
    pub obstacle: Option<String>,
    /// Set if the request releases a key: the number of records that wait behind it.
    pub releases: Option<usize>,
    /// Whether `--overtaken` selects the case only because the search of the source cannot tell.
    pub is_maybe_overtaken: bool,
    pub(crate) task: Partition,
    pub(crate) command: Command,
    /// A follow-up that is sent once `command` is applied.
    pub(crate) then: Option<Command>,
}

/// The records that wait behind the head of a key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Backlog {
    /// The order key.
    pub(crate) key: Bytes,
    pub(crate) records: usize,
}

/// What a close or a cancel does with the records that wait behind its record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum BacklogFate {
    Handled,
    /// They become dead letters without calls.
    DeadLetters,
}

impl BacklogFate {
    /// From the option of the command line and the API.
    pub const fn of_option(dead_letter_backlog: bool) -> Self {
        if dead_letter_backlog {
            Self::DeadLetters
        } else {
            Self::Handled
        }
    }

    /// The keys as the `releases` and the `backlog` of a preview.
    pub const fn split(self, keys: Option<ReleasedKeys>) -> [Option<ReleasedKeys>; 2] {
        match self {
            Self::Handled => [keys, None],
            Self::DeadLetters => [None, keys],
        }
    }
}

/// Why no requests were prepared. The CLI and the API word it with their flags and fields.
#[derive(Debug)]
pub enum PrepareError {
    /// Selecting everything must be explicit, to prevent an accidental bulk change.
    NoFilter,
    Failed(DlqError),
}

impl From<DlqError> for PrepareError {
    fn from(error: DlqError) -> Self {
        Self::Failed(error)
    }
}

/// What sending some requests would do.
#[derive(Debug)]
pub struct RequestPreview {
    /// Those with an obstacle come first, and then those that are maybe overtaken.
    pub listed: Vec<PreparedRequest>,
    pub matched: usize,
    /// The number of requests with an obstacle.
    pub refused: usize,
    pub released: Option<ReleasedKeys>,
    /// Of the records behind the released keys.
    pub fate: BacklogFate,
}

impl RequestPreview {
    /// Counts all requests, and keeps only `max_listed` of them.
    pub fn of(requests: impl Iterator<Item = PreparedRequest>, max_listed: usize) -> Self {
        let rank =
            |request: &PreparedRequest| (request.obstacle.is_none(), !request.is_maybe_overtaken);
        let mut preview = Self {
            listed: Vec::new(),
            matched: 0,
            refused: 0,
            released: None,
            fate: BacklogFate::Handled,
        };
        for request in requests {
            preview.matched += 1;
            preview.refused += usize::from(request.obstacle.is_some());
            if let Some(records) = request.releases {
                let released = preview.released.get_or_insert_default();
                released.keys += 1;
                released.records += records;
                preview.fate = request.backlog_fate();
            }
            let listed = &mut preview.listed;
            let place = listed.partition_point(|other| rank(other) <= rank(&request));
            listed.insert(place, request);
            listed.truncate(max_listed);
        }
        preview
    }
}

/// The keys that requests would release.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, ToSchema)]
pub struct ReleasedKeys {
    pub keys: usize,
    /// Their held and deferred records.
    pub records: usize,
}

impl ReleasedKeys {
    /// Takes the number of held records of each key. `None` if there is no key.
    pub fn of(held: impl Iterator<Item = usize>) -> Option<Self> {
        let keys = held.map(|records| Self { keys: 1, records });
        keys.reduce(|all, one| Self {
            keys: all.keys.saturating_add(one.keys),
            records: all.records.saturating_add(one.records),
        })
    }
}

/// The outcome of one control request.
#[derive(Clone, Debug, Serialize, ToSchema)]
pub struct RequestOutcome {
    pub subject: String,
    /// `obeyed`, `refused`, `queued`, `not-sent` or `unreadable`. `not-skipped` reports a version
    /// skip that was not sent, because the close is still queued or the task stopped responding.
    #[schema(value_type = String)]
    pub result: ControlResult,
    pub words: String,
    /// The request id, for `redrive answer`. Empty if no request was sent.
    pub request: String,
}

/// Sends control requests for cases and pending records, and audits the filter that selected them.
///
/// It waits for as long as responses keep arriving, and refuses an empty list. Calls `progress` with
/// the number of new responses, including those to version skips.
pub fn send(
    client: &PipelineClient,
    action: &AuditAction<'_>,
    requests: &[PreparedRequest],
    mut progress: impl FnMut(usize),
) -> Result<Vec<RequestOutcome>, DlqError> {
    let audit = AuditLog::new(client);
    if requests.is_empty() {
        return Err(audit.refuse(action, "nothing matches in a state that allows this action"));
    }
    let control = ControlClient::open(&client.topology, &client.pipeline)?;
    // The audit log joins the requests of an action by this time.
    let asked_at = client.now();
    let mut ask = |requests: &[PreparedRequest]| {
        let commands = requests
            .iter()
            .map(|prepared| (prepared.task, prepared.command.clone()));
        let responses = control.ask(action.actor, asked_at, commands, &mut progress)?;
        let outcomes = requests.iter().zip(responses).map(|(prepared, response)| {
            let mut outcome =
                RequestOutcome::of(prepared.subject.clone(), RequestResult::of(response));
            if prepared.is_maybe_overtaken {
                outcome.words = format!("{} ({MAYBE_OVERTAKEN})", outcome.words);
            }
            outcome
        });
        Ok::<_, DlqError>(Vec::from_iter(outcomes))
    };
    let mut responses = ask(requests)?;
    let mut skips = Vec::new();
    let mut not_skipped = Vec::new();
    for (prepared, response) in requests.iter().zip(&responses) {
        match prepared.then.clone() {
            Some(command) if response.is_applied() => skips.push(PreparedRequest {
                command,
                ..prepared.clone()
            }),
            Some(_) if response.is_queued() => {
                not_skipped.push(RequestOutcome::not_skipped(prepared.subject.clone()))
            }
            Some(_) | None => {}
        }
    }
    // Versions must be skipped in version order, which may differ from the dead letter order.
    skips.sort_by_key(|prepared| {
        if let Command::SkipVersions { to, .. } = prepared.command {
            Some(to)
        } else {
            None
        }
    });
    if !skips.is_empty() {
        responses.extend(ask(&skips)?.into_iter().map(RequestOutcome::for_skip));
    }
    responses.append(&mut not_skipped);
    // Task owners audit each request but do not know the filter.
    let mut words = action.filter.iter();
    if action.filter.is_empty() || words.any(|word| word.as_str().starts_with("--")) {
        audit.write_summary(action, asked_at, json!(tally(&responses)))?;
    }
    Ok(responses)
}

/// The batches of one command. None is sent after an unsent request: its requests would overtake that
/// one, and a replay follows the order of cancels.
#[derive(Debug, Default)]
pub struct BatchSequence {
    first_unsent: Option<RequestOutcome>,
}

impl BatchSequence {
    /// Returns the outcomes of the next batch. `ask` sends it.
    pub fn send(
        &mut self,
        requests: &[PreparedRequest],
        ask: impl FnOnce() -> Result<Vec<RequestOutcome>, DlqError>,
    ) -> Result<Vec<RequestOutcome>, DlqError> {
        if let Some(first) = &self.first_unsent {
            let unsent = |request: &PreparedRequest| RequestOutcome {
                subject: request.subject.clone(),
                // Its own task may be responding.
                words: format!(
                    "it follows `{}`, whose task does not respond; check `redrive status`, then \
                     repeat the request",
                    first.subject
                ),
                ..first.clone()
            };
            return Ok(requests.iter().map(unsent).collect());
        }
        let responses = ask()?;
        self.first_unsent = responses
            .iter()
            .find(|response| response.is_unsent())
            .cloned();
        Ok(responses)
    }

    pub const fn first_unsent(&self) -> Option<&RequestOutcome> {
        self.first_unsent.as_ref()
    }
}

/// Counts the responses by result.
pub fn tally(responses: &[RequestOutcome]) -> BTreeMap<&'static str, u64> {
    let mut results = BTreeMap::new();
    responses
        .iter()
        .for_each(|response| *results.entry(response.result.as_str()).or_default() += 1);
    results
}

impl PreparedRequest {
    /// The same request for a record that a key waits for, if it has a `backlog`.
    #[must_use]
    pub fn releasing(self, backlog: Option<&Backlog>, fate: BacklogFate) -> Self {
        let (Some(backlog), None) = (backlog, &self.obstacle) else {
            return self;
        };
        Self {
            releases: Some(backlog.records),
            command: match fate {
                BacklogFate::Handled => self.command,
                BacklogFate::DeadLetters => self.command.with_backlog(backlog.key.clone()),
            },
            ..self
        }
    }

    pub const fn backlog_fate(&self) -> BacklogFate {
        BacklogFate::of_option(matches!(self.command, Command::DeadLetterBacklog { .. }))
    }

    /// Whether the request also marks the version of the case as applied.
    pub const fn skips(&self) -> bool {
        self.then.is_some()
    }
}

impl RequestOutcome {
    pub(crate) fn of(subject: String, response: RequestResult) -> Self {
        let RequestResult {
            result,
            words,
            request,
            ..
        } = response;
        Self {
            subject,
            result,
            words,
            request: if result == ControlResult::NotSent {
                String::new()
            } else {
                request
            },
        }
    }

    pub fn is_applied(&self) -> bool {
        self.result.is_applied()
    }

    /// Whether the request is in the control topic and has no response yet.
    pub fn is_queued(&self) -> bool {
        self.result == ControlResult::Queued
    }

    /// Whether the request was not sent, because its task does not respond.
    pub fn is_unsent(&self) -> bool {
        self.result == ControlResult::NotSent
    }

    /// Repeating the command would not send a version skip, since its case is closed.
    fn for_skip(self) -> Self {
        if self.result == ControlResult::NotSent {
            Self::not_skipped(self.subject)
        } else {
            self
        }
    }

    fn not_skipped(subject: String) -> Self {
        Self {
            subject,
            result: ControlResult::NotSkipped,
            words: "later versions keep waiting; once the case is closed, \
                    `redrive versions skip KEY --to N` unblocks them"
                .to_owned(),
            request: String::new(),
        }
    }
}

#[cfg(test)]
mod tests {
    use redrive_core::record::position::Offset;

    use super::*;

    /// The outcome of a batch with one cancel. It gets `result` if it is sent.
    fn cancel(sequence: &mut BatchSequence, offset: i64, result: ControlResult) -> RequestOutcome {
        let subject = format!("source/0/{offset}");
        let request = PreparedRequest {
            subject: subject.clone(),
            obstacle: None,
            releases: None,
            is_maybe_overtaken: false,
            task: Partition(0),
            command: Command::Cancel {
                lane: "source".to_owned(),
                offset: Offset(offset),
            },
            then: None,
        };
        let outcome = RequestOutcome {
            subject,
            result,
            words: "its own cause".to_owned(),
            request: String::new(),
        };
        let outcomes = sequence.send(&[request], || Ok(vec![outcome]));
        outcomes.unwrap().remove(0)
    }

    #[test]
    fn a_preview_counts_all_requests_and_lists_the_refused_ones_first() {
        let request = |number: usize| PreparedRequest {
            subject: number.to_string(),
            obstacle: (number == 90).then(|| "is claimed".to_owned()),
            releases: (number < 2).then_some(5),
            is_maybe_overtaken: number == 50,
            task: Partition(0),
            command: Command::Pause,
            then: None,
        };
        let preview = RequestPreview::of((0..100).map(request), 4);
        let listed = preview
            .listed
            .iter()
            .map(|request| request.subject.as_str());
        assert_eq!(Vec::from_iter(listed), ["90", "50", "0", "1"]);
        assert_eq!((preview.matched, preview.refused), (100, 1));
        assert_eq!(preview.released, ReleasedKeys::of([5, 5].into_iter()));
    }

    #[test]
    fn no_batch_is_sent_after_an_unsent_request() {
        let mut sequence = BatchSequence::default();
        for (offset, result) in [
            (0, ControlResult::Queued),
            (1, ControlResult::Unreadable),
            (2, ControlResult::NotSent),
        ] {
            assert!(sequence.first_unsent().is_none());
            assert_eq!(cancel(&mut sequence, offset, result).result, result);
        }
        for offset in [3, 4] {
            let outcome = cancel(&mut sequence, offset, ControlResult::Queued);
            assert!(outcome.is_unsent(), "{outcome:?}");
            assert_eq!(outcome.subject, format!("source/0/{offset}"));
            assert!(outcome.words.starts_with("it follows `source/0/2`"));
        }
        assert_eq!(sequence.first_unsent().unwrap().subject, "source/0/2");
    }

    #[test]
    fn an_unsent_version_skip_names_the_command_that_sends_it() {
        let [unsent, queued] = [ControlResult::NotSent, ControlResult::Queued].map(|result| {
            let [subject, words, request] = Default::default();
            RequestOutcome {
                subject,
                result,
                words,
                request,
            }
            .for_skip()
        });
        assert_eq!(
            (unsent.result, queued.result),
            (ControlResult::NotSkipped, ControlResult::Queued)
        );
        assert!(unsent.words.contains("redrive versions skip"));
    }
}
