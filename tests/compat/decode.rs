//! What the library makes of stored records and of topologies, as text.
//!
//! This file uses only the API of 0.1.0. Compiled with a release, it writes the baseline. Compiled with the current
//! library, it produces what the gate compares with that baseline.
//!
//! `baselines` are the directories of a release and of those before it, oldest first.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::time::Duration;

use redrive::core::case::{Receipt, Step};
use redrive::core::control::{self, Answer};
use redrive::core::growth::{Census, Gate};
use redrive::core::headers::{self, name};
use redrive::core::position::{CommitMark, LaneMark, Offset, Partition, TopicName};
use redrive::core::record::{Header, HeaderName, Record};
use redrive::core::state::{StateEntry, Withdrawn};
use redrive::core::time::Timestamp;
use redrive::topology::environment::{Environment, Unreadable};
use redrive::topology::model::Topology;
use redrive_testkit::compat::upgraded;

use super::records::{self, OFFSETS, Stored};

/// The records that the released binary wrote to Kafka, and rare ones from the released encoders.
const RECORDS: [&str; 2] = ["records.jsonl", "rare-records.jsonl"];
/// The replay jobs of the recorded scenarios.
const REPLAYS: [&str; 3] = ["finished", "unfinished", "refused"];
/// In `settings.json`, marks a line that only the previous release's topology of the same name has.
pub(crate) const REMOVED: &str = "removed: ";

/// The lines `path = value` of each topology file.
pub(crate) type Settings = BTreeMap<String, BTreeSet<String>>;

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

pub(crate) fn compile(file: &Path) -> Topology {
    let text = std::fs::read_to_string(file).unwrap();
    Topology::compile(&upgraded(&text), "released.toml", &Minimal)
        .unwrap_or_else(|problems| panic!("{file:?}: {problems}"))
}

/// The settings that the release compiled. Each baseline has the differences from the previous one.
pub(crate) fn recorded_settings(baselines: &[PathBuf]) -> Settings {
    let mut all = Settings::new();
    for baseline in baselines {
        let file = std::fs::read(baseline.join("settings.json")).unwrap();
        for (name, changes) in serde_json::from_slice::<Settings>(&file).unwrap() {
            let lines = all.entry(name).or_default();
            for change in changes {
                match change.strip_prefix(REMOVED) {
                    Some(line) => lines.remove(line),
                    None => lines.insert(change),
                };
            }
        }
    }
    all
}

/// Every setting of each frozen topology. A later baseline's file replaces one of the same name.
pub(crate) fn settings(baselines: &[PathBuf]) -> Settings {
    let files = baselines
        .iter()
        .flat_map(|baseline| std::fs::read_dir(baseline.join("topology")).unwrap())
        .map(|entry| entry.unwrap());
    let settings = files.map(|file| {
        let mut lines = flatten(&format!("{:#?}", compile(&file.path())));
        // No public method returns this field.
        lines.retain(|line| !line.starts_with(".fixed"));
        (file.file_name().into_string().unwrap(), lines)
    });
    settings.collect()
}

/// Turns pretty `Debug` output into one line per value, so that a new struct field changes no other line.
fn flatten(debug: &str) -> BTreeSet<String> {
    struct Open<'a> {
        path: String,
        head: &'a str,
        children: usize,
    }
    let mut lines = BTreeSet::new();
    let mut stack = Vec::<Open<'_>>::new();
    for line in debug.lines().map(|line| line.trim().trim_end_matches(',')) {
        if matches!(line, "}" | "]" | ")") {
            let Open {
                path,
                head,
                children,
            } = stack.pop().unwrap();
            // Unlike a struct, a list or a map must not grow.
            let length = if matches!(head, "[" | "{") {
                format!(" {children} entries")
            } else {
                String::new()
            };
            lines.insert(format!(
                "{path} = {}{length}",
                head.trim_end_matches([' ', '{', '[', '('])
            ));
            continue;
        }
        let (path, value) = match stack.last_mut() {
            None => (String::new(), line),
            Some(parent) => {
                parent.children += 1;
                match line.split_once(": ").filter(|_| parent.head.ends_with('{')) {
                    Some((field, value)) => (format!("{}.{field}", parent.path), value),
                    None => (format!("{}[{}]", parent.path, parent.children - 1), line),
                }
            }
        };
        if value.ends_with(['{', '[', '(']) {
            stack.push(Open {
                path,
                head: value,
                children: 0,
            });
        } else {
            lines.insert(format!("{path} = {value}"));
        }
    }
    lines
}

/// One line for each record that has a public reader.
pub(crate) fn decoded(baselines: &[PathBuf]) -> Vec<String> {
    let baseline = baselines.last().unwrap();
    let own = Some(baseline.join("topology/recorded.toml")).filter(|file| file.exists());
    let topology = compile(&own.unwrap_or_else(|| baselines[0].join("topology/scenario.toml")));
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
            Some(format!(
                "{:?}",
                headers::read_waiting(&record, &pipeline.source, longest).unwrap()
            ))
        } else if topic == pipeline.dead_letter.name {
            let case = record
                .headers
                .iter()
                .find(|header| header.name == name::CASE)
                .unwrap();
            let case = str::from_utf8(case.value.as_ref().unwrap()).unwrap();
            let case = case.parse::<redrive::core::case::CaseId>().unwrap();
            // This reader needs the header of an attempt, which a record that was never called lacks.
            let was_called = record
                .headers
                .iter()
                .any(|header| header.name == name::ATTEMPT);
            Some(if was_called {
                format!("{case:?} {:?}", headers::read_held(&record).unwrap())
            } else {
                format!("{case:?}")
            })
        } else if topic == pipeline.replay.name {
            Some(format!(
                "{:?}",
                headers::read_copy(&record, &pipeline.policy).unwrap()
            ))
        } else if topic == pipeline.control.name {
            let (head, command) = control::read(&record);
            // The released reader refuses the commands for tenants.
            Some(command.map_or_else(
                |_| format!("{head:?}"),
                |command| format!("{head:?} {command:?}"),
            ))
        } else if topic == pipeline.cases.name {
            Some(case_entry(&record))
        } else {
            (topic == pipeline.state.name).then(|| state_entry(&record))
        }
    })
}

fn case_entry(record: &Record) -> String {
    let key = record.key.as_deref().unwrap();
    let value = record.value.as_deref();
    if let Some(step) = Step::read(key, record.value.as_ref()) {
        return format!("{:?} {:?} {:?}", step.id, step.case, step.story());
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
    if let StateEntry::Held {
        held: Some(held), ..
    } = &entry
    {
        return format!(
            "{entry:?} {:?}",
            held.envelope(record.headers.clone()).unwrap()
        );
    }
    if entry != StateEntry::Unknown {
        return format!("{entry:?}");
    }
    // The remaining kinds have readers of their own.
    let mut withdrawn = Withdrawn::default();
    let mut gate = Gate::default();
    let mut census = Census::default();
    withdrawn.take(key, value);
    gate.take(key, value);
    census.take(Partition(0), key.unwrap(), value, Vec::new);
    format!("{withdrawn:?} {gate:?} {:?}", census.unfinished())
}
