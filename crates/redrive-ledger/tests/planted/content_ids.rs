//! Default ids that are hashes of the content.

use redrive_ledger::{DefaultId, Kind, Role, Seen};

use super::found;
use super::run::{Run, rules};

/// The example in `docs/reference/ids.md`.
const ID: &str = "c1-06d1ae83f934b508a3b28a0fd1ea88a40df8f6236c85d976ce131751";
const WRITTEN: i64 = 1_700_000_000_000;

/// The record of the example succeeds in its second attempt.
fn example() -> Run {
    let mut run = Run::empty(rules());
    run.rules.default_id = DefaultId::Content("shop.orders".to_owned());
    run.source(0, 0, "order-1", "{}");
    let source = &mut run.history.records[0];
    source.timestamp = WRITTEN;
    source.headers = vec![("type".into(), Some("paid".into())), ("note".into(), None)];

    run.start(ID, 1, None, WRITTEN + 90);
    run.copy(0, 0, 0, (0, 0), 1, WRITTEN + 100);
    run.start(ID, 2, Some(WRITTEN + 5_100), WRITTEN + 5_103);
    run.output(0, 0, (0, 0), WRITTEN + 5_110);
    run.commit(Role::Source, 0, 1);
    run.commit(Role::Tier(0), 0, 2);
    let headers = run
        .history
        .records
        .iter_mut()
        .flat_map(|record| &mut record.headers);
    for (_, id) in headers.filter(|(name, _)| name == "redrive-event-id") {
        *id = Some(ID.into());
    }
    run
}

#[test]
fn a_content_id_leads_to_its_source_record() {
    assert_eq!(found(&example()), []);
}

#[test]
fn the_id_of_another_content_is_found_in_copies_and_outputs() {
    let mut run = example();
    run.history.records[0].timestamp -= 1;
    let found = found(&run);
    for kind in [Kind::BadHeader, Kind::Stray, Kind::Lost] {
        assert!(found.contains(&kind), "{found:?}");
    }
}

#[test]
fn equal_records_have_ambiguous_ids() {
    let mut run = example();
    let twin = Seen {
        offset: 1,
        ..run.history.records[0].clone()
    };
    run.history.records.push(twin);
    assert!(found(&run).contains(&Kind::Ambiguous));
}
