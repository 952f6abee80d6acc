//! Waiting retries and open cases outlast the time for which finished ones are kept. A worker with a
//! skewed clock writes the old records.

use serde_json::Value;

use crate::dead_letters::incident::{ends, lines};
use crate::fixture::TestPipeline;
use crate::process::eventually;
use crate::support::Kafka;
use crate::topology::TopologyBuilder;

/// Longer than dead letters and cases are kept once they are finished.
const AGE: i64 = 50 * 86_400_000;

fn draft() -> TopologyBuilder {
    TopologyBuilder::new(Kafka::shared(), 1)
        .tiers(&["100ms", "1h"])
        .fail("bad", None, "permanent")
        .fail("flaky", Some(1), "transient")
        .fail("stuck", None, "transient")
}

fn send(test: &TestPipeline, key: &str) {
    let record = (Some(key.as_bytes()), Some(&b"{}"[..]));
    test.kafka.produce(test.source(), None, &[record]);
}

fn keys_in(test: &TestPipeline, topic: &str) -> Vec<String> {
    let records = test.kafka.read_from_start(topic).into_iter();
    let keys = records.filter_map(|record| record.key);
    keys.map(|key| String::from_utf8_lossy(&key).into_owned())
        .collect()
}

/// Leaves a paused pipeline with an open case before a closed one, finished retries, and a waiting one.
fn write_old_records(test: &TestPipeline) {
    let process = test.run_with_clock_skew(0, -AGE);
    for key in ["bad-open", "bad-closed", "flaky", "stuck"] {
        send(test, key);
    }
    eventually("each record has its fate", || {
        let count = |topic| test.kafka.count(topic);
        [test.dlq(), test.output(), test.tier(1)].map(count) == [2, 1, 1]
    });
    let close = format!(
        "dlq close {}/0/1 --as wont-fix --note done --yes",
        test.source()
    );
    ends(&test.text, 0, &close);
    ends(&test.text, 0, "pause --yes");
    assert_eq!(process.end().code(), Some(0));
}

#[test]
fn old_finished_records_are_deleted_behind_an_open_case_which_can_still_be_replayed() {
    let mut test = TestPipeline::of(&draft());
    write_old_records(&test);
    let listed = |test: &TestPipeline| {
        let mut letters = lines(&test.text, 0, "dlq ls --state open");
        // A copy has another offset.
        for letter in &mut letters {
            letter["place"] = Value::Null;
        }
        letters
    };
    let before = listed(&test);

    let process = test.run(0);
    eventually("the finished records are deleted", || {
        keys_in(&test, test.dlq()) == ["bad-open"] && keys_in(&test, test.tier(0)).is_empty()
    });
    assert_eq!(keys_in(&test, test.tier(1)), ["stuck"]);
    let entries = keys_in(&test, test.pipeline.cases.name.as_str());
    let steps = |offset| {
        let case = format!("/0/{offset}#1");
        entries.iter().filter(|key| key.contains(&case)).count()
    };
    // The open case has its copy. The step that closed the other follows a response with the real time.
    assert_eq!([steps(0), steps(1)], [1, 1], "{entries:?}");
    assert_eq!(listed(&test), before);
    let (_, refusal) = ends(&test.text, 1, "dlq ls --state evidence-lost");
    assert!(refusal.contains("nothing matches"), "{refusal}");
    assert_eq!(process.end().code(), Some(0));

    test.text = test.text.replace("\"bad\"", "\"fixed\"");
    let (process, log) = test.run_captured(0);
    ends(&test.text, 0, "resume --yes");
    let replay = format!("dlq replay {}/0/0 --ticket OPS-1 --yes", test.source());
    ends(&test.text, 0, &replay);
    assert!(keys_in(&test, test.output()).contains(&"bad-open".to_owned()));
    assert_eq!(process.end().code(), Some(0));
    assert!(!log.contents().contains("ERROR"), "{}", log.contents());
}

#[test]
fn apply_raises_the_retention_of_existing_topics() {
    let test = TestPipeline::of(&draft());
    for topic in [test.tier(0), test.dlq()] {
        test.kafka.alter(topic, "retention.ms", "1209600000");
    }
    let (applied, _) = ends(&test.text, 0, "topics apply");
    assert_eq!(
        applied.matches("retention.ms 1209600000 -> -1").count(),
        2,
        "{applied}"
    );
    ends(&test.text, 0, "topics plan");
}
