//! Lets another thread follow and cancel a long read, and limits its duration.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use crate::client::error::OpsError;
use crate::client::stopwatch::MonotonicTimer;
use redrive_core::record::position::TopicName;

/// Controls the reads of one operation. Clones share the progress and the cancellation. The default
/// has no time limit.
#[derive(Clone, Debug, Default)]
pub struct Scan {
    is_cancelled: Arc<AtomicBool>,
    progress: Arc<Mutex<ScanProgress>>,
    limit: Option<(MonotonicTimer, Duration)>,
}

/// How far the latest read has come, in offsets.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ScanProgress {
    pub topic: String,
    pub read: u64,
    pub total: u64,
}

impl Scan {
    /// The same scan, with a time limit that starts now.
    #[must_use]
    pub fn limited_to(&self, limit: Duration) -> Self {
        Self {
            limit: Some((MonotonicTimer::start(), limit)),
            ..self.clone()
        }
    }

    /// The same scan, with the first half of its time.
    #[must_use]
    pub fn first_half(&self) -> Self {
        Self {
            limit: self.limit.map(|(start, limit)| (start, limit / 2)),
            ..self.clone()
        }
    }

    pub fn cancel(&self) {
        self.is_cancelled.store(true, Ordering::Relaxed);
    }

    pub fn progress(&self) -> ScanProgress {
        self.lock().clone()
    }

    /// Resets the progress, and returns the number of offsets that the latest read has covered in
    /// `topic`.
    pub fn take_read(&self, topic: &TopicName) -> u64 {
        let progress = std::mem::take(&mut *self.lock());
        if progress.topic == topic.as_str() {
            progress.read
        } else {
            0
        }
    }

    pub(crate) fn begin(&self, topic: &TopicName, total: u64) {
        *self.lock() = ScanProgress {
            topic: topic.to_string(),
            read: 0,
            total,
        };
    }

    /// Records the progress. Fails if offsets remain and the read must stop.
    pub(crate) fn advance(&self, read: u64) -> Result<(), OpsError> {
        let mut progress = self.lock();
        progress.read = read;
        match self.limit {
            _ if read >= progress.total => Ok(()),
            _ if self.is_cancelled.load(Ordering::Relaxed) => Err(OpsError::Cancelled),
            Some((start, limit)) if start.remaining_of(limit).is_none() => {
                let topic = TopicName::new(&progress.topic);
                Err(OpsError::TimeLimit { topic })
            }
            Some(_) | None => Ok(()),
        }
    }

    fn lock(&self) -> MutexGuard<'_, ScanProgress> {
        self.progress.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
