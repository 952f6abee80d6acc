//! What the fate of a record makes of what holds its key up.

use crate::window::{Disposition, Settled};
use redrive_core::guard::Version;
use redrive_core::state::{Blocker, Blockers, DeadPredecessor};

/// The most runs of versions that are noted as put aside: 4 KiB of an entry that is written whenever one of them moves.
const MAX_RUNS: usize = 256;

/// Takes in the next record of the key that is settled.
pub(super) fn update_blockers(blockers: &mut Blockers, settled: &Settled) {
    update_retries(blockers, settled);
    blockers.dead = match &settled.dead {
        Some(dead) => Some((**dead).clone()),
        None => blockers.dead.take().and_then(|dead| after(dead, settled)),
    };
}

/// The version of a record that is put aside, or was.
pub(super) fn aside(settled: &Settled) -> Option<Version> {
    settled.envelope.gap_due.and(settled.envelope.version)
}

fn update_retries(blockers: &mut Blockers, settled: &Settled) {
    let origin = &settled.envelope.origin;
    match &settled.fate {
        Disposition::Retry { .. } => {
            if !blockers.waits(origin) {
                blockers.waiting.push(Blocker {
                    origin: origin.clone(),
                    version: settled.envelope.version,
                });
            }
        }
        // It waits on as it waited.
        Disposition::Hop { .. } if settled.life_before_guard.is_none() => return,
        Disposition::Answered(_) => return,
        Disposition::Hop { .. }
        | Disposition::Emit(_)
        | Disposition::DeadLetter(_)
        | Disposition::Drop(_)
        | Disposition::Hold { .. } => blockers.waiting.retain(|blocker| blocker.origin != *origin),
    }
    let Some(Version(version)) = aside(settled) else {
        return;
    };
    let aside = &mut blockers.aside;
    if matches!(settled.fate, Disposition::Hop { .. }) {
        aside.insert(version..=version);
    } else {
        aside.remove(version..=version);
    }
    // Versions that are noted and not there make a gap last until the next roll call; one that is not noted might end it too soon.
    if aside.len() > MAX_RUNS
        && let (Some(first), Some(last)) = (aside.iter().nth(MAX_RUNS - 1), aside.last())
    {
        aside.insert(*first.start()..=*last.end());
    }
}

/// A dead predecessor, as far as it still matters behind a record.
fn after(dead: DeadPredecessor, settled: &Settled) -> Option<DeadPredecessor> {
    let Some(last) = dead.followed_to else {
        let applied_or_skipped = matches!(
            settled.fate,
            Disposition::Emit(_) | Disposition::Answered(_)
        );
        return (!applied_or_skipped || settled.envelope.version < dead.version).then_some(dead);
    };
    match settled.fate.hold_position() {
        Some(0) => None,
        // What is parked after its death does not follow it, be it at a place that was meant for a follower.
        Some(position) => Some(DeadPredecessor {
            followed_to: Some(last.min(position.saturating_sub(1))),
            ..dead
        }),
        None => settled
            .held
            .is_none_or(|position| position < last)
            .then_some(dead),
    }
}
