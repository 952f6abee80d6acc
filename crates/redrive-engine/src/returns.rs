//! A task's records of what it has returned to a team's own consumer.
//!
//! An entry changes in memory as soon as a record is settled, because the failure of a return can
//! arrive before the result of its transaction. Each record writes the entry as it has left it. The
//! current entry could commit the report of a failure whose own fate is then lost in a crash, and the
//! next owner would drop that failure as a duplicate.

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet};

use redrive_core::config::policy::Policy;
use redrive_core::failure::outcome::{Output, OutputName};
use redrive_core::record::class::Reason;
use redrive_core::record::envelope::{DeliveryId, Envelope};
use redrive_core::record::headers::first_origin::FirstOrigin;
use redrive_core::record::headers::report::{FailureReport, HistoryId, ReturnToken, Returned};
use redrive_core::record::position::Origin;
use redrive_core::state::returns::{
    PlacementHash, ReturnEntry, StoredReturns, content_hash, history, identity_hash, origin_hash,
};
use redrive_core::time::Timestamp;
use redrive_core::worker::event::Write;

use self::table::Table;
use crate::delivery::Disposition;
use crate::write;
use crate::write::{KeyValue, MAX_RECORDS};

mod table;

/// The upper bound of [`most_equal`].
const MOST_EQUAL: usize = 100;

#[derive(Debug, Default)]
pub(crate) struct Returns {
    seed: u64,
    table: Table,
    /// What the uncommitted records write.
    staged: BTreeMap<DeliveryId, Change>,
    /// The staged failures that confirm a return, each with the confirmed number before it.
    confirming: BTreeMap<HistoryId, Vec<(DeliveryId, u32)>>,
    /// Entries that only the state topic still has.
    expired: BTreeSet<HistoryId>,
    /// Those that the next or the open transaction deletes.
    deleting: BTreeSet<HistoryId>,
}

/// The new value of an entry.
pub(crate) type Change = (HistoryId, ReturnEntry);

/// What a failure is to the earlier returns.
pub(crate) enum Match {
    /// The first failure of its record.
    New,
    /// It continues the attempts of this entry, and its history if the entry has one.
    Earlier(ReturnEntry, Option<Change>),
    /// The same failure has been reported before.
    Duplicate,
    /// It claims to be a return, and is none that this task knows.
    Unmatched,
}

impl Returns {
    pub(crate) fn new(seed: u64) -> Self {
        Self {
            seed,
            ..Self::default()
        }
    }

    pub(crate) fn restore(&mut self, stored: StoredReturns) {
        for (id, entry) in stored.0 {
            self.table.insert(id, entry);
        }
    }

    pub(crate) fn find(
        &self,
        report: &FailureReport,
        envelope: &Envelope,
        policy: &Policy,
    ) -> Match {
        let fingerprint = content_hash(envelope);
        let origin = report.origin.as_ref();
        let identities = match report.returned {
            Returned::As(token) => return self.find_by_token(token, fingerprint, policy),
            Returned::Unidentified => [None; 2],
            // Another origin or other headers show that it is another record with the same content.
            Returned::Unknown => {
                let of_release = origin.map_or(0, origin_hash);
                [identity_of(envelope, origin, policy), of_release].map(Some)
            }
        };
        let open_with = |identity| self.table.open_with(fingerprint, identity);
        if let Some((id, entry)) = identities.into_iter().find_map(open_with) {
            let closed = ReturnEntry {
                is_open: false,
                history: None,
                ..entry.clone()
            };
            return Match::Earlier(entry.clone(), Some((id, closed)));
        }
        let closed_with = |identity| self.table.closed_with(fingerprint, identity);
        match identities.into_iter().find_map(closed_with) {
            _ if report.returned == Returned::Unidentified => Match::Unmatched,
            // A publisher that drops the token, and has a new origin or header each time, would loop.
            None if self.table.has_unconfirmed(fingerprint, most_equal(policy)) => Match::Unmatched,
            None => Match::New,
            Some(_) if origin.is_some() => Match::Duplicate,
            // It may be an equal record, which must not be lost, or a second report, which must not
            // start again.
            Some((_, entry)) => Match::Earlier(entry.clone(), None),
        }
    }

