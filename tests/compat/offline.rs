//! Compatibility with the releases, as far as it can be checked without a broker. See `docs/operations/compatibility.md`.
#![allow(
    clippy::unwrap_used,
    clippy::expect_used,
    clippy::indexing_slicing,
    reason = "a test may panic"
)]

mod decode;
#[allow(dead_code, reason = "shared with the other compatibility tests")]
mod records;
mod same_values;
mod stored;

use std::fs::read_to_string;
use std::path::PathBuf;

use redrive_core::record::position::Offset;
use redrive_core::state::commit_mark::CommitMark;
use redrive_core::state::finished::{FinishedEntries, FinishedField};
use redrive_testkit::compat::release::Release;
use redrive_testkit::compat::upgraded;

fn baselines_up_to(release: Release) -> Vec<PathBuf> {
    release
        .earlier()
        .chain([release])
        .map(Release::baseline)
        .collect()
}

#[test]
fn released_records_are_read_with_the_same_values() {
    for release in Release::ALL {
        let released = read_to_string(release.baseline().join("decoded.txt")).unwrap();
        let current = decode::decoded(&baselines_up_to(release), upgraded);
        for (released, current) in released.lines().zip(&current) {
            assert!(
                same_values::has_same_values(released, current),
                "{release:?} decoded\n{released}\nbut today it is\n{current}"
            );
        }
        assert_eq!(current.len(), released.lines().count());
    }
}

#[test]
fn released_commit_marks_are_written_as_they_were_stored() {
    let mut written = Vec::new();
    for release in Release::ALL {
        for file in ["records.jsonl", "rare-records.jsonl"] {
            let path = release.baseline().join(file);
            if !path.exists() {
                continue;
            }
            let stored = records::read(&path);
            for commit in stored
                .iter()
                .filter(|record| record.topic == records::OFFSETS)
            {
                let metadata = str::from_utf8(commit.value.as_ref().unwrap()).unwrap();
                // Other lanes have lane marks, and further fields follow a mark.
                if let Ok(mark) = metadata.parse::<CommitMark>() {
                    assert!(
                        metadata.starts_with(&mark.to_string()),
                        "`{metadata}` is `{mark}`"
                    );
                    written.push(mark);
                }
            }
        }
    }
    assert!(written.iter().any(|mark| mark.has_withdrawals));
}

#[test]
fn released_finished_offsets_are_read_from_the_metadata_and_the_state_topic() {
    let stored = records::read(&Release::V0_2.baseline().join("records.jsonl"));
    for (partition, count) in (0..).zip(records::FINISHED) {
        let of = |topic: &'static str| {
            stored
                .iter()
                .filter(move |record| record.topic == topic && record.partition == partition)
        };
        let mut entries = FinishedEntries::default();
        of("shop.orders.state")
            .for_each(|record| entries.take(record.key.as_deref(), record.value.as_deref()));
        let commit = of(records::OFFSETS)
            .find(|record| record.key == Some("shop-orders".into()))
            .unwrap();
        let metadata = str::from_utf8(commit.value.as_ref().unwrap()).unwrap();

        assert!(metadata.parse::<CommitMark>().unwrap().has_entries);
        let needs_entry = !FinishedField::read(metadata).unwrap().is_complete();
        assert_eq!(needs_entry, partition == 0);
        let odd = (1..)
            .step_by(2)
            .take(count)
            .map(|n| Offset(n)..Offset(n + 1));
        assert_eq!(
            entries.at_commit("source", Offset(commit.offset), metadata),
            Ok(odd.collect())
        );
    }
}
