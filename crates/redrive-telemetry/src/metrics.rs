//! Metric definitions and the Prometheus text output.
//!
//! Metrics have the prefix `redrive_` and use base units. Label values come from bounded sets and
//! never contain a key, an offset or an error message.

use std::collections::{BTreeSet, HashMap};
use std::sync::{Arc, Mutex, PoisonError};

use prometheus::core::Collector;
use prometheus::{
    CounterVec, GaugeVec, HistogramOpts, HistogramVec, IntCounterVec, IntGaugeVec, Opts, Registry,
    TextEncoder,
};

use crate::latency;
use redrive_core::record::class::Reason;
use redrive_core::worker::gauge::GAUGES;
use redrive_topology::model::Topology;

/// The maximum number of handler-defined reasons with their own series. The rest are counted as
/// `other`. Without the limit, a handler that puts an order number in its reason could overload the
/// monitoring system.
const MAX_NAMED_REASONS: usize = 100;

/// Buckets from a local call to a typical maximum timeout. From 10 ms to a minute, a bound is at most
/// 1.5 times the one before, which limits the error of a quantile.
const CALL_SECONDS: [f64; 31] = [
    0.001, 0.0025, 0.005, 0.01, 0.015, 0.02, 0.025, 0.035, 0.05, 0.075, 0.1, 0.15, 0.2, 0.25, 0.35,
    0.5, 0.75, 1.0, 1.5, 2.0, 2.5, 3.5, 5.0, 7.5, 10.0, 15.0, 20.0, 30.0, 45.0, 60.0, 300.0,
];

/// Buckets from one iteration of the worker loop to an overnight outage.
const LATENESS_SECONDS: [f64; 22] = [
    0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1.0, 2.5, 5.0, 10.0, 20.0, 30.0, 60.0, 120.0, 300.0,
    600.0, 1500.0, 3600.0, 7200.0, 18_000.0, 36_000.0,
];

/// Buckets from an idle local broker to the transaction timeout.
const TRANSACTION_SECONDS: [f64; 15] = [
    0.001, 0.0025, 0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1.0, 2.5, 5.0, 10.0, 25.0, 60.0,
];

/// Buckets from one record to the full windows of many tasks.
const TRANSACTION_RECORDS: [f64; 12] = [
    1.0, 2.0, 5.0, 10.0, 25.0, 50.0, 100.0, 250.0, 500.0, 1000.0, 5000.0, 10_000.0,
];

/// Buckets from an idle group to waiting for an open transaction to time out.
const RESTORE_SECONDS: [f64; 9] = [0.005, 0.025, 0.1, 0.25, 1.0, 2.5, 10.0, 30.0, 60.0];

/// All metrics of this process; clones share them.
#[derive(Clone, Debug)]
pub struct Metrics(Arc<MetricsInner>);

#[derive(Debug)]
struct MetricsInner {
    registry: Registry,
    families: Families,
    named_reasons: Mutex<BTreeSet<String>>,
}

/// The metric families. All have the label `app`. All but the process-level ones have `pipeline` as
/// their first label.
#[derive(Debug)]
pub(super) struct Families {
    pub(super) records: IntCounterVec,
    pub(super) spans: IntCounterVec,
    pub(super) record_bytes: IntCounterVec,
    pub(super) attempts: IntCounterVec,
    pub(super) executions: HistogramVec,
    /// Not exported: see [`latency`].
    pub(super) sent: HistogramVec,
    pub(super) lateness: HistogramVec,
    pub(super) dead_letters: IntCounterVec,
    pub(super) replays: IntCounterVec,
    pub(super) transactions: IntCounterVec,
    pub(super) transaction_seconds: HistogramVec,
    pub(super) transaction_records: HistogramVec,
    pub(super) torn_transactions: IntCounterVec,
    pub(super) producer_reinits: IntCounterVec,
    pub(super) rebalances: IntCounterVec,
    pub(super) tasks: IntGaugeVec,
    pub(super) blocked: CounterVec,
    pub(super) lost: IntCounterVec,
    pub(super) copied: IntCounterVec,
    pub(super) copier_errors: IntCounterVec,
    pub(super) verdicts: IntCounterVec,
    pub(super) client_records: IntGaugeVec,
    pub(super) client_bytes: IntGaugeVec,
    pub(super) client_requests: IntGaugeVec,
    /// Round trips are counters, so they can be summed across workers and a removed broker leaves no
    /// stale value.
    pub(super) client_responses: IntCounterVec,
    pub(super) client_rtt: CounterVec,
    pub(super) forgotten: IntCounterVec,
    pub(super) restore: HistogramVec,
    pub(super) breaches: IntCounterVec,
    pub(super) breaker: IntGaugeVec,
    /// One for each row of [`GAUGES`].
    pub(super) gauges: Vec<IntGaugeVec>,
    pub(super) batch_records: HistogramVec,
    pub(super) batch_splits: IntCounterVec,
    pub(super) equal_ids: IntCounterVec,
    pub(super) memory_budget: IntGaugeVec,
    pub(super) memory_used: IntGaugeVec,
    pub(super) wait_reasons: IntGaugeVec,
    pub(super) tokens: GaugeVec,
    pub(super) ready: IntGaugeVec,
    pub(super) skew: GaugeVec,
    pub(super) share_used: IntCounterVec,
    pub(super) paused: IntGaugeVec,
}

