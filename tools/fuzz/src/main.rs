//! Feeds randomly changed input to the Avro codec and to the parsers of text, and stops at the first finding.
//!
//! `make soak` runs it. A finding in Avro is printed as an entry for `corpus.json`, which `make test` runs. Any other is printed
//! with its seed, for `--from`.
#![allow(
    clippy::unwrap_used,
    clippy::indexing_slicing,
    reason = "a test may panic"
)]

mod batch_response;
mod target;
#[cfg(test)]
mod tests;
mod text;
mod unwrap;

use std::fmt::Debug;
use std::time::{Duration, Instant, SystemTime};

use clap::{Parser, ValueEnum};
use redrive_testkit::allocator::CountingAllocator;

#[global_allocator]
static ALLOCATOR: CountingAllocator = CountingAllocator;

#[derive(Parser, Debug)]
struct Options {
    /// Fuzz only this parser; by default Avro and then each parser.
    #[arg(long, value_enum)]
    only: Option<text::Parser>,
    /// For how long each target runs.
    #[arg(long, default_value_t = 10)]
    minutes: u32,
    /// The first seed; by default one that was not tried before.
    #[arg(long)]
    from: Option<u64>,
}

#[expect(clippy::disallowed_methods, reason = "it runs for a time")]
fn main() {
    let Options {
        only,
        minutes,
        from,
    } = Options::parse();
    let now = || {
        SystemTime::now()
            .duration_since(SystemTime::UNIX_EPOCH)
            .unwrap()
            .as_secs()
            << 20
    };
    let first = from.unwrap_or_else(now);
    if only.is_none() {
        let corpus = target::corpus();
        repeat("Avro", minutes, first, |seed, totals| {
            target::run(&corpus, seed, totals)
        });
    }
    for parser in only
        .as_ref()
        .map_or(text::Parser::value_variants(), std::slice::from_ref)
    {
        let samples = parser.samples();
        repeat(&format!("{parser:?}"), minutes, first, |seed, totals| {
            parser.run(&samples, seed, totals)
        });
    }
}

#[expect(clippy::disallowed_methods, reason = "it runs for a time")]
fn repeat<T: Debug + Default>(name: &str, minutes: u32, first: u64, run: impl Fn(u64, &mut T)) {
    let mut seeds = first..;
    let mut totals = T::default();
    for minute in 1..=minutes {
        let begun = Instant::now();
        for seed in seeds
            .by_ref()
            .take_while(|_| begun.elapsed() < Duration::from_secs(60))
        {
            run(seed, &mut totals);
        }
        println!("fuzz: {name}, minute {minute} of {minutes}, from seed {first}: {totals:?}");
    }
}
