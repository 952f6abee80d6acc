//! The seed that reveals each planted bug or rare situation. The seeds are recorded in `pinned/`, so
//! that a test needs one run for each.

use std::fmt::{Debug, Write as _};
use std::fs;
use std::ops::Range;
use std::path::Path;

/// Checks that each target is revealed by its seed in `pinned/NAME.txt`. If it is not, searches its
/// range for another seed, and reports that. `REDRIVE_SIM_RECORD=1` records it instead.
pub(crate) fn assert_revealed<T: Debug>(
    name: &str,
    targets: impl IntoIterator<Item = (T, Range<u64>)>,
    reveals: impl Fn(&T, u64) -> bool,
) {
    #[expect(clippy::disallowed_methods, reason = "it configures the test")]
    let records = std::env::var("REDRIVE_SIM_RECORD").is_ok();
    let file = Path::new(env!("CARGO_MANIFEST_DIR")).join(format!("pinned/{name}.txt"));
    let recorded = fs::read_to_string(&file).unwrap();
    let mut lines = String::new();
    let mut problems = String::new();
    for (target, seeds) in targets {
        let prefix = format!("{target:?} ");
        let pinned = recorded.lines().find_map(|line| line.strip_prefix(&prefix));
        let pinned = pinned.map(|seed| seed.parse().unwrap());
        // A search can take minutes.
        let search = seeds.clone().inspect(|seed| {
            if *seed == seeds.start {
                println!("{target:?}: searching {seeds:?}");
            }
        });
        let mut candidates = pinned.into_iter().chain(search);
        let Some(seed) = candidates.find(|seed| reveals(&target, *seed)) else {
            writeln!(
                problems,
                "{target:?}: no seed in {seeds:?} reveals it as expected"
            )
            .unwrap();
            continue;
        };

        if pinned != Some(seed) && !records {
            writeln!(
                problems,
                "{target:?}: seed {seed} reveals it, but its pinned seed does not; run again with REDRIVE_SIM_RECORD=1"
            )
            .unwrap();
        }
        println!("{prefix}{seed}");
        writeln!(lines, "{prefix}{seed}").unwrap();
    }
    if records {
        fs::write(&file, lines).unwrap();
    }
    assert!(problems.is_empty(), "{}:\n{problems}", file.display());
}
