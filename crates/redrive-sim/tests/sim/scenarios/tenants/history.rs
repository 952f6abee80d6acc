//! The handler of a plan, and what it has seen of each record.

use std::collections::BTreeMap;
use std::time::Duration;

use redrive_core::record::class::Class;
use redrive_core::state::deferred::body_position;
use redrive_core::worker::batch::OutcomeScope;
use redrive_core::worker::event::{Delivery, Report, Write};
use redrive_engine::Output;

use super::{Plan, Response};
use crate::lineage;
use crate::scenarios::micros;
use crate::script::{self, Script};

/// The header with the number of a record.
pub(super) const NUMBER: &str = "number";

#[derive(Clone, Debug, Default)]
pub(super) struct Seen {
    pub(super) calls: u32,
    /// The attempt number of its latest call.
    pub(super) last_attempt: u32,
    /// When its first successful call ended.
    pub(super) succeeded_at: Option<u64>,
    pub(super) has_ended: bool,
    pub(super) is_dead: bool,
    /// The class of its last failure, as its latest call has seen it.
    pub(super) last_class: Option<Class>,
}

#[derive(Debug, Default)]
pub(super) struct History {
    pub(super) records: Vec<Seen>,
    /// The time and the tenant of each call.
    pub(super) calls: Vec<(u64, Option<u32>)>,
    pub(super) breaker_opened: bool,
    pub(super) lost: u64,
    /// The count in each report of lost deferred records.
    pub(super) loss_reports: Vec<u64>,
    pub(super) most_held_bytes: usize,
}

pub(super) struct Handler {
    plan: Plan,
    timeout: u64,
    /// Whether a record waits for the success of its predecessor, and not only for its first call.
    awaits_success: bool,
    by_version: BTreeMap<(u32, i64), usize>,
    pub(super) history: History,
}

impl Handler {
    pub(super) fn new(plan: &Plan, timeout: Duration, holds: bool) -> Self {
        let keyed = plan.records.iter().enumerate();
        Self {
            plan: plan.clone(),
            timeout: micros(timeout),
            awaits_success: holds && !plan.has_dead_predecessor,
            by_version: keyed
                .filter_map(|(n, record)| Some(((record.key?, record.version), n)))
                .collect(),
            history: History {
                records: vec![Seen::default(); plan.records.len()],
                ..History::default()
            },
        }
    }

    /// The checker orders a key within each lane. This holds across them.
    fn assert_has_turn(&self, number: usize) {
        let record = &self.plan.records[number];
        let before = record
            .key
            .and_then(|key| self.by_version.get(&(key, record.version - 1)));
        let has_turn = before
            .map(|number| &self.history.records[*number])
            .is_none_or(|before| {
                before.succeeded_at.is_some() || before.calls > 0 && !self.awaits_success
            });
        assert!(has_turn, "{record:?} overtakes its predecessor");
    }
}

impl Script for Handler {
    /// A batch takes as long as its slowest record, and times out whole.
    fn respond(&mut self, records: &[Delivery], now: Duration) -> script::Response {
        let now = micros(now);
        let timeout = self.timeout;
        let number = |call: &Delivery| lineage::number(&call.envelope.foreign, NUMBER).unwrap();
        let numbers: Vec<_> = records.iter().map(|call| number(call) as usize).collect();
        let respond = |n: &usize| (self.plan.handler)(&self.plan.records[*n], now);
        let mut responses: Vec<_> = numbers.iter().map(respond).collect();
        let is_of_call = |response: &&Response| {
            matches!(response, Response::Hang | Response::BatchRetryAfter(_))
        };
        let mut scope = OutcomeScope::Record;
        if let Some(response) = responses.iter().find(is_of_call).copied() {
            responses.fill(response);
            scope = OutcomeScope::Call;
        }
        let takes = responses
            .iter()
            .map(|response| response.of(timeout).0)
            .max()
            .unwrap();
        for ((call, number), response) in records.iter().zip(numbers).zip(&responses) {
            self.assert_has_turn(number);
            let seen = &mut self.history.records[number];
            seen.calls += 1;
            seen.last_attempt = call.attempt;
            seen.last_class = call
                .envelope
                .life
                .last_failure
                .as_ref()
                .map(|failure| failure.class);
            if let Response::Success(_) = response {
                seen.succeeded_at.get_or_insert(now + takes);
            }
            let tenant = self.plan.records[number].tenant;
            self.history.calls.push((now, tenant));
        }
        script::Response {
            takes: Duration::from_micros(takes),
            outcomes: responses
                .iter()
                .map(|response| response.of(timeout).1)
                .collect(),
            scope,
        }
    }

    fn observe(&mut self, output: &Output) {
        match output {
            Output::DeferredLost { count, .. } => self.history.loss_reports.push(*count),
            Output::Report(Report::Breaker(state)) => {
                self.history.breaker_opened |= state.is_open();
            }
            _ => {}
        }
    }

    fn is_refused(&self, write: &Write) -> bool {
        self.plan.refuses_bodies
            && write.value.is_some()
            && write.key.as_deref().and_then(body_position).is_some()
    }
}
