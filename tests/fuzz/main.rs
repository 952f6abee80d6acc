//! Changes schemas and values of Avro at random for as long as it is told, and stops at the first that the codec cannot stand.
//!
//! `make soak` runs it. A finding is printed as an entry for `corpus.json`, which `make test` runs.
#![allow(clippy::unwrap_used, clippy::indexing_slicing, reason = "a test may panic")]

#[path = "../memory/counted.rs"]
mod counted;
#[allow(dead_code, clippy::as_conversions, reason = "made for the simulation, which uses all of it")]
#[path = "../it/sim/random.rs"]
mod random;
mod target;

use std::time::{Duration, Instant, SystemTime};

use clap::Parser;

#[derive(Parser, Debug)]
struct Options {
    /// For how long.
    #[arg(long, default_value_t = 10)]
    minutes: u32,
    /// The first seed; by default one that was not tried before.
    #[arg(long)]
    from: Option<u64>,
}

#[expect(clippy::disallowed_methods, reason = "it runs for a time")]
fn main() {
    let (Options { minutes, from }, corpus) = (Options::parse(), target::corpus());
    let now = || SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).unwrap().as_secs() << 20;
    let (first, mut totals) = (from.unwrap_or_else(now), target::Totals::default());
    let mut seeds = first..;
    for minute in 1..=minutes {
        let begun = Instant::now();
        for seed in seeds.by_ref().take_while(|_| begun.elapsed() < Duration::from_secs(60)) {
            target::run(&corpus, seed, &mut totals);
        }
        println!("fuzz: minute {minute} of {minutes}, from seed {first}: {totals:?}");
    }
}
