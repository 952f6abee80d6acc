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

use std::io::Write as _;

use redrive_sim::{failure_policy, plan, random};

mod batches;
mod checker;
mod cluster;
mod control_requests;
mod coverage;
mod downstream;
mod duplicate_instance;
mod engine;
mod exemption;
mod faults;
mod fetch;
mod finished_bugs;
mod handlers;
mod hashes;
mod held_records;
mod hot_key;
mod lineage;
mod membership;
mod model;
mod offset_expiry;
mod offset_set;
mod operators;
mod order;
mod out_of_order;
mod pinned;
mod planted_bugs;
mod positions;
mod producers;
mod props;
mod read_back;
mod regressions;
mod rejection;
mod replays;
mod reports;
mod retention;
mod run;
mod runtime_inputs;
mod scenarios;
mod script;
mod slot;
mod source;
mod stored_offsets;
mod suite;
mod swarm;
mod trace;
mod transactor;
mod versions;
mod world;

use self::coverage::Situation;
use self::planted_bugs::Bug;
use self::run::{FailureKind, run};
use self::suite::assert_reached;

/// The minimum number of faults that fire in every seed.
const MIN_FAULTS: u64 = 20;
/// The number of plain seeds in the gate and the full tier together. Three in five have a guard.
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
        let plan = plan::Plan::new(seed);
        println!(
            "{:?}\n{:?}\n{:?}\n{:?}",
            plan.features, plan.policy, plan.out_of_order, plan.swarm
        );
        match run(seed, None, Some(usize::MAX)) {
            Ok(passed) => println!("{}seed {seed} passed: {:?}", passed.trace, passed.counts),
            Err(failure) => panic!("{failure}"),
        }
        println!("{}", exemption::Uses::take());
        return;
    }
    #[expect(
        clippy::disallowed_methods,
        reason = "the summary reports the throughput"
    )]
    let started = std::time::Instant::now();
    let totals = suite::PLAIN.run();
    let took = started.elapsed().as_secs_f64();
    let run::Totals {
        seeds,
        steps,
        counts,
        fewest_faults,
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
    suite::assert_reached_or_pinned(
        "rare-situations",
        &totals,
        coverage::expected(),
        1..SEEDS + 1,
    );
    assert_enough_faults(&totals);
}

fn assert_enough_faults(totals: &run::Totals) {
    let fewest = totals.fewest_faults;
    assert!(fewest >= MIN_FAULTS, "a seed has only {fewest} faults");
}

#[test]
fn a_failure_policy_holds_under_every_seed() {
    let totals = suite::FAILURE_POLICY.run();
    let run::Totals { seeds, steps, .. } = totals;
    let run::Counts {
        lethal,
        accused,
        condemned,
        ..
    } = totals.counts;
    let _ = writeln!(
        std::io::stderr(),
        "simulation with a failure policy: {seeds} seeds, {steps} steps, {lethal} poison pills found; of the healthy records, faults \
         left {accused} behind as suspects, and {condemned} twice",
    );
    assert_reached(&[&totals], coverage::expected_with_failure_policy());
}

#[test]
fn cases_match_the_topics_under_any_operator_actions() {
    assert_reached(
        &[
            &suite::OPERATORS.run(),
            &suite::OPERATORS_AND_FAILURE_POLICY.run(),
        ],
        coverage::expected_with_operators(),
    );
}

#[test]
fn out_of_order_commits_hold_under_every_seed() {
    let totals = suite::OUT_OF_ORDER.run();
    let counts = totals
        .reached
        .iter()
        .filter_map(|(situation, seeds)| match situation {
            Situation::OutOfOrder(name) => Some(format!("{name}: {seeds}")),
            _ => None,
        });
    let _ = writeln!(
        std::io::stderr(),
        "simulation out of order: {} seeds; {}",
        totals.seeds,
        counts.collect::<Vec<_>>().join(", "),
    );
    let with_operators =
        redrive_sim::out_of_order::FIRST_SEED + redrive_sim::operators::FIRST_SEED - 1;
    suite::assert_reached_or_pinned(
        "rare-out-of-order",
        &totals,
        coverage::expected_out_of_order(),
        with_operators..with_operators + SEEDS,
    );
}

