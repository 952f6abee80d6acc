//! The modules of `redrive-core` depend on each other in one direction.

use crate::engine_layers::assert_layers;

/// A module may use only those after it.
const LAYERS: [&str; 12] = [
    "lib", "worker", "operator", "state", "redact", "retry", "ingest", "config", "failure",
    "record", "time", "text",
];

#[test]
fn no_module_uses_one_above_it() {
    assert_layers("redrive-core", &LAYERS);
}
