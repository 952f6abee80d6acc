//! `redrive check --explain`: shows how a pipeline handles a record that keeps failing in one way.
//!
//! The steps come from the engine. Calls are assumed to take no time, and the circuit breaker to be
//! closed.

use std::io::Write;

use anyhow::Result;
use serde_json::{Value, json};

use crate::cli::check::failure::{describe_rule, rule_place};
use crate::cli::check::lines::Lines;
use crate::cli::check::{OutputFormat, format_all_units};
use crate::driver::attempt::FixedResults;
pub(super) use question::ExplainQuery;
use question::ExplainedCall;
use redrive_core::config::policy::Policy;
use redrive_core::failure::classify::{
    Classified, classify, classify_undecodable, classify_unverified,
};
use redrive_core::failure::outcome::{Cause, Failure, Outcome, VerifyResult};
use redrive_core::failure::rule::Rule;
use redrive_core::record::class::{Class, Reason, Verdict};
use redrive_core::record::position::Lane;
use redrive_core::retry::Step;
use redrive_core::time::format_duration;
use redrive_core::worker::batch;
use redrive_topology::model::{BodyField, Pipeline, PollMeaning, VerifyStatus};
use schedule::{FailurePath, TimedStep};

mod question;
mod schedule;

/// Maximum number of attempts in text output: the first ones and the last.
const MAX_ATTEMPTS_SHOWN: usize = 12;

/// Prints the explanation for each pipeline.
pub(super) fn print(
    question: &ExplainQuery,
    pipelines: &[Pipeline],
    output: OutputFormat,
    out: &mut dyn Write,
) -> Result<()> {
    let mut texts = Vec::new();
    let mut values = Vec::new();
    for pipeline in pipelines {
        let explanation = Explanation::of(pipeline, question)?;
        let notes = notes(pipeline, question);
        if output == OutputFormat::Text {
            texts.push(explanation.to_text(pipeline, notes));
            continue;
        }
        let mut value = explanation.to_json(pipeline);
        if let Some(fields) = value.as_object_mut()
            && !notes.is_empty()
        {
            let notes = notes.into_iter().map(|(_, note)| note);
            fields.insert("notes".to_owned(), notes.collect());
        }
        values.push(value);
    }
    Ok(match output {
        OutputFormat::Text => writeln!(out, "{}", texts.join("\n\n")),
        OutputFormat::Json => writeln!(out, "{:#}", json!({ "pipelines": values })),
    }?)
}

/// Labelled lines on where batches and routes change the outcome.
fn notes(pipeline: &Pipeline, question: &ExplainQuery) -> Vec<(&'static str, String)> {
    let ExplainedCall::Execution(failure) = &question.call else {
        return Vec::new();
    };
    let rules = &pipeline.policy.failure.rules;
    let mut notes = Vec::new();
    if pipeline.policy.batch.is_some() {
        if batch::is_split_after(rules, failure) {
            let note = "a whole batch with this result is halved, at no cost in attempts, until a record fails alone";
            notes.push(("batch", note.to_owned()));
        } else if classify(rules, failure).verdict.class == Class::Unknown {
            let note = "the record's next call is a batch of its own";
            notes.push(("batch", note.to_owned()));
        }
    }
    for route in pipeline.handler.routes() {
        if let Cause::Status { status, .. } = &failure.cause
            && route.success_statuses.contains(status)
        {
            let url = &route.url;
            let note = format!("for {} {url} this is a success", route.method);
            notes.push(("route", note));
        }
    }
    notes
}

enum Explanation {
    /// Not a failure: the JSON outcome and its description.
    Plain(&'static str, &'static str),
    Failed(FailurePath),
}

