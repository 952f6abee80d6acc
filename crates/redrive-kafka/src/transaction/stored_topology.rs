//! The topology settings that a task's offsets and state depend on. Commits store them, so that the
//! next owner can detect a change.
//!
//! Settings that give the state its meaning are entries of the state topic, which outlive the
//! group's offsets. The others are hashed into the offset metadata, which every restore reads.
//! Versions before 0.3.0 wrote neither.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use bytes::Bytes;

use redrive_core::config::options::DefaultId;
use redrive_core::config::policy::{OrderKey, Source};
use redrive_core::config::sources::Placement;
use redrive_core::record::headers::Packed;
use redrive_core::record::pointer::Pointer;
use redrive_core::record::position::TopicName;
use redrive_core::state::deferred::is_deferral_key;
use redrive_core::state::guard::{Precision, fingerprint};
use redrive_core::state::{Setting, StateEntry};
use redrive_core::worker::event::{Target, Transaction, Write};
use redrive_topology::model::{Pipeline, Unwrap};

/// The format byte of an entry. The setting follows as text, with one line per list item.
const FORMAT: u8 = 1;
/// Follows each location of the version.
const IN_MICROSECONDS: &str = " in microseconds";
const FIELD: &str = "topology=";

/// What a worker stores about its topology.
#[derive(Clone, Debug, Default)]
pub struct StoredTopology {
    pub(crate) hashes: Hashes,
    pub(crate) settings: Settings,
    /// Otherwise the order key is stored only along with deferred records.
    always_uses_key: bool,
}

/// The word `topology=<stores>.<lanes>.<ids>.<offset guard>` of the offset metadata.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Hashes {
    /// The names of the state, cases and dead letter topics.
    pub(crate) stores: u64,
    /// The names of the lane topics, and the placement in an input topic.
    pub(crate) lanes: u64,
    /// How a source record gets its idempotency key.
    pub(crate) ids: u64,
    /// Whether versions are offsets. Versions up to 0.4.0 do not say.
    pub(crate) has_offset_guard: Option<bool>,
}

/// The settings in one state partition, or those that a worker writes there.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Settings(BTreeMap<Setting, String>);

impl StoredTopology {
    pub fn of(pipeline: &Pipeline) -> Self {
        let unwrap = pipeline.payload.unwrap;
        let location = |source| location(source, unwrap);
        let policy = &pipeline.policy;
        let order = &pipeline.policy.order;
        let stores = stores(pipeline).map(TopicName::as_str);
        // These texts are stored, so they must not change.
        let placement = policy
            .sources
            .as_ref()
            .map(|sources| match sources.placement {
                Placement::Key => "by key",
                Placement::SourcePartition => "by source partition",
                Placement::Failure => "by return or key",
            });
        let lanes: BTreeSet<_> = policy
            .topic_lanes()
            .map(|lane| policy.topic_of(lane).as_str())
            .chain(placement)
            .collect();
        let event_id = policy.identity.event_id.as_ref().map(location);
        let ids = match (&policy.identity.operation_id, &policy.default_id) {
            (Some(id), _) => location(id),
            (None, DefaultId::Origin) => event_id.unwrap_or_default(),
            (None, DefaultId::Unique { .. }) => event_id.unwrap_or_default() + " or unique",
            (None, DefaultId::Content { .. }) => event_id.unwrap_or_default() + " or content",
        };
        // An unused setting keeps its stored value, because the state that it describes stays too.
        let mut settings = BTreeMap::from([(Setting::Group, format!("`{}`", pipeline.group))]);
        settings.extend(placement.map(|placement| (Setting::Placement, placement.to_owned())));
        let key = match &order.key {
            OrderKey::Record => "the record key".to_owned(),
            OrderKey::Partition => "the partition".to_owned(),
            OrderKey::Value(pointer) => field(pointer, unwrap),
        };
        settings.insert(Setting::Key, key);
        let [_, cases, dead_letters] = stores;
        settings.insert(Setting::Stores, format!("{cases}\n{dead_letters}"));
        if order.is_guarded() {
            let unit = match policy.version_precision {
                Precision::Milliseconds => "",
                Precision::Microseconds => IN_MICROSECONDS,
            };
            let offset = order.uses_offsets().then(|| OFFSET_VERSION.to_owned());
            let locations = order.versions().iter().map(location).chain(offset);
            let locations = Vec::from_iter(locations.map(|location| location + unit));
            settings.insert(Setting::Version, locations.join("\n"));
        }
        Self {
            hashes: Hashes {
                stores: hash(stores),
                lanes: hash(lanes),
                ids: hash([ids.as_str()]),
                has_offset_guard: Some(order.uses_offsets()),
            },
            settings: Settings(settings),
            always_uses_key: order.keeps_state() || policy.tenants.is_some(),
        }
    }

