//! Tests of the exact output of `versions KEY`.

use std::collections::BTreeSet;

use super::*;
use redrive_core::config::policy::First;
use redrive_core::config::policy::OrderPolicy;
use redrive_core::record::class::{Class, Reason, Verdict};
use redrive_core::record::headers::Payload;
use redrive_core::record::headers::held_fate::HeldFate;
use redrive_core::time::Timestamp;
use redrive_ops::keys::collect::StateCollector;
use redrive_ops::keys::fixture::{AT, Log, counting, latest, strict, without_mask};

fn shown(order: &OrderPolicy, keys: &[&str], log: &Log) -> KeysReport {
    let wanted: BTreeSet<Vec<u8>> = keys.iter().map(|key| key.as_bytes().to_vec()).collect();
    let mut gathered = StateCollector::new(wanted.clone());
    log.read(|logged| gathered.take(logged));
    KeysReport::of(
        "payments",
        order,
        &wanted,
        &gathered,
        usize::MAX,
        &without_mask(),
    )
}

fn text(shown: &KeysReport) -> String {
    let mut out = Vec::new();
    print_text(shown, FileFlag::default(), &mut out).unwrap();
    String::from_utf8(out).unwrap()
}

#[test]
fn a_gap_shows_its_missing_versions_and_timeout() {
    let log = Log::default()
        .applied(3, "order-7", 10, 8)
        .applied(3, "other", 99, 1)
        .held(3, "order-7", 13, 600)
        .held(3, "order-7", 14, 20)
        .held(3, "order-7", 15, 600)
        .released(3, "order-7", 15)
        .blocked(3, "order-7", &[11], Some(12))
        .clock(3, 30);
    let shown = shown(&counting(First::Any), &["order-7"], &log);
    assert_eq!(
        text(&shown),
        "`order-7`  task 3\n\
         \x20 applied  version 10 at 2023-11-14T22:13:20.000Z by orders/3/10; its sequence started at 8\n\
         \x20 waits    version 11, orders/3/11, in a tier\n\
         \x20 dead     version 12, dead letter orders/3/12#1\n\
         \x20 held     version 13 (orders/3/13) since 2023-11-14T22:13:22.000Z: versions 11 to 12 are missing; version 11 waits in \
         a tier (orders/3/11); version 12 is the dead letter orders/3/12#1\n\
         \x20          its gap times out after at most 9m 30s of processing time\n\
         \x20 held     version 14 (orders/3/14) since 2023-11-14T22:13:23.000Z: versions 11 to 12 are missing; version 11 waits in \
         a tier (orders/3/11); version 12 is the dead letter orders/3/12#1\n\
         \x20          its gap may have timed out\n"
    );
    let json = serde_json::to_value(&shown).unwrap();
    let key = &json["keys"][0];
    assert_eq!(
        (&key["applied"]["version"], &key["applied"]["at"]),
        (&10.into(), &AT.into())
    );
    assert_eq!(
        (
            &key["held"][0]["gap_left_ms"],
            &key["held"][1]["gap_left_ms"]
        ),
        (&570_000.into(), &0.into())
    );
    assert_eq!(key["key_base64"], "b3JkZXItNw==");
    assert_eq!(
        (
            key.get("argument"),
            json["unknown"].as_array().unwrap().len()
        ),
        (None, 0)
    );
}

#[test]
fn a_skip_is_suggested_if_no_missing_version_is_in_a_tier() {
    let log = Log::default()
        .applied(0, "order 7", 4, 5)
        .held(0, "order 7", 7, 60);
    let printed = text(&shown(&counting(First::Any), &["order 7"], &log));
    let next = "  next: `redrive versions skip --base64 'b3JkZXIgNw==' --to 6 --pipeline payments` would skip the missing versions\n";
    assert!(printed.ends_with(next), "{printed}");
}

#[test]
fn a_key_without_an_applied_version_shows_its_first_version() {
    let log = Log::default().applied(0, "k", 4, 5);
    let printed = text(&shown(&counting(First::Any), &["k"], &log));
    assert_eq!(
        printed,
        "`k`  task 0\n  applied  nothing since its sequence started at 5 at 2023-11-14T22:13:20.000Z by orders/0/4\n"
    );
}

