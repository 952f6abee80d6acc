//! A process that is killed at an arbitrary moment loses and duplicates no record.

use crate::fixture::TestPipeline;
use crate::group::is_balanced;
use crate::process::eventually;
use crate::size;
use crate::support::{FetchedRecord, Kafka};
use crate::topology::TopologyBuilder;

fn sorted_keys(records: Vec<FetchedRecord>) -> Vec<Vec<u8>> {
    let mut keys = Vec::from_iter(records.into_iter().map(|record| record.key.unwrap()));
    keys.sort();
    keys
}

#[test]
fn one_of_two_processes_is_killed_and_every_record_has_one_fate() {
    let draft = TopologyBuilder::new(Kafka::shared(), 4)
        .tiers(&["300ms"])
        .fail("once", Some(1), "transient")
        .fail("dead", None, "permanent");
    let test = TestPipeline::of(&draft);
    let watching = test.watch();
    let mut first = test.run(0);
    let second = test.run(1);
    // After a kill in a rebalance, partitions can wait for the transaction timeout.
    eventually("both workers have partitions", || {
        is_balanced(test.kafka, &test.pipeline.group, 2)
    });
    test.send_words(size::records(20_000), |number| match number % 10 {
        0 => "dead",
        1..4 => "once",
        _ => "good",
    });
    for kill in 1..=size::repetitions() {
        test.await_outputs(kill * size::records(2_000));
        first.kill();
        first = test.run(0);
    }
    test.drain();
    assert_eq!(first.end().code(), Some(0));
    assert_eq!(second.end().code(), Some(0));

    let report = test.audit_watched(watching);
    assert!(report.is_clean() && report.balances(), "{report}");
    assert!(
        report.cuts > 2,
        "the ledger watched the run during the kills: {report}"
    );
    let source = sorted_keys(test.kafka.read(test.source())).into_iter();
    let (dead, good): (Vec<_>, Vec<_>) = source.partition(|key| key.starts_with(b"dead"));
    assert_eq!(sorted_keys(test.outputs()), good);
    assert_eq!(sorted_keys(test.dead_letters()), dead);
}
