//! Finds the records of dead letters in the source after a failover, so that it can be searched for
//! later records of their keys.

use std::collections::BTreeMap;

use crate::client::PipelineClient;
use crate::dlq::dead_letter::DeadLetter;
use crate::dlq::stored_origin::{Fingerprint, LastFailover};
use crate::dlq::versions::Versions;
use crate::error::DlqError;
use redrive_core::record::Record;
use redrive_core::record::headers::name;
use redrive_core::record::position::{Offset, Partition};
use redrive_core::state::guard::{KeyHash, KeyHasher};
use redrive_core::state::source_scan::{SourcePlace, scanned};
use redrive_core::time::Timestamp;
use redrive_kafka::client::random;

/// The places of source records, by the partition and offset of their dead letters.
pub(super) type Places = BTreeMap<(Partition, Offset), SourcePlace>;

/// The dead letters whose origins may be offsets of the old cluster.
pub(super) struct PlaceSearch {
    hasher: KeyHasher,
    keys: BTreeMap<(Partition, KeyHash), OfKey>,
}

#[derive(Default)]
struct OfKey {
    /// The highest timestamp among the key's source records.
    newest: Option<Timestamp>,
    by_timestamp: BTreeMap<Timestamp, Vec<Sought>>,
}

struct Sought {
    letter: Offset,
    fingerprint: Option<Fingerprint>,
    value: Option<KeyHash>,
    /// The last matching source record, and its value.
    found: Option<(Offset, Option<KeyHash>)>,
    /// Different records match.
    is_ambiguous: bool,
}

impl PlaceSearch {
    pub(super) fn new() -> Self {
        Self {
            hasher: KeyHasher::new(random()),
            keys: BTreeMap::new(),
        }
    }

    pub(super) fn add(&mut self, failover: LastFailover<'_>, key: &[u8], letter: &DeadLetter) {
        let written = letter.parsed(&name::ORIGIN_TIMESTAMP);
        let written = written.map_or(letter.case.born, Timestamp::from_millis);
        let id = (letter.place.partition, self.hasher.hash(key));
        let of_key = self.keys.entry(id).or_default();
        of_key
            .by_timestamp
            .entry(written)
            .or_default()
            .push(Sought {
                letter: letter.place.offset,
                fingerprint: failover.of_copy(&letter.record),
                value: value_of(self.hasher, &letter.record),
                found: None,
                is_ambiguous: false,
            });
    }

    /// Reads the source from the oldest of the records to its end.
    pub(super) fn run(
        mut self,
        client: &PipelineClient,
        versions: &mut Versions<'_>,
    ) -> Result<Places, DlqError> {
        let times = self
            .keys
            .values()
            .flat_map(|of_key| of_key.by_timestamp.keys());
        let Some(oldest) = times.min().copied() else {
            return Ok(Places::new());
        };
        let Some(failover) = LastFailover::of(client)? else {
            return Ok(Places::new());
        };
        let source = &client.pipeline.source;
        let policy = &client.pipeline.policy;
        let ranges = client.logs.since(client.logs.ranges(source)?, |_| oldest)?;
        client.logs.read_all(&ranges, |partition, record| {
            let key = scanned(policy, &record).map(|(key, _)| self.hasher.hash(&key));
            let Some(of_key) = key.and_then(|key| self.keys.get_mut(&(partition, key))) else {
                return;
            };
            let letter = DeadLetter::of_source(policy, partition, record);
            let record = &letter.record;
            of_key.newest = of_key.newest.max(Some(record.timestamp));
            if let Some(all) = of_key.by_timestamp.get_mut(&record.timestamp) {
                let found = (record.offset, value_of(self.hasher, record));
                let fingerprints = failover.of_source(&letter, versions);
                all.iter_mut()
                    .for_each(|sought| sought.take(&fingerprints, found));
            }
        })?;
        let mut places = Places::new();
        for ((task, _), of_key) in self.keys {
            // Under the other orders, the search looks for the key in all partitions.
            let grown_at = if policy.order.uses_offsets() {
                versions.grown_on_mirror_at(task)
            } else {
                Offset(0)
            };
            for (written, all) in of_key.by_timestamp {
                let has_newer = of_key.newest > Some(written);
                for sought in all {
                    let place = match sought.found {
                        Some((at, _)) if !sought.is_ambiguous && at >= grown_at => {
                            SourcePlace::At(at)
                        }
                        Some(_) | None if has_newer => SourcePlace::Superseded,
                        Some(_) | None => SourcePlace::Unknown,
                    };
                    places.insert((task, sought.letter), place);
                }
            }
        }
        Ok(places)
    }
}

impl Sought {
    fn take(&mut self, fingerprints: &[Fingerprint], (offset, value): (Offset, Option<KeyHash>)) {
        let is_own =
            |own: &Fingerprint| fingerprints.contains(own) && (own.has_id() || value == self.value);
        if self.fingerprint.as_ref().is_some_and(is_own) {
            self.is_ambiguous |= self.found.is_some_and(|(_, other)| other != value);
            self.found = Some((offset, value));
        }
    }
}

fn value_of(hasher: KeyHasher, record: &Record) -> Option<KeyHash> {
    record.value.as_deref().map(|value| hasher.hash(value))
}
