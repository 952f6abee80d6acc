use std::collections::BTreeMap;
use std::thread;

use super::*;
use crate::client::stopwatch::Stopwatch;
use redrive_testkit::kafka::Kafka as Broker;

/// Results by kind.
type Fates = BTreeMap<&'static str, usize>;

/// What a broker says that completes a transaction without the markers of partitions that have no leader: it takes them for
/// deleted (Kafka 4.4). A node that is alone takes the leaders from its partitions when it is told to stop, and goes on to
/// answer for a moment.
const MARKERS_SKIPPED: &str = "likely deleted already and hence can be skipped";

/// What lies in the tier after a run over outages.
#[derive(Debug)]
struct Run {
    /// By the results that were told.
    expected: Vec<String>,
    /// By a reader of committed records.
    found: Vec<String>,
    /// Whether it was committed or not.
    written: Vec<String>,
    /// Lines of the broker that say it left out markers of the tier.
    skipped: Vec<String>,
}

impl Run {
    /// What is missing, where the broker says itself that it ended as many transactions without a marker: the record is
    /// written and was not marked, and nothing else is wrong.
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
fn across_a_broker_that_goes_and_comes_back_every_record_is_there_once() {
    // About one run in ten is lost to the broker.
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

/// Carries out transactions as the core would: again after an abort, by the marks after an unknown outcome. Gives the
/// number of the next.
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

/// As a worker does: an outage longer than the session costs the membership, which only polling brings back.
fn rejoin(rig: &Rig) {
    let clock = Stopwatch::start();
    let _ = rig.member.poll(Duration::from_millis(200));
    while rig.member.assignment().unwrap().count() == 0 {
        assert!(
            clock.elapsed() < PATIENCE,
            "the member does not come back to the group"
        );
        let _ = rig.member.poll(Duration::from_millis(200));
    }
}

#[test]
fn only_what_the_broker_says_it_left_unmarked_is_put_down_to_it() {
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
        "it says nothing"
    );
    assert_eq!(
        run(&["1"], &all, 1).forgotten_by_the_broker(),
        None,
        "it says so of one"
    );
    assert_eq!(
        run(&["1", "3"], &["1", "3"], 1).forgotten_by_the_broker(),
        None,
        "it was never written"
    );
    assert_eq!(
        run(&["1", "3", "3"], &all, 1).forgotten_by_the_broker(),
        None,
        "one is doubled"
    );
    assert_eq!(
        run(&["3", "1"], &all, 1).forgotten_by_the_broker(),
        None,
        "the order is another"
    );
}
