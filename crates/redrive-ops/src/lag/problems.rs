//! Finds what is wrong with each pipeline and who is affected, and ranks it.
//!
//! The `of_*` modules are the detectors. A problem has only the names and texts that its report may
//! show, so those of a redacted report may be served without a login.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::hash::{BuildHasher, RandomState};
use std::sync::LazyLock;

use serde::Serialize;
use strum::EnumMessage;
use utoipa::ToSchema;

use crate::lag::heartbeat::FailureSummary;
use crate::lag::report::PipelineLag;
use crate::lag::state::PipelineState;
use redrive_telemetry::cause;

mod action;
mod causes;
mod kind;
mod of_backlog;
mod of_burst;
mod of_calls;
mod of_instance;
mod of_notice;
mod of_party;
mod of_pipeline;
mod of_tasks;

pub use action::Action;
pub use kind::{ActionKind, PartyKind, ProblemKind, Severity};
pub(super) use of_backlog::{behind_seconds, mark_topics_at_risk};
pub(super) use of_calls::judge_calls;
pub(super) use of_instance::lost_workers;

/// Something that is wrong with a pipeline or a part of it.
#[derive(Clone, Debug, Serialize, ToSchema)]
pub struct Problem {
    /// Stable while the problem lasts. With a hidden name, it differs between processes.
    pub id: String,
    pub kind: ProblemKind,
    /// A cause is at least as severe as its effects.
    pub severity: Severity,
    /// The id of the problem of which this one is an effect.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub caused_by: Option<String>,
    /// What is wrong and who is affected, in one sentence.
    pub title: String,
    /// `None` if it began before the reporting process did, and nothing records when.
    pub since: Option<i64>,
    pub pipeline: String,
    /// The other pipelines that it affects.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub other_pipelines: Vec<String>,
    pub party: Party,
    /// Its backlog or its dead letters.
    pub records: Option<u64>,
    pub explanation: Option<String>,
    /// The next step, in words.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub hint: Option<String>,
    /// A failure of the tenant, server or topic that is affected.
    pub example: Option<Example>,
    /// The most useful first.
    pub actions: Vec<Action>,
    /// The state of the pipeline, if this is its worst problem.
    #[serde(skip)]
    pub(super) state: Option<PipelineState>,
    /// Problems of one kind that have the same value are one problem for all their pipelines.
    #[serde(skip)]
    shared: Option<String>,
}

/// Who is affected.
#[derive(Clone, Debug, Serialize, ToSchema)]
#[schema(as = ProblemParty)]
pub struct Party {
    pub kind: PartyKind,
    /// `None` if it is hidden or not known.
    pub name: Option<String>,
}

/// One failure.
#[derive(Clone, Debug, Serialize, ToSchema)]
#[schema(as = ProblemExample)]
pub struct Example {
    pub class: String,
    pub reason: String,
    pub status: Option<u16>,
    /// The HTTP client's error, if there was no response. `None` without a login.
    pub detail: Option<String>,
    pub at: i64,
}

/// The problems of all pipelines. Critical ones come first, and causes before effects.
pub fn rank(pipelines: &[PipelineLag]) -> Vec<Problem> {
    let mut found = Vec::from_iter(pipelines.iter().flat_map(of));
    found.sort_by_key(Problem::rank);
    let mut all: Vec<Problem> = Vec::new();
    let mut merged_ids = BTreeMap::new();
    for mut problem in found {
        let is_same =
            |first: &&mut Problem| first.kind == problem.kind && first.shared == problem.shared;
        if problem.shared.is_some()
            && let Some(first) = all.iter_mut().find(is_same)
        {
            merged_ids.insert(problem.id, first.id.clone());
            first.other_pipelines.push(problem.pipeline);
            let records = first.records.into_iter().chain(problem.records);
            first.records = records.reduce(u64::saturating_add);
        } else {
            if let Some(id) = problem.caused_by.as_ref().and_then(|id| merged_ids.get(id)) {
                problem.caused_by = Some(id.clone());
            }
            all.push(problem);
        }
    }
    all
}

/// The problems of one pipeline, in the same order.
pub(super) fn of(lag: &PipelineLag) -> Vec<Problem> {
    let mut all = of_pipeline::find(lag);
    all.extend(of_party::find(lag));
    all.extend(of_instance::find(lag));
    all.extend(of_tasks::find(lag));
    all.extend(of_calls::find(lag));
    all.extend(of_backlog::find(lag));
    of_notice::add(lag, &mut all);
    if of_tasks::needs_failover(lag) {
        let suggest = |problem: Problem| match problem.state {
            Some(_) => problem.with_command("failover"),
            None => problem,
        };
        all = all.into_iter().map(suggest).collect();
    }
    all.sort_by_key(Problem::rank);
    causes::link(lag, &mut all);
    all.sort_by_key(Problem::rank);
    all
}

