//! The versions of one key that stay stale after a failover, because an operator has skipped them.

use rangemap::RangeSet;

use crate::state::Applied;
use crate::state::guard::Version;
use crate::time::Timestamp;

/// An entry does not tell the skipped versions from those that were applied before the skip, whose
/// results the mirror may lack. The entry before it does.
#[derive(Clone, Debug, Default)]
pub struct Skips(RangeSet<Version>);

impl Skips {
    /// Takes the key's entries in order, each with the one that it replaces. The mirror has the results
    /// of all commits before `complete_until`.
    pub fn add(
        &mut self,
        previous: Option<Applied<'_>>,
        entry: Applied<'_>,
        complete_until: Option<Timestamp>,
    ) {
        let Some((from, end)) = entry.skipped_from.zip(entry.first) else {
            return;
        };
        let start = match previous {
            _ if Some(entry.at) < complete_until => Some(from),
            Some(previous) if previous.first != entry.first => previous.version.next(),
            // The key had no state when its versions were skipped.
            None if from == Version(i64::MIN) && entry.version < end => Some(from),
            Some(_) | None => None,
        };
        if let Some(start) = start.filter(|start| *start < end) {
            self.0.insert(start..end);
        }
    }

    pub(super) fn contains(&self, version: Version) -> bool {
        self.0.contains(&version)
    }

    /// The last of the skipped versions that start at or before `next` and include it.
    pub(super) fn end_from(&self, next: Version) -> Option<Version> {
        self.0.get(&next)?.end.before()
    }
}
