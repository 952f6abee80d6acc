//! Per-key ordering by version: tracks the applied versions and checks incoming ones.

pub mod extract;
mod hash;
pub mod judge;
mod table;
mod version;

pub use hash::{KeyHash, KeyHasher, fingerprint};
pub use table::{Entry, VersionTable};
pub use version::Version;
