//! Puts the dead letters of each key into the order in which they must be handled.
//!
//! The dead letter topic has them in the order of their last failures. A record that was retried, or
//! whose replay has failed, is behind the later records of its key.

use std::collections::{BTreeMap, VecDeque};

use crate::dlq::dead_letter::DeadLetter;
use redrive_core::config::policy::{OrderKey, Policy};
use redrive_core::record::headers::name;
use redrive_core::time::Timestamp;

/// Sorts each key by source offset, and then by version if the pipeline has a guard. The dead letters
/// of a key only exchange their places. Unless the order key is the record key, all count as one key.
pub(super) fn sort(letters: &mut VecDeque<DeadLetter>, policy: &Policy) {
    let groups = by_source_offset(letters, policy);
    reorder(letters, groups);
    if policy.order.is_guarded() {
        let groups = by_version(letters, policy);
        reorder(letters, groups);
    }
}

/// Groups of dead letters, each as its rank in the group and its index, in the order of the indexes.
type Groups = Vec<Vec<(i64, usize)>>;

fn by_source_offset(letters: &VecDeque<DeadLetter>, policy: &Policy) -> Groups {
    let mut groups = Groups::new();
    // Each key's group, and the dead letter with the highest offset in it.
    let mut keys = BTreeMap::<_, (Vec<_>, &DeadLetter)>::new();
    for (index, letter) in letters.iter().enumerate() {
        // With `sources`, a recreated topic reuses origins.
        let position = letter.position();
        let key = record_key(letter, policy);
        if key.is_none() && policy.order.key == OrderKey::Record {
            continue;
        }
        let (group, highest) = keys
            .entry((
                &letter.id.origin.topic,
                position.topic,
                position.partition,
                key,
            ))
            .or_insert((Vec::new(), letter));
        if position.offset > highest.position().offset {
            *highest = letter;
        } else if is_written_after(letter, highest) {
            // The offsets have started again: the source was recreated, or is a mirror.
            groups.push(std::mem::take(group));
            *highest = letter;
        }
        group.push((position.offset.0, index));
    }
    groups.extend(keys.into_values().map(|(group, _)| group));
    groups
}

/// The clocks of both the producer and the worker must agree, because either can be wrong.
fn is_written_after(letter: &DeadLetter, other: &DeadLetter) -> bool {
    let failed_at = other
        .parsed(&name::FIRST_FAILED_AT)
        .map_or(other.record.timestamp, Timestamp::from_millis);
    letter.case.born > failed_at.max(other.case.born)
}

fn by_version(letters: &VecDeque<DeadLetter>, policy: &Policy) -> Groups {
    let mut keys = BTreeMap::<_, Vec<_>>::new();
    for (index, letter) in letters.iter().enumerate() {
        let topic = policy.sources.as_ref().map(|_| &letter.id.origin.topic);
        let key = record_key(letter, policy).map(|key| (topic, key));
        let version = letter.parsed(&name::VERSION);
        keys.entry(key)
            .or_default()
            .extend(version.map(|version| (version, index)));
    }
    keys.into_values().collect()
}

fn record_key<'a>(letter: &'a DeadLetter, policy: &Policy) -> Option<&'a [u8]> {
    if policy.order.key == OrderKey::Record {
        OrderKey::Record.select(letter.record.key.as_deref(), None)
    } else {
        None
    }
}

fn reorder(letters: &mut VecDeque<DeadLetter>, groups: Groups) {
    let mut moves = BTreeMap::new();
    for group in groups {
        let mut sorted = group.clone();
        sorted.sort_unstable();
        moves.extend(sorted.iter().zip(group).map(|(from, to)| (from.1, to.1)));
    }
    let moved = letters
        .drain(..)
        .enumerate()
        .map(|(index, letter)| (moves.get(&index).copied().unwrap_or(index), letter));
    let moved: BTreeMap<_, _> = moved.collect();
    letters.extend(moved.into_values());
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;

    use super::*;
    use crate::dlq::dead_letter::origin_headers;
    use crate::record::{header, record};
    use redrive_core::record::position::{Origin, Partition, TopicName};
    use redrive_kafka::fixture;

    /// Sorts dead letters, each given as its key, its origin, and the times of its source record and
    /// of its failure. Returns their origins.
    fn sorted(letters: &[(&'static str, &str, i64, i64)]) -> Vec<String> {
        let letter = |(key, origin, born, failed): &(&'static str, &str, i64, i64)| {
            let origin = Origin::read(origin).unwrap();
            let mut headers = origin_headers(&origin, Timestamp::from_millis(*born)).to_vec();
            headers.push(header(name::FIRST_FAILED_AT, failed));
            let key = Some(Bytes::from(*key));
            let record = record(Timestamp::from_millis(1_000), key, None, headers);
            DeadLetter::new(&TopicName::new("dlq"), Partition(0), record)
        };
        let mut letters = letters.iter().map(letter).collect();
        sort(&mut letters, &fixture::pipeline("p").policy);
        letters
            .iter()
            .map(|letter| letter.id.origin.to_string())
            .collect()
    }

    #[test]
    fn without_a_guard_each_key_is_in_source_order_and_keeps_its_places() {
        let letters = [
            ("a", "s/0/3", 3, 10),
            ("b", "s/0/4", 4, 10),
            ("", "s/0/6", 6, 10),
            ("", "s/0/5", 5, 10),
            ("a", "s/0/1", 1, 20),
            ("b", "s/0/2", 2, 20),
        ];
        let expected = ["s/0/1", "s/0/2", "s/0/6", "s/0/5", "s/0/3", "s/0/4"];
        assert_eq!(sorted(&letters), expected);
    }

    #[test]
    fn with_sources_a_key_is_in_the_order_of_the_input_topic() {
        let letter = |(origin, position)| {
            let born = Timestamp::from_millis(1);
            let headers = origin_headers(&Origin::read(origin).unwrap(), born).to_vec();
            let record = record(
                Timestamp::from_millis(1_000),
                Some("a".into()),
                None,
                headers,
            );
            let mut letter = DeadLetter::new(&TopicName::new("dlq"), Partition(0), record);
            letter.set_position(&Origin::read(position).unwrap());
            letter
        };
        let mut letters = [("s/0/9", "input/0/1"), ("s/0/0", "input/0/2")]
            .map(letter)
            .into();
        sort(&mut letters, &fixture::pipeline("p").policy);
        assert_eq!(letters[0].id.origin.to_string(), "s/0/9");
    }

    #[test]
    fn the_clock_of_a_producer_does_not_change_the_source_order() {
        for [pay, create] in [[501, 500], [1, 2]] {
            let letters = [("a", "s/0/2", pay, 10), ("a", "s/0/1", create, 20)];
            assert_eq!(sorted(&letters), ["s/0/1", "s/0/2"]);
        }
    }

    #[test]
    fn offsets_of_another_partition_or_of_a_recreated_topic_are_not_compared() {
        let letters = [
            ("a", "s/0/9", 1, 10),
            ("a", "s/1/0", 2, 10),
            ("a", "s/0/2", 51, 60),
            ("a", "s/0/1", 50, 70),
        ];
        assert_eq!(sorted(&letters), ["s/0/9", "s/1/0", "s/0/1", "s/0/2"]);
    }
}
