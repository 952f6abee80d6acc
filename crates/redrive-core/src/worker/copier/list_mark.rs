//! The stored list of sources, which tells a newly created topic from one that a changed list takes in.
//!
//! Every topic that the list matches gets offsets when it is discovered. So a topic without offsets
//! is new if the stored list matches it.
//!
//! Text form: `list1 all=<hash> wait=<hashes> idle=<hashes> in=<globs> ex=<patterns> names=<hashes>`,
//! with commas between items. `all` identifies the whole list. `wait` has the topics that still have to follow
//! `start`, and `idle` those whose offsets are not committed again, so that they may expire. A long
//! list has only the names of missing topics, and a very long one ends after `idle`. A last word
//! `grown=<hash>:<first count>[:<partitioner>],…` takes the room that is left.

use std::collections::{BTreeMap, BTreeSet};
use std::num::NonZeroU32;

use xxhash_rust::xxh3::xxh3_64;

use super::{CopyMark, Listed};
use crate::config::options::METADATA_BYTES;
use crate::config::sources::{TopicList, TopicPattern};
use crate::record::position::{Partition, TopicId, TopicName};
use crate::state::field;
use crate::state::repartition::Partitioner;

/// The list is the metadata of the copier group's offset for this partition of the input topic,
/// which exists even if no source does. The offset itself means nothing.
pub const LIST_PARTITION: Partition = Partition(0);

/// The longest stored list. Kafka's default limit is 4,096 bytes, and some services allow less.
pub const LIST_BYTES: usize = 1_400;

/// Only the latest idle topics are stored. Deleted topics look the same, and never return.
const MOST_IDLE: usize = 32;

const GROWN: &str = " grown=";

/// How far `start` has been resolved.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StartProgress {
    /// A topic has no offsets yet, and records that are produced to it now may be skipped.
    Pending,
    /// The last copier had another list.
    OtherList,
    Stored,
}

impl StartProgress {
    pub fn of(mark: Option<&str>, list: &TopicList) -> Self {
        let value = |name| field(mark?.strip_prefix("list1 ")?, name);
        match value("all=") {
            None | Some("") => Self::Pending,
            Some(all) if all != digest(list) => Self::OtherList,
            Some(_) if value("wait=") == Some("") => Self::Stored,
            Some(_) => Self::Pending,
        }
    }
}

/// The topics that have had offsets but are not being copied, oldest first. Each is a hash of its
/// name and its id, so that a recreated topic is new.
#[derive(Debug, Default)]
pub(super) struct IdleTopics(Vec<String>);

impl IdleTopics {
    pub(super) fn read(mark: Option<&str>) -> Self {
        let items = mark.and_then(|mark| field(mark, "idle=")).into_iter();
        Self(
            items
                .flat_map(|list| list.split(','))
                .map(Into::into)
                .collect(),
        )
    }

    pub(super) fn contains(&self, topic: &TopicName, id: Option<TopicId>) -> bool {
        topic_key(topic, id).is_some_and(|key| self.0.contains(&key))
    }

    /// Returns whether that is a change.
    pub(super) fn set(&mut self, topic: &TopicName, id: Option<TopicId>, is_idle: bool) -> bool {
        let key = topic_key(topic, id);
        let before = self.0.len();
        if !is_idle {
            self.0.retain(|idle| Some(idle) != key.as_ref());
        } else if !self.contains(topic, id) {
            self.0.extend(key);
        }
        self.0.len() != before
    }

    /// If not all can be stored, moves the listed topics to the end. The others are probably deleted.
    pub(super) fn preferring(&self, listed: &BTreeMap<TopicName, Listed>) -> Self {
        let mut keys = self.0.clone();
        if keys.len() > MOST_IDLE {
            let existing = listed
                .iter()
                .filter_map(|(name, topic)| topic_key(name, topic.id));
            let existing: BTreeSet<_> = existing.collect();
            keys.sort_by_key(|key| existing.contains(key));
        }
        Self(keys)
    }
}

