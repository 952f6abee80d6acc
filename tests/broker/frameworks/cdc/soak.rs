//! Real databases and real Debezium. Only `make soak` runs these tests.

mod mongodb;
mod sources;

use std::thread;

use super::debezium::{Connector, Database};
use super::recipe;
use super::replica::{Layout, Replica};
use super::stream::{Change, Recording, assert_every_situation};
use crate::process::eventually;

/// The rows are compared after each step, because later changes would repair a wrong row.
#[test]
fn every_column_of_every_row_ends_equal_despite_failures_and_kills() {
    let database = Database::start("postgres", "shop.sql", 120);
    let mut replica = Replica::start(Layout::TopicPerTable);
    let mut connector = write_during_the_snapshot(&database, &replica, Layout::TopicPerTable);
    database.change();
    replica.await_rows("the snapshot", &database.rows());

    for _ in 0..2 {
        let calls = replica.calls();
        database.change();
        eventually("redrive is amid the changes", || {
            replica.calls() > calls + 300
        });
        replica = replica.kill_and_restart();
        replica.await_rows("a kill of redrive", &database.rows());

        connector = repeat_changes(&database, connector);
        replica.await_rows("a kill of the connector", &database.rows());
    }

    connector.snapshot("orders");
    database.change();
    await_incremental_snapshot(&replica);
    replica.await_rows("an incremental snapshot", &database.rows());

    replica.resend_first_half(0);
    replica.await_rows("a resend", &database.rows());

    thread::scope(|scope| {
        scope.spawn(|| replica.resend_first_half(1));
        database.change();
    });
    replica.await_rows("a resend during changes", &database.rows());

    assert_every_situation(&replica.changes());
    replica.finish(&database.rows());
}

const ONE_PIPELINE: &str = r#"
[pipeline.tables]
sources = ["db.public.*"]
exclude-sources = ["db.public.signals"]
start = "earliest"
decode = "json"
unwrap = "debezium"
order = { guard = "latest", version = "offset", while-retrying = "park" }
retry = { tiers = ["5s", "1m"], last-tier-repeats = "until-deadline", deadline = "24h" }
handler.http.url = "http://localhost:8080"
handler.http.routes = [
  { when.exact.topic = "db.public.order_lines", when.exact.header.cdc-op = "delete", method = "DELETE", url = "/{topic}/{key:/order_id}/{key:/line}", success-statuses = [404] },
  { when.exact.topic = "db.public.order_lines", method = "PUT", url = "/{topic}/{key:/order_id}/{key:/line}" },
  { when.tombstone = true, method = "DELETE", url = "/{topic}/{key:/id}", success-statuses = [404] },
  { when.exact.header.cdc-partial = "true", method = "PATCH", url = "/{topic}/{key:/id}", success-statuses = [404] },
  { method = "PUT", url = "/{topic}/{key:/id}" },
]
"#;

const NEW_TABLE: &str = "
    CREATE TABLE coupons (id int PRIMARY KEY, code text);
    INSERT INTO coupons SELECT n, md5(n::text) FROM generate_series(1, 60) n;
    UPDATE coupons SET code = 'used' WHERE id % 2 = 0;
    DELETE FROM coupons WHERE id % 3 = 0;
    ALTER VIEW documents RENAME TO first_documents;
    CREATE VIEW documents AS
    SELECT * FROM first_documents UNION ALL SELECT '/coupons/' || id, to_jsonb(c) FROM coupons c";

/// Customers, orders and coupons have the same primary keys.
#[test]
fn three_tables_and_a_new_one_end_equal_in_one_pipeline() {
    let database = Database::start("postgres", "shop.sql", 60);
    let mut replica = Replica::with_pipelines(ONE_PIPELINE);
    // Kafka Connect creates the topic of the new table. Without its schema, a key is only the id.
    let settings = recipe("Connector settings", "properties")
        + "key.converter=org.apache.kafka.connect.json.JsonConverter\n\
           key.converter.schemas.enable=false\n\
           topic.creation.default.partitions=3\n\
           topic.creation.default.replication.factor=1\n";
    let connector = Connector::with_settings(&database, &replica, &settings);
    replica.await_rows("the snapshot", &database.rows());

    let calls = replica.calls();
    database.change();
    eventually("redrive is amid the changes", || {
        replica.calls() > calls + 100
    });
    replica = replica.kill_and_restart();
    replica.await_rows("a kill of redrive", &database.rows());

    database.query(NEW_TABLE);
    database.change();
    replica.await_rows("a new table", &database.rows());

    let _connector = repeat_changes(&database, connector);
    replica.await_rows("a kill of the connector", &database.rows());

    replica.resend_first_half(0);
    replica.await_rows("a resend", &database.rows());
    replica.finish(&database.rows());
}