    /// Adds the settings for each task that the transaction checkpoints. An owner writes a checkpoint
    /// with its first records, so the settings are never older than the state.
    pub fn add_entries(&self, transaction: &mut Transaction) {
        if !self.always_uses_key {
            for deferral in one_per_task(transaction, is_deferral_key) {
                transaction
                    .writes
                    .extend(self.settings.entry(Setting::Key, &deferral));
            }
        }
        let is_checkpoint = |key: &[u8]| {
            matches!(
                StateEntry::read(Some(key), None),
                Ok(StateEntry::Position { .. })
            )
        };
        for checkpoint in one_per_task(transaction, is_checkpoint) {
            let entries = self
                .settings
                .0
                .keys()
                .filter(|setting| self.always_uses_key || **setting != Setting::Key)
                .filter_map(|setting| self.settings.entry(*setting, &checkpoint));
            transaction.writes.extend(entries);
        }
    }

    /// Adds the hashes to the metadata of an offset.
    pub(crate) fn add_hashes(&self, metadata: &str) -> String {
        let known = if metadata.is_empty() { "1" } else { metadata };
        format!("{known} {}", self.hashes)
    }
}

impl Hashes {
    /// Returns `None` for an offset that a tool or a version before 0.3.0 has committed.
    pub(crate) fn read(metadata: &str) -> Option<Self> {
        let word = metadata
            .split(' ')
            .find_map(|word| word.strip_prefix(FIELD))?;
        let mut hashes = word
            .split('.')
            .map(|digits| u64::from_str_radix(digits, 16).ok());
        Some(Self {
            stores: hashes.next()??,
            lanes: hashes.next()??,
            ids: hashes.next()??,
            has_offset_guard: hashes.next().flatten().map(|flag| flag == 1),
        })
    }

    /// Whether these are the names of the [`stores`].
    pub(crate) fn has_stores(self, names: [&TopicName; 3]) -> bool {
        self.stores == hash(names.map(TopicName::as_str))
    }

    /// Whether topic names or ids differ.
    pub(crate) fn differ_from(self, other: Self) -> bool {
        (self.stores, self.lanes, self.ids) != (other.stores, other.lanes, other.ids)
    }
}

impl fmt::Display for Hashes {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "{FIELD}{:x}.{:x}.{:x}",
            self.stores, self.lanes, self.ids
        )?;
        self.has_offset_guard
            .map_or(Ok(()), |has_guard| write!(f, ".{}", u8::from(has_guard)))
    }
}

impl Settings {
    /// Applies the value of a setting's entry. Ignores formats of later versions.
    pub(crate) fn set(&mut self, setting: Setting, value: Option<&[u8]>) {
        match value.and_then(|value| value.strip_prefix(&[FORMAT])) {
            Some(text) => self.0.insert(setting, String::from_utf8_lossy(text).into()),
            None => self.0.remove(&setting),
        };
    }

    /// The write of a setting for the task of another state entry.
    fn entry(&self, setting: Setting, other: &Write) -> Option<Write> {
        let text = self.0.get(&setting)?;
        Some(Write {
            key: Some(Bytes::from_static(setting.key())),
            value: Some([&[FORMAT], text.as_bytes()].concat().into()),
            headers: Packed::default(),
            ..other.clone()
        })
    }

