//! Continues a pipeline after its source has gained partitions. A worker and `topics grow` both run this.
//!
//! With one `source`, the keys move in [rounds](redrive_core::state::repartition::Planner). With `sources`,
//! [`run`] adds tasks, and [`source_topics`] continues a source topic that has grown.

use std::num::{NonZeroU32, TryFromIntError};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use serde::Serialize;

use crate::client::Clocks;
use redrive_core::state::repartition::{Move, Partitioner};
use redrive_kafka::client::error::{AdminError, OpsError};
use redrive_kafka::operator::control_client::Actor;
use redrive_topology::model::{Pipeline, Topology};

mod cases;
mod input_topic;
mod lists;
mod logs;
mod progress;
mod rounds;
pub mod source_topics;
mod survey;
mod tasks;
mod tenants;
mod unordered;

pub use lists::without_keys;

/// Ends the text of a wait for tasks. Every other wait follows a survey that has succeeded.
pub const TO_CLOSE: &str = " to close";

/// How often a wait is checked. Each check reads the unfinished records.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// What the operator asks for.
#[derive(Clone)]
pub struct RepartitionRequest {
    /// The partitioner of the source topic's producers. The default is inferred from the records.
    pub partitioner: Option<Partitioner>,
    /// The run is refused unless the source has at least this many partitions.
    pub partitions: Option<NonZeroU32>,
    /// If the partitioner does not fit the records, take one that does, or else [`Partitioner::Custom`].
    pub accept_misplaced: bool,
    /// The producers have switched once no record has arrived by the old count for this long.
    pub settle: Duration,
    /// Write nothing, and do not wait.
    pub dry_run: bool,
    /// Appears in the audit records of the requests to the workers.
    pub actor: Actor,
    pub clocks: Clocks,
    pub until: Until,
    pub cancel: CancelFlag,
}

/// When a run is done.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Until {
    /// The tasks read without limits. Keys with retries may still be in their old tasks.
    Placed,
    /// Every key is in its final task.
    Finished,
}

/// Ends a run from another thread.
#[derive(Clone, Debug, Default)]
pub struct CancelFlag(Arc<AtomicBool>);

impl CancelFlag {
    pub fn cancel(&self) {
        self.0.store(true, Ordering::Relaxed);
    }

    pub fn is_cancelled(&self) -> bool {
        self.0.load(Ordering::Relaxed)
    }
}

/// The keys that move, or the reasons why none may.
#[derive(Debug, Default, Serialize)]
pub struct RepartitionReport {
    /// The target partition count.
    pub partitions: u32,
    pub source_partitions: u32,
    /// All keys that have state.
    pub keys: usize,
    /// The keys whose state is rewritten. A key counts in each round that moves it.
    pub moved: usize,
    /// The held records that move.
    pub held: usize,
    /// The keys whose state is merged from several tasks.
    pub merged: usize,
    /// The keys that are copied to all tasks because they have no record key.
    pub copied: usize,
    /// The keys whose new records wait until their work in another task has ended.
    pub waiting_keys: usize,
    /// The name of the partitioner that was used.
    pub partitioner: Option<&'static str>,
    pub refusals: Vec<String>,
    /// What a run would wait for now. Only a dry run ends with any.
    pub waits: Vec<String>,
}

/// How a run ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[must_use]
pub enum RepartitionOutcome {
    /// Some keys have not moved. The report has the reasons.
    Refused,
    /// A dry run found changes to make.
    WouldChange,
    /// The run has ended early. The next one continues.
    Cancelled,
    /// redrive's own topics and the state match the source.
    Done,
}

/// Why repartitioning failed.
#[derive(Debug, thiserror::Error)]
pub enum RepartitionError {
    /// The topic plan is refused, or the source is missing. Nothing was written.
    #[error("topics do not match the topology\nhint: `redrive topics plan` shows which")]
    TopicsDiffer,
    /// The source has more partitions than Kafka can number.
    #[error(transparent)]
    PartitionCount(#[from] TryFromIntError),
    /// Kafka could not be read or written.
    #[error(transparent)]
    Kafka(#[from] OpsError),
    /// The tasks may be closed. The same request continues the run.
    #[error("repartitioning did not finish; run the same command again")]
    Unfinished(#[source] Box<Self>),
}

impl RepartitionError {
    /// The Kafka error that caused the failure, if any.
    pub fn kafka_error(&self) -> Option<&OpsError> {
        match self {
            Self::Kafka(error) => Some(error),
            Self::Unfinished(cause) => cause.kafka_error(),
            Self::TopicsDiffer | Self::PartitionCount(_) => None,
        }
    }
}

impl From<AdminError> for RepartitionError {
    fn from(error: AdminError) -> Self {
        Self::Kafka(error.into())
    }
}

impl RepartitionReport {
    fn count(&mut self, of_key: &Move<'_>) {
        self.keys += 1;
        self.moved += usize::from(!of_key.puts.is_empty());
        self.held += of_key.held;
        self.merged += usize::from(of_key.is_merged);
        self.copied += usize::from(of_key.is_copied);
    }

    fn add_moves(&mut self, round: &Self) {
        self.keys = self.keys.max(round.keys);
        self.moved += round.moved;
        self.held += round.held;
        self.merged += round.merged;
        self.copied += round.copied;
    }
}

/// Grows redrive's own topics and repartitions the state of a pipeline, or finishes an interrupted
/// run. `on_wait` gets each new list of what the run waits for.
pub fn run(
    topology: &Topology,
    pipeline: &Pipeline,
    request: &RepartitionRequest,
    on_wait: &mut dyn FnMut(&[String]),
) -> Result<(RepartitionOutcome, RepartitionReport), RepartitionError> {
    let mut own = topology.clone();
    own.pipelines = vec![pipeline.clone()];
    let topology = &own;
    match pipeline.policy.sources {
        Some(_) => input_topic::run(topology, pipeline, request, on_wait),
        None if pipeline.policy.order.keeps_state() => {
            rounds::run(topology, pipeline, request, on_wait)
        }
        None => unordered::run(topology, pipeline, request),
    }
}
