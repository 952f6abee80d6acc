//! A filter, routes and several outputs in one pipeline, with a contiguous guard.

use std::future::ready;

use tokio::runtime::Runtime;

use crate::binary::Binary;
use crate::control::redrive;
use crate::guard::{output, pipeline, rev};
use crate::probe::Probes;
use crate::process::eventually;
use crate::server::{RecordedRequest, Reply, Server, answer};
use crate::support::Kafka;
use crate::topology::TopologyBuilder;

const ROUTES: &str = "routes = [{ when.tombstone = true, method = 'DELETE', url = '/users/{key}' }, \
                      { method = 'PUT', url = '/users/{key}' }]";

fn respond(request: &RecordedRequest) -> Reply {
    if request.line.starts_with("DELETE") {
        return answer(200, &["redrive-tombstone: true"], b"");
    }
    let version = request.header("redrive-version").unwrap();
    let list = format!(r#"[{{"value": {version}}}, {{"value": "changed", "to": "audit"}}]"#);
    answer(
        200,
        &["content-type: application/vnd.redrive.outputs+json"],
        list.as_bytes(),
    )
}

#[test]
fn filtered_versions_are_passed_and_a_delete_reaches_the_output() {
    let kafka = Kafka::shared();
    let runtime = Runtime::new().unwrap();
    let probes = Probes::on_free_port();
    let server = runtime.block_on(Server::start(|request| ready(respond(&request))));
    let audit = kafka.topic("audit", 1);
    let draft = TopologyBuilder::new(kafka, 1)
        .http_with(&server.url, "2m", &[ROUTES])
        .tiers(&["1m"])
        .listen(probes.address())
        .key("decode", "'json'")
        .key("outputs.audit", &format!("{audit:?}"))
        .key("filter.not.exact.json.'/draft'", "true")
        .order("guard = 'contiguous'\nversion.header = 'rev'\nfirst = 1\ngap-timeout = '10m'\n");
    let topology = draft.create(kafka);
    // Version 3 is filtered while it is held, and version 5 on arrival.
    let kept = Some(b"{}".as_slice());
    let filtered = Some(br#"{"draft": true}"#.as_slice());
    let records = [
        (1, kept),
        (3, filtered),
        (4, kept),
        (2, kept),
        (5, filtered),
        (6, None),
    ];
    let records =
        records.map(|(version, value)| (Some(b"a/b".as_slice()), value, rev(&version.to_string())));
    kafka.produce_with_headers(pipeline(&topology).source.as_str(), None, records);

    let process = Binary::run(&draft.text(kafka), 0);
    eventually("two records are counted as filtered", || {
        let metrics = probes
            .ask("/metrics/process")
            .map(|response| response.text)
            .unwrap_or_default();
        let series = metrics
            .lines()
            .filter(|line| line.contains("fate=\"filtered\""));
        series
            .map(|line| line.rsplit(' ').next().unwrap().parse::<u32>().unwrap())
            .sum::<u32>()
            == 2
    });
    eventually("the delete is committed", || {
        output(kafka, &topology).len() >= 4
    });
    assert_eq!(process.end().code(), Some(0));

    let calls: Vec<_> = server.seen().into_iter().map(|seen| seen.line).collect();
    assert_eq!(
        calls,
        ["PUT", "PUT", "PUT", "DELETE"].map(|method| format!("{method} /users/a%2Fb HTTP/1.1"))
    );
    let values: Vec<_> = output(kafka, &topology)
        .into_iter()
        .map(|record| record.value)
        .collect();
    assert_eq!(
        values,
        [Some("1"), Some("2"), Some("4"), None].map(|value| value.map(Into::into))
    );
    assert_eq!(kafka.count(&audit), 3);
}

#[test]
fn ambiguous_records_wait_visibly_and_continue_in_order_with_the_corrected_topology() {
    const WHY: &str = "route 1 (DELETE) ignores the key field `state`";
    let kafka = Kafka::shared();
    let runtime = Runtime::new().unwrap();
    let server = runtime.block_on(Server::start(|_| ready(answer(204, &[], b""))));
    let routes = ROUTES.replace("{key}", "{key:/id}");
    let draft = TopologyBuilder::new(kafka, 1)
        .http_with(&server.url, "2m", &[&routes])
        .tiers(&["1m"])
        .key("decode-key", "'json'");
    let topology = draft.create(kafka);
    let source = pipeline(&topology).source.as_str();
    let composite = br#"{"id":1,"state":"a"}"#.as_slice();
    let records = [(composite, b"1"), (composite, b"2"), (br#"{"id":2}"#, b"3")];
    let records = records.map(|(key, value)| (Some(key), Some(value.as_slice()), rev("1")));
    kafka.produce_with_headers(source, None, records);

    let text = draft.text(kafka);
    let (process, log) = Binary::run_captured(&text, 0);
    eventually(
        "status names the cause, and the other key has passed",
        || {
            let status = redrive(&text, &["status"]).1;
            let words = Vec::from_iter(status.split_whitespace()).join(" ");
            server.seen().len() == 1 && words.contains(WHY)
        },
    );
    eventually("trace names the cause", || {
        let (_, verdict, notes) = redrive(&text, &["trace", &format!("{source}/0/0")]);
        verdict.contains("not yet handled") && notes.contains(WHY)
    });
    assert_eq!(process.end().code(), Some(0));
    assert_eq!(log.contents().matches(WHY).count(), 1);

    let corrected = draft.key("assume", "'urls-identify-rows'").text(kafka);
    let _process = Binary::run(&corrected, 0);
    let bodies = || {
        let waited = server
            .seen()
            .into_iter()
            .filter(|request| request.line.contains("/users/1"));
        Vec::from_iter(waited.map(|request| request.body.to_vec()))
    };
    eventually("the records have been handled", || bodies().len() == 2);
    assert_eq!(bodies(), [b"1", b"2"]);
    assert_eq!(
        kafka.count(pipeline(&topology).dead_letter.name.as_str()),
        0
    );
}
