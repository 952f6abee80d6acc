//! Operator actions on dead letters: find, inspect, claim, replay and close. The command line, the
//! HTTP API and the web UI share this module.
//!
//! It needs only Kafka. It reads any topic, but writes only control requests, copies on the replay
//! lane, jobs and audit records. Only the owner of a task changes a case ([`redrive_core::case`]).

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::fmt;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use redrive_codec::Codec;
use redrive_core::position::Partition;
use redrive_core::time::{Now, Timestamp};
use redrive_kafka::admin::offsets::Isolation;
use redrive_kafka::ops::control_client::OpsError;
use redrive_kafka::ops::range_reader::RangeReader;
use redrive_kafka::ops::scan::Scan;
use redrive_kafka::ops::silence::Silence;
use redrive_topology::model::{Pipeline, Topology};

pub mod change;
pub(crate) mod dead_letter;
pub mod details;
pub(crate) mod digest;
pub mod filter;
pub mod foreign;
pub mod group;
pub mod import;
mod payload_ref;
pub mod record_reader;
pub mod replay;
pub mod select;
pub(crate) mod versions;
pub mod view;

/// Reads the wall clock and the monotonic clock.
pub(crate) type Clocks = Arc<dyn Fn() -> Now + Send + Sync>;

/// The dead letter client of one pipeline. Every call blocks. Reuse it to keep its connections.
pub struct DlqClient {
    pub(crate) topology: Topology,
    pub(crate) pipeline: Pipeline,
    pub(crate) logs: RangeReader,
    codec: Mutex<Codec>,
    clocks: Clocks,
    /// By task, the time of the newest dead letter that was found without the history of its case.
    pub(crate) history_lost: RefCell<BTreeMap<Partition, Timestamp>>,
    /// The registry's error, if a key could not be decoded for a filter.
    pub(crate) key_error: RefCell<Option<String>>,
}

/// Why an operation failed, fully or in part.
#[derive(Debug, thiserror::Error)]
pub enum DlqError {
    /// The request is invalid.
    #[error("{0}")]
    Input(String),
    /// The request is valid but not allowed.
    #[error("{0}")]
    Refused(String),
    /// The selection differs from that of the preview.
    #[error("{0}")]
    SelectionChanged(String),
    /// Closing the cases needs a decision about the later versions that wait for them.
    #[error("{0}")]
    LaterVersions(String),
    /// The subject does not exist.
    #[error("{0}")]
    NotFound(String),
    /// Kafka could not be read or written.
    #[error(transparent)]
    Kafka(#[from] OpsError),
}

impl DlqClient {
    /// Creates the client without contacting the brokers.
    pub fn open(
        topology: &Topology,
        pipeline: &Pipeline,
        clocks: Clocks,
    ) -> Result<Self, DlqError> {
        let logs = RangeReader::open(&topology.kafka, pipeline, Isolation::Committed)?;
        let codec = Codec::for_operators(topology, pipeline);
        let codec = Mutex::new(codec.map_err(|error| DlqError::Input(error.to_string()))?);
        Ok(Self {
            topology: topology.clone(),
            pipeline: pipeline.clone(),
            logs,
            codec,
            clocks,
            history_lost: RefCell::default(),
            key_error: RefCell::default(),
        })
    }

    pub const fn pipeline(&self) -> &Pipeline {
        &self.pipeline
    }

    pub fn now(&self) -> Timestamp {
        (self.clocks)().wall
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

    fn codec(&self) -> MutexGuard<'_, Codec> {
        self.codec.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// A second reader, to follow a topic while the main one is in use.
    fn reader(&self, isolation: Isolation) -> Result<RangeReader, OpsError> {
        RangeReader::open(&self.topology.kafka, &self.pipeline, isolation)
    }
}

impl fmt::Debug for DlqClient {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("DlqClient")
            .field("pipeline", &self.pipeline.name)
            .finish_non_exhaustive()
    }
}
