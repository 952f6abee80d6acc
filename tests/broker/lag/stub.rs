//! The client library's stub brokers, for what a real one is too slow for or cannot be brought to.

use rdkafka::producer::Producer;
use rdkafka::{ClientConfig, bindings};

use super::book::Writer;

/// A client with stub brokers of its own. They name broker 0 as their controller, but are numbered from 1: so it is added.
#[expect(unsafe_code, reason = "the safe interface adds no broker")]
pub(super) fn host() -> Writer {
    let host: Writer = ClientConfig::new()
        .set("test.mock.num.brokers", "1")
        .create()
        .unwrap();
    // SAFETY: the client lives, and owns the cluster.
    let added = unsafe {
        bindings::rd_kafka_mock_broker_add(
            bindings::rd_kafka_handle_mock_cluster(host.client().native_ptr()),
            0,
        )
    };
    assert_eq!(
        added,
        bindings::rd_kafka_resp_err_t::RD_KAFKA_RESP_ERR_NO_ERROR
    );
    host
}