    fn find_by_token(&self, token: ReturnToken, fingerprint: u64, policy: &Policy) -> Match {
        let is_issued = |entry: &&ReturnEntry| {
            token.number <= entry.returns && entry.check(token.number) == token.check
        };
        let Some(entry) = self.table.get(token.history).filter(is_issued) else {
            return Match::Unmatched;
        };
        if token.number <= entry.confirmed {
            // Other content shows that the consumer has passed the token on to another record.
            return if entry.fingerprint == fingerprint {
                Match::Duplicate
            } else {
                Match::Unmatched
            };
        }
        let mut earlier = entry.clone();
        let mut after = entry.clone();
        if token.number == entry.confirmed.saturating_add(1) {
            after.confirmed = token.number;
        } else {
            // The earlier return may be that of an equal record, whose failure must still count. So a
            // second report of this one cannot be told, and must use up an attempt.
            let is_last = entry.attempt.saturating_add(1) >= policy.schedule.most_attempts();
            after.attempt = entry.attempt.saturating_add(u32::from(!is_last));
        }
        if token.number == entry.returns {
            after.is_open = false;
            after.history = None;
            after.fingerprint = fingerprint;
        } else {
            // An equal record without a token has continued the history meanwhile.
            earlier.history = None;
        }
        Match::Earlier(earlier, Some((token.history, after)))
    }

    /// The entry for a first failure that names its origin, and is retried.
    pub(crate) fn first_entry(
        &self,
        envelope: &Envelope,
        named: &Origin,
        policy: &Policy,
        now: Timestamp,
    ) -> Change {
        let (id, mut entry) = self.entry_of(envelope, policy, now);
        entry.identity = identity_of(envelope, Some(named), policy);
        (id, entry)
    }

    /// Makes the success of the built-in handler a return. Its output comes from the envelope, so
    /// that neither the codec nor tracing changes a byte.
    pub(crate) fn on_settled(
        &mut self,
        delivery: DeliveryId,
        envelope: &Envelope,
        fate: Disposition,
        policy: &Policy,
        now: Timestamp,
    ) -> Disposition {
        let (Some(return_to), Disposition::Emit(_)) = (policy.return_to(), &fate) else {
            return fate;
        };
        let (id, mut entry) = self.entry_of(envelope, policy, now);
        entry.returns = entry.returns.saturating_add(1);
        entry.is_open = true;
        entry.history = history::encode(envelope);
        let token = ReturnToken {
            scope: ReturnToken::scope_of(return_to),
            task: delivery.partition,
            history: id,
            number: entry.returns,
            check: entry.check(entry.returns),
        };
        self.stage(delivery, (id, entry));
        let mut headers = envelope.foreign.clone();
        headers.extend(
            FirstOrigin::of(envelope)
                .into_iter()
                .flat_map(FirstOrigin::headers),
        );
        headers.push(token.header());
        Disposition::Emit(vec![
            Output::new(
                OutputName::Main,
                envelope.key.clone(),
                envelope.value.clone(),
            )
            .with_headers(headers),
        ])
    }

    /// The broker has refused a return, so no failure may continue its history.
    pub(crate) fn on_refused(&mut self, delivery: DeliveryId) {
        let Some((id, entry)) = self
            .staged
            .get_mut(&delivery)
            .filter(|(_, entry)| entry.is_open)
        else {
            return;
        };
        let is_current = self.table.get(*id).map(|entry| entry.returns) == Some(entry.returns);
        entry.is_open = false;
        entry.history = None;
        if is_current {
            self.table.insert(*id, entry.clone());
        }
    }

    /// Changes an entry now, and writes it in the transaction of this record.
    pub(crate) fn stage(&mut self, delivery: DeliveryId, (id, entry): Change) {
        self.expired.remove(&id);
        self.deleting.remove(&id);
        let confirmed = self.table.get(id).map(|entry| entry.confirmed);
        if let Some(before) = confirmed.filter(|before| *before < entry.confirmed) {
            let failures = self.confirming.entry(id).or_default();
            failures.push((delivery, before));
        }
        self.table.insert(id, entry.clone());
        self.staged.insert(delivery, (id, entry));
    }

    pub(crate) fn write_of(&self, delivery: DeliveryId, now: Timestamp) -> Option<Write> {
        let (id, mut entry) = self.staged.get(&delivery)?.clone();
        // A resent record shares its entry, so changes to it may be committed in any order. A
        // failure is dropped as a second report if its number is issued twice, or confirmed too early.
        let issued = self.table.get(id).map_or(0, |entry| entry.returns);
        entry.returns = entry.returns.max(issued);
        let uncommitted = self.confirming.get(&id).into_iter().flatten();
        entry.confirmed = uncommitted
            .filter(|(failure, _)| *failure != delivery)
            .fold(entry.confirmed, |least, (_, before)| least.min(*before));
        Some(write::state_entry(
            delivery.partition,
            id.key(),
            Some(entry.to_bytes()),
            now,
        ))
    }

