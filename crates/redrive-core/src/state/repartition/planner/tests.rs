use std::convert::Infallible;
use std::ops::ControlFlow;

use super::*;
use crate::config::policy::{Contiguous, First, OrderMode, Source, fixture};
use crate::record::HeaderName;
use crate::record::position::{InitialPartitionCount, TopicId};
use crate::state::repartition::{Progress, STAGE_KEY, SourceRecord, Stage};
use crate::state::{LanePosition, PositionAccuracy, position_key};
use crate::time::Timestamp;

const OLD: NonZeroU32 = NonZeroU32::new(3).unwrap();
const NEW: NonZeroU32 = NonZeroU32::new(5).unwrap();
const SETTLE: Duration = Duration::from_secs(30);
const METADATA_AGE: Duration = Duration::from_secs(300);

/// A source that has grown from 3 to 5 partitions.
#[derive(Default)]
struct Topics {
    records: [Vec<(Vec<u8>, Timestamp, Progress)>; 5],
    retries: Vec<(Partition, Vec<u8>)>,
    source: Vec<SourcePartition>,
}

impl Logs for Topics {
    type Error = Infallible;

    fn source(&self) -> &[SourcePartition] {
        &self.source
    }

    fn read_source(
        &self,
        ranges: &[Range<Offset>],
        each: &mut dyn FnMut(SourceRecord<'_>) -> ControlFlow<()>,
    ) -> Result<(), Infallible> {
        for ((on, records), range) in (0..).map(Partition).zip(&self.records).zip(ranges) {
            let records = (0..).map(Offset).zip(records);
            let mut records = records.filter(|(offset, _)| range.contains(offset));
            let _ = records.try_for_each(|(offset, (key, at, progress))| {
                each(SourceRecord {
                    on,
                    offset,
                    key: Some(key),
                    at: *at,
                    progress: *progress,
                })
            });
        }
        Ok(())
    }

    fn offsets_since(&self, time: Timestamp) -> Result<Vec<Offset>, Infallible> {
        let since = |records: &Vec<(_, Timestamp, _)>| {
            offset(records.iter().take_while(|(_, at, _)| *at < time).count())
        };
        Ok(self.records.iter().map(since).collect())
    }

    fn read_retries(&self, each: &mut dyn FnMut(Partition, &[u8])) -> Result<(), Infallible> {
        self.retries.iter().for_each(|(on, key)| each(*on, key));
        Ok(())
    }
}

struct Scene {
    topics: Topics,
    policy: Policy,
    snapshot: StateSnapshot,
    planner: Planner,
    elapsed: Duration,
    sent: i64,
    /// How many of the partitions exist so far.
    partitions: usize,
}

fn offset(count: usize) -> Offset {
    Offset(count.try_into().unwrap())
}

fn keys() -> impl Iterator<Item = Vec<u8>> {
    (0..).map(|number| format!("key-{number}").into_bytes())
}

/// A key that Java's partitioner moves, with its old and its new task.
fn moving_key() -> (Vec<u8>, Partition, Partition) {
    let places = |key: Vec<u8>| {
        let [old, new] = [OLD, NEW].map(|count| Partitioner::Java.place(&key, count).unwrap());
        (key, old, new)
    };
    keys().map(places).find(|(_, old, new)| old != new).unwrap()
}

impl Scene {
    /// 100 keys have a finished record where `place` puts them.
    fn new(place: impl Fn(&[u8]) -> Partition) -> Self {
        let mut policy = fixture::policy(&[5]);
        policy.order = OrderMode::Key.into();
        let mut scene = Self {
            topics: Topics::default(),
            policy,
            snapshot: StateSnapshot::default(),
            planner: Planner::new(PlannerOptions {
                partitioner: None,
                accept_misplaced: false,
                settle: SETTLE,
                metadata_age: METADATA_AGE,
            }),
            elapsed: Duration::ZERO,
            sent: 0,
            partitions: 5,
        };
        for key in keys().take(100) {
            scene.send(place(&key), &key, Progress::Finished);
        }
        scene
    }

    fn with(partitioner: Partitioner) -> Self {
        Self::new(|key| partitioner.place(key, OLD).unwrap())
    }

    fn custom() -> Self {
        Self::new(|key| Partition(i32::from(key.last().unwrap() % 3)))
    }

