//! Settings of a handler that accepts records as jobs, and what its responses say about a job.

use crate::model::Text;
use redrive_core::failure::outcome::{Cause, Failure};
use redrive_core::failure::rule::{Condition, Stage};
use redrive_core::record::pointer::Pointer;
use redrive_core::retry::job::JOB_FAILED;

/// The `handler.http.accepted` table. Its `max-open` is in the policy.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Accepted {
    pub poll: Poll,
    /// Further servers that polls may reach, without credentials.
    pub origins: Vec<String>,
    /// The location of the job's state in the body of a response.
    pub code: Option<Pointer>,
    pub running: Vec<JobRule>,
    pub failed: Vec<JobRule>,
    /// Nothing else is a success.
    pub succeeded: Vec<JobRule>,
}

/// Where a job is polled.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Poll {
    /// A path and query with `{operation-id}`.
    ByOperation(Text),
    /// The response that opens the job names it.
    Named(JobName, PollUrl),
}

/// The part of a response that names its job.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum JobName {
    Header(String),
    Json(Pointer),
}

/// How the name of a job leads to the URL of its polls.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum PollUrl {
    /// The name is that URL.
    Same,
    /// The name is a URL, whose path and query are polled on the handler's server.
    OwnServer,
    /// The name replaces [`Poll::ID`] in this path and query.
    WithId(Text),
}

/// One rule of `running`, `failed` or `succeeded`. Every part that is given must hold.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct JobRule {
    /// The statuses and the codes.
    pub when: Condition,
    /// Replaces [`Accepted::code`].
    pub json: Option<Pointer>,
    pub exists: Option<bool>,
}

/// What the body of a response has at a pointer.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum BodyField {
    /// The body is no JSON object or list, or cannot be read.
    Unknown,
    /// The field is missing or null.
    Absent,
    /// A string, number or boolean.
    Code(String),
    /// An object or a list.
    Structure,
}

/// What a response says about its job.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PollMeaning {
    Running,
    Succeeded,
    Failed,
    Vanished,
    /// The result is at the response's `Location`.
    SeeOther,
    /// It may be a state of the job, but no rule lists it.
    Unlisted,
    /// Nothing: the poll has failed.
    Inconclusive,
}

impl Accepted {
    /// Interprets the response to a poll, or a 2xx response to the record's request.
    pub fn meaning(&self, status: u16, field: impl Fn(&Pointer) -> BodyField) -> PollMeaning {
        let matches_at = |status, rule: &JobRule| {
            let found = self.pointer_of(rule).map_or(BodyField::Unknown, &field);
            rule.matches(status, self.as_listed(found))
        };
        let matches = |rule: &JobRule| matches_at(status, rule);
        // Some services report a failed job with an error status too.
        let matches_state = |rule: &JobRule| rule.names_states() && matches_at(200, rule);
        if self.failed.iter().any(matches)
            || may_be_about_job(status) && self.failed.iter().any(matches_state)
        {
            return PollMeaning::Failed;
        }
        if self.running.iter().any(matches) {
            return PollMeaning::Running;
        }
        // A rule for all of 2xx does not mean that accepted jobs are done.
        let can_end = |rule: &&JobRule| status != 202 || rule.reads_body();
        if self.succeeded.iter().filter(can_end).any(matches) {
            return match status {
                300..400 => PollMeaning::SeeOther,
                _ => PollMeaning::Succeeded,
            };
        }
        let meaning = PollMeaning::of_status(status);
        if matches!(meaning, PollMeaning::Succeeded | PollMeaning::SeeOther) {
            return PollMeaning::Unlisted;
        }
        meaning
    }

    /// The places in the body that the rules look at, without repeats.
    pub fn pointers(&self) -> Vec<&Pointer> {
        let mut pointers = Vec::new();
        for pointer in self.rules().filter_map(|rule| self.pointer_of(rule)) {
            if !pointers.contains(&pointer) {
                pointers.push(pointer);
            }
        }
        pointers
    }

