//! What is held behind the keys of a task, and what holds those keys up.
//!
//! One mechanism for records that came before their version and for those that are parked behind a failing one. A held record
//! has a place among those of its key: its version where the guard counts, else the order of arrival. It stands in the state
//! topic from the commit that holds it to the commit of its fate; in between it may be released into `Lane::Held` any number
//! of times.
//!
//! What holds a key up is followed twice: as settled, which decides what becomes of the next record of the key, and as
//! committed, from which the entry of the state topic is made by the records that a transaction takes.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use foldhash::fast::FixedState;
use hashbrown::HashMap;

use crate::window::{Disposition, Settled};
use ages::Ages;
use blocking::update_blockers;
use bodies::Bodies;
use gaps::{Gaps, HeldAt};
use orphans::OrphanCheck;
use redrive_core::envelope::Envelope;
use redrive_core::guard::{KeyHash, Version, fingerprint};
use redrive_core::position::Offset;
use redrive_core::state::{Blockers, HeldEntry};
use redrive_core::time::Timestamp;
use reload::Reload;

mod ages;
mod blocking;
mod bodies;
pub(super) mod gaps;
pub(super) mod orphans;
mod reload;

/// Everything that is held in a task, and what holds its keys up.
#[derive(Debug)]
pub(crate) struct HeldRecords {
    keys: HashMap<KeyHash, KeyState, FixedState>,
    /// The gaps before held versions.
    pub(crate) gaps: Gaps,
    /// Keys of which a record may be released.
    ready: BTreeSet<KeyHash>,
    /// Keys with as many records behind them as may be; those that are in the window then are held all the same.
    full: BTreeSet<KeyHash>,
    /// How many that is; `None` where nothing must wait for that.
    per_key: Option<usize>,
    /// How many records are held.
    count: usize,
    /// How many stand in the state topic.
    stored: usize,
    pub(crate) ages: Ages,
    pub(crate) bodies: Bodies,
    /// The last entry of a held record in the state topic.
    last_stored: Option<Offset>,
    reload: Reload,
    pub(crate) orphan_check: Option<OrphanCheck>,
    /// Keys of which the state topic says more than [`KeyState::committed`], with their bytes.
    outdated: BTreeMap<KeyHash, Bytes>,
    /// The next offset of `Lane::Held`.
    next: Offset,
}

/// What is known of one key.
#[derive(Debug, Default)]
pub(crate) struct KeyState {
    pub(crate) records: BTreeMap<i64, HeldRecord>,
    /// What holds it up as everything stands that is settled.
    pub(crate) blockers: Blockers,
    /// The same as the state topic has it.
    pub(crate) committed: Blockers,
    /// The order key itself, once a record of it was in a tier.
    name: Bytes,
}

/// A held record.
#[derive(Clone, Debug)]
pub(crate) struct HeldRecord {
    pub(crate) stage: HeldStage,
    body: Body,
    /// The [`fingerprint`] of its value.
    pub(crate) tag: u64,
    /// Its timestamp in the source.
    timestamp: Timestamp,
}

/// Where the bytes of a held record are.
#[derive(Clone, Debug)]
enum Body {
    /// In memory: where its entry stands is not known.
    Here(Arc<Envelope>),
    /// At this offset of the state topic, and maybe among the [`Bodies`].
    At { offset: Offset, weight: usize },
}

/// How far a held record has come.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum HeldStage {
    /// Its hold is settled and not committed.
    Settled,
    /// It stands in the state topic.
    Held,
    /// It was released into `Lane::Held` at this offset, and its fate is not committed.
    Released(Offset),
}

/// What is to be released next of a key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum NextRelease {
    /// The record at this place goes to its turn.
    Deliver(i64),
    /// The record at this place follows a dead one.
    FollowDead(i64),
}

impl KeyState {
    fn is_empty(&self) -> bool {
        self.records.is_empty() && self.blockers.is_empty() && self.committed.is_empty()
    }

