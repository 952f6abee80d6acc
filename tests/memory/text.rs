//! A short run of the fuzz targets for the topology, tokens and import parsers.

use crate::fuzz_text::{Parser, Totals};

#[test]
fn changed_samples_are_read_or_refused_readably() {
    for parser in [Parser::Topology, Parser::Tokens, Parser::Import] {
        let (samples, mut totals) = (parser.samples(), Totals::default());
        (0..500).for_each(|seed| parser.run(&samples, seed, &mut totals));
        assert!(
            totals.accepted > 0 && totals.refused > 0,
            "{parser:?}: {totals:?}"
        );
    }
}
