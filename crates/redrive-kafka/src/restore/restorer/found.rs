//! What the threads beside a worker's loop have found out for it.

use crate::client::error::ClientError;
use crate::consumer::reader::LaneId;
use crate::restore::restorer::Progress;
use redrive_core::event::{Event, Restored};
use redrive_core::expiry::ExpiryScanResult;
use redrive_core::position::{Epoch, Lane, Offset, Partition};
use redrive_core::record::Record;

/// What a lookup found.
#[derive(Debug)]
pub enum Found {
    /// A pass of a sweep has ended.
    Swept {
        /// The task.
        partition: Partition,
        /// The epoch of the question.
        epoch: Epoch,
        /// The old keys, or why they are not known.
        found: Result<ExpiryScanResult, String>,
    },
    /// Answer to [`super::Lookup::restore`].
    Task {
        /// The task.
        partition: Partition,
        /// The epoch of the question.
        epoch: Epoch,
        /// Where its lanes go on.
        found: Box<Restored>,
        /// What retention deleted before it was read.
        losses: Vec<Loss>,
        /// Lanes whose topics were made anew, with the offset at which the old one was left.
        remade: Vec<(LaneId, Offset)>,
    },
    /// Answer to [`super::Lookup::lost_position`]: the lane goes on at `loss.to`.
    Position {
        /// The epoch of the question.
        epoch: Epoch,
        /// What is missing; nothing where `from` and `to` are the same.
        loss: Loss,
    },
    /// Answer to [`super::Lookup::find_end`].
    End {
        /// The lane.
        id: LaneId,
        /// The epoch of the question.
        epoch: Epoch,
        /// Its end.
        end: Offset,
    },
    /// Answer to [`crate::restore::held_reader::Recaller::recall`].
    Entries {
        /// The task.
        partition: Partition,
        /// The epoch of the question.
        epoch: Epoch,
        /// Up to the first that is not there.
        entries: Vec<Record>,
    },
    /// Answer of the [`crate::restore::case_loader::Archivist`], for the core as it is.
    Read(Event),
    /// The source has grown, and topics of redrive's own have not followed: the task cannot begin. Told once, while the
    /// question stays open.
    TooFewPartitions {
        /// The task.
        partition: Partition,
        /// Which topics, with the partitions that they have.
        detail: String,
    },
    /// A task cannot go by its state. Told once, while the question stays open.
    Unusable {
        /// The task.
        partition: Partition,
        /// Why, and what to do.
        detail: String,
    },
    /// A lane stands behind the end of its log: the topic was made anew, or has lost its end. Going on at the start would
    /// repeat, going on at the end would lose; a person knows. Told once, while the question stays open.
    BehindEnd {
        /// The lane.
        id: LaneId,
        /// Where it stands.
        next: Offset,
        /// The end of the log.
        end: Offset,
    },
    /// The source as it is now. Told every few seconds, also to a worker without tasks.
    Source {
        /// How many partitions it has.
        partitions: usize,
    },
    /// The topic of a lane is not there any more.
    Vanished {
        /// The lane.
        lane: Lane,
    },
    /// It is there again.
    Back {
        /// The lane.
        lane: Lane,
    },
    /// The topic of a lane was made anew: every offset of it is of the one before.
    Remade {
        /// The lane.
        lane: Lane,
    },
    /// The state of a task is being read for long, so far to here. Told every few seconds.
    Restores(Progress),
    /// What a task must know to go on has been asked for long. Told once, while the question stays open.
    Waits {
        /// The task.
        partition: Partition,
        /// The client's words.
        detail: String,
    },
    /// Answer to [`super::Lookup::reach`]: a broker answers.
    Broker,
    /// Answer to [`super::Lookup::await_start_offsets`]: they are committed.
    StartOffsets,
    /// The lookup thread cannot go on.
    Failed(ClientError),
}

/// Offsets that were deleted before they were read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Loss {
    /// The lane.
    pub id: LaneId,
    /// The first that is missing.
    pub from: Offset,
    /// Where it goes on.
    pub to: Offset,
}
