//! Checks whether the records of the mirror's source have the ids that they had on the old cluster.

use std::collections::{BTreeMap, BTreeSet};

use xxhash_rust::xxh3::xxh3_64;

use super::copies;
use super::mirror::Mirror;
use super::results::hash;
use super::source::SourceRecord;
use crate::record::text;
use redrive_core::config::policy::Policy;
use redrive_core::record::headers::name;
use redrive_core::record::position::Origin;
use redrive_core::record::{Record, unique_id};
use redrive_core::state::StateEntry;
use redrive_core::time::Timestamp;
use redrive_kafka::admin::failover::FailoverClient;
use redrive_kafka::admin::plan::TopicPlan;

/// The header that Amazon MSK Replicator adds to every record.
pub(super) const MSK_HEADER: &str = "__mskmr";

/// An event id as two hashes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Id {
    /// The part that is the same on every cluster. A unique id has an offset besides.
    portable: u128,
    whole: u64,
}

/// The event ids that the old cluster has stored.
#[derive(Default)]
pub(super) struct StoredIds {
    all: BTreeSet<Id>,
    /// Those of retries and dead letters, by the [content](copies::content) of their source records.
    by_content: BTreeMap<u128, BTreeSet<Id>>,
    has_outputs: bool,
    /// The time of the newest, and whether it has an offset.
    newest: Option<(Timestamp, bool)>,
}

/// What the stored ids say about the records of the source.
#[derive(Debug, Default)]
pub(super) struct IdCheck {
    /// The records whose id is stored.
    pub(super) confirmed: usize,
    /// Those whose stored id has another offset.
    pub(super) moved: usize,
    /// Why even an id that does not depend on the offset may differ.
    pub(super) difference: Option<String>,
}

impl Id {
    pub(super) fn of(id: &[u8]) -> Self {
        let unique = str::from_utf8(id).ok().and_then(|text| {
            let (origin, hash) = text.rsplit_once('-')?;
            if Origin::read(origin).is_none() || !unique_id::is_named_by(text, origin) {
                return None;
            }
            Some([origin.rsplit_once('/')?.0, hash].map(|part| Some(part.as_bytes())))
        });
        Self {
            portable: unique.map_or_else(|| hash(&[Some(id)]), |parts| hash(&parts)),
            whole: xxh3_64(id),
        }
    }

    /// Whether the ids differ at most in their offsets.
    pub(super) const fn is_portable_to(self, other: Self) -> bool {
        self.portable == other.portable
    }

    fn is_in(self, ids: &BTreeSet<Self>) -> bool {
        let with = |whole| Self { whole, ..self };
        ids.range(with(0)..=with(u64::MAX)).next().is_some()
    }
}

impl StoredIds {
    pub(super) fn add_output(&mut self, output: &Record) {
        self.has_outputs |= self.add(output).is_some();
    }

    /// Takes a retry, a held record or a dead letter.
    pub(super) fn add_copy(&mut self, policy: &Policy, copy: &Record) {
        if let Some((id, written)) = self.add(copy).zip(copies::origin_timestamp(copy)) {
            let content = copies::content(policy, copy, written);
            self.by_content.entry(content).or_default().insert(id);
        }
    }

    /// `records` has all source records that were read.
    pub(super) fn check<'a>(
        &self,
        mirror: &Mirror<'_>,
        (group, topics): (&FailoverClient<'_>, &TopicPlan),
        records: impl Iterator<Item = &'a SourceRecord>,
    ) -> IdCheck {
        let policy = &mirror.client.pipeline.policy;
        let mut check = IdCheck::default();
        // Records with equal contents can have other headers, so one match is enough.
        let mut matches: BTreeMap<u128, bool> = BTreeMap::new();
        let mut added = added_headers(mirror);
        let mut has_records = false;
        for source_record in records {
            has_records = true;
            let ids = || {
                source_record
                    .earlier_id
                    .into_iter()
                    .chain([source_record.id])
            };
            if ids().any(|id| id.is_in(&self.all)) {
                check.confirmed += 1;
                check.moved += usize::from(!ids().any(|id| self.all.contains(&id)));
            }
            let [content, _] = source_record.contents;
            if let Some(stored) = self.by_content.get(&content)
                && source_record.has_portable_key
            {
                *matches.entry(content).or_default() |= source_record.id.is_in(stored);
            }
            if source_record.has_msk_header {
                added.insert(MSK_HEADER);
            }
        }
        check.difference = changed_settings(mirror, group, topics).map(str::to_owned);
        if check.difference.is_some() || policy.identity.operation_id.is_some() {
            return check;
        }
        added.retain(|name| {
            policy.identity.event_id.is_none() && policy.default_id.hashes_header(name)
        });
        check.difference = if let Some(name) = added.first() {
            Some(format!(
                "the mirror adds the header `{}`; list it in `identity.ignore-headers`",
                name.escape_debug()
            ))
        } else if policy.default_id.is_content()
            && policy.identity.event_id.is_none()
            && self.newest.is_some_and(|(_, has_offset)| has_offset)
        {
            Some(OTHER_IDENTITY.to_owned())
        } else if matches.values().any(|has_match| !has_match) {
            Some("a source record has another id than its mirrored retry or dead letter".to_owned())
        } else {
            let has_none = check.confirmed == 0 && self.has_outputs && has_records;
            has_none.then(|| "no source record has the id of a mirrored result".to_owned())
        };
        check
    }

    /// Returns `None` for a replay, whose record may be edited or imported.
    fn add(&mut self, record: &Record) -> Option<Id> {
        let text = text(record, &name::EVENT_ID)?;
        if copies::is_replay(record) {
            return None;
        }
        let has_offset = unique_id::origin_in(text).is_some();
        self.newest = self.newest.max(Some((record.timestamp, has_offset)));
        let id = Id::of(text.as_bytes());
        self.all.insert(id);
        Some(id)
    }
}

const OTHER_IDENTITY: &str = "the old cluster ran with another `identity`";

fn changed_settings(
    mirror: &Mirror<'_>,
    group: &FailoverClient<'_>,
    topics: &TopicPlan,
) -> Option<&'static str> {
    let pipeline = &mirror.client.pipeline;
    let mut committed = mirror
        .source()
        .iter()
        .filter_map(|log| mirror.committed(log.partition));
    if committed.any(|(_, metadata)| group.has_other_ids(metadata)) {
        return Some(OTHER_IDENTITY);
    }
    let is_source = |topic: &str| topic == pipeline.source.as_str() || mirror.is_copied(topic);
    let mut warnings = topics.warnings().iter();
    let has_new_timestamps =
        warnings.any(|warning| is_source(&warning.topic) && warning.text.contains("LogAppendTime"));
    has_new_timestamps.then_some("the source replaces timestamps")
}

/// redrive writes its checkpoints without headers, so the mirror has added any that they have.
fn added_headers<'a>(mirror: &'a Mirror<'_>) -> BTreeSet<&'a str> {
    let entries = mirror
        .source()
        .iter()
        .flat_map(|log| mirror.entries(log.partition));
    let checkpoints = entries.filter(|(entry, _)| matches!(entry, StateEntry::Position { .. }));
    let headers = checkpoints.flat_map(|(_, record)| &record.headers);
    headers.map(|header| header.name.as_str()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_unique_id_is_found_at_any_offset_of_its_partition() {
        let stored = BTreeSet::from([Id::of(b"my-in/0/17-00000000000000ab")]);
        assert!(Id::of(b"my-in/0/3-00000000000000ab").is_in(&stored));
        assert!(!Id::of(b"my-in/1/17-00000000000000ab").is_in(&stored));
    }
}