    /// Whether anything is held that is not released.
    pub(crate) fn has_unreleased(&self) -> bool {
        // They are released in the order of their places.
        let last = self.records.last_key_value();
        last.is_some_and(|(_, record)| !matches!(record.stage, HeldStage::Released(_)))
    }

    /// The place of a further record that is held in the order of arrival.
    pub(crate) fn next_position(&self) -> i64 {
        self.records
            .last_key_value()
            .map_or(0, |(last, _)| last.saturating_add(1))
    }

    /// Whether the gap between the newest applied version and this one may still close by what is there: one in between waits for
    /// its retry, or the next one is on its way. Any other that is held or put aside waits itself, and all would wait for ever.
    pub(crate) fn gap_may_close(&self, newest: Option<Version>, version: Version) -> bool {
        let missing =
            |found: Version| newest.is_none_or(|newest| found > newest) && found < version;
        let is_there =
            |Version(next)| self.records.contains_key(&next) || self.blockers.aside.contains(&next);
        self.blockers
            .waiting
            .iter()
            .any(|blocker| blocker.version.is_some_and(missing))
            || newest.and_then(Version::next).is_some_and(is_there)
    }
}

impl HeldRecords {
    pub(crate) fn new(seed: u64, per_key: Option<usize>) -> Self {
        Self {
            keys: HashMap::with_hasher(FixedState::with_seed(seed)),
            gaps: Gaps::default(),
            ready: BTreeSet::new(),
            full: BTreeSet::new(),
            per_key,
            count: 0,
            stored: 0,
            ages: Ages::default(),
            bodies: Bodies::default(),
            last_stored: None,
            reload: Reload::default(),
            orphan_check: None,
            outdated: BTreeMap::new(),
            next: Offset(0),
        }
    }

    /// A record that stands in the state topic.
    pub(crate) fn restore(
        &mut self,
        (key, position): HeldAt,
        entry: HeldEntry,
        due: Option<Duration>,
    ) {
        if let Some(due) = due {
            self.gaps.open((key, position), due);
        }
        let HeldEntry {
            offset,
            weight,
            tag,
            stamp: timestamp,
            ..
        } = entry;
        self.ages.add(timestamp);
        self.stored = self.stored.saturating_add(1);
        self.last_stored = self.last_stored.max(Some(offset));
        let record = HeldRecord {
            stage: HeldStage::Held,
            body: Body::At { offset, weight },
            tag,
            timestamp,
        };
        self.count = self.count.saturating_add(1);
        self.keys
            .entry(key)
            .or_default()
            .records
            .insert(position, record);
        self.ready.insert(key);
        self.prune(key);
    }

    /// What the state topic says holds a key up.
    pub(crate) fn restore_blockers(&mut self, key: KeyHash, name: Bytes, blockers: Blockers) {
        let state = self.keys.entry(key).or_default();
        state.name = name;
        state.committed = blockers.clone();
        state.blockers = blockers;
        self.ready.insert(key);
    }

    pub(crate) fn get(&self, key: KeyHash) -> Option<&KeyState> {
        self.keys.get(&key)
    }

    /// Takes note of a record of a key that is settled.
    pub(crate) fn on_settled(&mut self, key: KeyHash, settled: &Settled, is_contiguous: bool) {
        if let Disposition::Hold { position, due } = settled.fate {
            let tag = fingerprint(settled.envelope.value.as_deref());
            let body = Body::Here(Arc::clone(&settled.envelope));
            let record = HeldRecord {
                stage: HeldStage::Settled,
                body,
                tag,
                timestamp: settled.envelope.origin_timestamp,
            };
            self.ages.add(record.timestamp);
            self.count = self.count.saturating_add(1);
            let state = self.keys.entry(key).or_default();
            if let Some(gone) = state.records.insert(position, record) {
                self.on_removed(key, position, &gone);
            }
            if is_contiguous {
                self.gaps.open((key, position), due);
            }
        }
        let waits = matches!(
            settled.fate,
            Disposition::Retry { .. } | Disposition::Hop { .. }
        );
        if waits || settled.dead.is_some() || self.keys.contains_key(&key) {
            update_blockers(&mut self.keys.entry(key).or_default().blockers, settled);
            self.prune(key);
        }
    }

