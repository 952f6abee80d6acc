//! Shared code of the tests, the demo, the benchmarks and the soak.

pub mod found;
pub mod kafka;
