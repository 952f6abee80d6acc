//! What the command line shows of a key that a dead letter has stopped, and how an operator releases it.

use axum::body::Bytes;
use axum::http::StatusCode;

use crate::control::redrive;
use crate::fixture::{TestPipeline, serve};
use crate::guard::{self, FAILS};
use crate::handler::{HandlerResponse, text_response};
use crate::process::eventually;
use crate::support::Kafka;
use crate::topology::TopologyBuilder;

fn answer(attempt: u32, value: Bytes) -> HandlerResponse {
    if value == "rejected" {
        return text_response(StatusCode::UNPROCESSABLE_ENTITY, "no such account");
    }
    guard::answer(attempt, value)
}

#[test]
fn a_stopped_key_is_shown_and_can_be_released_after_its_case_has_expired() {
    let handler = serve(answer);
    let draft = TopologyBuilder::new(Kafka::shared(), 1)
        .http(&handler.url)
        .tiers(&["30m"])
        .order("guard = \"strict\"\n");
    let test = TestPipeline::of(&draft).served_by(handler);
    test.produce([
        ("k", "rejected"),
        ("k", "a"),
        ("k", "b"),
        ("r", FAILS),
        ("r", "c"),
    ]);
    let case = format!("{}/0/0#1", test.source());
    let worker = test.run(0);
    let prints = |arguments: &[&str], part: &str| {
        let (_, stdout, stderr) = redrive(&test.text, arguments);
        assert!(stdout.contains(part), "{arguments:?}: {stdout}{stderr}");
    };

    eventually("`status` names the key", || {
        let (_, status, _) = redrive(&test.text, &["status"]);
        status.contains("stopped    `k` for ")
            && status.contains(&format!("by case {case}, with 2 records behind it"))
            && status.contains("held: predecessor 3")
    });
    prints(
        &["trace", "--key", "k"],
        &format!("held behind case {case}"),
    );
    prints(
        &["pending", "cancel", "--all"],
        "would release its key, with 1 held record",
    );
    let close = [
        "dlq", "close", "--as", "failed", "--note", "refunded", "--all",
    ];
    prints(
        &close,
        "1 key would be released, and 2 held records would follow",
    );

    assert_eq!(worker.end().code(), Some(0));
    for topic in [test.dlq(), test.pipeline.cases.name.as_str()] {
        let end = test.kafka.read(topic).last().unwrap().offset + 1;
        test.kafka.delete_before(topic, 0, end);
    }
    let _worker = test.run(0);
    prints(&["dlq", "show", &case], "its key, with 2 held records");
    prints(&[&close[..], &["--yes"]].concat(), &case);
    test.await_outputs(2);
}
