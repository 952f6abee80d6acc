//! A dead letter and its case, parsed from an arbitrary record.

use std::str::FromStr;

use crate::dlq::tails::Overtaken;
use crate::record::{header, origin_of, parsed, text};
use redrive_core::failure::classify::unreserved;
use redrive_core::failure::foreign::ForeignSystem;
use redrive_core::operator::case::{Case, CaseId, State, case_of};
use redrive_core::record::class::{OVERTAKEN, Reason};
use redrive_core::record::headers::{self, name, renewed};
use redrive_core::record::history::History;
use redrive_core::record::mask::Mask;
use redrive_core::record::position::{Offset, Origin, Partition, TopicName};
use redrive_core::record::{Header, HeaderName, Record};
use redrive_core::redact::{DecodedParts, Redacted, Redaction, Redactor};
use redrive_core::state::tail::Place;
use redrive_core::time::Timestamp;

/// A record with redrive's headers, any of which may be missing.
#[derive(Clone, Debug)]
pub struct DeadLetter {
    /// Where the record was read.
    pub(crate) place: Origin,
    /// The task that has its case or its key. Unless it [has moved](Self::move_to), that is the partition
    /// of `place`, or of its copy in the input topic.
    pub(crate) task: Partition,
    pub(super) has_moved: bool,
    /// A renewed dead letter has its first timestamp here.
    pub(crate) record: Record,
    /// The timestamp that the topic has for it.
    pub(crate) stored_at: Timestamp,
    pub id: CaseId,
    pub(crate) case: Case,
    /// The case needs attention, and the source record that it refers to is deleted.
    pub(crate) is_lost: bool,
    /// The case appears to need attention, but the cases topic has lost its history. It may have
    /// been recovered or closed.
    pub(crate) is_history_lost: bool,
    /// It is a source record in which a team's own consumer reports the failure of a return.
    pub(crate) is_repeat_failure: bool,
    /// It is such a failure, and names another group than the topology does now.
    pub(crate) is_of_other_group: bool,
    /// The time that operators see and select it by.
    pub(crate) failed_at: Timestamp,
    /// Set only by a reader that was asked for it.
    pub(crate) overtaken: Option<Overtaken>,
    /// The case needs attention, and its record was replayed `max-replays` times.
    pub(crate) has_max_replays: bool,
    /// The last record of its key that a job sends after it, if it would be overtaken otherwise.
    pub(super) sent_through: Option<Offset>,
}

impl DeadLetter {
    /// Starts with an open case. A record without origin headers is its own origin.
    pub(crate) fn new(topic: &TopicName, partition: Partition, record: Record) -> Self {
        let stored_at = record.timestamp;
        let record = renewed::original(record);
        let place = origin_of(topic, partition, &record);
        let id = case_of(topic, partition, &record);
        let born = parsed(&record, &name::ORIGIN_TIMESTAMP)
            .map_or(record.timestamp, Timestamp::from_millis);
        Self {
            place,
            task: partition,
            has_moved: false,
            id,
            case: Case::open(record.timestamp, born),
            failed_at: record.timestamp,
            record,
            stored_at,
            is_of_other_group: false,
            is_lost: false,
            is_history_lost: false,
            is_repeat_failure: false,
            overtaken: None,
            has_max_replays: false,
            sent_through: None,
        }
    }

    /// Reads a record from a topic that redrive does not own. Its `redrive-*` headers are not
    /// trusted.
    pub(crate) fn outside(topic: &TopicName, partition: Partition, record: Record) -> Self {
        Self::new(
            topic,
            partition,
            Record {
                headers: headers::foreign(record.headers),
                ..record
            },
        )
    }

