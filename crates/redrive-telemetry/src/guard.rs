//! Counts guard verdicts. They are derived from committed fates, so aborted verdicts are never
//! counted.

use prometheus::IntCounter;

use crate::metrics::Metrics;
use redrive_core::class::Reason;
use redrive_core::event::{Dropped, Fate, FateKind};
use redrive_core::policy::Guard;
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
        let (families, name) = (metrics.families(), pipeline.name.as_str());
        let verdict = |verdict| families.verdicts.with_label_values(&[name, verdict]);
        let deferred = match pipeline.policy.order.guard {
            Guard::None => return None,
            Guard::Latest(_) => None,
            Guard::Contiguous(_) => Some(verdict("deferred")),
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
    pub(super) fn count(&self, fate: &Fate) {
        let series = match &fate.kind {
            FateKind::Emit => Some(&self.applied),
            FateKind::Hold => self.deferred.as_ref(),
            FateKind::Drop(Dropped::Duplicate) => Some(&self.duplicate),
            FateKind::Drop(Dropped::Stale) => Some(&self.stale),
            FateKind::DeadLetter(verdict) => {
                matches!(verdict.reason, Reason::VersionConflict | Reason::VersionGap)
                    .then_some(&self.quarantined)
            }
            FateKind::Drop(Dropped::Withdrawn)
            | FateKind::Retry(_)
            | FateKind::Hop
            | FateKind::Obeyed => None,
        };
        if let Some(series) = series {
            series.inc_by(fate.count);
        }
    }
}
