//! Reads offset ranges of any topic, outside the consumer group.

pub(crate) mod cursor;
pub mod progress;
pub mod range_reader;
pub mod scan;
