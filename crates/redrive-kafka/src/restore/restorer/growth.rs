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
use crate::restore::restorer::RestoreLoop;
use redrive_core::config::policy::OrderKey;
use redrive_core::config::tenant::Tenant;
use redrive_core::record::position::{InitialPartitionCount, Partition};
use redrive_core::state::deferred::{SourceId, StoredDeferrals};
use redrive_core::state::repartition::{Placed, PlacementCheck};
use redrive_core::state::{Pause, StateEntry};

/// Requests to pause go to all tasks, so the first stands for all.
const FIRST_TASK: Partition = Partition(0);

#[derive(Debug, Default)]
pub(super) struct Pauses {
    pub(super) task: Option<Pause>,
    pub(super) tenants: BTreeSet<Tenant>,
}

impl RestoreLoop {
    /// `None` if the order of the pipeline does not depend on the partitions of its keys. With `sources`,
    /// the copier places them.
    pub(super) fn placement_check(
        &self,
        source: Option<&DescribedTopic>,
        initial: InitialPartitionCount,
        placed: Option<Placed>,
    ) -> Result<Option<PlacementCheck>, NotRead> {
        let policy = &self.pipeline.policy;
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
            let timeout = self.timeout.get();
            let marks = committed::marks(&self.session, &policy.source, partitions, timeout)?;
            let last = marks.last_key_value();
            started = last.map_or(started, |(task, _)| started.max(task.0.unsigned_abs() + 1));
        }
        Ok(Some(PlacementCheck::new(started, count, placed)))
    }

    /// The pauses that operators have asked for before a new task could receive requests.
    pub(super) fn inherited_pauses(&self, task: Partition) -> Result<Pauses, NotRead> {
        let timeout = self.timeout.get();
        let first = Committed::fetch(&self.session, &self.pipeline, FIRST_TASK, timeout)?;
        let mark = if task == FIRST_TASK { None } else { first.mark };
        let may_have_tenants = self.pipeline.policy.tenants.is_some();
        let Some(mark) = mark.filter(|mark| mark.paused || mark.has_entries && may_have_tenants)
        else {
            return Ok(Pauses::default());
        };
        let mut pauses = self
            .read_pauses()
            .map_err(|error| NotRead::Yet(error.to_string()))?;
        pauses.task = mark.paused.then(|| pauses.task.unwrap_or_default());
        Ok(pauses)
    }

    fn read_pauses(&self) -> Result<Pauses, OpsError> {
        let reader = RangeReader::open(&self.kafka, &self.pipeline, Isolation::Committed)?;
        let ranges = reader.committed_ranges(&self.pipeline.state.name, &[FIRST_TASK])?;
        let mut task = None;
        let mut deferrals = StoredDeferrals::default();
        reader.read(&ranges, |_, record| {
            let key = record.key.as_deref();
            let value = record.value.as_deref();
            match StateEntry::read(key, value) {
                Ok(StateEntry::Pause(pause)) => task = pause,
                Ok(StateEntry::PausedTenants) => deferrals.take(record.offset, key, value),
                Ok(_) | Err(_) => {}
            }
            ControlFlow::Continue(())
        })?;
        let source = SourceId::new(&self.pipeline.source, None);
        let tenants = deferrals.restore(source, None).paused;
        Ok(Pauses { task, tenants })
    }
}
