//! Measures the memory of structures that exist by the million, with a counting allocator.
//!
//! This is a separate target because the allocator would slow down the other tests.
#![allow(
    clippy::unwrap_used,
    clippy::expect_used,
    clippy::indexing_slicing,
    reason = "a test may panic"
)]

mod avro;
mod counted;
mod json;
mod keys;
mod records;
mod versions;

use redrive_testkit::allocator::CountingAllocator;

#[global_allocator]
static ALLOCATOR: CountingAllocator = CountingAllocator;
