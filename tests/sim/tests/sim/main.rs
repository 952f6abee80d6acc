//! Simulates a cluster of workers in virtual time: an in-memory Kafka, a simulated runtime around
//! the real engine, and faults that a seed determines. Every invariant is checked after every step.
//!
//! `REDRIVE_SIM_SEEDS` sets the number of seeds and `REDRIVE_SIM_FROM` the first seed.
//! `REDRIVE_SIM_SEED` runs one seed and prints its whole trace if it fails.

#![allow(
    clippy::unwrap_used,
    clippy::expect_used,
    clippy::indexing_slicing,
    clippy::as_conversions,
    clippy::wildcard_enum_match_arm,
    reason = "test model: a violated assumption must panic"
)]

use std::collections::BTreeMap;
use std::io::Write as _;

mod batches;
mod checker;
mod cluster;
mod control_requests;
mod coverage;
mod downstream;
mod duplicate_instance;
mod engine;
mod failure_policy;
mod faults;
mod fetch;
mod finished_bugs;
mod handlers;
mod hashes;
mod held_records;
mod hot_key;
mod lineage;
mod membership;
mod offset_expiry;
mod operators;
mod order;
mod out_of_order;
mod plan;
mod planted_bugs;
mod positions;
mod producers;
mod props;
mod random;
mod read_back;
mod regressions;
mod rejection;
mod retention;
mod run;
mod runtime_inputs;
mod slot;
mod source;
mod stored_offsets;
mod trace;
mod transactor;
mod versions;
mod world;

use self::planted_bugs::Bug;
use self::run::{FailureKind, run, run_many};

/// The minimum number of faults that fire in every seed.
const MIN_FAULTS: u64 = 20;
/// The number of plain seeds in a normal test run. Three in five have a guard. Another third as many
/// run with a failure policy, and as many again with operators. Half as many as all of these commit
/// out of order.
const SEEDS: u64 = 600;
/// The number of seeds within which a planted bug must be found.
const SEEDS_PER_BUG: u64 = 900;

#[expect(
    clippy::disallowed_methods,
    reason = "environment variables configure the test"
)]
fn number_from(name: &str) -> Option<u64> {
    std::env::var(name)
        .ok()
        .map(|text| text.parse().expect("a number"))
}

#[test]
fn every_invariant_holds_under_every_seed() {
    if let Some(seed) = number_from("REDRIVE_SIM_SEED") {
        match run(seed, None, Some(usize::MAX)) {
            Ok(passed) => println!("seed {seed} passed: {passed:?}"),
            Err(failure) => panic!("{failure}"),
        }
        return;
    }
    #[expect(
        clippy::disallowed_methods,
        reason = "the summary reports the throughput"
    )]
    let started = std::time::Instant::now();
    let seeds = number_from("REDRIVE_SIM_SEEDS").unwrap_or(SEEDS);
    let from = number_from("REDRIVE_SIM_FROM").unwrap_or(1);
    let (totals, failure) = run_many(from, seeds, None);
    let took = started.elapsed().as_secs_f64();
    let run::Totals {
        seeds,
        steps,
        counts,
        fewest_faults,
        reached,
        hashes,
        ..
    } = totals;
    // Writes to stderr directly, because the test runner captures the output of passing tests.
    let _ = writeln!(
        std::io::stderr(),
        "simulation: {seeds} seeds, {steps} steps, {} faults (at least {fewest_faults} each), {} transactions committed and {} aborted, {} records, \
         {} handler calls in {took:.1} s, {:.0} records/s",
        counts.faults,
        counts.commits,
        counts.aborts,
        counts.records,
        counts.handled,
        counts.records as f64 / took,
    );
    if failure.is_none() && seeds >= SEEDS {
        let mut missing = coverage::expected();
        missing.retain(|situation| !reached.contains_key(situation));
        assert!(missing.is_empty(), "no seed reaches {missing:?}");
    }
    assert!(
        failure.is_some() || fewest_faults >= MIN_FAULTS,
        "a seed has only {fewest_faults} faults"
    );
    if let Some(failure) = failure {
        panic!("{failure}");
    }
    hashes::assert_unchanged("plain", &hashes);
}

