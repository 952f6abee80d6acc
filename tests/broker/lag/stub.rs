//! librdkafka's mock cluster, for scenarios that are too slow or impossible with a real broker.

use rdkafka::producer::Producer;
use rdkafka::{ClientConfig, bindings};

use super::log_model::Writer;

/// A client with its own mock cluster. The cluster names broker 0 as its controller but numbers
/// brokers from 1, so broker 0 is added.
#[expect(unsafe_code, reason = "the safe API cannot add a broker")]
pub(super) fn host() -> Writer {
    let host: Writer = ClientConfig::new()
        .set("test.mock.num.brokers", "1")
        .create()
        .unwrap();
    // SAFETY: the client is alive and owns the cluster.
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
