//! Finds the task that has a key now, for the records that a command sends without a case.

use std::collections::{BTreeMap, BTreeSet};

use crate::client::PipelineClient;
use crate::dlq::dead_letter::DeadLetter;
use crate::dlq::stored_origin::LastFailover;
use crate::error::DlqError;
use redrive_core::config::policy::{OrderKey, Policy};
use redrive_core::operator::case::placing_key;
use redrive_core::record::Record;
use redrive_core::record::position::Partition;
use redrive_core::state::StateEntry;
use redrive_core::state::repartition::{Homes, KeyId, KeySlice, Layout, StateSnapshot};

#[derive(Debug, Default)]
pub(super) enum KeyTasks {
    /// No key has moved, or nothing shows where to.
    #[default]
    Unknown,
    Placed(Homes),
    /// The partitioner is unknown, but a stopped key is where its stop is.
    Stopped(BTreeMap<KeyId, Partition>),
}

impl KeyTasks {
    /// Reads the state topic only if the source may have grown.
    pub(super) fn read(client: &PipelineClient) -> Result<Self, DlqError> {
        if !may_have_grown(client)? {
            return Ok(Self::Unknown);
        }
        let policy = &client.pipeline.policy;
        let ranges = client.logs.ranges(&client.pipeline.state.name)?;
        let mut state = StateSnapshot::of_keys(KeySlice::NONE);
        let mut stops = BTreeSet::new();
        client.logs.read_all(&ranges, |task, record| {
            let key = record.key.as_deref().unwrap_or_default();
            state.take(task, key, record.value.as_deref(), Vec::new);
            take_stop(&mut stops, task, &record);
        })?;
        let Some(placed) = state.placement_of(Partition(0)) else {
            return Ok(Self::Unknown);
        };
        Ok(match state.homes() {
            Some(homes) => Self::Placed(homes),
            None if policy.sources.is_some() => Self::Placed(Homes::new(Layout::new(
                placed.partitioner,
                placed.partitions,
            ))),
            None if policy.order.key == OrderKey::Record => {
                Self::Stopped(stops.into_iter().collect())
            }
            None => Self::Unknown,
        })
    }

    /// `None` if the record belongs where it was.
    pub(super) fn of(&self, letter: &DeadLetter, policy: &Policy) -> Option<Partition> {
        let key = || placing_key(policy, &letter.id.origin, letter.record.key.as_deref());
        match self {
            Self::Unknown => None,
            Self::Placed(homes) => homes.of(&key()?),
            Self::Stopped(stops) => stops.get(&KeyId::of(&key()?)).copied(),
        }
    }
}

/// A failover forgets the partition count with which the pipeline has started.
pub(super) fn may_have_grown(client: &PipelineClient) -> Result<bool, DlqError> {
    let source = &client.pipeline.source;
    let count = client.logs.partitions(source)?.unwrap_or(0);
    let offsets = client
        .logs
        .committed(source, (0..).take(count).map(Partition))?;
    let marks = offsets.values().filter_map(|(_, mark)| *mark);
    let initial = marks.map(|mark| mark.initial_partitions.0).min();
    Ok(initial != u32::try_from(count).ok() || LastFailover::of(client)?.is_some())
}

fn take_stop(stops: &mut BTreeSet<(KeyId, Partition)>, task: Partition, record: &Record) {
    let entry = StateEntry::read(record.key.as_deref(), record.value.as_deref());
    if let Ok(StateEntry::Stop { key, stop }) = entry {
        let at = (KeyId::of(key), task);
        match stop {
            Some(_) => stops.insert(at),
            None => stops.remove(&at),
        };
    }
}