    /// The group that has used the state.
    pub(crate) fn group(&self) -> Option<&str> {
        Some(self.0.get(&Setting::Group)?.trim_matches('`'))
    }

    /// The cases topic and the dead letter topic that go with the state.
    pub(crate) fn stores(&self) -> Option<[TopicName; 2]> {
        let (cases, dead_letters) = self.0.get(&Setting::Stores)?.split_once('\n')?;
        Some([cases, dead_letters].map(TopicName::new))
    }

    pub(crate) fn uses_offsets(&self) -> bool {
        self.0
            .get(&Setting::Version)
            .is_some_and(|version| version == OFFSET_VERSION)
    }

    /// Describes a change between `source` and `sources`, or of the placement. `has_other_source`
    /// reveals an earlier `source` of a release that stores no settings.
    pub(crate) fn sources_change_to(&self, new: &Self, has_other_source: bool) -> Option<String> {
        let has_run = has_other_source || self.0.contains_key(&Setting::Group);
        match [self, new].map(|settings| settings.0.contains_key(&Setting::Placement)) {
            [false, true] if has_run => Some("`source` has changed to `sources`".to_owned()),
            [true, false] => Some("`sources` has changed to `source`".to_owned()),
            _ => self.change_to(new, Setting::Placement).map(|change| {
                format!("`order.key` or `tenants` has changed the placement of records {change}")
            }),
        }
    }

    /// Describes the change of a setting, if both sides have it. Lists that share an item count as
    /// unchanged, which lets a version move to another location. Its precision can only become finer.
    pub(crate) fn change_to(&self, new: &Self, setting: Setting) -> Option<String> {
        let old = self.0.get(&setting)?;
        let new = new.0.get(&setting)?;
        let continues =
            |old, new: &str| matches!(new.strip_prefix(old), Some("" | IN_MICROSECONDS));
        let overlaps = old
            .lines()
            .any(|old| new.lines().any(|new| continues(old, new)));
        (!overlaps).then(|| format!("from {old} to {new}").replace('\n', " or "))
    }
}

/// The state, cases and dead letter topics, in which the group has no offsets.
pub(crate) fn stores(pipeline: &Pipeline) -> [&TopicName; 3] {
    [&pipeline.state, &pipeline.cases, &pipeline.dead_letter].map(|topic| &topic.name)
}

/// One state entry with such a key for each task that writes any.
fn one_per_task(transaction: &Transaction, is_wanted: fn(&[u8]) -> bool) -> Vec<Write> {
    let wanted: BTreeMap<_, _> = transaction
        .writes
        .iter()
        .filter(|write| {
            write.target == Target::State && write.key.as_deref().is_some_and(is_wanted)
        })
        .map(|write| (write.partition, write))
        .collect();
    wanted.into_values().cloned().collect()
}

/// The location of `version = "offset"`. This text is stored, so it must not change.
const OFFSET_VERSION: &str = "header `redrive-origin-offset`";

/// This text is stored, so it must not change.
fn location(source: &Source, unwrap: Option<Unwrap>) -> String {
    match source {
        Source::Header(name) => format!("header `{}`", name.as_str()),
        Source::Value(pointer) => field(pointer, unwrap),
    }
}

/// A JSON pointer and an Avro path to the same field have the same text. An unwrapped field is
/// another one, because a time or a decimal becomes text.
fn field(pointer: &Pointer, unwrap: Option<Unwrap>) -> String {
    let names: Vec<_> = pointer.steps().iter().map(|step| &*step.name).collect();
    let form = unwrap.map_or("", |_| "unwrapped ");
    format!("{form}field `{}`", names.join("/"))
}

