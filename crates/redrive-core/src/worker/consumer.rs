//! Normalises the failures that a team's own consumer publishes, whichever system writes them.
//!
//! Does no IO. If [`FailureCopy::wanted`] names a record, the caller reads it for
//! [`FailureCopy::complete`].

use std::mem;
use std::num::NonZeroU32;

use crate::config::policy::Policy;
use crate::failure::foreign::{ForeignSystem, plain};
use crate::record::class::{Class, OLD_ORIGIN, OTHER_GROUP, Reason, ReasonName};
use crate::record::headers::input::Copied;
use crate::record::headers::report::{FailureReport, REASON, Returned};
use crate::record::headers::{LONGEST_DETAIL, Packer, cut_detail};
use crate::record::position::{Origin, Partition, TopicName};
use crate::record::{Header, Record};
use crate::state::returns::PlacementHash;
use crate::time::Timestamp;

/// Neither the failure nor its origin has the record.
pub const NO_PAYLOAD: Reason = Reason::Named(ReasonName::from_static("no-payload"));
/// The failure is of a returned record, but its task has no record of that return.
pub const UNMATCHED_RETURN: Reason = Reason::Named(ReasonName::from_static("unmatched-return"));
/// The reason of a plain copy that gives none.
const FAILED: ReasonName = ReasonName::from_static("consumer-failed");

/// A failure as the input topic gets it.
#[derive(Clone, Debug)]
pub struct FailureCopy {
    /// The consumer's record, without the publisher's headers. The offset and the timestamp are
    /// those of the failure.
    pub record: Record,
    pub report: FailureReport,
    /// Why `record` is not the whole record, and so must never be returned.
    pub not_copied: Option<Reason>,
    /// Whether the publisher has copied the record. A null value may still have been left out.
    has_payload: bool,
    wants_origin: bool,
    return_to: TopicName,
}

impl FailureCopy {
    /// Reads a record of a source topic. Returns `None` unless the pipeline has `handler.consumer`.
    pub fn of(failure: &Record, policy: &Policy) -> Option<Self> {
        let mut copy = Self::of_any_group(failure, policy)?;
        if copy.report.other_group.is_some() {
            copy.record.key = None;
            copy.record.value = None;
            copy.record.headers = Vec::new();
            copy.record.unnamed_headers = 0;
            copy.not_copied = Some(OTHER_GROUP);
            copy.wants_origin = false;
        }
        Some(copy)
    }

    /// Like [`Self::of`], for a failure that an operator has chosen.
    pub fn of_any_group(failure: &Record, policy: &Policy) -> Option<Self> {
        let (consumer, return_to) = policy.consumer.as_ref().zip(policy.return_to())?;
        let system = ForeignSystem::of(failure);
        let plain = plain::read(&failure.headers, failure.timestamp);
        let published = system.map(|system| system.read(failure));
        let published = published.as_ref();
        let origin = published.and_then(|published| published.origin.clone());
        let reason = plain
            .reason
            .or_else(|| published.map(|published| published.reason.clone()));
        let error = if plain.detail.is_empty()
            && let Some(published) = published
        {
            &published.detail
        } else {
            &plain.detail
        };
        // A plain copy keeps the headers of an earlier failure.
        let is_poison = plain.is_poison
            || !plain.is_given && published.is_some_and(|published| published.is_undecodable);
        let returned = Returned::of(&failure.headers, origin.as_ref(), return_to);
        // Connect names only the connector, which says nothing about an overridden `group.id`.
        let knows_group =
            system != Some(ForeignSystem::Connect) || consumer.group.starts_with("connect-");
        // These name no group, and keep the headers of a record that has failed elsewhere before.
        let may_be_stale = plain.is_given
            || [ForeignSystem::SmallRye, ForeignSystem::CloudStream]
                .into_iter()
                .any(|system| system.has_marker_header(failure));
        // Only the consumer reads `return-to`, whatever its group is called now.
        let is_returned = origin
            .as_ref()
            .is_some_and(|origin| origin.topic == *return_to);
        let group = published.and_then(|published| published.group.as_deref());
        let other_group = group.filter(|group| {
            knows_group && !may_be_stale && !is_returned && *group != consumer.group
        });
        let report = FailureReport {
            class: if is_poison {
                Class::Poison
            } else {
                Class::Transient
            },
            reason: if let Some(Reason::Named(name)) = reason {
                name
            } else {
                FAILED
            },
            detail: located(error, origin.as_ref()),
            retry_after: plain.retry_after,
            origin,
            origin_timestamp: published.and_then(|published| published.origin_timestamp),
            returned,
            other_group: other_group.map(|group| cut_detail(group.to_owned())),
        };
        let mut record = failure.clone();
        if let Some(published) = published {
            record.headers.clone_from(&published.headers);
        }

        let has_payload = published.is_none_or(|published| published.has_payload)
            && (record.key.is_some() || record.value.is_some());
        // Only the origin shows whether a null value is a tombstone, or was left out.
        let is_doubtful = record.value.is_none() && report.origin.is_some();
        let not_copied = if has_payload && !is_doubtful {
            (record.unnamed_headers > 0).then_some(Reason::BadHeaderName)
        } else {
            Some(NO_PAYLOAD)
        };
        if not_copied.is_some() {
            record.value = None;
        }

        // A share group's dead letter never has the record's headers.
        let lacks_headers = system == Some(ForeignSystem::ShareGroup);
        let may_lack_value = record.value.is_none();
        let is_wanted = |origin: &Origin| {
            if origin.topic == *return_to {
                may_lack_value || report.returned == Returned::Unidentified
            } else {
                // Any producer can name any topic.
                (may_lack_value || lacks_headers)
                    && policy
                        .sources
                        .as_ref()
                        .is_some_and(|sources| !sources.is_internal(&origin.topic))
            }
        };
        let wants_origin = report.origin.as_ref().is_some_and(is_wanted);
        Some(Self {
            record,
            report,
            not_copied,
            has_payload,
            wants_origin,
            return_to: return_to.clone(),
        })
    }

