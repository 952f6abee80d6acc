//! Compares what a pipeline at rest reports with the checker's own counts.

use std::collections::BTreeMap;
use std::time::Duration;

use redrive_core::record::position::{Lane, Partition};

use super::cluster::{Topic, TopicPartition};
use super::coverage::Situation;
use super::exemption::Exemption;
use super::model::{Finding, found};
use super::world::World;
use super::{lineage, stored_offsets};

impl World {
    /// Whether no record is on its way between two places.
    pub(crate) fn is_at_rest(&self) -> bool {
        let is_idle = |slot: &super::slot::Slot| {
            let machine = slot.machine.as_ref();
            machine.is_some_and(|machine| machine.memory_use().admitted == 0)
                && slot.doubtful.is_none()
                && slot.readers.values().all(|reader| !reader.answering)
        };
        self.is_stable() && !self.cluster.transactions.any_open() && self.slots.iter().all(is_idle)
    }

    pub(crate) fn check_reports(&mut self) {
        let mut partitions = 0..self.plan.partitions;
        let checked = partitions.try_for_each(|partition| self.check_task_reports(partition));
        self.judge(checked);
    }

    fn check_task_reports(&mut self, partition: i32) -> Result<(), Finding> {
        let counts = self.checker.count(&self.cluster, partition);
        let source = self
            .cluster
            .committed(TopicPartition::lane(Lane::Source, partition));
        let metadata = source.map_or("", |committed| committed.metadata.as_str());
        let lost = self.mark(partition).and_then(|mark| mark.lost);
        let lost = lost.map_or(0, |lost| lost.records as usize);
        // A new owner first has to read the log start offset.
        let restores = self.checker.restored.iter();
        let restored = restores
            .filter(|((_, of, _), _)| *of == partition)
            .map(|(_, at)| *at)
            .max();
        let is_noticed = self.deleted_at.is_none_or(|at| {
            self.now > at + Duration::from_secs(30)
                && self.now > restored.unwrap_or_default() + Duration::from_secs(5)
        });
        if counts
            .lost
            .as_ref()
            .is_some_and(|expected| !expected.contains(&lost))
            && !Exemption::LossNotNoticedYet.covers(!is_noticed)
        {
            return found("lost count", format!("`{metadata}` for {counts:?}"));
        }
        let (deferred, stored_due) = stored_offsets::deferred_in(metadata);
        if !counts.deferred.contains(&deferred) {
            return found("deferred count", format!("`{metadata}` for {counts:?}"));
        }
        let oldest = self.oldest_stored(partition);
        if stored_due != oldest {
            return found("deferred age", format!("`{metadata}` for {oldest:?}"));
        }
        if deferred > 0 {
            self.reached.insert(Situation::Swarm("deferred at rest"));
        }

        let owner = self.cluster.group.owner(partition).expect("it is stable");
        let worker = &mut self.slots[owner.slot];
        let now = worker.clocks(self.now);
        let machine = worker.machine.as_mut().expect("it is stable");
        let Some(status) = machine.task_status(Partition(partition), now) else {
            Exemption::StatusUnavailable.count();
            return Ok(());
        };
        if status.keys.map_or(0, |keys| keys.held) != counts.held {
            return found("held count", format!("{status:?} for {counts:?}"));
        }
        // The lag counts the due and the waiting records of a lane from its head on.
        for (lane, first) in &counts.first_waiting {
            let head = status.heads.iter().find(|(of, _)| of == lane);
            if head.is_some_and(|(_, head)| head.offset.0 > *first) {
                return found("waiting count", format!("{status:?} for {counts:?}"));
            }
        }
        Ok(())
    }

    /// When the oldest record that a task stores for its tenant became due, by the entries' headers.
    fn oldest_stored(&self, partition: i32) -> Option<i64> {
        const SOURCE_POSITIONS: std::ops::Range<i64> = 0..1 << 47;
        let topic = Topic::State;
        let log = self.cluster.log(TopicPartition { topic, partition });
        let entries = log.data(0, log.end()).map(|(_, stored)| stored);
        let last: BTreeMap<_, _> = entries
            .filter(|stored| self.cluster.counts(stored.by))
            .filter_map(|stored| {
                let position = stored_offsets::body_position(stored.record.key.as_deref()?)?;
                Some((position, &stored.record))
            })
            .collect();
        let bodies = last
            .into_iter()
            .filter(|(_, record)| record.value.is_some());
        let due = bodies.map(|(position, body)| {
            let header = if SOURCE_POSITIONS.contains(&position) {
                "redrive-origin-timestamp"
            } else {
                "redrive-due"
            };
            lineage::number(&body.headers, header).expect("a time")
        });
        due.filter(|due| *due > 0).min()
    }
}
