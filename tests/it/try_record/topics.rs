//! The topic of a tried record, with `source` and with `sources`.

use super::{Fixture, TIERS, accepts};
use redrive_testkit::server::answer;

const ROUTE: &str = "filter.not.suffix.topic = '.audit'\n\
    handler.http.routes = [{ when.prefix.topic = ['db.', 'ord'], url = '/{topic}/{key}' }]";
const RECORD: [&str; 4] = ["--value", "{}", "--key", "7"];

fn with_sources(sources: &str) -> Fixture {
    let mut fixture = Fixture::new(&format!("{TIERS}{ROUTE}"), accepts);
    fixture.topology = fixture.topology.replace("source = 'orders'", sources);
    fixture
}

#[test]
fn the_handler_gets_the_real_topic_and_an_id_that_no_real_record_has() {
    let chosen = ["--source-topic", "db.a"];
    let retried = ["--source-topic", "db.a", "--attempt", "2"];
    let forged = ["--header", "redrive-origin-topic=db.audit"];
    for (sources, flags, topic) in [
        ("source = 'orders'", &forged[..], "orders"),
        ("source = 'orders'", &["--attempt", "2"], "orders"),
        ("sources = ['orders']", &forged, "orders"),
        ("sources = ['db.*']", &chosen, "db.a"),
        ("sources = ['db.*']", &retried, "db.a"),
    ] {
        let fixture = with_sources(sources);
        let run = fixture.run(&[&RECORD[..], flags].concat());
        assert_eq!(run.code, 0, "{sources}: {}{}", run.stdout, run.stderr);
        let request = fixture.server.only();
        assert_eq!(request.line, format!("POST /{topic}/7 HTTP/1.1"));
        assert_eq!(request.header("ce-type"), Some(topic));
        assert!(request.header("ce-id").unwrap().starts_with("try~"));
        assert_eq!(request.header("redrive-input"), None);
    }
}

#[test]
fn a_topic_can_be_filtered_and_must_be_one_of_the_sources() {
    let fixture = with_sources("sources = ['db.*']");
    let (_, report) = fixture.json(&["--tombstone", "--source-topic", "db.audit"]);
    assert_eq!(report["next"]["action"], "filter");
    let other = ["--source-topic", "other"];
    let glob = ["--source-topic", "db.*"];
    for flags in [&[][..], &other, &glob] {
        let run = fixture.run(&[&RECORD[..], flags].concat());
        assert_eq!(run.code, 2, "{flags:?}");
        assert!(run.stderr.contains("pass --source-topic"), "{}", run.stderr);
    }
}

#[test]
fn a_name_beside_a_glob_is_not_the_default_topic() {
    let run = with_sources("sources = ['db.*', 'orders']").run(&RECORD);
    assert_eq!(run.code, 2, "{}", run.stdout);
    assert!(run.stderr.contains("pass --source-topic"), "{}", run.stderr);
}

#[test]
fn an_offset_version_has_no_base_from_the_clock() {
    let order = "order = { guard = 'latest', version = 'offset', while-retrying = 'park' }";
    for source in ["source = 'orders'", "sources = ['orders']"] {
        for attempt in ["1", "2"] {
            let fixture = with_sources(&format!("{source}\n{order}"));
            let run = fixture.run(&[&RECORD[..], &["--attempt", attempt]].concat());
            assert_eq!(run.code, 0, "{source}: {}{}", run.stdout, run.stderr);
            let request = fixture.server.only();
            let version = request.header("redrive-version");
            assert_eq!(version, Some("0"), "{source}, attempt {attempt}");
        }
    }
}

#[test]
fn the_verify_url_can_have_the_topic() {
    let keys = "retry.tiers = ['5s']\nhandler.http.verify.url = 'URL/{topic}/{operation-id}'\nhandler.http.verify.not-applied = 410";
    let fixture = Fixture::new(keys, |request| {
        let is_verify = request.line.starts_with("GET /orders/try~");
        answer(if is_verify { 200 } else { 504 }, &[], b"")
    });
    let (code, report) = fixture.json(&["--value", "{}", "--attempt", "2"]);
    assert_eq!(code, 0, "{report}");
}
