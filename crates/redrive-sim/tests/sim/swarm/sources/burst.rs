//! Writes the records of a burst, and checks that they delay no other key or topic.

use std::time::Duration;

use bytes::Bytes;
use redrive_core::record::position::Lane;
use redrive_core::record::{Header, HeaderName, Record};
use redrive_sim::swarm::burst::Burst;

use super::topics::NAMES;
use crate::cluster::TopicPartition;
use crate::coverage::Situation;
use crate::exemption::Exemption;
use crate::lineage;
use crate::model::Journal;
use crate::plan::Plan;
use crate::planted_bugs::Bug;
use crate::random::Random;
use crate::run::{Failure, Passed, drive_plan};
use crate::slot::Slot;
use crate::source;
use crate::swarm::comparison;
use crate::world::{Step, World};

const HEADER: &str = "burst";

/// A second before the other records.
fn arrival(plan: &Plan) -> Duration {
    plan.out_of_order
        .as_ref()
        .expect("a swarm seed")
        .first_arrival
        - Duration::from_secs(1)
}

pub(crate) fn is_in_burst(headers: &[Header]) -> bool {
    lineage::text(headers, HEADER).is_some()
}

/// The index of the topic of a burst. No other record goes to the last one.
pub(super) const fn topic_of(burst: Burst) -> usize {
    match burst {
        Burst::HotKey => 0,
        Burst::Import | Burst::Hanging => NAMES as usize,
    }
}

impl World {
    pub(crate) fn schedule_burst(&mut self) {
        let Some(burst) = self.plan.burst() else {
            return;
        };
        let at = arrival(&self.plan);
        let place = TopicPartition::lane(Lane::Source, 0);
        let mut random = Random::new(self.plan.seed ^ 0xb0_2ec0);
        for number in 0..burst.records() {
            // Versions follow the time, and equal ones would need no call.
            let timestamp = Slot::new(0).wall(at + Duration::from_secs(3 * number as u64));
            let key = if burst == Burst::HotKey { 0 } else { number };
            let mut record = Record {
                timestamp: Slot::new(0).wall(at),
                key: Some(format!("burst-{key}").into()),
                value: Some(Bytes::from_static(b"burst")),
                ..source::record(&self.plan, &mut random, timestamp)
            };
            record.headers.push(Header {
                name: HeaderName::from_static(HEADER),
                value: Some(number.to_string().into()),
            });
            self.schedule(at, Step::SourceRecord(place, Box::new(record)));
        }
    }
}

/// Runs a plan with `sources` with and without a burst.
pub(crate) fn check(
    plan: &Plan,
    passed: &mut Passed,
    bug: Option<Bug>,
    lines: Option<usize>,
) -> Result<(), Failure> {
    let Some((mut plan, burst)) = plan.beside_burst() else {
        return Ok(());
    };
    let without = drive_plan(plan.clone(), bug, lines)?.journal;
    plan.swarm.as_mut().expect("a swarm seed").burst = Some(burst);
    let named = |failure: Failure| failure.named(&format!("beside {burst:?}"));
    let with = drive_plan(plan.clone(), bug, lines).map_err(named)?;
    assert_eq!(
        with.journal.records.len(),
        without.records.len() + burst.records()
    );
    let has_settled = |journal: &Journal| journal.last_opened < arrival(&plan);
    if Exemption::RunsNotComparable.covers(!has_settled(&with.journal) || !has_settled(&without)) {
        return Ok(());
    }
    passed.reached.extend(&with.reached);
    passed.reached.insert(Situation::Swarm(match burst {
        Burst::HotKey => "beside a hot key",
        Burst::Import => "beside an import",
        Burst::Hanging => "beside a hanging topic",
    }));
    let without = without.at_positions_of(&with.journal, &plan.policy.order);
    comparison::check_first_calls(&plan, &with.journal, &without)
        .map_err(|finding| named(with.failure(plan.seed, finding)))
}
