//! What operators do with dead letters: find them, understand them, claim, replay and close them. One library for the command
//! line, HTTP and the page.
//!
//! Needs nothing but Kafka. It reads what it likes, and writes only requests, copies on the replay lane, its jobs and the audit:
//! a case is changed by the owner of its task alone ([`crate::core::case`]).

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::fmt;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use crate::codec::Codec;
use crate::core::position::Partition;
use crate::core::time::{Now, Timestamp};
use crate::kafka::desk::DeskError;
use crate::kafka::gauge::Isolation;
use crate::kafka::logs::Logs;
use crate::topology::model::{Pipeline, Topology};

pub(crate) mod audit;
pub(crate) mod change;
pub(crate) mod digest;
pub(crate) mod dossier;
pub(crate) mod filter;
pub(crate) mod foreign;
pub(crate) mod group;
pub(crate) mod import;
mod key;
pub(crate) mod letter;
pub(crate) mod pending;
mod referred;
pub(crate) mod replay;
pub(crate) mod select;
pub(crate) mod trace;
mod versions;
pub(crate) mod view;
pub(crate) mod warning;

/// Reads both clocks.
pub(crate) type Clocks = Arc<dyn Fn() -> Now + Send + Sync>;

/// The dead letters of one pipeline. Every call blocks; one that is kept has its connections at once.
pub(crate) struct Office {
    topology: Topology,
    pipeline: Pipeline,
    logs: Logs,
    codec: Mutex<Codec>,
    clocks: Clocks,
    /// By task, the time of the newest dead letter that was found without the history of its case.
    history_lost: RefCell<BTreeMap<Partition, Timestamp>>,
    /// The registry's error, if a key could not be decoded for a filter.
    key_error: RefCell<Option<String>>,
}

/// Why nothing was done, or not all.
#[derive(Debug, thiserror::Error)]
pub(crate) enum DlqError {
    /// What was asked cannot be understood: ask in another way.
    #[error("{0}")]
    Input(String),
    /// It was understood, and may not be done.
    #[error("{0}")]
    Refused(String),
    /// What it is about is not there.
    #[error("{0}")]
    NotFound(String),
    /// Kafka could not be read or written.
    #[error(transparent)]
    Kafka(#[from] DeskError),
}

impl Office {
    /// Makes a client; nothing is asked of the brokers yet.
    pub(crate) fn open(
        topology: &Topology,
        pipeline: &Pipeline,
        clocks: Clocks,
    ) -> Result<Self, DlqError> {
        let logs = Logs::open(&topology.kafka, pipeline, Isolation::Committed)?;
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

    pub(crate) const fn pipeline(&self) -> &Pipeline {
        &self.pipeline
    }

    pub(crate) fn now(&self) -> Timestamp {
        (self.clocks)().wall
    }

    fn codec(&self) -> MutexGuard<'_, Codec> {
        self.codec.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// A further reader, for what is followed while this one reads.
    fn reader(&self, isolation: Isolation) -> Result<Logs, DeskError> {
        Logs::open(&self.topology.kafka, &self.pipeline, isolation)
    }
}

impl fmt::Debug for Office {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Office")
            .field("pipeline", &self.pipeline.name)
            .finish_non_exhaustive()
    }
}
