//! Reads what the workers have stored about overtaken cases, under the orders `key` and `strict`.
//!
//! It keeps only the tails and the stops of the state topic, and never reads the source.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use serde::Serialize;
use strum::IntoStaticStr;
use utoipa::ToSchema;

use crate::client::PipelineClient;
use crate::dlq::dead_letter::DeadLetter;
use crate::dlq::key_tasks::may_have_grown;
use crate::dlq::versions::Versions;
use crate::error::DlqError;
use redrive_core::config::policy::OrderPolicy;
use redrive_core::operator::case::CaseId;
use redrive_core::record::Record;
use redrive_core::record::headers::name;
use redrive_core::record::position::{Offset, Partition};
use redrive_core::state::StateEntry;
use redrive_core::state::commit_mark::CommitMark;
use redrive_core::state::guard::{KeyHash, KeyHasher};
use redrive_core::state::tail::{OrderEpoch, Standing, Tail, standing};
use redrive_kafka::client::random;

/// Whether a later record of its key may have taken effect, as far as a list can tell.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, ToSchema, IntoStaticStr)]
#[serde(rename_all = "kebab-case")]
#[strum(serialize_all = "kebab-case")]
pub enum Overtaken {
    Yes,
    /// Only by a later dead letter of its key. A replay that also sends that one needs no option.
    UnlessTogether,
    /// Only the dry run of a replay can tell, because it searches the source.
    Unknown,
}

/// What the state says about a record that it covers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Tracked {
    Clear,
    /// It is clear if its job also sends the record with this offset.
    ClearWith(Offset),
    Overtaken,
}

/// The epochs, tails and stops of some tasks.
pub(super) struct Tails {
    hasher: KeyHasher,
    epochs: BTreeMap<Partition, OrderEpoch>,
    tails: BTreeMap<(Partition, KeyHash), Tail>,
    /// The case that stops each key.
    stops: BTreeMap<(Partition, KeyHash), CaseId>,
    /// The same cases. A dead letter may not show the key that it stops.
    stopping: BTreeSet<(Partition, CaseId)>,
    /// `None` to keep the entries of all keys.
    scope: Option<Scope>,
}

/// The order keys and the cases of a few dead letters.
#[derive(Default)]
struct Scope {
    keys: BTreeSet<Bytes>,
    cases: BTreeSet<CaseId>,
}

/// Sets [`DeadLetter::overtaken`].
pub(super) struct Marker<'a> {
    tails: Tails,
    versions: Versions<'a>,
}

impl Overtaken {
    pub fn as_str(self) -> &'static str {
        self.into()
    }

    pub const fn explanation(self) -> &'static str {
        match self {
            Self::Yes => "a later record of its key may have taken effect",
            Self::UnlessTogether => {
                "a later dead letter of its key may have taken effect; replay them in one command"
            }
            Self::Unknown => {
                "only the dry run of `dlq replay` can tell, because it searches the source"
            }
        }
    }
}

impl Tails {
    /// Covers no record.
    pub(super) fn empty() -> Self {
        Self {
            hasher: KeyHasher::new(random()),
            epochs: BTreeMap::new(),
            tails: BTreeMap::new(),
            stops: BTreeMap::new(),
            stopping: BTreeSet::new(),
            scope: None,
        }
    }

    /// Call it after fetching the ranges of the dead letters. A dead letter whose tail is missing
    /// counts as overtaken.
    pub(super) fn read(client: &PipelineClient, tasks: &[Partition]) -> Result<Self, DlqError> {
        Self::read_in(client, tasks, None)
    }

    fn read_in(
        client: &PipelineClient,
        tasks: &[Partition],
        scope: Option<Scope>,
    ) -> Result<Self, DlqError> {
        let pipeline = &client.pipeline;
        let order = &pipeline.policy.order;
        let mut tails = Self {
            scope,
            ..Self::empty()
        };
        if tasks.is_empty() || !order.stops_overtaken_replays() {
            return Ok(tails);
        }
        let mut ranges = client.logs.ranges(&pipeline.state.name)?;
        // A stop may have moved to a task that has no dead letters.
        if !order.is_strict() || !may_have_grown(client)? {
            ranges.retain(|range| tasks.contains(&range.partition));
        }
        let marks = client
            .logs
            .committed(&pipeline.source, tasks.iter().copied())?;
        for (task, (_, mark)) in marks {
            let epoch = mark.and_then(|mark| mark.order_epoch);
            tails.epochs.extend(epoch.map(|epoch| (task, epoch)));
        }
        client
            .logs
            .read_all(&ranges, |task, record| tails.take(order, task, &record))?;
        Ok(tails)
    }

