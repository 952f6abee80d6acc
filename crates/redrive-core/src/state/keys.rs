//! Rebuilds a task's per-key state from the state topic. The last entry of each key wins.

use std::collections::BTreeMap;
use std::time::Duration;

use super::{
    Applied, BadStateEntry, Blockers, EARLIER_BASES_KEY, EarlierBases, FailedRetries, GuardKey,
    Held, LatestState, OffsetBase, OffsetState, StateEntry, Stop, StoredAttempts, TaskClock,
    is_held_key, read_value,
};
use crate::config::policy::{OrderMode, OrderPolicy};
use crate::record::Header;
use crate::record::position::Offset;
use crate::state::commit_mark::ResumeState;
use crate::state::compact::{CompactMap, Pack, Reader, Unpack, Writer};
use crate::state::guard::{Entry, KeyHasher, VersionTable, fingerprint};
use crate::state::put_or_remove;
use crate::state::repartition::{Placed, Turns};
use crate::state::tail::Tail;
use crate::time::Timestamp;

/// A task's per-key state.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Keys {
    /// The newest applied version of each key.
    pub versions: VersionTable,
    /// The records that are held, by order key and position.
    pub held: CompactMap<(Vec<u8>, i64), HeldEntry>,
    /// The blockers of each key.
    pub blockers: CompactMap<Vec<u8>, Blockers>,
    pub failing: FailedRetries,
    /// The keys that dead letters have stopped.
    pub stops: CompactMap<Vec<u8>, Stop>,
    /// The tail of each key that has one, in any epoch.
    pub tails: BTreeMap<Vec<u8>, Tail>,
    /// How the keys were placed when the source last grew.
    pub placed: Option<Placed>,
    /// The keys that have not reached their final task since.
    pub turns: Turns,
    /// The task clock.
    pub clock: Duration,
    /// Whether an earlier owner had a tier that this one does not read, as during the rollout of a
    /// new tier.
    pub has_unread_tier: bool,
    /// Present under `guard = "latest"`.
    pub latest: Option<LatestState>,
    /// Present with `version = "offset"`.
    pub offsets: Option<OffsetState>,
    /// Whether repartitioning has moved keys since a task last recorded a position.
    pub has_grown: bool,
    /// Whether the task has ever started. A round gives a new task a position only in the source.
    pub has_run: bool,
    order: OrderPolicy,
    /// Unreadable entries by entry key. A later entry may replace them.
    bad: BTreeMap<Vec<u8>, BadStateEntry>,
}

/// The index entry of a held record. The record itself is re-read on release.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct HeldEntry {
    /// The entry's offset in the state topic.
    pub offset: Offset,
    /// About how many bytes of memory the record takes.
    pub weight: usize,
    /// The [`fingerprint`] of its value.
    pub tag: u64,
    /// Its timestamp in the source.
    pub stamp: Timestamp,
    /// The earliest time at which its gap times out, on the task clock.
    pub due: Duration,
    /// Whether the current ordering settings can release it.
    pub fits: bool,
}

impl Pack for HeldEntry {
    fn pack(&self, to: &mut Writer<'_>) {
        to.put(&self.offset).put(&self.weight).put(&self.tag);
        to.put(&self.stamp).put(&self.due).put(&self.fits);
    }
}

impl Unpack for HeldEntry {
    fn unpack(from: &mut Reader<'_>) -> Option<Self> {
        Some(Self {
            offset: from.take()?,
            weight: from.take()?,
            tag: from.take()?,
            stamp: from.take()?,
            due: from.take()?,
            fits: from.take()?,
        })
    }
}

impl Keys {
    /// Creates an empty state.
    pub fn for_order(hasher: KeyHasher, order: &OrderPolicy) -> Self {
        Self {
            versions: VersionTable::new(hasher),
            held: CompactMap::default(),
            blockers: CompactMap::default(),
            stops: CompactMap::default(),
            tails: BTreeMap::new(),
            placed: None,
            turns: Turns::default(),
            failing: FailedRetries::default(),
            clock: Duration::ZERO,
            has_unread_tier: false,
            latest: match &order.mode {
                OrderMode::Latest(rules) => Some(LatestState::new(hasher, rules)),
                OrderMode::None | OrderMode::Key | OrderMode::Strict | OrderMode::Contiguous(_) => {
                    None
                }
            },
            offsets: order.uses_offsets().then(OffsetState::default),
            has_grown: false,
            has_run: false,
            order: order.clone(),
            bad: BTreeMap::new(),
        }
    }