    /// Translates another system's dead letter to redrive's headers. The system is detected from
    /// the headers; `system` decides if several match or none does.
    pub(super) fn foreign(
        topic: &TopicName,
        partition: Partition,
        record: Record,
        system: Option<ForeignSystem>,
    ) -> Self {
        let Some(system) = system
            .filter(|named| named.has_marker_header(&record))
            .or_else(|| ForeignSystem::of(&record))
            .or(system)
        else {
            return Self::outside(topic, partition, record);
        };
        let metadata = system.read(&record);
        let here = || origin_of(topic, partition, &record);
        let id = CaseId {
            origin: metadata.origin.unwrap_or_else(here),
            number: 1,
        };
        let mut all = headers::foreign(metadata.headers);
        all.extend(origin_headers(
            &id.origin,
            metadata.origin_timestamp.unwrap_or(record.timestamp),
        ));
        all.extend([
            header(name::CLASS, metadata.class),
            header(name::REASON, unreserved(metadata.reason)),
            header(name::DETAIL, metadata.detail),
        ]);
        all.extend(
            metadata
                .attempts
                .map(|attempts| header(name::ATTEMPT, attempts)),
        );
        if !metadata.has_payload {
            all.push(header(name::PAYLOAD_REF, &id.origin));
        }
        all.push(header(name::CASE, id));
        Self::new(
            topic,
            partition,
            Record {
                headers: all,
                ..record
            },
        )
    }

    /// A team's own consumer may have reported its only failure long before redrive has read it.
    pub(crate) fn with_time_of_report(mut self) -> Self {
        let is_first = self.parsed::<u32>(&name::ATTEMPT) <= Some(1) && self.replays() == 0;
        if is_first && self.case.born.as_millis() > 0 {
            self.failed_at = self.failed_at.min(self.case.born);
        }
        self
    }

    /// A round of repartitioning has given its key to `task`, or taken it from there for a time.
    pub(super) const fn move_to(&mut self, task: Partition) {
        self.task = task;
        self.has_moved = true;
    }

    /// Its place in the order of its task. That says nothing about what other tasks have handled.
    pub(super) fn order_place(&self) -> Option<Place> {
        if self.has_moved {
            return None;
        }
        self.parsed(&name::ORDER_PLACE)
    }

    /// Whether its record arrived after a later one of its key had been handled in another task.
    pub(super) fn arrived_overtaken(&self) -> bool {
        [name::REASON, name::FIRST_REASON]
            .iter()
            .any(|name| self.parsed(name) == Some(OVERTAKEN))
    }

    /// Like `orders/3/17@1700000000000`, the same in every tier. The timestamp tells the source record
    /// from one at the same offset of a recreated topic.
    pub(crate) fn record_id(&self) -> String {
        format!("{}@{}", self.id.origin, self.case.born.as_millis())
    }

    /// The case state that operators see.
    pub(crate) fn state_at(&self, now: Timestamp) -> State {
        if self.is_lost {
            State::EvidenceLost
        } else {
            self.case.state_at(now)
        }
    }

    /// Whether its case is open or claimed, and its record can still be sent.
    pub(super) const fn awaits_replay(&self) -> bool {
        self.case.state.awaits_person() && !self.is_lost
    }

    /// Whether its case needs attention after this many replays. The first case of a resent record has a
    /// replay count, but no case has been replayed yet.
    pub(super) fn was_replayed(&self, times: u32) -> bool {
        self.awaits_replay() && self.replays() >= times && self.id.number > times
    }

    /// Takes its case from an index, whose times are truncated to seconds.
    pub(super) fn update_case(&mut self, case: Case) {
        self.case = Case {
            opened: self.case.opened,
            born: self.case.born,
            ..case
        };
    }

    /// The value of a header, if it is UTF-8.
    pub(crate) fn text(&self, name: &HeaderName) -> Option<&str> {
        text(&self.record, name)
    }

    pub(crate) fn parsed<T: FromStr>(&self, name: &HeaderName) -> Option<T> {
        parsed(&self.record, name)
    }

    /// `?` if the header is missing.
    pub(crate) fn class(&self) -> &str {
        self.text(&name::CLASS).unwrap_or("?")
    }

