//! A record that the broker rejects ends as documented, and the next 100 records of its partition
//! are handled.

use std::collections::BTreeMap;
use std::hash::{BuildHasher, RandomState};

use redrive_topology::model::Pipeline;

use crate::group::settled_members;
use crate::process::{Process, eventually};
use crate::support::{FetchedRecord, Kafka};
use crate::topology::TopologyBuilder;

/// A `max.message.bytes` that admits all small records of a test in one batch, but not the large
/// record.
const SMALL_LIMIT: &str = "100000";
/// The size of the large record's value.
const LARGE: usize = 150_000;
/// The number of records before the rejected one, and also after it.
const NEIGHBOURS: usize = 100;

/// The rejected record and the cause of its rejection.
struct Rejection {
    /// The key of the rejected record; `None` for a null key.
    key: Option<&'static str>,
    large: bool,
    /// The topic that rejects the record, because of `setting`.
    topic: fn(&Pipeline) -> String,
    setting: (&'static str, &'static str),
}

/// The outputs and dead letters of a run.
struct Results {
    output: Vec<FetchedRecord>,
    dead: Vec<FetchedRecord>,
    source: String,
}

/// Runs a single-partition pipeline in which a topic rejects one record among many.
fn run(draft: impl FnOnce(TopologyBuilder) -> TopologyBuilder, case: &Rejection) -> Results {
    let kafka = Kafka::shared();
    let topology = draft(TopologyBuilder::new(kafka, 1)).create(kafka);
    let pipeline = topology.pipelines.first().unwrap().clone();
    let process = Process::start(&topology, "a");
    // Alter the topic after the start, so that the producer's batches exceed the new limit.
    eventually("the process has joined the group", || {
        settled_members(kafka, &pipeline.group).is_some_and(|members| members.len() == 1)
    });
    let (name, value) = case.setting;
    kafka.alter(&(case.topic)(&pipeline), name, value);

    let value = if case.large {
        incompressible(LARGE)
    } else {
        b"x".to_vec()
    };
    let keys: Vec<String> = (0..NEIGHBOURS)
        .map(|number| format!("ok-{number}"))
        .collect();
    let small = || {
        keys.iter()
            .map(|key| (Some(key.as_bytes()), Some(key.as_bytes())))
    };
    let refused = (case.key.map(str::as_bytes), Some(value.as_slice()));
    let records: Vec<_> = small().chain([refused]).chain(small()).collect();
    kafka.produce(pipeline.source.as_str(), Some(0), &records);

    let output = pipeline.output().unwrap().as_str();
    let dead = pipeline.dead_letter.name.as_str();
    eventually("every record has its fate", || {
        kafka.count(output) + kafka.count(dead) > 2 * NEIGHBOURS
    });
    process.end().expect("a graceful shutdown");
    let results = Results {
        output: kafka.read(output),
        dead: kafka.read(dead),
        source: pipeline.source.to_string(),
    };
    results.assert_one_fate_each();
    results
}

impl Results {
    fn assert_one_fate_each(&self) {
        let mut fates: BTreeMap<&str, usize> = BTreeMap::new();
        for found in self.output.iter().chain(&self.dead) {
            *fates
                .entry(header(found, "redrive-event-id").unwrap())
                .or_default() += 1;
        }
        assert_eq!(fates.len(), 2 * NEIGHBOURS + 1, "none is lost");
        assert!(
            fates.values().all(|count| *count == 1),
            "none is duplicated: {fates:?}"
        );
        assert_eq!(
            self.output.len(),
            2 * NEIGHBOURS,
            "all other records have an output"
        );
    }

    /// The only dead letter.
    fn dead(&self) -> &FetchedRecord {
        let [dead] = self.dead.as_slice() else {
            panic!("{} dead letters", self.dead.len())
        };
        assert_eq!(
            header(dead, "redrive-origin-offset"),
            Some(NEIGHBOURS.to_string().as_str())
        );
        dead
    }
}

fn header<'found>(found: &'found FetchedRecord, name: &str) -> Option<&'found str> {
    let (_, value) = found.headers.iter().find(|(found, _)| found == name)?;
    std::str::from_utf8(value.as_deref()?).ok()
}

/// Random bytes, which no codec can compress.
pub(crate) fn incompressible(length: usize) -> Vec<u8> {
    let hasher = RandomState::new();
    (0..length)
        .map(|index| hasher.hash_one(index).to_be_bytes()[0])
        .collect()
}

#[test]
fn a_record_too_large_for_its_tier_becomes_a_dead_letter_with_its_value() {
    let case = Rejection {
        key: Some("fails"),
        large: true,
        topic: |pipeline| pipeline.tiers[0].topic.name.to_string(),
        setting: ("max.message.bytes", SMALL_LIMIT),
    };
    let results = run(
        |draft| draft.tiers(&["100ms"]).fail("fails", None, "transient"),
        &case,
    );
    let dead = results.dead();
    assert_eq!(header(dead, "redrive-reason"), Some("too-large"));
    assert_eq!(header(dead, "redrive-class"), Some("transient"));
    assert_eq!(header(dead, "redrive-attempt"), Some("1"));
    assert_eq!(header(dead, "redrive-payload-ref"), None);
    assert_eq!(dead.value.as_ref().map(Vec::len), Some(LARGE));
}

#[test]
fn a_record_too_large_for_the_dead_letter_topic_gets_a_payload_reference() {
    let case = Rejection {
        key: Some("fails"),
        large: true,
        topic: |pipeline| pipeline.dead_letter.name.to_string(),
        setting: ("max.message.bytes", SMALL_LIMIT),
    };
    let results = run(
        |draft| draft.tiers(&[]).fail("fails", None, "permanent"),
        &case,
    );
    let dead = results.dead();
    assert_eq!(
        header(dead, "redrive-reason"),
        Some("made-up"),
        "the original reason is kept"
    );
    let reference = format!("{}/0/{NEIGHBOURS}", results.source);
    assert_eq!(
        header(dead, "redrive-payload-ref"),
        Some(reference.as_str())
    );
    assert_eq!(
        (dead.key.as_deref(), &dead.value),
        (Some(&b"fails"[..]), &None)
    );
}

#[test]
fn a_record_whose_output_is_too_large_becomes_a_too_large_dead_letter() {
    let case = Rejection {
        key: Some("ok-large"),
        large: true,
        topic: |pipeline| pipeline.output().unwrap().to_string(),
        setting: ("max.message.bytes", SMALL_LIMIT),
    };
    let results = run(|draft| draft.tiers(&["100ms"]), &case);
    let dead = results.dead();
    assert_eq!(header(dead, "redrive-reason"), Some("too-large"));
    assert_eq!(header(dead, "redrive-class"), Some("permanent"));
    let detail = header(dead, "redrive-detail").unwrap();
    assert!(
        detail.starts_with("the output refuses it: ") && detail.contains("150008 bytes"),
        "{detail}"
    );
    assert_eq!(dead.value.as_ref().map(Vec::len), Some(LARGE));
}

#[test]
fn a_record_whose_output_is_invalid_becomes_a_refused_dead_letter() {
    let case = Rejection {
        // A compacted topic rejects records without a key.
        key: None,
        large: false,
        topic: |pipeline| pipeline.output().unwrap().to_string(),
        setting: ("cleanup.policy", "compact"),
    };
    let results = run(|draft| draft.tiers(&["100ms"]), &case);
    let dead = results.dead();
    assert_eq!(header(dead, "redrive-reason"), Some("refused"));
    assert_eq!((&dead.key, dead.value.as_deref()), (&None, Some(&b"x"[..])));
}
