//! Compares each seed's trace hash with the recorded one, which proves that a refactoring changed no behaviour.
//!
//! After an intended change, run `make test-full AREA=sim` with `REDRIVE_SIM_RECORD=1` and commit the files in `hashes/`.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::path::Path;

/// Checks the seeds that are recorded in `hashes/NAME.txt`. Other seeds pass.
pub(crate) fn assert_unchanged(name: &str, hashes: &BTreeMap<u64, u64>) {
    let file = Path::new(env!("CARGO_MANIFEST_DIR")).join(format!("hashes/{name}.txt"));
    // The gate's test and the full tier's test each record their own seeds, possibly at the same time.
    let lock = File::open(&file).unwrap();
    lock.lock().unwrap();
    let mut recorded: BTreeMap<u64, u64> = fs::read_to_string(&file)
        .unwrap()
        .lines()
        .map(|line| line.split_once(' ').unwrap())
        .map(|(seed, hash)| {
            (
                seed.parse().unwrap(),
                u64::from_str_radix(hash, 16).unwrap(),
            )
        })
        .collect();
    if super::number_from("REDRIVE_SIM_RECORD").is_some() {
        recorded.extend(hashes);
        let lines = recorded
            .iter()
            .map(|(seed, hash)| format!("{seed} {hash:016x}\n"));
        fs::write(&file, lines.collect::<String>()).unwrap();
    }
    assert!(!recorded.is_empty(), "{} is empty", file.display());
    let changed: Vec<u64> = recorded
        .into_iter()
        .filter(|(seed, recorded)| hashes.get(seed).is_some_and(|hash| hash != recorded))
        .map(|(seed, _)| seed)
        .collect();
    assert!(
        changed.is_empty(),
        "{} seeds behave differently, the first is {}; if that is intended, run `REDRIVE_SIM_RECORD=1 make test-full AREA=sim`",
        changed.len(),
        changed[0],
    );
}