    fn send(&mut self, on: Partition, key: &[u8], progress: Progress) -> Offset {
        self.sent += 1;
        let records = &mut self.topics.records[usize::try_from(on.0).unwrap()];
        records.push((key.to_vec(), Timestamp::from_millis(self.sent), progress));
        offset(records.len() - 1)
    }

    fn note_source_id(&mut self, task: Partition, id: TopicId) {
        let position = LanePosition {
            offset: Offset(0),
            standing: PositionAccuracy::Exact,
            at: Timestamp::from_millis(self.sent),
            founding: InitialPartitionCount(OLD.get()),
            topic: self.policy.source.clone(),
            id: Some(id),
        };
        let value = position.to_bytes();
        self.snapshot
            .take(task, &position_key("source"), Some(&value), Vec::new);
    }

    fn finish_records(&mut self) {
        for (.., progress) in self.topics.records.iter_mut().flatten() {
            *progress = Progress::Finished;
        }
    }

    fn survey(&mut self) -> Survey {
        let partition = |records: &Vec<(_, _, Progress)>| {
            let finished = records
                .iter()
                .take_while(|(.., of)| *of == Progress::Finished);
            let first = offset(finished.count());
            let end = offset(records.len());
            SourcePartition {
                start: Offset(0),
                first,
                next: first,
                limit: end,
                end,
                is_unplaced: false,
            }
        };
        let existing = self.topics.records.iter().take(self.partitions);
        self.topics.source = existing.map(partition).collect();
        let tasks = if self.snapshot.placed.is_empty() {
            OLD
        } else {
            NEW
        };
        let now = Monotonic::default().plus(self.elapsed);
        let Ok(survey) =
            self.planner
                .survey(&self.policy, &self.snapshot, &self.topics, tasks.get(), now);
        survey
    }

    /// Carries out the plan if it is a round.
    fn step(&mut self) -> Plan {
        let Survey::Plan(plan) = self.survey() else {
            panic!("refused");
        };
        if plan.step == Step::Round {
            let mut puts = Vec::from_iter(plan.turn_entries(&self.snapshot));
            puts.extend(plan.opening_entries(
                &self.snapshot,
                &self.policy,
                Timestamp::from_millis(0),
            ));
            for put in puts {
                self.snapshot
                    .take(put.partition, &put.key, put.value.as_deref(), Vec::new);
            }
        }
        plan
    }

