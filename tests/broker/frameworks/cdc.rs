//! The topologies of docs/reference/cdc.md keep an unreliable Express service in step with three tables.

mod debezium;
mod replica;
mod soak;
mod stream;

use std::fs;

use redrive_testkit::repository_path;

use self::replica::{Layout, Replica};
use self::stream::Recording;
use crate::process::eventually;
use crate::support::Kafka;

#[test]
fn a_recorded_stream_of_three_tables_on_one_topic_leaves_every_row_equal() {
    let Recording { changes, rows } = Recording::load();
    stream::assert_every_situation(&changes);
    let replica = Replica::start(Layout::OneTopic);
    let records: Vec<_> = changes.iter().map(stream::Change::as_record).collect();
    let source = format!("{}.tables", replica.prefix);
    Kafka::shared().produce(&source, None, &records);
    // Each step has its own timeout, so that a slow machine only has to make progress.
    for calls in (0..u64::try_from(records.len()).unwrap()).step_by(10) {
        eventually("the service gets more calls", || replica.calls() > calls);
    }
    replica.await_rows("the stream", &rows);

    replica.resend_first_half(0);
    replica.await_rows("a resend", &rows);

    // A complete update makes a failed insert stale, so it must be able to create the row.
    let path = |change: &stream::Change| format!("/customers/{}", change.event()["after"]["id"]);
    let update = changes.iter().find(|change| {
        let event = change.event();
        event["op"] == "u"
            && event["source"]["table"] == "customers"
            && !rows.contains_key(&path(change))
    });
    let update = update.expect("an update of a row that the service does not have");
    Kafka::shared().produce(&source, None, &[update.as_record()]);
    eventually("the update creates its row", || {
        replica.rows().contains_key(&path(update))
    });
    let all = replica.rows();
    assert_eq!(all.len(), rows.len() + 1);
    replica.finish(&all);
}

/// The first code block in this language under a heading of docs/reference/cdc.md.
fn recipe(heading: &str, language: &str) -> String {
    let page = fs::read_to_string(repository_path("docs/reference/cdc.md")).unwrap();
    let (_, section) = page.split_once(&format!("# {heading}\n")).expect(heading);
    let (_, block) = section.split_once(&format!("```{language}\n")).unwrap();
    block.split_once("```").unwrap().0.to_owned()
}
