//! Counts how far the long operations of this process have come, for a command's progress line.

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

/// In the order in which they have started.
static RUNNING: Mutex<Vec<Arc<Counter>>> = Mutex::new(Vec::new());

/// The progress of one operation. It is visible until it is dropped.
#[derive(Debug)]
pub struct Meter(Arc<Counter>);

/// The counts of a [`Meter`] at one time.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MeterReading {
    pub done: u64,
    pub total: u64,
    pub unit: String,
}

#[derive(Debug)]
struct Counter {
    done: AtomicU64,
    total: u64,
    unit: String,
}

impl Meter {
    /// `unit` completes "3 of 10". It is shown unmasked, so it must not contain record data.
    pub fn start(total: impl TryInto<u64>, unit: impl Into<String>) -> Self {
        let counter = Arc::new(Counter {
            done: AtomicU64::new(0),
            total: total.try_into().unwrap_or(u64::MAX),
            unit: unit.into(),
        });
        running().push(Arc::clone(&counter));
        Self(counter)
    }

    /// The oldest running meter. Later ones usually count a part of its work.
    pub fn outermost() -> Option<MeterReading> {
        running().first().map(|counter| MeterReading {
            done: counter.done.load(Ordering::Relaxed),
            total: counter.total,
            unit: counter.unit.clone(),
        })
    }

    pub fn set(&self, done: u64) {
        self.0.done.store(done, Ordering::Relaxed);
    }

    pub fn add(&self, count: usize) {
        let count = u64::try_from(count).unwrap_or_default();
        self.0.done.fetch_add(count, Ordering::Relaxed);
    }
}

impl Drop for Meter {
    fn drop(&mut self) {
        running().retain(|counter| !Arc::ptr_eq(counter, &self.0));
    }
}

fn running() -> MutexGuard<'static, Vec<Arc<Counter>>> {
    RUNNING.lock().unwrap_or_else(PoisonError::into_inner)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_oldest_running_meter_is_shown() {
        let shown = || Meter::outermost().map(|reading| (reading.done, reading.total));
        let outer = Meter::start(10_u64, "records");
        let inner = Meter::start(5_u64, "offsets");
        outer.add(2);
        outer.add(1);
        inner.set(4);
        assert_eq!(shown(), Some((3, 10)));
        drop(outer);
        assert_eq!(shown(), Some((4, 5)));
        drop(inner);
        assert_eq!(shown(), None);
    }
}
