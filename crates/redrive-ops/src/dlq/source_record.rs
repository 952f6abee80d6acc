//! Reads source records as records with an origin and a position. With `sources`, the origin is in
//! the source topic and the position in the input topic. Otherwise both are equal.

use crate::dlq::dead_letter::{DeadLetter, origin_headers};
use crate::record::header;
use redrive_core::config::policy::{Policy, Source};
use redrive_core::ingest::from_source;
use redrive_core::record::class::OTHER_GROUP;
use redrive_core::record::headers::input::{Copied, POSITION};
use redrive_core::record::headers::name;
use redrive_core::record::headers::report::FailureReport;
use redrive_core::record::position::{Origin, Partition, TopicName};
use redrive_core::record::{Header, Record};
use redrive_core::worker::consumer::FailureCopy;

impl DeadLetter {
    /// Reads a record of the topic that the tasks read. A copy in the input topic gets the origin and
    /// the timestamp of its source record.
    pub(crate) fn of_source(policy: &Policy, task: Partition, record: Record) -> Self {
        let copied = policy
            .sources
            .as_ref()
            .and_then(|_| Copied::read(&record.headers).ok());
        let Some(copied) = copied else {
            return Self::of_producer(policy, &policy.source, task, record);
        };
        let consumer = policy.consumer.as_ref();
        let report = consumer.and_then(|_| FailureReport::read(&record.headers).ok());
        let record = Self::of_producer(policy, &policy.source, task, record).record;
        let mut headers = record.headers;
        headers.extend(origin_headers(&copied.origin, copied.timestamp));
        if let Some(reason) = &copied.not_copied {
            // Without the reference, it would be taken for a tombstone.
            headers.push(header(name::PAYLOAD_REF, &copied.origin));
            headers.push(header(name::REASON, reason));
        }
        let record = Record {
            headers,
            timestamp: copied.timestamp,
            ..record
        };
        let mut letter = Self::new(&policy.source, task, record);
        letter.set_position(&letter.place.clone());
        if let Some((consumer, report)) = consumer.zip(report) {
            letter.add_report(&report);
            // The topology may have got the group's name since.
            letter.is_of_other_group = copied.not_copied == Some(OTHER_GROUP)
                && report.other_group.as_ref() != Some(&consumer.group);
        }
        letter
    }

    fn add_report(&mut self, report: &FailureReport) {
        self.is_repeat_failure = report.is_repeat();
        self.is_of_other_group = report.other_group.is_some();
        let first = report.first_origin().into_iter();
        self.record
            .headers
            .extend(first.flat_map(|first| first.headers()));
    }

    /// As [`Self::outside`], but it keeps a `redrive-event-id` that a worker would use.
    fn of_producer(
        policy: &Policy,
        topic: &TopicName,
        partition: Partition,
        record: Record,
    ) -> Self {
        let trusts_id = policy.identity.event_id == Some(Source::Header(name::EVENT_ID));
        let whole = trusts_id.then(|| record.clone());
        let mut letter = Self::outside(topic, partition, record);
        let read =
            whole.map(|record| from_source(record, None, letter.place.clone(), &policy.identity).0);
        let id = read.and_then(|admitted| admitted.identity.event_id);
        letter.record.headers.extend(id.map(|id| Header {
            name: name::EVENT_ID,
            value: Some(id),
        }));
        letter
    }

    /// Reads a record of one of many source topics. It has no position.
    pub(crate) fn at_origin(
        policy: &Policy,
        topic: &TopicName,
        partition: Partition,
        record: Record,
    ) -> Self {
        let failure = FailureCopy::of(&record, policy);
        let report = failure.as_ref().map(|copy| copy.report.clone());
        let (record, is_partial, reason) = match failure {
            Some(copy) => {
                let is_partial = copy.wanted().is_some() || copy.not_copied.is_some();
                (copy.record, is_partial, copy.not_copied)
            }
            None => (record, false, None),
        };
        let mut letter = Self::of_producer(policy, topic, partition, record);
        if let Some(report) = &report {
            letter.add_report(report);
        }
        let reference = is_partial.then(|| header(name::PAYLOAD_REF, &letter.place));
        let reason = reason.map(|reason| header(name::REASON, reason));
        letter
            .record
            .headers
            .extend(reference.into_iter().chain(reason));
        // Filters and schema subjects take the topic from the headers.
        let origin = origin_headers(&letter.place, letter.case.born);
        letter.record.headers.extend(origin);
        letter
    }

