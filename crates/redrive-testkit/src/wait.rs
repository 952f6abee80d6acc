//! Polling with a timeout.

use std::thread;
use std::time::{Duration, Instant};

use crate::size::wait_timeout;

/// Polls `is` until it returns true. Panics with `what` after a timeout that depends on the test size.
#[allow(clippy::disallowed_methods, reason = "the bound of a test's wait")]
pub fn eventually(what: &str, mut is: impl FnMut() -> bool) {
    let started = Instant::now();
    let wait_timeout = wait_timeout();
    loop {
        let before = Instant::now();
        if is() {
            return;
        }
        assert!(
            started.elapsed() < wait_timeout,
            "not within {wait_timeout:?}: {what}"
        );
        // Checks that read a topic are expensive, and would take the CPU from what they wait for.
        let pause = before.elapsed() * 2;
        thread::sleep(pause.clamp(Duration::from_millis(50), Duration::from_millis(400)));
    }
}

/// Polls `count` until it reaches `target`. Only a standstill is a timeout, so the work may take any time.
pub fn until_count_reaches<T: PartialOrd>(what: &str, target: T, mut count: impl FnMut() -> T) {
    let mut highest = count();
    while highest < target {
        eventually(what, || {
            let current = count();
            let has_risen = current > highest;
            if has_risen {
                highest = current;
            }
            has_risen
        });
    }
}
