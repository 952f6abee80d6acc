//! Reads the dead letters and the cases for [`CaseMoves`], and writes the moves that it decides.
//!
//! Each round reads only the records that are new since the last, so the tasks are closed for a short time.

use std::collections::BTreeMap;

use super::RepartitionError;
use super::logs::partitions_of;
use super::tasks::Tasks;
use redrive_core::operator::case::{CaseBatch, CaseId, CaseMoves, case_of};
use redrive_core::record::Record;
use redrive_core::record::position::{Offset, OffsetRange, Partition, TopicName};
use redrive_core::state::repartition::{Homes, Layout};
use redrive_core::time::Timestamp;
use redrive_kafka::client::error::OpsError;
use redrive_kafka::reader::range_reader::RangeReader;
use redrive_topology::model::Pipeline;

/// The steps of this many cases are in memory at a time, in about 40 MB.
const CASES_AT_ONCE: usize = 40_000;

pub(super) struct CaseMover {
    moves: CaseMoves,
    letters: Cursor,
    cases: Cursor,
}

/// How far each partition of a topic was read.
#[derive(Default)]
struct Cursor(BTreeMap<Partition, Offset>);

impl CaseMover {
    /// Continues where an `earlier` one has stopped, unless that was for another layout. Its decisions
    /// hold only if the tasks are closed.
    pub(super) fn read(
        earlier: Option<Self>,
        logs: &RangeReader,
        pipeline: &Pipeline,
        layout: Layout,
    ) -> Result<Self, OpsError> {
        let earlier = earlier.filter(|earlier| earlier.moves.is_for(layout));
        let mut mover = earlier.unwrap_or_else(|| Self {
            moves: CaseMoves::new(layout),
            letters: Cursor::default(),
            cases: Cursor::default(),
        });
        let moves = &mut mover.moves;
        moves.begin_round();
        let topic = &pipeline.dead_letter.name;
        mover.letters.read(logs, topic, |on, letter| {
            let id = case_of(topic, on, &letter);
            moves.take_letter(&pipeline.policy, on, id, letter.key.as_deref());
        })?;
        mover.cases.read(logs, &pipeline.cases.name, |on, entry| {
            let key = entry.key.as_deref().unwrap_or_default();
            moves.take_entry(on, entry.offset, key, entry.value.as_ref());
        })?;
        Ok(mover)
    }

    /// The task that has the record key of a dead letter.
    pub(super) fn home_of(&self, case: &CaseId, homes: &Homes) -> Option<Partition> {
        self.moves.home_of(case, homes)
    }

    /// The case stops a key that this task has.
    pub(super) fn follow(&mut self, case: CaseId, task: Partition) {
        self.moves.follow(case, task);
    }

    pub(super) fn write(
        &self,
        tasks: &Tasks<'_>,
        logs: &RangeReader,
        homes: &Homes,
        now: Timestamp,
    ) -> Result<(), RepartitionError> {
        let topic = &tasks.pipeline().cases.name;
        let mut moves = self.moves.moves(homes);
        let stored = settled(logs, topic)?;
        loop {
            let mut batch = CaseBatch::from_iter(moves.by_ref().take(CASES_AT_ONCE));
            if batch.is_empty() {
                // A commit returns before its markers are written, and commands read the topic next.
                settled(logs, topic)?;
                return Ok(());
            }
            let from = batch.tasks();
            let mut ranges = stored.clone();
            ranges.retain(|range| from.contains(&range.partition));
            logs.read_all(&ranges, |on, entry| {
                let key = entry.key.as_deref().unwrap_or_default();
                batch.take_entry(on, key, entry.value.as_ref());
            })?;
            tasks.write_batches_to(topic, batch.into_puts(now))?;
        }
    }
}

impl Cursor {
    /// Passes the records that it has not read yet to `each`.
    fn read(
        &mut self,
        logs: &RangeReader,
        topic: &TopicName,
        each: impl FnMut(Partition, Record),
    ) -> Result<(), OpsError> {
        let mut ranges = settled(logs, topic)?;
        for range in &mut ranges {
            let next = self.0.insert(range.partition, range.to);
            // A recreated topic starts at offset 0 again.
            if let Some(next) = next.filter(|next| *next <= range.to) {
                range.from = range.from.max(next);
            }
        }
        logs.read_all(&ranges, each)
    }
}

/// The whole topic, once its open transactions have ended.
fn settled(logs: &RangeReader, topic: &TopicName) -> Result<Vec<OffsetRange>, OpsError> {
    logs.settled(topic, &partitions_of(logs, topic)?)
}
