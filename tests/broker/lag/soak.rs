//! A backlog grows under a rate limit, and drains as forecast once the limit is raised.
//!
//! The machine must sustain the planned rates, so this is part of the soak. The unit tests of the
//! lag report check the forecast in virtual time.

use std::collections::BTreeMap;
use std::ops::Range;

use axum::http::StatusCode;
use rdkafka::producer::{BaseRecord, Producer};

use super::log_model::Writer;
use super::observed::served_text;
use super::observed::start_page;
use super::observed::start_worker;
use super::observed::{Sample, integer};
use super::served::Served;
use crate::fixture::TestPipeline;
use crate::handler::{HttpHandler, now, text_response};
use crate::process::eventually;
use crate::support::{BROKER_TIMEOUT, Kafka};
use crate::topology::TopologyBuilder;

const PARTITIONS: i32 = 4;
/// The number of the record that is not JSON.
const UNDECODABLE: i64 = 1_000;
/// The window of the forecast's rates, in milliseconds.
const WINDOW: i64 = 10_000;
/// How long the backlog grows, in milliseconds.
const GROWTH: i64 = 60_000;

/// The number of records sent and of handler calls, by time.
struct Observations(BTreeMap<i64, (i64, i64)>);

impl Observations {
    fn at(&self, time: i64) -> (i64, i64) {
        self.0
            .range(..=time)
            .next_back()
            .map_or((0, 0), |(_, counts)| *counts)
    }

    /// Arrivals and calls per second.
    fn rates(&self, from: i64, to: i64) -> [f64; 2] {
        let before = self.at(from);
        let after = self.at(to);
        [after.0 - before.0, after.1 - before.1]
            .map(|count| count as f64 * 1e3 / (to - from) as f64)
    }

    /// Asserts that no sample reports more records than were sent, that every unhandled record is
    /// due, and that the arrival and completion rates are close to the observed ones.
    fn assert_matches(&self, samples: &Samples, source: &str) {
        let mut ratios = [Vec::new(), Vec::new()];
        for (at, sample) in samples {
            let Some((_, (sent, calls))) = self.0.range(sample.asked().1..).next() else {
                continue;
            };
            let written: i64 = (0..PARTITIONS)
                .map(|at| integer(&sample.partition(source, at)["last_stable"]))
                .sum();
            assert!(
                written <= *sent && sample.total("due") >= written - calls - 1,
                "{sent}, {calls}: {}",
                sample.0
            );
            let rates = ["arrivals_per_second", "completions_per_second"]
                .into_iter()
                .zip(self.rates(at - WINDOW, *at));
            for (ratios, (name, seen)) in ratios
                .iter_mut()
                .zip(rates)
                .filter(|(_, (_, seen))| *seen > 0.0)
            {
                ratios.extend(
                    sample.0["forecast"][name]
                        .as_f64()
                        .map(|reported| reported / seen),
                );
            }
        }
        let ratios = ratios.map(median);
        println!("reported arrival and completion rates are {ratios:.2?} times the observed ones");
        assert!(ratios.iter().all(|ratio| is_near(ratio.unwrap(), 1, 0.05)));
    }
}

/// Samples by time.
type Samples = BTreeMap<i64, Sample>;

/// The forecasts in a time span, each divided by the expected drain time. A missing forecast is
/// infinite.
fn forecasts(samples: &Samples, span: Range<i64>, expected: impl Fn(&Sample) -> f64) -> Vec<f64> {
    let reported = |sample: &Sample| {
        sample.0["forecast"]["drain_seconds"]
            .as_f64()
            .unwrap_or(f64::INFINITY)
    };
    let within = samples
        .values()
        .filter(|sample| span.contains(&sample.at()) && sample.0["forecast"].is_object());
    within
        .map(|sample| reported(sample) / expected(sample))
        .collect()
}

fn median(mut numbers: Vec<f64>) -> Option<f64> {
    numbers.sort_by(f64::total_cmp);
    numbers.get(numbers.len().checked_sub(1)? / 2).copied()
}

fn is_near(found: f64, expected: i64, part: f64) -> bool {
    (found - expected as f64).abs() <= expected as f64 * part
}

