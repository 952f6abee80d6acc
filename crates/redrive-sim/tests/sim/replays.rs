//! How operators send dead letters and source records again.

use std::collections::BTreeMap;

use bytes::Bytes;
use redrive_core::operator::case::{CaseId, State};
use redrive_core::record::position::{Lane, Origin};
use redrive_core::record::{Header, HeaderName, Record};

use super::cluster::log::{Isolation, Stored};
use super::cluster::{Topic, TopicPartition};
use super::coverage::Situation;
use super::lineage::{self, RecordOrigin};
use super::planted_bugs::Bug;
use super::random::mix;
use super::slot::Slot;
use super::world::World;

/// The start of the id of a replay with `--ignore-expiry`.
pub(crate) const IGNORES_EXPIRY: &str = "r-any-age-";

/// The start of the id of every resend.
pub(crate) const RESEND: &str = "resend-";

/// Prefixes of the dead letter headers that a replay keeps in addition to the user headers.
const KEPT: [&str; 8] = [
    "origin-",
    "first-",
    "event-id",
    "version",
    "case",
    "in-doubt",
    "input",
    "order-place",
];

/// Which later records of its key an operator lets a replay follow.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Consent {
    None,
    /// `--send-overtaken`.
    Forced,
    /// The job with this number also sends the records of the key up to that offset.
    Job {
        number: u64,
        through: i64,
    },
}

impl Consent {
    pub(crate) const fn covers(self, offset: i64) -> bool {
        match self {
            Self::None => false,
            Self::Forced => true,
            Self::Job { through, .. } => offset <= through,
        }
    }

    pub(crate) const fn job(self) -> Option<u64> {
        match self {
            Self::Job { number, .. } => Some(number),
            Self::None | Self::Forced => None,
        }
    }

    fn header(self, root: RecordOrigin) -> Option<(&'static str, String)> {
        match self {
            Self::Forced => Some(("redrive-forced", "true".to_owned())),
            Self::Job { through, .. } if through > root.offset => {
                Some(("redrive-sent-through", through.to_string()))
            }
            Self::Job { .. } | Self::None => None,
        }
    }
}

pub(crate) fn case_id(letter: &Stored) -> CaseId {
    let id = lineage::text(&letter.record.headers, "redrive-case");
    id.expect("a case").parse().expect("its id")
}

pub(crate) fn is_replayable(letter: &Stored) -> bool {
    lineage::text(&letter.record.headers, "redrive-payload-ref").is_none()
        && letter
            .origin
            .is_some_and(|root| root.place.topic == Topic::Source)
}

impl World {
    /// Replays a dead letter, regardless of the state of its case: alone, by force, or with the later
    /// ones of its key.
    pub(crate) fn replay(&mut self, letter: Stored) {
        if !self.plan.policy.order.stops_overtaken_replays() {
            return self.send_dead_letter(letter, Consent::None);
        }
        match self.random.below(10) {
            0 => self.send_dead_letter(letter, Consent::Forced),
            1..=4 => self.replay_with_later_ones(letter),
            _ => self.send_dead_letter(letter, Consent::None),
        }
    }

    /// Sends a dead letter, and the later records of its key for as long as they have open cases.
    fn replay_with_later_ones(&mut self, letter: Stored) {
        let root = letter.origin.expect("it is replayable");
        let mut through = root.offset;
        let mut letters = vec![letter];
        for later in Vec::from_iter(self.checker.later_of_key(&self.cluster, root)) {
            let Some(letter) = self.last_dead_letter(later).filter(is_replayable) else {
                break;
            };
            let id = case_id(&letter);
            let is_open = self
                .checker
                .case(&id)
                .is_some_and(|case| case.state == State::Open);
            if !is_open || !self.reserves_origin(&id) {
                break;
            }
            through = later.offset;
            letters.push(letter);
        }
        let number = self.random.next();
        for letter in letters {
            self.send_dead_letter(letter, Consent::Job { number, through });
        }
    }

    pub(crate) fn last_dead_letter(&self, root: RecordOrigin) -> Option<Stored> {
        let log = self.cluster.log(TopicPartition {
            topic: Topic::DeadLetter,
            partition: root.place.partition,
        });
        let letters = log.data(0, log.end()).map(|(_, letter)| letter);
        letters
            .filter(|letter| letter.origin == Some(root) && self.cluster.counts(letter.by))
            .last()
            .cloned()
    }

    /// Keeps a recreated source topic from reusing the origin of a case. False if it has done so.
    pub(crate) fn reserves_origin(&mut self, id: &CaseId) -> bool {
        let sources = self.sources.as_mut();
        sources.is_none_or(|sources| sources.reserve(&id.origin))
    }

