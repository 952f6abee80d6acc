//! Per-key ordering by version: reads versions, and tracks the applied ones.

pub mod extract;
mod hash;
mod source_position;
mod table;

pub use hash::{KeyHash, KeyHasher, fingerprint};
pub use source_position::{PositionTable, SourcePosition};
pub use table::{Entry, VersionTable};

pub use crate::record::version::{MICROSECONDS_KEY, Precision, Version};
