//! The system allocator with per-thread allocation counters.

#![expect(unsafe_code, reason = "an allocator cannot be written without")]

use std::alloc::{GlobalAlloc, Layout, System};
use std::cell::Cell;

/// Install it with `#[global_allocator]`; otherwise [`count`] never changes.
#[derive(Debug)]
pub struct CountingAllocator;

/// The initial byte count. It is not zero because a thread may free memory that another thread
/// allocated, such as its own name.
const START: usize = 1 << 40;

thread_local! {
    static NOW: Cell<Count> = const { Cell::new(Count { bytes: START, peak: START, allocations: 0 }) };
}

/// The allocation counters of a thread. Only the difference between two readings is meaningful.
#[derive(Clone, Copy, Debug)]
pub struct Count {
    /// Bytes allocated and not freed.
    pub bytes: usize,
    /// The highest value of `bytes` since the last call of [`count`].
    pub peak: usize,
    /// The number of allocations.
    pub allocations: usize,
}

/// Returns the counters of the current thread and resets the peak.
pub fn count() -> Count {
    let count = NOW.get();
    NOW.set(Count {
        peak: count.bytes,
        ..count
    });
    count
}

fn add(bytes: usize) {
    let Count {
        bytes: before,
        peak,
        allocations,
    } = NOW.get();
    let bytes = before.wrapping_add(bytes);
    NOW.set(Count {
        bytes,
        peak: peak.max(bytes),
        allocations: allocations.wrapping_add(1),
    });
}

fn subtract(bytes: usize) {
    let count = NOW.get();
    NOW.set(Count {
        bytes: count.bytes.wrapping_sub(bytes),
        ..count
    });
}

// SAFETY: every call goes to the system's allocator as it came; the counter is a constant-initialised thread local without
// a destructor, which never allocates.
unsafe impl GlobalAlloc for CountingAllocator {
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        add(layout.size());
        // SAFETY: the caller keeps the contract, which is the same.
        unsafe { System.alloc(layout) }
    }

    unsafe fn dealloc(&self, memory: *mut u8, layout: Layout) {
        subtract(layout.size());
        // SAFETY: as above.
        unsafe { System.dealloc(memory, layout) }
    }
    // The default `realloc` and `alloc_zeroed` call these two. `realloc` counts both blocks,
    // because both may exist at once.
}
