//! The contents of a task's state partition: lane positions and key versions.

use std::collections::BTreeMap;
use std::fmt;

use rdkafka::error::KafkaError;

use crate::client::error::ClientError;
use crate::transaction::stored_topology::Settings;
use redrive_core::config::policy::OrderPolicy;
use redrive_core::operator::case::CaseFloor;
use redrive_core::record::Header;
use redrive_core::record::mask::Mask;
use redrive_core::record::position::Offset;
use redrive_core::redact::{Redaction, Redactor};
use redrive_core::state::deferred::StoredDeferrals;
use redrive_core::state::finished::FinishedEntries;
use redrive_core::state::guard::KeyHasher;
use redrive_core::state::job_slots::StoredJobSlots;
use redrive_core::state::last_commit::CommitEntry;
use redrive_core::state::loss::{self, Lost};
use redrive_core::state::repartition::{Barrier, Placed, closes_task};
use redrive_core::state::returns::StoredReturns;
use redrive_core::state::{
    BadStateEntry, Keys, LanePosition, Pause, Setting, StateEntry, Withdrawn,
};
use redrive_core::text::count::agreeing;

/// The latest position of each lane, keyed by the lane's stored name.
pub(super) type Positions = BTreeMap<String, LanePosition>;

/// A task's state, restored from one partition of the state topic.
#[derive(Debug, Default)]
pub(super) struct RestoredState {
    pub(super) positions: Positions,
    /// Per-key state. Present only if the task [needs](Keys::is_needed) it.
    pub(super) keys: Option<Box<Keys>>,
    pub(super) gate: Barrier,
    pub(super) placed: Option<Placed>,
    pub(super) pause: Option<Pause>,
    pub(super) withdrawn: Withdrawn,
    pub(super) job_slots: StoredJobSlots,
    pub(super) finished: FinishedEntries,
    pub(super) deferrals: StoredDeferrals,
    pub(super) settings: Settings,
    pub(super) case_floor: Option<CaseFloor>,
    pub(super) loss: Option<Lost>,
    pub(super) returns: StoredReturns,
    pub(super) last_commit: Option<CommitEntry>,
}

/// Why the positions are not known yet.
#[derive(Debug)]
pub(super) enum NotRead {
    /// The partition has not been read completely.
    Yet(String),
    /// The state is unusable until an operator follows this message.
    Unusable(String),
    Growing(GrowthWait),
    /// The client has failed permanently.
    Never(ClientError),
}

/// Why a task cannot start before the next round of a growth.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum GrowthWait {
    /// These topics of redrive lack the task's partition.
    Partitions(String),
    New,
    Closed,
}

impl fmt::Display for GrowthWait {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Partitions(topics) => write!(f, "the source has grown, and {topics}"),
            Self::New => f.write_str("the partition is new, and other tasks have its keys"),
            Self::Closed => f.write_str("repartitioning has not finished"),
        }
    }
}

impl From<ClientError> for NotRead {
    fn from(error: ClientError) -> Self {
        Self::Never(error)
    }
}

impl From<KafkaError> for NotRead {
    fn from(error: KafkaError) -> Self {
        Self::Yet(error.to_string())
    }
}

/// The latest entries read so far.
pub(super) struct Entries {
    positions: BTreeMap<String, Result<LanePosition, BadStateEntry>>,
    keys: Box<Keys>,
    /// Everything but the positions and the keys.
    rest: RestoredState,
}

impl Entries {
    pub(super) fn new((hasher, order): &(KeyHasher, OrderPolicy)) -> Self {
        Self {
            positions: BTreeMap::new(),
            keys: Box::new(Keys::for_order(*hasher, order)),
            rest: RestoredState::default(),
        }
    }

    /// Whether a round of a growth keeps the task from starting.
    pub(super) const fn is_closed(&self) -> bool {
        self.rest.gate.is_closed
    }

