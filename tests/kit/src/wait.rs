//! Polling with a timeout.

use std::thread;
use std::time::{Duration, Instant};

use crate::size::patience;

/// Polls `is` until it returns true. Panics with `what` after a timeout that depends on the test size.
#[allow(clippy::disallowed_methods, reason = "the bound of a test's wait")]
pub fn eventually(what: &str, mut is: impl FnMut() -> bool) {
    let (started, patience) = (Instant::now(), patience());
    while !is() {
        assert!(
            started.elapsed() < patience,
            "not within {patience:?}: {what}"
        );
        thread::sleep(Duration::from_millis(50));
    }
}
