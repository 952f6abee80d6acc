//! The source topics of which a task has deferred so many copies that the copier must wait.
//!
//! A deferred copy has a committed offset, so the copier cannot tell it from a finished one.

use std::collections::BTreeSet;
use std::fmt;

use crate::config::tenant::Tenant;
use crate::state::field;
use crate::state::guard::fingerprint;

const FIELD: &str = "backlog=";

/// They take at most 440 bytes of the room for finished offsets.
const MAX_TOPICS: usize = 48;

/// The word `backlog=<hashes>` of the source's offset metadata.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct BackloggedTopics(BTreeSet<u64>);

impl BackloggedTopics {
    /// Takes the topics with the largest counts, if they are too many.
    pub fn new(mut counts: Vec<(u64, &Tenant)>) -> Self {
        counts.sort_unstable();
        let largest = counts.into_iter().rev().take(MAX_TOPICS);
        Self(largest.map(|(_, topic)| hash(topic)).collect())
    }

    pub fn read(metadata: &str) -> Self {
        let hashes = field(metadata, FIELD).unwrap_or_default().split(',');
        Self(
            hashes
                .filter_map(|hash| u64::from_str_radix(hash, 16).ok())
                .collect(),
        )
    }

    pub fn union<'a>(tasks: impl Iterator<Item = &'a Self>) -> Self {
        Self(tasks.flat_map(|task| &task.0).copied().collect())
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub fn contains(&self, topic: &str) -> bool {
        !self.0.is_empty() && self.0.contains(&hash(&Tenant::from(topic)))
    }
}

/// Writes the word after a space, or nothing if there is no such topic.
impl fmt::Display for BackloggedTopics {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut hashes = self.0.iter();
        if let Some(first) = hashes.next() {
            write!(f, " {FIELD}{first:x}")?;
        }
        hashes.try_for_each(|hash| write!(f, ",{hash:x}"))
    }
}

/// Has 32 bits. It is stored, so it must never change.
fn hash(topic: &Tenant) -> u64 {
    fingerprint(Some(topic.as_str().as_bytes())) >> 32
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_largest_backlogs_are_read_back_whatever_the_length_of_their_names() {
        let names = Vec::from_iter((0..100).map(|number| format!("{number:x>249}")));
        let topics = Vec::from_iter(names.iter().map(|name| Tenant::from(name.as_str())));
        let word = BackloggedTopics::new((0..).zip(&topics).collect()).to_string();
        assert!(word.len() <= 440, "{word}");
        let read = BackloggedTopics::read(&format!("2{word} finished=0:"));
        let listed = (0..100).filter(|number| read.contains(&names[*number]));
        assert_eq!(Vec::from_iter(listed), Vec::from_iter(52..100));
    }
}
