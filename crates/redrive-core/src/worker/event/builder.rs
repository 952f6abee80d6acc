//! Builds a [`Delivery`] for the unit tests of a handler.

use std::sync::Arc;

use bytes::Bytes;

use super::{Delivery, first_call};
use crate::record::decoded::AsJson;
use crate::record::envelope::{DeliveryId, Envelope, Identity, RetryState};
use crate::record::position::{Epoch, Lane, Offset, Origin, Partition, TopicName};
use crate::record::{Header, HeaderName};
use crate::state::guard::Version;
use crate::time::Timestamp;

/// Builds a [`Delivery`] for the unit tests of a handler. [`Delivery::builder`] creates one.
///
/// By default, the delivery is the first attempt of a record at `test/0/0` with a null key, a null
/// value and no headers.
#[derive(Clone, Debug)]
#[must_use]
pub struct DeliveryBuilder {
    envelope: Envelope,
    json: Option<AsJson>,
}

impl Delivery {
    /// Starts to build a delivery, so that a test can call a handler without Kafka.
    pub fn builder() -> DeliveryBuilder {
        DeliveryBuilder {
            envelope: Envelope {
                key: None,
                value: None,
                foreign: Vec::new(),
                identity: Identity::default(),
                origin: Origin {
                    topic: TopicName::new("test"),
                    partition: Partition(0),
                    offset: Offset(0),
                },
                origin_timestamp: Timestamp::from_millis(0),
                version: None,
                gap_due: None,
                order_key: None,
                schema_id: None,
                life: RetryState::default(),
                facts: None,
            },
            json: None,
        }
    }
}

impl DeliveryBuilder {
    /// Sets the record's key.
    pub fn key(mut self, key: impl Into<Bytes>) -> Self {
        self.envelope.key = Some(key.into());
        self
    }

    /// Sets the record's value.
    pub fn value(mut self, value: impl Into<Bytes>) -> Self {
        self.envelope.value = Some(value.into());
        self
    }

    /// Appends a header.
    pub fn header(mut self, name: &str, value: impl Into<Bytes>) -> Self {
        self.envelope.foreign.push(Header {
            name: HeaderName::new(name),
            value: Some(value.into()),
        });
        self
    }

    /// Sets the source topic, partition and offset, from which the default ids are derived.
    pub fn origin(mut self, topic: &str, partition: i32, offset: i64) -> Self {
        self.envelope.origin = Origin {
            topic: TopicName::new(topic),
            partition: Partition(partition),
            offset: Offset(offset),
        };
        self
    }

    /// Sets the timestamp of the source record.
    pub fn timestamp(mut self, timestamp: Timestamp) -> Self {
        self.envelope.origin_timestamp = timestamp;
        self
    }

    /// Sets the operation id, which is the idempotency key.
    pub fn operation_id(mut self, id: impl Into<Bytes>) -> Self {
        self.envelope.identity.operation_id = Some(id.into());
        self
    }

    /// Sets the version that a guard would read from the record.
    pub fn version(mut self, version: Version) -> Self {
        self.envelope.version = Some(version);
        self
    }

    /// Sets the attempt number. The first attempt is 1, and 0 counts as 1.
    pub fn attempt(mut self, attempt: u32) -> Self {
        self.envelope.life.attempt = attempt.saturating_sub(1);
        self
    }

    /// Sets the decoded key and value, as a pipeline with `body = "json"` passes them.
    pub fn json(mut self, json: AsJson) -> Self {
        self.json = Some(json);
        self
    }

    /// Returns the delivery.
    pub fn build(self) -> Delivery {
        let Origin {
            partition, offset, ..
        } = self.envelope.origin;
        let id = DeliveryId {
            partition,
            epoch: Epoch(1),
            lane: Lane::Source,
            offset,
        };
        Delivery {
            json: self.json.map(Arc::new),
            ..first_call(id, Arc::new(self.envelope))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_built_delivery_is_consistent() {
        let delivery = Delivery::builder()
            .origin("orders", 3, 17)
            .attempt(2)
            .header("a", "1")
            .build();
        assert_eq!(
            (delivery.id.partition, delivery.id.offset),
            (Partition(3), Offset(17))
        );
        assert_eq!((delivery.attempt, delivery.envelope.life.attempt), (2, 1));
        assert_eq!(delivery.envelope.operation_id(), "orders/3/17");
        assert_eq!(delivery.envelope.headers()[0].name.as_str(), "a");
    }
}