#[test]
fn a_backlog_is_reported_as_it_grows_and_drains_as_forecast() {
    let rate = 1_000;
    let kafka = Kafka::shared();
    let runtime = tokio::runtime::Runtime::new().unwrap();
    let handler = runtime
        .block_on(HttpHandler::start("/work", |_, value| {
            text_response(StatusCode::OK, value)
        }))
        .unwrap();
    let [slow, fast] = [rate, 3 * rate].map(|rate| format!("\"{rate}/s\""));
    let draft = TopologyBuilder::new(kafka, PARTITIONS)
        .http(&handler.url)
        .key("decode", "\"json\"");
    let test = TestPipeline::on(kafka, &draft.key("limits.rate", &slow));
    let worker = start_worker(&test, 0);
    let writer: Writer = kafka
        .config()
        .set("enable.idempotence", "true")
        .create()
        .unwrap();
    eventually("the worker is ready", || worker.probes.are_healthy());

    let began = now();
    let mut sent = 0;
    let mut seen = Observations(BTreeMap::new());
    let mut samples = [Samples::new(), Samples::new()];
    let mut step = |asked: &[&Served]| {
        // Arrivals stop eventually, so that the backlog also drains on a slow machine.
        while sent < (now() - began).min(GROWTH * 5 / 2) * 2 * rate / 1_000 {
            let key = sent.to_string();
            let value = if sent == UNDECODABLE { "{" } else { "{}" };
            writer
                .send(
                    BaseRecord::to(test.source())
                        .partition(sent as i32 % PARTITIONS)
                        .key(&key)
                        .payload(value),
                )
                .expect("send");
            sent += 1;
        }
        let calls = handler.calls() as i64;
        seen.0.insert(now(), (sent, calls));
        for (samples, served) in samples.iter_mut().zip(asked) {
            samples.extend(
                served
                    .shown()
                    .filter(Sample::is_known)
                    .map(|sample| (sample.at(), sample)),
            );
        }
        sent - calls
    };
    eventually("the backlog has grown", || {
        step(&[&worker]) > 0 && now() >= began + GROWTH
    });
    worker
        .process
        .reload(&served_text(&test, &worker.probes).replace(&slow, &fast));
    // The web UI starts now, so its rates do not include the old limit.
    let raised = now();
    let page = start_page(&test);
    eventually("the backlog has drained to one step's records", || {
        step(&[&worker, &page]) < rate / 4
    });
    let drained = now();
    writer.flush(BROKER_TIMEOUT).expect("flush");
    eventually("all decodable records have an output", || {
        kafka.count(&test.draft.output_topic()) as i64 == sent - 1
    });
    let dead = kafka.read(test.pipeline.dead_letter.name.as_str());
    assert_eq!(
        dead.into_iter()
            .map(|found| found.value.unwrap())
            .collect::<Vec<_>>(),
        [b"{"]
    );

    page.latest();
    let [of_worker, of_page] = samples;
    seen.assert_matches(&of_worker, test.source());
    assert_the_drain_was_forecast(&of_worker, &of_page, began, raised..drained);
}

/// The backlog grew from `began`, and drained during `drain`.
fn assert_the_drain_was_forecast(
    of_worker: &Samples,
    of_page: &Samples,
    began: i64,
    drain: Range<i64>,
) {
    let Range {
        start: raised,
        end: drained,
    } = drain;
    let most = of_worker
        .values()
        .map(|sample| sample.total("due"))
        .max()
        .unwrap();
    // Forecasts are whole seconds, which is too coarse for the last ones.
    let until = drained - GROWTH / 4;
    let actual = |sample: &Sample| -sample.since(drained);
    let early = median(forecasts(of_page, raised..until, actual));
    let settled = forecasts(of_worker, raised + WINDOW + 3_000..until, actual);

    println!(
        "{most} were due at most, and drained in {} ms",
        drained - raised
    );
    println!(
        "forecast / actual drain time: {early:.2?} for the web UI, {settled:.2?} for the worker"
    );
    assert_eq!(
        median(forecasts(of_worker, began + GROWTH / 3..raised, actual))
            .filter(|ratio| ratio.is_finite()),
        None,
        "a growing backlog has no drain forecast"
    );

    assert!(is_near(most as f64, 60_000, 0.1) && is_near((drained - raised) as f64, 60_000, 0.2));
    assert!(
        settled.len() >= 5
            && settled
                .into_iter()
                .chain(early)
                .all(|ratio| is_near(ratio, 1, 0.2))
    );
}
