//! The HTTP listeners without a broker, as a kubelet, a Prometheus and an API client see them.

use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use redrive_core::failure::outcome::Outcome;
use redrive_core::record::class::{Class, Reason, Verdict};
use redrive_core::record::position::{Lane, Offset, Partition, TierIndex};
use redrive_core::time::{Monotonic, Now, Timestamp};
use redrive_core::worker::event::{
    AbortCause, Generation, Part, Report, Slot, Target, TransactionResult,
};
use redrive_core::worker::fate::{Fate, FateCounts};
use redrive_core::worker::invariant::{Breach, Invariant};
use redrive_ops::http::health::Health;
use redrive_ops::http::operations::Operations;
use redrive_ops::http::{Listener, Sources, listen};
use redrive_telemetry::Telemetry;
use redrive_telemetry::blocked::BlockedBy;
use redrive_telemetry::event;
use redrive_telemetry::event::task::{Rebalance, TaskState};
use redrive_telemetry::event::transaction::RecreateCause;
use redrive_telemetry::metrics::Metrics;
use redrive_topology::environment::Process;
use redrive_topology::model::{AdminListen, HandlerSpec, Passthrough, Topology};
use serde_json::Value;

use crate::handlers::place::{delivery, envelope, pipeline};

const FREE: SocketAddr = SocketAddr::new(std::net::IpAddr::V4(std::net::Ipv4Addr::LOCALHOST), 0);

fn at(seconds: u64) -> Monotonic {
    Monotonic::from_start(Duration::from_secs(seconds))
}

/// Status, head and body of the response to a request such as `GET /live`.
fn send(address: SocketAddr, request: &str) -> (u16, String, String) {
    let mut stream = TcpStream::connect(address).unwrap();
    write!(
        stream,
        "{request} HTTP/1.1\r\nhost: localhost\r\nconnection: close\r\n\r\n"
    )
    .unwrap();
    let mut answer = String::new();
    stream.read_to_string(&mut answer).unwrap();
    let (head, body) = answer.split_once("\r\n\r\n").unwrap();
    let status = head.split(' ').nth(1).unwrap().parse().unwrap();
    (status, head.to_owned(), body.to_owned())
}

/// Status and body.
fn fetch(listener: &Listener, path: &str) -> (u16, String) {
    let (status, _, body) = send(listener.address(), &format!("GET {path}"));
    (status, body)
}

/// Asserts status 405 and the `Allow` header, and returns the body.
#[track_caller]
fn assert_not_allowed(address: SocketAddr, request: &str, allowed: &str) -> String {
    let (status, head, body) = send(address, request);
    let allow = head.lines().find_map(|line| line.strip_prefix("allow: "));
    assert_eq!((status, allow), (405, Some(allowed)), "{request}");
    body
}