impl Explanation {
    /// Converts the query into the result that the handler would pass to the engine.
    fn of(pipeline: &Pipeline, question: &ExplainQuery) -> Result<Self> {
        let rules = &pipeline.policy.failure.rules;
        let plain = |outcome, meaning| Ok(Self::Plain(outcome, meaning));
        let if_called = |outcome, meaning| {
            let path = FailurePath::before_call(pipeline, question)?;
            Ok(path.map_or(Self::Plain(outcome, meaning), Self::Failed))
        };
        let is_2xx = |cause: &_| matches!(cause, Cause::Status { status, .. } if *status < 300);
        let mut handled = Outcome::Done(Vec::new());
        let mut verified = VerifyResult::NotApplied;
        let failure = match &question.call {
            ExplainedCall::Decoding if !pipeline.payload.decodes() => {
                return plain("impossible", "this pipeline does not decode its values");
            }
            ExplainedCall::Decoding => classify_undecodable(rules, Reason::DecodeFailed),
            ExplainedCall::Execution(response)
                if pipeline.policy.consumer.is_some()
                    && !matches!(response.cause, Cause::Named { .. }) =>
            {
                return plain(
                    "impossible",
                    "a consumer reports only failures, by their reason: ask for 'class=transient code=REASON'",
                );
            }
            ExplainedCall::Execution(response) => {
                let failure = classify(rules, response);
                // Rules apply to successful responses only with the HTTP handler.
                let is_http = pipeline.handler.http().is_some();
                if is_2xx(&response.cause) && (failure.rule.is_none() || !is_http) {
                    return match job_meaning(pipeline, response) {
                        None | Some(PollMeaning::Succeeded) => {
                            if_called("success", success_meaning(pipeline, response))
                        }
                        Some(PollMeaning::Failed) => {
                            Self::of_poll(pipeline, question, response.clone())
                        }
                        Some(
                            PollMeaning::Running
                            | PollMeaning::Unlisted
                            | PollMeaning::Vanished
                            | PollMeaning::SeeOther
                            | PollMeaning::Inconclusive,
                        ) => if_called(
                            "in-progress",
                            "the record is stored as an open job, and polled",
                        ),
                    };
                }
                if is_http && matches!(response.cause, Cause::Named { .. }) {
                    return plain("impossible", "an HTTP handler cannot return a class");
                }
                handled = Outcome::Failed(response.clone());
                failure
            }
            ExplainedCall::Poll(response) => {
                return Self::of_poll(pipeline, question, response.clone());
            }
            ExplainedCall::Verification(response) => {
                let Some(verify) = pipeline.handler.verify() else {
                    return plain("impossible", "this pipeline has no `verify`");
                };
                let failure = classify(rules, response);
                let is_rejected = is_2xx(&response.cause) && failure.rule.is_some();
                match verify.said(rules, &response.cause) {
                    Some(VerifyStatus::Applied) if is_rejected => {
                        verified = VerifyResult::Applied(Outcome::Failed(response.clone()));
                        failure
                    }
                    Some(VerifyStatus::Applied) => {
                        let meaning = "the record is done, with this body as its result";
                        return plain("applied", meaning);
                    }
                    Some(VerifyStatus::NotApplied) => {
                        return if_called("not-applied", "the record may be executed again");
                    }
                    Some(VerifyStatus::Pending) => {
                        verified = VerifyResult::Pending;
                        let class = Class::Unknown;
                        let reason = Reason::Pending;
                        Classified {
                            verdict: Verdict { class, reason },
                            rule: None,
                            retry_after: None,
                        }
                    }
                    None => {
                        verified = VerifyResult::NoAnswer(response.clone());
                        classify_unverified(rules, response)
                    }
                }
            }
        };
        FailurePath::of(pipeline, question, failure, FixedResults(handled, verified))
            .map(Self::Failed)
    }

    /// The `code` of the query is both the job's state and the code that failure rules match.
    fn of_poll(
        pipeline: &Pipeline,
        question: &ExplainQuery,
        mut response: Failure,
    ) -> Result<Self> {
        let plain = |outcome, meaning| Ok(Self::Plain(outcome, meaning));
        let accepted = pipeline
            .handler
            .http()
            .and_then(|http| http.accepted.as_ref());
        let Some((accepted, meaning)) = accepted.zip(job_meaning(pipeline, &response)) else {
            return plain("impossible", "this pipeline has no `accepted`");
        };
        let rules = &pipeline.policy.failure.rules;
        match meaning {
            PollMeaning::Running => {
                return plain("in-progress", "the job is polled again, until its deadline");
            }
            PollMeaning::Inconclusive => {
                return plain(
                    "poll-failed",
                    "the poll is repeated until the deadline; the record is not posted again",
                );
            }
            PollMeaning::Unlisted => {
                return plain(
                    "unlisted",
                    "the job stays open, and `status` shows a warning",
                );
            }
            PollMeaning::SeeOther => {
                return plain(
                    "redirect",
                    "the result is read from the Location, if the topology names its server",
                );
            }
            PollMeaning::Vanished => {
                return plain(
                    "vanished",
                    "after a minute of such responses, dead letter (job-vanished) of class unknown",
                );
            }
            PollMeaning::Succeeded if classify(rules, &response).rule.is_none() => {
                return plain(
                    "success",
                    "the record is done, with this body as its result",
                );
            }
            PollMeaning::Succeeded => {}
            PollMeaning::Failed => accepted.name_failure(&mut response),
        }
        // The failure of a job ends its attempt, without in-place retries.
        let mut pipeline = pipeline.clone();
        pipeline.policy.in_place.executions = 1;
        let failure = classify(rules, &response);
        let results = FixedResults(Outcome::Failed(response), VerifyResult::NotApplied);
        FailurePath::of(&pipeline, question, failure, results).map(Self::Failed)
    }