/// Has 32 bits, to keep the offset metadata short.
fn hash<'a>(parts: impl IntoIterator<Item = &'a str>) -> u64 {
    fingerprint(Some(Vec::from_iter(parts).join(" ").as_bytes())) >> 32
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixture;
    use redrive_core::record::HeaderName;
    use redrive_core::record::position::{Offset, Partition};
    use redrive_core::state::deferred::body_key;
    use redrive_core::worker::event::TransactionId;

    #[test]
    fn a_change_of_the_kind_of_source_or_of_the_placement_is_found() {
        let settings = |placement: Option<&str>| {
            let placement = placement.map(|placement| (Setting::Placement, placement.to_owned()));
            let group = (Setting::Group, "g".to_owned());
            Settings(placement.into_iter().chain([group]).collect())
        };
        let all = [None, Some("by key"), Some("by source partition")].map(settings);
        for old in &all {
            assert_eq!(Settings::default().sources_change_to(old, false), None);
            for new in &all {
                assert_eq!(old.sources_change_to(new, false).is_some(), old != new);
            }
        }
        assert!(
            Settings::default()
                .sources_change_to(&all[1], true)
                .is_some()
        );
    }

    /// A restore compares the hashes, to refuse new ids for records that may have been handled.
    #[test]
    fn every_kind_of_default_id_has_its_own_hash() {
        let scope = || "t.p".to_owned();
        let ids = [
            DefaultId::Origin,
            DefaultId::Unique { scope: scope() },
            DefaultId::Content {
                scope: scope(),
                ignored: Vec::new(),
            },
        ];
        let hashes = ids.map(|id| {
            let mut pipeline = fixture::pipeline("p");
            pipeline.policy.default_id = id;
            StoredTopology::of(&pipeline).hashes.ids
        });
        assert_eq!(BTreeSet::from(hashes).len(), 3);
    }

    #[test]
    fn a_pipeline_without_state_stores_its_order_key_only_with_deferred_records() {
        let stored = StoredTopology::of(&fixture::pipeline("p"));
        let checkpoint = Bytes::from_static(b"\0\0\0\x01p\0\0\0\x06source");
        for (key, expected) in [
            (checkpoint, vec![Setting::Group, Setting::Stores]),
            (body_key(Offset(0)), vec![Setting::Key]),
        ] {
            let mut transaction = Transaction {
                id: TransactionId(1),
                tasks: Vec::new(),
                writes: vec![Write {
                    target: Target::State,
                    partition: Partition(0),
                    timestamp: None,
                    key: Some(key),
                    value: None,
                    headers: Packed::default(),
                }],
                records: 0,
                probe: None,
            };
            stored.add_entries(&mut transaction);
            let added = transaction.writes[1..]
                .iter()
                .map(|write| write.key.as_deref());
            let expected = expected.into_iter().map(|setting| Some(setting.key()));
            assert_eq!(Vec::from_iter(added), Vec::from_iter(expected));
        }
    }

    /// Other hashes for the same topology would stop every task after an upgrade.
    #[test]
    fn the_stored_forms_do_not_change() {
        let scope = "t.p".to_owned();
        let mut pipeline = fixture::pipeline("p");
        let id = DefaultId::Unique { scope };
        pipeline.policy.default_id = id;
        let stored = StoredTopology::of(&pipeline);
        let metadata = stored.add_hashes("");
        assert_eq!(metadata, "1 topology=b68ff8e9.f559f8cb.84926548.0");
        let released = Hashes::read("1 topology=b68ff8e9.f559f8cb.84926548").unwrap();
        assert!(!released.differ_from(stored.hashes) && released.has_offset_guard.is_none());
        assert_eq!(Hashes::read(&metadata), Some(stored.hashes));
        let mut settings = Settings::default();
        assert_eq!(Setting::Group.key(), b"\0\0\0\x01t\0\0\0\x05group");
        settings.set(Setting::Group, Some(b"\x01`t.p`"));
        settings.set(Setting::Key, Some(b"\x01the record key"));
        assert_eq!(Setting::Stores.key(), b"\0\0\0\x01t\0\0\0\x06stores");
        settings.set(Setting::Stores, Some(b"\x01t.p.cases\nt.p.dlq"));
        assert_eq!(settings, stored.settings);
        let header = Source::Header(HeaderName::from_static("rev"));
        assert_eq!(location(&header, None), "header `rev`");
        for pointer in ["/a/b".parse(), Pointer::dotted("a.b")] {
            assert_eq!(field(&pointer.unwrap(), None), "field `a/b`");
        }
    }
}
