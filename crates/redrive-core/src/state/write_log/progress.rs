//! Compares the write logs of a pipeline with the records of a mirror.

use std::collections::BTreeMap;
use std::ops::Range;

use super::{Cut, Destination, Digest, UNNAMED_LAG, WriteLog};
use crate::record::Record;
use crate::record::position::Partition;
use crate::state::failover::CLOCK_SKEW;
use crate::time::Timestamp;

/// The times before which a mirror has all writes to a partition.
#[derive(Debug)]
pub struct MirrorProgress {
    logs: BTreeMap<Partition, WriteLog>,
    /// By the timestamps of its records.
    passed: BTreeMap<Destination, Timestamp>,
    /// By the writes that the log of a task names.
    named: BTreeMap<(Partition, Destination), Timestamp>,
    /// No earlier commit of a task has finished a record that the source still has.
    starts: BTreeMap<Partition, Timestamp>,
}

impl MirrorProgress {
    pub const fn new(logs: BTreeMap<Partition, WriteLog>) -> Self {
        Self {
            logs,
            passed: BTreeMap::new(),
            named: BTreeMap::new(),
            starts: BTreeMap::new(),
        }
    }

    pub fn add_first_source_record(&mut self, task: Partition, record: &Record) {
        self.starts.insert(task, record.timestamp.minus(CLOCK_SKEW));
    }

    /// Takes a record of an output or of one of redrive's topics.
    pub fn add(&mut self, to: Destination, record: &Record) {
        for (task, log) in &self.logs {
            if let Some(reached) =
                log.reached_with(to, record.timestamp, || Digest::of_record(record))
            {
                let known = self.named.entry((*task, to)).or_insert(reached);
                *known = reached.max(*known);
            }
        }
    }

    /// The mirror is known to have all writes to a partition before this time.
    pub fn set_passed(&mut self, to: Destination, time: Timestamp) {
        self.passed.insert(to, time);
    }

    /// `own` are the task's partitions of redrive's topics, and `outputs` all partitions of the output
    /// topics.
    pub fn cut(
        &self,
        task: Partition,
        own: &[Destination],
        outputs: &[Destination],
    ) -> Option<Cut> {
        let log = self.logs.get(&task)?;
        let assumed = log.at().minus(UNNAMED_LAG);
        log.cut((own, outputs), |to| {
            let lags = self.logs.iter().any(|(task, log)| {
                let missing = log.missing_from(to, self.reached(*task, to));
                missing.is_some_and(|from| from < assumed)
            });
            self.reached(task, to).max((!lags).then_some(assumed))
        })
    }

    /// For each task whose last write to a partition the mirror lacks: the times from its first write
    /// that may be missing to that one, and the time of its last commit.
    pub fn gaps(&self, to: Destination) -> impl Iterator<Item = (Range<Timestamp>, Timestamp)> {
        self.logs.iter().filter_map(move |(task, log)| {
            let from = log.missing_from(to, self.reached(*task, to))?;
            Some((from..log.last_write(to)?, log.at()))
        })
    }

    fn reached(&self, task: Partition, to: Destination) -> Option<Timestamp> {
        let times = [
            self.passed.get(&to),
            self.named.get(&(task, to)),
            self.starts.get(&task),
        ];
        times.into_iter().flatten().max().copied()
    }
}
