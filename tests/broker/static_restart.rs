//! A static member that restarts in the middle of a cooperative rebalance.

use crate::binary::Binary;
use crate::fixture::TestPipeline;
use crate::support::Kafka;
use crate::topology::TopologyBuilder;

#[test]
fn partitions_that_were_revoked_from_a_crashed_static_member_get_an_owner() {
    // The restarted member rejoins after the longest time that a revocation can take.
    let draft = TopologyBuilder::new(Kafka::shared(), 4)
        .default_timeouts()
        .drain("1s");
    let payments = TestPipeline::of(&draft);
    let mut first = Binary::run_with_fail_points(&payments.text, 0, "revoked=kill");
    payments.send_words(20, |_| "before");
    payments.drain();

    let second = payments.run(1);
    assert!(first.was_killed());
    let first = payments.run(0);
    payments.send_words(40, |_| "after");

    payments.drain();
    payments.close([first, second]);
}
