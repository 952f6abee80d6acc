use super::*;
use crate::state::repartition::Partitioner;

const KEYS: usize = 40;

/// The partitions of a topic. A record's value starts with its serial number.
struct Topic {
    logs: Vec<Vec<Record>>,
    written: u32,
    value_bytes: usize,
}

impl Topic {
    fn new(partitions: usize) -> Self {
        Self {
            logs: vec![Vec::new(); partitions],
            written: 0,
            value_bytes: 4,
        }
    }

    /// Writes one record of each key. `timestamp` gets the serial number.
    fn send(&mut self, place: impl Fn(&[u8]) -> usize, timestamp: impl Fn(i64) -> i64) {
        for key in (0..KEYS).map(|number| Bytes::from(format!("key-{number}"))) {
            self.written += 1;
            let mut value = self.written.to_be_bytes().to_vec();
            value.resize(self.value_bytes, 0);
            let log = &mut self.logs[place(&key)];
            log.push(Record {
                offset: Offset(log.len().try_into().unwrap()),
                timestamp: Timestamp::from_millis(timestamp(self.written.into())),
                key: Some(key),
                value: Some(value.into()),
                headers: Vec::new(),
                unnamed_headers: 0,
                decoded: None,
            });
        }
    }

    fn ends(&self) -> Vec<Offset> {
        Vec::from_iter(
            self.logs
                .iter()
                .map(|log| Offset(log.len().try_into().unwrap())),
        )
    }

    /// Fetches the higher partitions faster, and checks the order in which the records are released.
    #[track_caller]
    fn assert_merged_in_key_order(&self, from: u32) -> Merge {
        let mut now = Monotonic::default();
        let starts = vec![Offset(0); self.logs.len()];
        let mut merge = Merge::new(from.try_into().unwrap(), &starts, 0, now);
        let mut last = BTreeMap::new();
        let mut count = 0;
        for _ in 0..1_000 {
            now = now.plus(DELAY);
            for (partition, log) in (0..).map(Partition).zip(&self.logs) {
                for _ in 0..=partition.0 * 5 {
                    let next = merge.fetch_from(partition, true);
                    if let Some(record) =
                        next.and_then(|next| log.get(usize::try_from(next.0).unwrap()))
                    {
                        merge.push(partition, record.clone());
                    }
                }
            }
            if merge.needs_ends(now) {
                merge.on_ends(&self.ends(), now);
            }
            while let Some((partition, record)) = merge.peek(now) {
                merge.pop(partition);
                let serial = record.value.unwrap()[..4].to_vec();
                assert!(last.insert(record.key, serial.clone()) < Some(serial));
                count += 1;
            }
        }
        assert_eq!(count, self.written);
        assert!(merge.keys.is_empty());
        merge
    }
}

fn by(partitioner: Partitioner, count: u32) -> impl Fn(&[u8]) -> usize {
    move |key| {
        let partition = partitioner.place(key, count.try_into().unwrap());
        partition.unwrap().0.try_into().unwrap()
    }
}

fn custom(count: usize) -> impl Fn(&[u8]) -> usize {
    move |key| key.iter().copied().map(usize::from).sum::<usize>() % count
}

#[test]
fn keys_that_alternate_between_the_counts_of_any_partitioner_follow_their_timestamps() {
    let mut topic = Topic::new(5);
    for count in [3, 5, 3, 5, 3, 5] {
        topic.send(custom(count), |serial| serial);
    }
    topic.assert_merged_in_key_order(3);
}

#[test]
fn a_backlog_that_exceeds_the_queues_keeps_its_order() {
    let mut topic = Topic::new(5);
    topic.value_bytes = MEMORY / 100;
    for count in [3, 3, 3, 3, 5, 5] {
        topic.send(custom(count), |serial| serial);
    }
    topic.assert_merged_in_key_order(3);
}

