//! The versions of the source records, and which records `guard = "latest"` may drop as stale.

use std::collections::{BTreeMap, HashMap, HashSet};

use super::life::Life;
use super::lives::{Lives, Origin};
use super::{Guard, Rules, Seen, control};

/// An order key: the source partition and the fingerprint of the record key.
pub(crate) type Key = (i32, u64);

/// The values of the guard's version header. Without a guard, it is empty.
#[derive(Debug, Default)]
pub(crate) struct Versions(BTreeMap<Origin, i64>);

impl Versions {
    pub(crate) fn add(&mut self, rules: &Rules, source: &Seen) {
        if let Guard::Latest(header) | Guard::Contiguous(header) = &rules.guard
            && let Ok(version) = control::required(source, header)
        {
            self.0.insert((source.partition, source.offset), version);
        }
    }

    /// Without a guard, the source offset stands for the version.
    pub(crate) fn of(&self, rules: &Rules, origin: Origin) -> Option<i64> {
        match rules.guard {
            Guard::None => Some(origin.1),
            Guard::Latest(_) | Guard::Contiguous(_) => self.0.get(&origin).copied(),
        }
    }

    /// The records that may be dropped because a newer version was sent to the handler. A later
    /// source record can overtake only a record that waited in a tier, or one that was called before
    /// a crash.
    pub(crate) fn superseded(&self, rules: &Rules, lives: &Lives) -> HashSet<Origin> {
        let mut superseded = HashSet::new();
        if !matches!(rules.guard, Guard::Latest(_)) {
            return superseded;
        }
        let mut newest: HashMap<Key, i64> = HashMap::new();
        let mut overtaken = Vec::new();
        for (&origin, &version) in &self.0 {
            let Some(life) = lives.at(origin) else {
                continue;
            };
            let key = (origin.0, life.print.key);
            if newest.get(&key) > Some(&version) {
                superseded.insert(origin);
            } else if was_delivered(life) {
                newest.insert(key, version);
            }
            if !life.copies.is_empty() || !life.calls.is_empty() {
                overtaken.push((origin, key, version));
            }
        }
        overtaken.retain(|(_, key, version)| newest.get(key) > Some(version));
        superseded.extend(overtaken.into_iter().map(|(origin, ..)| origin));
        superseded
    }
}

/// Whether an output, a retry copy or a dead letter shows that the handler was called.
fn was_delivered(life: &Life) -> bool {
    life.copies.iter().any(|copy| copy.attempt > 0)
        || life
            .ends
            .iter()
            .any(|end| end.reason.is_none() || end.attempt > Some(0))
}
