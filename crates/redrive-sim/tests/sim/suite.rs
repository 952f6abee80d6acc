//! The seeds of each test, and which of them the gate runs.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::ops::Range;

use super::coverage::Situation;
use super::pinned;
use super::run::{Totals, run, run_all};
use super::{
    SEEDS, batches, failure_policy, hashes, number_from, operators, out_of_order, runtime_inputs,
    versions,
};

/// Kinds of seeds that are tested together. Its size is given in plain seeds, of which each kind
/// runs a fraction.
pub(crate) struct Suite {
    /// The file of its trace hashes.
    hashes: Option<&'static str>,
    /// The first seed of the first kind.
    first: u64,
    /// The distance between the first seeds of two kinds.
    step: u64,
    /// Each kind runs one seed for this many plain seeds.
    divisors: &'static [u64],
    /// The size in the gate, out of [`SEEDS`].
    in_gate: u64,
}

pub(crate) const PLAIN: Suite = Suite {
    hashes: Some("plain"),
    first: 1,
    step: 0,
    divisors: &[1],
    in_gate: 30,
};

pub(crate) const FAILURE_POLICY: Suite = Suite {
    hashes: Some("failure-policy"),
    first: failure_policy::FIRST_SEED,
    step: 0,
    divisors: &[3],
    in_gate: 150,
};

pub(crate) const OPERATORS: Suite = Suite {
    hashes: Some("operators"),
    first: operators::FIRST_SEED,
    step: 0,
    divisors: &[6],
    in_gate: 150,
};

pub(crate) const OPERATORS_AND_FAILURE_POLICY: Suite = Suite {
    hashes: Some("operators-failure-policy"),
    first: operators::FIRST_SEED + failure_policy::FIRST_SEED - 1,
    ..OPERATORS
};

/// With and without operators, with and without a failure policy.
pub(crate) const OUT_OF_ORDER: Suite = Suite {
    hashes: Some("out-of-order"),
    first: out_of_order::FIRST_SEED,
    step: operators::FIRST_SEED - 1,
    divisors: &[4, 6, 4, 6],
    in_gate: 150,
};

/// Every combination of commit order, operators and a failure policy.
pub(crate) const BATCHES: Suite = Suite {
    hashes: Some("batches"),
    first: batches::FIRST_SEED,
    step: out_of_order::FIRST_SEED - 1,
    divisors: &[75; 8],
    in_gate: 300,
};

/// The same, with and without batches.
pub(crate) const RUNTIME_INPUTS: Suite = Suite {
    hashes: Some("runtime-inputs"),
    first: runtime_inputs::FIRST_SEED,
    step: batches::FIRST_SEED - 1,
    divisors: &[120; 16],
    in_gate: 240,
};

/// The same, with and without runtime inputs.
pub(crate) const OFFSETS_AS_VERSIONS: Suite = Suite {
    hashes: None,
    first: versions::FIRST_OFFSET_SEED,
    step: runtime_inputs::FIRST_SEED - 1,
    divisors: &[200; 32],
    in_gate: 200,
};

/// The seeds that the environment selects from a kind, counted from 0.
pub(crate) fn selected(divisor: u64) -> Option<Range<u64>> {
    let from = number_from("REDRIVE_SIM_FROM");
    let seeds = number_from("REDRIVE_SIM_SEEDS");
    from.or(seeds)?;
    let start = from.unwrap_or(1) - 1;
    Some(start..start + seeds.unwrap_or(SEEDS) / divisor)
}

impl Suite {
    /// Runs the gate's seeds, or those that the environment selects.
    pub(crate) fn run(&self) -> Totals {
        self.run_each(|divisor| selected(divisor).unwrap_or(0..self.in_gate / divisor))
    }

    /// Runs the seeds that the gate leaves out.
    pub(crate) fn run_remaining(&self) -> Totals {
        self.run_each(|divisor| self.in_gate / divisor..SEEDS / divisor)
    }

    fn run_each(&self, seeds_of: impl Fn(u64) -> Range<u64>) -> Totals {
        let kinds = self.divisors.iter().zip(0..);
        let seeds = kinds.flat_map(|(divisor, kind)| {
            seeds_of(*divisor).map(move |number| self.first + kind * self.step + number)
        });
        let (totals, failures) = run_all(&seeds.collect::<Vec<_>>());
        if let Some(first) = failures.first() {
            panic!("{first}");
        }
        if let Some(name) = self.hashes {
            hashes::assert_unchanged(name, &totals.hashes);
        }
        totals
    }
}

/// Like [`assert_reached`]. A situation that the gate's seeds miss has a seed of its own, from `seeds`, in
/// `pinned/NAME.txt`.
pub(crate) fn assert_reached_or_pinned(
    name: &str,
    totals: &Totals,
    expected: impl IntoIterator<Item = Situation>,
    seeds: Range<u64>,
) {
    if selected(1).is_some() {
        return assert_reached(&[totals], expected);
    }
    let rare = expected
        .into_iter()
        .filter(|situation| !totals.reached.contains_key(situation))
        .map(|situation| (situation, seeds.clone()));
    // Each seed runs once for all situations.
    let reached = RefCell::new(BTreeMap::new());
    pinned::assert_revealed(name, rare, |situation, seed| {
        let mut reached = reached.borrow_mut();
        let of_seed = reached.entry(seed).or_insert_with(|| {
            let passed = run(seed, None, None).unwrap_or_else(|failure| panic!("{failure}"));
            passed.reached
        });
        of_seed.contains(situation)
    });
}

/// Checks that some seed reaches each situation, unless the environment selects only a few seeds.
pub(crate) fn assert_reached(runs: &[&Totals], expected: impl IntoIterator<Item = Situation>) {
    let is_missing = |situation: &Situation| {
        runs.iter()
            .all(|totals| !totals.reached.contains_key(situation))
    };
    let missing: Vec<_> = expected.into_iter().filter(is_missing).collect();
    let are_few = number_from("REDRIVE_SIM_SEEDS").is_some_and(|seeds| seeds < SEEDS);
    assert!(
        missing.is_empty() || are_few,
        "no seed reaches {missing:?}\nhint: if REDRIVE_SIM_SEEDS={SEEDS} passes, raise `in_gate` in suite.rs"
    );
}
