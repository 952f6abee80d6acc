//! The word `writes=<head>;<steps>;<partitions>`. Commas separate items, and dots their hexadecimal
//! numbers. The first number is the time of the last commit, and other times are ages at that time.

use std::fmt::Write;
use std::time::Duration;

use super::{Destination, Digest, MOST_BYTES, Step, WriteLog, Writes};
use crate::record::position::Partition;
use crate::state::field;
use crate::time::Timestamp;

const FIELD: &str = "writes=";
/// Version 0.4.0 also sets the flag 2.
const IS_PARTIAL: u64 = 1;

impl WriteLog {
    /// The word for the offset metadata. `None` if it is too long, or the log has no commit.
    pub fn to_word(&self) -> Option<String> {
        let at = self.at.as_millis();
        let age = |time: Timestamp| at.abs_diff(time.as_millis());
        let flags = u64::from(self.is_partial) * IS_PARTIAL;
        let mut head = vec![at.unsigned_abs(), flags, age(self.began?)];
        head.extend(
            self.unlisted
                .iter()
                .flat_map(|span| [age(span.0), age(span.1)]),
        );
        let steps = self
            .steps
            .iter()
            .map(|step| vec![age(step.until), age(step.oldest_due)]);
        let partitions = self.partitions.iter().map(|(to, writes)| {
            let mut numbers = vec![to.0, to.1.0.unsigned_abs().into(), age(writes.resumed)];
            let named = [Some(writes.last), writes.before_pause]
                .into_iter()
                .flatten();
            numbers.extend(named.flat_map(|(at, digest)| [age(at), digest.0]));
            numbers
        });
        let mut word = FIELD.to_owned();
        write_items(&mut word, [head])?;
        word.push(';');
        write_items(&mut word, steps)?;
        word.push(';');
        write_items(&mut word, partitions)?;
        (word.len() < MOST_BYTES).then_some(word)
    }

    /// The metadata without its log and the words after it.
    pub fn removed_from(metadata: &str) -> &str {
        let rest = metadata.split_once(FIELD).map(|(rest, _)| rest.trim_end());
        rest.unwrap_or(metadata)
    }

    /// Returns `None` if the metadata has no log that this version can read.
    pub fn read(metadata: &str) -> Option<Self> {
        let word = field(metadata, FIELD)?;
        let sections: Vec<_> = word.split(';').map(read_items).collect::<Option<_>>()?;
        let [head, steps, partitions] = sections.as_slice() else {
            return None;
        };
        let (&[at, flags, began], unlisted) = head.first()?.split_first_chunk::<3>()?;
        let at = Timestamp::from_millis(at.try_into().ok()?);
        let time = |age| at.minus(Duration::from_millis(age));
        let optional_pair = |numbers: &[u64]| match *numbers {
            [] => Some(None),
            [first, second] => Some(Some((time(first), second))),
            _ => None,
        };
        let step = |numbers: &Vec<u64>| {
            let (until, age) = optional_pair(numbers)??;
            let oldest_due = time(age);
            Some(Step { until, oldest_due })
        };
        let partition = |numbers: &Vec<u64>| {
            let (&[topic, partition, resumed, last, digest], rest) =
                numbers.split_first_chunk::<5>()?;
            let writes = Writes {
                last: (time(last), Digest(digest)),
                resumed: time(resumed),
                before_pause: optional_pair(rest)?.map(|(at, digest)| (at, Digest(digest))),
            };
            let partition = Partition(partition.try_into().ok()?);
            Some((Destination(topic, partition), writes))
        };
        Some(Self {
            at,
            began: Some(time(began)),
            is_partial: flags & IS_PARTIAL != 0,
            unlisted: optional_pair(unlisted)?.map(|(first, last)| (first, time(last))),
            steps: steps.iter().map(step).collect::<Option<_>>()?,
            partitions: partitions.iter().map(partition).collect::<Option<_>>()?,
        })
    }
}

fn write_items(word: &mut String, items: impl IntoIterator<Item = Vec<u64>>) -> Option<()> {
    let mut separator = "";
    for item in items {
        for number in item {
            write!(word, "{separator}{number:x}").ok()?;
            separator = ".";
        }
        separator = ",";
    }
    Some(())
}

fn read_items(section: &str) -> Option<Vec<Vec<u64>>> {
    let number = |digits| u64::from_str_radix(digits, 16).ok();
    let items = section.split_terminator(',');
    items
        .map(|item| item.split('.').map(number).collect())
        .collect()
}