#[test]
fn a_failure_policy_holds_under_every_seed() {
    let seeds = number_from("REDRIVE_SIM_SEEDS").unwrap_or(SEEDS) / 3;
    let (totals, failure) = run_many(
        failure_policy::FIRST_SEED - 1 + number_from("REDRIVE_SIM_FROM").unwrap_or(1),
        seeds,
        None,
    );
    let run::Totals {
        seeds,
        steps,
        counts,
        reached,
        hashes,
        ..
    } = totals;
    let run::Counts {
        lethal,
        accused,
        condemned,
        ..
    } = counts;
    let _ = writeln!(
        std::io::stderr(),
        "simulation with a failure policy: {seeds} seeds, {steps} steps, {lethal} poison pills found; of the healthy records, faults \
         left {accused} behind as suspects, and {condemned} twice",
    );
    if let Some(failure) = failure {
        panic!("{failure}");
    }
    hashes::assert_unchanged("failure-policy", &hashes);
    let mut missing = coverage::expected_with_failure_policy();
    missing.retain(|situation| !reached.contains_key(situation));
    assert!(
        seeds < SEEDS / 3 || missing.is_empty(),
        "no seed reaches {missing:?}"
    );
}

#[test]
fn cases_match_the_topics_under_any_operator_actions() {
    let seeds = number_from("REDRIVE_SIM_SEEDS").unwrap_or(SEEDS) / 6;
    let from = operators::FIRST_SEED - 1 + number_from("REDRIVE_SIM_FROM").unwrap_or(1);
    let mut missing = coverage::expected_with_operators();
    for (name, first) in [
        ("operators", from),
        (
            "operators-failure-policy",
            from + failure_policy::FIRST_SEED - 1,
        ),
    ] {
        let (totals, failure) = run_many(first, seeds, None);
        if let Some(failure) = failure {
            panic!("{failure}");
        }
        hashes::assert_unchanged(name, &totals.hashes);
        missing.retain(|situation| !totals.reached.contains_key(situation));
    }
    assert!(
        seeds < SEEDS / 6 || missing.is_empty(),
        "no seed reaches {missing:?}"
    );
}

#[test]
fn out_of_order_commits_hold_under_every_seed() {
    let seeds = number_from("REDRIVE_SIM_SEEDS").unwrap_or(SEEDS);
    let from = out_of_order::FIRST_SEED - 1 + number_from("REDRIVE_SIM_FROM").unwrap_or(1);
    let (operators, policy) = (operators::FIRST_SEED - 1, failure_policy::FIRST_SEED - 1);
    let mut reached = BTreeMap::<_, u64>::new();
    let mut hashes = BTreeMap::new();
    for (first, count) in [
        (from, seeds / 4),
        (from + operators, seeds / 6),
        (from + policy, seeds / 4),
        (from + policy + operators, seeds / 6),
    ] {
        let (totals, failure) = run_many(first, count, None);
        if let Some(failure) = failure {
            panic!("{failure}");
        }
        hashes.extend(totals.hashes);
        for (situation, seeds) in totals.reached {
            *reached.entry(situation).or_default() += seeds;
        }
    }
    let counts = reached
        .iter()
        .filter_map(|(situation, seeds)| match situation {
            coverage::Situation::OutOfOrder(name) => Some(format!("{name}: {seeds}")),
            _ => None,
        });
    let _ = writeln!(
        std::io::stderr(),
        "simulation out of order: {} seeds; {}",
        hashes.len(),
        counts.collect::<Vec<_>>().join(", "),
    );
    hashes::assert_unchanged("out-of-order", &hashes);
    let mut missing = coverage::expected_out_of_order();
    missing.retain(|situation| !reached.contains_key(situation));
    assert!(
        seeds < SEEDS || missing.is_empty(),
        "no seed reaches {missing:?}"
    );
}

#[test]
fn batches_hold_under_every_seed_with_every_order_mode() {
    let seeds = number_from("REDRIVE_SIM_SEEDS").unwrap_or(SEEDS);
    let from = batches::FIRST_SEED - 1 + number_from("REDRIVE_SIM_FROM").unwrap_or(1);
    let (mut missing, mut hashes) = (Vec::from(batches::EXPECTED), BTreeMap::new());
    // Both commit orders, with and without operators, with and without a failure policy.
    for kind in 0..8 {
        let first = from + kind * (out_of_order::FIRST_SEED - 1);
        let (totals, failure) = run_many(first, seeds / 75, None);
        if let Some(failure) = failure {
            panic!("{failure}");
        }
        hashes.extend(totals.hashes);
        missing.retain(|name| {
            !totals
                .reached
                .contains_key(&coverage::Situation::Batch(name))
        });
    }
    hashes::assert_unchanged("batches", &hashes);
    assert!(
        seeds < SEEDS || missing.is_empty(),
        "no seed reaches {missing:?}"
    );
}

