//! Seeds with the remaining inputs of a real worker: filtered records, the last reads of a shutdown,
//! task restarts, missing topics, reloaded limits and expiry scans.

use std::ops::Range;
use std::time::Duration;

use redrive_core::record::position::{Lane, Offset, Partition};
use redrive_core::state::expiry::{self, ExpiryScan};
use redrive_core::state::source_scan::SourceScan;
use redrive_core::worker::read::ExpiredKeys;
use redrive_engine::Input;

use super::cluster::log::Isolation;
use super::cluster::{Topic, TopicPartition};
use super::coverage::Situation;
use super::planted_bugs::Bug;
use super::world::{WorkerStep, World};

pub(crate) use redrive_sim::runtime_inputs::{FIRST_SEED, Notice};

macro_rules! input_names {
    ($($variant:ident)*; $($swarm:ident)*) => {
        pub(crate) const INPUTS: &[&str] = &[$(stringify!($variant)),*];

        /// Only swarm seeds have these.
        pub(crate) const SWARM_INPUTS: &[&str] = &[$(stringify!($swarm)),*];

        pub(crate) const fn name_of(input: &Input) -> &'static str {
            match input {
                $(Input::$variant { .. } => stringify!($variant),)*
                $(Input::$swarm { .. } => stringify!($swarm),)*
                // No seed filters a held record. The engine's `engine::tests::filter` does.
                Input::ExecutionExcluded(_) => "ExecutionExcluded",
                Input::VerificationExcluded(_) => "VerificationExcluded",
                // No seed deletes uncopied records. The engine's `engine::tests::loss` has them.
                Input::LostUncopied { .. } => "LostUncopied",
            }
        }
    };
}

input_names! {
    Assigned Restored Revoked Lost Fetched Passed Deleted TopicDeleted TopicAvailable TopicRecreated
    EndOffset HeldLoaded CasesLoaded RecordRead Stored ExpiryScanned Handled BatchEnded Verified Limits
    PartitionCounts Isolation Transacted ReadBack Tick Shutdown;
    SourceScanned DeferredLoaded TenantLimits JobAnswered SourcePartitions RetriesScanned
}

pub(crate) const SITUATIONS: [&str; 4] = ["filtered", "restart", "last records", "last position"];

impl World {
    pub(crate) fn notify(&mut self, slot: usize, notice: Notice) {
        let Some(machine) = &self.slots[slot].machine else {
            return;
        };
        let input = match notice {
            Notice::TopicMissing(lane, lasts) => {
                self.deliver(slot, lasts, Input::TopicAvailable { lane });
                Input::TopicDeleted { lane }
            }
            Notice::TopicRecreated => Input::TopicRecreated,
            Notice::Reload => {
                let mut limits = machine.process_policy.limits.clone();
                if let Some(rate) = &mut limits.rate {
                    rate.per *= self.random.between(1, 2) as u32;
                }
                Input::Limits(Box::new(limits))
            }
        };
        self.deliver(slot, Duration::ZERO, input);
    }

    /// Restarts a task once no revocation is in progress.
    pub(crate) fn restart_task(&mut self, slot: usize, partition: Partition) {
        let worker = &mut self.slots[slot];
        if !worker.revoking.is_empty() {
            return self.worker_after(
                slot,
                Duration::from_millis(100),
                WorkerStep::Restart(partition),
            );
        }
        if worker.assigned.contains(&partition.0) && worker.epochs.remove(&partition.0).is_some() {
            worker.readers.retain(|(of, _), _| *of != partition.0);
            self.reached.insert(Situation::Input("restart"));
            self.deliver(slot, Duration::ZERO, Input::Lost(vec![partition]));
            self.deliver(slot, Duration::ZERO, Input::Assigned(vec![partition]));
        }
    }

    /// Reads each lane with a pending fetch once more, and starts the shutdown.
    pub(crate) fn shut_down(&mut self, slot: usize) {
        let mut reads = Vec::new();
        for (&(partition, lane), reader) in &mut self.slots[slot].readers {
            let place = TopicPartition::lane(lane, partition);
            let log = self.cluster.log(place);
            let partition = Partition(partition);
            let epoch = reader.epoch;
            let can_read = self.plan.features.runtime_inputs
                && (log.start()..log.last_stable()).contains(&reader.position);
            let Some(most) = reader.asked.take_if(|_| can_read) else {
                continue;
            };
            let records = self
                .cluster
                .read(place, reader.position, most, Isolation::Committed);
            let (name, read) = if records.is_empty() {
                (
                    "last position",
                    Input::Passed {
                        partition,
                        epoch,
                        lane,
                        next: Offset(log.last_stable()),
                    },
                )
            } else {
                (
                    "last records",
                    Input::Fetched {
                        partition,
                        epoch,
                        lane,
                        filtered: self.plan.filtered(lane, &records),
                        records,
                    },
                )
            };
            self.reached.insert(Situation::Input(name));
            reads.push(read);
        }
        self.feed(slot, Input::Shutdown(reads));
    }

    pub(crate) fn scan_expiry(&mut self, slot: usize, scan: &ExpiryScan) {
        let place = TopicPartition {
            topic: Topic::State,
            partition: scan.partition.0,
        };
        let arrivals = scan.lanes.iter().filter_map(|(lane, from)| {
            let log = TopicPartition::lane(*lane, place.partition);
            let first = self.cluster.read(log, from.0, 1, Isolation::Committed);
            Some(expiry::arrival(&self.plan.policy, *lane, first.first()?))
        });
        let mut backlog: Vec<_> = arrivals.collect();
        if let Some(sources) = &self.sources
            && expiry::counts_uncopied(&self.plan.policy)
        {
            backlog.extend(sources.first_uncopied());
        }
        let mut filter = scan.filter(&backlog, usize::MAX);
        // The runtime waits for open transactions, so it sees every record that is committed by now.
        let log = self.cluster.log(place);
        let committed = log
            .data(scan.from.0, log.end())
            .filter(|(_, stored)| self.cluster.counts(stored.by));
        for record in committed.map(|(_, stored)| &stored.record) {
            filter.take(
                record.offset,
                record.key.as_deref(),
                record.value.as_deref(),
            );
        }
        let wait = self.delay(1, 3_000);
        self.deliver(
            slot,
            wait,
            Input::ExpiryScanned(ExpiredKeys {
                partition: scan.partition,
                epoch: scan.epoch,
                found: filter.end(),
            }),
        );
    }

    pub(crate) fn scan_source(&mut self, slot: usize, mut scan: Box<SourceScan>) {
        let place = TopicPartition::lane(Lane::Source, scan.partition.0);
        let start = self.cluster.log(place).start();
        let Range { start: from, end } = scan.offsets.clone();
        scan.is_truncated = from.0 < start;
        let mut records =
            self.cluster
                .read(place, from.0.max(start), usize::MAX, Isolation::Committed);
        records.retain(|record| record.offset < end);
        if self.bug == Some(Bug::LaterRecordsNotScanned) {
            records.reverse();
        }
        for record in &records {
            scan.take(&self.plan.policy, record);
        }
        let wait = self.delay(1, 1_000);
        self.deliver(slot, wait, Input::SourceScanned(scan));
    }

    fn deliver(&mut self, slot: usize, wait: Duration, input: Input) {
        self.worker_after(slot, wait, WorkerStep::Deliver(Box::new(input)));
    }
}