#[test]
fn batches_hold_under_every_seed_with_every_order_mode() {
    assert_reached(
        &[&suite::BATCHES.run()],
        batches::EXPECTED.map(Situation::Batch),
    );
}

#[test]
fn offsets_as_versions_hold_under_every_seed() {
    suite::OFFSETS_AS_VERSIONS.run();
}

#[test]
fn a_planted_bug_is_found_with_offsets_as_versions() {
    let first = versions::FIRST_OFFSET_SEED;
    let bugs = [(Bug::AttemptsForgotten, first..first + SEEDS_PER_BUG)];
    pinned::assert_revealed("offsets-as-versions", bugs, |bug, seed| {
        run(seed, Some(*bug), None).is_err()
    });
}

/// The swarm seeds generate the others.
#[test]
fn every_input_of_the_engine_is_generated_except_for_tenants_and_source_scans() {
    let expected = [runtime_inputs::INPUTS, &runtime_inputs::SITUATIONS].concat();
    assert_reached(
        &[&suite::RUNTIME_INPUTS.run()],
        expected.into_iter().map(Situation::Input),
    );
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
    assert_all_pass(regressions::SEEDS);
}

fn assert_all_pass(seeds: &[u64]) {
    let (_, failures) = run::run_all(seeds);
    let failed = Vec::from_iter(
        failures
            .iter()
            .map(|failure| (failure.seed, &failure.detail)),
    );
    if let Some(first) = failures.first() {
        panic!("{first}\nall failures: {failed:#?}");
    }
}

#[test]
fn the_same_seed_gives_the_same_trace() {
    let hash = |seed| {
        run(seed, None, None)
            .map(|passed| (passed.hash, passed.steps))
            .map_err(|failure| failure.detail)
    };
    let firsts = [1, out_of_order::FIRST_SEED, swarm::FIRST_SEED];
    for seed in firsts.into_iter().flat_map(|first| first..first + 4) {
        assert_eq!(hash(seed), hash(seed));
    }
    assert_ne!(hash(1), hash(2));
}

fn is_found_and_named(bug: &Bug, seed: u64) -> bool {
    let (_, expected) = Bug::ALL.iter().find(|(known, _)| known == bug).unwrap();
    run(seed, Some(*bug), None).is_err_and(|failure| match failure.kind {
        FailureKind::Broken(id) => expected.contains(&id),
        FailureKind::Stalled => expected.is_empty(),
        FailureKind::Delayed | FailureKind::Wrong(_) | FailureKind::Panicked => false,
    })
}

#[test]
fn every_planted_bug_is_found_and_named() {
    let bugs = Bug::ALL.map(|(bug, _)| (bug, bug.first_seed()..bug.first_seed() + SEEDS_PER_BUG));
    pinned::assert_revealed("planted-bugs", bugs, is_found_and_named);
}

/// The seeds that the gate leaves to `make test-full`.
mod full {
    use super::{assert_all_pass, assert_enough_faults, regressions, suite};

    #[test]
    fn long_regression_seeds_pass() {
        assert_all_pass(regressions::LONG_SEEDS);
    }

    #[test]
    fn the_remaining_plain_seeds_pass() {
        assert_enough_faults(&suite::PLAIN.run_remaining());
    }

    #[test]
    fn the_remaining_seeds_with_a_failure_policy_or_operators_pass() {
        suite::FAILURE_POLICY.run_remaining();
        suite::OPERATORS.run_remaining();
        suite::OPERATORS_AND_FAILURE_POLICY.run_remaining();
    }

    #[test]
    fn the_remaining_out_of_order_seeds_pass() {
        suite::OUT_OF_ORDER.run_remaining();
    }

    #[test]
    fn the_remaining_seeds_with_batches_runtime_inputs_or_offsets_as_versions_pass() {
        suite::BATCHES.run_remaining();
        suite::RUNTIME_INPUTS.run_remaining();
        suite::OFFSETS_AS_VERSIONS.run_remaining();
    }
}
