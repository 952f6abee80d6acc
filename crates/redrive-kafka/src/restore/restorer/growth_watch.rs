//! Tells the owner of the first task whether it must lead a growth.
//!
//! The check of the topics supplies the partition counts. Only a pipeline whose source has ever grown needs
//! further requests.

use std::collections::BTreeMap;

use rdkafka::error::{KafkaError, KafkaResult};

use crate::client::raw::DescribedTopic;
use crate::restore::committed;
use crate::restore::restorer::{BackgroundResult, RestoreLoop};
use redrive_core::record::position::{InitialPartitionCount, Lane, Partition};
use redrive_core::state::commit_mark::CommitMark;
use redrive_core::state::repartition::{Growth, Placed};

/// Its owner leads a growth. Requests to pause go to all tasks, so it also stands for the others.
pub const FIRST_TASK: Partition = Partition(0);

#[derive(Clone, Copy, Debug, Default)]
pub(super) struct GrowthWatch {
    /// Present while this worker owns the first task of a pipeline with one `source`.
    first: Option<FirstTask>,
    was_needed: bool,
}

/// What the latest restore of the first task has found. Each round restores it.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct FirstTask {
    initial: u32,
    /// The partition count of the last round.
    placed: Option<u32>,
    /// Whether it has not started, and a round is pending or was interrupted.
    awaits_round: bool,
}

impl FirstTask {
    pub(super) const CLOSED: Self = Self {
        initial: 0,
        placed: None,
        awaits_round: true,
    };

    /// The open transaction of a killed leader can hide the state until the next leader aborts it.
    pub(super) fn restoring(mark: CommitMark) -> Self {
        Self {
            initial: mark.initial_partitions.0,
            placed: None,
            awaits_round: mark.growth != Growth::Settled,
        }
    }

    pub(super) fn restored(initial: InitialPartitionCount, placed: Option<Placed>) -> Self {
        Self {
            initial: initial.0,
            placed: placed.map(|placed| placed.partitions.get()),
            awaits_round: false,
        }
    }

    const fn has_grown(self, partitions: u32) -> bool {
        partitions > self.initial || self.placed.is_some()
    }

    /// `marks` has the tasks with a source offset.
    fn needs_round(self, partitions: u32, marks: &BTreeMap<Partition, Option<CommitMark>>) -> bool {
        let committed = marks.keys().map(|task| task.0.unsigned_abs() + 1);
        let started = committed.chain(self.placed).fold(self.initial, u32::max);
        let mut marks = marks.values().flatten();
        started < partitions || marks.any(|mark| mark.growth != Growth::Settled)
    }
}

impl RestoreLoop {
    /// `None` means that the worker has given up the task.
    pub(super) fn note_task(&self, task: Partition, found: Option<FirstTask>) {
        if task == FIRST_TASK && self.pipeline.policy.sources.is_none() {
            self.growth.update(|watch| GrowthWatch {
                first: found,
                ..watch
            });
        }
    }

    /// Returns a report while a growth is needed, and one more when that ends.
    pub(super) fn check_growth(
        &self,
        topics: &BTreeMap<Lane, DescribedTopic>,
    ) -> KafkaResult<Option<BackgroundResult>> {
        let watch = self.growth.get();
        let (Some(first), Some(&DescribedTopic::There { partitions, .. })) =
            (watch.first, topics.get(&Lane::Source))
        else {
            return Ok(None);
        };
        let is_needed = self.needs_growth(first, partitions, topics)?;
        self.growth.set(GrowthWatch {
            was_needed: is_needed,
            ..watch
        });
        Ok((is_needed || watch.was_needed).then_some(BackgroundResult::Growth { is_needed }))
    }

    fn needs_growth(
        &self,
        first: FirstTask,
        partitions: usize,
        lanes: &BTreeMap<Lane, DescribedTopic>,
    ) -> KafkaResult<bool> {
        let pipeline = &self.pipeline;
        let count = u32::try_from(partitions).unwrap_or(u32::MAX);
        let last = Partition(count.saturating_sub(1).cast_signed());
        let is_short = |topic: &DescribedTopic| topic.too_few_for(last).is_some();
        if first.awaits_round || lanes.values().any(is_short) {
            return Ok(true);
        }
        if !first.has_grown(count) {
            return Ok(false);
        }
        let timeout = self.timeout.get();
        let written =
            [&pipeline.dead_letter, &pipeline.state, &pipeline.cases].map(|topic| &topic.name);
        if self.session.topics(&written, timeout)?.iter().any(is_short) {
            return Ok(true);
        }
        if !pipeline.policy.order.keeps_state() {
            return Ok(false);
        }
        // Under load, some task always has pending offsets, for which a `read_committed` client waits.
        let client = self
            .uncommitted()
            .map_err(|error| KafkaError::ClientCreation(error.to_string()))?;
        let marks = committed::marks(&client.0, &pipeline.source, partitions, timeout)?;
        Ok(first.needs_round(count, &marks))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const THREE_TASKS: FirstTask = FirstTask {
        initial: 3,
        placed: None,
        awaits_round: false,
    };
    const GROWN_TO_FIVE: FirstTask = FirstTask {
        placed: Some(5),
        ..THREE_TASKS
    };

    fn marks(endings: &[&str]) -> BTreeMap<Partition, Option<CommitMark>> {
        let mark = |ending| format!("1 seq=1 by=00000000000000ab of=3{ending}");
        let marks = endings.iter().map(|ending| mark(ending).parse().ok());
        (0..).map(Partition).zip(marks).collect()
    }

    #[test]
    fn only_a_pipeline_that_has_grown_is_polled() {
        assert!(!THREE_TASKS.has_grown(3));
        assert!(THREE_TASKS.has_grown(5));
        assert!(GROWN_TO_FIVE.has_grown(5));
    }

    #[test]
    fn new_partitions_need_a_round_until_one_has_placed_them() {
        let old_tasks = marks(&["", "", ""]);
        assert!(THREE_TASKS.needs_round(5, &old_tasks));
        assert!(!GROWN_TO_FIVE.needs_round(5, &old_tasks));
        assert!(GROWN_TO_FIVE.needs_round(6, &old_tasks));
    }

    #[test]
    fn tasks_that_started_without_an_order_need_no_round() {
        assert!(!THREE_TASKS.needs_round(4, &marks(&["", "", "", ""])));
    }

    #[test]
    fn any_task_can_ask_for_a_round() {
        for ending in [" growing", " unplaced"] {
            assert!(GROWN_TO_FIVE.needs_round(5, &marks(&["", "", ending, "", ""])));
        }
    }
}
