use super::*;
use redrive_core::worker::event::AbortCause;
use redrive_topology::model::Membership;

fn passed(result: &TransactionResult, word: &str) -> bool {
    matches!(result, TransactionResult::Aborted(AbortCause::Transient { detail }) if detail.contains(word))
}

fn reinits(rig: &Rig) -> bool {
    rig.metrics
        .text()
        .lines()
        .any(|line| line.starts_with("redrive_producer_reinits_total") && !line.ends_with(" 0"))
}

#[test]
fn an_older_epoch_of_a_member_costs_one_abort_and_no_producer() {
    let rig = Rig::of(broker::Kafka::shared(), Protocol::Consumer, |_| {});
    assert_eq!(
        rig.transact(transaction(1, vec![write(TIER, "a")])),
        TransactionResult::Committed
    );
    let old = rig.group();

    // All member epochs increase when a new member receives partitions.
    let config = config::source_consumer(&rig.kafka, &rig.pipeline, "t.p.1.0", 1);
    let second: BaseConsumer<_> = config.create_with_context(DefaultConsumerContext).unwrap();
    second.subscribe(&[rig.pipeline.source.as_str()]).unwrap();
    while second.assignment().unwrap().count() == 0 {
        let _ = rig.member.poll(Duration::from_millis(50));
        let _ = second.poll(Duration::from_millis(50));
    }

    rig.transactor
        .transact(Box::new(transaction(2, vec![write(TIER, "b")])), old);
    let result = result(&rig.answers);
    // For transactional offset commits, the broker returns the same error as under the classic
    // protocol.
    assert!(passed(&result, "generation"), "{result:?}");
    assert_eq!(
        rig.transact(transaction(2, vec![write(TIER, "b")])),
        TransactionResult::Committed
    );
    assert!(!reinits(&rig), "{}", rig.metrics.text());
    assert_eq!(rig.values(TIER), ["a", "b"]);
}

#[test]
fn a_fenced_static_member_commits_nothing() {
    let rig = Rig::with(broker::Kafka::shared(), |pipeline| {
        pipeline.workers.membership = Membership::Static;
    });
    assert_eq!(
        rig.transact(transaction(1, vec![write(TIER, "a")])),
        TransactionResult::Committed
    );

    let next = member(&rig.kafka, &rig.pipeline);

    let result = rig.transact(transaction(2, vec![write(TIER, "b")]));
    assert!(passed(&result, "nstance"), "{result:?}");
    assert!(!reinits(&rig), "{}", rig.metrics.text());
    assert_eq!(rig.values(TIER), ["a"]);
    drop(next);
}
