//! redrive: a Kafka-native retry-topic stream processor.
//!
//! A **pipeline** reads a source topic, calls a **handler** for every record, and gives each record exactly one **fate**: its
//! result, a durable wait in a delay **tier**, or a **dead letter** with its whole history. The fate and the source offset
//! are committed in one Kafka transaction.
//!
//! # The map
//!
//! | module | what it owns |
//! |---|---|
//! | [`core`] | every decision, pure: no clock, no IO, no threads. [`redrive_engine::processor::Processor`] is the state machine of one worker |
//! | [`topology`] | the TOML that users write, compiled to values that are valid by construction, all mistakes at once |
//! | `telemetry` | events that log and count together |
//! | `fail_point` | where tests have a process die; empty without the feature `fail-points` |
//! | `tls` | whom HTTPS clients trust |
//! | [`codec`] | JSON, Avro, Protobuf and the schema registry: what stands in values, JSON for handlers, Avro for outputs |
//! | [`handler`] | the trait [`redrive_handler::Handler`], HTTP, passthrough |
//! | `kafka` | the only home of the Kafka client: consumers, transactions, topics |
//! | [`lag`] | what is due, waits, is stuck or at risk, and why |
//! | `dlq` | what operators do with dead letters and waiting records: find, claim, close, replay, import |
//! | `admin` | probes, metrics, the page and those operations over HTTP |
//! | [`runtime`] | threads, clocks and signals around the core |
//! | `cli` | one file per subcommand, in the binary |
//!
//! A module imports from those above it only; `core` and `topology` build without the `runtime` feature, so their purity is
//! compiled, not promised.
//!
//! # The way of a record
//!
//! Event in, action out: the worker's thread reads its lanes and tells the core ([`redrive_core::event::Event::Fetched`]); the core
//! looks at the record, waits until it is due and its key is free, and has the handler run ([`redrive_core::event::Action::Handle`]).
//! The answer is classed ([`mod@redrive_core::classify`]) and routed ([`redrive_core::route`]). A prefix of settled records per lane becomes one
//! transaction ([`redrive_core::event::Action::Transact`]), which the transactor thread carries out whole. What a commit without
//! an answer did is told by a sequence number in the offset's metadata ([`redrive_core::position::CommitMark`]).
//!
//! # What holds
//!
//! 1. Output, retry copies, dead letters and the offsets of everything consumed are one transaction.
//! 2. Handlers are called at least once, with a stable operation id.
//! 3. No record is handed to a handler before it is due.
//! 4. Records of one key are handled one at a time; one that waits in a tier does not hold up its key.
//! 5. What cannot be written stops its tasks, visibly; nothing is skipped.
//! 6. Records that retention deleted unread are counted and reported.
//! 7. Key, value and foreign headers are kept byte for byte.
//! 8. Control headers count on redrive's own topics only, and within bounds.
//!
//! The invariants behind these are [`redrive_core::invariant::InvariantId`].
//!
//! # A program of your own
//!
//! ```no_run
//! use redrive_core::event::Delivery;
//! use redrive_core::outcome::Outcome;
//! use redrive_handler::{Handler, Handlers};
//! use redrive::runtime::{Shutdown, run};
//! use redrive_topology::environment::Process;
//! use redrive_topology::model::Topology;
//!
//! struct Echo;
//!
//! impl Handler for Echo {
//!     async fn handle(&self, delivery: Delivery) -> Outcome {
//!         Outcome::output(&delivery.envelope, delivery.envelope.value.clone())
//!     }
//! }
//!
//! # fn main() -> Result<(), Box<dyn std::error::Error>> {
//! let topology = Topology::load("topology.toml".as_ref(), &Process)?;
//! run(&topology, &Handlers::new().with("echo", Echo), "0", &Shutdown::on_signals()?)?;
//! # Ok(())
//! # }
//! ```

#![warn(missing_docs, missing_debug_implementations)]

mod compat;

#[cfg(feature = "runtime")]
#[doc(hidden)]
pub use compat::{admin, codec, fail_point, handler, lag, telemetry};
#[doc(hidden)]
pub use compat::{core, topology};

#[cfg(feature = "runtime")]
pub mod cli;
#[cfg(feature = "runtime")]
pub mod runtime;

/// The examples of the README are tests.
#[cfg(all(doctest, feature = "runtime"))]
#[doc = include_str!("../README.md")]
pub struct Readme;
