//! Collects the results of a replay from the receipts that task owners write.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use crate::client::PipelineClient;
use crate::dlq::replay::promises::Promises;
use crate::dlq::select::CaseReader;
use crate::error::DlqError;
use redrive_core::operator::case::{MOVED_NOTE, Receipt};
use redrive_core::record::Record;
use redrive_core::record::filter::FILTERED_NOTE;
use redrive_core::record::position::{Offset, Partition, TopicName};
use redrive_core::record::replay::{ReplayId, ReplayResult};
use redrive_kafka::client::config::Isolation;
use redrive_kafka::reader::range_reader::RangeReader;

/// The number of results over which the failure rate is computed.
const RECENT: usize = 100;

/// The maximum number of unrecovered records to list.
pub(super) const MAX_LISTED: usize = 10;

/// The receipts read so far.
#[derive(Debug)]
pub(crate) struct ReplayResults {
    id: ReplayId,
    /// The number of finished records, by result.
    pub(crate) counts: BTreeMap<ReplayResult, u64>,
    /// How many of the dropped records were sent to a task that their key had left.
    pub(crate) moved: u64,
    /// The number of records that task owners have read, finished or not.
    pub(super) taken: u64,
    /// Messages for the first records that failed or were dropped.
    pub(crate) troubles: Vec<String>,
    /// Whether `failures_in_100` was ever reached.
    pub(super) has_tripped: bool,
    /// Only the process that sends the records knows them.
    pub(super) promises: Promises,
    failures_in_100: Option<usize>,
    recent: VecDeque<bool>,
    /// The number of partitions that it follows.
    partitions: usize,
    followed: Option<(RangeReader, TopicName)>,
}

impl ReplayResults {
    /// Reads the existing receipts from these [offsets](CaseReader::case_ends) on.
    pub(super) fn read(
        client: &PipelineClient,
        id: &ReplayId,
        from: &[i64],
    ) -> Result<Self, DlqError> {
        let mut ranges = CaseReader::new(client).case_ranges()?;
        ranges
            .iter_mut()
            .zip(from)
            .for_each(|(range, from)| range.from = range.from.max(Offset(*from)));
        let mut results = Self::new(id, None);
        client.logs.read_all(&ranges, |_, record| {
            results.take(&record);
        })?;
        Ok(results)
    }

    /// Starts following receipts from these offsets. [`Self::poll_receipts`] reads them.
    pub(crate) fn follow(
        client: &PipelineClient,
        id: &ReplayId,
        from: &[i64],
        failures_in_100: Option<usize>,
    ) -> Result<Self, DlqError> {
        let logs = client.reader(Isolation::Committed)?;
        let topic = client.pipeline.cases.name.clone();
        logs.follow(
            &topic,
            (0..).map(Partition).zip(from.iter().copied().map(Offset)),
        )?;
        let mut results = Self {
            partitions: from.len(),
            followed: Some((logs, topic)),
            ..Self::new(id, failures_in_100)
        };
        results.follow_new_partitions()?;
        Ok(results)
    }

    /// A held replay moves with its key, and gets its receipt in its new task.
    pub(super) fn follow_new_partitions(&mut self) -> Result<(), DlqError> {
        if let Some((logs, topic)) = &self.followed
            && let Some(count) = logs.partitions(topic)?
            && count > self.partitions
        {
            let added = (0..).take(count).skip(self.partitions);
            logs.follow(topic, added.map(|number| (Partition(number), Offset(0))))?;
            self.partitions = count;
        }
        Ok(())
    }

    /// Reads new receipts, waiting up to `wait`. Returns whether there were any.
    pub(crate) fn poll_receipts(&mut self, wait: Duration) -> Result<bool, DlqError> {
        let before = self.taken + self.ended();
        let followed = self.followed.take();
        let heard = followed
            .iter()
            .try_for_each(|(logs, topic)| logs.hear(topic, wait, |record| self.take(&record)));
        self.followed = followed;
        Ok(heard.map(|()| self.taken + self.ended() > before)?)
    }

