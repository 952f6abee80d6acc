//! The limits of a pipeline, and this worker's share of them.

use std::time::Duration;

use redrive_core::config::limits::{Limits, PartitionCounts, Rate, Share, Shares};
use redrive_core::config::policy::Policy;
use redrive_core::record::position::Partition;
use redrive_core::time::Monotonic;

use super::destination::Destinations;
use super::rate::{TokenBucket, Usage};
use super::tenants::Tenants;

/// The lower bound of a worker's share of `flood`. A few bad records in one partition are not a
/// flood.
const MIN_FLOOD: u32 = 5;

#[derive(Debug)]
pub(super) struct WorkerLimits {
    pub(super) configured: Limits,
    pub(super) partition_counts: PartitionCounts,
    bucket: TokenBucket,
    usage: Usage,
}

impl WorkerLimits {
    pub(super) fn new(limits: Limits) -> Self {
        Self {
            configured: limits,
            partition_counts: PartitionCounts::default(),
            bucket: TokenBucket::default(),
            usage: Usage::default(),
        }
    }

    /// Computes the share of a worker that has this many `running` tasks, and passes it on to the
    /// tenants and the breakers.
    pub(super) fn rescale(
        &mut self,
        running: usize,
        tenants: &mut Tenants,
        destinations: &mut Destinations,
        now: Monotonic,
    ) {
        let running = u32::try_from(running).unwrap_or(u32::MAX);
        let limits = &self.configured;
        let counts = &self.partition_counts;
        let total = |partitions: u32| partitions.max(running).max(1);
        let share =
            limits.site_share.as_f64() * f64::from(running) / f64::from(total(counts.group));
        let rate = limits
            .rate
            .map(|rate| f64::from(rate.count) / rate.per.as_secs_f64() * share);
        self.bucket.set_rate(rate, now);
        let partitions = f64::from(running) / f64::from(total(counts.pipeline));
        tenants.rescale(limits.site_share.as_f64(), partitions, now);
        let flood = limits.flood.map(|Rate { count, per }| {
            let share = u64::from(count) * u64::from(running) / u64::from(total(counts.pipeline));
            Rate {
                count: u32::try_from(share).unwrap_or(count).max(MIN_FLOOD),
                per,
            }
        });
        for destination in destinations.iter_mut() {
            destination.breaker.configure(limits.breaker, flood, now);
        }
    }

    /// A task's share of `max-open`, if the pipeline has jobs.
    pub(super) fn job_slots(&self, task: Partition, policy: &Policy) -> Option<usize> {
        Some(policy.jobs?.share(task, self.partition_counts.pipeline))
    }

    pub(super) const fn shares(&self) -> &Shares {
        &self.configured.shares
    }

    pub(super) const fn has_breaker(&self) -> bool {
        self.configured.breaker.is_some()
    }

    /// The longest interval between probes. `None` if the pipeline has no breaker.
    pub(super) fn probe_every(&self) -> Option<Duration> {
        self.configured.breaker.map(|breaker| breaker.probe_every)
    }

    pub(super) const fn bucket(&self) -> &TokenBucket {
        &self.bucket
    }

    pub(super) const fn usage(&self) -> &Usage {
        &self.usage
    }

    pub(super) fn record_call(&mut self, share: Share, now: Monotonic) {
        self.bucket.take(now);
        self.usage.add(share, now);
    }

    /// Returns the token of a call that was not made.
    pub(super) fn refund(&mut self) {
        self.bucket.refund();
    }
}
