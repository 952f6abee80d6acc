//! Finds the source record of a dead letter that holds a payload reference.

use std::collections::BTreeMap;
use std::time::Duration;

use crate::client::PipelineClient;
use crate::dlq::dead_letter::DeadLetter;
use crate::dlq::record_reader::RecordReader;
use crate::dlq::stored_origin::LastFailover;
use crate::dlq::versions::Versions;
use crate::error::DlqError;
use crate::lock::locked;
use crate::ranges;
use crate::record::header;
use redrive_core::record::Record;
use redrive_core::record::class::{RETRY_LOST, Reason};
use redrive_core::record::headers::{PREFIX, foreign, name};
use redrive_core::record::position::{Offset, Origin, Partition, TopicName};
use redrive_core::worker::consumer::FailureCopy;

/// How far a producer's clock may be ahead of that of the system that wrote a dead letter. It is
/// Kerberos's usual tolerance.
const CLOCK_SKEW: Duration = Duration::from_secs(5 * 60);

/// Caches the log start offsets of source topics. Each is fetched once and lazily, because the
/// caller may lack the ACLs.
pub(super) struct PayloadRefChecker<'a> {
    client: &'a PipelineClient,
    /// `None` if the fetch failed.
    starts: BTreeMap<TopicName, Option<BTreeMap<Partition, Offset>>>,
}

impl<'a> PayloadRefChecker<'a> {
    pub(super) const fn new(client: &'a PipelineClient) -> Self {
        Self {
            client,
            starts: BTreeMap::new(),
        }
    }

    /// Whether the referenced record is known to be deleted, or moved by a mirror. Fails only once
    /// for an inaccessible topic.
    pub(super) fn is_gone(&mut self, letter: &DeadLetter) -> Result<bool, DlqError> {
        if letter.text(&name::PAYLOAD_REF).is_none() {
            return Ok(false);
        }
        let Origin {
            topic,
            partition,
            offset,
        } = &letter.id.origin;
        if !self.starts.contains_key(topic) {
            let starts = self.starts.entry(topic.clone()).or_default();
            let ranges = ranges::existing(&self.client.logs, topic)?;
            *starts = Some(
                ranges
                    .iter()
                    .map(|range| (range.partition, range.from))
                    .collect(),
            );
        }
        let Some(starts) = self.starts.get(topic).and_then(Option::as_ref) else {
            return Ok(false);
        };
        if starts.get(partition).is_none_or(|start| offset < start) {
            return Ok(true);
        }
        let is_old =
            LastFailover::of(self.client)?.is_some_and(|failover| failover.follows(&letter.id));
        let reader = RecordReader::new(self.client);
        Ok(is_old && reader.with_payload(letter.clone())?.is_none())
    }
}

impl DeadLetter {
    pub(super) fn is_lost_retry(&self) -> bool {
        self.parsed(&name::REASON) == Some(Reason::Named(RETRY_LOST))
    }
}

impl RecordReader<'_> {
    /// Fetches the payload if the dead letter holds only a reference. `None` if it is deleted.
    pub(super) fn with_payload(&self, letter: DeadLetter) -> Result<Option<DeadLetter>, DlqError> {
        if letter.text(&name::PAYLOAD_REF).is_none() {
            return Ok(Some(letter));
        }
        let found = ranges::record_at(&self.client.logs, &letter.id.origin)?;
        let policy = &self.client.pipeline.policy;
        if letter.is_lost_retry() {
            let is_old =
                LastFailover::of(self.client)?.is_some_and(|failover| failover.follows(&letter.id));
            // With `sources`, the origin is a position in the input topic.
            if is_old || policy.sources.is_some() {
                return Ok(None);
            }
            return Ok(found.and_then(|record| of_lost_retry(letter, record)));
        }
        let Some(found) = found.filter(|found| may_be_source_of(found, &letter)) else {
            return Ok(None);
        };
        if !self.is_same_on_mirror(&letter, &found)? {
            return Ok(None);
        }
        let Some(found) = self.original_of(&letter, found)? else {
            return Ok(None);
        };
        Ok(Some(with_content(letter, found)))
    }

    /// With `handler.consumer`, a source record is a failure. Returns the record that has failed, or
    /// `None` if it cannot be had whole.
    fn original_of(&self, letter: &DeadLetter, source: Record) -> Result<Option<Record>, DlqError> {
        let Some(mut failure) = FailureCopy::of_any_group(&source, &self.client.pipeline.policy)
        else {
            return Ok(Some(source));
        };
        if LastFailover::of(self.client)?.is_some_and(|failover| !failover.trusts_origin(letter)) {
            failure.distrust_origin();
        }
        if let Some(origin) = failure.wanted()
            && !self.is_rejected(origin)?
            && let Some(found) = ranges::record_at(&self.client.logs, origin)?
        {
            failure.complete(Ok(found));
        }
        Ok(failure.not_copied.is_none().then_some(failure.record))
    }

    /// Whether a failure names a topic that the consumer does not read.
    fn is_rejected(&self, origin: &Origin) -> Result<bool, DlqError> {
        let client = self.client;
        locked(&client.origin_check)
            .rejects(&client.topology.kafka, &client.pipeline, &origin.topic)
            .map_err(DlqError::Refused)
    }

    /// On a mirror, an offset of the old cluster can have another record of the same millisecond. A
    /// dead letter from before a failover therefore needs a record with its event id.
    fn is_same_on_mirror(&self, letter: &DeadLetter, found: &Record) -> Result<bool, DlqError> {
        let client = self.client;
        let origin = &letter.id.origin;
        let Some(failover) =
            LastFailover::of(client)?.filter(|failover| failover.follows(&letter.id))
        else {
            return Ok(true);
        };
        let policy = &client.pipeline.policy;
        let found = DeadLetter::at_origin(policy, &origin.topic, origin.partition, found.clone());
        let of_found = failover.of_source(&found, &mut Versions::empty(client));
        Ok(failover
            .of_copy(&letter.record)
            .is_some_and(|own| of_found.contains(&own)))
    }
}

