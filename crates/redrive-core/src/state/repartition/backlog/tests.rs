use super::*;
use crate::state::repartition::Partitioner;

/// A record with its key, the partition count that its producer knows, and its time.
type Sent = (String, u32, i64);

struct Source {
    layout: Layout,
    before: NonZeroU32,
    logs: Vec<Vec<(String, i64)>>,
    positions: Vec<usize>,
}

fn count(partitions: u32) -> NonZeroU32 {
    NonZeroU32::new(partitions).unwrap()
}

fn place(key: &str, partitions: u32) -> Partition {
    let place = Partitioner::Java.place(key.as_bytes(), count(partitions));
    place.unwrap()
}

/// A key that moves between two of the old partitions.
fn moving_key() -> String {
    let mut keys = (0..).map(|number| format!("key-{number}"));
    keys.find(|key| (place(key, 2), place(key, 3)) == (Partition(0), Partition(1)))
        .unwrap()
}

impl Source {
    fn new(before: u32, after: u32, records: impl IntoIterator<Item = Sent>) -> Self {
        let mut logs = vec![Vec::new(); after.try_into().unwrap()];
        for (key, partitions, at) in records {
            logs[usize::try_from(place(&key, partitions).0).unwrap()].push((key, at));
        }
        let layout = Layout {
            partitioner: Partitioner::Java,
            partitions: count(after),
            source: count(after),
        };
        Self {
            layout,
            before: count(before),
            positions: vec![0; logs.len()],
            logs,
        }
    }

    fn backlog(&self) -> Backlog {
        let logs = || self.layout.all().zip(&self.logs);
        let ends = logs().map(|(on, log)| (on, Offset(log.len().try_into().unwrap())));
        let mut backlog = Backlog::new(self.layout, self.before, ends.collect());
        for ((on, log), position) in logs().zip(&self.positions) {
            for (offset, (key, at)) in (0..).zip(log).skip(*position) {
                let at = Timestamp::from_millis(*at);
                backlog.add_unread(on, Offset(offset), Some(key.as_bytes()), at);
            }
        }
        backlog
    }

    /// Runs the tasks from the last to the first up to their limits. Returns the handled records.
    fn read(&mut self, limits: &BTreeMap<Partition, Offset>) -> Vec<(String, i64)> {
        let mut handled = Vec::new();
        for (task, log) in self.logs.iter().enumerate().rev() {
            let limit = limits.get(&Partition(task.try_into().unwrap()));
            let end = limit.map_or(log.len(), |limit| limit.0.try_into().unwrap());
            handled.extend_from_slice(&log[self.positions[task]..end]);
            self.positions[task] = end;
        }
        handled
    }
}

#[test]
fn producers_that_switch_at_different_times_need_a_round_each_and_keep_their_order() {
    for (before, after) in [(2, 3), (6, 8), (3, 7)] {
        let sent = (0..900).map(|at| {
            let key = at % 90;
            let has_switched = at >= 200 * (1 + key % 3);
            let partitions = if has_switched { after } else { before };
            (format!("key-{key}"), partitions, at)
        });
        let mut source = Source::new(before, after, sent);
        let mut limits = BTreeMap::new();
        let mut handled = Vec::new();
        let mut rounds = 0;
        while source.backlog().next_step(|on| limits.get(&on).copied()) == NextStep::Round {
            assert_eq!(source.backlog().returned().count(), 0);
            limits = source.backlog().limits();
            handled.extend(source.read(&limits));
            rounds += 1;
        }
        assert_eq!(source.backlog().next_step(|_| None), NextStep::Finish);
        assert_eq!(rounds, 3);
        handled.extend(source.read(&BTreeMap::new()));
        let mut newest = BTreeMap::new();
        for (key, at) in &handled {
            assert!(newest.insert(key, at) < Some(at), "{key} at {at}");
        }
        assert_eq!(handled.len(), 900);
    }
}

#[test]
fn a_retry_keeps_its_key_in_the_old_task_and_its_next_record_unread() {
    let key = moving_key();
    let mut backlog = Source::new(2, 3, [(key.clone(), 3, 1)]).backlog();
    assert_eq!(backlog.next_step(|_| None), NextStep::Finish);
    backlog.add_waiting(Partition(0), key.as_bytes());
    assert_eq!(backlog.next_step(|_| None), NextStep::Wait);
    assert_eq!(backlog.homes(), [(key.into(), Partition(0))].into());
    assert_eq!(backlog.limits()[&Partition(1)], Offset(0));
}

#[test]
fn a_multiple_needs_no_round_because_no_old_task_stops() {
    let sent = (0..50).map(|at| (format!("key-{at}"), 2, at));
    let backlog = Source::new(2, 4, sent).backlog();
    assert_eq!(backlog.next_step(|_| None), NextStep::Wait);
}

#[test]
fn a_key_has_returned_if_its_old_partition_has_a_later_record() {
    let key = moving_key();
    let returned = |sent: &[(u32, i64)]| {
        let sent = sent.iter().map(|(count, at)| (key.clone(), *count, *at));
        Source::new(2, 3, sent).backlog().returned().count()
    };
    assert_eq!(returned(&[(2, 1), (3, 1), (3, 2)]), 0);
    assert_eq!(returned(&[(2, 1), (3, 2), (2, 3)]), 1);
}

#[test]
fn an_unread_record_is_overtaken_only_by_a_later_one_in_the_other_partition() {
    let key = moving_key();
    for (unread, finished) in [(2, 3), (3, 2)] {
        for (at, expected) in [(4, 0), (6, 1)] {
            let mut backlog = Source::new(2, 3, [(key.clone(), unread, 5)]).backlog();
            assert_eq!(
                backlog.oldest_of_moving_keys(),
                Some(Timestamp::from_millis(5))
            );
            let at = Timestamp::from_millis(at);
            backlog.add_finished(place(&key, finished), key.as_bytes(), at);
            assert_eq!(backlog.returned().count(), expected);
        }
    }
}

#[test]
fn partitions_that_wait_for_each_other_count_as_returned_keys_even_with_equal_timestamps() {
    let mut keys = (0..).map(|number| format!("key-{number}"));
    let back = keys.find(|key| (place(key, 2), place(key, 3)) == (Partition(1), Partition(0)));
    let keys = [moving_key(), back.unwrap()];
    let sent = [3, 2].map(|partitions| keys.clone().map(|key| (key, partitions, 1)));
    let mut backlog = Source::new(2, 3, sent.concat()).backlog();
    assert_eq!(backlog.returned().count(), 2);
    assert_eq!(backlog.next_step(|_| None), NextStep::Wait);

    backlog.accept_returned();
    assert_eq!(backlog.next_step(|_| None), NextStep::Finish);
}