#[test]
fn offsets_as_versions_hold_under_every_seed() {
    let seeds = number_from("REDRIVE_SIM_SEEDS").unwrap_or(SEEDS);
    let from = versions::FIRST_OFFSET_SEED - 1 + number_from("REDRIVE_SIM_FROM").unwrap_or(1);
    // Every combination of runtime inputs, batches, commit order, operators and a failure policy.
    for kind in 0..32 {
        let first = from + kind * (runtime_inputs::FIRST_SEED - 1);
        if let (_, Some(failure)) = run_many(first, seeds / 200, None) {
            panic!("{failure}");
        }
    }
    let (_, failure) = run_many(from, 20, Some(Bug::AttemptsForgotten));
    assert!(failure.is_some(), "a planted bug goes unnoticed");
}

#[test]
fn every_input_of_the_engine_is_generated() {
    let seeds = number_from("REDRIVE_SIM_SEEDS").unwrap_or(SEEDS);
    let from = runtime_inputs::FIRST_SEED - 1 + number_from("REDRIVE_SIM_FROM").unwrap_or(1);
    let mut missing = [runtime_inputs::INPUTS, &runtime_inputs::SITUATIONS].concat();
    let mut hashes = BTreeMap::new();
    // Every combination of batches, commit order, operators and a failure policy.
    for kind in 0..16 {
        let first = from + kind * (batches::FIRST_SEED - 1);
        let (totals, failure) = run_many(first, seeds / 120, None);
        if let Some(failure) = failure {
            panic!("{failure}");
        }
        hashes.extend(totals.hashes);
        missing.retain(|name| {
            !totals
                .reached
                .contains_key(&coverage::Situation::Input(name))
        });
    }
    assert!(
        seeds < SEEDS || missing.is_empty(),
        "no seed reaches {missing:?}"
    );
    hashes::assert_unchanged("runtime-inputs", &hashes);
}

#[test]
fn enough_seeds_have_a_guard() {
    for (seeds, least) in [(SEEDS, 330), (34_000, 20_000)] {
        let guarded = (1..=seeds)
            .filter(|seed| plan::Plan::new(*seed).policy.order.is_guarded())
            .count();
        assert!(guarded >= least, "{guarded} of {seeds}");
    }
}

#[test]
fn regression_seeds_pass() {
    for seed in regressions::SEEDS {
        if let Err(failure) = run(*seed, None, None) {
            panic!("{failure}");
        }
    }
}

#[test]
fn the_same_seed_gives_the_same_trace() {
    let hash = |seed| {
        run(seed, None, None)
            .map(|passed| (passed.hash, passed.steps))
            .map_err(|failure| failure.detail)
    };
    for seed in (1..=6).chain(out_of_order::FIRST_SEED..out_of_order::FIRST_SEED + 4) {
        assert_eq!(hash(seed), hash(seed));
    }
    assert_ne!(hash(1), hash(2));
}

#[test]
fn every_planted_bug_is_found_and_named() {
    let mut missed = Vec::new();
    for (bug, expected) in Bug::ALL {
        let (totals, failure) = run_many(bug.first_seed(), SEEDS_PER_BUG, Some(bug));
        match failure {
            Some(failure) => {
                let first_lines = failure.detail.chars().take(160).collect::<String>();
                println!(
                    "{bug:?}: seed {} {:?} {first_lines}",
                    failure.seed, failure.kind
                );
                let is_named = match expected {
                    // Only a stall reveals this bug.
                    [] => failure.kind == FailureKind::Stalled,
                    some => some
                        .iter()
                        .any(|id| failure.kind == FailureKind::Broken(*id)),
                };
                if !is_named {
                    missed.push(format!(
                        "{bug:?} is {:?}, not {expected:?}: {failure}",
                        failure.kind
                    ));
                }
            }
            None => missed.push(format!("{bug:?} is not found in {} seeds", totals.seeds)),
        }
    }
    assert!(missed.is_empty(), "{}", missed.join("\n"));
}