#[test]
fn the_last_entry_wins_and_a_deleted_key_is_unknown() {
    let log = Log::default()
        .applied(0, "k", 4, 1)
        .applied(0, "k", 5, 1)
        .held(1, "gone", 7, 1)
        .released(1, "gone", 7);
    let shown = shown(&counting(First::Any), &["k", "gone"], &log);
    let printed = text(&shown);
    assert!(
        printed.contains("version 5") && !printed.contains("version 4"),
        "{printed}"
    );
    assert!(
        printed.contains("`gone`  no state found\nnext: "),
        "{printed}"
    );
    assert_eq!(
        serde_json::to_value(&shown).unwrap()["unknown"][0]["key"],
        "gone"
    );
}

#[test]
fn a_key_on_two_partitions_is_shown_for_each() {
    let log = Log::default().applied(0, "k", 4, 1).applied(1, "k", 9, 1);
    let printed = text(&shown(&counting(First::Any), &["k"], &log));
    assert!(
        printed.contains("task 0\n  applied  version 4")
            && printed.contains("task 1\n  applied  version 9"),
        "{printed}"
    );
}

#[test]
fn an_unreadable_entry_is_shown_until_it_is_replaced() {
    use redrive_core::state::{applied_key, held_key};
    let bad = || Some(bytes::Bytes::from_static(b"\xff"));
    let log = Log::default()
        .applied(0, "k", 4, 1)
        .held(0, "k", 6, 1)
        .raw(0, applied_key(b"k"), bad())
        .raw(0, held_key(b"k", 6), bad());
    let printed = text(&shown(&counting(First::Any), &["k"], &log));
    assert_eq!(printed.matches("unreadable").count(), 2, "{printed}");
    assert!(
        printed.contains("applied  nothing") && !printed.contains("  held"),
        "the replaced entries are gone: {printed}"
    );
    assert!(
        printed.contains("next: redrive versions verify"),
        "{printed}"
    );
    let mended = text(&shown(
        &counting(First::Any),
        &["k"],
        &log.applied(0, "k", 5, 1).released(0, "k", 6),
    ));
    assert!(
        mended.contains("version 5") && !mended.contains("unreadable"),
        "{mended}"
    );
}

#[test]
fn a_long_list_of_held_records_is_truncated_with_a_count() {
    let log = (0..25).fold(Log::default(), |log, place| log.held(0, "k", place, 1));
    let parks = OrderPolicy::default();
    let printed = text(&shown(&parks, &["k"], &log));
    assert!(
        printed.ends_with("  held     5 more, which --output json lists\n"),
        "{printed}"
    );
    assert!(
        printed.contains("place 0 (orders/3/0)") && !printed.contains("gap"),
        "{printed}"
    );
}

#[test]
fn an_attempted_version_is_shown_while_it_makes_other_versions_stale() {
    let attempted =
        |order: &OrderPolicy, log: &Log| shown(order, &["k"], log).keys[0].attempted_version;
    let log = Log::default().attempted(0, "k", 5);
    assert_eq!(
        text(&shown(&latest(), &["k"], &log)),
        "`k`  task 0\n  applied  nothing\n  attempted  version 5 may have taken effect, so older versions are stale\n"
    );
    let log = log.applied(0, "k", 4, 1);
    assert_eq!(attempted(&latest(), &log), Some(5));
    assert_eq!(attempted(&counting(First::Any), &log), None);
    assert_eq!(attempted(&latest(), &log.applied(0, "k", 5, 1)), None);
}

#[test]
fn a_stopped_key_shows_its_case_and_the_fates_of_its_records() {
    let poison = HeldFate::DeadLetter {
        verdict: Verdict {
            class: Class::Poison,
            reason: Reason::DecodeFailed,
        },
        payload: Payload::Carried,
        detail: "no JSON".to_owned(),
    };
    let log = Log::default()
        .stopped(3, "a", "orders/3/9#2")
        .held_with(3, "a", 0, &HeldFate::Due(Timestamp::from_millis(AT)))
        .held_with(3, "a", 1, &poison);
    assert_eq!(
        text(&shown(&strict(), &["a"], &log)),
        "`a`  task 3\n\
         \x20 stopped  since 2023-11-14T22:13:20.000Z by case orders/3/9#2\n\
         \x20 held     place 0 (orders/3/0) since 2023-11-14T22:13:21.000Z: case orders/3/9#2 has stopped its key; it is due at \
         2023-11-14T22:13:20.000Z\n\
         \x20 held     place 1 (orders/3/1) since 2023-11-14T22:13:22.000Z: case orders/3/9#2 has stopped its key; it will become \
         a dead letter `decode-failed`\n\
         \x20 next: redrive dlq show 'orders/3/9#2' --pipeline payments\n"
    );
    let parks = OrderPolicy::default();
    assert!(text(&shown(&parks, &["a"], &log)).contains("held under a different `order`"));
}
