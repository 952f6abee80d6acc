//! Tests of `versions ls --held`.

use super::*;
use redrive_core::config::policy::First;
use redrive_ops::keys::collect::StateCollector;
use redrive_ops::keys::fixture::{AT, Log, counting, without_mask};
use redrive_ops::keys::tally::KeyTally;

fn list(log: &Log, limit: usize) -> HeldKeyList {
    let mut tally = KeyTally::default();
    log.read(|logged| tally.take(logged));
    HeldKeyList::of(
        "payments",
        &counting(First::Any),
        &tally.into_page(limit),
        &StateCollector::new(Default::default()),
        &without_mask(),
    )
}

fn text(list: &HeldKeyList) -> String {
    let mut out = Vec::new();
    print_text(
        list,
        Timestamp::from_millis(AT + 90_000),
        FileFlag::default(),
        &mut out,
    )
    .unwrap();
    String::from_utf8(out).unwrap()
}

fn log() -> Log {
    Log::default()
        .blocked(1, "waits", &[4], None)
        .held(0, "b", 9, 100)
        .held(0, "a", 7, 90)
        .held(0, "b", 8, 70)
        .held(0, "gone", 3, 1)
        .released(0, "gone", 3)
        .blocked(0, "dead", &[], Some(4))
        .applied(0, "done", 5, 1)
        .clock(0, 60)
}

#[test]
fn oldest_keys_come_first_and_omitted_keys_are_counted() {
    let printed = text(&list(&log(), 2));
    assert_eq!(
        printed,
        "task 1  held 0  waiting 1  since 2023-11-14T22:13:20.000Z  `waits`\n\
         task 0  held 2  waiting 0  since 2023-11-14T22:13:21.000Z  gap 10s  `b`\n\
         1 more not shown: raise --limit\n\
         next: redrive versions waits --pipeline payments\n"
    );
    let json = serde_json::to_value(list(&log(), 100)).unwrap();
    let keys: Vec<_> = json["keys"]
        .as_array()
        .unwrap()
        .iter()
        .map(|line| line["key"].as_str().unwrap())
        .collect();
    assert_eq!(
        (keys, &json["left_off"]),
        (vec!["waits", "b", "a"], &0.into())
    );
    assert_eq!(
        (&json["keys"][2]["since"], &json["keys"][2]["gap_left_ms"]),
        (&(AT + 2_000).into(), &30_000.into())
    );
}

#[test]
fn an_empty_list_prints_a_message() {
    let printed = text(&list(&Log::default().applied(0, "done", 5, 1), 100));
    assert!(printed.starts_with("nothing is held"), "{printed}");
}

#[test]
fn a_stopped_key_is_listed_without_a_held_record() {
    let log = Log::default()
        .stopped(0, "released", "orders/0/1#1")
        .stopped(0, "a", "orders/0/2#1")
        .stopped(0, "released", "");
    let list = list(&log, 100);
    assert_eq!(
        text(&list),
        "task 0  held 0  waiting 0  since 2023-11-14T22:13:20.000Z  stopped for 1m 30s by orders/0/2#1  `a`\n\
         next: redrive dlq show 'orders/0/2#1' --pipeline payments\n"
    );
    assert_eq!(
        serde_json::json!(list)["keys"][0]["stop"],
        serde_json::json!({ "case": "orders/0/2#1", "since": AT })
    );
}
