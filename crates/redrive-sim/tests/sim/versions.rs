//! Guarded pipelines: which plans have a guard, the versions of their source records, and the
//! versions that a worker restores.

use bytes::Bytes;
use redrive_core::config::policy::{OrderKey, OrderPolicy};
use redrive_core::record::position::Lane;
use redrive_core::record::{Header, HeaderName, Record};
use redrive_core::state::guard::{Entry, KeyHasher, Version, VersionTable, fingerprint};
use redrive_core::state::{Applied, Keys, StateEntry};
use redrive_core::time::Timestamp;

use super::cluster::log::Isolation;
use super::cluster::{Topic, TopicPartition};
use super::held_records::apply_bug;
use super::lineage;
use super::planted_bugs::Bug;
use super::random::Random;
use super::swarm::sources::value_keys;
use super::world::World;

pub(crate) use redrive_sim::versions::{FIRST_OFFSET_SEED, VERSION, rules};

/// The order key of a record, if it has one that is not empty. With `sources`, it begins with the topic.
pub(crate) fn order_key(order: &OrderPolicy, record: &Record) -> Option<Vec<u8>> {
    // A record that another producer has written to a tier has that tier as its source topic.
    let of_copy = || {
        let topic = lineage::text(&record.headers, "redrive-origin-topic");
        topic.filter(|_| lineage::text(&record.headers, "redrive-input") == Some("unknown"))
    };
    let topic = lineage::source_topic(&record.headers).or_else(of_copy);
    let key = match order.key {
        OrderKey::Partition if topic.is_none() => return Some(Vec::new()),
        OrderKey::Partition => {
            lineage::text(&record.headers, "redrive-origin-partition")?.as_bytes()
        }
        OrderKey::Record => record.key.as_deref()?,
        OrderKey::Value(_) => value_keys::key_in(record)?,
    };
    match topic {
        _ if key.is_empty() => None,
        Some(topic) => Some([topic.as_bytes(), b"/", key].concat()),
        None => Some(key.to_vec()),
    }
}

/// Gives a source record a version. Versions rise, but some come late, some come twice with the
/// same or another value, and some records have none.
pub(crate) fn add(record: &mut Record, random: &mut Random, now: Timestamp) {
    let version = now.as_millis() / 400 + random.below(6) as i64;
    if random.chance(30) && record.value.is_some() {
        record.value = Some(Bytes::from(format!("v{version}")));
    }
    let value = match random.below(25) {
        0 => return,
        1 => Bytes::from_static(b"newest"),
        _ => Bytes::from(version.to_string()),
    };
    record.headers.push(Header {
        name: HeaderName::from_static(VERSION),
        value: Some(value),
    });
}

/// Tells the checker that the version of a source record is its offset.
pub(crate) fn add_offset(record: &mut Record) {
    record.headers.push(Header {
        name: HeaderName::from_static(VERSION),
        value: Some(Bytes::from_static(b"offset")),
    });
}

/// The version that a source record declares.
pub(crate) fn version_of(record: &Record) -> Option<i64> {
    let header = record
        .headers
        .iter()
        .rev()
        .find(|header| header.name.as_str() == VERSION)?;
    if header.value.as_deref() == Some(b"offset") {
        return Some(record.offset.0);
    }
    std::str::from_utf8(header.value.as_ref()?)
        .ok()?
        .parse()
        .ok()
}

/// The version of a copy: the one fixed at admission, or else the one it declares.
pub(crate) fn version_of_copy(record: &Record) -> Option<i64> {
    let is_offset = lineage::text(&record.headers, VERSION) == Some("offset");
    let origin = lineage::origin_of(record).filter(|_| is_offset);
    let fixed = || lineage::number(&record.headers, "redrive-version");
    origin
        .map(|origin| origin.offset)
        .or_else(fixed)
        .or_else(|| version_of(record))
}

/// A stored version without what a task adds to the offset after a rewind. Bases from the clock
/// are multiples of 1,000, which the offsets of their seeds stay below.
pub(crate) fn without_base(order: &OrderPolicy, version: i64) -> i64 {
    match version {
        _ if !order.uses_offsets() => version,
        1_000_000_000_000_000.. => version % 1_000,
        _ => version % 1_000_000_000_000,
    }
}

/// Decodes the applied version of a key from a state entry.
pub(crate) fn applied_in(record: &Record) -> Option<(Vec<u8>, Option<Applied<'_>>)> {
    match StateEntry::read(record.key.as_deref(), record.value.as_deref()) {
        Ok(StateEntry::Applied { key, applied }) => Some((key.to_vec(), applied)),
        Ok(_) => None,
        Err(error) => panic!("{record:?}: {error}"),
    }
}

impl World {
    /// Treats the records that wait in a task's tiers as applied.
    fn treat_waiting_as_applied(&self, partition: i32, versions: &mut VersionTable) {
        let tiers = self
            .cluster
            .lanes()
            .filter(|lane| matches!(lane, Lane::Tier(_)));
        for place in tiers.map(|lane| TopicPartition::lane(lane, partition)) {
            let from = self
                .cluster
                .committed(place)
                .map_or(0, |committed| committed.offset);
            for record in self
                .cluster
                .read(place, from, usize::MAX, Isolation::Committed)
            {
                let key =
                    order_key(&self.plan.policy.order, &record).map(|key| versions.hash(&key));
                if let (Some(key), Some(version)) = (key, version_of_copy(&record))
                    && versions
                        .get(key)
                        .is_none_or(|known| known.version < Version(version))
                {
                    let tag = fingerprint(record.value.as_deref());
                    versions.set(key, Entry::new(Version(version), tag));
                }
            }
        }
    }

    /// Whether the state of a task can be read to its end now.
    pub(crate) fn state_is_stable(&self, partition: i32) -> bool {
        let log = self.cluster.log(TopicPartition {
            topic: Topic::State,
            partition,
        });
        log.last_stable() == log.end() || self.bug == Some(Bug::StateReadToLastStable)
    }

    /// The key state that a task's new owner restores.
    pub(crate) fn keys(&mut self, slot: usize, partition: i32) -> Option<Box<Keys>> {
        let order = &self.plan.policy.order;
        if !order.keeps_state() {
            return None;
        }
        if self.bug == Some(Bug::VersionsKept)
            && let Some(kept) = self.slots[slot].kept.get(&partition)
        {
            return Some(kept.clone());
        }
        let isolation = match self.bug {
            Some(Bug::UncommittedVersions) => Isolation::Uncommitted,
            Some(_) | None => Isolation::Committed,
        };
        let mut keys = Keys::for_order(KeyHasher::new(self.plan.seed), order);
        for record in self.cluster.read(
            TopicPartition {
                topic: Topic::State,
                partition,
            },
            0,
            usize::MAX,
            isolation,
        ) {
            let taken = keys.take_record(
                record.offset,
                record.key.as_deref(),
                record.value.as_deref(),
                || record.headers.clone(),
            );
            assert!(taken.is_ok() && keys.unreadable().is_none(), "{record:?}");
        }
        if let Some(offsets) = &mut keys.offsets
            && !self.plan.starts_at().is_zero()
        {
            offsets.has_history = true;
        }
        if self.bug == Some(Bug::FailedVersions) {
            self.treat_waiting_as_applied(partition, &mut keys.versions);
        }
        if self.bug == Some(Bug::AttemptsForgotten)
            && let Some(latest) = &mut keys.latest
        {
            latest.attempts.clear();
        }
        apply_bug(&mut keys, self.bug);
        let keys = Box::new(keys);
        self.slots[slot].kept.insert(partition, keys.clone());
        Some(keys)
    }
}
