//! Deferred records after retention, and after another client has committed the group's offset.

use crate::control::redrive;
use crate::fixture::TestPipeline;
use crate::handler_data::rewind;
use crate::process::eventually;
use crate::support::Kafka;
use crate::tenants::{
    ACME, await_deferred, await_report, draft, outputs, request, run, send, with_tenants,
};

/// A stopped pipeline that has handled the offsets 0 and 3 and deferred those between them. Another
/// client has committed its offset again.
fn overwritten() -> TestPipeline {
    let payments = TestPipeline::of(&with_tenants(&draft().dynamic(), ""));
    request(&payments, "pause");
    send(
        &payments,
        &[("a", "beta"), ("b", ACME), ("c", ACME), ("d", "beta")],
    );
    let worker = payments.run(0);
    payments.await_outputs(2);
    await_deferred(&payments, 2);
    assert_eq!(worker.end().code(), Some(0));
    rewind(Kafka::shared(), &payments.pipeline, 4);
    payments
}

#[test]
fn deleted_records_of_a_paused_tenant_are_logged_once_and_can_be_acknowledged() {
    let payments = TestPipeline::of(&with_tenants(&draft(), ""));
    request(&payments, "pause");
    send(&payments, &[("a", ACME); 501]);
    let (worker, log) = payments.run_captured(0);
    await_deferred(&payments, 501);

    Kafka::shared().delete_before(payments.source(), 0, 500);
    await_report(&payments, "the loss is reported", |lag| {
        lag["total"]["deferred"] == 1 && lag["losses"][0]["records"] == 500
    });
    // The command waits just 10 s for the response.
    eventually("the loss is acknowledged", || {
        redrive(&payments.text, &["lag", "ack", "--yes"]).0 == Some(0)
    });
    await_report(&payments, "the loss is cleared", |lag| {
        lag["losses"][0].is_null() && lag["total"]["lost"] == 0
    });

    request(&payments, "resume");
    await_deferred(&payments, 0);
    assert_eq!(outputs(&payments.pipeline), [500]);
    assert_eq!(worker.end().code(), Some(0));
    let log = log.contents();
    let lines: Vec<_> = log
        .lines()
        .filter(|line| line.contains("records were deleted"))
        .collect();
    assert!(
        matches!(lines[..], [line] if line.contains("count=500")),
        "{log}"
    );
}

#[test]
fn lag_and_trace_find_deferred_records_whose_count_another_client_has_overwritten() {
    let payments = overwritten();
    await_deferred(&payments, 2);
    let without_tenants: String = payments
        .text
        .split_inclusive('\n')
        .filter(|line| !line.starts_with("tenants"))
        .collect();
    assert!(!without_tenants.contains("tenants"), "{without_tenants}");
    let (_, lag, _) = redrive(&without_tenants, &["lag"]);
    assert!(lag.contains("2 deferred"), "{lag}");
    let traced = run(&payments, &["trace", &format!("{}/0/1", payments.source())]);
    assert!(traced.contains("not yet handled: deferred"), "{traced}");

    let worker = payments.run(0);
    request(&payments, "resume");
    payments.await_outputs(4);
    await_deferred(&payments, 0);
    assert_eq!(worker.end().code(), Some(0));
}

#[test]
fn a_successor_starts_at_a_deferred_record_whose_count_another_client_has_overwritten() {
    let old = overwritten();
    let start = format!("{{ group = '{}' }}", old.pipeline.group);
    let new = TestPipeline::of(&draft().source(old.source()).start(&start));
    let worker = new.run(0);
    new.await_outputs(3);
    let mut handled = outputs(&new.pipeline);
    handled.sort_unstable();
    assert_eq!(handled, [1, 2, 3]);
    assert_eq!(worker.end().code(), Some(0));
}
