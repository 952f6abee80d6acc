//! What the readers make of stored records, as text.
//!
//! Compiled with a release, this file writes that release's `decoded.txt`. The gate compares today's text with it.
//!
//! `baselines` are the directories of a release and of those before it, oldest first.

use std::path::{Path, PathBuf};
use std::time::Duration;

use redrive_core::ingest::read_replay_record;
use redrive_core::operator::case::{CaseId, CasePlacement, Receipt, Step};
use redrive_core::operator::control::{self, Answer};
use redrive_core::record::envelope::Envelope;
use redrive_core::record::headers::{self, Packer, name};
use redrive_core::record::position::{Offset, Partition, TopicName};
use redrive_core::record::{Header, HeaderName, Record};
use redrive_core::state::commit_mark::{CommitMark, LaneMark};
use redrive_core::state::repartition::{Barrier, StateSnapshot};
use redrive_core::state::{StateEntry, Withdrawn};
use redrive_core::time::Timestamp;
use redrive_topology::environment::{Environment, Unreadable};
use redrive_topology::model::Topology;

use super::records::{self, OFFSETS, Stored};

/// The records that the released binary wrote to Kafka, and rare ones from the released encoders.
const RECORDS: [&str; 2] = ["records.jsonl", "rare-records.jsonl"];
/// The replay jobs of the recorded scenarios.
const REPLAYS: [&str; 3] = ["finished", "unfinished", "refused"];

/// The control headers that the releases printed after the user headers of an envelope, in order.
const FACTS: [&str; 5] = [
    "redrive-ignore-expiry",
    "redrive-first-origin",
    "redrive-first-timestamp",
    "redrive-held-fate",
    "redrive-input",
];

/// An environment with one secret and no files, so that defaults apply.
struct Minimal;

impl Environment for Minimal {
    fn variable(&self, name: &str) -> Result<String, Unreadable> {
        if name == "COMPAT_SECRET" {
            return Ok(format!("whsec_{}", "A".repeat(32)));
        }
        Err(Unreadable {
            why: "not set".to_owned(),
        })
    }

    fn file(&self, _: &Path) -> Result<String, Unreadable> {
        Err(Unreadable {
            why: "not found".to_owned(),
        })
    }
}

/// `upgrade` turns the text of a release into one that the compiling version accepts.
pub(crate) fn compile(file: &Path, upgrade: fn(&str) -> String) -> Topology {
    let text = std::fs::read_to_string(file).unwrap();
    Topology::compile(&upgrade(&text), "released.toml", &Minimal)
        .unwrap_or_else(|problems| panic!("{file:?}: {problems}"))
}

/// One line for each committed offset, and for each record in a topic of a pipeline's tasks.
pub(crate) fn decoded(baselines: &[PathBuf], upgrade: fn(&str) -> String) -> Vec<String> {
    let baseline = baselines.last().unwrap();
    let own = Some(baseline.join("topology/recorded.toml")).filter(|file| file.exists());
    let file = own.unwrap_or_else(|| baselines[0].join("topology/scenario.toml"));
    let topology = compile(&file, upgrade);
    let mut lines = Vec::new();
    for file in RECORDS.iter().filter(|file| baseline.join(file).exists()) {
        for (number, stored) in (1..).zip(records::read(&baseline.join(file))) {
            lines.extend(
                decode(&stored, &topology)
                    .map(|text| format!("{file}:{number} {} {text}", stored.topic)),
            );
        }
    }
    lines
}

pub(crate) fn record(stored: &Stored) -> Record {
    let header = |(name, value): &(String, _)| Header {
        name: HeaderName::new(name),
        value: Clone::clone(value),
    };
    Record {
        offset: Offset(stored.offset),
        timestamp: Timestamp::from_millis(stored.timestamp),
        key: stored.key.clone(),
        value: stored.value.clone(),
        headers: stored.headers.iter().map(header).collect(),
        unnamed_headers: 0,
        decoded: None,
    }
}

