//! A table of handler behaviors, run against a topology's defaults. `-- --nocapture` prints each
//! row. `REDRIVE_SIM_SEED` varies the failing keys and latencies.

mod capacity;
mod crash;
mod handler;
mod matrix;
mod measurement;
mod outage;
mod partial_failure;
mod protection;
mod queueing;
mod run;
mod scenario;

use self::scenario::{Calls, How, Scenario, Traffic, Who};

/// A statistical bound applies to the mean of this many runs. It is at least four standard errors from
/// the measured mean, so that any seeds meet it.
const SAMPLE_SIZE: u64 = 30;

const SHORT_TIERS: &str = r#"["1s", "2s"]"#;

/// All ways to fail, except for a hang.
const QUICK_FAILURES: [How; 7] = [
    How::NoConnection,
    How::Cut,
    How::Status(401),
    How::Status(429),
    How::RetryAfter,
    How::Status(500),
    How::Status(503),
];

/// Each combination with each kind of traffic, single and batched.
fn table(whos: &[Who], hows: &[How]) -> Vec<Scenario> {
    let mut rows = Vec::new();
    for (&who, &how) in whos
        .iter()
        .flat_map(|who| hows.iter().map(move |how| (who, how)))
    {
        for traffic in [
            Traffic::PerSecond(1),
            Traffic::PerSecond(100),
            Traffic::Backlog,
        ] {
            let single = Scenario::new(who, how, traffic);
            rows.push(single);
            // Routes cannot be combined with batches, and the contents of a batch cannot prevent a
            // connection.
            if who != Who::Route && (how != How::NoConnection || matches!(who, Who::Everyone(_))) {
                rows.push(Scenario {
                    calls: Calls::Batched,
                    ..single
                });
            }
        }
    }
    rows
}

/// A part of a large table. The gate's rows rotate through the values of each dimension, and a test
/// in a module named `full` runs the other combinations.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Part {
    Gate,
    Remaining,
}

impl Part {
    /// `is_in_gate` gets the index of a row.
    fn of<T>(self, rows: impl IntoIterator<Item = T>, is_in_gate: fn(usize) -> bool) -> Vec<T> {
        let rows = rows.into_iter().enumerate();
        rows.filter(|(index, _)| is_in_gate(*index) == (self == Self::Gate))
            .map(|(_, row)| row)
            .collect()
    }
}

/// Copies of a row with consecutive seeds, for Kafka as well as for the handler and the workers.
fn sample(row: Scenario) -> impl Iterator<Item = Scenario> {
    (0..SAMPLE_SIZE).map(move |index| Scenario {
        seed: row.seed + index,
        latency_seed: row.latency_seed + index,
        ..row
    })
}

fn mean(sample: impl Iterator<Item = f64>) -> f64 {
    sample.sum::<f64>() / SAMPLE_SIZE as f64
}

/// `judge` returns whether a row holds, and its figures. All rows run before the test fails.
fn check(
    rows: impl IntoIterator<Item = Scenario>,
    mut judge: impl FnMut(Scenario) -> (bool, String),
) {
    let seed = crate::number_from("REDRIVE_SIM_SEED").unwrap_or(0);
    let mut failed = 0;
    for row in rows {
        let (holds, figures) = judge(Scenario {
            seed: row.seed + seed,
            ..row
        });
        println!("{} {row:66} {figures}", if holds { "pass" } else { "FAIL" });
        failed += usize::from(!holds);
    }
    assert_eq!(
        failed,
        0,
        "rows that do not hold with REDRIVE_SIM_LATENCIES={}",
        super::latency_seed()
    );
}