#[test]
fn a_wrong_method_on_any_admin_route_gets_405_with_the_allowed_methods() {
    let text = include_str!("../../topology/minimal.toml");
    let mut topology = Topology::compile(text, "f", &Process).unwrap();
    topology.http.admin_listen = AdminListen::At(FREE);
    let now = Now {
        wall: Timestamp::from_millis(0),
        mono: at(0),
    };
    let admin = Operations::open(&topology, Default::default(), Arc::new(move || now));
    let admin = admin.unwrap().unwrap();
    let document = send(admin.address(), "GET /api/v1/openapi.json").2;
    let document: Value = serde_json::from_str(&document).unwrap();
    let documented = document["paths"].as_object().unwrap().iter();
    let documented = documented.map(|(path, item)| match item.get("get") {
        Some(_) => (path.as_str(), "GET,HEAD"),
        None => (path.as_str(), "POST"),
    });
    let others = [
        ("/lag", "GET,HEAD"),
        ("/", "GET,HEAD"),
        ("/session", "GET,HEAD,POST,DELETE"),
    ];
    for (path, allowed) in documented.chain(others) {
        let path = path.replace("{pipeline}", &topology.pipelines[0].name);
        let methods = ["GET", "POST", "PUT", "DELETE", "OPTIONS"].into_iter();
        for method in methods.filter(|method| !allowed.contains(method)) {
            let request = format!("{method} {}", path.replace("{id}", "a"));
            let body = assert_not_allowed(admin.address(), &request, allowed);
            assert!(body.contains(r#""code":"method-not-allowed""#), "{body}");
        }
    }
    assert_eq!(send(admin.address(), "PUT /api/v1/nothing").0, 401);
}

#[test]
fn probes_report_the_state_of_the_workers() {
    let seconds = Arc::new(AtomicU64::new(100));
    let clock = Arc::clone(&seconds);
    let health = Health::new(["payments/0".to_owned()], at(100));
    let worker = health.worker(0).unwrap();
    let now = Arc::new(move || at(clock.load(Ordering::SeqCst)));
    let listener = listen(
        FREE,
        Sources {
            lag: Default::default(),
            health,
            metrics: Metrics::new("shop"),
            now,
        },
        None,
    )
    .unwrap();

    assert_eq!(fetch(&listener, "/live"), (200, "ok\n".to_owned()));
    let (status, why) = fetch(&listener, "/ready");
    assert_eq!((status, why.lines().count()), (503, 2), "{why}");

    worker.producers_ready();
    worker.assigned(2);
    assert_eq!(fetch(&listener, "/ready"), (200, "ok\n".to_owned()));

    worker.blocked(BlockedBy::Broker);
    assert_eq!(
        fetch(&listener, "/ready"),
        (503, "worker `payments/0` reaches no broker\n".to_owned())
    );
    assert_eq!(
        fetch(&listener, "/live").0,
        200,
        "a restart would not bring the broker back"
    );

    worker.beat(at(100));
    seconds.store(111, Ordering::SeqCst);
    assert_eq!(fetch(&listener, "/live").0, 503);
    assert_eq!(fetch(&listener, "/nothing").0, 404);
    assert_not_allowed(listener.address(), "POST /live", "GET,HEAD");
}

#[test]
fn an_address_in_use_is_reported_and_is_released_afterwards() {
    let sources = || Sources {
        lag: Default::default(),
        health: Health::new([], at(0)),
        metrics: Metrics::new("shop"),
        now: Arc::new(|| at(0)),
    };
    let address = redrive_testkit::port::free_address();
    let listener = listen(address, sources(), None).unwrap();
    let error = listen(address, sources(), None).unwrap_err().to_string();
    assert!(
        error.starts_with(&format!("`http.listen` cannot listen on `{address}`: ")),
        "{error}"
    );
    assert!(error.contains("\nhint: "), "{error}");
    drop(listener);
    // A child that another test has just forked shares the socket until it calls exec.
    redrive_testkit::wait::eventually("the address is released", || {
        listen(address, sources(), None).is_ok()
    });
}

/// The value of a series, with its labels in any order, or `None` if the series does not exist.
fn value(text: &str, series: &str) -> Option<f64> {
    let parts = |series: &str| {
        let (name, labels) = series.trim_end_matches('}').split_once('{').unwrap();
        let mut labels: Vec<_> = labels.split(',').map(str::to_owned).collect();
        labels.sort();
        (name.to_owned(), labels)
    };
    let lines = text.lines().filter(|line| !line.starts_with('#'));
    let mut found = lines.filter_map(|line| line.rsplit_once(' '));
    found
        .find(|(name, _)| parts(name) == parts(series))
        .map(|(_, value)| value.parse().unwrap())
}

fn telemetry(metrics: &Metrics) -> Telemetry {
    let mut pipeline = pipeline(HandlerSpec::Passthrough(Passthrough::default()));
    pipeline.policy.schedule.delays = vec![Duration::from_secs(5)];
    pipeline.tiers = vec![redrive_topology::model::Tier {
        label: "retry.5s".into(),
        delay: Duration::from_secs(5),
        topic: pipeline.dead_letter.clone(),
    }];
    Telemetry::for_worker(metrics, &pipeline, 0)
}

fn verdict(class: Class, reason: &str) -> Verdict {
    Verdict {
        class,
        reason: reason.parse::<Reason>().unwrap(),
    }
}

#[test]
fn fates_are_counted_by_lane_class_and_reason() {
    let metrics = Metrics::new("shop");
    let telemetry = telemetry(&metrics);
    let fate = |lane, fate, count| ((Partition(3), lane, fate), count);
    let tier = Lane::Tier(TierIndex(0));
    event::report::committed(
        &telemetry,
        &FateCounts::from([
            fate(Lane::Source, Fate::Emit, 7),
            fate(
                Lane::Source,
                Fate::Retry(verdict(Class::Throttled, "http-429")),
                2,
            ),
            fate(tier, Fate::Hop, 3),
            fate(
                tier,
                Fate::DeadLetter(verdict(Class::Permanent, "no-stock")),
                4,
            ),
            fate(
                tier,
                Fate::DeadLetter(verdict(Class::Poison, "bad-control-header")),
                5,
            ),
        ]),
        at(1),
    );
    let text = metrics.text();
    for (series, expected) in [
        (
            "records_total{app=\"shop\",fate=\"emit\",lane=\"source\",pipeline=\"payments\"}",
            7.0,
        ),
        (
            "records_total{app=\"shop\",fate=\"retry\",lane=\"source\",pipeline=\"payments\"}",
            2.0,
        ),
        (
            "records_total{app=\"shop\",fate=\"hop\",lane=\"retry.5s\",pipeline=\"payments\"}",
            3.0,
        ),
        (
            "records_total{app=\"shop\",fate=\"dead-letter\",lane=\"retry.5s\",pipeline=\"payments\"}",
            9.0,
        ),
        (
            "attempts_total{app=\"shop\",class=\"success\",lane=\"source\",pipeline=\"payments\"}",
            7.0,
        ),
        (
            "attempts_total{app=\"shop\",class=\"throttled\",lane=\"source\",pipeline=\"payments\"}",
            2.0,
        ),
        (
            "attempts_total{app=\"shop\",class=\"permanent\",lane=\"retry.5s\",pipeline=\"payments\"}",
            4.0,
        ),
        (
            "attempts_total{app=\"shop\",class=\"poison\",lane=\"retry.5s\",pipeline=\"payments\"}",
            0.0,
        ),
        (
            "dead_letters_total{app=\"shop\",class=\"permanent\",pipeline=\"payments\",reason=\"no-stock\"}",
            4.0,
        ),
        (
            "dead_letters_total{app=\"shop\",class=\"poison\",pipeline=\"payments\",reason=\"bad-control-header\"}",
            5.0,
        ),
    ] {
        assert_eq!(
            value(&text, &format!("redrive_{series}")),
            Some(expected),
            "{series}\n{text}"
        );
    }
}

#[test]
fn calls_and_transactions_are_counted_and_timed() {
    let metrics = Metrics::new("shop");
    let telemetry = telemetry(&metrics);
    let mut delivery = delivery(envelope(Some(b"abc")));
    delivery.lateness = Some(Duration::from_millis(20));
    let took = Duration::from_millis(3);
    event::task::fetched(&telemetry, Lane::Source, 120);
    event::delivery::started(&telemetry, &delivery);
    event::delivery::ended(&telemetry, &delivery, &Outcome::done(), took);
    let cause = AbortCause::Transient {
        detail: "coordinator moved".into(),
    };
    for result in [
        TransactionResult::Committed,
        TransactionResult::Aborted(cause),
        TransactionResult::Fenced {
            slot: Slot::First,
            after: took,
            generation: Generation(1),
        },
        TransactionResult::Unknown,
    ] {
        event::transaction::ended(&telemetry, &result, 12, took);
    }
    event::transaction::producer_recreated(&telemetry, RecreateCause::Fenced, "fenced");
    let text = metrics.text();
    let place = "app=\"shop\"";
    for (series, expected) in [
        (
            format!("record_bytes_total{{{place},lane=\"source\",pipeline=\"payments\"}}"),
            120.0,
        ),
        (
            format!(
                "delivery_lateness_seconds_count{{{place},lane=\"source\",pipeline=\"payments\"}}"
            ),
            1.0,
        ),
        (
            format!("executions_seconds_count{{{place},pipeline=\"payments\",result=\"done\"}}"),
            1.0,
        ),
        (
            format!("transactions_total{{{place},pipeline=\"payments\",result=\"committed\"}}"),
            1.0,
        ),
        (
            format!("transactions_total{{{place},pipeline=\"payments\",result=\"aborted\"}}"),
            1.0,
        ),
        (
            format!("transactions_total{{{place},pipeline=\"payments\",result=\"fenced\"}}"),
            1.0,
        ),
        (
            format!("transactions_total{{{place},pipeline=\"payments\",result=\"unknown\"}}"),
            1.0,
        ),
        (
            format!("transaction_seconds_count{{{place},pipeline=\"payments\"}}"),
            4.0,
        ),
        (
            format!("transaction_records_sum{{{place},pipeline=\"payments\"}}"),
            12.0,
        ),
        (
            format!("producer_reinits_total{{{place},cause=\"fenced\",pipeline=\"payments\"}}"),
            1.0,
        ),
    ] {
        assert_eq!(
            value(&text, &format!("redrive_{series}")),
            Some(expected),
            "{series}\n{text}"
        );
    }
}

#[test]
fn partition_metrics_are_removed_with_the_partition() {
    let metrics = Metrics::new("shop");
    let telemetry = telemetry(&metrics);
    let lost = |partition| {
        let lane = Lane::Tier(TierIndex(0));
        let cause = event::task::LossCause::Deleted;
        event::task::records_lost(
            &telemetry,
            partition,
            lane,
            Offset(10)..Offset(25),
            15,
            cause,
        );
    };
    let series = |partition: i32| {
        let labels = format!("lane=\"retry.5s\",partition=\"{partition}\",pipeline=\"payments\"");
        value(
            &metrics.text(),
            &format!("redrive_lost_records_total{{app=\"shop\",{labels}}}"),
        )
    };
    lost(Partition(3));
    lost(Partition(4));
    assert_eq!((series(3), series(4)), (Some(15.0), Some(15.0)));
    event::task::left(&telemetry, Partition(3));
    assert_eq!((series(3), series(4)), (None, Some(15.0)));
}

#[test]
fn tasks_are_counted_over_all_workers_and_without_those_that_ended() {
    let metrics = Metrics::new("shop");
    let first = telemetry(&metrics);
    let second = telemetry(&metrics);
    let running = || {
        value(
            &metrics.text(),
            "redrive_tasks{app=\"shop\",pipeline=\"payments\",state=\"running\"}",
        )
    };
    event::task::counted(&first, TaskState::Running, 3);
    event::task::counted(&second, TaskState::Running, 2);
    event::task::counted(&first, TaskState::Running, 4);
    assert_eq!(running(), Some(6.0));
    drop(first);
    assert_eq!(running(), Some(2.0));
}

#[test]
fn task_lifecycle_events_and_blocks_are_counted() {
    let metrics = Metrics::new("shop");
    let telemetry = telemetry(&metrics);
    let partitions = vec![Partition(3)];
    event::task::rebalance(&telemetry, Rebalance::Assigned, &partitions);
    event::task::restored(&telemetry, Partition(3), Duration::from_millis(40));
    let target = Target::DeadLetter;
    let detail = "unknown topic".to_owned();
    let report = Report::Blocked {
        part: Part::Records,
        partitions: partitions.clone(),
        target,
        detail,
    };
    event::report::reported(&telemetry, &report, at(10));
    event::worker::brokers_unreachable(&telemetry, "all brokers down", at(12));
    event::worker::time_passed(&telemetry, at(14));
    event::worker::broker_reachable(&telemetry, at(15));
    let report = Report::Unblocked {
        part: Part::Records,
        partitions,
        target,
    };
    event::report::reported(&telemetry, &report, at(20));
    event::worker::time_passed(&telemetry, at(99));
    let breach = Breach {
        id: Invariant::NOT_HANDLED_BEFORE_DUE,
        detail: "1 ms early".into(),
    };
    event::report::reported(&telemetry, &Report::InvariantViolated(breach), at(99));
    let text = metrics.text();
    for (series, expected) in [
        (
            "rebalances_total{app=\"shop\",kind=\"assigned\",pipeline=\"payments\"}",
            1.0,
        ),
        (
            "restore_seconds_count{app=\"shop\",pipeline=\"payments\"}",
            1.0,
        ),
        (
            "blocked_seconds_total{app=\"shop\",by=\"dlq\",pipeline=\"payments\"}",
            10.0,
        ),
        (
            "blocked_seconds_total{app=\"shop\",by=\"broker\",pipeline=\"payments\"}",
            3.0,
        ),
        (
            "blocked_seconds_total{app=\"shop\",by=\"output\",pipeline=\"payments\"}",
            0.0,
        ),
        (
            "invariant_violations_total{app=\"shop\",id=\"R3\",pipeline=\"payments\"}",
            1.0,
        ),
        (
            "invariant_violations_total{app=\"shop\",id=\"R1\",pipeline=\"payments\"}",
            0.0,
        ),
    ] {
        assert_eq!(
            value(&text, &format!("redrive_{series}")),
            Some(expected),
            "{series}\n{text}"
        );
    }
}

#[test]
fn metrics_are_served_as_text() {
    let metrics = Metrics::new("shop");
    let _telemetry = telemetry(&metrics);
    let sources = Sources {
        lag: Default::default(),
        health: Health::new([], at(0)),
        metrics: metrics.clone(),
        now: Arc::new(|| at(0)),
    };
    let listener = listen(FREE, sources, None).unwrap();
    let (status, text) = fetch(&listener, "/metrics");
    assert_eq!(status, 200);
    for line in [
        "# TYPE redrive_records_total counter",
        "# TYPE redrive_executions_seconds histogram",
    ] {
        assert!(text.contains(line), "{text}");
    }
}
