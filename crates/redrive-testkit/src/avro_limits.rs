//! The limits on decoding one Avro value, which the memory tests and the fuzzer both check.

use std::time::Duration;

/// Peak memory, in bytes.
pub const MAX_BYTES: usize = 64_000_000;
/// Ten times the expected duration, because test builds are not fully optimised and share the machine.
pub const MAX_DURATION: Duration = Duration::from_secs(1);
