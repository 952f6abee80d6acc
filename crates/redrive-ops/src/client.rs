//! The handle that all operations on one pipeline share.
//!
//! It owns the configuration, the Kafka reader, the codec, the clocks and the warnings of reads.
//! It has no operations: each is a type or function that borrows the handle.

use std::fmt;
use std::sync::{Arc, Mutex, MutexGuard, OnceLock};

use crate::error::DlqError;
use crate::lock::locked;
use crate::warning::{ReadWarnings, Warning};
use redrive_codec::Codec;
use redrive_core::operator::case::CaseFloor;
use redrive_core::operator::wording::Wording;
use redrive_core::record::position::TopicName;
use redrive_core::redact::{Redaction, Redactor};
use redrive_core::time::{Monotonic, Now, Timestamp};
use redrive_kafka::admin::return_topic::OriginCheck;
use redrive_kafka::client::config::Isolation;
use redrive_kafka::client::error::OpsError;
use redrive_kafka::operator::silence::Silence;
use redrive_kafka::reader::range_reader::RangeReader;
use redrive_kafka::reader::scan::Scan;
use redrive_topology::model::{Pipeline, Topology};

/// Reads the wall clock and the monotonic clock.
pub type Clocks = Arc<dyn Fn() -> Now + Send + Sync>;

/// The connections and settings of one pipeline. Every call blocks. Reuse it to keep its connections.
pub struct PipelineClient {
    pub(crate) topology: Topology,
    pub(crate) pipeline: Pipeline,
    pub(crate) logs: RangeReader,
    codec: Mutex<Codec>,
    pub(crate) clocks: Clocks,
    pub(crate) read_warnings: ReadWarnings,
    /// The floor of the last failover, once it has been looked up.
    pub(crate) case_floor: OnceLock<Option<CaseFloor>>,
    pub(crate) origin_check: Mutex<OriginCheck>,
}

impl PipelineClient {
    /// Creates the client without contacting the brokers.
    pub fn open(
        topology: &Topology,
        pipeline: &Pipeline,
        clocks: Clocks,
    ) -> Result<Self, DlqError> {
        let logs = RangeReader::open(&topology.kafka, pipeline, Isolation::Committed)?;
        let codec = Codec::for_commands(pipeline);
        let codec = Mutex::new(codec.map_err(|error| DlqError::Input(error.to_string()))?);
        Ok(Self {
            topology: topology.clone(),
            pipeline: pipeline.clone(),
            logs,
            codec,
            clocks,
            read_warnings: ReadWarnings::default(),
            case_floor: OnceLock::new(),
            origin_check: Mutex::default(),
        })
    }

    pub const fn pipeline(&self) -> &Pipeline {
        &self.pipeline
    }

    /// For what an operator has typed, such as a filter.
    pub fn redactor(&self) -> Redactor {
        Redactor::without_record(&self.pipeline.policy.dead_letters.mask, Redaction::Masked)
    }

    pub(crate) const fn wording(&self) -> Wording {
        Wording::of(&self.pipeline.policy)
    }

    pub fn now(&self) -> Timestamp {
        (self.clocks)().wall
    }

    pub(crate) fn monotonic(&self) -> Monotonic {
        (self.clocks)().mono
    }

    pub const fn topology(&self) -> &Topology {
        &self.topology
    }

    /// Makes `scan` control all further reads.
    pub fn set_scan(&self, scan: Scan) {
        self.logs.set_scan(scan);
    }

    /// Finds out why workers have not responded.
    pub fn silence(&self) -> Silence {
        Silence::diagnose(&self.topology, &self.pipeline, self.now())
    }

    /// The warnings since the last call of [`Self::clear_warnings`].
    pub fn warnings(&self) -> Vec<Warning> {
        let mut warnings: Vec<Warning> =
            self.logs.hidden().into_iter().map(Warning::from).collect();
        warnings.extend(self.read_warnings.list(&self.pipeline, self.now()));
        warnings
    }

    /// Adds a warning if an open transaction hides the end of a topic that another reader reads.
    pub(crate) fn note_open_transactions(&self, topic: &TopicName) -> Result<(), OpsError> {
        self.logs.ranges(topic).map(drop)
    }

    pub fn clear_warnings(&self) {
        self.logs.clear_hidden();
        self.read_warnings.clear();
    }

    pub(crate) fn codec(&self) -> MutexGuard<'_, Codec> {
        locked(&self.codec)
    }

    /// A second reader, to follow a topic while the main one is in use.
    pub(crate) fn reader(&self, isolation: Isolation) -> Result<RangeReader, OpsError> {
        RangeReader::open(&self.topology.kafka, &self.pipeline, isolation)
    }
}

impl fmt::Debug for PipelineClient {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("PipelineClient")
            .field("pipeline", &self.pipeline.name)
            .finish_non_exhaustive()
    }
}
