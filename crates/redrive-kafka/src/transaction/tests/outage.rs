use std::collections::BTreeMap;
use std::thread;

use super::*;
use crate::client::stopwatch::MonotonicTimer;
use redrive_testkit::kafka::Kafka as Broker;

/// Results by kind.
type Fates = BTreeMap<&'static str, usize>;

/// The log line of a Kafka 4.4 broker that completes a transaction without writing markers to
/// leaderless partitions, which it assumes to be deleted. A single node that shuts down removes its
/// partition leaders and keeps responding briefly.
const MARKERS_SKIPPED: &str = "likely deleted already and hence can be skipped";

/// The contents of the tier after a run with outages.
#[derive(Debug)]
struct Run {
    /// According to the reported results.
    expected: Vec<String>,
    /// Visible under `read_committed`.
    found: Vec<String>,
    /// Visible under `read_uncommitted`.
    written: Vec<String>,
    /// Broker log lines about skipped markers of the tier.
    skipped: Vec<String>,
}

impl Run {
    /// Returns the missing records if skipped markers fully explain them: each record was written,
    /// the broker logged as many skipped markers, and nothing else is wrong.
    fn forgotten_by_the_broker(&self) -> Option<Vec<&String>> {
        let (kept, missing): (Vec<_>, Vec<_>) = self
            .expected
            .iter()
            .partition(|number| self.found.contains(number));
        let explained = kept.iter().copied().eq(&self.found)
            && missing.len() <= self.skipped.len()
            && missing.iter().all(|number| self.written.contains(number));
        explained.then_some(missing)
    }
}

#[test]
fn every_record_is_written_once_across_broker_restarts() {
    // The broker skips markers in about one run in ten.
    for _ in 0..5 {
        let run = over_outages();
        if run.found == run.expected {
            return;
        }
        let Some(missing) = run.forgotten_by_the_broker() else {
            assert_eq!(
                run.found, run.expected,
                "the broker left out: {:#?}",
                run.skipped
            );
            return;
        };
        println!(
            "the broker left out markers and with them {missing:?}, once more: {:#?}",
            run.skipped
        );
    }
    panic!("the broker left out markers every time");
}

fn over_outages() -> Run {
    let broker: &'static Broker = Box::leak(Box::new(Broker::start()));
    // A transaction times out before the broker is back, and so does the member's session.
    let rig = Rig::with(broker, |pipeline| {
        pipeline.workers.session_timeout = Duration::from_secs(4);
        pipeline.policy.flow.transaction_timeout = Duration::from_millis(2_600);
    });
    let mut fates = Fates::new();
    let mut next = settle(&rig, 1..=50, &mut fates);
    for _ in 0..2 {
        thread::scope(|scope| {
            let outage = scope.spawn(|| {
                broker.stop();
                broker.restart();
            });
            while !outage.is_finished() {
                next = settle(&rig, next..=next, &mut fates);
            }
        });
        next = settle(&rig, next..=next + 20, &mut fates);
    }
    println!("results over two outages: {fates:?}");
    let tier = format!("{}-{TASK}", rig.topic(TIER));
    let run = Run {
        expected: (1..next).map(|number: u64| number.to_string()).collect(),
        found: rig.values(TIER),
        written: texts(broker.read_uncommitted(rig.topic(TIER))),
        skipped: broker
            .log()
            .lines()
            .filter(|line| line.contains(MARKERS_SKIPPED) && line.contains(&tier))
            .map(str::to_owned)
            .collect(),
    };
    broker.kill();
    run
}

/// Executes transactions as the core would: retries after an abort, and checks the marks after an
/// unknown outcome. Returns the next transaction number.
fn settle(rig: &Rig, numbers: std::ops::RangeInclusive<u64>, fates: &mut Fates) -> u64 {
    let next = numbers.end() + 1;
    for number in numbers {
        let settled = (0..100).any(|_| {
            let (fate, settled) = match rig
                .transact(transaction(number, vec![write(TIER, number.to_string())]))
            {
                TransactionResult::Committed => ("committed", true),
                TransactionResult::Aborted(_) => ("aborted", false),
                TransactionResult::Fenced { .. } => ("fenced", false),
                TransactionResult::Unknown if rig.read_back() == [(TASK, Some(mark(number)))] => {
                    ("unknown, was committed", true)
                }
                TransactionResult::Unknown => ("unknown, was aborted", false),
            };
            *fates.entry(fate).or_default() += 1;
            if !settled {
                rejoin(rig);
            }
            settled
        });
        assert!(settled, "transaction {number} is not settled: {fates:?}");
    }
    next
}

/// Polls until the member has rejoined, as a worker does after an outage longer than the session.
fn rejoin(rig: &Rig) {
    let clock = MonotonicTimer::start();
    let _ = rig.member.poll(Duration::from_millis(200));
    while rig.member.assignment().unwrap().count() == 0 {
        assert!(
            clock.elapsed() < BROKER_TIMEOUT,
            "the member does not come back to the group"
        );
        let _ = rig.member.poll(Duration::from_millis(200));
    }
}

#[test]
fn only_logged_skipped_markers_excuse_missing_records() {
    let texts = |numbers: &[&str]| {
        numbers
            .iter()
            .map(|number| (*number).to_owned())
            .collect::<Vec<_>>()
    };
    let run = |found: &[&str], written: &[&str], skipped: usize| Run {
        expected: texts(&["1", "2", "3"]),
        found: texts(found),
        written: texts(written),
        skipped: vec![MARKERS_SKIPPED.to_owned(); skipped],
    };
    let all = ["1", "2", "3"];
    assert_eq!(
        run(&["1", "3"], &all, 1).forgotten_by_the_broker(),
        Some(vec![&"2".to_owned()])
    );
    assert_eq!(
        run(&["1", "3"], &all, 0).forgotten_by_the_broker(),
        None,
        "no skipped marker is logged"
    );
    assert_eq!(
        run(&["1"], &all, 1).forgotten_by_the_broker(),
        None,
        "one skipped marker is logged"
    );
    assert_eq!(
        run(&["1", "3"], &["1", "3"], 1).forgotten_by_the_broker(),
        None,
        "it was never written"
    );
    assert_eq!(
        run(&["1", "3", "3"], &all, 1).forgotten_by_the_broker(),
        None,
        "a record is duplicated"
    );
    assert_eq!(
        run(&["3", "1"], &all, 1).forgotten_by_the_broker(),
        None,
        "the order differs"
    );
}
