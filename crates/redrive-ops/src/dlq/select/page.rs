//! Finds the newest matching dead letters by reading the topic backwards, in growing windows.
//!
//! The first step of a case has the timestamp of its dead letter, and all other steps follow it. So
//! the cases of dead letters written after some time are also found after that time, and the cost
//! of a page depends only on how far back its dead letters are.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::fmt;
use std::ops::ControlFlow;

use super::{CaseChanges, Lookups, SeenCases, keep_oldest, length};
use crate::dlq::dead_letter::DeadLetter;
use crate::dlq::filter::Filter;
use crate::dlq::record_reader::RecordReader;
use crate::dlq::select::CaseReader;
use crate::error::DlqError;
use crate::ranges::split_tail;
use redrive_core::record::position::{Offset, OffsetRange, Partition};
use redrive_core::time::Timestamp;

/// The maximum number of offsets in each of the first windows, and of those read only to be counted.
const LOOK_BACK: u64 = 10_000;

/// The maximum number of dead letters that wait in memory for their cases to be read.
const MOST_WAITING: usize = 10_000;

/// The newest dead letters that match a filter.
#[derive(Debug, Default)]
pub struct Page {
    /// Newest first.
    pub letters: Vec<DeadLetter>,
    /// The number of older matches found.
    pub more: u64,
    /// The number of older offsets not read. Each may be another match.
    pub unread: u64,
}

/// The place of a dead letter in a list that is sorted by time. Text form: `time_offset_partition`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Cursor(Timestamp, Offset, Partition);

/// The search for one page.
struct Search<'a> {
    reader: CaseReader<'a>,
    filter: &'a Filter,
    rows: usize,
    after: Option<Cursor>,
    page: Page,
    seen: SeenCases,
    /// How many dead letters of this window may turn out to have a copy on an earlier page.
    uncertain: usize,
    /// By task, the oldest timestamp that was read. No unread dead letter was written later.
    reached: BTreeMap<Partition, Timestamp>,
    changed: CaseChanges,
    /// The unread ranges of the cases topic.
    cases_left: Vec<OffsetRange>,
    /// By task, the time since which all steps were read.
    cases_since: BTreeMap<Partition, Timestamp>,
    lookups: Lookups<'a>,
}

impl CaseReader<'_> {
    /// The newest `rows` dead letters that match, of those that are listed `after` a cursor.
    pub fn newest(
        &self,
        filter: &Filter,
        rows: usize,
        after: Option<Cursor>,
    ) -> Result<Page, DlqError> {
        let mut left = self.candidate_ranges(filter)?;
        let mut search = Search {
            reader: *self,
            filter,
            rows,
            after,
            page: Page::default(),
            seen: SeenCases::default(),
            uncertain: 0,
            reached: BTreeMap::new(),
            changed: CaseChanges::default(),
            cases_left: self.case_ranges()?,
            cases_since: BTreeMap::new(),
            lookups: self.lookups(&left, filter),
        };
        let mut windows = Windows::new(rows);
        loop {
            search.page.unread = left.iter().map(length).sum();
            let window = windows.take(
                left.iter_mut()
                    .filter(|range| search.needs(range))
                    .collect(),
            );
            if window.is_empty() {
                if search.lookups.marker.is_none() {
                    self.mark_overtaken(&mut search.page.letters);
                }
                return Ok(search.page);
            }
            search.read(window)?;
        }
    }
}

