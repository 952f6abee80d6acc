//! Decides whether a record that is too large for the input topic becomes a reference, or its topic
//! waits for a higher limit. A worker has no ACL to raise the limit itself.

use std::mem;

use rdkafka::consumer::Consumer;
use rdkafka::error::{KafkaError, KafkaResult, RDKafkaErrorCode};

use super::session::Session;
use super::{Failure, TIMEOUT};
use crate::admin::plan::MAX_MESSAGE_BYTES;
use crate::client::raw::configs::{self, ConfigRequest, ConfigResponse, Resource};
use redrive_core::record::position::{Origin, TopicName};
use redrive_core::worker::copier::Trouble;

impl Session<'_> {
    /// Takes the records that the broker refused together. Returns whether the next session has
    /// something else to try.
    pub(super) fn on_too_large(&mut self, origins: &[Origin]) -> Result<bool, Failure> {
        if !mem::replace(&mut self.context.needs_strong_codec, true) {
            return Ok(true);
        }
        // Each record of a refused batch may still fit alone.
        if let [origin] = origins
            && !self.context.has_fixed_size_limit
            && self.size_trouble(&origin.topic)?.is_some()
        {
            self.context.oversized.insert(origin.topic.clone());
            return Ok(true);
        }
        Ok(self.context.refusals.on_refused(origins))
    }

    /// Whether this discovery must leave a topic out. Compares the limits of a waiting topic again.
    pub(super) fn waits_for_size_limit(&mut self, name: &TopicName) -> bool {
        if !self.context.oversized.contains(name) {
            return false;
        }
        match self.size_trouble(name) {
            Ok(Some(trouble)) => self.refuse(name, &trouble),
            // The next discovery adopts it. That gives the new limit time to reach every broker, and
            // `topics apply` time to raise those of the tiers.
            Ok(None) => {
                self.context.oversized.remove(name);
            }
            Err(error) => {
                let detail = format!("cannot read `{MAX_MESSAGE_BYTES}`: {error}");
                self.refuse(name, &Trouble::Unreadable(detail));
            }
        }
        true
    }

    fn size_trouble(&self, name: &TopicName) -> KafkaResult<Option<Trouble>> {
        // The producer may have failed.
        let client = self.fetches.consumer().client();
        let describe = |topic: &TopicName| {
            let resource = Resource::Topic(topic.as_str());
            configs::request(client, resource, ConfigRequest::Describe, TIMEOUT)
        };
        compare(
            describe(name)?,
            describe(&self.context.settings.pipeline.source)?,
        )
    }
}

/// A topic waits only if its limit is known to be higher. Otherwise `topics apply` might not help.
fn compare(topic: ConfigResponse, input: ConfigResponse) -> KafkaResult<Option<Trouble>> {
    let limit = |response: ConfigResponse| match response {
        Ok(config) => Ok(config
            .get(MAX_MESSAGE_BYTES)
            .and_then(|bytes| bytes.parse::<usize>().ok())),
        Err(refusal) if refusal.code == RDKafkaErrorCode::TopicAuthorizationFailed => Ok(None),
        Err(refusal) => Err(KafkaError::AdminOp(refusal.code)),
    };
    Ok(match (limit(topic)?, limit(input)?) {
        (Some(topic), Some(input)) if topic > input => Some(Trouble::SizeLimit { topic, input }),
        _ => None,
    })
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;
    use crate::client::raw::create::Refusal;

    fn limit(bytes: usize) -> BTreeMap<String, String> {
        BTreeMap::from([(MAX_MESSAGE_BYTES.to_owned(), bytes.to_string())])
    }

    #[test]
    fn only_a_topic_with_a_higher_limit_than_the_input_topic_waits() {
        let trouble = |bytes| compare(Ok(limit(bytes)), Ok(limit(100))).unwrap();
        assert_eq!(trouble(100), None);
        let text = trouble(101).unwrap().to_string();
        assert!(text.contains("`redrive topics apply`"), "{text}");
    }

    #[test]
    fn a_missing_acl_stops_no_topic_and_another_error_decides_nothing() {
        let refused = |code| {
            let message = String::new();
            compare(Err(Refusal { code, message }), Ok(limit(100)))
        };
        assert_eq!(
            refused(RDKafkaErrorCode::TopicAuthorizationFailed),
            Ok(None)
        );
        assert!(refused(RDKafkaErrorCode::RequestTimedOut).is_err());
    }
}
