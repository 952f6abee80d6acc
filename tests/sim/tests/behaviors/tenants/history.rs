//! What the handler and the topics have seen of each record, checked as it happens.

use std::collections::{BTreeMap, BTreeSet};

use redrive_core::config::policy::{Guard, Policy};
use redrive_core::failure::class::Class;
use redrive_core::record::position::Lane;
use redrive_core::worker::fate::Fate;
use redrive_engine::Disposition;

use super::Produced;

pub(super) type Checked = Result<(), String>;

#[derive(Clone, Debug, Default)]
pub(super) struct Seen {
    pub(super) calls: u32,
    /// The attempt number of its latest call.
    pub(super) last_attempt: u32,
    /// When its first successful call ended.
    pub(super) succeeded_at: Option<u64>,
    /// It has a committed fate other than a deferral.
    has_fate: bool,
    pub(super) has_ended: bool,
    pub(super) is_dead: bool,
    pub(super) deferrals: u32,
    /// The class of its last failure, as its latest call has seen it.
    pub(super) last_class: Option<Class>,
}

#[derive(Debug, Default)]
pub(super) struct History {
    pub(super) records: Vec<Seen>,
    /// The time and the tenant of each call.
    pub(super) calls: Vec<(u64, Option<u32>)>,
    pub(super) deferrals: usize,
    pub(super) most_in_flight: usize,
    pub(super) breaker_opened: bool,
    pub(super) lost: u64,
    /// The count in each report of lost deferred records.
    pub(super) loss_reports: Vec<u64>,
    pub(super) most_held_bytes: usize,
    /// By partition and tenant, from the commit of the pause until the resume is sent.
    pub(super) paused: BTreeSet<(i32, u32)>,
    /// Whether deleted records may leave gaps in a key.
    pub(super) has_retention: bool,
    by_version: BTreeMap<(u32, i64), usize>,
    /// The highest version that the handler has applied for each key.
    applied: BTreeMap<u32, i64>,
    /// The keys in flight, with their workers.
    in_flight: BTreeMap<u32, usize>,
}

macro_rules! ensure {
    ($holds:expr, $($message:tt)+) => {
        if !$holds {
            return Err(format!($($message)+));
        }
    };
}

impl History {
    pub(super) fn new(records: &[Produced]) -> Self {
        let keyed = records.iter().enumerate();
        Self {
            records: vec![Seen::default(); records.len()],
            by_version: keyed
                .filter_map(|(n, it)| Some(((it.key?, it.version), n)))
                .collect(),
            ..Self::default()
        }
    }

    /// A call starts. `ends_at` is set if it succeeds, which takes effect at once.
    pub(super) fn call(
        &mut self,
        (number, record): (usize, &Produced),
        (worker, lane, policy): (usize, Lane, &Policy),
        (now, ends_at): (u64, Option<u64>),
    ) -> Checked {
        let is_paused = record
            .tenant
            .is_some_and(|it| self.paused.contains(&(record.partition, it)));
        ensure!(!is_paused, "paused: {record:?} is called");
        let was_applied = self.records[number].succeeded_at.is_some();
        ensure!(
            !(was_applied && policy.verifies()),
            "repeated: {record:?} is applied again"
        );
        if let Some(key) = record.key {
            ensure!(
                self.in_flight.insert(key, worker).is_none(),
                "order: {record:?} overlaps a call"
            );
            let has_turn = self
                .before(record)
                .is_none_or(|before| match policy.order.holds() {
                    true => before.succeeded_at.is_some(),
                    false => before.calls > 0,
                });
            ensure!(has_turn, "order: {record:?} overtakes its predecessor");
            let applied = self.applied.entry(key).or_default();
            // After a crash, the later records are repeated too, because they are parked behind it.
            if policy.order.parks().is_some() && !matches!(lane, Lane::Tier(_)) {
                *applied = (*applied).min(record.version);
            }
            let is_late = matches!(lane, Lane::Tier(_)) && record.version < *applied;
            ensure!(
                !is_late || policy.order.guard == Guard::None,
                "order: {record:?} is a late retry"
            );
            *applied = (*applied).max(ends_at.map_or(0, |_| record.version));
        }
        let seen = &mut self.records[number];
        (seen.calls, seen.succeeded_at) = (seen.calls + 1, seen.succeeded_at.or(ends_at));
        self.calls.push((now, record.tenant));
        Ok(())
    }

    pub(super) fn end_call(&mut self, record: &Produced) {
        self.in_flight.remove(&record.key.unwrap_or(u32::MAX));
    }

    /// A worker has died, or has abandoned the calls of these keys.
    pub(super) fn abandon(&mut self, is_abandoned: impl Fn(u32, usize) -> bool) {
        self.in_flight
            .retain(|key, worker| !is_abandoned(*key, *worker));
    }

    /// The records of one transaction.
    pub(super) fn commit(
        &mut self,
        fates: &[(usize, Produced, Disposition)],
        policy: &Policy,
    ) -> Checked {
        for (number, record, fate) in fates {
            let seen = &mut self.records[*number];
            ensure!(
                !seen.has_ended,
                "repeated: {record:?} has another fate: {fate:?}"
            );
            let is_deferred = Fate::from(fate) == Fate::Defer;
            self.deferrals += usize::from(is_deferred);
            seen.deferrals += u32::from(is_deferred);
            seen.has_fate |= !is_deferred;
            seen.is_dead = matches!(fate, Disposition::DeadLetter(_));
            seen.has_ended =
                seen.is_dead || matches!(fate, Disposition::Emit(_) | Disposition::Drop(_));
        }
        for (_, record, _) in fates
            .iter()
            .filter(|(.., fate)| matches!(fate, Disposition::Emit(_)))
        {
            let follows = self
                .before(record)
                .is_none_or(|before| match policy.order.holds() {
                    true => before.has_ended,
                    false => before.has_fate,
                });
            ensure!(
                follows,
                "order: {record:?} is committed before its predecessor"
            );
        }
        Ok(())
    }

    fn before(&self, record: &Produced) -> Option<&Seen> {
        let number = self.by_version.get(&(record.key?, record.version - 1))?;
        (!self.has_retention).then(|| &self.records[*number])
    }
}