impl Search<'_> {
    /// Whether an unread range can still change the page.
    fn needs(&self, range: &OffsetRange) -> bool {
        let Page {
            letters, unread, ..
        } = &self.page;
        let last = if letters.len() >= self.rows && *unread > LOOK_BACK {
            letters.last()
        } else {
            None
        };
        length(range) > 0
            && last
                .zip(self.reached.get(&range.partition))
                .is_none_or(|(last, reached)| *reached >= last.record.timestamp)
    }

    /// Adds the matching dead letters of a window to the page.
    fn read(&mut self, mut window: Vec<OffsetRange>) -> Result<(), DlqError> {
        while !window.is_empty() {
            let waiting = self.read_letters(&mut window)?;
            self.read_cases(&waiting)?;
            waiting.into_iter().for_each(|letter| self.add(letter));
        }
        self.uncertain = 0;
        self.page.trim(self.rows);
        Ok(())
    }

    /// Adds the dead letters whose cases are known, and returns the others. Stops when those are too
    /// many, and leaves the unread rest in `window`.
    fn read_letters(&mut self, window: &mut Vec<OffsetRange>) -> Result<Vec<DeadLetter>, DlqError> {
        let mut waiting = Vec::new();
        let mut next = BTreeMap::new();
        let reader = self.reader;
        reader.letters(window, |letter| {
            next.insert(letter.place.partition, letter.place.offset.next());
            keep_oldest(&mut self.reached, letter.task, letter.stored_at);
            // Copies have the same time, so those at the cursor's time can be on both sides of it.
            if self
                .after
                .is_none_or(|after| letter.record.timestamp <= after.0)
                && RecordReader::new(reader.client).matches_record(self.filter, &letter)
            {
                if self.knows_case(&letter) {
                    self.add(letter);
                } else {
                    waiting.push(letter);
                }
            }
            if waiting.len() < MOST_WAITING {
                ControlFlow::Continue(())
            } else {
                ControlFlow::Break(())
            }
        })?;
        if waiting.len() < MOST_WAITING {
            window.clear();
        }
        for range in window {
            range.from = next.get(&range.partition).copied().unwrap_or(range.from);
        }
        Ok(waiting)
    }

    /// The cases topic is read from its end, so a case with any known step has its latest one. Only
    /// an unfinished case also needs its first step, which shows that its history is not lost.
    fn knows_case(&self, letter: &DeadLetter) -> bool {
        let is_read = |task| {
            let since = self.cases_since.get(&task);
            since.is_some_and(|since| *since <= letter.record.timestamp)
        };
        if let Some(task) = self.changed.task_of(letter) {
            return is_read(letter.place.partition) && is_read(task);
        }
        is_read(letter.place.partition)
            || self
                .changed
                .case(letter)
                .is_some_and(|case| case.state.is_finished())
    }

    /// Reads the cases topic back to the first steps of these dead letters.
    fn read_cases(&mut self, letters: &[DeadLetter]) -> Result<(), DlqError> {
        let mut since = BTreeMap::new();
        for letter in letters {
            keep_oldest(&mut since, letter.place.partition, letter.record.timestamp);
        }
        self.read_cases_since(since)?;
        let mut since = BTreeMap::new();
        for letter in letters {
            if let Some(task) = self.changed.task_of(letter) {
                keep_oldest(&mut since, task, letter.record.timestamp);
            }
        }
        self.read_cases_since(since)
    }

    fn read_cases_since(&mut self, since: BTreeMap<Partition, Timestamp>) -> Result<(), DlqError> {
        if since.is_empty() {
            return Ok(());
        }
        let left = self.cases_left.iter_mut();
        let left: Vec<_> = left
            .filter(|range| since.contains_key(&range.partition))
            .collect();
        let wanted = left.iter().map(|range| OffsetRange::clone(range)).collect();
        let wanted = self.reader.client.logs.since(wanted, |task| {
            since
                .get(&task)
                .copied()
                .unwrap_or(Timestamp::from_millis(0))
        })?;
        let logs = &self.reader.client.logs;
        logs.read_all(&wanted, |task, record| self.changed.take(task, &record))?;
        for (left, read) in left.into_iter().zip(wanted) {
            left.to = left.to.min(read.from);
        }
        for (task, time) in since {
            keep_oldest(&mut self.cases_since, task, time);
        }
        Ok(())
    }

    /// Adds a dead letter to the page if its case matches. Of several copies only the last counts,
    /// so that all pages agree on the place of a case.
    fn add(&mut self, letter: DeadLetter) {
        let Some(letter) =
            self.reader
                .with_matching_case(&self.changed, letter, self.filter, &mut self.lookups)
        else {
            return;
        };
        let place = Cursor::of(&letter);
        let after = self.after;
        let is_listed = |place: Cursor| after.is_none_or(|after| place < after);
        if let Some(offset) = self.seen.insert(self.reader.source, &letter) {
            let copy = Cursor(place.0, offset, place.2);
            if copy > place {
                return;
            }
            if is_listed(copy) {
                self.page.remove(copy);
            }
        }
        if is_listed(place) {
            self.uncertain += usize::from(after.is_some_and(|after| after.0 == place.0));
            self.page.letters.push(letter);
        }
        let kept = self.rows.saturating_add(self.uncertain);
        if self.page.letters.len() / 2 > kept {
            self.page.trim(kept);
        }
    }
}

