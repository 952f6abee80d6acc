//! During a handler outage, the circuit breaker keeps records from using up their attempts.
//! Afterwards, processing resumes at the full rate.

use std::collections::BTreeMap;
use std::iter::successors;
use std::sync::atomic::{AtomicBool, Ordering};

use axum::http::StatusCode;

use crate::bank::{Outage, PaymentService, SUCCEEDS};
use crate::binary::Binary;
use crate::control::redrive;
use crate::fixture::{TestPipeline, serve};
use crate::handler::{now, text_response};
use crate::process::eventually;
use crate::size;
use crate::support::{FetchedRecord, Kafka};
use crate::topology::TopologyBuilder;

/// The timeout of a call to a silent handler, in milliseconds.
const TIMEOUT: i64 = 1_000;
/// The default limit on concurrent calls.
const CONCURRENCY: usize = 64;
/// The time from the opening of the circuit breaker to its first probe, in milliseconds.
const FIRST_PROBE: i64 = 250;

/// The policy for calls with an unknown outcome. A service that goes down also causes some.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Unknown {
    Retry,
    Verify,
}

#[test]
fn an_outage_with_503s_causes_no_dead_letter_and_only_probes_use_attempts() {
    run_outage(Outage::Unavailable, Unknown::Retry);
}

#[test]
fn refused_connections_cause_no_dead_letter_and_only_probes_use_attempts() {
    run_outage(Outage::Refused, Unknown::Retry);
}

#[test]
fn a_silent_handler_causes_no_dead_letter_and_only_probes_use_attempts() {
    run_outage(Outage::Silent, Unknown::Retry);
}

#[test]
fn a_silent_handler_with_verify_causes_no_dead_letter_and_no_repeated_payment() {
    run_outage(Outage::Silent, Unknown::Verify);
}

#[test]
fn an_outage_with_500s_shows_in_the_status_and_lasts_through_a_restart() {
    static IS_UP: AtomicBool = AtomicBool::new(false);
    let handler = serve(|_, value| match IS_UP.load(Ordering::Relaxed) {
        true => text_response(StatusCode::OK, value),
        false => text_response(StatusCode::INTERNAL_SERVER_ERROR, "no database"),
    });
    let draft = TopologyBuilder::new(Kafka::shared(), 1).http(&handler.url);
    let test = TestPipeline::of(&draft.tiers(&["1s"])).served_by(handler);
    test.produce((0..100).map(|key| (format!("key-{key}"), "order")));
    let await_outage = || {
        eventually("the status shows the outage", || {
            let (_, status, _) = redrive(&test.text, &["status"]);
            status.contains("BREAKER_OPEN")
        });
    };
    let first = test.run(0);
    await_outage();
    assert_eq!(first.end().code(), Some(0));
    let calls = test.handler().starts().len();
    let _second = test.run(0);
    eventually("probes have failed again", || {
        test.handler().starts().len() >= calls + 10
    });
    await_outage();
    IS_UP.store(true, Ordering::Relaxed);
    test.drain();
    assert_eq!((test.outputs().len(), test.dead_letters().len()), (100, 0));
}

fn run_outage(outage: Outage, unknown: Unknown) {
    let (rate, lasts, probe_every) = size::either((50, 15_000, 2_000), (200, 60_000, 5_000));
    let mut bank = PaymentService::open();
    let case = format!("{outage:?} under {unknown:?}");
    let payments =
        TestPipeline::of(&draft(&bank, outage, unknown, rate, probe_every)).keeping_attempts();
    payments.send_words(rate * size::either(15, 30), |_| SUCCEEDS);
    let (process, log) = Binary::run_captured_with_fail_points(&payments.text, 0, "");
    eventually(&format!("{case}: records are being processed"), || {
        bank.applied() >= rate * 2
    });

    let outage_start = now();
    bank.start_outage(outage);
    eventually(&format!("{case}: the breaker opens"), || {
        log.contents()
            .rsplit_once("the circuit breaker is ")
            .is_some_and(|(_, last)| last.starts_with("open"))
    });
    // Calls that were in flight when the circuit breaker opened have ended by `quiet`.
    let opened = now();
    let quiet = now() + 2 * TIMEOUT;
    eventually("the outage has lasted long enough", || {
        now() >= (outage_start + lasts).max(quiet + 3 * probe_every)
    });
    bank.end_outage();
    let outage_end = now();
    eventually(&format!("{case}: all are applied"), || {
        bank.applied() == payments.sent()
    });
    payments.drain();
    let report = payments.close([process]);

    let mut attempts = BTreeMap::<String, usize>::new();
    for copy in payments
        .copies(0)
        .iter()
        .filter(|copy| (quiet..outage_end).contains(&failed_at(copy)))
    {
        *attempts.entry(copy.text("redrive-event-id")).or_default() += 1;
    }
    let used = attempts.values().sum::<usize>();
    let most = attempts.values().copied().max().unwrap_or(0);
    // The time until the end of the first second that reaches this percentage of the rate.
    let seconds = bank.windows(outage_end, 1_000);
    let recovery = |percent| {
        seconds
            .iter()
            .find(|(_, calls)| calls * 100 >= rate * percent)
            .map(|(from, _)| from + 1_000 - outage_end)
    };
    println!(
        "{case} for {} ms: open after {} ms; {} attempts failed, {used} while it was open, at most {most} of one record; \
         {} dead letters; at {rate}/s again after {} ms",
        outage_end - outage_start,
        opened - outage_start,
        report.copies,
        report.dead_letters(),
        recovery(95).map_or("?".to_owned(), |took| took.to_string())
    );
    assert_eq!(report.output, payments.sent(), "{case}: {report}");
    assert!(most <= 1, "{case}: {attempts:?}");
    // The probe interval doubles up to `probe_every`. The first probes end before `quiet`.
    let probes = successors(Some(FIRST_PROBE), |at| Some(at + probe_every.min(*at)))
        .skip_while(|at| *at < TIMEOUT)
        .take_while(|at| *at < outage_end - outage_start)
        .count();
    // On a busy machine, calls that were in flight may end after `quiet`.
    assert!(used <= probes + size::either(CONCURRENCY, 0), "{case}");
    if size::is_full() {
        assert!(recovery(95).is_some_and(|took| took <= 10_000), "{case}");
    }
    if unknown == Unknown::Verify {
        bank.assert_applied_once(payments.sent());
    }
}

/// The time of the last failure in the history. The retry copy may be written much later, behind a
/// record that waits for the circuit breaker.
fn failed_at(copy: &FetchedRecord) -> i64 {
    let last = |entry: &str| entry.rsplit(' ').next().unwrap().parse().unwrap();
    copy.text("redrive-history")
        .split("; ")
        .map(last)
        .max()
        .unwrap()
}

fn draft(
    bank: &PaymentService,
    outage: Outage,
    unknown: Unknown,
    rate: usize,
    probe_every: i64,
) -> TopologyBuilder {
    let draft = TopologyBuilder::new(Kafka::shared(), 2)
        .tiers(&["1s"])
        .retry("last-tier-repeats", "10")
        .key("limits.rate", &format!("\"{rate}/s\""))
        .key(
            "limits.breaker",
            &format!("{{ failing = \"50%\", over = \"5s\", probe-every = \"{probe_every}ms\" }}"),
        );
    let draft = match outage {
        Outage::Silent => draft.http_with(&bank.url(), &format!("{TIMEOUT}ms"), &[]),
        Outage::Refused | Outage::Unavailable => draft.http(&bank.url()),
    };
    match unknown {
        Unknown::Retry => draft,
        Unknown::Verify => draft.handler_key(&bank.verify()),
    }
}
