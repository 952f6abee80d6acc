//! The stored counts of the tiers equal the ledger's, whatever has happened to the workers.

use super::observed::{await_lag, integer, list};
use crate::fixture::TestPipeline;
use crate::group::is_balanced;
use crate::process::eventually;
use crate::support::Kafka;
use crate::topology::TopologyBuilder;

const ROUNDS: usize = 3;
const RECORDS_PER_ROUND: usize = 2_000;

#[test]
fn retries_are_counted_exactly_after_kills_a_freeze_and_rebalances() {
    let draft = TopologyBuilder::new(Kafka::shared(), 4)
        .tiers(&["300ms", "30m"])
        .fail("once", Some(1), "transient")
        .fail("down", None, "transient");
    let test = TestPipeline::of(&draft);
    let mut first = test.run(0);
    let second = test.run(1);
    for round in 0..ROUNDS {
        eventually("both workers have partitions", || {
            is_balanced(test.kafka, &test.pipeline.group, 2)
        });
        let before = test.outputs().len();
        test.send_words(RECORDS_PER_ROUND, |number| match number % 5 {
            0 | 1 => "down",
            2 => "once",
            _ => "good",
        });
        test.await_outputs(before + 1);
        first.kill();
        first = test.run(0);
        if round == 1 {
            second.freeze();
            test.expire(1);
            second.thaw();
        }
    }
    eventually("over 2,000 retries wait in the long tier", || {
        test.copies(1).len() > 2_000
    });
    let ledger = test.close_unfinished([first, second]);

    let stopped = await_lag(&test, "the pipeline is stopped", |sample| {
        sample.is("STOPPED")
    });
    let tiers = list(&stopped.0["lanes"]).iter().filter(|lane| {
        let topic = lane["topic"].as_str();
        topic == Some(test.tier(0)) || topic == Some(test.tier(1))
    });
    let counted: i64 = tiers.map(|lane| integer(&lane["retries"])).sum();
    assert_eq!(counted, ledger.waiting as i64, "{}", stopped.0["lanes"]);
}
