//! Reads the error codes of admin responses as integers.
//!
//! rdkafka's bindings declare them as a Rust enum. librdkafka passes on whichever code a broker
//! sends, and a value outside the enum is undefined behaviour.

use std::ffi::c_int;

use rdkafka::bindings as c;
use rdkafka::error::RDKafkaErrorCode;
use rdkafka::types::RDKafkaRespErr;

/// An error code of librdkafka or of a broker.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(transparent)]
pub(super) struct RawCode(c_int);

unsafe extern "C" {
    #[link_name = "rd_kafka_event_error"]
    pub(super) fn of_event(event: *mut c::rd_kafka_event_t) -> RawCode;
    #[link_name = "rd_kafka_error_code"]
    pub(super) fn of_error(error: *const c::rd_kafka_error_t) -> RawCode;
    #[link_name = "rd_kafka_topic_result_error"]
    pub(super) fn of_topic(topic: *const c::rd_kafka_topic_result_t) -> RawCode;
    #[link_name = "rd_kafka_ConfigResource_error"]
    pub(super) fn of_resource(resource: *const c::rd_kafka_ConfigResource_t) -> RawCode;
}

impl RawCode {
    /// A code that this version of the client does not know becomes `Unknown`.
    pub(super) fn known(self) -> RDKafkaErrorCode {
        match RDKafkaRespErr::try_from(self.0) {
            // The end marker has the number of the next code that Kafka defines.
            Ok(RDKafkaRespErr::RD_KAFKA_RESP_ERR_END_ALL) | Err(_) => RDKafkaErrorCode::Unknown,
            Ok(code) => code.into(),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::ffi::c_char;
    use std::time::Duration;

    use rdkafka::ClientConfig;
    use rdkafka::consumer::{BaseConsumer, Consumer};

    use super::*;
    use crate::client::raw;
    use redrive_core::record::position::TopicName;

    unsafe extern "C" {
        fn rd_kafka_mock_topic_set_error(
            cluster: *mut c::rd_kafka_mock_cluster_t,
            topic: *const c_char,
            code: RawCode,
        );
    }

    #[test]
    fn the_error_code_of_a_newer_broker_is_unknown() {
        let consumer: BaseConsumer = ClientConfig::new()
            .set("test.mock.num.brokers", "1")
            .create()
            .unwrap();
        for code in [134, 10_000] {
            // SAFETY: the consumer owns the mock cluster, which copies the name.
            unsafe {
                let cluster = c::rd_kafka_handle_mock_cluster(consumer.client().native_ptr());
                c::rd_kafka_mock_set_controller_id(cluster, 1);
                rd_kafka_mock_topic_set_error(cluster, c"t".as_ptr(), RawCode(code));
            }
            let found = raw::topics(&consumer, &[&TopicName::new("t")], Duration::from_secs(60));
            assert_eq!(
                found.unwrap_err().rdkafka_error_code(),
                Some(RDKafkaErrorCode::Unknown)
            );
        }
    }
}
