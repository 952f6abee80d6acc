//! The size of the broker tests: small by default, full with `REDRIVE_TEST_SIZE=full`.

use std::time::Duration;

/// A full run has this many times the records of a small run.
const FACTOR: usize = 10;
/// A full run repeats each fault this many times.
const TIMES: usize = 3;

/// The size of this run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Size {
    Small,
    Full,
}

fn size() -> Size {
    #[expect(
        clippy::disallowed_methods,
        reason = "it is for the tests alone, as the simulation's seeds are"
    )]
    let size = std::env::var("REDRIVE_TEST_SIZE");
    match size.as_deref() {
        Ok("full") => Size::Full,
        Ok("small" | "") | Err(_) => Size::Small,
        Ok(other) => panic!("REDRIVE_TEST_SIZE is `{other}`, neither `small` nor `full`"),
    }
}

/// Scales the record count of a small run to this run.
pub fn records(small: usize) -> usize {
    match size() {
        Size::Small => small,
        Size::Full => small * FACTOR,
    }
}

/// How often a test repeats its fault.
pub fn repetitions() -> usize {
    match size() {
        Size::Small => 1,
        Size::Full => TIMES,
    }
}

/// The duration of a simulated outage.
pub fn outage() -> Duration {
    match size() {
        Size::Small => Duration::from_secs(8),
        Size::Full => Duration::from_secs(30),
    }
}

/// Whether this is a full run, which includes waits of several minutes.
pub fn is_full() -> bool {
    size() == Size::Full
}

/// Selects a value by the size of this run.
pub fn either<T>(small: T, full: T) -> T {
    if is_full() { full } else { small }
}

/// The longest wait of a test. It only ends a test that has failed, so it is far above what the
/// slowest machine needs.
pub fn wait_timeout() -> Duration {
    Duration::from_secs(either(100, 600))
}
