//! Named points at which a test can kill, stop, panic or park a worker.
//!
//! Fail points exist only with the feature `fail-points`, which the tests enable. Without it,
//! `fail_point!` expands to nothing and the environment variable is not read.
//!
//! `REDRIVE_FAIL_POINT` holds comma-separated rules of the form `POINT[:N]=ACTION`. The action runs
//! when the process reaches the point for the `N`-th time (default: 1). A rule that ends with
//! ` if FILE` counts a hit only while `FILE` exists.
//!
//! | action | effect |
//! |---|---|
//! | `kill` | SIGKILL: nothing is unwound, flushed or closed |
//! | `stop` | SIGSTOP: no thread runs until SIGCONT |
//! | `panic` | the thread panics |
//! | `park(FILE)` | creates `FILE`, and this thread waits until it is deleted |
//!
//! The crate `fail` (0.5.1, from 2022) is not used. Its names are strings in a global map, so a
//! misspelled point is silently ignored. It also cannot kill or stop a process, or signal that a
//! point was reached.

// The feature is tested here, not in the expansion, so that the macro also works in other crates.

/// Passes the [`FailPoint`] with this name.
#[cfg(feature = "fail-points")]
#[macro_export]
macro_rules! fail_point {
    ($point:ident) => {
        $crate::fail_point::pass($crate::fail_point::FailPoint::$point);
    };
}

/// Expands to nothing, because the feature `fail-points` is off.
#[cfg(not(feature = "fail-points"))]
#[macro_export]
macro_rules! fail_point {
    ($point:ident) => {};
}

#[cfg(feature = "fail-points")]
mod order;
#[cfg(feature = "fail-points")]
mod point;

#[cfg(feature = "fail-points")]
pub use order::{FailPointRuleError, VARIABLE};
#[cfg(feature = "fail-points")]
pub use order::{arm, pass};
#[cfg(feature = "fail-points")]
pub use point::FailPoint;
