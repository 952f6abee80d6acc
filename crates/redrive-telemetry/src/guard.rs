//! Counts guard verdicts. They are derived from committed fates, so aborted verdicts are never
//! counted.

use prometheus::IntCounter;

use crate::metrics::Metrics;
use redrive_core::config::policy::OrderMode;
use redrive_core::record::class::Reason;
use redrive_core::worker::event::Dropped;
use redrive_core::worker::fate::Fate;
use redrive_topology::model::Pipeline;

/// The series of a pipeline with a guard.
#[derive(Debug)]
pub(super) struct GuardSeries {
    applied: IntCounter,
    /// Only the `contiguous` guard defers records. Under other guards, held records are parked.
    deferred: Option<IntCounter>,
    duplicate: IntCounter,
    stale: IntCounter,
    quarantined: IntCounter,
}

impl GuardSeries {
    /// Returns `None` if the pipeline has no guard.
    pub(super) fn new(metrics: &Metrics, pipeline: &Pipeline) -> Option<Self> {
        let families = metrics.families();
        let name = pipeline.name.as_str();
        let verdict = |verdict| families.verdicts.with_label_values(&[name, verdict]);
        let deferred = match pipeline.policy.order.mode {
            OrderMode::None | OrderMode::Key | OrderMode::Strict => return None,
            OrderMode::Latest(_) => None,
            OrderMode::Contiguous(_) => Some(verdict("deferred")),
        };
        // Initialise the series to 0, so that the first expired keys show as an increase.
        families.forgotten.with_label_values(&[name]);
        Some(Self {
            applied: verdict("applied"),
            deferred,
            duplicate: verdict("duplicate"),
            stale: verdict("stale"),
            quarantined: verdict("quarantined"),
        })
    }

    /// Counts `fate` if it is a guard verdict.
    pub(super) fn count(&self, fate: &Fate, count: u64) {
        let series = match fate {
            Fate::Emit => Some(&self.applied),
            Fate::Hold => self.deferred.as_ref(),
            Fate::Drop(Dropped::Duplicate) => Some(&self.duplicate),
            Fate::Drop(Dropped::Stale) => Some(&self.stale),
            Fate::DeadLetter(verdict) => matches!(
                verdict.reason,
                Reason::VersionBeforeFirst | Reason::VersionConflict | Reason::VersionGap
            )
            .then_some(&self.quarantined),
            Fate::Drop(Dropped::Withdrawn | Dropped::Overtaken)
            | Fate::Retry(_)
            | Fate::Hop
            | Fate::InProgress
            | Fate::Defer
            | Fate::Answered
            | Fate::Returned
            | Fate::Filtered => None,
        };
        if let Some(series) = series {
            series.inc_by(count);
        }
    }
}
