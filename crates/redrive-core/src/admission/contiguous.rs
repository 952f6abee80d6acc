//! The decisions of `guard = "contiguous"`.
//!
//! A key's [`Entry`] shows that its versions from the first to the newest are applied, and which
//! earlier ones an operator's skip covers. Only those are dropped. Nothing is known about the rest.

use super::{Candidate, Decision, Hold, KeyView, unless_forced};
use crate::config::policy::{Contiguous, First};
use crate::record::class::Reason;
use crate::record::envelope::Envelope;
use crate::state::guard::{Entry, Version};
use crate::worker::event::Dropped;

/// Whether a version is the one that a key with this newest entry waits for.
pub fn is_next(first: First, newest: Option<Entry>, version: Version) -> bool {
    match newest {
        Some(newest) => newest.version.next() == Some(version),
        // The entry of a sequence with nothing applied has the version before the first.
        None => first.or(version) == version && version.before().is_some(),
    }
}

pub(super) fn decide(
    rules: &Contiguous,
    envelope: &Envelope,
    candidate: Candidate,
    key: &KeyView<'_>,
) -> Decision {
    // A missing version was rejected at the intake.
    let Some(version) = envelope.version else {
        return Decision::Admit;
    };
    if is_next(rules.first, key.newest, version) {
        return Decision::Admit;
    }
    let first = key.newest.map_or(rules.first.or(version), Entry::first);
    let stopped = match key.newest {
        Some(newest) if newest.is_skipped(version) => Decision::Drop(Dropped::Stale),
        _ if version < first && candidate.is_filtered => Decision::Drop(Dropped::Stale),
        _ if version < first => {
            let detail = format!(
                "version `{version}` may never have been applied, because the sequence of its key \
                 starts at `{first}`; check the handler's data, then replay it with --force-version \
                 or close its case"
            );
            Decision::Reject(Reason::VersionBeforeFirst, detail)
        }
        Some(newest) if version <= newest.version => Decision::Drop(Dropped::Duplicate),
        None if version == first => {
            let detail =
                format!("no count begins with version `{version}`, which is the smallest there is");
            return Decision::Reject(Reason::NoVersion, detail);
        }
        Some(_) | None => return Decision::Hold(Hold::Gap),
    };
    unless_forced(envelope, stopped)
}
