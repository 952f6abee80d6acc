//! Makes librdkafka read freed memory. `scripts/sanitize` runs this to prove that AddressSanitizer
//! covers the C code.
#![expect(unsafe_code, reason = "the fault is intended")]

use rdkafka::bindings;

fn main() {
    // SAFETY: none. The sanitizer must end the process at the last call.
    unsafe {
        let id = bindings::rd_kafka_Uuid_new(1, 2);
        bindings::rd_kafka_Uuid_destroy(id);
        bindings::rd_kafka_Uuid_most_significant_bits(id);
    }
}