    /// Forgets the entries that are older than the deadline.
    pub(crate) fn expire(&mut self, policy: &Policy, now: Timestamp) {
        let before = now.minus(policy.deadline);
        while let Some(id) = self.table.pop_oldest_if(|at| at < before) {
            self.expired.insert(id);
        }
    }

    /// Expires entries, reduces the rest to `limit` bytes, and chooses what the next transaction deletes.
    pub(crate) fn choose_tombstones(&mut self, limit: usize, policy: &Policy, now: Timestamp) {
        self.expire(policy, now);
        self.table.drop_histories(limit);
        while self.table.bytes() > limit
            && let Some(id) = self.table.pop_oldest_if(|_| true)
        {
            self.expired.insert(id);
        }
        while self.deleting.len() < MAX_RECORDS
            && let Some(id) = self.expired.pop_first()
        {
            self.deleting.insert(id);
        }
    }

    pub(crate) fn tombstones(&self) -> impl Iterator<Item = KeyValue> {
        self.deleting.iter().map(|id| (id.key(), None))
    }

    pub(crate) fn on_committed(&mut self, records: impl Iterator<Item = DeliveryId>) {
        self.deleting.clear();
        if !self.staged.is_empty() {
            for delivery in records {
                if let Some((id, _)) = self.staged.remove(&delivery)
                    && let Entry::Occupied(mut failures) = self.confirming.entry(id)
                {
                    failures.get_mut().retain(|(failed, _)| *failed != delivery);
                    if failures.get().is_empty() {
                        failures.remove();
                    }
                }
            }
        }
    }

    /// Whether another transaction is needed to delete entries.
    pub(crate) fn has_expired(&self) -> bool {
        !self.expired.is_empty()
    }

    /// A closed entry with the current state of a record.
    fn entry_of(&self, envelope: &Envelope, policy: &Policy, now: Timestamp) -> Change {
        let id = HistoryId::of(envelope);
        let earlier = self.table.get(id);
        let entry = ReturnEntry {
            secret: earlier.map_or_else(|| id.secret(self.seed, now), |earlier| earlier.secret),
            returns: earlier.map_or(0, |earlier| earlier.returns),
            confirmed: earlier.map_or(0, |earlier| earlier.confirmed),
            is_open: false,
            fingerprint: content_hash(envelope),
            identity: earlier.map_or_else(
                || identity_of(envelope, None, policy),
                |earlier| earlier.identity,
            ),
            placement: PlacementHash::of(envelope.key.as_deref(), envelope.value.as_deref()),
            at: now,
            attempt: envelope.life.attempt,
            deadline_at: envelope
                .life
                .deadline_at
                .unwrap_or(now.plus(policy.deadline)),
            history: None,
        };
        (id, entry)
    }
}

fn identity_of(envelope: &Envelope, origin: Option<&Origin>, policy: &Policy) -> u64 {
    let consumer = policy.consumer.as_ref();
    identity_hash(
        envelope,
        origin,
        consumer.map_or(&[], |consumer| &consumer.ignored_headers),
    )
}

/// How many equal records may be with the consumer before another failure counts as a loop. A loop
/// through the first tier must reach this number before its first entry expires.
fn most_equal(policy: &Policy) -> usize {
    let first = policy.schedule.tiers().next();
    let round = first.map_or(0, |(_, delay)| delay.as_secs()).max(1);
    let half_of_rounds = policy.deadline.as_secs() / round / 2;
    usize::try_from(half_of_rounds).map_or(MOST_EQUAL, |half| half.clamp(2, MOST_EQUAL))
}

/// Whether the consumer has failed on a record since its replay, which starts an empty history.
pub(crate) fn has_failed_since_replay(envelope: &Envelope, fate: &Disposition) -> bool {
    let life = &envelope.life;
    // A copy that the broker has rejected loses its history, and keeps its attempts. The only
    // attempt that is not the consumer's is a rejected return.
    let is_rejected = matches!(fate, Disposition::DeadLetter(letter)
        if matches!(letter.reason, Reason::TooLarge | Reason::Refused));
    let has_failed = life.attempt > u32::from(is_rejected)
        || life
            .history
            .entries()
            .iter()
            .any(|entry| entry.lane == "source");
    let is_submitted = life
        .replay
        .as_ref()
        .is_some_and(|replay| replay.errand.is_some());
    !is_submitted && has_failed
}