    pub fn rules(&self) -> impl Iterator<Item = &JobRule> {
        let lists = [&self.succeeded, &self.running, &self.failed];
        lists.into_iter().flatten()
    }

    /// Names the failure of a job that only its state reports. It is classified as in a 200, because
    /// a 500 would make a job that has ended look like a call that is worth repeating.
    pub fn name_failure(&self, failure: &mut Failure) {
        let Cause::Status { status, reason, .. } = &mut failure.cause else {
            return;
        };
        let mut listed = self.failed.iter().flat_map(|rule| &rule.when.status);
        let status_means_failed = PollMeaning::of_status(*status) == PollMeaning::Failed
            || listed.any(|range| range.contains(&*status));
        if *status >= 300 && !status_means_failed {
            *status = 200;
        }
        if *status < 300 {
            reason.get_or_insert(JOB_FAILED);
        }
    }

    /// Replaces a state by the rule's spelling, if it differs only in letter case.
    fn as_listed(&self, field: BodyField) -> BodyField {
        let BodyField::Code(state) = field else {
            return field;
        };
        if self.rules().any(|rule| rule.when.code.contains(&state)) {
            return BodyField::Code(state);
        }
        // If several spellings are listed, that of a success comes last.
        let rules = self
            .failed
            .iter()
            .chain(&self.running)
            .chain(&self.succeeded);
        let mut codes = rules.flat_map(|rule| &rule.when.code);
        let listed = codes.find(|code| code.eq_ignore_ascii_case(&state));
        BodyField::Code(listed.cloned().unwrap_or(state))
    }

    fn pointer_of<'a>(&'a self, rule: &'a JobRule) -> Option<&'a Pointer> {
        let pointer = rule.json.as_ref().or(self.code.as_ref());
        if rule.reads_body() { pointer } else { None }
    }
}

impl Poll {
    pub const ID: &str = "{id}";
    pub const PATH: &str = "{path}";
}

impl Default for Poll {
    fn default() -> Self {
        Self::Named(JobName::Header("Location".to_owned()), PollUrl::Same)
    }
}

impl JobRule {
    pub const fn reads_body(&self) -> bool {
        !self.when.code.is_empty() || self.exists.is_some()
    }

    /// Whether it lists states for any status. A boolean is none: any error can have `"ok": false`.
    fn names_states(&self) -> bool {
        let is_state = |code: &String| code.parse::<bool>().is_err();
        self.when.status.is_empty() && self.when.code.iter().any(is_state)
    }

    fn matches(&self, status: u16, field: BodyField) -> bool {
        let (exists, code) = match field {
            BodyField::Unknown => (None, None),
            BodyField::Absent => (Some(false), None),
            BodyField::Code(code) => (Some(true), Some(code)),
            BodyField::Structure => (Some(true), None),
        };
        let cause = Cause::Status {
            status,
            reason: None,
            code,
            headers: Vec::new(),
        };
        let has_condition = self.when != Condition::default();
        // The body of an error is not about the job, unless the rule names its status.
        (status < 300 || !self.when.status.is_empty())
            && (self.exists.is_none() || self.exists == exists)
            && (!has_condition || self.when.matches(Stage::Response, Some(&cause)))
    }
}

impl PollMeaning {
    /// The meaning without rules.
    pub const fn of_status(status: u16) -> Self {
        match status {
            202 => Self::Running,
            200..300 => Self::Succeeded,
            303 => Self::SeeOther,
            // It may lead to a login page.
            302 => Self::Unlisted,
            400 | 422 => Self::Failed,
            404 | 410 => Self::Vanished,
            _ => Self::Inconclusive,
        }
    }
}

/// Whether an error response to a poll can report the state of the job. The others come from a
/// login, a rate limit, a router or a gateway, whose bodies can say `"status": "failed"` too.
const fn may_be_about_job(status: u16) -> bool {
    status >= 400 && !matches!(status, 401 | 403..=408 | 421 | 425 | 429 | 502..=504)
}