    /// As [`Self::read`], from the commit mark and the state partition of one task.
    pub(super) fn of_task(
        order: &OrderPolicy,
        task: Partition,
        mark: Option<CommitMark>,
        state: &[Record],
    ) -> Self {
        let mut tails = Self::empty();
        let epoch = mark.and_then(|mark| mark.order_epoch);
        tails.epochs.extend(epoch.map(|epoch| (task, epoch)));
        for record in state {
            tails.take(order, task, record);
        }
        tails
    }

    /// Under `strict`, the dead letter that stops its key cannot be overtaken.
    pub(super) fn is_stop(&self, letter: &DeadLetter) -> bool {
        self.stopping.contains(&(letter.task, letter.id.clone()))
    }

    /// The offset of a record and its standing. `None` if the source must be searched.
    pub(super) fn judge(&self, letter: &DeadLetter, key: &[u8]) -> Option<(Offset, Tracked)> {
        let place = letter.order_place()?;
        let epoch = self.epochs.get(&letter.task).copied();
        let tail = self.tails.get(&(letter.task, self.hasher.hash(key)));
        let tracked = match standing(Some(place), epoch, tail, None) {
            Standing::Untracked => return None,
            Standing::Clear => Tracked::Clear,
            Standing::Overtaken => tail
                // A floor beyond the last dead letter is no record that a job can send.
                .and_then(|tail| tail.floor.filter(|floor| *floor <= tail.last))
                .filter(|floor| standing(Some(place), epoch, tail, Some(*floor)) == Standing::Clear)
                .map_or(Tracked::Overtaken, Tracked::ClearWith),
        };
        Some((place.offset, tracked))
    }

    fn take(&mut self, order: &OrderPolicy, task: Partition, record: &Record) {
        let entry = StateEntry::read(record.key.as_deref(), record.value.as_deref());
        let scope = self.scope.as_ref();
        if let Ok(StateEntry::Tail { key, tail }) = entry {
            if scope.is_some_and(|scope| !scope.keys.contains(key)) {
                return;
            }
            let key = (task, self.hasher.hash(key));
            match tail {
                Some(tail) => self.tails.insert(key, tail),
                None => self.tails.remove(&key),
            };
        } else if let Ok(StateEntry::Stop { key, stop }) = entry
            && order.is_strict()
        {
            let key = self.hasher.hash(key);
            if let Some(before) = self.stops.remove(&(task, key)) {
                self.stopping.remove(&(task, before));
            }
            if let Some(stop) = stop
                && scope.is_none_or(|scope| scope.cases.contains(&stop.case))
            {
                self.stopping.insert((task, stop.case.clone()));
                self.stops.insert((task, key), stop.case);
            }
        }
    }
}

impl<'a> Marker<'a> {
    /// For any dead letter of these tasks. `None` if no case of the pipeline can be overtaken.
    pub(super) fn read(client: &'a PipelineClient, tasks: &[Partition]) -> Option<Self> {
        let order = &client.pipeline.policy.order;
        order
            .stops_overtaken_replays()
            .then(|| Self::new(Versions::empty(client), Tails::read(client, tasks)))
    }

