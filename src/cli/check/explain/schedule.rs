//! Finds the steps of a record that keeps failing, by running its attempts through the engine.

use std::sync::Arc;
use std::time::Duration;

use anyhow::Result;

use super::question::{ExplainQuery, ExplainedCall};
use crate::Delivery;
use crate::driver::attempt::{self, Fate, FixedResults, UnreadRecord};
use redrive_core::config::limits::BreakerRule;
use redrive_core::config::policy::Policy;
use redrive_core::failure::classify::Classified;
use redrive_core::failure::outcome::{Outcome, VerifyResult};
use redrive_core::record::Record;
use redrive_core::record::class::{Class, Reason};
use redrive_core::record::decoded::Undecodable;
use redrive_core::record::envelope::{FirstFailure, LastFailure};
use redrive_core::record::headers::Packer;
use redrive_core::record::position::{Lane, Offset, Partition};
use redrive_core::retry::{self, Step};
use redrive_core::time::Timestamp;
use redrive_engine::Disposition;
use redrive_topology::model::Pipeline;

/// When the record was produced and first attempted.
const START: Timestamp = Timestamp::from_millis(0);

/// The steps that follow a failure.
pub(super) struct FailurePath {
    pub(super) failure: Classified,
    /// The work is verified before it is executed again.
    pub(super) verifies: bool,
    /// The longest wait before each further call within one attempt.
    pub(super) in_place: Vec<Duration>,
    pub(super) steps: Vec<TimedStep>,
    /// The record is retried until the last step, without using up attempts.
    pub(super) repeats: bool,
}

pub(super) struct TimedStep {
    /// `None` if the step does not count as an attempt.
    pub(super) attempt: Option<u32>,
    /// Time since the first attempt began.
    pub(super) at: Duration,
    pub(super) step: Step,
}

impl FailurePath {
    pub(super) fn of(
        pipeline: &Pipeline,
        query: &ExplainQuery,
        failure: Classified,
        results: FixedResults,
    ) -> Result<Self> {
        let mut scenario = Scenario {
            policy: isolated(pipeline.policy.clone(), Some(&failure.verdict.reason)),
            call: &query.call,
            results,
        };
        let mut attempt = query.attempt;
        let mut at = query.elapsed;
        let (first, _) = scenario.run(attempt, at)?;
        let in_place = &pipeline.policy.in_place;
        let calls = in_place
            .executions
            .min(first.executions.max(first.verifications));
        let waits = (1..calls).map(|call| retry::longest_wait(in_place, call));
        let mut path = Self {
            failure,
            verifies: first.verifications > 0 || first.state.in_doubt,
            in_place: waits.collect(),
            steps: Vec::new(),
            repeats: false,
        };
        // A second cut call would add a random time to the wait.
        scenario.policy.in_place.executions = 1;
        loop {
            let (fate, step) = scenario.run(attempt, at)?;
            let counts = fate.state.attempt == attempt;
            let period = match step {
                None => fate.took,
                Some(Step::Tier { wait, .. }) if path.failure.verdict.reason != Reason::Pending => {
                    wait
                }
                // The next verification of a pending operation may have any result.
                Some(step) => {
                    path.repeats |= fate.executions > 1;
                    path.push(
                        (counts && !path.repeats).then_some(attempt),
                        at + fate.took,
                        step,
                    );
                    return Ok(path);
                }
            };
            let after = |times: u32| {
                (
                    attempt.saturating_add(times * u32::from(counts)),
                    at.saturating_add(period.saturating_mul(times)),
                )
            };
            let times = count_while(|times| {
                let (attempt, at) = after(times);
                let (fate, next) = scenario.run(attempt, at)?;
                Ok(next == step && counts == (fate.state.attempt == attempt))
            })?;
            // Of the steps that use no attempt, only the first is shown.
            let shown = if counts {
                times
            } else {
                (!path.repeats).into()
            };
            for ((attempt, at), step) in (0..shown).map(after).zip(step.iter().cycle()) {
                path.push(counts.then_some(attempt), at, step.clone());
            }
            path.repeats |= !counts;
            (attempt, at) = after(times);
        }
    }