impl Metrics {
    /// Creates the metrics for a process started with `topology`.
    pub fn for_topology(topology: &Topology) -> Self {
        let metrics = Self::new(&topology.app);
        let options = Opts::new(
            "topology_info",
            "Always 1; the SHA-256 of the topology file at the start.",
        );
        let info = register(&metrics.0.registry, IntGaugeVec::new(options, &["sha256"]));
        info.with_label_values(&[&topology.sha256]).set(1);
        metrics
    }

    /// Creates a new registry whose metrics are labelled with `app`.
    pub fn new(app: &str) -> Self {
        let registry = registry(app);
        let families = Families::new(&registry);
        let build = register(
            &registry,
            IntGaugeVec::new(
                Opts::new("build_info", "Always 1; the version of redrive."),
                &["version"],
            ),
        );
        build.with_label_values(&[env!("CARGO_PKG_VERSION")]).set(1);
        Self(Arc::new(MetricsInner {
            registry,
            families,
            named_reasons: Mutex::default(),
        }))
    }

    /// All metrics in Prometheus' text format, version 0.0.4.
    pub fn text(&self) -> String {
        // The encoder only fails for families without a name or a series, and `gather` returns none
        // of those.
        TextEncoder::new()
            .encode_to_string(&self.0.registry.gather())
            .unwrap_or_default()
    }

    pub(super) fn families(&self) -> &Families {
        &self.0.families
    }

    /// Returns the label value for `reason`.
    pub(super) fn reason_label(&self, reason: &Reason) -> String {
        let label = reason.to_string();
        let Reason::Named(_) = reason else {
            return label;
        };
        let mut named = self
            .0
            .named_reasons
            .lock()
            .unwrap_or_else(PoisonError::into_inner);
        if named.contains(&label) || named.len() < MAX_NAMED_REASONS {
            named.insert(label.clone());
            return label;
        }
        "other".to_owned()
    }
}

#[expect(clippy::expect_used, reason = "the prefix is a valid constant")]
fn registry(app: &str) -> Registry {
    let app = HashMap::from([("app".to_owned(), app.to_owned())]);
    Registry::new_custom(Some("redrive".to_owned()), Some(app)).expect("the prefix is valid")
}

#[expect(
    clippy::expect_used,
    reason = "names and labels are constants, and a test registers them all"
)]
fn register<C: Collector + Clone + 'static>(
    registry: &Registry,
    family: prometheus::Result<C>,
) -> C {
    let family = family.expect("metric and label names are valid");
    registry
        .register(Box::new(family.clone()))
        .expect("metric names are unique");
    family
}