    /// As [`Self::read`], but its memory does not grow with the keys of other dead letters.
    pub(super) fn read_for<'l>(
        client: &'a PipelineClient,
        letters: impl Iterator<Item = &'l DeadLetter>,
    ) -> Option<Self> {
        if !client.pipeline.policy.order.stops_overtaken_replays() {
            return None;
        }
        let mut versions = Versions::empty(client);
        let mut scope = Scope::default();
        let mut tasks = BTreeSet::new();
        for letter in letters {
            scope.keys.extend(versions.order_key(letter));
            scope.cases.insert(letter.id.clone());
            tasks.insert(letter.task);
        }
        let tails = Tails::read_in(client, &Vec::from_iter(tasks), Some(scope));
        Some(Self::new(versions, tails))
    }

    fn new(versions: Versions<'a>, tails: Result<Tails, DlqError>) -> Self {
        Self {
            // A caller without access to the state or the group can still list dead letters.
            tails: tails.unwrap_or_else(|_| Tails::empty()),
            versions,
        }
    }

    pub(super) fn mark(&mut self, letter: &mut DeadLetter) {
        if !letter.awaits_replay() || letter.arrived_overtaken() || self.tails.is_stop(letter) {
            return;
        }
        letter.overtaken = match self.versions.order_key(letter) {
            Some(key) => match self.tails.judge(letter, &key) {
                Some((_, Tracked::Clear)) => None,
                Some((_, Tracked::ClearWith(_))) => Some(Overtaken::UnlessTogether),
                Some((_, Tracked::Overtaken)) => Some(Overtaken::Yes),
                None => Some(Overtaken::Unknown),
            },
            // Its key may be in the source record, or in a value whose schema is unavailable.
            None => {
                let is_partial = letter.text(&name::PAYLOAD_REF).is_some();
                (is_partial || self.versions.check_decoded().is_err()).then_some(Overtaken::Unknown)
            }
        };
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::record::{header, record};
    use redrive_core::config::policy::OrderMode;
    use redrive_core::record::position::TopicName;
    use redrive_core::state::tail::tail_key;
    use redrive_core::state::{Stop, stop_key};
    use redrive_core::time::Timestamp;

    const TASK: Partition = Partition(0);
    const AT: Timestamp = Timestamp::from_millis(0);

    fn tails(mode: OrderMode, entries: Vec<(Bytes, Option<Bytes>)>) -> Tails {
        let order = OrderPolicy::from(mode);
        let mut tails = Tails::empty();
        tails.epochs.insert(TASK, OrderEpoch(7));
        for (key, value) in entries {
            tails.take(&order, TASK, &record(AT, Some(key), value, Vec::new()));
        }
        tails
    }

    fn letter(place: &str, case: &str) -> DeadLetter {
        let headers = vec![header(name::ORDER_PLACE, place), header(name::CASE, case)];
        DeadLetter::new(
            &TopicName::new("dlq"),
            TASK,
            record(AT, None, None, headers),
        )
    }

    fn tail(key: &str, floor: i64) -> (Bytes, Option<Bytes>) {
        let tail = Tail {
            epoch: OrderEpoch(7),
            first: Offset(3),
            last: Offset(9),
            floor: Some(Offset(floor)),
            at: AT,
        };
        (tail_key(key.as_bytes()), Some(tail.to_bytes()))
    }

    #[test]
    fn a_dead_letter_is_judged_by_the_last_tail_of_its_key() {
        let deleted = (tail_key(b"healed"), None);
        let entries = vec![tail("k", 5), tail("busy", 12), tail("healed", 3), deleted];
        let tails = tails(OrderMode::Key, entries);
        let judged = |key: &str, place| {
            let judged = tails.judge(&letter(place, "s/0/1#1"), key.as_bytes());
            judged.map(|(_, tracked)| tracked)
        };
        assert_eq!(judged("k", "7/5"), Some(Tracked::Clear));
        assert_eq!(judged("k", "7/3"), Some(Tracked::ClearWith(Offset(5))));
        assert_eq!(judged("k", "7/2"), Some(Tracked::Overtaken));
        assert_eq!(judged("busy", "7/9"), Some(Tracked::Overtaken));
        assert_eq!(judged("healed", "7/9"), Some(Tracked::Overtaken));
        assert_eq!(judged("k", "6/5"), None);
    }

    #[test]
    fn a_scope_keeps_only_the_tails_of_its_keys_and_the_stops_of_its_cases() {
        let mut tails = Tails::empty();
        tails.scope = Some(Scope {
            keys: [Bytes::from("k")].into(),
            cases: ["s/0/1#1".parse().unwrap()].into(),
        });
        let stop = |key: &[u8], case: &str| {
            let case = case.parse().unwrap();
            (stop_key(key), Some(Stop { case, since: AT }.to_bytes()))
        };
        let stops = [stop(b"k", "s/0/1#1"), stop(b"other", "s/0/2#1")];
        let order = OrderPolicy::from(OrderMode::Strict);
        for (key, value) in [tail("k", 5), tail("other", 5)].into_iter().chain(stops) {
            tails.take(&order, TASK, &record(AT, Some(key), value, Vec::new()));
        }
        assert_eq!((tails.tails.len(), tails.stops.len()), (1, 1));
        assert!(tails.is_stop(&letter("", "s/0/1#1")));
    }

    #[test]
    fn no_tail_covers_a_dead_letter_whose_key_has_been_in_another_task() {
        let tails = tails(OrderMode::Key, vec![tail("k", 5)]);
        let mut letter = letter("7/5", "s/0/1#1");
        letter.move_to(TASK);
        assert_eq!(tails.judge(&letter, b"k"), None);
    }

    #[test]
    fn only_the_current_case_of_a_stop_is_exempt_and_only_under_strict() {
        let stop = |case: &str| {
            let case = case.parse().unwrap();
            (stop_key(b"k"), Some(Stop { case, since: AT }.to_bytes()))
        };
        let exempt = |mode| {
            let tails = tails(mode, vec![stop("s/0/1#1"), stop("s/0/1#2")]);
            ["s/0/1#1", "s/0/1#2"].map(|case| tails.is_stop(&letter("", case)))
        };
        assert_eq!(exempt(OrderMode::Strict), [false, true]);
        assert_eq!(exempt(OrderMode::Key), [false, false]);
    }
}