    /// The path of a record that is dead-lettered before a call that would succeed.
    pub(super) fn before_call(pipeline: &Pipeline, query: &ExplainQuery) -> Result<Option<Self>> {
        let mut scenario = Scenario {
            policy: isolated(pipeline.policy.clone(), None),
            call: &query.call,
            results: FixedResults(Outcome::Done(Vec::new()), VerifyResult::NotApplied),
        };
        let fate = scenario.fate(query.attempt, START.plus(query.elapsed))?;
        let (Some(Disposition::DeadLetter(verdict)), 0) = (fate.kind, fate.executions) else {
            return Ok(None);
        };
        Ok(Some(Self {
            steps: vec![TimedStep {
                attempt: (fate.state.attempt == query.attempt).then_some(query.attempt),
                at: query.elapsed,
                step: Step::DeadLetter(verdict.reason.clone()),
            }],
            failure: Classified {
                verdict,
                rule: None,
                retry_after: None,
            },
            verifies: false,
            in_place: Vec::new(),
            repeats: false,
        }))
    }

    fn push(&mut self, attempt: Option<u32>, at: Duration, step: Step) {
        self.steps.push(TimedStep { attempt, at, step });
    }
}

/// Returns the first positive number for which `holds` is false, by exponential search. A step can
/// repeat too often to simulate each one.
fn count_while(mut holds: impl FnMut(u32) -> Result<bool>) -> Result<u32> {
    let mut last = 0;
    let mut stride = 1;
    while stride > 0 && last < u32::MAX / 4 {
        if holds(last + stride)? {
            last += stride;
            stride *= 2;
        } else {
            stride /= 2;
        }
    }
    Ok(last + 1)
}

/// Removes everything that depends on other records, on the record's content or on chance.
fn isolated(mut policy: Policy, reason: Option<&Reason>) -> Policy {
    (policy.order, policy.limits.rate, policy.sources) = Default::default();
    // The failure of a consumer takes the same steps as that of a call.
    policy.consumer = None;
    policy.jobs = None;
    (policy.in_place.cap, policy.flow.commit_interval) = Default::default();
    // With a breaker, the engine allows for another record having cut the call.
    policy
        .limits
        .breaker
        .take_if(|_| reason == Some(&Reason::Cut));
    if let Some(breaker) = &mut policy.limits.breaker {
        breaker.rule = BreakerRule::Thresholds;
        breaker.min = u32::MAX;
    }
    // The record arrives through this tier, because only a tier's records have a retry state.
    policy.draining = vec![Duration::ZERO];
    policy
}

struct Scenario<'a> {
    policy: Policy,
    call: &'a ExplainedCall,
    results: FixedResults,
}

impl Scenario<'_> {
    /// Runs one attempt. There is no step if the worker still keeps the record.
    fn run(&mut self, attempt: u32, at: Duration) -> Result<(Fate, Option<Step>)> {
        let now = START.plus(at);
        let fate = self.fate(attempt, now)?;
        let step = match &fate.kind {
            Some(Disposition::Retry { tier, due, .. }) => Some(Step::Tier {
                tier: *tier,
                wait: due.since(now),
            }),
            Some(Disposition::DeadLetter(verdict)) => {
                Some(Step::DeadLetter(verdict.reason.clone()))
            }
            None if fate.executions > 1 => None,
            other => anyhow::bail!("the engine gave a failing record the outcome {other:?}"),
        };
        Ok((fate, step))
    }

    fn fate(&mut self, attempt: u32, now: Timestamp) -> Result<Fate> {
        let lane = self.policy.topic_lanes().last().unwrap_or(Lane::Source);
        let unread = UnreadRecord {
            partition: Partition(0),
            lane,
            record: self.record(attempt, now),
            filtered: Vec::new(),
        };
        Ok(attempt::run(&self.policy, unread, now, &mut self.results)?)
    }

    /// A retry copy that is due for `attempt`.
    fn record(&self, attempt: u32, now: Timestamp) -> Record {
        let class = Class::Transient;
        let reason = Reason::Connect;
        let mut envelope = Arc::unwrap_or_clone(Delivery::builder().build().envelope);
        let life = &mut envelope.life;
        life.attempt = attempt - 1;
        life.executions = attempt;
        life.first_attempt_at = Some(START);
        life.deadline_at = Some(START.plus(self.policy.deadline));
        life.first_failure = Some(FirstFailure::new(
            START,
            class,
            reason.clone(),
            "source".into(),
        ));
        life.last_failure = Some(LastFailure::new(class, reason, String::new()));
        life.in_doubt = matches!(self.call, ExplainedCall::Verification(_));
        let error = Undecodable {
            detail: String::new(),
            reason: Reason::DecodeFailed,
            schema_id: None,
        };
        Record {
            offset: Offset(0),
            timestamp: now,
            key: None,
            value: None,
            headers: Packer::default().of_waiting(&envelope, now).to_vec(),
            unnamed_headers: 0,
            decoded: matches!(self.call, ExplainedCall::Decoding)
                .then(|| Box::new(Err(error.into()))),
        }
    }
}
