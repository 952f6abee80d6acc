//! Reads offset ranges of any topic, outside the consumer group.

pub(crate) mod cursor;
mod fan_out;
pub mod progress;
pub mod range_reader;
pub mod scan;
