//! Among unrelated failures, the overview says what is wrong and who is affected, and the action that
//! helps is at most three clicks away. `web/tests/incidents.js` has the verbs.

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::{self, RecvTimeoutError, Sender};
use std::thread;
use std::time::Duration;

use axum::body::Bytes;
use axum::http::StatusCode;
use serde_json::{Value, json};

use super::{drive, sign_in};
use crate::admin_api::AdminPort;
use crate::binary::Binary;
use crate::fixture::{TestPipeline, serve};
use crate::handler::{HandlerResponse, text_response};
use crate::page::Browser;
use crate::process::eventually;
use crate::stopwatch::{Stopwatch, assert_within};
use crate::support::Kafka;
use crate::topology::TopologyBuilder;

const TENANTS: [&str; 6] = ["acme", "globex", "hooli", "initech", "umbrella", "wonka"];
const SHOWN_WITHIN_SECONDS: f64 = 30.0;

static IS_UNLOCKED: AtomicBool = AtomicBool::new(false);
static IS_SKU_KNOWN: AtomicBool = AtomicBool::new(false);

fn respond(attempt: u32, value: Bytes) -> HandlerResponse {
    let order: Value = serde_json::from_slice(&value).unwrap();
    match order["kind"].as_str().unwrap() {
        "noise" if attempt == 1 => text_response(StatusCode::INTERNAL_SERVER_ERROR, "try again"),
        "locked" if !IS_UNLOCKED.load(Ordering::Relaxed) => {
            text_response(StatusCode::INTERNAL_SERVER_ERROR, "the order is locked")
        }
        "new-sku" if !IS_SKU_KNOWN.load(Ordering::Relaxed) => {
            text_response(StatusCode::UNPROCESSABLE_ENTITY, "unknown SKU")
        }
        _ => text_response(StatusCode::OK, value),
    }
}

