//! Compares each seed's trace hash with the recorded one, which proves that a refactoring changed no behaviour.
//!
//! After an intended change, run the simulation once with `REDRIVE_SIM_RECORD=1` and commit the files in `hashes/`.

use std::collections::BTreeMap;
use std::fs;
use std::path::Path;

/// Checks the seeds that are recorded in `hashes/NAME.txt`. Other seeds pass.
pub(crate) fn assert_unchanged(name: &str, hashes: &BTreeMap<u64, u64>) {
    let file = Path::new(env!("CARGO_MANIFEST_DIR")).join(format!("hashes/{name}.txt"));
    if super::number_from("REDRIVE_SIM_RECORD").is_some() {
        let lines = hashes
            .iter()
            .map(|(seed, hash)| format!("{seed} {hash:016x}\n"));
        fs::write(&file, lines.collect::<String>()).unwrap();
    }
    let recorded = fs::read_to_string(&file).unwrap();
    assert!(!recorded.is_empty(), "{} is empty", file.display());
    let changed: Vec<u64> = recorded
        .lines()
        .map(|line| line.split_once(' ').unwrap())
        .map(|(seed, hash)| {
            (
                seed.parse().unwrap(),
                u64::from_str_radix(hash, 16).unwrap(),
            )
        })
        .filter(|(seed, recorded)| hashes.get(seed).is_some_and(|hash| hash != recorded))
        .map(|(seed, _)| seed)
        .collect();
    assert!(
        changed.is_empty(),
        "{} seeds behave differently, the first is {}; if that is intended, run again with REDRIVE_SIM_RECORD=1",
        changed.len(),
        changed[0],
    );
}