    /// Applies one record of the state topic, calling `headers` only if they are needed. Returns
    /// the entry if it is not about keys.
    ///
    /// # Errors
    ///
    /// Fails for a malformed key or lane position. Other unreadable entries are reported by
    /// [`Self::unreadable`].
    pub fn take_record<'a>(
        &mut self,
        offset: Offset,
        key: Option<&'a [u8]>,
        value: Option<&'a [u8]>,
        headers: impl FnOnce() -> Vec<Header>,
    ) -> Result<Option<StateEntry<'a>>, BadStateEntry> {
        let Some(entry) = self.read_entry(key, value)? else {
            return Ok(None);
        };
        match entry {
            StateEntry::Attempts(of) => self.take_attempts(of, value),
            StateEntry::Late(of) => self.take_guard(GuardKey::Late(of), value),
            StateEntry::OffsetBase => self.take_base(key.unwrap_or_default(), value),
            StateEntry::Forgotten(forgotten) => {
                if let Some(offsets) = &mut self.offsets {
                    offsets.forgotten = forgotten;
                }
            }
            StateEntry::Applied { key, applied } => self.apply(key, applied),
            StateEntry::Held {
                key: of,
                position,
                held: Some(held),
            } => {
                if let Err(bad) = self.take_held(offset, (of, position), &held, headers()) {
                    self.bad.insert(key.unwrap_or_default().to_vec(), bad);
                }
            }
            StateEntry::Held {
                key,
                position,
                held: None,
            } => drop(self.held.remove(&(key.to_vec(), position))),
            StateEntry::Blockers { key, blockers } => {
                self.failing.take(self.versions.hash(key), &headers());
                self.blockers.set(key, blockers.as_ref());
            }
            StateEntry::Stop { key, stop } => self.stops.set(key, stop.as_ref()),
            StateEntry::Tail { key, tail } => put_or_remove(&mut self.tails, key.to_vec(), tail),
            StateEntry::Clock(clock) => {
                self.clock = clock.map_or(Duration::ZERO, |TaskClock(clock)| clock)
            }
            StateEntry::Turn(key, turn) => self.turns.set(key, turn),
            StateEntry::Placed => {
                self.has_grown = true;
                self.placed = value.and_then(Placed::read);
                if let Some(offsets) = &mut self.offsets {
                    offsets.has_grown = true;
                }
                return Ok(Some(entry));
            }
            StateEntry::Position {
                ref lane,
                ref position,
            } => {
                self.has_grown = false;
                self.has_run |= lane != "source";
                if let Some(offsets) = &mut self.offsets
                    && lane == "source"
                {
                    offsets.checkpoint.clone_from(position);
                }
                return Ok(Some(entry));
            }
            StateEntry::Pause(_) => {
                self.has_grown = false;
                return Ok(Some(entry));
            }
            StateEntry::Finished(_)
            | StateEntry::VersionPrecision
            | StateEntry::JobSlot(_)
            | StateEntry::Withdrawn(..)
            | StateEntry::Return(_)
            | StateEntry::Deferred(_)
            | StateEntry::PausedTenants
            | StateEntry::Stage
            | StateEntry::Setting(_)
            | StateEntry::Unknown => return Ok(Some(entry)),
        }
        Ok(None)
    }

    /// Parses a record. Returns `None` if it does not matter, or is recorded as unreadable.
    fn read_entry<'a>(
        &mut self,
        key: Option<&'a [u8]>,
        value: Option<&'a [u8]>,
    ) -> Result<Option<StateEntry<'a>>, BadStateEntry> {
        // Without ordering, only held records left by earlier settings must be readable.
        let matters = self.order.keeps_state() || key.is_some_and(is_held_key);
        let entry = match StateEntry::read(key, value) {
            Ok(StateEntry::Applied { .. }) if !matters => {
                return Ok(None);
            }
            Err(
                bad @ (BadStateEntry::Applied { .. }
                | BadStateEntry::Held { .. }
                | BadStateEntry::Blockers { .. }
                | BadStateEntry::Clock { .. }),
            ) => {
                if matters {
                    self.bad.insert(key.unwrap_or_default().to_vec(), bad);
                }
                return Ok(None);
            }
            other => other?,
        };
        if !self.bad.is_empty() {
            self.bad.remove(key.unwrap_or_default());
        }
        Ok(Some(entry))
    }

    fn take_attempts(&mut self, of: &[u8], value: Option<&[u8]>) {
        self.take_guard(GuardKey::Attempts(of), value);
        if let Some(offsets) = &mut self.offsets {
            let stored = value.and_then(StoredAttempts::read);
            offsets.highest = offsets
                .highest
                .max(stored.and_then(|stored| stored.attempts.highest()));
        }
    }

    /// Indexes the held record at `position` of the order key `of`, whose entry is at `offset`.
    fn take_held(
        &mut self,
        offset: Offset,
        (of, position): (&[u8], i64),
        held: &Held<'_>,
        headers: Vec<Header>,
    ) -> Result<(), BadStateEntry> {
        let envelope = held
            .envelope(headers)
            .map_err(|problem| BadStateEntry::Held {
                key: of.to_vec(),
                place: position,
                problem: problem.to_string(),
            })?;
        if let Some(offsets) = &mut self.offsets {
            offsets.highest = offsets.highest.max(envelope.version);
        }
        let entry = HeldEntry {
            offset,
            weight: envelope.weight(),
            tag: fingerprint(held.value),
            fits: held.is_releasable(&self.order, (of, position), &envelope),
            due: held.due,
            stamp: envelope.origin_timestamp,
        };
        self.held.insert(&(of.to_vec(), position), &entry);
        Ok(())
    }

    /// Returns whether a task needs this state. Without an order, it only clears up after an earlier one.
    pub fn is_needed(&self) -> bool {
        self.order.keeps_state() || !self.held.is_empty() || !self.blockers.is_empty()
    }

    /// Returns an unreadable entry that no later entry has replaced.
    pub fn unreadable(&self) -> Option<&BadStateEntry> {
        self.bad.values().next()
    }

    /// Returns how many of the held records counted in the last commit are missing.
    pub fn lost(&self, resume: ResumeState) -> usize {
        match resume {
            ResumeState::Holding(count) if !self.has_grown => count.saturating_sub(self.held.len()),
            ResumeState::Holding(_) | ResumeState::On | ResumeState::Stale => 0,
        }
    }

    /// Returns how many held records the current ordering settings would never release, or would
    /// release out of order.
    pub fn misfits(&self) -> usize {
        self.held.values().filter(|entry| !entry.fits).count()
    }

    /// Returns how many stopped keys the current ordering settings would let continue.
    pub fn ignored_stops(&self) -> usize {
        if self.order.is_strict() {
            0
        } else {
            self.stops.len()
        }
    }

    /// Returns how many keys have a backlog that was given up, and that the current ordering settings would
    /// send to the handler.
    pub fn ignored_backlogs(&self) -> usize {
        if self.order.parks() {
            return 0;
        }
        let blockers = self.blockers.values();
        blockers.filter(|of| of.given_up.is_some()).count()
    }

    fn take_guard(&mut self, key: GuardKey<'_>, value: Option<&[u8]>) {
        if let Some(latest) = &mut self.latest
            && let Err(bad) = latest.take(key, value, &self.versions)
        {
            self.bad.insert(key.to_bytes().to_vec(), bad);
        }
    }

    fn take_base(&mut self, key: &[u8], value: Option<&[u8]>) {
        let Some(offsets) = &mut self.offsets else {
            return;
        };
        let bad = BadStateEntry::of_version(key);
        let taken = if key == EARLIER_BASES_KEY {
            read_value(value, EarlierBases::read, bad).map(|earlier| offsets.earlier = earlier)
        } else {
            read_value(value, OffsetBase::read, bad).map(|stored| {
                offsets.stored = stored;
                offsets.has_grown = false;
            })
        };
        if let Err(bad) = taken {
            self.bad.insert(key.to_vec(), bad);
        }
    }

    fn apply(&mut self, key: &[u8], applied: Option<Applied<'_>>) {
        let hash = self.versions.hash(key);
        match applied {
            Some(Applied {
                version,
                first,
                skipped_from,
                fingerprint,
                ..
            }) => {
                // After a switch from another guard, the sequence starts at the applied version.
                let entry = if self.order.mode.is_contiguous() {
                    Entry {
                        version,
                        tag: first.unwrap_or(version).as_tag(),
                        skipped_from,
                    }
                } else {
                    Entry::new(version, fingerprint)
                };
                self.versions.set(hash, entry);
            }
            None => drop(self.versions.remove(hash)),
        }
        if let Some(latest) = &mut self.latest {
            latest.take_applied((hash, key), applied, &self.versions);
        }
    }
}
