//! Seeds that once failed, each with what it found.

/// They always run. Whoever changes what a plan draws changes what a seed does: such seeds have to be found anew.
pub(super) const SEEDS: &[u64] = &[
    // A blocked task whose probe failed for another reason was never tried again.
    352,
    1394,
    1403,
    4499,
    // A task that came back was blocked by the transaction of its last assignment.
    2934,
    3149,
    // A transaction had room for a part of what belongs together only, and took nothing, over and over.
    5103,
    // A success behind a refused output is taken back, and there is no room to hold its record.
    3048, // A gap ends in the transaction that applies a twin of the version that was waited for.
    6920, // The probe of a blocked task has nothing to write.
    10696, // A worker opens a task that it has lost, while a gap lasts in its owner.
    12269, // Behind a refused output a record took the place of a released one of its version.
    26114,
    31254,
    // Progress that was settled and never committed cleared the starts before a lethal record, for ever.
    1_000_000_098,
    // A pause that was queued was passed by while no request could be answered.
    1_000_000_609,
    // A record that was executed and held again was not verified at its next release.
    1_000_004_636,
    // The dead letter of a lethal record was refused once, and the next record ended the process before the second try.
    1_000_007_842,
    1_000_009_023, // A hold waits a minute for its commit behind a slow rate.
];
