//! Tests that only `make soak` runs: chaos on three nodes, and tests of the soak and benchmark tools.

mod bench;
mod local_cluster;
mod under_chaos;
