//! Generates unique writer IDs.

use std::hash::{BuildHasher, RandomState};

use redrive_core::position::WriterId;

pub(super) fn draw() -> WriterId {
    // `RandomState` is seeded by the OS once per thread and then incremented, so each call uses new
    // keys.
    WriterId(RandomState::new().hash_one(std::process::id()))
}
