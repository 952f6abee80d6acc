//! Moves cases between the partitions of a cases topic in memory.

use std::num::NonZeroU32;

use super::*;
use crate::config::policy::fixture::policy;
use crate::operator::case::{Case, CaseChangeInfo, CaseIndex, State};
use crate::state::repartition::Partitioner;

const NOW: Timestamp = Timestamp::from_millis(9_000);
const OPENED: Timestamp = Timestamp::from_millis(2_000);
const CASE: &str = "orders/0/17#1";
const KEY: &[u8] = b"21";

#[derive(Default)]
struct Topics {
    /// The partitions that have a dead letter of the case.
    letters: Vec<Partition>,
    cases: Vec<Put>,
}

fn id() -> CaseId {
    CASE.parse().unwrap()
}

fn homes(partitioner: Partitioner, count: u32) -> Homes {
    Homes::new(Layout::new(partitioner, NonZeroU32::new(count).unwrap()))
}

/// Layouts in which the key is in neither task 0 nor the task that the other one gives it.
fn two_layouts() -> [(Homes, Partition); 2] {
    let mut seen = BTreeSet::from([Partition(0)]);
    let mut layouts = (2..).filter_map(|count| {
        let homes = homes(Partitioner::Java, count);
        let task = homes.of(KEY)?;
        seen.insert(task).then_some((homes, task))
    });
    [(); 2].map(|()| layouts.next().unwrap())
}

impl Topics {
    /// With a case in task 0 that has gone through these states since it was opened.
    fn with_case(states: &[State]) -> Self {
        let mut topics = Self::default();
        topics.letters.push(Partition(0));
        let mut case = Case::open(OPENED, OPENED);
        topics.add_step(Partition(0), case.clone());
        for state in states {
            case = case.next(*state, None, OPENED);
            topics.add_step(Partition(0), case.clone());
        }
        topics
    }

    fn add_step(&mut self, partition: Partition, case: Case) {
        let step = Step::new(id(), case, &CaseChangeInfo::default());
        self.cases.push(Put {
            partition,
            key: step.key(),
            value: Some(step.to_bytes()),
            headers: Vec::new(),
        });
    }

    /// Returns the number of records that it writes.
    fn round(&mut self, homes: &Homes, stop: Option<Partition>) -> usize {
        let mut moves = CaseMoves::new(homes.layout());
        for on in &self.letters {
            moves.take_letter(&policy(&[]), *on, id(), Some(KEY));
        }
        for (offset, put) in (0..).map(Offset).zip(&self.cases) {
            moves.take_entry(put.partition, offset, &put.key, put.value.as_ref());
        }
        if let Some(task) = stop {
            moves.follow(id(), task);
        }
        let mut batch = CaseBatch::from_iter(moves.moves(homes));
        for put in &self.cases {
            batch.take_entry(put.partition, &put.key, put.value.as_ref());
        }
        let before = self.cases.len();
        self.cases.extend(batch.into_puts(NOW).flatten());
        self.cases.len() - before
    }

    fn index(&self, task: Partition) -> CaseIndex {
        let mut index = CaseIndex::default();
        for put in self.cases.iter().filter(|put| put.partition == task) {
            index.take_entry(task, &put.key, put.value.as_ref());
        }
        index
    }

    fn states(&self, task: Partition) -> Vec<State> {
        let tally = self.index(task).tally(Timestamp::from_millis(0), NOW);
        tally.states.into_keys().collect()
    }
}

#[test]
fn the_stored_form_of_a_placement_does_not_change() {
    let placement = CasePlacement {
        id: id(),
        letter: Partition(1),
        task: Partition(4),
        at: OPENED,
    };
    let key = b"\0\0\0\x01m\0\0\0\x0dorders/0/17#1";
    let value = b"\x01\0\0\0\x01\0\0\0\x04\0\0\0\0\0\0\x07\xd0";
    assert_eq!(&placement.key()[..], key);
    assert_eq!(&placement.to_bytes()[..], value);
    assert_eq!(CasePlacement::read(key, Some(value)), Some(placement));
}

#[test]
fn a_closed_case_moves_once_and_its_old_task_keeps_only_its_number() {
    let [(homes, task), _] = two_layouts();
    let mut topics = Topics::with_case(&[State::WontFix]);
    assert_eq!(topics.round(&homes, None), 4);
    assert_eq!(topics.round(&homes, None), 0);
    assert_eq!(topics.states(task), [State::WontFix]);
    assert_eq!(topics.index(task).case(&id()).unwrap().version, 2);
    assert_eq!(topics.states(Partition(0)), []);
    let old = topics.index(Partition(0));
    assert_eq!(old.case(&id()), None);
    assert_eq!(old.moved_to(&id()), Some(task));
    assert_eq!(old.highest(&id().origin), 1);
}

#[test]
fn a_case_moves_on_and_back_with_the_changes_of_each_task() {
    let [(first, second_task), (next, third_task)] = two_layouts();
    let mut topics = Topics::with_case(&[]);
    topics.round(&first, None);
    let closed = Case::open(OPENED, OPENED).next(State::Compensated, None, NOW);
    topics.add_step(second_task, closed);
    topics.round(&next, None);
    assert_eq!(topics.states(third_task), [State::Compensated]);
    topics.round(&homes(Partitioner::Java, 1), None);
    assert_eq!(topics.states(Partition(0)), [State::Compensated]);
    assert_eq!(topics.index(Partition(0)).moved_to(&id()), None);
    assert_eq!(topics.states(second_task), []);
    assert_eq!(topics.states(third_task), []);
}

#[test]
fn a_case_stays_if_its_task_is_unknown_unless_its_stop_moves() {
    let custom = homes(Partitioner::Custom, 5);
    let mut topics = Topics::with_case(&[]);
    assert_eq!(topics.round(&custom, None), 0);
    topics.round(&custom, Some(Partition(3)));
    assert_eq!(topics.states(Partition(3)), [State::Open]);
    topics.letters.clear();
    topics.round(&custom, Some(Partition(4)));
    assert_eq!(topics.states(Partition(3)), []);
    assert_eq!(topics.states(Partition(4)), [State::Open]);
}

#[test]
fn a_case_does_not_replace_another_with_its_id() {
    let [(homes, task), _] = two_layouts();
    let mut topics = Topics::with_case(&[]);
    topics.letters.push(task);
    assert_eq!(topics.round(&homes, None), 0);
}

#[test]
fn the_first_dead_letter_of_its_new_task_does_not_make_a_case_lose_its_evidence() {
    let [(homes, task), _] = two_layouts();
    let mut topics = Topics::with_case(&[]);
    topics.round(&homes, None);
    let mut index = topics.index(task);
    index.set_first_letter(NOW);
    let tally = index.tally(Timestamp::from_millis(0), NOW);
    assert_eq!(Vec::from_iter(tally.states.into_keys()), [State::Open]);
}
