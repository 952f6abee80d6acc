//! Held records against a real broker. Contiguous versions are applied once and in order, and
//! parked records wait out an outage.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use axum::body::Bytes;
use axum::http::StatusCode;
use axum::http::header::CONTENT_TYPE;
use redrive_testkit::wait::until_count_reaches;
use tokio::runtime::Runtime;

use crate::binary::Binary;
use crate::found::FetchedRecord;
use crate::guard::{self, KEYS, move_tasks, output, pipeline};
use crate::handler::{HandlerResponse, HttpHandler, text_response};
use crate::process::eventually;
use crate::size;
use crate::support::Kafka;
use crate::topology::TopologyBuilder;

/// The values of each key's outputs, in order.
fn by_key(outputs: &[FetchedRecord]) -> BTreeMap<Vec<u8>, Vec<i64>> {
    outputs
        .iter()
        .fold(BTreeMap::new(), |mut keys: BTreeMap<_, Vec<i64>>, found| {
            let text = String::from_utf8(found.value.clone().unwrap()).unwrap();
            let number = text.rsplit(' ').next().unwrap().parse().unwrap();
            keys.entry(found.key.clone().unwrap())
                .or_default()
                .push(number);
            keys
        })
}

#[test]
fn contiguous_versions_are_applied_once_and_in_order_during_rebalances() {
    let kafka = Kafka::shared();
    let runtime = Runtime::new().unwrap();
    let handler = runtime
        .block_on(HttpHandler::start("/work", guard::answer))
        .unwrap();
    let order = "guard = \"contiguous\"\nversion = { header = \"rev\" }\ngap-timeout = \"30m\"\nfirst = 1\n";
    let draft = TopologyBuilder::new(kafka, 4)
        .http(&handler.url)
        .tiers(&["300ms", "1s"])
        .order(order);
    let draft = draft.retry("last-tier-repeats", "100");
    let topology = draft.create(kafka);
    let text = draft.text(kafka);
    let settled = Binary::run(&text, 0);
    let finished = || output(kafka, &topology).len();
    let (version, moves) = move_tasks(kafka, &topology, &text, finished);
    let sent = KEYS * usize::try_from(version).unwrap();
    until_count_reaches("every version has its effect", sent, finished);
    assert_eq!(settled.end().code(), Some(0));

    let keys = by_key(&output(kafka, &topology));
    let all: Vec<i64> = (1..=version).collect();
    let wrong: Vec<_> = keys
        .iter()
        .filter(|(_, versions)| **versions != all)
        .collect();
    assert!(keys.len() == KEYS && wrong.is_empty(), "{wrong:?}");
    assert!(
        kafka
            .read(pipeline(&topology).dead_letter.name.as_str())
            .is_empty()
    );
    println!("{sent} records, {moves} moves");
}

/// Whether the handler fails the values that start with `down`.
static IS_DOWN: AtomicBool = AtomicBool::new(false);

fn fail_while_down(_: u32, value: Bytes) -> HandlerResponse {
    if value.starts_with(b"down") && IS_DOWN.load(Ordering::SeqCst) {
        return text_response(StatusCode::SERVICE_UNAVAILABLE, "try later");
    }
    (StatusCode::OK, [(CONTENT_TYPE, "text/plain")], value)
}

#[test]
#[expect(
    clippy::disallowed_methods,
    reason = "the outage lasts for a fixed time"
)]
fn parked_records_resume_in_order_after_an_outage_and_do_not_block_other_keys() {
    const EACH: usize = 5;
    let down = size::either(200, 1_000);
    let kafka = Kafka::shared();
    let runtime = Runtime::new().unwrap();
    let handler = runtime
        .block_on(HttpHandler::start("/work", fail_while_down))
        .unwrap();
    let draft = TopologyBuilder::new(kafka, 4)
        .http(&handler.url)
        .tiers(&["500ms", "2s"]);
    let draft = draft
        .retry("last-tier-repeats", "1000")
        .order("while-retrying = \"park\"\n");
    let topology = draft.create(kafka);
    let process = Binary::run(&draft.text(kafka), 0);
    let source = pipeline(&topology).source.as_str();
    let send = |word: &str, keys: usize, number: usize| {
        let records: Vec<(String, String)> = (0..keys)
            .map(|key| (format!("{word}-{key}"), format!("{word} {number}")))
            .collect();
        let records: Vec<_> = records
            .iter()
            .map(|(key, value)| (Some(key.as_bytes()), Some(value.as_bytes())))
            .collect();
        kafka.produce(source, None, &records);
    };
    IS_DOWN.store(true, Ordering::SeqCst);
    for number in 0..EACH {
        send("down", down, number);
    }
    let begun = std::time::Instant::now();
    let mut up = 0;
    let mut memory = 0;
    let lasts = Duration::from_secs(size::either(6, 60));
    while begun.elapsed() < lasts {
        send("up", 10, up);
        up += 1;
        let all = up * 10;
        eventually("other keys are processed", || {
            output(kafka, &topology).len() >= all
        });
        memory = memory.max(process.memory());
    }
    IS_DOWN.store(false, Ordering::SeqCst);
    let sent = down * EACH + up * 10;
    eventually("every record has its effect", || {
        output(kafka, &topology).len() >= sent
    });
    assert_eq!(process.end().code(), Some(0));

    let keys = by_key(&output(kafka, &topology));
    assert_eq!(keys.len(), down + 10);
    for (key, numbers) in keys {
        let all = i64::try_from(if key.starts_with(b"down") { EACH } else { up }).unwrap();
        assert_eq!(
            numbers,
            (0..all).collect::<Vec<_>>(),
            "{}",
            String::from_utf8_lossy(&key)
        );
    }
    println!(
        "{} parked keys, {up} rounds of others, {} MB resident",
        down,
        memory >> 20
    );
    assert!(memory < 400 << 20, "{memory} bytes");
}
