//! The consumer for lookups and reads outside the group.

use std::time::Duration;

use rdkafka::ClientConfig;
use rdkafka::consumer::{BaseConsumer, Consumer};

use crate::client::context::CallbackContext;
use crate::client::error::ClientError;
use crate::client::rebootstrap::WatchedClient;
use crate::client::{config, retried};
use redrive_topology::model::Kafka;

/// An auxiliary consumer that is not a group member. It stops logging when dropped.
pub(crate) struct LookupConsumer(pub(crate) WatchedClient<BaseConsumer<CallbackContext>>);

impl LookupConsumer {
    pub(crate) fn new(config: &ClientConfig, kafka: &Kafka) -> Result<Self, ClientError> {
        let client = config::create(config, CallbackContext::new("lookup"), kafka);
        Ok(Self(client.map(WatchedClient::closing_in_background)?))
    }

    /// Serves log events. This client receives no records.
    pub(crate) fn serve(&self) {
        if let Some(Err(error)) = self.0.poll(Duration::ZERO) {
            retried::log("look up offsets", &error);
        }
    }
}

impl Drop for LookupConsumer {
    fn drop(&mut self) {
        self.0.context().end();
    }
}
