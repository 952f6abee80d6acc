//! How often the retry that blocks a key has failed, so that the next owner still reports the key.
//!
//! It is a header of the key's [`Blockers`](super::Blockers) entry, which earlier releases ignore. No
//! decision about a record depends on it.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use crate::record::class::{Class, Reason};
use crate::record::envelope::RetryState;
use crate::record::{Header, HeaderName};
use crate::state::guard::KeyHash;
use crate::time::Timestamp;

const FAILING: HeaderName = HeaderName::from_static("redrive-failing");

/// One failure is routine, and says no more than the entry does.
const LEAST_ATTEMPTS: u32 = 2;

/// A restore keeps at least this many keys, since a report names only the worst.
const KEPT: usize = 1_024;

/// The keys of a task whose retries have failed most often.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct FailedRetries(BTreeMap<KeyHash, FailedRetry>);

/// The last failure of the retry that blocks a key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FailedRetry {
    pub class: Class,
    pub reason: Reason,
    /// The number of the attempt, from 1.
    pub attempt: u32,
    /// When the record first failed.
    pub since: Timestamp,
}

/// The header for a retry that has just failed: its attempts, the time of its first failure, and the class
/// and reason of the last. `None` if that is not worth a write.
pub fn failing_header(life: &RetryState) -> Option<Header> {
    let (first, last) = life
        .first_failure
        .as_ref()
        .zip(life.last_failure.as_ref())?;
    let attempts = life.attempt;
    (attempts >= LEAST_ATTEMPTS).then(|| {
        let since = first.at.as_millis();
        let value = format!("{attempts} {since} {} {}", last.class, last.reason);
        Header {
            name: FAILING,
            value: Some(value.into()),
        }
    })
}

impl FailedRetries {
    /// Takes the headers of the latest blockers entry of a key, or of its tombstone.
    pub(super) fn take(&mut self, key: KeyHash, headers: &[Header]) {
        super::put_or_remove(&mut self.0, key, read(headers));
        if self.0.len() >= 2 * KEPT {
            let kept = std::mem::take(self).worst_first().take(KEPT);
            self.0 = kept.collect();
        }
    }

    pub fn worst_first(self) -> impl Iterator<Item = (KeyHash, FailedRetry)> {
        let mut all = Vec::from_iter(self.0);
        all.sort_by_key(|(_, failure)| (Reverse(failure.attempt), failure.since));
        all.into_iter()
    }
}

fn read(headers: &[Header]) -> Option<FailedRetry> {
    let header = headers.iter().find(|header| header.name == FAILING)?;
    let mut words = str::from_utf8(header.value.as_deref()?).ok()?.split(' ');
    let attempt = words.next()?.parse().ok()?;
    let since = Timestamp::from_millis(words.next()?.parse().ok()?);
    let class = words.next()?.parse().ok()?;
    let reason = words.next()?.parse().ok()?;
    Some(FailedRetry {
        class,
        reason,
        attempt,
        since,
    })
}
