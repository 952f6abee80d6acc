//! Writes the parts of the baseline that need the released library. `scripts/compat describe` builds it as an example of
//! the release.
#![allow(dead_code, reason = "it shares modules with the tests")]

mod decode;
mod records;

use std::num::NonZeroU32;
use std::path::PathBuf;

use bytes::Bytes;
use redrive::core::control::{Command, Request, RequestId};
use redrive::core::custody::{Charge, Custody};
use redrive::core::growth::{PLACED, PLACED_KEY, Partitioner, STAGE_KEY, Stage};
use redrive::core::guard::Version;
use redrive::core::loss::Lost;
use redrive::core::position::{CommitMark, Founding, Going, Offset, Partition, Sequence, TopicId, WriterId};
use redrive::core::state::{Applied, applied_key};
use redrive::core::time::Timestamp;

use records::{OFFSETS, Stored};

const AT: Timestamp = Timestamp::from_millis(1_700_000_000_000);

fn main() {
    let baselines: Vec<_> = std::env::args_os().skip(1).map(PathBuf::from).collect();
    let (baseline, earlier) = baselines.split_last().unwrap();
    if earlier.is_empty() {
        records::write(&baseline.join("rare-records.jsonl"), &rare_records());
    }
    std::fs::write(baseline.join("decoded.txt"), decode::decoded(&baselines).join("\n") + "\n").unwrap();
    if !baseline.join("interface.json").exists() {
        return;
    }
    let mut settings = decode::settings(&baselines);
    for (name, before) in decode::recorded_settings(earlier) {
        let lines = &settings[&name];
        let removed = before.difference(lines).map(|line| format!("{}{line}", decode::REMOVED));
        let changes = lines.difference(&before).cloned().chain(removed).collect();
        settings.insert(name, changes);
    }
    let settings = serde_json::to_string_pretty(&settings).unwrap();
    std::fs::write(baseline.join("settings.json"), settings + "\n").unwrap();
}

fn stored(topic: &str, key: impl Into<Bytes>, value: impl Into<Bytes>) -> Stored {
    Stored { topic: topic.to_owned(), key: Some(key.into()), value: Some(value.into()), ..Stored::default() }
}

/// Records that are written only after crashes, data loss or partition growth.
fn rare_records() -> Vec<Stored> {
    let mut all = Vec::new();
    for (charge, going) in
        [(Charge::Accused(Offset(41)), Going::Stale), (Charge::Lethal(Offset(42)), Going::Holding(3))]
    {
        let doubt_held = Some(Offset(7));
        let suspect = Some(Offset(43));
        let mark = CommitMark {
            sequence: Sequence(17),
            writer: WriterId(0xab),
            founding: Founding(6),
            topic: Some(TopicId(*b"0123456789abcdef")),
            going,
            paused: true,
            withdraws: true,
            custody: Custody { starts: 2, doubt: 5, doubt_held, suspect, charge: Some(charge) },
            lost: Some(Lost { records: 9, at: AT }),
        };
        all.push(stored(OFFSETS, "shop-orders", mark.to_string()));
    }
    for command in
        [Command::AcknowledgeLoss(AT), Command::AcceptRepeats(vec!["shop-orders/1/5-9".parse().unwrap()])]
    {
        let id = RequestId::draw(Partition(1), AT, 0xab);
        let request = Request { id, by: "ada".to_owned(), at: AT, ticket: Some("OPS-1".to_owned()), command };
        all.push(stored("shop.orders.control", request.key(), request.value()));
    }
    let state = "shop.accounts.state";
    let applied = Applied {
        version: Version(12),
        first: None,
        fingerprint: 0x0102_0304_0506_0708,
        at: AT,
        topic: "shop-accounts",
        partition: Partition(1),
        offset: Offset(99),
        record_key: Some(b"record key"),
    };
    all.push(stored(state, applied_key(b"order key"), applied.to_bytes()));
    let to = NonZeroU32::new(12).unwrap();
    for stage in
        [Stage::Closed, Stage::Moving(Partitioner::Java, to), Stage::Moving(Partitioner::Librdkafka, to)]
    {
        all.push(stored(state, STAGE_KEY, stage.to_bytes()));
    }
    all.push(stored(state, PLACED_KEY, PLACED));
    all
}
