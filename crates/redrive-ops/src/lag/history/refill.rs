//! Reads the latest history of each pipeline from the heartbeat topic.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use super::{Histories, pipeline_of};
use crate::ranges;
use redrive_core::time::Monotonic;
use redrive_kafka::client::config::Isolation;
use redrive_kafka::client::error::OpsError;
use redrive_kafka::reader::range_reader::RangeReader;
use redrive_kafka::reader::scan::Scan;
use redrive_topology::model::{Pipeline, Topology};

/// A new pipeline has no history, so the search for it would read all heartbeats.
const TIME_LIMIT: Duration = Duration::from_secs(60);

/// The first window holds a minute of heartbeats of a few workers. Each further one is larger.
const FIRST_WINDOW: u64 = 500;
const GROWTH: u64 = 4;

/// Reads backwards from the end of the topic, until every pipeline has a history or the topic or
/// the time ends.
pub(super) fn refill(
    histories: &Histories,
    topology: &Topology,
    scan: &Scan,
    now: Monotonic,
) -> Result<(), OpsError> {
    let Some(pipeline) = topology.pipelines.first() else {
        return Ok(());
    };
    let reader = RangeReader::open(&topology.kafka, pipeline, Isolation::Uncommitted)?;
    let Some(mut unread) = reader.bounds(&topology.bulletins.name)?.into_iter().next() else {
        return Ok(());
    };
    reader.set_scan(scan.limited_to(TIME_LIMIT));
    let mut missing: BTreeSet<_> = topology
        .pipelines
        .iter()
        .map(Pipeline::stored_name)
        .collect();
    let mut size = FIRST_WINDOW;
    while unread.from < unread.to && !missing.is_empty() {
        let window = ranges::split_tail(&mut unread, size);
        size = size.saturating_mul(GROWTH);
        // An earlier history has incomplete rates for its last steps.
        let mut latest = BTreeMap::new();
        let read = reader.read_all(&[window], |_, record| {
            if let Some(key) = record.key
                && pipeline_of(&key).is_some_and(|name| missing.contains(name))
            {
                latest.insert(key, record.value);
            }
        });
        for (key, value) in latest {
            if histories.ingest(&key, value.as_deref(), now) {
                missing.retain(|name| Some(*name) != pipeline_of(&key));
            }
        }
        match read {
            Err(OpsError::TimeLimit { .. }) => break,
            read => read?,
        }
    }
    Ok(())
}