    /// The origin whose record would add the payload, the headers or the token of a return.
    pub fn wanted(&self) -> Option<&Origin> {
        if !self.wants_origin {
            return None;
        }
        self.report.origin.as_ref()
    }

    /// For a failure from before a failover. The mirror may have another record at its origin.
    pub fn distrust_origin(&mut self) {
        if mem::take(&mut self.wants_origin) && self.not_copied == Some(NO_PAYLOAD) {
            self.not_copied = Some(OLD_ORIGIN);
        }
    }

    /// Takes the [wanted](Self::wanted) record, or the reason why it cannot be read.
    pub fn complete(&mut self, fetched: Result<Record, String>) {
        let Some(origin) = self.wanted().cloned() else {
            return;
        };
        let is_return = origin.topic == self.return_to;
        let found = match fetched {
            Ok(found) => found,
            Err(_) if self.not_copied != Some(NO_PAYLOAD) => return,
            Err(why) => {
                let detail = format!("its origin cannot be read: {why}; {}", self.report.detail);
                self.report.detail = cut_detail(detail);
                return;
            }
        };
        // A recreated or mirrored topic has another record there. A publisher may serialise a
        // returned value again.
        let is_same = found.key == self.record.key
            && (is_return || self.record.value.is_none() || found.value == self.record.value);
        if self.has_payload && !is_same {
            return;
        }
        self.report.origin_timestamp = Some(found.timestamp);
        if is_return {
            self.report.returned = Returned::of(&found.headers, Some(&origin), &self.return_to);
        }
        self.not_copied = (found.unnamed_headers > 0).then_some(Reason::BadHeaderName);
        self.record = Record {
            offset: self.record.offset,
            timestamp: self.record.timestamp,
            ..found
        };
        if self.not_copied.is_some() {
            self.record.value = None;
        }
    }

    /// The input partition. State is stored by it, so the result must never change.
    pub fn task(&self, partitions: NonZeroU32) -> Partition {
        match self.report.returned {
            Returned::As(token) if token.task.0.unsigned_abs() < partitions.get() => token.task,
            Returned::As(_) | Returned::Unidentified | Returned::Unknown => {
                PlacementHash::of(self.record.key.as_deref(), self.record.value.as_deref())
                    .task(partitions)
            }
        }
    }

    /// The record for the input topic, still with the offset and the timestamp of the failure, which
    /// is at `origin`.
    pub fn into_record(self, origin: Origin) -> Record {
        let copied = Copied {
            origin,
            timestamp: self.record.timestamp,
            not_copied: self.not_copied,
        };
        let headers = copied.headers(&self.record.headers, &mut Packer::default());
        Record {
            headers: self.report.added_to(&headers).to_vec(),
            unnamed_headers: 0,
            ..self.record
        }
    }
}

/// The reason of a failure that a consumer reports under this name, such as that of an exception.
pub fn reason_for(name: &str) -> Option<Reason> {
    let value = Some(name.to_owned().into());
    let name = REASON;
    plain::read(&[Header { name, value }], Timestamp::from_millis(0)).reason
}

/// The consumer's error, shortened so that the origin after it is kept.
fn located(error: &str, origin: Option<&Origin>) -> String {
    let place = origin
        .map(|origin| format!(" (at {origin})"))
        .unwrap_or_default();
    let end = error.floor_char_boundary(LONGEST_DETAIL.saturating_sub(place.len()));
    format!("{}{place}", error.split_at(end).0)
        .trim_start()
        .to_owned()
}

#[cfg(test)]
mod tests;
