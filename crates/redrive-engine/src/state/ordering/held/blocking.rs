//! How the fate of a record changes the blockers of its key.

use super::given_up;
use crate::delivery::{Disposition, Settled};
use redrive_core::record::headers::input;
use redrive_core::state::guard::Version;
use redrive_core::state::{Blocker, Blockers, DeadPredecessor};

/// The most ranges of overflow versions. That is 4 KiB of an entry that is rewritten whenever one
/// of them moves.
const MAX_OVERFLOW_RANGES: usize = 256;

/// Applies the next settled record of the key.
pub(super) fn update_blockers(blockers: &mut Blockers, settled: &Settled) {
    update_retries(blockers, settled);
    if settled.is_unlisted && !keeps_waiting(settled) {
        blockers.unlisted = blockers.unlisted.saturating_sub(1);
    }
    blockers.given_up = given_up::after(blockers.given_up.take(), settled);
    blockers.dead = match &settled.dead_predecessor {
        Some(dead) => Some((**dead).clone()),
        None => blockers
            .dead
            .take()
            .filter(|dead| !is_passed(dead, settled)),
    };
}

/// Whether a record only moves to another place, without having passed the guard.
pub(super) const fn keeps_waiting(settled: &Settled) -> bool {
    matches!(
        settled.fate,
        Disposition::Hop { .. }
            | Disposition::Defer
            | Disposition::Store {
                blocks_key: false,
                ..
            }
    )
}

/// The version of a record that is or was set aside in a tier, for lack of room to hold it.
pub(super) fn overflow_version(settled: &Settled) -> Option<Version> {
    settled.envelope.gap_due.and(settled.envelope.version)
}

fn update_retries(blockers: &mut Blockers, settled: &Settled) {
    let position = || input::position(&settled.envelope);
    match &settled.fate {
        Disposition::Retry { .. }
        | Disposition::Wait { .. }
        | Disposition::Store {
            blocks_key: true, ..
        } => {
            let origin = position();
            if !blockers.waits(&origin) {
                blockers.waiting.push(Blocker {
                    origin,
                    version: settled.envelope.version,
                });
            }
        }
        // It keeps waiting as before.
        Disposition::Hop { .. } if settled.life_before_guard.is_none() => return,
        Disposition::Defer | Disposition::Store { .. } | Disposition::Answered(_) => return,
        // After a rewind or in a recreated source, a source record can have the position of the retry.
        _ if settled.envelope.version.is_none()
            && settled.read_from.is_source_record(settled.id.lane) =>
        {
            return;
        }
        Disposition::Hop { .. }
        | Disposition::Emit(_)
        | Disposition::Filtered
        | Disposition::DeadLetter(_)
        | Disposition::Drop(_)
        | Disposition::Hold { .. } => blockers
            .waiting
            .retain(|blocker| blocker.origin != position()),
    }
    let Some(Version(version)) = overflow_version(settled) else {
        return;
    };
    let overflow = &mut blockers.aside;
    if matches!(settled.fate, Disposition::Hop { .. }) {
        overflow.insert(version..=version);
    } else {
        overflow.remove(version..=version);
    }
    // Listing too many versions only prolongs a gap until the next orphan check. Listing too few
    // might end it too soon.
    if overflow.len() > MAX_OVERFLOW_RANGES
        && let (Some(first), Some(last)) = (
            overflow.iter().nth(MAX_OVERFLOW_RANGES - 1),
            overflow.last(),
        )
    {
        overflow.insert(*first.start()..=*last.end());
    }
}

/// Whether a record moves its key to the version of its dead predecessor, or beyond it.
fn is_passed(dead: &DeadPredecessor, settled: &Settled) -> bool {
    let is_applied_or_skipped = matches!(
        settled.fate,
        Disposition::Emit(_) | Disposition::Filtered | Disposition::Answered(_)
    );
    is_applied_or_skipped && settled.envelope.version >= dead.version
}
