//! The records of a task that own their key and wait for a call.

use redrive_core::config::limits::Share;
use redrive_core::record::envelope::DeliveryId;
use redrive_core::record::position::{Lane, Partition};

use crate::call::DestinationId;
use crate::task::Task;

/// A position in the call queues of a worker.
#[derive(Clone, Copy, Debug)]
pub(super) struct QueuePosition {
    pub(super) partition: Partition,
    pub(super) destination: DestinationId,
    pub(super) share: Share,
    pub(super) index: usize,
}

#[derive(Clone, Copy, Debug)]
pub(super) enum End {
    Front,
    Back,
}

impl QueuePosition {
    pub(super) const fn front(
        destination: DestinationId,
        partition: Partition,
        share: Share,
    ) -> Self {
        Self {
            partition,
            destination,
            share,
            index: 0,
        }
    }
}

/// Does nothing if the task no longer calls the handler.
pub(super) fn push(
    task: &mut Task,
    id: DeliveryId,
    destination: DestinationId,
    end: End,
) -> Option<()> {
    if !task.is_running() {
        return None;
    }
    task.lane_mut(id.lane)?.queued_calls += 1;
    let share = share_of(task.acts_as(id));
    let queue = task.dispatch.queued.of_mut(destination, share)?;
    match end {
        End::Front => queue.push_front(id),
        End::Back => queue.push_back(id),
    }
    Some(())
}

pub(super) fn remove(task: &mut Task, at: QueuePosition) -> Option<DeliveryId> {
    let id = task
        .dispatch
        .queued
        .remove(at.destination, at.share, at.index)?;
    task.lane_mut(id.lane)?.queued_calls -= 1;
    Some(id)
}

pub(super) const fn share_of(lane: Lane) -> Share {
    match lane {
        Lane::Source | Lane::Held | Lane::Control => Share::New,
        Lane::Tier(_) => Share::Retry,
        Lane::Replay => Share::Replay,
    }
}
