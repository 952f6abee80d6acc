//! Finds the first unfinished record of each key, and counts the records that wait behind it.

use std::collections::{BTreeMap, BTreeSet};

use crate::client::PipelineClient;
use crate::dlq::dead_letter::DeadLetter;
use crate::error::DlqError;
use crate::keys::collect;
use crate::request::Backlog;
use redrive_core::operator::case::CaseId;
use redrive_core::record::headers::name;
use redrive_core::record::position::{Origin, Partition};
use redrive_core::state::deferred::KeyDigest;
use redrive_core::state::{StateEntry, Stop};
use redrive_kafka::operator::state_log::StateRecord;

/// By task and order key.
type Stops = BTreeMap<(Partition, Vec<u8>), Stop>;

/// By task and order key. A close can select a million, so they have only what a backlog needs.
type WaitingKeys = BTreeMap<(Partition, Vec<u8>), WaitingKey>;

#[derive(Debug, Default)]
struct WaitingKey {
    stop: Option<CaseId>,
    retries: Vec<Origin>,
    /// The positions of its held records.
    held: BTreeSet<i64>,
}

#[derive(Debug, Default)]
pub(crate) struct KeyHeads {
    backlogs: BTreeMap<Head, Backlog>,
}

/// A record that its key may wait for, with its task.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Head {
    Case(Partition, CaseId),
    /// By its position.
    Retry(Partition, Origin),
}

impl Head {
    /// A pending record can be a retry, and also the replay of a stop.
    pub(crate) fn of_pending(pending: &DeadLetter) -> Vec<Self> {
        let retry = Self::Retry(pending.task, pending.position());
        let case = pending.text(&name::CASE);
        let replay = case.map(|_| Self::Case(pending.task, pending.id.clone()));
        std::iter::once(retry).chain(replay).collect()
    }

    const fn task(&self) -> Partition {
        let (Self::Case(task, _) | Self::Retry(task, _)) = self;
        *task
    }
}

impl KeyHeads {
    /// Reads the keys that wait for these heads. A backlog also counts the deferred records of its key.
    ///
    /// The state topic is read twice, so that the memory does not grow with the other blocked keys.
    pub(crate) fn behind(
        client: &PipelineClient,
        wanted: &BTreeSet<Head>,
    ) -> Result<Self, DlqError> {
        let tasks = BTreeSet::from_iter(wanted.iter().map(Head::task));
        let is_read = |task: Partition| tasks.contains(&task);
        let mut keys = WaitingKeys::new();
        if !wanted.is_empty() {
            read_state(client, is_read, |logged| {
                if let Some(key) = key_behind(logged, wanted) {
                    keys.entry((logged.partition, key.to_vec())).or_default();
                }
            })?;
        }
        if keys.is_empty() {
            return Ok(Self::default());
        }
        read_state(client, is_read, |logged| take_entry(&mut keys, logged))?;
        let tasks = BTreeSet::from_iter(keys.keys().map(|(task, _)| *task));
        let topic = &client.pipeline.state.name;
        let deferred = client.logs.deferred(topic, &Vec::from_iter(tasks))?;
        let deferred = deferred.iter().flat_map(|(task, records)| {
            let records = records.iter();
            records.filter_map(move |record| Some((*task, record.key?)))
        });
        let mut heads = Self::of(keys);
        heads.add_deferred(deferred);
        Ok(heads)
    }

    /// `None` unless a key waits for this record.
    pub(crate) fn backlog(&self, head: &Head) -> Option<&Backlog> {
        self.backlogs.get(head)
    }

    /// Gives each backlog to the last of the named records that its key waits for. A key can have several
    /// retries from before its order, and its backlog must count once.
    pub(crate) fn by_last_record(&self, named: Vec<(Origin, Head)>) -> BTreeMap<Origin, Backlog> {
        let mut keys = BTreeSet::new();
        let with_backlog =
            |(name, head): (Origin, Head)| Some((name, self.backlog(&head)?.clone()));
        let last_first = named.into_iter().rev().filter_map(with_backlog);
        last_first
            .filter(|(name, backlog): &(Origin, Backlog)| {
                keys.insert((name.partition, backlog.key.clone()))
            })
            .collect()
    }

    fn of(keys: WaitingKeys) -> Self {
        let mut heads = Self::default();
        for ((task, name), key) in keys {
            let backlog = Backlog {
                key: name.into(),
                records: key.held.len(),
            };
            for retry in key.retries {
                heads
                    .backlogs
                    .insert(Head::Retry(task, retry), backlog.clone());
            }
            if let Some(case) = key.stop {
                heads.backlogs.insert(Head::Case(task, case), backlog);
            }
        }
        heads
    }