/// Chooses the size of each window.
///
/// The consumer fetches and decompresses records beyond the end of every window, often more than
/// 10,000. The windows therefore keep growing, so that a long search needs few of them.
struct Windows {
    /// The limit for one partition in the next window.
    step: u64,
    /// The number of offsets in all earlier windows.
    taken: u64,
}

impl Windows {
    fn new(rows: usize) -> Self {
        let step = u64::try_from(rows)
            .unwrap_or(LOOK_BACK)
            .clamp(64, LOOK_BACK);
        Self { step, taken: 0 }
    }

    /// Takes the next window off the ends of these ranges.
    fn take(&mut self, ranges: Vec<&mut OffsetRange>) -> Vec<OffsetRange> {
        let total = self.taken.saturating_mul(2).max(LOOK_BACK);
        let share = total / u64::try_from(ranges.len().max(1)).unwrap_or(total);
        let most = self.step.min(share).max(16);
        let window: Vec<_> = ranges
            .into_iter()
            .map(|range| split_tail(range, most))
            .collect();
        self.step = self.step.saturating_mul(8);
        self.taken += window.iter().map(length).sum::<u64>();
        window
    }
}

impl Page {
    /// Where the next page starts, if there may be one.
    pub(crate) fn next(&self) -> Option<Cursor> {
        if self.more > 0 || self.unread > 0 {
            self.letters.last().map(Cursor::of)
        } else {
            None
        }
    }

    /// Takes back a dead letter that was added, whether it is listed or only counted.
    fn remove(&mut self, place: Cursor) {
        match self
            .letters
            .iter()
            .rposition(|letter| Cursor::of(letter) == place)
        {
            Some(index) => drop(self.letters.swap_remove(index)),
            None => self.more = self.more.saturating_sub(1),
        }
    }

    /// Sorts the dead letters, keeps the newest `rows` and counts the others.
    fn trim(&mut self, rows: usize) {
        self.letters
            .sort_by_key(|letter| Reverse(Cursor::of(letter)));
        self.more += u64::try_from(self.letters.len().saturating_sub(rows)).unwrap_or(0);
        self.letters.truncate(rows);
    }
}

impl Cursor {
    pub(crate) fn parse(text: &str) -> Option<Self> {
        let (time, place) = text.split_once('_')?;
        let (offset, partition) = place.split_once('_')?;
        let time = Timestamp::from_millis(time.parse().ok()?);
        Some(Self(
            time,
            Offset(offset.parse().ok()?),
            Partition(partition.parse().ok()?),
        ))
    }

    const fn of(letter: &DeadLetter) -> Self {
        Self(
            letter.record.timestamp,
            letter.place.offset,
            letter.place.partition,
        )
    }
}

impl fmt::Display for Cursor {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}_{}_{}", self.0.as_millis(), self.1, self.2)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use redrive_core::record::position::TopicName;

    #[test]
    fn a_search_starts_with_a_small_window_and_covers_a_million_offsets_with_few() {
        let mut left = OffsetRange {
            topic: TopicName::new("dlq"),
            partition: Partition(0),
            from: Offset(0),
            to: Offset(1_000_000),
        };
        let mut windows = Windows::new(50);
        let sizes = [(); 8].map(|()| length(&windows.take(vec![&mut left])[0]));
        assert_eq!((sizes[0], sizes.iter().sum()), (64, 1_000_000));
    }
}