impl Problem {
    /// The suggested command, without `-f`.
    pub fn command(&self) -> Option<&str> {
        self.actions
            .iter()
            .find_map(|action| action.command.as_deref())
    }

    /// A problem of the whole pipeline, with the usual severity of its kind.
    fn new(lag: &PipelineLag, kind: ProblemKind, title: String) -> Self {
        let (severity, state) = kind.usual();
        Self {
            id: format!("{}/{}", lag.pipeline, kind.as_str()),
            kind,
            severity,
            caused_by: None,
            title,
            since: lag.evidence.memory.since(kind),
            pipeline: lag.pipeline.clone(),
            other_pipelines: Vec::new(),
            party: Party {
                kind: PartyKind::Pipeline,
                name: Some(lag.pipeline.clone()),
            },
            records: None,
            explanation: None,
            hint: None,
            example: None,
            actions: Vec::new(),
            state,
            shared: None,
        }
    }

    /// It has the usual title of its kind. A problem with a state has the due records.
    fn of(lag: &PipelineLag, kind: ProblemKind, why: String, action: ActionKind) -> Self {
        let what = kind.get_message().unwrap_or_default();
        let problem = Self::new(lag, kind, format!("Pipeline `{}` {what}", lag.pipeline));
        let due = lag.total.map(|total| total.due);
        Self {
            records: due.filter(|due| *due > 0 && problem.state.is_some()),
            explanation: Some(why),
            actions: vec![Action::new(lag, action)],
            ..problem
        }
    }

    /// Replaces the command of the first action.
    fn with_command(mut self, arguments: &str) -> Self {
        if let Some(action) = self.actions.first_mut() {
            action.command = Some(format!("redrive {arguments}"));
        }
        self
    }

    /// A mild case of a critical kind, which leaves the state as it is.
    fn into_warning(self) -> Self {
        Self {
            severity: Severity::Warning,
            state: None,
            ..self
        }
    }

    /// Failing parties keep the order of their evidence, whatever their kinds.
    const fn rank(&self) -> (Reverse<Severity>, bool, ProblemKind) {
        let kind = if self.kind.is_failing_party() {
            ProblemKind::ServerFailing
        } else {
            self.kind
        };
        (Reverse(self.severity), self.caused_by.is_some(), kind)
    }

    /// `identity` tells the party from others of its kind, and may be secret.
    fn about(self, party: Party, identity: &str) -> Self {
        // A hash without a secret key would confirm a guessed name.
        static HASHER: LazyLock<RandomState> = LazyLock::new(RandomState::new);
        let id = if party.name.as_deref() == Some(identity) {
            format!("{}/{identity}", self.id)
        } else {
            format!("{}/{:016x}", self.id, HASHER.hash_one(identity))
        };
        Self { id, party, ..self }
    }

    /// Compares the ends of the ids, which differ even if the names are hidden.
    fn has_party_of(&self, other: &Self) -> bool {
        self.party.kind == other.party.kind
            && self.id.split('/').skip(2).eq(other.id.split('/').skip(2))
    }

    pub(super) fn affects(&self, pipeline: &str) -> bool {
        self.pipeline == pipeline || self.other_pipelines.iter().any(|other| other == pipeline)
    }
}

impl Example {
    fn of(lag: &PipelineLag, failure: &FailureSummary) -> Self {
        Self {
            class: failure.class.clone(),
            reason: failure.reason.clone(),
            status: failure.status,
            detail: Some(failure.detail.clone())
                .filter(|detail| !detail.is_empty() && !lag.evidence.is_public),
            at: lag.at.saturating_sub_unsigned(failure.age),
        }
    }

    /// Class, reason and status as text.
    pub fn summary(&self) -> String {
        cause::describe(&self.class, &self.reason, self.status)
    }

    fn is_retried(&self) -> bool {
        use redrive_core::record::class::Class;
        !matches!(self.class.parse(), Ok(Class::Permanent | Class::Poison))
    }
}

/// The time that was `seconds` before the report.
pub(super) fn before(lag: &PipelineLag, seconds: f64) -> i64 {
    let age = std::time::Duration::try_from_secs_f64(seconds).unwrap_or_default();
    lag.at
        .saturating_sub_unsigned(crate::lag::calls::millis(age))
}
