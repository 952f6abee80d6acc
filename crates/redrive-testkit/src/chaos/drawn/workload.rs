//! The records of a drawn round, and how the handler treats them.

use std::time::Duration;

use axum::http::StatusCode;
use redrive_core::config::policy::OrderKey;
use redrive_core::failure::outcome::Cause;
use redrive_sim::swarm::tenants::name;
use tokio::time::Instant;

use super::Drawn;
use super::settings::SPEED;
use crate::chaos::load::{VERSIONS_PER_KEY, short_lived_key};
use crate::chaos::stage::PARTITIONS;
use crate::handler::Behaviour;
use crate::random::{Random, mix};

/// One record in this many is invalid.
const INVALID_EVERY: usize = 97;
/// Keeps an outage well below the time that a record needs to use all its attempts.
const LONGEST_OUTAGE: Duration = Duration::from_secs(2);

/// With `sources`, this many topics get records at a time.
const TOPICS: usize = 3;

/// Gives each record, by its number, a topic, a key and a tenant.
#[derive(Clone, Copy, Debug)]
pub(in crate::chaos) struct Workload {
    /// The ledger knows only record keys, so each partition then has a single one.
    is_ordered_by_partition: bool,
    has_sources: bool,
    has_default_order: bool,
    tenants: u64,
    /// Percent of the records that do not have the usual tenant of their key.
    strays: u64,
}

impl Workload {
    pub(super) fn of(drawn: &Drawn) -> Self {
        let order = &drawn.policy().order;
        let tenants = drawn.plan.tenants();
        // A version beyond `held-per-key` returns to the first tier until there is room. Behind
        // another tenant's pause, it would keep the pipeline from coming to rest.
        let may_circle = drawn.holds_few() && order.gap_timeout().is_some();
        Self {
            is_ordered_by_partition: order.key == OrderKey::Partition,
            has_sources: drawn.has_sources(),
            has_default_order: drawn.has_default_order(),
            tenants: tenants.map_or(1, |tenants| tenants.count),
            strays: tenants
                .filter(|_| !may_circle)
                .map_or(0, |tenants| tenants.strays),
        }
    }

    /// An invalid record becomes a dead letter.
    pub(super) const fn is_invalid(self, number: usize) -> bool {
        !self.is_ordered_by_partition && number % INVALID_EVERY == INVALID_EVERY - 1
    }

    /// An invalid record has a key of its own, so that the fates of the others are known in advance.
    /// Under the default order they are known anyway, and every second one can be overtaken.
    const fn has_own_key(self, number: usize) -> bool {
        let may_share = self.has_default_order && (number / INVALID_EVERY).is_multiple_of(2);
        self.is_invalid(number) && !may_share
    }

    /// `None` leaves the choice to the producer.
    pub(in crate::chaos) fn partition(self, number: usize) -> Option<i32> {
        let turn = i32::try_from(number / VERSIONS_PER_KEY).ok();
        turn.filter(|_| self.is_ordered_by_partition)
            .map(|turn| turn % PARTITIONS)
    }

    /// The suffixes of the source topics that are in use when this record is sent. The last topic is
    /// replaced after 600, 3,000, 12,600 records and so on, when no key has versions left.
    pub(in crate::chaos) fn topics(number: usize) -> [String; TOPICS] {
        let generation = (number / 200 + 1).ilog(4);
        ["a".to_owned(), "b".to_owned(), format!("c{generation}")]
    }

    /// The index of a record's topic among those in use.
    pub(in crate::chaos) const fn topic(self, number: usize) -> usize {
        if !self.has_sources {
            0
        } else if self.is_ordered_by_partition {
            // With blocks of seven turns, every topic gets records in all six partitions.
            number / VERSIONS_PER_KEY / 7 % TOPICS
        } else {
            short_lived_key(number) % TOPICS
        }
    }

    pub(in crate::chaos) fn key(self, number: usize) -> String {
        match self.partition(number) {
            Some(partition) => format!("partition-{partition}"),
            None if self.has_own_key(number) => format!("invalid-{number}"),
            // The topics have equal keys at the same time.
            None if self.has_sources => format!("key-{}", short_lived_key(number) / TOPICS),
            None => format!("key-{}", short_lived_key(number)),
        }
    }

    pub(in crate::chaos) fn tenant(self, number: usize) -> String {
        let wide = |number| u64::try_from(number).unwrap_or_default();
        let own = mix(wide(number));
        let usual = wide(short_lived_key(number));
        let is_stray = own % 100 < self.strays;
        name(if is_stray { mix(own) } else { usual } % self.tenants).to_string()
    }
}

/// Decides each call from the number of its record. Calls fail and lose their responses at random,
/// and the tenants of the drawn outage fail once that part of the `records` is reached.
pub(super) fn script(
    drawn: &Drawn,
    records: usize,
) -> impl FnMut(usize) -> Behaviour + Send + use<> {
    let workload = drawn.workload();
    let drawn = drawn.clone();
    let mut random = Random::new(drawn.plan.seed);
    let mut outage_began = None;
    // If records are held, every failure and every job stops the whole partition.
    let is_serial = workload.is_ordered_by_partition && drawn.policy().order.holds();
    let calls = if is_serial { 1_000 } else { 100 };
    move |number| {
        if workload.is_invalid(number) {
            return Behaviour::Refuse(StatusCode::UNPROCESSABLE_ENTITY);
        }
        let tenant = workload.tenant(number);
        let tenants = drawn.plan.tenants();
        if let Some(outage) = tenants.and_then(|tenants| tenants.outage_of(&tenant.as_str().into()))
        {
            if number >= drawn.records_before(outage.during.start, records) {
                outage_began.get_or_insert_with(Instant::now);
            }
            let lasts = ((outage.during.end - outage.during.start) / SPEED).min(LONGEST_OUTAGE);
            if outage_began.is_some_and(|at| at.elapsed() < lasts) {
                // A lost response stands for a timeout.
                let Cause::Status { status, .. } = outage.cause else {
                    return Behaviour::LoseResponse;
                };
                return StatusCode::from_u16(status).map_or(Behaviour::Fail, Behaviour::Refuse);
            }
        }
        match random.below(calls) {
            0..20 => Behaviour::Fail,
            20..25 => Behaviour::LoseResponse,
            25..50 if drawn.has_jobs() => Behaviour::Accept,
            _ => Behaviour::Succeed,
        }
    }
}
