//! Finds rules that can never take effect in their pipeline.
//!
//! The matching logic is not duplicated here. This module builds the minimal failures that a rule
//! could match, and runs the core's matcher on them.

use std::collections::BTreeSet;
use std::slice;

use crate::code::Code;
use crate::failure::{PlacedRule, Rules};
use crate::model::{HandlerSpec, Pipeline};
use crate::parser::Parser;
use redrive_core::config::policy::Policy;
use redrive_core::failure::classify::Classified;
use redrive_core::failure::outcome::Cause;
use redrive_core::failure::rule::{Condition, Rule, Stage};
use redrive_core::record::class::{Class, Reason, ReasonName, Verdict};
use redrive_core::retry::{self, Step};
use redrive_core::time::{Timestamp, format_duration};
use redrive_core::worker::consumer::reason_for;

/// A failure as rules see it.
type SampleFailure = (Stage, Option<Cause>);

impl Rules {
    /// Reports each rule that is ineffective in `pipeline`.
    pub(crate) fn check(&self, parser: &Parser<'_>, pipeline: &Pipeline) {
        for (place, placed) in self.list.iter().enumerate() {
            let has_no_code =
                matches!(&pipeline.handler, HandlerSpec::Http(http) if http.code.is_none());
            let mut codes = placed
                .rule
                .when
                .code
                .iter()
                .filter(|code| code.parse::<ReasonName>().is_err());
            if pipeline.policy.consumer.is_some()
                && !self.inherited
                && let Some((code, reason)) = codes.find_map(|code| Some((code, reason_for(code)?)))
            {
                let message = format!(
                    "`{code}` never matches: a consumer's reason has only `a-z`, `0-9` and `-`"
                );
                let hint = format!("write `{reason}`");
                parser.report_with_hint(Code::RuleNeverMatches, &placed.at, message, hint);
            } else if has_no_code && !placed.rule.when.code.is_empty() {
                let message = format!(
                    "this rule matches by `code`, but pipeline `{}` does not set `handler.http.code`",
                    pipeline.name
                );
                let hint = "add a JSON pointer like `code = \"/error/code\"` to `handler.http`";
                parser.report_with_hint(Code::NeedsCode, &placed.at, message, hint);
            } else if let Some((why, hint)) =
                self.never_matches(parser, pipeline, place, &placed.rule)
            {
                let message = format!("this rule never matches: {why}");
                parser.report_with_hint(Code::RuleNeverMatches, &placed.at, message, hint);
            }
            self.check_tiers(parser, &pipeline.policy, place, placed);
        }
    }

    /// Returns the reason and a hint if no failure can reach this rule.
    fn never_matches(
        &self,
        parser: &Parser<'_>,
        pipeline: &Pipeline,
        place: usize,
        rule: &Rule,
    ) -> Option<(String, &'static str)> {
        let mut absent = None;
        let mut lines = BTreeSet::new();
        for sample in samples(&rule.when) {
            if let Some(hint) = cannot_happen(pipeline, rule, &sample) {
                absent = Some(hint);
                continue;
            }
            let mut before = self.list.iter().take(place);
            let first =
                before.find(|earlier| earlier.rule.when.matches(sample.0, sample.1.as_ref()))?;
            lines.insert(first.at.start);
        }
        if !lines.is_empty() {
            let lines: Vec<_> = lines
                .into_iter()
                .map(|at| parser.line(&(at..at)).to_string())
                .collect();
            let why = format!(
                "all its failures are matched by earlier rules, at line {}",
                lines.join(" and ")
            );
            return Some((why, "the first match wins: put the narrower rule first"));
        }
        match absent {
            Some(_) if self.inherited => None,
            Some(hint) => Some((
                format!("pipeline `{}` has no such failure", pipeline.name),
                hint,
            )),
            None => Some((
                "its keys contradict each other".to_owned(),
                "`status`, `code` and `header` need stage `response` or `verify`; `sent` is false only at `decode` and `connect`",
            )),
        }
    }