    pub(crate) fn set_position(&mut self, position: &Origin) {
        self.task = position.partition;
        self.record.headers.push(header(POSITION, position));
    }

    /// Where the record is in the topic that its task reads, or else its origin.
    pub(crate) fn position(&self) -> Origin {
        let position = self.text(&POSITION).and_then(Origin::read);
        position.unwrap_or_else(|| self.id.origin.clone())
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;
    use crate::record::record;
    use redrive_core::config::sources::{Sources, TopicList};
    use redrive_core::record::position::Offset;
    use redrive_core::time::Timestamp;
    use redrive_kafka::fixture;

    const WRITTEN: Timestamp = Timestamp::from_millis(5);

    fn with_sources() -> Policy {
        let sources = Sources::new(TopicList::default(), "sources");
        Policy {
            source: TopicName::new("input"),
            sources: Some(Arc::new(sources)),
            ..Policy::clone(&fixture::pipeline("p").policy)
        }
    }

    fn copy() -> Record {
        let headers = origin_headers(&Origin::read("a/3/17").unwrap(), WRITTEN);
        let copied_at = Timestamp::from_millis(9);
        Record {
            offset: Offset(40),
            ..record(copied_at, Some("k".into()), None, headers.into())
        }
    }

    #[test]
    fn a_copy_has_its_origin_and_its_position() {
        let policy = with_sources();
        let letter = DeadLetter::of_source(&policy, Partition(1), copy());
        assert_eq!(letter.id.origin.to_string(), "a/3/17");
        assert_eq!(letter.position().to_string(), "input/1/40");
        assert_eq!(letter.record.timestamp, WRITTEN);
    }

    #[test]
    fn an_unknown_position_is_not_in_the_input_topic() {
        let mut stored = copy();
        stored.headers.push(header(POSITION, "unknown"));
        let letter = DeadLetter::new(&TopicName::new("dlq"), Partition(1), stored);
        assert_eq!(letter.position().to_string(), "a/3/17");
    }

    #[test]
    fn a_copy_without_its_value_refers_to_its_origin() {
        let mut copy = copy();
        copy.headers.push(header(name::REASON, "bad-header-name"));
        let letter = DeadLetter::of_source(&with_sources(), Partition(1), copy);
        assert_eq!(letter.text(&name::PAYLOAD_REF), Some("a/3/17"));
    }

    #[test]
    fn an_event_id_stays_only_if_a_worker_would_use_it() {
        for sources in [None, with_sources().sources] {
            for (is_trusted, id, kept) in
                [(true, "e", Some("e")), (true, "", None), (false, "e", None)]
            {
                let mut policy = with_sources();
                policy.sources.clone_from(&sources);
                policy.identity.event_id = is_trusted.then_some(Source::Header(name::EVENT_ID));
                let mut given = copy();
                given.headers.push(header(name::EVENT_ID, id));
                let letter = DeadLetter::of_source(&policy, Partition(1), given.clone());
                assert_eq!(letter.text(&name::EVENT_ID), kept);
                let letter = DeadLetter::at_origin(&policy, &policy.source, Partition(1), given);
                assert_eq!(letter.text(&name::EVENT_ID), kept);
            }
        }
    }

    #[test]
    fn a_producer_cannot_forge_an_origin_or_a_position() {
        let mut forged = copy();
        forged.headers.push(header(POSITION, "input/0/0"));
        let policy = Policy {
            sources: None,
            ..with_sources()
        };
        let letter = DeadLetter::of_source(&policy, Partition(1), forged.clone());
        assert_eq!(letter.position().to_string(), "input/1/40");
        let letter = DeadLetter::at_origin(&policy, &TopicName::new("b"), Partition(2), forged);
        assert_eq!(letter.position().to_string(), "b/2/40");
    }
}