#[test]
fn without_usable_timestamps_the_old_count_goes_first() {
    let timestamps: [fn(i64) -> i64; 3] = [|_| -1, |_| 7, |serial| (1_000 - serial) * 3_600_000];
    for timestamp in timestamps {
        for partitioner in Partitioner::KNOWN {
            let mut topic = Topic::new(5);
            topic.send(by(partitioner, 3), timestamp);
            topic.send(by(partitioner, 5), timestamp);
            topic.assert_merged_in_key_order(3);
        }
        let mut doubled = Topic::new(6);
        doubled.send(custom(3), timestamp);
        doubled.send(custom(6), timestamp);
        doubled.assert_merged_in_key_order(3);
    }
}

#[test]
fn after_a_timestamp_that_is_no_send_time_the_old_count_goes_first() {
    let mut topic = Topic::new(6);
    for count in [3, 6] {
        topic.send(custom(count), |serial| (1_000 - serial) * 2_000);
    }
    topic.assert_merged_in_key_order(3);
}

#[test]
fn old_partitions_that_wait_for_each_other_are_not_passed_by_a_new_one() {
    // The order key is in the value, so a record key can be in any partition.
    let logs: [&[(&str, i64)]; 4] = [
        &[("a", 10), ("b", -1)],
        &[("b", 20), ("a", -1), ("c", 30)],
        &[],
        &[("d", 40)],
    ];
    let mut now = Monotonic::default();
    let mut merge = Merge::new(2.try_into().unwrap(), &[Offset(0); 4], 0, now);
    for (partition, log) in (0..).map(Partition).zip(logs) {
        for (offset, (key, timestamp)) in (0..).map(Offset).zip(log) {
            let record = Record {
                offset,
                timestamp: Timestamp::from_millis(*timestamp),
                key: Some(Bytes::from(*key)),
                value: None,
                headers: Vec::new(),
                unnamed_headers: 0,
                decoded: None,
            };
            merge.push(partition, record);
        }
    }
    assert!(merge.peek(now).is_none());
    now = now.plus(DELAY);
    merge.on_ends(&[2, 3, 0, 1].map(Offset), now);

    let mut copied = Vec::new();
    while let Some((partition, _)) = merge.peek(now) {
        merge.pop(partition);
        copied.push(partition.0);
    }
    assert_eq!((copied.len(), copied.last()), (6, Some(&3)));
}

#[test]
fn without_timestamps_a_busy_old_partition_does_not_hold_up_a_new_one() {
    let mut topic = Topic::new(2);
    topic.send(|_| 1, |_| -1);
    let mut now = Monotonic::default();
    let mut merge = Merge::new(NonZeroU32::MIN, &[Offset(0); 2], 0, now);
    for _ in 0..10 {
        now = now.plus(DELAY);
        topic.send(|_| 0, |_| -1);
        for (partition, log) in (0..).map(Partition).zip(&topic.logs) {
            for record in log {
                merge.push(partition, record.clone());
            }
        }
        if merge.needs_ends(now) {
            merge.on_ends(&topic.ends(), now);
        }
        while let Some((partition, _)) = merge.peek(now) {
            merge.pop(partition);
        }
    }
    assert_eq!(merge.position(Partition(1)), Some(topic.ends()[1]));
}

#[test]
fn a_merge_ends_with_the_records_from_before_the_last_switch() {
    let mut topic = Topic::new(3);
    topic.send(custom(3), |serial| serial);
    let mut merge = topic.assert_merged_in_key_order(2);
    assert!(!merge.is_over());

    topic.send(custom(2), |serial| serial);
    let late = Monotonic::from_start(SWITCH);
    assert!(merge.needs_ends(late));
    merge.on_ends(&topic.ends(), late);
    assert!(!merge.is_over());
    for (partition, end) in (0..).map(Partition).zip(topic.ends()) {
        merge.pass(partition, end);
    }
    assert!(merge.is_over());
}
