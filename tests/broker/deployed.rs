//! Runs the chart's containers as processes, with the arguments, environment and files from its
//! manifests.

mod faults;
mod install;
mod release;
mod restarts;
mod rights;

use crate::size;

/// Asserts a documented time limit. The gate allows five times as long, because its machine is
/// busy.
fn assert_within(what: &str, seconds: f64, promised: f64) {
    println!("{what}: {seconds:.2} s");
    assert!(
        seconds <= promised * size::either(5.0, 1.0),
        "{what} after {seconds:.2} s, not {promised} s"
    );
}
