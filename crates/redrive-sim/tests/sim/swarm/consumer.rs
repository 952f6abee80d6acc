//! A team's own consumer: it reads the returns, and reports failures as its publishers do.
//!
//! To the checker, each failure is a record of its own. Only this model knows which failures belong
//! to one message, so [`checks`] judges what redrive makes of them.

mod checks;
mod publisher;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use bytes::Bytes;
use redrive_core::config::policy::Policy;
use redrive_core::record::Record;
use redrive_core::record::position::{Offset, Origin, Partition, TopicName};
use redrive_core::worker::consumer::FailureCopy;
use redrive_sim::swarm::handlers::GROUP;
use redrive_sim::swarm::interruption::Event;

pub(crate) use self::publisher::set_header;
use self::publisher::{Publisher, Quirk, TOKEN};
use crate::cluster::Topic;
use crate::coverage::Situation;
use crate::lineage::{self, RecordOrigin, topic_name};
use crate::random::Random;
use crate::slot::Slot;
use crate::world::World;

/// The header with the index of a message.
const MESSAGE: &str = "message";
/// The topic that the consumer reads first.
const EVENTS: &str = "events";

#[derive(Clone, Default)]
pub(crate) struct Consumer {
    messages: Vec<Message>,
    reports: Vec<Report>,
    /// The records that the consumer has read, and that the copier can read too.
    read: BTreeMap<Origin, Record>,
    /// The failures that arrive only in the second phase, each with the index of its report.
    late: Vec<(usize, Record)>,
    /// The index of the report of each record in the input topic.
    roots: BTreeMap<RecordOrigin, usize>,
    /// Those whose first fate is committed.
    judged: BTreeSet<RecordOrigin>,
    /// The state of each record at its latest call.
    calls: BTreeMap<RecordOrigin, Return>,
    /// How many of the checker's endings are judged.
    endings: usize,
}

#[derive(Clone)]
struct Message {
    record: Record,
    publisher: Publisher,
    /// How often it fails. Even a loop ends, so that it shows as a count and not as a stall.
    failures: u32,
    /// With the number of returns after which it applies.
    quirk: Option<(u32, Quirk)>,
    returns: u32,
    token: Option<String>,
    dead_letters: usize,
    replays: BTreeSet<String>,
    /// Its entry may have expired, or been evicted.
    may_lack_entry: bool,
    /// The event that may have lost its entry.
    interrupted_by: Option<Event>,
    /// An operator has repeated one of its failures.
    was_repeated: bool,
    /// It has only one history, in which each failure follows the latest return.
    is_linear: bool,
}

/// What the next failure of a returned record must continue.
#[derive(Clone, Debug)]
struct Return {
    origin: String,
    attempt: u32,
    replay: Option<String>,
    at: Duration,
}

/// One failure, which may be published twice.
#[derive(Clone, Debug)]
struct Report {
    message: usize,
    after: Option<Return>,
    at: Duration,
    retry_after: Duration,
    /// It is forged or of another group.
    is_invalid: bool,
    /// How many of its copies may still be dropped.
    duplicates: u32,
    is_continued: bool,
}

impl Message {
    /// A second report without a token starts a history, and so do each replay and a loss of state.
    fn most_histories(&self) -> u32 {
        1 + u32::from(!self.is_linear)
            + self.replays.len() as u32
            + u32::from(self.interrupted_by.is_some())
    }
}

impl Consumer {
    /// The consumer of the second phase.
    pub(crate) fn after(&self, event: Event) -> Self {
        let mut messages = self.messages.clone();
        if !matches!(event, Event::Growth(_)) {
            messages
                .iter_mut()
                .for_each(|message| message.interrupted_by = Some(event));
        }
        Self {
            messages,
            reports: self.reports.clone(),
            read: self.read.clone(),
            late: self.late.clone(),
            ..Self::default()
        }
    }

    /// What the copier makes of a record. `None` unless the pipeline has a consumer.
    pub(crate) fn normalise(&self, failure: &Record, policy: &Policy) -> Option<FailureCopy> {
        let mut copy = FailureCopy::of(failure, policy)?;
        if let Some(found) = copy.wanted().map(|origin| self.read.get(origin).cloned()) {
            copy.complete(found.ok_or_else(|| "it is deleted".to_owned()));
        }
        Some(copy)
    }

    /// The messages with the key and the value of this one, which is among them.
    fn equal_to<'a>(&'a self, message: &'a Message) -> impl Iterator<Item = &'a Message> {
        let Record { key, value, .. } = &message.record;
        let is_equal =
            move |other: &&Message| other.record.key == *key && other.record.value == *value;
        self.messages.iter().filter(is_equal)
    }

    pub(crate) fn on_copied(&mut self, root: RecordOrigin, report: usize) {
        self.roots.insert(root, report);
    }
}

