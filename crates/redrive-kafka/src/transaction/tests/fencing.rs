use super::*;
use crate::client::background::CancelFlag;
use crate::client::error::OpsError;
use crate::operator::transactional::CommandProducer;
use crate::transaction::producer::Producer;

#[test]
fn a_zombie_is_fenced_by_the_next_transactor_of_its_ids_and_comes_back_by_fencing_it() {
    let rig = Rig::new();
    assert_eq!(
        rig.transact(transaction(1, vec![write(TIER, "first")])),
        TransactionResult::Committed
    );
    let (twin, answers) = start(&rig.kafka, &rig.pipeline, &rig.epochs, &Metrics::new("t"));

    let result = rig.transact(transaction(2, vec![write(TIER, "zombie")]));
    assert!(
        matches!(result, TransactionResult::Fenced { after, .. } if after < BROKER_TIMEOUT),
        "{result:?}"
    );

    // The first transactor recreates its producer, which fences the duplicate's.
    assert_eq!(
        rig.transact(transaction(2, vec![write(TIER, "again")])),
        TransactionResult::Committed
    );
    twin.transact(
        Box::new(transaction(3, vec![write(TIER, "twin")])),
        rig.group(),
    );
    let result = super::result(&answers);
    assert!(
        matches!(result, TransactionResult::Fenced { .. }),
        "{result:?}"
    );
    assert_eq!(rig.values(TIER), ["first", "again"]);
    let told = rig.metrics.text();
    let remade = told
        .lines()
        .filter(|line| line.starts_with("redrive_producer_reinits_total") && !line.ends_with(" 0"));
    let pipeline = &rig.pipeline.name;
    let expected = format!(
        "redrive_producer_reinits_total{{cause=\"fenced\",pipeline=\"{pipeline}\",app=\"t\"}} 1"
    );
    assert_eq!(remade.collect::<Vec<_>>(), [expected]);
}

#[test]
fn a_fenced_transaction_of_offsets_alone_is_not_committed() {
    let rig = Rig::new();
    let (_twin, _answers) = start(&rig.kafka, &rig.pipeline, &rig.epochs, &Metrics::new("t"));

    let result = rig.transact(transaction(1, Vec::new()));

    assert!(
        matches!(result, TransactionResult::Fenced { .. }),
        "{result:?}"
    );
    assert_eq!(rig.read_back(), [(TASK, None)]);
}

#[test]
fn a_command_replaces_its_spent_producer_only_if_no_other_run_has_had_the_id() {
    let rig = Rig::new();
    let id = format!("{}.replay", rig.pipeline.group);
    let open = || CommandProducer::open(&rig.kafka, &rig.pipeline, id.clone(), "test").unwrap();
    // A commit without a transaction fails, like one without a response.
    let spend = |producer: &Producer| producer.commit(&CancelFlag::default()).unwrap_err();
    let command = open();
    spend(&command.ready().unwrap());
    assert!(!command.ready().unwrap().is_spent());

    spend(&command.ready().unwrap());
    let _takeover = open();
    assert!(matches!(command.ready(), Err(OpsError::Fenced { .. })));
}
