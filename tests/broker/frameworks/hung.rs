//! `redrive status` reports a handler that accepts calls and never responds.

use std::time::Duration;

use serde_json::json;

use super::app::{App, Framework};
use super::quickstart::Quickstart;
use crate::control::redrive;
use crate::process::eventually;

#[test]
fn status_reports_that_hung_calls_take_all_slots() {
    let mut app = App::new(Framework::ExpressFailing, Duration::ZERO);
    app.start();
    let pipeline = Quickstart::readme(&app.url())
        .set("handler.http", "concurrency", "2")
        .create();
    pipeline.send_with(3, &json!({ "simulate": "hang" }));
    let _worker = pipeline.run(0);
    let mut status = String::new();
    eventually("status reports the hung calls", || {
        status = redrive(&pipeline.text, &["status", "--verbose"]).1;
        status.contains("FAILING: hung calls fill the concurrency limit of worker 0/0")
    });
    assert!(
        status.contains("2 hung calls, the oldest for ") && !status.contains("OK:"),
        "{status}"
    );
}
