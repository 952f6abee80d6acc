//! Per-key ordering by version: tracks the applied versions and checks incoming ones.

pub mod extract;
mod hash;
pub mod judge;
mod precision;
mod source_position;
mod table;
mod version;

pub use hash::{KeyHash, KeyHasher, fingerprint};
pub use precision::{MICROSECONDS_KEY, Precision};
pub use source_position::{PositionTable, SourcePosition};
pub use table::{Entry, VersionTable};
pub use version::Version;
