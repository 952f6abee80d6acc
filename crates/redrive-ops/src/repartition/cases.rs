//! Moves the cases of dead letters to the tasks that have their keys.

use super::RepartitionError;
use super::tasks::Tasks;
use redrive_core::operator::case::CaseId;
use redrive_core::record::position::Partition;
use redrive_core::state::repartition::Homes;

pub(super) struct CaseMover;

impl CaseMover {
    pub(super) fn read(_tasks: &Tasks<'_>, _homes: &Homes) -> Result<Self, RepartitionError> {
        Ok(Self)
    }

    /// The task that has the record key of a dead letter.
    pub(super) fn home_of(&self, _case: &CaseId) -> Option<Partition> {
        None
    }

    /// The case stops a key that this task has.
    pub(super) fn follow(&mut self, _case: CaseId, _task: Partition) {}

    pub(super) fn write(self, _tasks: &Tasks<'_>) -> Result<(), RepartitionError> {
        Ok(())
    }
}