/// A copy of what the marks of grown topics say about placement, oldest first. A tool that sets a
/// topic's offsets erases its marks.
#[derive(Debug, Default)]
pub(super) struct GrownTopics(Vec<GrownTopic>);

#[derive(Debug, PartialEq, Eq)]
struct GrownTopic {
    key: String,
    first_count: NonZeroU32,
    partitioner: Option<Partitioner>,
}

impl GrownTopics {
    pub(super) fn read(mark: Option<&str>) -> Self {
        let items = mark.and_then(|mark| field(mark, "grown=")).into_iter();
        let topics = items.flat_map(|list| list.split(',')).filter_map(|item| {
            let mut parts = item.split(':');
            Some(GrownTopic {
                key: parts.next()?.to_owned(),
                first_count: parts.next()?.parse().ok()?,
                partitioner: parts.next().and_then(Partitioner::named),
            })
        });
        Self(topics.collect())
    }

    /// Gives a new mark the placement that its topic has had.
    pub(super) fn restore(&self, topic: &TopicName, mark: &mut CopyMark) {
        let key = topic_key(topic, mark.topic);
        if let Some(grown) = self.0.iter().find(|grown| Some(&grown.key) == key.as_ref()) {
            mark.first_count = grown.first_count;
            mark.partitioner = grown.partitioner;
        }
    }

    /// Returns whether that is a change.
    pub(super) fn set(&mut self, topic: &TopicName, mark: &CopyMark) -> bool {
        let Some(key) = topic_key(topic, mark.topic) else {
            return false;
        };
        let grown = GrownTopic {
            key,
            first_count: mark.first_count,
            partitioner: mark.partitioner,
        };
        if self.0.contains(&grown) {
            return false;
        }
        self.0.retain(|other| other.key != grown.key);
        self.0.push(grown);
        true
    }

    /// Adds as many of the latest topics to a stored list as fit into `limit`.
    pub(super) fn added_to(&self, list: String, limit: usize) -> String {
        let mut items = Vec::new();
        let mut length = list.len() + GROWN.len();
        for grown in self.0.iter().rev() {
            let by = grown.partitioner.map(|by| format!(":{}", by.name()));
            let item = format!(
                "{}:{}{}",
                grown.key,
                grown.first_count,
                by.unwrap_or_default()
            );
            length += item.len() + 1;
            if length > limit {
                break;
            }
            items.push(item);
        }
        if items.is_empty() {
            list
        } else {
            format!("{list}{GROWN}{}", joined(items.iter().rev()))
        }
    }
}

/// Where a topic without offsets starts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Beginning {
    /// At its first record.
    New,
    /// Where `start` says.
    Start,
    /// Nowhere, since it may have been copied before.
    Unknown,
}

/// A list that matches nothing.
pub(super) fn empty() -> String {
    "list1 all= wait= in= ex= names=".to_owned()
}

/// The stored list once every topic that `exists` has offsets. It is short enough for any broker,
/// and the next copier replaces it with the longest form that fits.
pub fn complete_list_mark(list: &TopicList, exists: impl Fn(&str) -> bool) -> String {
    write(
        list,
        [].iter(),
        &IdleTopics::default(),
        exists,
        METADATA_BYTES,
    )
    .unwrap_or_else(empty)
}

/// Returns `None` if too many topics wait.
pub(super) fn write<'a>(
    list: &TopicList,
    waiting: impl Iterator<Item = &'a TopicName>,
    idle: &IdleTopics,
    exists: impl Fn(&str) -> bool,
    limit: usize,
) -> Option<String> {
    let waiting = joined(waiting.map(|topic| hash(topic.as_str())));
    let mut short = format!("list1 all={} wait={waiting}", digest(list));
    if !idle.0.is_empty() {
        let latest = idle.0.iter().skip(idle.0.len().saturating_sub(MOST_IDLE));
        short = format!("{short} idle={}", joined(latest));
    }
    let globs = joined(
        list.include
            .iter()
            .filter(|pattern| pattern.name().is_none()),
    );
    let patterns = format!("{short} in={globs} ex={}", joined(list.exclude.iter()));
    let all = joined(list.names().map(hash));
    let missing = joined(list.names().filter(|name| !exists(name)).map(hash));
    let forms = [all, missing].map(|names| format!("{patterns} names={names}"));
    forms
        .into_iter()
        .chain([short])
        .find(|text| text.len() <= limit)
}