    fn step_after(&mut self, time: Duration) -> Plan {
        self.elapsed += time;
        self.step()
    }
}

fn contiguous() -> OrderMode {
    OrderMode::Contiguous(Contiguous {
        version: vec![Source::Header(HeaderName::new("rev"))],
        gap_timeout: Duration::MAX,
        first: First::Any,
        stale_output: None,
    })
}

fn access(plan: &Plan, task: Partition, key: &[u8]) -> Option<Access> {
    Some(plan.turn(task, KeyId::of(key))?.access)
}

#[test]
fn each_known_partitioner_is_inferred_despite_a_stray_record() {
    for partitioner in Partitioner::KNOWN {
        let mut scene = Scene::with(partitioner);
        let stray = keys().find(|key| partitioner.place(key, NEW) != Some(Partition(4)));
        scene.send(Partition(4), &stray.unwrap(), Progress::Unread);
        assert_eq!(scene.step().homes.layout().partitioner, partitioner);
    }
}

#[test]
fn the_tasks_have_limits_until_the_last_producer_has_switched() {
    let (key, old, _) = moving_key();
    let mut scene = Scene::with(Partitioner::Java);
    assert!(scene.step().has_limits());
    assert_eq!(scene.step_after(SETTLE / 2).step, Step::Wait);
    let late = scene.send(old, &key, Progress::Unread);
    let plan = scene.step_after(SETTLE / 2);
    assert_eq!(
        (plan.step, plan.reads(old)),
        (Step::Round, Reads::Until(late.next()))
    );
    scene.finish_records();
    assert!(!scene.step_after(SETTLE).has_limits());
    assert_eq!(scene.step().step, Step::Done);
    scene.send(old, &key, Progress::Unread);
    assert!(scene.step().has_limits());
}

#[test]
fn only_a_key_with_a_retry_stays_in_its_old_task() {
    let (key, old, new) = moving_key();
    let mut scene = Scene::with(Partitioner::Java);
    scene.topics.retries.push((old, key.clone()));
    scene.step();
    let plan = scene.step_after(SETTLE);
    assert_eq!((plan.has_limits(), plan.waiting_keys), (false, 1));
    assert_eq!(access(&plan, new, &key), Some(Access::Awaited));
    assert_eq!(scene.snapshot.homes().unwrap().of(&key), Some(old));
    assert_eq!(scene.step().step, Step::Wait);
    scene.topics.retries.clear();
    assert_eq!(scene.step().step, Step::Round);
    assert_eq!(scene.snapshot.homes().unwrap().of(&key), Some(new));
    assert_eq!(scene.step().step, Step::Done);
}

#[test]
fn the_records_of_two_producers_take_turns_by_their_timestamps() {
    let (key, old, new) = moving_key();
    let mut scene = Scene::with(Partitioner::Java);
    let offsets = [new, old, new].map(|on| scene.send(on, &key, Progress::Unread));
    let plan = scene.step();
    assert_eq!(access(&plan, new, &key), Some(Access::Until(offsets[2])));
    assert_eq!(access(&plan, old, &key), Some(Access::Awaited));
}

#[test]
fn a_record_that_is_older_than_a_finished_one_stays_overtaken() {
    let (key, old, new) = moving_key();
    let mut scene = Scene::with(Partitioner::Java);
    let overtaken = scene.send(new, &key, Progress::Unread);
    scene.send(old, &key, Progress::Finished);
    scene.send(new, &key, Progress::Unread);
    for time in [Duration::ZERO, SETTLE] {
        let turn = scene.step_after(time).turn(new, KeyId::of(&key)).unwrap();
        assert_eq!(
            (turn.access, turn.overtaken_before),
            (Access::Kept, overtaken.next())
        );
    }
}

#[test]
fn a_record_that_has_its_turn_is_not_overtaken_later() {
    let (key, old, new) = moving_key();
    let mut scene = Scene::with(Partitioner::Java);
    scene.send(old, &key, Progress::Unread);
    scene.step();
    // For example, a tombstone that has no order key.
    scene.send(new, &key, Progress::Finished);
    scene.send(old, &key, Progress::Unread);
    let turn = scene.step().turn(old, KeyId::of(&key)).unwrap();
    assert_eq!(turn.overtaken_before, Offset(0));
}

#[test]
fn a_record_that_arrives_after_the_limits_follows_a_stranded_one_with_a_later_timestamp() {
    let (key, old, new) = moving_key();
    let mut scene = Scene::with(Partitioner::Java);
    scene.sent = 1000;
    scene.send(old, &key, Progress::Unread);
    scene.step();
    assert!(!scene.step_after(SETTLE).has_limits());
    scene.sent = 500;
    scene.send(new, &key, Progress::Unread);
    let plan = scene.step();
    assert_eq!(access(&plan, old, &key), Some(Access::Kept));
    assert_eq!(access(&plan, new, &key), Some(Access::Awaited));
}

#[test]
fn a_late_record_may_be_read_without_a_settle_time() {
    let (key, old, _) = moving_key();
    let mut scene = Scene::with(Partitioner::Java);
    scene.planner.options.settle = Duration::ZERO;
    assert!(!scene.step().has_limits());
    let late = scene.send(old, &key, Progress::Unread);
    let plan = scene.step();
    assert_eq!(
        (plan.step, plan.reads(old)),
        (Step::Round, Reads::PlacedFrom(late.next()))
    );
}

#[test]
fn the_offsets_of_a_round_do_not_count_on_a_mirror() {
    let (key, old, new) = moving_key();
    let mut scene = Scene::with(Partitioner::Java);
    scene.note_source_id(new, TopicId([1; 16]));
    scene.send(new, &key, Progress::Unread);
    scene.send(old, &key, Progress::Finished);
    scene.step();
    assert!(!scene.step_after(SETTLE).has_limits());
    scene.topics.records[usize::try_from(old.0).unwrap()].pop();
    scene.note_source_id(new, TopicId([2; 16]));
    let plan = scene.step();
    assert_eq!(plan.step, Step::Round);
    assert_eq!(plan.turn(new, KeyId::of(&key)), None);
}

#[test]
fn with_a_custom_partitioner_every_other_task_awaits_a_key_with_a_retry() {
    let mut scene = Scene::custom();
    scene.topics.retries.push((Partition(1), b"old".to_vec()));
    scene.step();
    assert!(scene.step_after(SETTLE).has_limits());
    let plan = scene.step_after(METADATA_AGE);
    assert!(!plan.has_limits());
    for task in [0, 2, 3, 4].map(Partition) {
        assert_eq!(access(&plan, task, b"old"), Some(Access::Awaited));
    }
    scene.topics.retries = vec![(Partition(3), b"new".to_vec())];
    assert!(scene.step().turns.is_empty());
    assert_eq!(scene.step().step, Step::Done);
}

#[test]
fn a_second_growth_restarts_the_wait_for_the_producers() {
    let mut scene = Scene::custom();
    scene.partitions = 4;
    scene.planner.options.partitioner = Some(Partitioner::Custom);
    scene.step();
    scene.partitions = 5;
    assert!(scene.step_after(METADATA_AGE).has_limits());
    assert!(scene.step_after(SETTLE).has_limits());
    assert!(!scene.step_after(METADATA_AGE).has_limits());
}

#[test]
fn only_stored_versions_need_an_operator_for_a_custom_partitioner() {
    let mut scene = Scene::custom();
    scene.policy.order.mode = contiguous();
    assert!(matches!(scene.survey(), Survey::Refused(Refusal::Versions)));
    scene.planner.options.partitioner = Some(Partitioner::Custom);
    scene.step();
    scene.planner.options.partitioner = None;
    assert_eq!(scene.step().homes.layout().partitioner, Partitioner::Custom);
}

#[test]
fn a_worker_finishes_a_move_that_an_operator_has_begun_with_a_custom_partitioner() {
    let mut scene = Scene::custom();
    scene.policy.order.mode = contiguous();
    let moving = Stage::Moving(Partitioner::Custom, NEW).to_bytes();
    scene
        .snapshot
        .take(Partition(0), STAGE_KEY, Some(&moving), Vec::new);
    assert_eq!(scene.step().homes.layout().partitioner, Partitioner::Custom);
    assert!(scene.snapshot.stages.is_empty());
}

#[test]
fn a_named_partitioner_that_does_not_fit_is_refused_with_the_right_one() {
    let mut scene = Scene::with(Partitioner::Fnv1a);
    scene.planner.options.partitioner = Some(Partitioner::Java);
    let fits = Some(Partitioner::Fnv1a);
    assert!(
        matches!(scene.survey(), Survey::Refused(refusal) if refusal == Refusal::Misfit { fits })
    );
    scene.planner.options.accept_misplaced = true;
    assert_eq!(scene.step().homes.layout().partitioner, Partitioner::Fnv1a);
}

#[test]
fn a_long_backlog_is_cut_at_one_time_in_all_partitions() {
    let (key, old, new) = moving_key();
    let mut scene = Scene::with(Partitioner::Java);
    scene.planner.options.settle = Duration::ZERO;
    let stranded = Vec::from_iter((0..20_001).map(|_| scene.send(old, &key, Progress::Unread)));
    let moved = scene.send(new, &key, Progress::Unread);
    let plan = scene.step();
    assert_eq!(plan.reads(old), Reads::Until(stranded[20_000]));
    assert_eq!(plan.reads(new), Reads::Until(moved));
}

#[test]
fn a_gap_stops_waiting_for_a_record_that_has_finished_without_its_turn() {
    let (key, old) = (b"key-0", Partition(0));
    let mut scene = Scene::custom();
    scene.policy.order = contiguous().into();
    scene.planner.options.partitioner = Some(Partitioner::Custom);
    scene.send(old, key, Progress::Unread);
    scene.send(Partition(4), key, Progress::Unread);
    scene.step();
    let plan = scene.step_after(METADATA_AGE + SETTLE);
    assert!(matches!(access(&plan, old, key), Some(Access::Until(_))));
    // The first record is held, and a filter has dropped the second.
    scene.finish_records();
    let id = KeyId::of(key);
    let entry = (id, StateEntryKind::Held(3), old);
    scene.snapshot.waiting.insert(entry, id);
    let plan = scene.step();
    assert_eq!(
        (plan.step, access(&plan, old, key)),
        (Step::Round, Some(Access::Kept))
    );
    assert_eq!(scene.step().step, Step::Wait);
}