    fn check_tiers(
        &self,
        parser: &Parser<'_>,
        policy: &Policy,
        place: usize,
        PlacedRule { rule, at }: &PlacedRule,
    ) {
        let Some(first) = rule
            .tiers
            .iter()
            .flatten()
            .find_map(|tier| policy.schedule.delay(*tier))
        else {
            return;
        };
        let verdict = Verdict {
            class: rule.class,
            reason: Reason::Connect,
        };
        let failure = Classified {
            verdict,
            rule: Some(place),
            retry_after: None,
        };
        let now = Timestamp::from_millis(0);
        match retry::after_attempt(policy, &failure, 1, now, Some(now.plus(policy.deadline))) {
            Step::Tier { .. } => {}
            Step::DeadLetter(Reason::Deadline) => {
                let [deadline, first, timeout] =
                    [policy.deadline, first, policy.handler_timeout].map(format_duration);
                let message = format!(
                    "deadline `{deadline}` of pipeline `{}` is shorter than this rule's first tier, `{first}` and one handler timeout, `{timeout}`",
                    policy.name
                );
                let hint = "no record would be retried: lengthen the deadline, or give the rule a shorter tier";
                parser.report_with_hint(Code::DeadlineTooShort, at, message, hint);
            }
            Step::DeadLetter(_) if rule.class == Class::Unknown && self.inherited => {}
            Step::DeadLetter(_) => {
                let message = format!(
                    "this rule has `tiers`, but class `{}` is dead-lettered without retries",
                    rule.class
                );
                let hint = "remove `tiers`: they are for `transient`, `throttled`, and `unknown` with `verify` or `unknown = \"retry\"`";
                parser.report_with_hint(Code::TiersUnused, at, message, hint);
            }
        }
    }
}

/// Generates the failures that a condition matches, using only the codes and headers that it lists.
fn samples(when: &Condition) -> impl Iterator<Item = SampleFailure> {
    let codes = when
        .code
        .iter()
        .cloned()
        .map(Some)
        .chain(when.code.is_empty().then_some(None));
    let responses = codes.flat_map(move |code| {
        (200..600).map(move |status| Cause::Status {
            status,
            reason: None,
            code: code.clone(),
            headers: when.headers.clone(),
        })
    });
    let named = when.code.iter().filter_map(|code| {
        Some(Cause::Named {
            class: Class::Transient,
            reason: code.parse().ok()?,
        })
    });
    let causes = [Cause::NotSent, Cause::Cut]
        .into_iter()
        .chain(named)
        .chain(responses);
    causes
        .flat_map(|cause| {
            [
                (Stage::of(&cause), Some(cause.clone())),
                (Stage::Verify, Some(cause)),
            ]
        })
        .chain([(Stage::Decode, None)])
        .filter(|(stage, cause)| when.matches(*stage, cause.as_ref()))
}

/// Returns a hint if this failure cannot occur in the pipeline.
fn cannot_happen(
    pipeline: &Pipeline,
    rule: &Rule,
    (stage, cause): &SampleFailure,
) -> Option<&'static str> {
    let Some(cause) = cause else {
        return (!pipeline.payload.decodes())
            .then_some("add `decode = \"json\"`, or remove the rule");
    };
    if *stage == Stage::Verify {
        let Some(verify) = pipeline.handler.verify() else {
            return Some("add `handler.http.verify`, or remove the rule");
        };
        let status = verify.said(slice::from_ref(rule), cause);
        return status.map(|_| "`verify` handles these statuses first: remove them from its lists");
    }
    let named = matches!(cause, Cause::Named { .. });
    let is_possible = match pipeline.handler {
        HandlerSpec::Http(_) => !named,
        HandlerSpec::Passthrough(_) => named,
        // A Rust handler may forward the result of its own HTTP call.
        HandlerSpec::Rust { .. } => {
            named || rule.when.code.is_empty() || !rule.when.status.is_empty()
        }
    };
    (!is_possible).then_some(
        "its handler returns a class and a reason: match the reason, like `code = [\"no-stock\"]`",
    )
}