impl World {
    /// The consumer fails on a new record.
    pub(crate) fn fail_first(&mut self, mut record: Record) {
        let random = &mut self.random;
        let index = self.consumer.messages.len();
        match self.consumer.messages.last() {
            Some(last) if random.chance(25) => {
                let headers = std::mem::take(&mut record.headers);
                record = last.record.clone();
                if random.chance(50) {
                    record.headers = headers;
                }
            }
            _ if random.chance(90) => record.value = Some(Bytes::from(format!("message-{index}"))),
            _ => {}
        }
        set_header(&mut record, MESSAGE, index.to_string());
        let most = self.plan.policy.schedule.most_attempts();
        let calls = self.plan.out_of_order.as_ref().expect("a swarm seed");
        let quirk = (random.below(3) as u32, *random.pick(&Quirk::ALL));
        self.consumer.messages.push(Message {
            record: record.clone(),
            publisher: *random.pick(&Publisher::ALL),
            failures: *random.pick(&[1, 2, 3, most + 2, most * 4]),
            quirk: random.chance(50).then_some(quirk),
            returns: 0,
            token: None,
            dead_letters: 0,
            replays: BTreeSet::new(),
            may_lack_entry: calls.memory_bytes.is_some(),
            interrupted_by: None,
            was_repeated: false,
            is_linear: true,
        });
        self.report_failure(index, record, None);
    }

    /// Publishes the failures that the first phase has left.
    pub(crate) fn publish_late_failures(&mut self) {
        for (report, failure) in std::mem::take(&mut self.consumer.late) {
            self.write_to_sources(failure, Some(report));
        }
    }

    fn read_return(&mut self, index: usize, record: Record, returned: Return) {
        let message = &mut self.consumer.messages[index];
        message.returns += 1;
        if message.returns < message.failures {
            self.report_failure(index, record, Some(returned));
        }
    }

    fn report_failure(&mut self, index: usize, record: Record, after: Option<Return>) {
        let consumer = &mut self.consumer;
        let message = &mut consumer.messages[index];
        let quirk = message
            .quirk
            .and_then(|(at, quirk)| (at == message.returns).then_some(quirk));
        let topic = after.as_ref().map(|_| topic_name(Topic::Output));
        let origin = Origin {
            topic: TopicName::new(topic.as_deref().unwrap_or(EVENTS)),
            partition: Partition(0),
            offset: Offset(consumer.reports.len() as i64),
        };
        if quirk != Some(Quirk::OriginDeleted) {
            consumer.read.insert(origin.clone(), record.clone());
        }
        let token = lineage::text(&record.headers, TOKEN).map(str::to_owned);
        let earlier = std::mem::replace(&mut message.token, token);
        let record = Record {
            timestamp: Slot::new(0).wall(self.now),
            ..record
        };
        let mut failure = message.publisher.failure(record.clone(), &origin, GROUP);
        let is_changed = quirk.is_some_and(|quirk| quirk.change_token(&mut failure, earlier));
        let is_twice = quirk == Some(Quirk::Twice);
        let is_identified = after.is_some() && message.publisher != Publisher::PlainWithoutToken;
        message.is_linear &=
            !is_changed && quirk != Some(Quirk::OriginDeleted) && (is_identified || !is_twice);
        let mut report = Report {
            message: index,
            after,
            at: self.now,
            retry_after: Duration::ZERO,
            // A null value is read again at its origin, which has the real token.
            is_invalid: is_changed && quirk == Some(Quirk::Forged) && failure.value.is_some(),
            duplicates: is_twice.into(),
            is_continued: false,
        };
        add_options(&mut failure, &mut report, &mut self.random);
        if quirk == Some(Quirk::OtherGroup) {
            let other = Report {
                is_invalid: true,
                ..report.clone()
            };
            // A framework passes the token on to the records that the consumer produces.
            let topic = TopicName::new(EVENTS);
            let origin = Origin { topic, ..origin };
            self.publish(other, Publisher::Karafka.failure(record, &origin, "audit"));
        }
        self.publish(report, failure);
    }

    fn publish(&mut self, report: Report, failure: Record) {
        let index = self.consumer.reports.len();
        let copies = 1 + report.duplicates;
        self.reached.extend(
            report
                .is_invalid
                .then_some(Situation::Swarm("invalid failure")),
        );
        self.log_line(format_args!("the consumer reports {report:?}"));
        self.consumer.reports.push(report);
        for _ in 0..copies {
            match self.random.chance(5) {
                true => self.consumer.late.push((index, failure.clone())),
                false => self.write_to_sources(failure.clone(), Some(index)),
            }
        }
    }
}

/// Adds the optional headers of a plain copy to some failures.
fn add_options(failure: &mut Record, report: &mut Report, random: &mut Random) {
    if random.chance(10) {
        let seconds = random.between(1, 30);
        report.retry_after = Duration::from_secs(seconds);
        set_header(failure, "redrive-retry-after", seconds.to_string());
    }
    if random.chance(10) {
        let reason = *random.pick(&["out-of-stock", "DeserializationException"]);
        set_header(failure, "redrive-failure-reason", reason.to_owned());
    }
}
