//! The topology: what a user declares, compiled to values that are valid by construction.
//!
//! Owns the language of the file, its start values and its bounds, and [the compiled form](model). Text enters through
//! [`Topology::compile`](model::Topology::compile), which tells every problem at once. Knows nothing of what a broker
//! says: whether topics exist is not decided here.

pub mod code;
pub mod diagnostic;
pub mod duration;
pub mod environment;
pub mod model;

pub mod address;
mod compile;
mod conflicts;
mod dead_letter;
mod edition;
mod expiry;
mod failure;
mod fixed;
mod handler;
mod holding;
mod http;
pub mod kafka;
mod keys;
mod limits;
pub mod name;
mod order;
mod parser;
mod payload;
mod pipeline;
pub mod rate;
mod registry;
mod retry;
mod secret;
mod section;
pub(crate) mod size;
mod source;
mod suggest;
mod telemetry;
pub mod text_file;
pub mod timestamp;
pub mod toml_size;
mod topics;
mod value;
mod workers;