fn decode(stored: &Stored, topology: &Topology) -> Option<String> {
    let record = record(stored);
    if stored.topic == OFFSETS {
        let metadata = str::from_utf8(record.value.as_ref().unwrap()).unwrap();
        let is_source = topology
            .pipelines
            .iter()
            .any(|pipeline| record.key.as_deref() == Some(pipeline.source.as_str().as_bytes()));
        return Some(if is_source {
            format!("{:?}", metadata.parse::<CommitMark>().unwrap())
        } else {
            format!("{:?}", metadata.parse::<LaneMark>().unwrap())
        });
    }
    let topic = TopicName::new(&stored.topic);
    topology.pipelines.iter().find_map(|pipeline| {
        if let Some(tier) = pipeline.tiers.iter().find(|tier| tier.topic.name == topic) {
            let longest = tier.delay.max(Duration::from_secs(24 * 60 * 60));
            let mut waiting =
                headers::read_tier_record(&record, &pipeline.source, longest).unwrap();
            waiting.envelope = with_facts(waiting.envelope, &FACTS);
            Some(format!("{waiting:?}"))
        } else if topic == pipeline.dead_letter.name {
            let case = record
                .headers
                .iter()
                .find(|header| header.name == name::CASE)
                .unwrap();
            let case = str::from_utf8(case.value.as_ref().unwrap()).unwrap();
            let case = case.parse::<CaseId>().unwrap();
            // This reader needs the header of an attempt, which a record that was never called lacks.
            let was_called = record
                .headers
                .iter()
                .any(|header| header.name == name::ATTEMPT);
            Some(if was_called {
                format!(
                    "{case:?} {:?}",
                    with_facts(headers::read_held(&record).unwrap(), &FACTS)
                )
            } else {
                format!("{case:?}")
            })
        } else if topic == pipeline.replay.name {
            let mut replay = read_replay_record(&record, &pipeline.policy).unwrap();
            // The releases printed a replay without its position.
            replay.envelope = with_facts(replay.envelope, &FACTS[..FACTS.len() - 1]);
            Some(format!("{replay:?}"))
        } else if topic == pipeline.control.name {
            let (head, command) = control::read(&record);
            Some(format!("{head:?} {:?}", command.unwrap()))
        } else if topic == pipeline.cases.name {
            Some(case_entry(&record))
        } else {
            (topic == pipeline.state.name).then(|| state_entry(&record))
        }
    })
}

/// Puts the facts of an envelope among its headers, as the releases printed them: its job first, and `facts` last.
fn with_facts(mut envelope: Envelope, facts: &[&str]) -> Envelope {
    let written = Packer::default().of_held(&envelope).to_vec();
    let find = |name: &str| {
        written
            .iter()
            .find(|header| header.name.as_str() == name)
            .cloned()
    };
    let mut shown = Vec::from_iter(find("redrive-job"));
    shown.extend(headers::foreign(envelope.foreign));
    shown.extend(facts.iter().filter_map(|name| find(name)));
    envelope.foreign = shown;
    envelope
}

fn case_entry(record: &Record) -> String {
    let key = record.key.as_deref().unwrap();
    let value = record.value.as_deref();
    if let Some(step) = Step::read(key, record.value.as_ref()) {
        return format!("{:?} {:?} {:?}", step.id, step.case, step.story());
    }
    if let Some(placement) = CasePlacement::read(key, value) {
        return format!("{placement:?}");
    }
    if let Some((id, answer)) = Answer::read(key, value) {
        return format!("{id:?} {:?}", answer.unwrap());
    }
    let receipt = REPLAYS
        .iter()
        .find_map(|id| Receipt::read(&id.parse().unwrap(), key, value));
    format!(
        "{:?}",
        receipt.unwrap_or_else(|| panic!("unreadable entry of the cases topic: {record:?}"))
    )
}

fn state_entry(record: &Record) -> String {
    let key = record.key.as_deref();
    let value = record.value.as_deref();
    let entry = StateEntry::read(key, value).unwrap();
    assert_ne!(entry, StateEntry::Unknown, "{record:?}");
    if let StateEntry::Held {
        held: Some(held), ..
    } = &entry
    {
        return format!(
            "{entry:?} {:?}",
            with_facts(held.envelope(record.headers.clone()).unwrap(), &FACTS)
        );
    }
    if matches!(
        entry,
        StateEntry::Position { .. }
            | StateEntry::Applied { .. }
            | StateEntry::Held { .. }
            | StateEntry::Blockers { .. }
            | StateEntry::Clock(_)
            | StateEntry::Pause(_)
            | StateEntry::Tail { .. }
            | StateEntry::Turn(..)
    ) {
        return format!("{entry:?}");
    }
    // The remaining kinds have readers of their own. `stored` checks those that are not shown here.
    let mut withdrawn = Withdrawn::default();
    withdrawn.take(key, value);
    let barrier = Barrier {
        is_closed: entry == StateEntry::Stage && value.is_some(),
        is_placed: entry == StateEntry::Placed && value.is_some(),
    };
    let mut snapshot = StateSnapshot::default();
    snapshot.take(Partition(0), key.unwrap(), value, Vec::new);
    format!("{withdrawn:?} {barrier:?} {:?}", snapshot.unfinished())
}