    /// `?` if the header is missing.
    pub(crate) fn reason(&self) -> &str {
        self.text(&name::REASON).unwrap_or("?")
    }

    /// The reason of the last attempt of a record that ran out of retries or reached its deadline.
    pub(super) fn last_failure(&self) -> Option<String> {
        let reason = self
            .parsed(&name::REASON)
            .filter(|reason| matches!(reason, Reason::Exhausted | Reason::Deadline))?;
        // A full history ends with a count like `+7`, and the last failure may be among those.
        let complete = self.text(&name::HISTORY).filter(|text| !text.contains('+'));
        let history: History = complete
            .and_then(|text| text.parse().ok())
            .unwrap_or_default();
        match history.entries().iter().max_by_key(|entry| entry.last) {
            Some(last) => (last.verdict.reason != reason).then(|| last.verdict.reason.to_string()),
            None => http_status(self.text(&name::DETAIL)?).map(|status| format!("http-{status}")),
        }
    }

    /// Whether a worker wrote it, and therefore opened its case in the same transaction.
    pub(crate) fn is_from_worker(&self) -> bool {
        [name::CASE, name::ORIGIN_TIMESTAMP]
            .iter()
            .all(|name| self.text(name).is_some())
    }

    /// The masked detail. The record may be imported, or older than the mask.
    pub(super) fn detail(&self, mask: &Mask) -> Redacted {
        Redactor::new(
            &self.record,
            DecodedParts::default(),
            mask,
            Redaction::Masked,
        )
        .detail(self.text(&name::DETAIL).unwrap_or_default())
    }

    /// How often its record was replayed.
    pub(super) fn replays(&self) -> u32 {
        self.parsed(&name::REPLAYS).unwrap_or(0)
    }

    /// Taken from the header, or else from the schema registry wire format: a zero byte, then the
    /// id.
    pub(super) fn schema_id(&self) -> Option<u32> {
        let framed = || {
            Some(u32::from_be_bytes(
                *self
                    .record
                    .value
                    .as_ref()?
                    .strip_prefix(&[0])?
                    .first_chunk()?,
            ))
        };
        self.parsed(&name::SCHEMA_ID).or_else(framed)
    }
}

/// The status code at the start of a detail like `503 Service Unavailable: try later`.
pub(super) fn http_status(detail: &str) -> Option<&str> {
    let (status, rest) = detail.split_at_checked(3)?;
    let is_status = matches!(status.parse::<u16>(), Ok(100..=599));
    (is_status
        && matches!(
            rest.as_bytes(),
            [] | [b':', b' ', ..] | [b' ', b'A'..=b'Z' | b'<', ..]
        ))
    .then_some(status)
}

/// The headers that identify a source record.
pub(crate) fn origin_headers(origin: &Origin, born: Timestamp) -> [Header; 4] {
    [
        header(name::ORIGIN_TOPIC, &origin.topic),
        header(name::ORIGIN_PARTITION, origin.partition),
        header(name::ORIGIN_OFFSET, origin.offset),
        header(name::ORIGIN_TIMESTAMP, born),
    ]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_exception_of_another_system_cannot_give_a_reserved_reason() {
        let reason = |class: &str| {
            let exception = HeaderName::from_static("kafka_dlt-exception-fqcn");
            let record = Record {
                offset: Offset(0),
                timestamp: Timestamp::from_millis(0),
                key: None,
                value: None,
                headers: vec![header(exception, class)],
                unnamed_headers: 0,
                decoded: None,
            };
            let topic = TopicName::new("orders-dlt");
            let letter = DeadLetter::foreign(&topic, Partition(0), record, None);
            letter.reason().to_owned()
        };
        assert_eq!(reason("shop.Declined"), "declined");
        assert_eq!(reason("shop.Overtaken"), "reserved-reason");
    }
}