    /// Takes the task and the key of each deferred source record.
    fn add_deferred(&mut self, records: impl Iterator<Item = (Partition, KeyDigest)>) {
        let mut by_key: BTreeMap<_, Vec<_>> = BTreeMap::new();
        for (Head::Case(task, _) | Head::Retry(task, _), backlog) in &mut self.backlogs {
            let key = (*task, KeyDigest::of(&backlog.key));
            by_key.entry(key).or_default().push(backlog);
        }
        for key in records {
            for backlog in by_key.get_mut(&key).into_iter().flatten() {
                backlog.records += 1;
            }
        }
    }
}

/// Applies an entry to its key, if that is one of `keys`.
fn take_entry(keys: &mut WaitingKeys, logged: &StateRecord<'_>) {
    let entry = StateEntry::read(logged.key, logged.value);
    let key = collect::key_of(&entry).map(|key| (logged.partition, key.to_vec()));
    let Some(key) = key.and_then(|key| keys.get_mut(&key)) else {
        return;
    };
    match entry {
        Ok(StateEntry::Held { position, held, .. }) if held.is_some() => {
            key.held.insert(position);
        }
        Ok(StateEntry::Held { position, .. }) => {
            key.held.remove(&position);
        }
        Ok(StateEntry::Blockers { blockers, .. }) => {
            let retries = blockers.into_iter().flat_map(|blockers| blockers.waiting);
            key.retries = retries.map(|retry| retry.origin).collect();
        }
        Ok(StateEntry::Stop { stop, .. }) => key.stop = stop.map(|stop| stop.case),
        Ok(_) | Err(_) => {}
    }
}

/// The wanted stops, each with its task. Empty unless the order is `strict`. It reads only the state of
/// `task`, if that is given.
pub(crate) fn stops(
    client: &PipelineClient,
    task: Option<Partition>,
    is_wanted: impl Fn(&Stop) -> bool,
) -> Result<Vec<(Partition, Stop)>, DlqError> {
    let mut stops = Stops::new();
    if client.pipeline.policy.order.is_strict() {
        let is_read = |partition: Partition| task.is_none_or(|task| task == partition);
        read_state(client, is_read, |logged| {
            take_stop(&mut stops, logged, &is_wanted)
        })?;
    }
    Ok(stops
        .into_iter()
        .map(|((task, _), stop)| (task, stop))
        .collect())
}

/// An entry replaces the stop of its key, also if it is not wanted itself.
fn take_stop(stops: &mut Stops, logged: &StateRecord<'_>, is_wanted: impl Fn(&Stop) -> bool) {
    if let Ok(StateEntry::Stop { key, stop }) = StateEntry::read(logged.key, logged.value) {
        let key = (logged.partition, key.to_vec());
        match stop.filter(is_wanted) {
            Some(stop) => stops.insert(key, stop),
            None => stops.remove(&key),
        };
    }
}

fn read_state(
    client: &PipelineClient,
    is_read: impl Fn(Partition) -> bool,
    mut each: impl FnMut(&StateRecord<'_>),
) -> Result<(), DlqError> {
    let mut ranges = client.logs.ranges(&client.pipeline.state.name)?;
    ranges.retain(|range| is_read(range.partition));
    Ok(client.logs.read_all(&ranges, |partition, record| {
        each(&StateRecord {
            partition,
            offset: record.offset,
            at: record.timestamp,
            key: record.key.as_deref(),
            value: record.value.as_deref(),
            headers: &|| record.headers.clone(),
        });
    })?)
}

/// The order key of an entry that names one of the `wanted` heads.
fn key_behind<'a>(logged: &StateRecord<'a>, wanted: &BTreeSet<Head>) -> Option<&'a [u8]> {
    let task = logged.partition;
    let entry = StateEntry::read(logged.key, logged.value).ok()?;
    if let StateEntry::Stop { key, stop } = entry {
        return wanted
            .contains(&Head::Case(task, stop?.case))
            .then_some(key);
    }
    let StateEntry::Blockers { key, blockers } = entry else {
        return None;
    };
    let mut retries = blockers?.waiting.into_iter();
    let is_wanted = retries.any(|retry| wanted.contains(&Head::Retry(task, retry.origin)));
    is_wanted.then_some(key)
}

#[cfg(test)]
mod tests {
    use redrive_core::record::Record;
    use redrive_core::record::position::{Offset, TopicName};
    use redrive_core::time::Timestamp;