/// With `REDRIVE_CDC_RECORD=1`, this test records the stream that the gate plays.
#[test]
fn three_tables_on_one_topic_end_equal() {
    let database = Database::start("postgres", "shop.sql", 6);
    let replica = Replica::start(Layout::OneTopic);
    let connector = write_during_the_snapshot(&database, &replica, Layout::OneTopic);
    connector.snapshot("order_lines");
    await_incremental_snapshot(&replica);
    let _connector = repeat_changes(&database, connector);
    replica.await_rows("a kill of the connector", &database.rows());

    let changes = replica.changes();
    let rows = database.rows();
    assert_every_situation(&changes);
    replica.finish(&rows);
    #[expect(clippy::disallowed_methods, reason = "a switch of this test")]
    if std::env::var("REDRIVE_CDC_RECORD").is_ok_and(|value| value == "1") {
        Recording { changes, rows }.save();
    }
}

/// No event has the column: the old key's row is deleted, and the new key's insert lacks it.
#[test]
fn a_key_change_with_an_unavailable_column_is_a_dead_letter_that_a_snapshot_repairs() {
    let database = Database::start("postgres", "shop.sql", 2);
    let replica = Replica::start(Layout::OneTopic);
    let connector = Connector::start(&database, &replica, Layout::OneTopic);
    replica.await_rows("the snapshot", &database.rows());

    database.query("UPDATE orders SET id = 8 WHERE id = 2");
    eventually("a dead letter", || !replica.dead_letters().is_empty());
    let reason = replica.dead_letters()[0].text("redrive-reason");
    assert_eq!(reason, "cdc-incomplete-row");
    assert_eq!(replica.rows().get("/orders/8"), None);

    connector.snapshot("orders");
    eventually("the row is repaired", || replica.rows() == database.rows());
}

/// Starts the connector so that an update is written before its snapshot and committed after it.
///
/// PostgreSQL waits for open transactions while it creates the replication slot. Each one that it
/// waits for is therefore replaced by a new one, until the slot exists.
fn write_during_the_snapshot<'a>(
    database: &'a Database,
    replica: &Replica,
    layout: Layout,
) -> Connector<'a> {
    let begin = |id| {
        database.query(&format!(
            "BEGIN; CALL update_rows({id}); PREPARE TRANSACTION '{id}'"
        ))
    };
    let commit = |id| database.query(&format!("COMMIT PREPARED '{id}'"));
    let mut open = 1;
    let mut next = 2;
    begin(open);
    let connector = Connector::start(database, replica, layout);
    eventually("the replication slot exists", || {
        if database
            .has("pg_locks JOIN pg_prepared_xacts ON transactionid = transaction WHERE NOT granted")
        {
            begin(next);
            commit(open);
            std::mem::swap(&mut open, &mut next);
        }
        database.has("pg_replication_slots WHERE confirmed_flush_lsn IS NOT NULL")
    });
    commit(open);
    connector
}

/// Makes a round of changes, which the connector sends before and again after a kill.
fn repeat_changes<'a>(database: &Database, connector: Connector<'a>) -> Connector<'a> {
    connector.await_stored_offset();
    database.change();
    connector.catch_up();
    let connector = connector.kill_and_restart();
    connector.catch_up();
    connector
}

fn await_incremental_snapshot(replica: &Replica) {
    let is_incremental = |change: &Change| change.event()["source"]["snapshot"] == "incremental";
    eventually("the incremental snapshot is in Kafka", || {
        replica.changes().iter().any(is_incremental)
    });
}
