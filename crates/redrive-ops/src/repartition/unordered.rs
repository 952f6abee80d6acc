//! Follows the growth of a pipeline without per-key state, which needs only more partitions.

use super::{RepartitionError, RepartitionOutcome, RepartitionReport, RepartitionRequest};
use redrive_kafka::admin;
use redrive_kafka::client::config::Isolation;
use redrive_kafka::reader::range_reader::RangeReader;
use redrive_topology::model::{Pipeline, Topology};

pub(super) fn run(
    topology: &Topology,
    pipeline: &Pipeline,
    request: &RepartitionRequest,
) -> Result<(RepartitionOutcome, RepartitionReport), RepartitionError> {
    let reader = RangeReader::open(&topology.kafka, pipeline, Isolation::Committed)?;
    let count = reader.partitions(&pipeline.source)?;
    let count = u32::try_from(count.ok_or(RepartitionError::TopicsDiffer)?)?;
    let mut report = RepartitionReport {
        partitions: count,
        source_partitions: count,
        ..RepartitionReport::default()
    };
    let outcome = if let Some(named) = request.partitions.filter(|named| named.get() > count) {
        report.refusals.push(format!(
            "cannot repartition to {named} partitions\nhint: `--partitions` must be at most {count}"
        ));
        RepartitionOutcome::Refused
    } else if !request.dry_run {
        admin::add_partitions(topology)?;
        RepartitionOutcome::Done
    } else if admin::missing_partitions(topology)?.is_empty() {
        RepartitionOutcome::Done
    } else {
        RepartitionOutcome::WouldChange
    };
    Ok((outcome, report))
}
