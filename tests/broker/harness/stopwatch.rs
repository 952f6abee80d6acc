//! Measures elapsed time, for printed figures and for the bounds of the soak.

use std::time::Instant;

use crate::size;

/// Measures the time since its creation.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Stopwatch(Instant);

#[allow(
    clippy::disallowed_methods,
    reason = "figures of a test, never its synchronisation"
)]
impl Stopwatch {
    pub(crate) fn start() -> Self {
        Self(Instant::now())
    }

    pub(crate) fn seconds(self) -> f64 {
        self.0.elapsed().as_secs_f64()
    }
}

/// Prints a time, and asserts its documented limit at full size. Only the soak has an idle machine.
pub(crate) fn assert_within(what: &str, seconds: f64, promised: f64) {
    println!("{what}: {seconds:.2} s");
    assert!(
        seconds <= promised || !size::is_full(),
        "{what} after {seconds:.2} s, not {promised} s"
    );
}