    fn to_text(&self, pipeline: &Pipeline, notes: Vec<(&str, String)>) -> String {
        let mut lines = Lines::new(&pipeline.name);
        match self {
            Self::Plain(word, meaning) => lines.add(word, meaning),
            Self::Failed(path) => path.describe(pipeline, &mut lines),
        }
        for (label, note) in notes {
            lines.add(label, note);
        }
        lines.to_string()
    }

    fn to_json(&self, pipeline: &Pipeline) -> Value {
        let path = match self {
            Self::Plain(word, _) => return json!({ "name": pipeline.name, "outcome": word }),
            Self::Failed(path) => path,
        };
        let steps = path.steps.iter().map(|TimedStep { attempt, at, step }| match step {
            Step::Tier { tier, wait } => {
                let lane = pipeline.label_of(Lane::Tier(*tier));
                json!({ "attempt": attempt, "at": format_duration(*at), "to": lane, "wait": format_duration(*wait) })
            }
            Step::DeadLetter(reason) => {
                json!({ "attempt": attempt, "at": format_duration(*at), "to": "dlq", "reason": reason.to_string() })
            }
        });
        json!({
            "name": pipeline.name,
            "outcome": "failure",
            "class": path.failure.verdict.class.as_str(),
            "reason": path.failure.verdict.reason.to_string(),
            "rule": path.rule(&pipeline.policy).map(|(number, rule)| json!({ "number": number, "line": rule.line })),
            "verifies": path.verifies,
            "in_place": path.in_place.iter().copied().map(format_duration).collect::<Vec<_>>(),
            "repeats": path.repeats,
            "steps": steps.collect::<Vec<_>>(),
        })
    }
}

impl FailurePath {
    fn describe(&self, pipeline: &Pipeline, lines: &mut Lines) {
        let policy = &pipeline.policy;
        let Verdict { class, reason } = &self.failure.verdict;
        lines.add("class", format!("{class}, reason {reason}"));
        match self.rule(policy) {
            Some((number, rule)) => {
                let words = describe_rule(policy, rule);
                lines.add("rule", format!("{number} ({}): {words}", rule_place(rule)));
            }
            None => lines.add("rule", "built-in"),
        }
        if self.verifies {
            let text = "before any further call: applied completes the record, only not-applied allows that call";
            lines.add("verify", text);
        }
        if self.in_place.is_empty() {
            lines.add("in place", "not repeated");
        } else {
            let waits = self.in_place.iter().copied().map(format_all_units);
            let waits = waits.collect::<Vec<_>>().join(", then ");
            let budget = format_all_units(policy.in_place.budget);
            let again = format!("again after up to {waits}, within {budget}");
            lines.add("in place", again);
        }
        let last = self.steps.len();
        for (number, TimedStep { attempt, at, step }) in (1..).zip(&self.steps) {
            let label = match attempt {
                Some(attempt) => format!("attempt {attempt}"),
                None => "no attempt".to_owned(),
            };
            let then = match step {
                Step::Tier { tier, wait } => {
                    let lane = pipeline.label_of(Lane::Tier(*tier));
                    format!("{lane}, waits {}", format_all_units(*wait))
                }
                Step::DeadLetter(reason) => format!("dead letter ({reason})"),
            };
            if self.repeats && number == last {
                lines.add("…", "retried until the handler recovers");
            }
            if number < MAX_ATTEMPTS_SHOWN || number == last {
                lines.add(&label, format!("at {} → {then}", format_all_units(*at)));
            } else if number == MAX_ATTEMPTS_SHOWN {
                lines.add("…", format!("{} more", last - MAX_ATTEMPTS_SHOWN));
            }
        }
    }

    /// The rule that has classified the failure, with its number from 1.
    fn rule<'a>(&self, policy: &'a Policy) -> Option<(usize, &'a Rule)> {
        let place = self.failure.rule?;
        Some((place + 1, policy.failure.rules.get(place)?))
    }
}

fn success_meaning(pipeline: &Pipeline, response: &Failure) -> &'static str {
    let http = pipeline.handler.http();
    if response.cause.http_status() == Some(202) && http.is_some_and(|http| !http.declares_jobs) {
        "the record is done, unless the response names a job: then it waits for `accepted`"
    } else {
        "the record is done"
    }
}

/// What a response says about a job, if the pipeline has jobs. Its body has only the code.
fn job_meaning(pipeline: &Pipeline, response: &Failure) -> Option<PollMeaning> {
    let accepted = pipeline.handler.http()?.accepted.as_ref()?;
    let Cause::Status { status, code, .. } = &response.cause else {
        return Some(PollMeaning::Inconclusive);
    };
    let place = accepted
        .code
        .as_ref()
        .or(accepted.pointers().first().copied());
    Some(accepted.meaning(*status, |at| {
        if Some(at) != place {
            return BodyField::Absent;
        }
        code.clone().map_or(BodyField::Absent, BodyField::Code)
    }))
}

#[cfg(test)]
mod tests;