fn with_content(mut letter: DeadLetter, found: Record) -> DeadLetter {
    letter.record.key = found.key;
    letter.record.value = found.value;
    let headers = &mut letter.record.headers;
    headers.retain(|header| header.name.as_str().starts_with(PREFIX));
    headers.splice(..0, foreign(found.headers));
    letter
}

/// The worker knew only the position and the order key of a lost retry. Without the ids and the
/// timestamp that it made up, the replay gets the idempotency key of the earlier attempts.
fn of_lost_retry(mut letter: DeadLetter, found: Record) -> Option<DeadLetter> {
    let has_other_key = letter.record.key.is_some() && letter.record.key != found.key;
    if has_other_key || found.timestamp > letter.case.born.plus(CLOCK_SKEW) {
        return None;
    }
    letter.case.born = found.timestamp;
    let made_up = [name::EVENT_ID, name::OPERATION_ID, name::ORIGIN_TIMESTAMP];
    let headers = &mut letter.record.headers;
    headers.retain(|header| !made_up.contains(&header.name));
    headers.push(header(name::ORIGIN_TIMESTAMP, found.timestamp.as_millis()));
    Some(with_content(letter, found))
}

/// A recreated topic has a different record at the offset. Not every foreign system records the origin
/// timestamp, so an import may have the time of its dead letter instead, which is later.
fn may_be_source_of(found: &Record, letter: &DeadLetter) -> bool {
    let born = letter.case.born;
    let is_imported = letter.parsed::<u32>(&name::REPLAYS) == Some(0);
    found.timestamp == born || is_imported && found.timestamp <= born.plus(CLOCK_SKEW)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::record::record;
    use redrive_core::time::Timestamp;

    #[test]
    fn a_record_that_is_newer_than_an_imported_dead_letter_is_not_its_source() {
        let at = |minutes: i64, headers| {
            record(
                Timestamp::from_millis(minutes * 60_000),
                None,
                None,
                headers,
            )
        };
        let imported = at(60, vec![header(name::REPLAYS, 0)]);
        let letter = DeadLetter::new(&TopicName::new("dlq"), Partition(0), imported);
        let may_be =
            [1, 61, 120].map(|minutes| may_be_source_of(&at(minutes, Vec::new()), &letter));
        assert_eq!(may_be, [true, true, false]);
    }

    #[test]
    fn a_lost_retry_takes_its_ids_and_timestamp_from_a_record_of_its_key() {
        let at = |millis, key: &'static str, headers| {
            record(
                Timestamp::from_millis(millis),
                Some(key.into()),
                None,
                headers,
            )
        };
        let stored = at(9_000, "k", vec![header(name::EVENT_ID, "orders/0/1")]);
        let letter = DeadLetter::new(&TopicName::new("dlq"), Partition(0), stored);
        assert!(of_lost_retry(letter.clone(), at(1_000, "other", Vec::new())).is_none());
        assert!(of_lost_retry(letter.clone(), at(9_000_000, "k", Vec::new())).is_none());
        let whole = of_lost_retry(letter, at(1_000, "k", Vec::new())).unwrap();
        assert_eq!(whole.text(&name::EVENT_ID), None);
        assert_eq!(whole.case.born.as_millis(), 1_000);
    }
}
