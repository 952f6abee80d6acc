//! Rations the dead letters that are made without evidence against their records.
//!
//! A handler whose database is down responds with 500, as it does to a bad record. If no other key
//! can be called, only the record behind a failing one can tell the two apart:
//!
//! 1. One record that has used its schedule becomes a dead letter, which releases its key.
//! 2. Each response for that key lets two more of the suspected records end.
//! 3. Without such responses, the time until the next guess doubles.

use std::collections::VecDeque;
use std::time::Duration;

use redrive_core::time::Timestamp;

use super::{FEW, Key, MAX_KEYS};
use crate::delivery::ActiveDelivery;

/// The guesses die out if a handler that is down responds to fewer than a third of the records.
const GUESSES_PER_RESPONSE: usize = 2;

#[derive(Debug, Default)]
pub(super) struct Guesses {
    /// The guesses that no response has made up for.
    count: usize,
    last_at: Option<Timestamp>,
    trial: Option<Trial>,
}

/// What has followed the latest guess.
#[derive(Debug)]
struct Trial {
    /// The suspected records have been failing since before this time.
    began_at: Timestamp,
    until: Timestamp,
    /// The keys that guesses have released, and that have not failed since.
    released: VecDeque<Key>,
    /// How many more records may end.
    credit: usize,
}

impl Guesses {
    /// Learns from a call for a record that has been failing `since` then, if at all.
    pub(super) fn record(
        &mut self,
        key: Key,
        record: &ActiveDelivery,
        since: Timestamp,
        now: Timestamp,
    ) {
        let has_failed = record.symptom.is_failure();
        // If a suspected record succeeds, the handler was at fault.
        self.trial
            .take_if(|trial| trial.until < now || !has_failed && since < trial.began_at);
        let Some(trial) = &mut self.trial else { return };
        if has_failed {
            trial.released.retain(|released| *released != key);
        } else if trial.released.contains(&key) {
            trial.credit += GUESSES_PER_RESPONSE;
        }
    }

    /// Whether earlier guesses have proved right, and cover a record that has been failing `since` then.
    pub(super) fn is_confirmed_for(&self, since: Timestamp, now: Timestamp) -> bool {
        self.trial
            .as_ref()
            .is_some_and(|trial| trial.credit > 0 && since < trial.began_at && now <= trial.until)
    }

    pub(super) fn is_due(&self, schedule: Duration, now: Timestamp) -> bool {
        let Some(doublings) = self.count.checked_sub(1) else {
            return true;
        };
        let factor = 2_u32.saturating_pow(doublings.try_into().unwrap_or(u32::MAX));
        let interval = schedule.saturating_mul(factor);
        self.last_at.is_none_or(|at| now.since(at) >= interval)
    }

    /// Whether a record may end with those beside which it has failed.
    pub(super) fn may_join(&self, since: Timestamp) -> bool {
        self.count < FEW && Some(since) < self.last_at
    }

    pub(super) fn add(&mut self, key: Key, since: Timestamp, schedule: Duration, now: Timestamp) {
        if !self.is_confirmed_for(since, now) {
            self.count += 1;
            self.last_at = Some(now);
        }
        let trial = self.trial.get_or_insert_with(|| Trial {
            began_at: now,
            until: now,
            released: VecDeque::new(),
            credit: 0,
        });
        trial.until = now.plus(schedule.saturating_mul(2));
        trial.credit = trial.credit.saturating_sub(1);
        trial.released.truncate(MAX_KEYS);
        trial.released.push_front(key);
    }

    pub(super) const fn are_unproven(&self) -> bool {
        self.count > 0
    }

    /// The handler has responded, and most keys succeed.
    pub(super) const fn relax(&mut self) {
        self.count = self.count.saturating_sub(1);
    }

    /// An earlier owner may just have made a guess.
    pub(super) fn postpone(&mut self, now: Timestamp) {
        self.count = self.count.max(1);
        self.last_at = Some(now);
    }
}