    pub(crate) fn ended(&self) -> u64 {
        self.counts.values().sum()
    }

    pub(super) fn count(&self, result: ReplayResult) -> u64 {
        self.counts.get(&result).copied().unwrap_or(0)
    }

    pub(super) fn new(id: &ReplayId, failures_in_100: Option<usize>) -> Self {
        let (counts, troubles, recent) = Default::default();
        Self {
            id: id.clone(),
            counts,
            moved: 0,
            partitions: 0,
            taken: 0,
            troubles,
            has_tripped: false,
            promises: Promises::default(),
            failures_in_100,
            recent,
            followed: None,
        }
    }

    fn take(&mut self, record: &Record) {
        let receipt = record
            .key
            .as_ref()
            .and_then(|key| Receipt::read(&self.id, key, record.value.as_deref()));
        let Some(Receipt {
            subject,
            result,
            is_first,
            words,
            ..
        }) = receipt
        else {
            return;
        };
        self.taken += u64::from(is_first);
        if result == ReplayResult::Waiting {
            return;
        }
        // 0.5.0 reports a filtered record as recovered.
        let result = if words == FILTERED_NOTE {
            ReplayResult::Filtered
        } else {
            result
        };
        self.promises.on_result(&subject, result);
        *self.counts.entry(result).or_default() += 1;
        self.moved += u64::from(result == ReplayResult::Dropped && words == MOVED_NOTE);
        if matches!(
            result,
            ReplayResult::Failed | ReplayResult::Dropped | ReplayResult::Overtaken
        ) && self.troubles.len() < MAX_LISTED
        {
            self.troubles
                .push(format!("{subject} {}: {words}", result.as_str()));
        }
        self.recent.push_front(result == ReplayResult::Failed);
        self.recent.truncate(RECENT);
        self.has_tripped |= self
            .failures_in_100
            .is_some_and(|most| self.recent.iter().filter(|failed| **failed).count() >= most);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::dlq::replay::job::{Job, JobState};
    use crate::record::record;
    use redrive_core::operator::wording::Wording;
    use redrive_core::time::Timestamp;

    #[test]
    fn a_job_fails_if_a_key_has_moved_since_its_plan() {
        let id: ReplayId = "job".parse().unwrap();
        let is_success = |words: &str| {
            let receipt = Receipt {
                replay: id.clone(),
                subject: "a/0/1#1".to_owned(),
                result: ReplayResult::Dropped,
                is_first: true,
                words: words.to_owned(),
            };
            let mut results = ReplayResults::new(&id, None);
            let (key, value) = (Some(receipt.key()), Some(receipt.to_bytes()));
            results.take(&record(Timestamp::from_millis(0), key, value, Vec::new()));
            let mut job = Job {
                state: JobState::Done,
                ..Job::default()
            };
            job.note(&results, &BTreeMap::new(), Wording::Succeeded);
            job.is_success()
        };
        assert!(is_success("it is on its way already"));
        assert!(!is_success(MOVED_NOTE));
    }

    #[test]
    fn a_recovered_record_that_the_filter_has_excluded_was_not_applied() {
        let id: ReplayId = "job".parse().unwrap();
        let mut results = ReplayResults::new(&id, None);
        for words in ["", FILTERED_NOTE, ""] {
            let receipt = Receipt {
                replay: id.clone(),
                subject: "a/0/1#1".to_owned(),
                result: ReplayResult::Recovered,
                is_first: true,
                words: words.to_owned(),
            };
            let at = Timestamp::from_millis(0);
            let value = Some(receipt.to_bytes());
            results.take(&record(at, Some(receipt.key()), value, Vec::new()));
        }
        let mut job = Job::default();
        job.note(&results, &BTreeMap::new(), Wording::Succeeded);
        assert_eq!((job.results["recovered"], job.applied()), (2, 2));
        assert_eq!(job.results["filtered"], 1);
    }
}
