//! Tells an outage from a few bad records, whatever the status of the failures.
//!
//! A handler whose database is down responds with 500, as it does to a bad record. The circuit
//! breaker stays closed, so no record is blocked, but none is exhausted until a call succeeds.

use redrive_core::record::headers::input;
use redrive_core::record::position::Offset;
use redrive_core::state::guard::KeyHash;
use redrive_core::time::Monotonic;

use crate::delivery::ActiveDelivery;

/// As many as open the default circuit breaker. Five bad records with four attempts still end.
const FAILED_CALLS: u32 = 20;

/// The calls to one destination that have failed since its last success. Rejections do not count,
/// and do not end the run: a handler can validate a record without its database.
#[derive(Debug, Default)]
pub(super) struct Outage {
    failed_calls: u32,
    keys: FailedKeys,
    /// When the last outage ended.
    ended_at: Monotonic,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum FailedKeys {
    #[default]
    None,
    One(Key),
    Several,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Key {
    Hash(KeyHash),
    /// A record without a key shares it with no other.
    Missing(Offset),
}

impl Outage {
    pub(super) fn is_ongoing(&self) -> bool {
        self.failed_calls >= FAILED_CALLS && self.keys == FailedKeys::Several
    }

    /// Whether a delivery that began at `started`, and whose failure was just recorded, must not
    /// exhaust its record. Its call can have failed in the outage, and ended after the first success.
    pub(super) fn covers(&self, started: Option<Monotonic>) -> bool {
        self.is_ongoing() && self.failed_calls > FAILED_CALLS
            || started.is_some_and(|started| started < self.ended_at)
    }

    pub(super) fn record_failure(&mut self, delivery: &ActiveDelivery) {
        let key = match delivery.key {
            Some(hash) => Key::Hash(hash),
            None => Key::Missing(input::offset(&delivery.envelope)),
        };
        self.failed_calls = self.failed_calls.saturating_add(1);
        self.keys = match self.keys {
            FailedKeys::None => FailedKeys::One(key),
            FailedKeys::One(known) if known == key => self.keys,
            FailedKeys::One(_) | FailedKeys::Several => FailedKeys::Several,
        };
    }

    pub(super) fn record_success(&mut self, now: Monotonic) {
        if self.is_ongoing() {
            self.ended_at = now;
        }
        self.failed_calls = 0;
        self.keys = FailedKeys::None;
    }

    /// The previous owner of a task has seen an outage.
    pub(super) fn inherit(&mut self) {
        self.failed_calls = self.failed_calls.max(FAILED_CALLS);
        self.keys = FailedKeys::Several;
    }
}