    /// Returns the cause and the remedy if the state is unusable.
    pub(super) fn unusable(&self, mask: &Mask) -> Option<String> {
        let mut positions = self
            .positions
            .values()
            .filter_map(|position| position.as_ref().err());
        // Without its position, a lane would silently start at the wrong offset. Without its
        // version, a key would accept any record.
        // This text is logged, so it does not name the key of a record.
        let of_lane = positions
            .next()
            .map(|bad| (bad, Redactor::without_record(mask, Redaction::Masked)));
        let of_record = self
            .keys
            .unreadable()
            .map(|bad| (bad, Redactor::for_names(true, Redaction::Masked)));
        if let Some((bad, redactor)) = of_lane.or(of_record) {
            let bad = redactor.quoting_key(&bad.to_string(), bad.quoted_key());
            return Some(format!(
                "{bad}; a newer redrive may have written it: run that version, or rewrite the entry, which `redrive versions verify` names"
            ));
        }
        if !self.rest.deferrals.is_readable() {
            return Some(
                "the list of deferred records cannot be read; a newer redrive may have written it: run that version".to_owned(),
            );
        }
        let stopped = self.keys.ignored_stops();
        if stopped > 0 {
            return Some(format!(
                "{} stopped by a dead letter; run with `order = \"strict\"`, and replay or close the cases that `redrive versions ls --held` lists",
                agreeing(stopped, "key is", "keys are")
            ));
        }
        let given_up = self.keys.ignored_backlogs();
        if given_up > 0 {
            return Some(format!(
                "{} a backlog that was given up; run with the previous `order` until its records are dead letters",
                agreeing(given_up, "key has", "keys have")
            ));
        }
        let misfits = self.keys.misfits();
        (misfits > 0).then(|| format!(
            "{} held under a different `order`; run with the previous one until `redrive versions ls --held` lists nothing; see docs/reference/ordering.md#change-the-order", agreeing(misfits, "record was", "records were")
        ))
    }

    /// Applies one record.
    pub(super) fn take(
        &mut self,
        offset: Offset,
        key: Option<&[u8]>,
        value: Option<&[u8]>,
        headers: impl FnOnce() -> Vec<Header>,
    ) {
        let entry = self.keys.take_record(offset, key, value, headers);
        match entry {
            Ok(Some(StateEntry::Position {
                lane,
                position: Some(position),
            })) => {
                self.positions.insert(lane, Ok(position));
            }
            Ok(Some(StateEntry::Position {
                lane,
                position: None,
            })) => drop(self.positions.remove(&lane)),
            Ok(Some(StateEntry::Pause(pause))) => self.rest.pause = pause,
            Ok(Some(StateEntry::Stage)) => {
                self.rest.gate.is_closed = value.is_some_and(closes_task);
            }
            Ok(Some(StateEntry::Placed)) => {
                self.rest.gate.is_placed = value.is_some();
                self.rest.placed = value.and_then(Placed::read);
            }
            Ok(Some(StateEntry::Withdrawn(lane, offset))) => {
                self.rest.withdrawn.set(lane, offset, value)
            }
            Ok(Some(StateEntry::Return(id))) => self.rest.returns.set(id, value),
            Ok(Some(StateEntry::JobSlot(id))) => self.rest.job_slots.set(id, value),
            Ok(Some(StateEntry::Finished(lane))) => self.rest.finished.set(lane, value),
            Ok(Some(StateEntry::Deferred(_) | StateEntry::PausedTenants)) => {
                self.rest.deferrals.take(offset, key, value);
            }
            Ok(Some(StateEntry::Setting(Setting::CaseFloor))) => {
                self.rest.case_floor = value.and_then(CaseFloor::from_value);
            }
            Ok(Some(StateEntry::Setting(Setting::Loss))) => {
                self.rest.loss = value.and_then(loss::from_value);
            }
            Ok(Some(StateEntry::Setting(Setting::Commit))) => {
                self.rest.last_commit = value.and_then(CommitEntry::from_value);
            }
            Ok(Some(StateEntry::Setting(setting))) => self.rest.settings.set(setting, value),
            Ok(
                None
                | Some(
                    StateEntry::Applied { .. }
                    | StateEntry::Held { .. }
                    | StateEntry::Blockers { .. }
                    | StateEntry::Stop { .. }
                    | StateEntry::Clock(_)
                    | StateEntry::Attempts(_)
                    | StateEntry::Late(_)
                    | StateEntry::OffsetBase
                    | StateEntry::Forgotten(_)
                    | StateEntry::Tail { .. }
                    | StateEntry::Turn(..)
                    | StateEntry::VersionPrecision
                    | StateEntry::Unknown,
                ),
            ) => {}
            Err(BadStateEntry::Key) => {
                tracing::debug!("the state topic has a key that redrive did not write")
            }
            Err(bad) => {
                if let BadStateEntry::Position { lane, .. } = &bad {
                    self.positions.insert(lane.clone(), Err(bad));
                }
            }
        }
    }

    /// Builds the state, omitting unreadable entries.
    pub(super) fn into_state(self) -> RestoredState {
        let positions = self.positions.into_iter();
        let positions = positions
            .filter_map(|(lane, position)| Some((lane, position.ok()?)))
            .collect();
        RestoredState {
            positions,
            keys: self.keys.is_needed().then_some(self.keys),
            ..self.rest
        }
    }
}
