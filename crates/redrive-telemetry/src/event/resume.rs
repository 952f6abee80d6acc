//! Events for a task that resumes after its topology or its group's offsets have changed.

use std::ops::Range;

use tracing::warn;

use redrive_core::record::position::{Offset, Partition, TopicName};

/// A task resumes at a position that an operator may not expect.
#[derive(Clone, Debug)]
pub enum ResumeWarning {
    /// The group has no source offset, but the state topic has this one.
    FromCheckpoint(Offset),
    /// The task last consumed another source, at least up to this offset.
    SourceChanged(TopicName, Offset),
    /// This tier has records, but the task has no position in it.
    TierReread(TopicName),
    /// A tool has set the group's offset in this topic back by at least these offsets.
    Rewound(TopicName, Range<Offset>),
    /// A tool has set the group's offset in this topic of redrive back.
    RewindIgnored(TopicName),
    /// This many deferred records can no longer be found.
    DeferredLost(u64),
}

impl ResumeWarning {
    pub fn tell(self, pipeline: &str, partition: Partition) {
        match self {
            Self::FromCheckpoint(offset) => warn!(
                pipeline,
                %partition,
                %offset,
                hint = "to start over, stop all workers and reset the group's offsets for the source \
                        topic instead of deleting them; with a guard, also recreate the state topic; \
                        see docs/operations/offsets.md#start-over",
                "the group has no committed offset; resuming from the position in the state topic, \
                 not from `start`"
            ),
            Self::SourceChanged(topic, offset) => warn!(
                pipeline,
                %partition,
                %topic,
                %offset,
                "`source` has changed; the old topic is no longer read, but its retries are delivered"
            ),
            Self::DeferredLost(count) => tracing::error!(
                pipeline,
                %partition,
                count,
                hint = "restore the records if possible, then run `redrive lag ack`",
                "deferred records are lost: the source was recreated, or the state topic \
                 no longer lists them"
            ),
            Self::Rewound(topic, offsets) => warn!(
                pipeline,
                %partition,
                %topic,
                from = %offsets.start,
                checkpoint = %offsets.end,
                "the group's offset was set back; all records from there on are handled again"
            ),
            Self::RewindIgnored(topic) => warn!(
                pipeline,
                %partition,
                %topic,
                hint = "to handle records again, reset only the offsets of the source",
                "the group's offset was set back behind finished records; resuming from the position \
                 in the state topic"
            ),
            Self::TierReread(topic) => warn!(
                pipeline,
                %partition,
                %topic,
                "neither the group nor the state topic has a position in this tier; all its records \
                 are delivered, even those that were handled before"
            ),
        }
    }
}

/// The brokers refuse to describe a pipeline's group.
pub fn sources_unchecked(pipeline: &str, detail: &str) {
    warn!(
        pipeline,
        detail,
        hint = "stop all processes before you change `source`",
        "cannot describe the group, so members with another source are not detected"
    );
}
