//! A pipeline with `sources`: its source topics, and the copier that fills its source lane.
//!
//! The checker knows only that lane, and names each record by its position there. The checks here
//! tie each position to one source record.

pub(crate) mod burst;
mod copier;
mod list;
mod schemas;
mod topics;
pub(crate) mod value_keys;

use std::time::Duration;

use bytes::Bytes;
use redrive_core::config::policy::OrderKey;
use redrive_core::config::sources::Placement;
use redrive_core::record::position::Origin;
use redrive_core::record::{Header, HeaderName, Record};
use redrive_core::time::Timestamp;

use self::copier::Copiers;
use self::topics::{NAMES, Topics};
use crate::coverage::Situation;
use crate::held_records::count;
use crate::plan::Plan;
use crate::random::Random;
use crate::slot::Slot;
use crate::source;
use crate::world::{Faults, Step, World};

/// What a producer may write to look like the copier or the engine.
const FORGED: [(&str, &str); 7] = [
    ("redrive-origin-topic", "db.0"),
    ("redrive-origin-partition", "0"),
    ("redrive-origin-timestamp", "7"),
    ("redrive-input", "orders/0/0"),
    ("redrive-order-key", "db.0/key-0"),
    ("redrive-reason", "too-large"),
    ("redrive-payload-ref", "db.0/0/0"),
];

pub(crate) struct Sources {
    random: Random,
    topics: Topics,
    copiers: Copiers,
    /// Whether a [`Step::Copy`] is scheduled.
    is_running: bool,
}

impl Sources {
    pub(crate) fn new(plan: &Plan) -> Option<Box<Self>> {
        let mut random = Random::new(plan.seed ^ 0xc0_91e2 ^ plan.starts_at().as_micros() as u64);
        let placement = plan.placement()?;
        let topics = if plan.is_calm() {
            Topics::all_listed(NAMES as i32 + 1, placement, &mut random)
        } else {
            Topics::new(placement, &mut random)
        };
        Some(Box::new(Self {
            topics,
            copiers: Copiers::default(),
            is_running: false,
            random,
        }))
    }

    /// For a scenario: these many topics, which are all copied from their beginning.
    pub(crate) fn with_topics(count: i32, seed: u64) -> Box<Self> {
        let mut random = Random::new(seed);
        Box::new(Self {
            topics: Topics::all_listed(count, Placement::Key, &mut random),
            copiers: Copiers::default(),
            is_running: false,
            random,
        })
    }

    /// Takes the source topics and the copier's offsets from the first phase.
    pub(crate) fn inherit(&mut self, earlier: &Self) {
        self.topics = earlier.topics.clone();
        self.topics.tasks.clear();
    }

    /// Whether only one record has this origin. If so, no later one gets it.
    pub(crate) fn reserve(&mut self, origin: &Origin) -> bool {
        self.topics.reserve(origin)
    }

    /// The timestamp of the first uncopied record of each listed partition.
    pub(crate) fn first_uncopied(&self) -> Vec<Timestamp> {
        self.topics.first_uncopied()
    }

    pub(crate) fn is_copied(&self) -> bool {
        self.topics.is_copied() && !self.copiers.has_transaction()
    }
}

impl World {
    /// Writes a record to one of the source topics. A consumer's failure has the index of its report.
    pub(crate) fn write_to_sources(&mut self, record: Record, report: Option<usize>) {
        let sources = self.sources.as_mut().expect("the plan has sources");
        if self.plan.is_calm() {
            // Compared runs must have the same records, whatever their copiers have drawn.
            let seed = self.plan.seed ^ source::identity(&record.headers, record.timestamp);
            sources.random = Random::new(seed);
            self.counters.1 = Random::new(!seed);
        }
        let topic = match self
            .plan
            .burst()
            .filter(|_| burst::is_in_burst(&record.headers))
        {
            Some(burst) => burst::topic_of(burst),
            None => sources.topics.pick(&mut sources.random),
        };
        self.write_to_topic(topic, record, report);
    }

    pub(crate) fn write_to_topic(
        &mut self,
        topic: usize,
        mut record: Record,
        report: Option<usize>,
    ) {
        let sources = self.sources.as_mut().expect("the plan has sources");
        let random = &mut sources.random;
        if self.script.is_none() && !self.plan.is_calm() && report.is_none() {
            let now = Slot::new(0).wall(self.now);
            record.timestamp = sources.topics.all[topic].stamp(record.timestamp, now);
        }
        if count(&self.plan.policy.order).is_some() {
            let (counters, random) = &mut self.counters;
            counters.add(sources.topics.all[topic].number, &mut record, random);
        }
        if random.chance(15) {
            let (name, value) = *random.pick(&FORGED);
            record.headers.push(Header {
                name: HeaderName::from_static(name),
                value: Some(Bytes::from_static(value.as_bytes())),
            });
        }
        let is_too_large = !self.plan.is_undisturbed() && random.chance(2);
        let key = record.key.clone();
        if matches!(self.plan.policy.order.key, OrderKey::Value(_)) {
            value_keys::move_key(&mut record, is_too_large, random);
        }
        if sources
            .topics
            .append(topic, (key, record, report), is_too_large, random)
        {
            self.reached.insert(Situation::Swarm("origin reused"));
        }
        self.counts.records += 1;
        if !std::mem::replace(&mut sources.is_running, true) {
            self.after(Duration::ZERO, Step::Copy);
        }
    }

    /// Gives each copier a turn, and now and then changes the source topics.
    pub(crate) fn copy(&mut self) {
        let mut sources = self.sources.take().expect("the plan has sources");
        let has_faults = self.has_copier_faults();
        if has_faults && sources.random.chance(2) {
            let changed = sources.topics.change(self.now, &mut sources.random);
            self.note_sources(changed);
        }
        if has_faults && sources.random.below(200) == 0 {
            let changed = sources.topics.lists.change(&mut sources.random);
            self.note_sources(changed);
        }
        let checked = sources.run_copiers(self);
        self.judge(checked);
        sources.is_running = has_faults || !sources.is_copied();
        if sources.is_running {
            let wait = if self.plan.is_calm() {
                sources.random.millis(1, 5)
            } else {
                sources.random.millis(10, 300)
            };
            self.after(wait, Step::Copy);
        }
        self.sources = Some(sources);
    }

    fn has_copier_faults(&self) -> bool {
        self.faults == Faults::Strike && !self.plan.is_calm()
    }

    fn note_sources(&mut self, situation: &'static str) {
        self.log_line(format_args!("sources: {situation}"));
        self.reached.insert(Situation::Swarm(situation));
    }
}
