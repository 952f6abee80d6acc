//! Compatibility with the last release, as far as it can be checked without a broker. See `docs/compatibility.md`.
#![allow(
    clippy::unwrap_used,
    clippy::expect_used,
    clippy::indexing_slicing,
    reason = "a test may panic"
)]

mod api;
mod decode;
mod help;
#[allow(dead_code, reason = "shared with the other compatibility tests")]
mod records;

use std::fs::read_to_string;
use std::path::Path;

use redrive_testkit::compat::facts::{self, Facts, assert_kept, baseline};

/// Replaces the names of renamed types in `Debug` output with their released names.
fn with_released_names(text: &str) -> String {
    let words: Vec<_> = include_str!("../../src/compat.rs")
        .split(|c: char| !c.is_alphanumeric())
        .collect();
    let released = |name: &str| {
        words
            .windows(3)
            .find(|alias| alias[..2] == [name, "as"])
            .map(|alias| alias[2])
    };
    let parts = text.split_inclusive(|c: char| !c.is_alphanumeric());
    parts
        .map(|part| {
            let name = part.trim_end_matches(|c: char| !c.is_alphanumeric());
            let alias = released(name).filter(|_| name.starts_with(char::is_uppercase));
            part.replacen(name, alias.unwrap_or(name), 1)
        })
        .collect()
}

#[test]
fn released_subcommands_and_flags_still_exist() {
    let current = help::command_line(Path::new(env!("CARGO_BIN_EXE_redrive")));
    assert_kept(&facts::load("command-line.json"), &current);
}

#[test]
fn released_topologies_compile_to_the_same_settings() {
    let mut current = decode::settings(&baseline(""));
    for lines in current.values_mut() {
        *lines = lines.iter().map(|line| with_released_names(line)).collect();
    }
    assert_kept(&facts::load("settings.json"), &current);
}

#[test]
fn records_written_by_the_release_are_read_with_the_same_values() {
    let released = read_to_string(baseline("decoded.txt")).unwrap();
    let current = decode::decoded(&baseline(""));
    for (released, current) in released.lines().zip(&current) {
        assert_eq!(with_released_names(current), released);
    }
    assert_eq!(current.len(), released.lines().count());
}

/// Covers the metrics that only rare events create. The broker test `monitoring::scraped` checks that the documented
/// metrics are exactly the exported ones.
#[test]
fn released_metrics_are_still_documented_with_their_types_and_labels() {
    let metrics = |file: &Path| -> Facts {
        let text = read_to_string(file).unwrap();
        let rows = text
            .lines()
            .filter(|line| line.starts_with("| `"))
            .map(|row| {
                let cells: Vec<_> = row
                    .split('|')
                    .map(|cell| cell.trim_matches([' ', '`']))
                    .collect();
                let labels = cells[3].split(", ").filter(|label| !label.is_empty());
                (
                    cells[1].to_owned(),
                    labels.chain([cells[2]]).map(str::to_owned).collect(),
                )
            });
        rows.collect()
    };
    let current = Path::new(env!("CARGO_MANIFEST_DIR")).join("docs/metrics.md");
    assert_kept(&metrics(&baseline("metrics.txt")), &metrics(&current));
}
