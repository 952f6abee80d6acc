//! What a starting task must know about the other tasks, once the source has gained partitions.

use std::collections::BTreeSet;
use std::num::NonZeroU32;
use std::ops::ControlFlow;

use crate::client::config::Isolation;
use crate::client::error::OpsError;
use crate::client::raw::DescribedTopic;
use crate::reader::range_reader::RangeReader;
use crate::restore::committed::{self, Committed};
use crate::restore::entries::NotRead;
use crate::restore::restorer::{FIRST_TASK, RestoreLoop};
use redrive_core::config::policy::OrderKey;
use redrive_core::config::tenant::Tenant;
use redrive_core::record::position::{InitialPartitionCount, Offset, Partition};
use redrive_core::state::deferred::{SourceId, StoredDeferrals};
use redrive_core::state::repartition::{Placed, PlacementCheck};
use redrive_core::state::{Pause, StateEntry};

#[derive(Debug, Default)]
pub(super) struct Pauses {
    pub(super) task: Option<Pause>,
    pub(super) tenants: BTreeSet<Tenant>,
}

/// `None` if the order of the pipeline does not depend on the partitions of its keys. With `sources`,
/// the copier places them.
pub(super) fn placement_check(
    restorer: &RestoreLoop,
    source: Option<&DescribedTopic>,
    initial: InitialPartitionCount,
    placed: Option<Placed>,
) -> Result<Option<PlacementCheck>, NotRead> {
    let policy = &restorer.pipeline.policy;
    let has_keys = policy.order.keeps_state() && policy.order.key != OrderKey::Partition;
    if !has_keys || policy.sources.is_some() {
        return Ok(None);
    }
    let Some(&DescribedTopic::There { partitions, .. }) = source else {
        return Ok(None);
    };
    let Some(count) = u32::try_from(partitions).ok().and_then(NonZeroU32::new) else {
        return Ok(None);
    };
    let mut started = initial.0;
    if started < count.get() {
        // The source may have grown while the pipeline had no guard.
        let timeout = restorer.timeout.get();
        let marks = committed::marks(&restorer.session, &policy.source, partitions, timeout)?;
        let last = marks.last_key_value();
        started = last.map_or(started, |(task, _)| started.max(task.0.unsigned_abs() + 1));
    }
    Ok(Some(PlacementCheck::new(started, count, placed)))
}

/// The count in the state of the first task, if the group has lost its commit mark. Without it, a new
/// task of an ordered pipeline would count as an initial one, and start without its keys.
pub(super) fn initial_partitions_in_state(
    restorer: &RestoreLoop,
    task: Partition,
) -> Result<Option<InitialPartitionCount>, NotRead> {
    let pipeline = &restorer.pipeline;
    if task == FIRST_TASK || !pipeline.policy.order.keeps_state() {
        return Ok(None);
    }
    let topic = &pipeline.state.name;
    let first = Committed::fetch(
        &restorer.session,
        pipeline,
        FIRST_TASK,
        restorer.timeout.get(),
    )?;
    if first.mark.is_some() || restorer.log(topic, FIRST_TASK)?.is_empty() {
        return Ok(None);
    }
    let mut initial = None;
    read_first_task(restorer, |_, key, value| {
        if let Ok(StateEntry::Position {
            position: Some(position),
            ..
        }) = StateEntry::read(key, value)
        {
            initial = Some(position.founding);
        }
    })
    .map_err(|error| NotRead::Yet(error.to_string()))?;
    Ok(initial)
}

/// The pauses that operators have asked for before a new task could receive requests.
pub(super) fn inherited_pauses(restorer: &RestoreLoop, task: Partition) -> Result<Pauses, NotRead> {
    let timeout = restorer.timeout.get();
    let first = Committed::fetch(&restorer.session, &restorer.pipeline, FIRST_TASK, timeout)?;
    let mark = if task == FIRST_TASK { None } else { first.mark };
    let may_have_tenants = restorer.pipeline.policy.tenants.is_some();
    let Some(mark) = mark.filter(|mark| mark.paused || mark.has_entries && may_have_tenants) else {
        return Ok(Pauses::default());
    };
    let mut pauses = read_pauses(restorer).map_err(|error| NotRead::Yet(error.to_string()))?;
    pauses.task = mark.paused.then(|| pauses.task.unwrap_or_default());
    Ok(pauses)
}

fn read_pauses(restorer: &RestoreLoop) -> Result<Pauses, OpsError> {
    let mut task = None;
    let mut deferrals = StoredDeferrals::default();
    read_first_task(restorer, |offset, key, value| {
        match StateEntry::read(key, value) {
            Ok(StateEntry::Pause(pause)) => task = pause,
            Ok(StateEntry::PausedTenants) => deferrals.take(offset, key, value),
            Ok(_) | Err(_) => {}
        }
    })?;
    let source = SourceId::new(&restorer.pipeline.source, None);
    let tenants = deferrals.restore(source, None).paused;
    Ok(Pauses { task, tenants })
}

/// Passes the offset, key and value of each state entry to `each`.
fn read_first_task(
    restorer: &RestoreLoop,
    mut each: impl FnMut(Offset, Option<&[u8]>, Option<&[u8]>),
) -> Result<(), OpsError> {
    let reader = RangeReader::open(&restorer.kafka, &restorer.pipeline, Isolation::Committed)?;
    let ranges = reader.committed_ranges(&restorer.pipeline.state.name, &[FIRST_TASK])?;
    reader.read(&ranges, |_, record| {
        each(
            record.offset,
            record.key.as_deref(),
            record.value.as_deref(),
        );
        ControlFlow::Continue(())
    })?;
    Ok(())
}