    /// What holds a key up once records of it are committed, in the order in which they were settled; `None` where the state
    /// topic has that already.
    pub(crate) fn blockers_after<'a>(
        &self,
        key: KeyHash,
        settled: impl Iterator<Item = &'a Settled>,
    ) -> Option<Blockers> {
        let empty = Blockers::default();
        let committed = self.keys.get(&key).map_or(&empty, |state| &state.committed);
        let mut after = committed.clone();
        settled.for_each(|settled| update_blockers(&mut after, settled));
        (after != *committed || self.outdated.contains_key(&key)).then_some(after)
    }

    /// Takes note of a committed record of a key; `stored` is where its entry stands, if it is held.
    pub(crate) fn on_committed(
        &mut self,
        (key, name): (KeyHash, &[u8]),
        settled: &Settled,
        stored: Option<Offset>,
    ) {
        self.stored = self.stored_after([settled]);
        // Where a later record has settled what this one began, the key may be forgotten already.
        let state = self.keys.entry(key).or_default();
        update_blockers(&mut state.committed, settled);
        if state.committed.in_tiers() && state.name.is_empty() {
            state.name = Bytes::copy_from_slice(name);
        }
        if let Some(position) = settled.held {
            let released = HeldStage::Released(settled.id.offset);
            if state
                .records
                .get(&position)
                .is_some_and(|record| record.stage == released)
                && let Some(gone) = state.records.remove(&position)
            {
                self.on_removed(key, position, &gone);
            }
        }
        let Some(state) = self.keys.get_mut(&key) else {
            return;
        };
        if let Disposition::Hold { position, .. } = settled.fate
            && let Some(record) = state.records.get_mut(&position)
            && record.stage == HeldStage::Settled
        {
            record.stage = HeldStage::Held;
            // A state topic that was made anew tells offsets once more, and each must stand for one record.
            if let Some(offset) = stored.filter(|_| stored > self.last_stored) {
                self.last_stored = stored;
                record.body = Body::At {
                    offset,
                    weight: settled.envelope.weight(),
                };
                self.bodies.keep(offset, Arc::clone(&settled.envelope));
            }
        }
        self.ready.insert(key);
        self.prune(key);
    }

    /// Sets what holds a key up anew: the fate of one of its settled records has changed. `settled`: those that are not
    /// committed, in their order.
    pub(crate) fn rebuild_blockers<'a>(
        &mut self,
        key: KeyHash,
        settled: impl Iterator<Item = &'a Settled>,
    ) {
        let Some(state) = self.keys.get_mut(&key) else {
            return;
        };
        let mut blockers = state.committed.clone();
        settled.for_each(|settled| update_blockers(&mut blockers, settled));
        state.blockers = blockers;
        self.ready.insert(key);
        self.prune(key);
    }

    /// The hold of a record is taken back.
    pub(crate) fn cancel_hold(&mut self, key: KeyHash, position: i64) {
        if let Some(state) = self.keys.get_mut(&key)
            && state
                .records
                .get(&position)
                .is_some_and(|record| record.stage == HeldStage::Settled)
            && let Some(gone) = state.records.remove(&position)
        {
            self.on_removed(key, position, &gone);
            self.prune(key);
        }
    }

    /// A record is held no more.
    fn on_removed(&mut self, key: KeyHash, position: i64, record: &HeldRecord) {
        self.ages.remove(record.timestamp);
        self.gaps.forget((key, position));
        self.count = self.count.saturating_sub(1);
    }

    /// How many records are held.
    pub(crate) const fn count(&self) -> usize {
        self.count
    }

    /// How many stand in the state topic once these records are committed.
    pub(crate) fn stored_after<'a>(&self, settled: impl IntoIterator<Item = &'a Settled>) -> usize {
        let change = |settled: &Settled| {
            isize::from(settled.fate.hold_position().is_some())
                - isize::from(settled.held.is_some())
        };
        self.stored
            .saturating_add_signed(settled.into_iter().map(change).sum())
    }

    /// Forgets a key that holds nothing up any more, and sees whether there is room behind it.
    fn prune(&mut self, key: KeyHash) {
        let held = self.keys.get(&key).map_or(0, |state| state.records.len());
        if self.per_key.is_some_and(|most| held >= most) {
            self.full.insert(key);
        } else {
            self.full.remove(&key);
        }
        if self.keys.get(&key).is_some_and(KeyState::is_empty) {
            self.keys.remove(&key);
            self.ready.remove(&key);
        }
    }

    /// A record of a key may be to be released.
    pub(crate) fn wake(&mut self, key: KeyHash) {
        if self.keys.contains_key(&key) {
            self.ready.insert(key);
        }
    }

    /// The next key of which a record may be released.
    pub(crate) fn pop_ready(&mut self) -> Option<KeyHash> {
        self.ready.pop_first()
    }

    /// What of a key is to be released next: `next` is the version that it may be, where the guard counts.
    pub(crate) fn next_release(
        &self,
        key: KeyHash,
        is_contiguous: bool,
        next: Option<Version>,
    ) -> Option<NextRelease> {
        let state = self.keys.get(&key)?;
        if is_contiguous {
            let is_held = |position: &i64| {
                state
                    .records
                    .get(position)
                    .is_some_and(|record| record.stage == HeldStage::Held)
            };
            let mut due = state.records.range(..=next.map_or(i64::MAX, |next| next.0));
            let first = due
                .find(|(_, record)| record.stage == HeldStage::Held)
                .map(|(position, _)| *position);
            return first
                .or_else(|| self.gaps.expired(key).find(is_held))
                .map(NextRelease::Deliver);
        }
        // Strictly one after another: the first must be committed before any other can be released.
        let is_first = |record: &HeldRecord| !matches!(record.stage, HeldStage::Released(_));
        let (position, record) = state.records.iter().find(|(_, record)| is_first(record))?;
        if record.stage != HeldStage::Held {
            return None;
        }
        let followed_to = state
            .blockers
            .dead
            .as_ref()
            .and_then(|dead| dead.followed_to);
        if followed_to.is_some_and(|last| *position <= last) {
            return Some(NextRelease::FollowDead(*position));
        }
        state
            .blockers
            .waiting
            .is_empty()
            .then_some(NextRelease::Deliver(*position))
    }

    /// Releases a held record: its offset in `Lane::Held`. One that is not in memory is to be [recalled](Self::recall) instead.
    pub(crate) fn release(
        &mut self,
        key: KeyHash,
        position: i64,
    ) -> Option<(Offset, Arc<Envelope>)> {
        let record = self.keys.get_mut(&key)?.records.get_mut(&position)?;
        let envelope = match &record.body {
            Body::Here(envelope) => Arc::clone(envelope),
            Body::At { offset, .. } => {
                let Some(envelope) = self.bodies.take(*offset) else {
                    self.reload.wanted.insert(*offset, (key, position));
                    return None;
                };
                envelope
            }
        };
        let offset = self.next;
        record.stage = HeldStage::Released(offset);
        self.next = offset.next();
        Some((offset, envelope))
    }

    fn record(&mut self, key: KeyHash, position: i64) -> Option<&mut HeldRecord> {
        self.keys.get_mut(&key)?.records.get_mut(&position)
    }

    /// A released record is held again, as it was.
    pub(crate) fn cancel_release(&mut self, key: KeyHash, position: i64) {
        let record = self.record(key, position);
        if let Some(record) = record.filter(|record| matches!(record.stage, HeldStage::Released(_)))
        {
            record.stage = HeldStage::Held;
        }
    }

    /// Whether as many records as may be are held behind a key, and the source must wait.
    pub(crate) fn is_full(&self) -> bool {
        !self.full.is_empty()
    }
}
