//! Shared code of the tests, the demo, the benchmarks, the soak test and the fuzzer.
//!
//! The unit tests of `redrive-kafka` use this crate, so it depends on no redrive crate above `redrive-core` and
//! `redrive-topology`. Code that runs the `redrive` binary takes its path from the caller.

pub mod allocator;
pub mod avro_limits;
pub mod broker;
pub mod chaos;
pub mod cluster;
pub mod compat;
pub mod delay;
pub mod ends;
pub mod found;
pub mod handler;
pub mod kafka;
pub mod leaders;
pub mod listener;
pub mod load;
pub mod port;
pub mod probe;
pub mod process;
pub mod readback;
pub mod registry;
pub mod run;
pub mod server;
pub mod setup;
pub mod size;
pub mod wait;
pub mod watching;
pub mod wire;

use std::path::{Path, PathBuf};

pub use redrive_sim::random;

/// Resolves a path relative to the repository root.
pub fn repository_path(relative: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR"))
        .join("../..")
        .join(relative)
}

/// The TLS algorithms that redrive uses.
#[expect(deprecated, reason = "as in `redrive-auth`")]
pub fn crypto_provider() -> rustls::crypto::CryptoProvider {
    rustls::crypto::ring::default_provider()
}
