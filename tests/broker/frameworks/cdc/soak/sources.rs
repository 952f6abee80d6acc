//! Tables, transforms and databases whose events differ from those of the plain recipe.

use crate::frameworks::cdc::debezium::{Connector, Database};
use crate::frameworks::cdc::recipe;
use crate::frameworks::cdc::replica::Replica;
use crate::process::eventually;

const ROWS: usize = 200;
const IGNORED_KEY_FIELD: &str = "ignores the key field";
const AMBIGUOUS_NULL: &str = "REPLICA IDENTITY FULL";

#[test]
fn a_partitioned_table_with_only_the_id_in_the_url_waits() {
    let database = Database::start("postgres", "partitioned.sql", ROWS);
    assert_waits(&database, IGNORED_KEY_FIELD);
}

#[test]
fn a_partitioned_table_with_the_whole_key_in_the_url_ends_equal() {
    let database = Database::start("postgres", "partitioned.sql", ROWS);
    let pipeline = orders_pipeline().replace("{key:/id}", "{key:/id}/{key:/state}");
    assert_ends_equal(&database, &pipeline, "table.include.list=public.orders");
}

#[test]
fn a_large_array_with_the_default_replica_identity_waits() {
    let database = Database::start("postgres", "arrays.sql", ROWS);
    assert_waits(&database, AMBIGUOUS_NULL);
}

#[test]
fn a_large_array_with_replica_identity_full_ends_equal() {
    let database = Database::start("postgres", "arrays.sql", ROWS);
    database.query("ALTER TABLE orders REPLICA IDENTITY FULL");
    assert_ends_equal(&database, &orders_pipeline(), "");
}

#[test]
fn flattened_events_with_rewritten_deletes_end_equal() {
    let database = Database::start("postgres", "flattened.sql", ROWS);
    let settings = "transforms=flatten
        transforms.flatten.type=io.debezium.transforms.ExtractNewRecordState
        transforms.flatten.delete.tombstone.handling.mode=rewrite
        transforms.flatten.replace.null.with.default=false";
    assert_ends_equal(&database, &connect_pipeline(), settings);
}

#[test]
fn the_events_of_the_outbox_router_end_equal() {
    let database = Database::start("postgres", "outbox.sql", ROWS);
    // Only the topic's name is not the default, because tests share the broker.
    let settings = "table.include.list=public.outbox
        transforms=outbox
        transforms.outbox.type=io.debezium.transforms.outbox.EventRouter
        transforms.outbox.route.topic.replacement=db.outbox.${routedByValue}";
    let pipeline = connect_pipeline()
        .replace("db.public.orders", "db.outbox.order")
        .replace("{key:/id}", "{key}");
    assert_ends_equal(&database, &pipeline, settings);
}

#[test]
fn mysql_tables_with_the_database_and_table_in_the_url_end_equal() {
    let database = Database::start("mysql", "mysql.sql", ROWS / 2);
    let pipelines = recipe("Many tables", "toml")
        .replace("db.public.", "db.shop.")
        .replace("url = \"/", "url = \"/{header:cdc-database}/");
    assert_ends_equal(&database, &pipelines, "include.schema.changes=false");
}

/// The pipeline of the first recipe.
pub(super) fn orders_pipeline() -> String {
    let topology = recipe("Database changes to a REST service", "toml");
    topology[topology.find("[pipeline").unwrap()..].to_owned()
}

/// The same for records without Debezium's envelope, which are never partial.
fn connect_pipeline() -> String {
    let pipeline = orders_pipeline().replace("\"debezium\"", "\"connect\"");
    without_lines(&pipeline, "cdc-partial")
}

fn without_lines(text: &str, part: &str) -> String {
    let lines = text.split_inclusive('\n');
    lines.filter(|line| !line.contains(part)).collect()
}

/// Starts Debezium with the recipe's settings and these. The databases have no table for signals.
pub(super) fn connect<'a>(
    database: &'a Database,
    replica: &Replica,
    settings: &str,
) -> Connector<'a> {
    let common = recipe("Connector settings", "properties");
    let settings = without_lines(&common, "signal.") + settings;
    Connector::with_settings(database, replica, &settings)
}

fn assert_ends_equal(database: &Database, pipelines: &str, settings: &str) {
    let replica = Replica::with_pipelines(pipelines);
    let _connector = connect(database, &replica, settings);
    replica.await_rows("the snapshot", &database.rows());
    database.change();
    replica.await_rows("the changes", &database.rows());
    for warning in [IGNORED_KEY_FIELD, AMBIGUOUS_NULL] {
        assert!(!replica.has_logged(warning), "a false `{warning}`");
    }
    replica.finish(&database.rows());
}

/// The first recipe would lose data of this database, so redrive must name the cause.
fn assert_waits(database: &Database, cause: &str) {
    let replica = Replica::with_pipelines(&orders_pipeline());
    let _connector = connect(database, &replica, "table.include.list=public.orders");
    eventually("the snapshot has arrived, or waits", || {
        replica.rows().len() == ROWS || replica.has_logged(cause)
    });
    database.change();
    replica.await_warning(cause);
}
