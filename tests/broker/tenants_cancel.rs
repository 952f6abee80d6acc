//! Listing and cancelling the deferred source records of a tenant.

use serde_json::{Value, json};

use crate::control::redrive;
use crate::fixture::TestPipeline;
use crate::process::eventually;
use crate::tenants::{ACME, await_deferred, draft, outputs, request, run, send, with_tenants};

/// More than one lookup reads.
const BACKLOG: u64 = 3_000;

/// Runs a command for the tenant, and returns its exit code, stdout and stderr.
fn for_acme(payments: &TestPipeline, command: &str) -> (Option<i32>, String, String) {
    let arguments: Vec<_> = command.split(' ').chain(["--tenant", ACME]).collect();
    redrive(&payments.text, &arguments)
}

fn apply(payments: &TestPipeline, command: &str) {
    let (code, stdout, stderr) = for_acme(payments, &format!("{command} --ticket OPS-1 --yes"));
    assert_eq!(code, Some(0), "{command}: {stdout}{stderr}");
}

#[test]
fn the_backlog_of_a_paused_tenant_is_cancelled_only_on_request_and_can_be_replayed() {
    let guarded = draft().order("guard = 'latest'\nversion = 'offset'");
    let payments = TestPipeline::of(&with_tenants(&guarded, ""));
    request(&payments, "pause");
    let keys: Vec<_> = (0..BACKLOG).map(|n| n.to_string()).collect();
    let backlog: Vec<_> = keys.iter().map(|key| (key.as_str(), ACME)).collect();
    send(&payments, &backlog);
    // It waits behind the first record, and replaces it.
    send(&payments, &[("0", "beta")]);
    let worker = payments.run(0);
    await_deferred(&payments, BACKLOG + 1);

    let (_, listed, stderr) = for_acme(&payments, "pending ls --key 7 --output json");
    let listed: Value = serde_json::from_str(&listed).expect(&stderr);
    assert_eq!(
        [&listed["record"], &listed["reason"]],
        ["source/0/7", "deferred"]
    );
    let (code, _, stderr) = for_acme(&payments, "pending cancel --ticket OPS-1 --yes");
    let is_noted = stderr.contains(&format!("left out: {BACKLOG}"));
    assert!(code != Some(0) && is_noted, "{stderr}");

    apply(&payments, "pending cancel --lane deferred");
    await_deferred(&payments, 0);
    eventually("all are dead letters", || {
        payments.dead_letters().len() == keys.len()
    });
    assert_eq!(outputs(&payments.pipeline), [BACKLOG]);
    let traced = run(&payments, &["trace", &format!("{}/0/7", payments.source())]);
    assert!(
        traced.contains("cancelled by") && !traced.contains("sent again"),
        "{traced}"
    );

    request(&payments, "resume");
    for key in ["0", "7"] {
        apply(
            &payments,
            &format!("dlq reopen --reason cancelled --key {key}"),
        );
    }
    for_acme(
        &payments,
        "dlq replay --reason cancelled --ticket OPS-1 --yes",
    );
    payments.await_outputs(2);
    assert_eq!(outputs(&payments.pipeline), [BACKLOG, 7]);
    assert_eq!(worker.end().code(), Some(0));
}

#[test]
fn a_cancelled_partial_row_supersedes_no_record_and_stops_the_later_partial_rows() {
    const UNAVAILABLE: &str = "__debezium_unavailable_value";
    let order = "guard = 'latest'\nversion = 'offset'\nwhile-retrying = 'park'";
    let unwrapped = draft().dynamic().key("unwrap", "'debezium'").order(order);
    let payments = TestPipeline::of(&with_tenants(&unwrapped, ""));
    request(&payments, "pause");
    let changes = [
        (1, "c", "text"),
        (1, "u", UNAVAILABLE),
        (1, "u", UNAVAILABLE),
        (2, "c", "text"),
        (2, "u", "other text"),
    ];
    payments.produce((0_u64..).zip(changes).map(|(n, (id, op, note))| {
        let after = json!({ "customer": ACME, "n": n, "note": note });
        let event = json!({ "op": op, "before": null, "after": after, "source": {} });
        (json!({ "id": id }).to_string(), event.to_string())
    }));
    let worker = payments.run(0);
    await_deferred(&payments, 5);
    // The next owner must assume that this one has called them.
    assert_eq!(worker.end().code(), Some(0));
    let worker = payments.run(0);

    // The command waits just 10 s for the responses.
    eventually("an update of each row is cancelled", || {
        let cancel = ["pending", "cancel", "source/0/1", "source/0/4", "--yes"];
        redrive(&payments.text, &cancel);
        payments.dead_letters().len() == 2
    });
    request(&payments, "resume");
    await_deferred(&payments, 0);
    payments.await_outputs(1);
    eventually("the second partial row is a dead letter", || {
        payments.dead_letters().len() == 3
    });
    // Only the complete update has made its insert stale.
    assert_eq!(outputs(&payments.pipeline), [0]);
    let letters = payments.dead_letters();
    assert_eq!(letters[2].number("redrive-origin-offset"), 2);
    assert_eq!(letters[2].text("redrive-reason"), "partial-row");

    apply(&payments, "dlq reopen --reason cancelled");
    apply(&payments, "dlq replay");
    payments.await_outputs(4);
    let mut of_row = outputs(&payments.pipeline);
    of_row.retain(|n| *n < 3);
    assert_eq!(of_row, [0, 1, 2]);
    assert_eq!(worker.end().code(), Some(0));
}

#[test]
fn pending_describes_deferred_records_and_suggests_only_commands_that_change_them() {
    let payments = TestPipeline::of(&with_tenants(&draft(), ""));
    request(&payments, "pause");
    send(&payments, &[("a", ACME), ("b", ACME)]);
    let worker = payments.run(0);
    await_deferred(&payments, 2);
    let cases = [
        ("ls --lane deferred --limit 0", "2 waiting records\n"),
        ("show source/0/1", "next: redrive pending cancel source/0/1"),
        ("ls --lane defered", "`retry.1s`, `deferred`, `source`"),
        ("cancel --all", "left out: 2\n"),
        ("cancel --key a", "left out: up to 2\n"),
    ];
    let wrong = cases.into_iter().filter_map(|(command, expected)| {
        let arguments: Vec<_> = ["pending"].into_iter().chain(command.split(' ')).collect();
        let (_, stdout, stderr) = redrive(&payments.text, &arguments);
        let printed = format!("{stdout}{stderr}");
        (!printed.contains(expected)).then_some((command, printed))
    });
    let wrong: Vec<_> = wrong.collect();
    assert!(wrong.is_empty(), "{wrong:#?}");
    assert_eq!(worker.end().code(), Some(0));
}