impl Families {
    #[expect(clippy::too_many_lines, reason = "one entry for each metric")]
    fn new(registry: &Registry) -> Self {
        let count = |name: &str, help: &str, labels: &[&str]| {
            register(registry, IntCounterVec::new(Opts::new(name, help), labels))
        };
        let gauge = |name: &str, help: &str, labels: &[&str]| {
            register(registry, IntGaugeVec::new(Opts::new(name, help), labels))
        };
        let seconds = |name: &str, help: &str, labels: &[&str]| {
            register(registry, CounterVec::new(Opts::new(name, help), labels))
        };
        let float_gauge = |name: &str, help: &str, labels: &[&str]| {
            register(registry, GaugeVec::new(Opts::new(name, help), labels))
        };
        let histogram = |name: &str, help: &str, labels: &[&str], buckets: &[f64]| {
            let options = HistogramOpts::new(name, help).buckets(buckets.to_vec());
            register(registry, HistogramVec::new(options, labels))
        };
        Self {
            records: count(
                "records_total",
                "Records by topic (`lane`) and outcome (`fate`), counted when their transaction is committed.",
                &["pipeline", "lane", "fate"],
            ),
            spans: count(
                "spans_total",
                "Spans by result: exported, failed (not accepted by the collector) or dropped (queue full).",
                &["result"],
            ),
            record_bytes: count(
                "record_bytes_total",
                "Bytes of keys, values and headers read, by topic.",
                &["pipeline", "lane"],
            ),
            attempts: count(
                "attempts_total",
                "Completed attempts by topic and class, including the class success.",
                &["pipeline", "lane", "class"],
            ),
            executions: histogram(
                "executions_seconds",
                "Time from calling the handler to its outcome, by result.",
                &["pipeline", "result"],
                &CALL_SECONDS,
            ),
            sent: register(
                &Registry::new(),
                HistogramVec::new(
                    HistogramOpts::new("sent_seconds", "Calls.").buckets(latency::bounds()),
                    &["pipeline"],
                ),
            ),
            lateness: histogram(
                "delivery_lateness_seconds",
                "Time from a record's due time to the start of its handler call, by topic.",
                &["pipeline", "lane"],
                &LATENESS_SECONDS,
            ),
            dead_letters: count(
                "dead_letters_total",
                "Dead letters by class and reason, counted when their transaction is committed.",
                &["pipeline", "class", "reason"],
            ),
            replays: count(
                "replay_records_total",
                "Records of replays by result, counted when their transaction is committed.",
                &["pipeline", "result"],
            ),
            verdicts: count(
                "guard_verdicts_total",
                "Verdicts of the guard, counted when their transaction is committed.",
                &["pipeline", "verdict"],
            ),
            client_records: gauge(
                "client_queued_records",
                "Records fetched ahead, or not yet delivered.",
                &["pipeline", "worker", "client"],
            ),
            client_bytes: gauge(
                "client_queued_bytes",
                "Bytes of values fetched ahead, or not yet delivered.",
                &["pipeline", "worker", "client"],
            ),
            client_requests: gauge(
                "client_queued_requests",
                "Requests not yet sent, or not yet answered.",
                &["pipeline", "worker", "client"],
            ),
            client_responses: count(
                "client_responses_total",
                "Responses received from a broker.",
                &["pipeline", "client", "broker"],
            ),
            client_rtt: seconds(
                "client_rtt_seconds_total",
                "Total round-trip time of completed requests.",
                &["pipeline", "client", "broker"],
            ),
            forgotten: count(
                "keys_forgotten_total",
                "Keys forgotten by `forget-after`, counted when their transaction is committed.",
                &["pipeline"],
            ),
            transactions: count(
                "transactions_total",
                "Transactions by result.",
                &["pipeline", "result"],
            ),
            transaction_seconds: histogram(
                "transaction_seconds",
                "Time from begin to the result of a transaction.",
                &["pipeline"],
                &TRANSACTION_SECONDS,
            ),
            transaction_records: histogram(
                "transaction_records",
                "Consumed records committed per transaction.",
                &["pipeline"],
                &TRANSACTION_RECORDS,
            ),
            torn_transactions: count(
                "torn_transactions_total",
                "Transactions that Kafka committed only in part, or that could not be checked, by result.",
                &["pipeline", "result"],
            ),
            producer_reinits: count(
                "producer_reinits_total",
                "Producers recreated, by cause.",
                &["pipeline", "cause"],
            ),
            rebalances: count(
                "rebalances_total",
                "Rebalances that changed the assignment of a worker of this process, by kind.",
                &["pipeline", "kind"],
            ),
            tasks: gauge(
                "tasks",
                "Tasks of this process by state.",
                &["pipeline", "state"],
            ),
            paused: gauge(
                "paused_tasks",
                "Tasks that an operator has paused.",
                &["pipeline", "worker"],
            ),
            breaker: gauge(
                "breaker_state",
                "1 for the state of a worker's circuit breaker: closed, closing, or why it is open; else 0.",
                &["pipeline", "worker", "state"],
            ),
            gauges: GAUGES
                .iter()
                .map(|family| gauge(family.name, family.help, &["pipeline", "worker"]))
                .collect(),
            batch_records: histogram(
                "batch_records",
                "Records per handler call, if the handler takes batches.",
                &["pipeline"],
                &[1.0, 10.0, 30.0, 100.0, 300.0, 1_000.0],
            ),
            batch_splits: count(
                "batch_splits_total",
                "Batches that failed as a whole and were sent again in halves.",
                &["pipeline"],
            ),
            equal_ids: count(
                "equal_ids_total",
                "Source records that had the content id of a recent record at another offset.",
                &["pipeline"],
            ),
            memory_budget: gauge(
                "memory_budget_bytes",
                "The memory budget of the process.",
                &[],
            ),
            memory_used: gauge(
                "memory_used_bytes",
                "Estimated memory of a worker's records and waiting keys, by stage.",
                &["pipeline", "worker", "stage"],
            ),
            wait_reasons: gauge(
                "wait_reason_records",
                "Records that wait for a call outside the tiers, by place and reason; absent if there are none.",
                &["pipeline", "worker", "place", "reason"],
            ),
            tokens: float_gauge(
                "rate_tokens",
                "Rate limiter tokens available to a worker; absent without a rate limit.",
                &["pipeline", "worker"],
            ),
            ready: gauge("ready", "1 while /ready succeeds, else 0.", &[]),
            skew: float_gauge(
                "clock_skew_seconds",
                "How far this clock is ahead of a broker's.",
                &[],
            ),
            share_used: count(
                "share_used_total",
                "Handler and verify calls started for new records, retries and replays.",
                &["pipeline", "worker", "share"],
            ),
            blocked: seconds(
                "blocked_seconds_total",
                "Time during which at least one task was blocked, by cause.",
                &["pipeline", "by"],
            ),
            lost: count(
                "lost_records_total",
                "Offsets that were deleted before they were read, or that a tool has skipped; includes transaction markers.",
                &["pipeline", "lane", "partition"],
            ),
            copied: count(
                "copied_records_total",
                "Records copied from the sources to the input topic, counted when their transaction is committed.",
                &["pipeline"],
            ),
            copier_errors: count(
                "copier_errors_total",
                "Times that the copier could not copy a record, a topic or anything, by kind.",
                &["pipeline", "kind"],
            ),
            restore: histogram(
                "restore_seconds",
                "Time from an assignment to the first record that may be read.",
                &["pipeline"],
                &RESTORE_SECONDS,
            ),
            breaches: count(
                "invariant_violations_total",
                "Violations of internal invariants; each indicates a bug in redrive.",
                &["pipeline", "id"],
            ),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn named_reasons_get_a_series_each_until_there_are_too_many() {
        let metrics = Metrics::new("shop");
        let label = |number: usize| {
            metrics.reason_label(&Reason::Named(format!("r{number}").parse().unwrap()))
        };
        for number in 0..MAX_NAMED_REASONS {
            assert_eq!(label(number), format!("r{number}"));
        }
        assert_eq!(label(MAX_NAMED_REASONS), "other");
        assert_eq!(label(0), "r0", "a known reason keeps its series");
        assert_eq!(
            metrics.reason_label(&Reason::Http(418)),
            "http-418",
            "built-in reasons are not limited"
        );
    }

    #[test]
    fn build_info_has_the_version_and_the_app() {
        let text = Metrics::new("shop").text();
        let line = format!(
            "redrive_build_info{{version=\"{}\",app=\"shop\"}} 1",
            env!("CARGO_PKG_VERSION")
        );
        assert!(text.lines().any(|found| found == line), "{text}");
    }
}