    /// Sends a copy of a dead letter under a new replay id. An edit keeps its value, which only the
    /// handler reads.
    pub(crate) fn send_dead_letter(&mut self, letter: Stored, consent: Consent) {
        let root = letter.origin.expect("it is replayable");
        let mut letter = letter.record;
        let replays = lineage::number(&letter.headers, "redrive-replays").unwrap_or(0) + 1;
        let is_named = lineage::text(&letter.headers, "redrive-reason") != Some("no-operation-id");
        letter.headers.retain(
            |header| match header.name.as_str().strip_prefix("redrive-") {
                Some("operation-id") => is_named,
                Some("order-place") if self.bug == Some(Bug::PlaceNotReplayed) => false,
                Some(name) => KEPT.iter().any(|kept| name.starts_with(kept)),
                None => true,
            },
        );
        letter.timestamp = Slot::new(0).wall(self.now);
        let policy = &self.plan.policy;
        let due = letter.timestamp.plus(policy.schedule.delays[0]);
        let number = self.random.next();
        let ignores_expiry = policy.failure.expires_after.is_some() && number.is_multiple_of(2);
        let is_edit = policy.order.stops_overtaken_replays() && mix(number).is_multiple_of(5);
        let prefix = if ignores_expiry { IGNORES_EXPIRY } else { "r" };
        let id = format!("{prefix}{number:x}");

        self.log_line(format_args!(
            "{:?} is sent as {id} with {consent:?}",
            lineage::text(&letter.headers, "redrive-case")
        ));
        // A job delays all of its records, or none.
        let is_delayed = match consent.job() {
            Some(job) => job.is_multiple_of(5),
            None => self.random.chance(20),
        };
        self.reached
            .extend(is_edit.then_some(Situation::Swarm("edited")));
        let own = [
            Some(("redrive-replays", replays.to_string())),
            is_delayed.then(|| ("redrive-due", due.to_string())),
            ignores_expiry.then(|| ("redrive-ignore-expiry", "true".to_owned())),
            is_edit.then(|| ("redrive-errand", "edit".to_owned())),
        ];
        letter.headers.push(header(("redrive-replay-id", id)));
        letter.headers.extend(own.into_iter().flatten().map(header));
        self.send(root, letter, consent);
    }

    /// Resends the finished records of a partition: each alone, by force, or as one job.
    pub(crate) fn resend(&mut self, partition: i32) {
        let place = TopicPartition::lane(Lane::Source, partition);
        let from = self.cluster.log(place).start();
        let mut records = self.cluster.read(place, from, 60, Isolation::Committed);
        let root = |record: &Record| RecordOrigin::source(partition, record.offset.0);
        records.retain(|record| self.checker.begin_resend(root(record)));
        let mut consents: BTreeMap<_, _> = records
            .iter()
            .map(|record| (root(record), Consent::None))
            .collect();
        if self.plan.policy.order.stops_overtaken_replays() {
            let number = self.random.next();
            for first in records.iter().map(root) {
                let later = self.checker.later_of_key(&self.cluster, first);
                let last = later
                    .take_while(|other| consents.contains_key(other))
                    .last();
                let through = last.unwrap_or(first).offset;
                let consent = match number % 5 {
                    0 => Consent::Forced,
                    1 => Consent::None,
                    _ => Consent::Job { number, through },
                };
                consents.insert(first, consent);
            }
        }
        if self.bug == Some(Bug::ResendReversed) {
            records.reverse();
        }
        for record in records {
            let root = root(&record);
            self.dependency.forget(root);
            self.write_resent(partition, record, consents[&root]);
        }
    }

    /// Writes a copy of a source record to the replay lane.
    pub(crate) fn write_resent(&mut self, partition: i32, record: Record, consent: Consent) {
        let root = RecordOrigin::source(partition, record.offset.0);
        let (origin, timestamp) = root.in_source(&record);
        let origin = Origin::read(&origin).expect("an origin");
        let own = [
            ("redrive-origin-topic", origin.topic.to_string()),
            ("redrive-origin-partition", origin.partition.to_string()),
            ("redrive-origin-offset", origin.offset.to_string()),
            ("redrive-origin-timestamp", timestamp.to_string()),
            (
                "redrive-replay-id",
                format!("{RESEND}{:x}", self.random.next()),
            ),
            ("redrive-replays", "1".to_owned()),
        ];
        let position = self
            .sources
            .as_ref()
            .map(|_| ("redrive-input", root.to_string()));
        let own = own.into_iter().chain(position).map(header);
        let copy = Record {
            timestamp: Slot::new(0).wall(self.now),
            headers: lineage::foreign(&record.headers)
                .cloned()
                .chain(own)
                .collect(),
            ..record
        };
        self.send(root, copy, consent);
    }

    fn send(&mut self, root: RecordOrigin, mut copy: Record, consent: Consent) {
        let id = lineage::text(&copy.headers, "redrive-replay-id").expect("an id");
        let id = id.parse().expect("a valid id");
        self.checker.replay_sent(&self.cluster, id, root, consent);
        let written = match (self.bug, consent) {
            (Some(Bug::ReplaysForced), _) => Consent::Forced,
            (Some(Bug::JobNotDeclared), Consent::Job { .. }) => Consent::None,
            _ => consent,
        };
        copy.headers.extend(written.header(root).map(header));
        let task = self.task_of_replay(&copy).unwrap_or(root.place.partition);
        let lane = TopicPartition::lane(Lane::Replay, task);
        self.cluster.append_plain(lane, copy);
    }
}

fn header((name, value): (&'static str, String)) -> Header {
    Header {
        name: HeaderName::from_static(name),
        value: Some(Bytes::from(value)),
    }
}