/// A key and its value, which starts with the tenant.
fn order(number: usize, tenant: &str, kind: &str) -> (String, String) {
    let value = format!(r#"{{"customer":"{tenant}","kind":"{kind}","order":{number}}}"#);
    (format!("order-{number}"), value)
}

/// Produces about 10 records per second, of which 2 % fail once, until the result is dropped.
fn start_traffic(source: String) -> Sender<()> {
    let (running, stopped) = mpsc::channel();
    thread::spawn(move || {
        let mut numbers = 10_000_usize..;
        while stopped.recv_timeout(Duration::from_millis(500)) == Err(RecvTimeoutError::Timeout) {
            let orders = TENANTS.map(|tenant| {
                let number = numbers.next().unwrap();
                let is_noise = number.is_multiple_of(50);
                order(number, tenant, if is_noise { "noise" } else { "plain" })
            });
            let records = orders
                .iter()
                .map(|(key, value)| (Some(key.as_bytes()), Some(value.as_bytes())));
            Kafka::shared().produce(&source, None, &Vec::from_iter(records));
        }
    });
    running
}

/// A worker, and an operator who is signed in to its console.
struct Shop {
    orders: TestPipeline,
    port: AdminPort,
    /// The topology without the admin listener, for further workers.
    text: String,
    browser: Browser,
    traffic: Option<Sender<()>>,
    _worker: Binary,
}

impl Shop {
    fn open() -> Self {
        let kafka = Kafka::shared();
        let port = AdminPort::new();
        let handler = serve(respond);
        let draft = TopologyBuilder::new(kafka, 2)
            .http_with(&handler.url, "30s", &[])
            .tiers(&["1s", "2s", "30m"])
            .retry("in-place", "{ executions = 1 }")
            .key("decode", "'json'")
            .key("tenants", "{ key.json = '/customer' }")
            .order("while-retrying = 'park'");
        // With only one pipeline, the console shows its page in place of the overview.
        let mut idle = TopologyBuilder::new(kafka, 1).tiers(&["1s"]);
        idle.app.clone_from(&draft.app);
        idle.create(kafka);
        let idle = idle.text(kafka);
        let idle = idle.split_at(idle.find("[pipeline.").unwrap()).1;
        let orders = TestPipeline::of(&draft).served_by(handler);
        let worker = Binary::run(&(port.add_to(draft).text(kafka) + idle), 0);
        Self {
            text: orders.text.clone() + idle,
            browser: sign_in(&port, "ada"),
            traffic: None,
            _worker: worker,
            orders,
            port,
        }
    }

    /// Returns once an unrelated failure has occurred, and the overview ignores it.
    fn start_traffic(&mut self) {
        self.traffic = Some(start_traffic(self.orders.source().to_owned()));
        eventually("a failed record has recovered", || {
            self.outputs("noise") > 0
        });
        self.steps("calm -");
    }

    /// Causes an incident, and waits until the first problem of the overview matches the patterns.
    fn expect_problem(
        &mut self,
        incident: &str,
        patterns: &[&str],
        cause: impl FnOnce(&TestPipeline),
    ) {
        let stopwatch = Stopwatch::start();
        cause(&self.orders);
        self.browser.order("problem", &json!(patterns).to_string());
        let what = format!("{incident} is on the overview");
        assert_within(&what, stopwatch.seconds(), SHOWN_WITHIN_SECONDS);
    }

    fn steps(&mut self, steps: &str) {
        drive(&mut self.browser, steps);
    }

    /// Saves and audits these pages, if `REDRIVE_SCREENSHOTS` is set. No names stand for all pages.
    fn capture(&mut self, state: &str, pages: &[&str]) {
        let request =
            json!({ "state": state, "pipeline": self.orders.pipeline.name, "pages": pages });
        self.browser.order("capture", &request.to_string());
    }

    /// The number of outputs that contain the text.
    fn outputs(&self, text: &str) -> usize {
        let outputs = Kafka::shared().read(self.orders.output()).into_iter();
        let values = outputs.filter_map(|record| record.value);
        values
            .filter(|value| String::from_utf8_lossy(value).contains(text))
            .count()
    }

    fn workers(&self) -> BTreeSet<String> {
        let (_, lag) = self.port.call("ada", "GET /api/v1/lag", &json!({}));
        let pipelines = lag["pipelines"].as_array().into_iter().flatten();
        pipelines
            .filter(|pipeline| pipeline["pipeline"] == self.orders.pipeline.name)
            .flat_map(|pipeline| pipeline["workers"].as_array().unwrap())
            .filter(|worker| worker["tasks"][0].is_number())
            .map(|worker| worker["name"].as_str().unwrap().to_owned())
            .collect()
    }

    fn close(mut self) {
        self.steps("accessible -");
        self.browser.close();
    }
}

#[test]
fn a_tenant_that_is_down_is_named_and_paused() {
    let mut shop = Shop::open();
    shop.start_traffic();
    let what = "hang|hung|respon|time|fail|down";
    shop.expect_problem("a tenant that is down", &["acme", what], |orders| {
        orders.handler().hold_only(r#"{"customer":"acme""#);
    });
    shop.capture("tenant-down", &["overview", "pipeline"]);
    shop.steps(
        "follow /pause?tenant=acme
        confirm ^Pause (this tenant|acme)
        see Paused the tenant",
    );
    shop.orders.handler().release();
    shop.expect_problem("a paused tenant", &["acme", "paused", "ada"], |orders| {
        orders.produce([order(1, "acme", "deferred"), order(2, "hooli", "passing")]);
    });
    eventually("other tenants continue", || shop.outputs("passing") == 1);
    shop.capture("full", &["due", "audit", "pause", "resume"]);
    assert_eq!(shop.outputs("deferred"), 0);
    shop.steps(
        "follow /resume?tenant=acme
        confirm ^Resume (this tenant|acme)
        see Resumed",
    );
    eventually("the tenant catches up", || shop.outputs("deferred") == 1);
    shop.close();
}

#[test]
fn a_blocked_key_is_shown_with_its_error_and_retried() {
    let mut shop = Shop::open();
    shop.start_traffic();
    let pipeline = shop.orders.pipeline.name.clone();
    let patterns = [pipeline.as_str(), "blocked key", "order-4711", "http-500"];
    shop.expect_problem("a blocked key", &patterns, |orders| {
        orders.produce([order(4711, "hooli", "locked")]);
        orders.produce(vec![order(4711, "hooli", "behind"); 5]);
    });
    eventually("the blocker waits in the long tier", || {
        !Kafka::shared().read(shop.orders.tier(2)).is_empty()
    });
    shop.capture("blocked-key", &["overview", "pipeline"]);
    shop.capture(
        "full",
        &[
            "keys",
            "waiting",
            "expedite",
            "cancel",
            "search",
            "search-all",
        ],
    );
    IS_UNLOCKED.store(true, Ordering::Relaxed);
    shop.steps(
        r"follow /keys
        see order-4711.*the order is locked
        press ^Retry now;order-4711
        confirm ^Retry \d",
    );
    eventually("the held records follow", || shop.outputs("behind") == 5);
    shop.close();
}

#[test]
fn a_burst_of_dead_letters_is_traced_to_its_tenant_and_replayed() {
    const BURST: usize = 40;
    let mut shop = Shop::open();
    shop.start_traffic();
    let patterns = ["globex", "dead.letter", "http-422"];
    shop.expect_problem("a burst of dead letters", &patterns, |orders| {
        orders.produce((0..BURST).map(|number| order(number, "globex", "new-sku")));
    });
    eventually("the burst is over", || {
        Kafka::shared().read(shop.orders.dlq()).len() == BURST
    });
    shop.capture("dead-letters", &["overview", "pipeline"]);
    shop.capture(
        "full",
        &[
            "list", "groups", "case", "replay", "claim", "close", "export",
        ],
    );
    IS_SKU_KNOWN.store(true, Ordering::Relaxed);
    shop.steps(&format!(
        "follow /list
        press ^Replay$
        ticket OPS-1
        press ^Preview$
        confirm ^Replay {BURST}"
    ));
    eventually("the replays succeed", || shop.outputs("new-sku") == BURST);
    shop.capture("full", &["job", "jobs"]);
    shop.close();
}

#[test]
fn a_killed_worker_is_named_and_shown_with_its_last_heartbeat() {
    let mut shop = Shop::open();
    eventually("the first worker has tasks", || shop.workers().len() == 1);
    shop.capture("empty", &[]);
    let first = shop.workers();
    let second = Binary::run(&shop.text, 1);
    let mut name = None;
    eventually("the second worker has a task", || {
        name = shop.workers().difference(&first).next().cloned();
        name.is_some()
    });
    let name = name.unwrap();
    shop.start_traffic();
    let patterns = [name.as_str(), "worker", "lost|heartbeat|stopped|last seen"];
    shop.expect_problem("a killed worker", &patterns, |_| second.kill());
    shop.capture("killed-worker", &["overview", "pipeline"]);
    shop.capture("full", &["workers"]);
    shop.steps(&format!("follow #workers\nsee Last seen.*{name}.*Lost"));

    let _restarted = Binary::run(&shop.text, 1);
    eventually("the worker is back", || shop.workers().contains(&name));
    shop.close();
}
