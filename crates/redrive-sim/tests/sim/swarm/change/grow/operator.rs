//! An operator who replays dead letters and releases stopped keys while their keys move.

use std::collections::BTreeMap;

use bytes::Bytes;
use redrive_core::operator::case::{
    Case, CaseId, CasePlacement, CasePlacements, Change, State, Step,
};
use redrive_core::operator::control::Command;
use redrive_core::record::Record;
use redrive_core::record::position::Partition;
use redrive_sim::swarm::growth::Operator;

use crate::cluster::log::Stored;
use crate::cluster::{Topic, TopicPartition};
use crate::coverage::Situation;
use crate::lineage;
use crate::replays::{Consent, case_id, is_replayable};
use crate::world::{Faults, World};

impl World {
    /// Replays the first dead letter of some records once, and closes the cases that stop keys.
    pub(super) fn attend_to_dead_letters(&mut self) {
        let is_present = match self.plan.growth().expect("a growth").operator {
            Operator::Prompt => true,
            Operator::Late => self.faults == Faults::Over,
            Operator::Absent => !self.awaits_healthy_keys(),
        };
        if !is_present {
            return;
        }
        let is_strict = self.plan.policy.order.is_strict();
        let letters = self.dead_letters();
        if letters.is_empty() || !is_strict && letters.len() == self.changes.growing.replayed.len()
        {
            return;
        }
        let cases = self.stored_cases();
        for (partition, letter) in letters {
            let id = case_id(&letter);
            let Some(case) = cases.get(&id) else {
                continue;
            };
            if case.state != State::Open || self.faults == Faults::Strike && self.random.chance(80)
            {
                continue;
            }
            let replayed = &mut self.changes.growing.replayed;
            let is_new = replayed.insert((partition, letter.record.offset.0));
            if !is_new && !is_strict {
                continue;
            }
            let task = self.task_of_case(&id, partition);
            if is_new && id.number == 1 && is_replayable(&letter) && self.random.chance(60) {
                self.reached.extend(
                    (task != partition).then_some(Situation::Swarm("replayed in another task")),
                );
                self.send_dead_letter(letter, Consent::None);
            } else if is_strict {
                let command = Command::Case {
                    id,
                    seen: case.version,
                    opened: case.opened,
                    change: Change::Close(State::WontFix, "no".to_owned()),
                };
                if !self.unread_requests(task).contains(&command) {
                    self.ask(task, command);
                }
            }
        }
    }

    /// The task to which a command sends the copy of a dead letter. `None` without a growth.
    pub(crate) fn task_of_replay(&self, copy: &Record) -> Option<i32> {
        self.plan.growth()?;
        let key = self.plan.policy.order.key.placed_by(copy.key.as_deref());
        let homes = self.state_snapshot().homes();
        let home = key.zip(homes).and_then(|(key, homes)| homes.of(key));
        home.map(|home| home.0).or_else(|| {
            let id: CaseId = lineage::text(&copy.headers, "redrive-case")?.parse().ok()?;
            let mut letters = self.dead_letters().into_iter();
            let (partition, _) = letters.find(|(_, letter)| case_id(letter) == id)?;
            Some(self.task_of_case(&id, partition))
        })
    }

    fn task_of_case(&self, id: &CaseId, letter: i32) -> i32 {
        let mut placements = CasePlacements::default();
        for (on, key, entry) in self.case_entries() {
            if let Some(placement) = CasePlacement::read(&key, entry.value.as_deref()) {
                placements.take(on, entry.offset, placement);
            }
        }
        let moved = placements.task_of(id, Partition(letter));
        moved.map_or(letter, |task| task.0)
    }

    /// Each with its partition.
    pub(super) fn dead_letters(&self) -> Vec<(i32, Stored)> {
        let mut letters = Vec::new();
        for partition in 0..self.plan.partitions {
            let topic = Topic::DeadLetter;
            let log = self.cluster.log(TopicPartition { topic, partition });
            let stable = log.data(0, log.last_stable()).map(|(_, letter)| letter);
            let committed = stable.filter(|letter| self.cluster.counts(letter.by));
            letters.extend(committed.map(|letter| (partition, letter.clone())));
        }
        letters
    }

    /// The records of the cases topic, each with its partition and its key.
    pub(super) fn case_entries(&self) -> Vec<(Partition, Bytes, Record)> {
        let mut entries = Vec::new();
        for task in 0..self.plan.partitions {
            for entry in self.committed_records(Topic::Cases, task) {
                entries.extend(entry.key.clone().map(|key| (Partition(task), key, entry)));
            }
        }
        entries
    }

    /// The latest step of each case.
    fn stored_cases(&self) -> BTreeMap<CaseId, Case> {
        let entries = self.case_entries();
        let steps = entries
            .iter()
            .filter_map(|(_, key, entry)| Step::read(key, entry.value.as_ref()));
        let mut steps = Vec::from_iter(steps);
        steps.sort_by_key(|step| step.case.version);
        steps.into_iter().map(|step| (step.id, step.case)).collect()
    }
}