    use super::*;
    use crate::keys::fixture::{AT, Log};

    fn heads(log: &Log) -> KeyHeads {
        let mut keys = WaitingKeys::from(
            [b"a", b"b"].map(|key| ((Partition(3), key.to_vec()), WaitingKey::default())),
        );
        log.read(|logged| take_entry(&mut keys, logged));
        KeyHeads::of(keys)
    }

    #[test]
    fn only_the_wanted_stops_are_kept_and_only_until_they_are_replaced() {
        let log = Log::default()
            .stopped(3, "a", "orders/3/1#1")
            .stopped(3, "b", "orders/3/2#1")
            .stopped(3, "c", "orders/3/3#2")
            .stopped(3, "a", "orders/3/1#2");
        let mut stops = Stops::new();
        log.read(|logged| take_stop(&mut stops, logged, |stop| stop.case.number == 1));
        let cases = stops.values().map(|stop| stop.case.to_string());
        assert_eq!(Vec::from_iter(cases), ["orders/3/2#1"]);
    }

    #[test]
    fn only_the_current_case_of_a_stop_has_records_behind_it() {
        let log = Log::default()
            .stopped(3, "a", "orders/3/1#1")
            .held(3, "a", 0, 0)
            .held(3, "a", 1, 0)
            .held(3, "a", 1, 0)
            .released(3, "a", 0)
            .held(2, "a", 2, 0)
            .held(3, "b", 0, 0)
            .stopped(3, "a", "orders/3/1#2");
        let held = |task, case: &str| {
            let head = Head::Case(Partition(task), case.parse().unwrap());
            heads(&log).backlog(&head).map(|backlog| backlog.records)
        };
        assert_eq!(held(3, "orders/3/1#2"), Some(1));
        assert_eq!(
            [held(3, "orders/3/1#1"), held(2, "orders/3/1#2")],
            [None; 2]
        );
    }

    #[test]
    fn a_backlog_has_its_key_and_counts_the_deferred_records_of_that_key_in_its_task() {
        let log = Log::default()
            .stopped(3, "a", "orders/3/1#1")
            .held(3, "a", 0, 0)
            .stopped(3, "b", "orders/3/2#1");
        let head = Head::Case(Partition(3), "orders/3/1#1".parse().unwrap());
        let wanted = BTreeSet::from([head.clone()]);
        let mut keys = Vec::new();
        log.read(|logged| keys.extend(key_behind(logged, &wanted).map(<[u8]>::to_vec)));
        assert_eq!(keys, [b"a"]);
        let mut heads = heads(&log);
        let deferred = [(3, b"a"), (3, b"a"), (3, b"b"), (2, b"a")].into_iter();
        heads.add_deferred(deferred.map(|(task, key)| (Partition(task), KeyDigest::of(key))));
        let backlog = heads.backlog(&head).unwrap();
        assert_eq!((&backlog.key[..], backlog.records), (&b"a"[..], 3));
    }

    #[test]
    fn the_backlog_behind_several_retries_counts_once() {
        let log = Log::default()
            .blocked(3, "a", &[4, 5], None)
            .held(3, "a", 0, 0);
        let origin = |text| Origin::read(text).unwrap();
        let named = [
            ("retry.1h/3/0", "orders/3/4"),
            ("retry.1h/3/1", "orders/3/5"),
        ]
        .map(|(name, retry)| (origin(name), Head::Retry(Partition(3), origin(retry))));
        let releasing = heads(&log).by_last_record(named.into());
        assert_eq!(
            Vec::from_iter(releasing.into_keys()),
            [origin("retry.1h/3/1")]
        );
    }

    #[test]
    fn a_key_waits_for_its_retry_but_not_for_a_resend_of_its_dead_letter() {
        let log = Log::default()
            .blocked(3, "a", &[4], None)
            .held(3, "a", 0, 0)
            .stopped(3, "b", "orders/3/5#1");
        let held = |offset| {
            let record = Record {
                offset: Offset(offset),
                timestamp: Timestamp::from_millis(AT),
                key: None,
                value: None,
                headers: Vec::new(),
                unnamed_headers: 0,
                decoded: None,
            };
            let pending = DeadLetter::new(&TopicName::new("orders"), Partition(3), record);
            let heads = heads(&log);
            let mut candidates = Head::of_pending(&pending).into_iter();
            candidates.find_map(|head| Some(heads.backlog(&head)?.records))
        };
        assert_eq!([4, 5].map(held), [Some(1), None]);
    }
}
