//! The chart's containers as processes, with the arguments, variables and files that its manifests spell.

mod faults;
mod install;
mod release;
mod restarts;
mod rights;

use crate::size;

/// A time that is promised holds as it is at full size; on a busy machine it has five times as long.
fn assert_within(what: &str, seconds: f64, promised: f64) {
    println!("{what}: {seconds:.2} s");
    assert!(
        seconds <= promised * size::either(5.0, 1.0),
        "{what} after {seconds:.2} s, not {promised} s"
    );
}