/// A stored list without its grown topics, in its short form if it exceeds `limit`.
pub(super) fn shortened(mark: &str, limit: usize) -> String {
    let mark = mark.split_once(GROWN).map_or(mark, |(list, _)| list);
    match mark.split_once(" in=") {
        Some((short, _)) if mark.len() > limit => short.to_owned(),
        Some(_) | None => mark.to_owned(),
    }
}

/// Returns whether the stored list has a topic, or `None` if it is `list` itself or too long to tell.
pub fn earlier_list<'a>(
    mark: &'a str,
    list: &TopicList,
) -> Option<impl Fn(&str) -> bool + use<'a>> {
    if StartProgress::of(Some(mark), list) != StartProgress::OtherList {
        return None;
    }
    field(mark, "in=")?;
    let beginning = reader(Some(mark), list, true);
    Some(move |topic: &str| beginning(&TopicName::new(topic)) == Beginning::New)
}

/// Returns the beginning of each topic that `list` matches now.
pub(super) fn reader<'a>(
    mark: Option<&'a str>,
    list: &TopicList,
    was_input_used: bool,
) -> impl Fn(&TopicName) -> Beginning + use<'a> {
    let words = mark.and_then(|mark| mark.strip_prefix("list1 "));
    let value = move |name: &str| field(words?, name);
    let items = move |name: &str| value(name).into_iter().flat_map(|list| list.split(','));
    let stored = TopicList {
        include: items("in=").map(TopicPattern::new).collect(),
        exclude: items("ex=").map(TopicPattern::new).collect(),
    };
    let waiting: BTreeSet<_> = items("wait=").collect();
    let names: BTreeSet<_> = items("names=").collect();
    let is_same = value("all=") == Some(digest(list).as_str());
    let is_known = value("in=").is_some() || words.is_none() && !was_input_used;
    move |topic| {
        let hash = hash(topic.as_str());
        if waiting.contains(hash.as_str()) {
            Beginning::Start
        } else if is_same || names.contains(hash.as_str()) || stored.contains(topic.as_str()) {
            Beginning::New
        } else if is_known {
            Beginning::Start
        } else {
            Beginning::Unknown
        }
    }
}

fn digest(list: &TopicList) -> String {
    let sorted = |patterns: &[TopicPattern]| joined(BTreeSet::from_iter(patterns).into_iter());
    let include = sorted(&list.include);
    let exclude = sorted(&list.exclude);
    hash(&format!("{include} {exclude}"))
}

fn topic_key(topic: &TopicName, id: Option<TopicId>) -> Option<String> {
    Some(hash(&format!("{topic} {}", id?)))
}

fn hash(text: &str) -> String {
    format!("{:010x}", xxh3_64(text.as_bytes()) >> 24)
}

fn joined(items: impl Iterator<Item = impl ToString>) -> String {
    Vec::from_iter(items.map(|item| item.to_string())).join(",")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn list(patterns: &[&str]) -> TopicList {
        TopicList {
            include: patterns.iter().copied().map(TopicPattern::new).collect(),
            exclude: Vec::new(),
        }
    }

    #[test]
    fn another_stored_list_tells_which_topics_it_had() {
        let stored = list(&["a", "b.*"]);
        let mark = complete_list_mark(&stored, |_| true);
        assert!(earlier_list(&mark, &stored).is_none());
        assert!(earlier_list(&shortened(&mark, 0), &list(&["c"])).is_none());
        let was_listed = earlier_list(&mark, &list(&["c"])).unwrap();
        assert_eq!(["a", "b.x", "c"].map(was_listed), [true, true, false]);
    }
}
