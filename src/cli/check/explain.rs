//! `redrive check --explain`: shows how a pipeline handles a record that keeps failing in one way.
//!
//! The steps come from the engine. Calls are assumed to take no time, and the circuit breaker to be
//! closed.

use std::io::Write;

use anyhow::Result;
use serde_json::{Value, json};

use crate::cli::check::failure::{describe_rule, rule_place};
use crate::cli::check::{OutputFormat, format_all_units, redact_query};
use crate::cli::try_record::simulation::FixedResults;
pub(super) use question::ExplainQuery;
use question::ExplainedCall;
use redrive_core::failure::classify::{
    Classified, classify, classify_undecodable, classify_unverified,
};
use redrive_core::failure::outcome::{Cause, Failure, Outcome, VerifyResult};
use redrive_core::record::class::{Class, Reason, Verdict};
use redrive_core::record::position::Lane;
use redrive_core::retry::Step;
use redrive_core::time::format_duration;
use redrive_core::worker::batch;
use redrive_topology::model::{
    Accepted, BodyField, HandlerSpec, Pipeline, PollMeaning, VerifyStatus,
};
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
    let status = if let Cause::Status { status, .. } = failure.cause {
        Some(status)
    } else {
        None
    };
    let batch = pipeline.policy.batch.and_then(|_| {
        if batch::is_split_after(rules, failure) {
            Some("a whole batch with this result is halved, at no cost in attempts, until a record fails alone")
        } else if classify(rules, failure).verdict.class == Class::Unknown {
            Some("the record's next call is a batch of its own")
        } else {
            None
        }
    });
    let routes = pipeline.handler.routes().iter();
    let routes = routes
        .filter(|route| status.is_some_and(|status| route.success_statuses.contains(&status)));
    let routes = routes.map(|route| {
        (
            "route",
            format!(
                "for {} {} this is a success",
                route.method,
                redact_query(&route.url)
            ),
        )
    });
    batch
        .map(|note| ("batch", note.to_owned()))
        .into_iter()
        .chain(routes)
        .collect()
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
                let is_http = matches!(pipeline.handler, HandlerSpec::Http(_));
                if is_2xx(&response.cause) && (failure.rule.is_none() || !is_http) {
                    return match job_meaning(pipeline, response) {
                        None | Some(PollMeaning::Succeeded) => {
                            if_called("success", "the record is done")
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
        let Some(meaning) = job_meaning(pipeline, &response) else {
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
            PollMeaning::Failed => Accepted::name_failure(&mut response),
        }
        // The failure of a job ends its attempt, without in-place retries.
        let mut pipeline = pipeline.clone();
        pipeline.policy.in_place.executions = 1;
        let failure = classify(rules, &response);
        let results = FixedResults(Outcome::Failed(response), VerifyResult::NotApplied);
        FailurePath::of(&pipeline, question, failure, results).map(Self::Failed)
    }

    fn to_text(&self, pipeline: &Pipeline, notes: Vec<(&str, String)>) -> String {
        let mut lines = vec![format!("pipeline {}", pipeline.name)];
        let mut line = |name: &str, what: String| lines.push(format!("  {name:<12} {what}"));
        match self {
            Self::Plain(word, meaning) => line(word, (*meaning).to_owned()),
            Self::Failed(failure_path) => failure_path.write_lines(pipeline, &mut line),
        }
        notes.into_iter().for_each(|(name, note)| line(name, note));
        lines.join("\n")
    }

    fn to_json(&self, pipeline: &Pipeline) -> Value {
        let FailurePath {
            failure,
            verifies,
            in_place,
            steps,
            repeats,
        } = match self {
            Self::Plain(word, _) => return json!({ "name": pipeline.name, "outcome": word }),
            Self::Failed(failure_path) => failure_path,
        };
        let steps = steps.iter().map(|TimedStep { attempt, at, step }| match step {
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
            "class": failure.verdict.class.as_str(),
            "reason": failure.verdict.reason.to_string(),
            "rule": failure.rule.map(|place| json!({ "number": place + 1, "line": pipeline.policy.failure.rules.get(place).and_then(|rule| rule.line) })),
            "verifies": verifies,
            "in_place": in_place.iter().copied().map(format_duration).collect::<Vec<_>>(),
            "repeats": repeats,
            "steps": steps.collect::<Vec<_>>(),
        })
    }
}

impl FailurePath {
    fn write_lines(&self, pipeline: &Pipeline, mut line: impl FnMut(&str, String)) {
        let policy = &pipeline.policy;
        let Verdict { class, reason } = &self.failure.verdict;
        line("class", format!("{class}, reason {reason}"));
        let rule = self.failure.rule.and_then(|place| {
            let rule = policy.failure.rules.get(place)?;
            let words = describe_rule(policy, rule);
            Some(format!("{} ({}): {words}", place + 1, rule_place(rule)))
        });
        line("rule", rule.unwrap_or_else(|| "built-in".to_owned()));
        if self.verifies {
            line(
                "verify",
                "before any further execution: applied completes the record, only not-applied allows another call"
                    .to_owned(),
            );
        }
        let waits: Vec<_> = self
            .in_place
            .iter()
            .copied()
            .map(format_all_units)
            .collect();
        let again = format!(
            "again after up to {}, within {}",
            waits.join(", then "),
            format_all_units(policy.in_place.budget)
        );
        line(
            "in place",
            if waits.is_empty() {
                "not repeated".to_owned()
            } else {
                again
            },
        );
        for (number, TimedStep { attempt, at, step }) in (1..).zip(&self.steps) {
            let label = attempt.map_or_else(
                || "no attempt".to_owned(),
                |attempt| format!("attempt {attempt}"),
            );
            let then = match step {
                Step::Tier { tier, wait } => {
                    format!(
                        "{}, waits {}",
                        pipeline.label_of(Lane::Tier(*tier)),
                        format_all_units(*wait)
                    )
                }
                Step::DeadLetter(reason) => format!("dead letter ({reason})"),
            };
            if self.repeats && number == self.steps.len() {
                line(
                    "…",
                    "retried until the handler accepts a connection".to_owned(),
                );
            }
            if number < MAX_ATTEMPTS_SHOWN || number == self.steps.len() {
                line(&label, format!("at {} → {then}", format_all_units(*at)));
            } else if number == MAX_ATTEMPTS_SHOWN {
                line(
                    "…",
                    format!("{} more", self.steps.len() - MAX_ATTEMPTS_SHOWN),
                );
            }
        }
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
