//! A short run of each fuzz target, with fixed seeds.

use crate::target;
use crate::text::{Parser, Totals};

#[test]
fn changed_samples_are_read_or_refused_readably() {
    for parser in [
        Parser::Topology,
        Parser::Tokens,
        Parser::Import,
        Parser::BatchResponse,
        Parser::Unwrap,
    ] {
        let samples = parser.samples();
        let mut totals = Totals::default();
        (0..500).for_each(|seed| parser.run(&samples, seed, &mut totals));
        assert!(
            totals.accepted > 0 && totals.refused > 0,
            "{parser:?}: {totals:?}"
        );
    }
}

#[test]
fn the_corpus_of_the_fuzzer_and_what_is_made_of_it_is_stood() {
    let corpus = target::corpus();
    let mut totals = target::Totals::default();
    (0..2_000).for_each(|seed| target::run(&corpus, seed, &mut totals));
    assert!(
        totals.schemas_refused > 100 && totals.values_read > 3_000 && totals.values_refused > 3_000,
        "{totals:?}"
    );
}
