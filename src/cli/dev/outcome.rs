//! The committed outcome of a record, and its line on stdout.

use std::fmt;

use bytes::Bytes;

use crate::cli::table::{cut, escape_control};
use crate::cli::write_header::header;
use redrive_core::record::HeaderName;
use redrive_core::record::envelope::Envelope;
use redrive_core::record::headers::{job, name};
use redrive_core::record::position::{Lane, Offset, Origin, Partition, TopicName};
use redrive_core::worker::event::{Dropped, Target, Write};
use redrive_engine::Disposition;
use redrive_topology::model::Pipeline;

/// Longer values and details are truncated, so that a line stays readable.
const MAX_CHARS: usize = 200;

#[derive(Debug)]
pub(super) struct Outcome {
    pub(super) origin: Origin,
    pub(super) kind: OutcomeKind,
}

#[derive(Debug)]
pub(super) enum OutcomeKind {
    Output {
        topic: TopicName,
        value: Option<Bytes>,
    },
    /// The record was written to this topic, for a team's own consumer.
    Returned(TopicName),
    /// The handler succeeded, and no output was written.
    Success,
    Filtered,
    Retry {
        tier: String,
        cause: String,
    },
    /// Its job is open.
    Accepted,
    Held,
    Deferred,
    Dropped(Dropped),
    StaleOutput {
        topic: TopicName,
        value: Option<Bytes>,
    },
    DeadLetter {
        case: String,
        cause: String,
    },
}

impl OutcomeKind {
    /// Returns one outcome for each line of a committed record. `copies` has the case and the cause
    /// as they were written.
    pub(super) fn of(
        fate: Disposition,
        envelope: &Envelope,
        copies: &mut Vec<WrittenCopy>,
        pipeline: &Pipeline,
    ) -> Vec<Self> {
        let policy = &pipeline.policy;
        let mut take_copy = |target| {
            let is_own =
                |copy: &mut WrittenCopy| copy.target == target && copy.origin == envelope.origin;
            let copy = copies.extract_if(.., is_own).next();
            copy.map(|copy| (copy.case, copy.cause)).unwrap_or_default()
        };
        if let (Disposition::Emit(_), Some(topic)) = (&fate, policy.return_to()) {
            return vec![Self::Returned(topic.clone())];
        }
        let kind = match fate {
            Disposition::Emit(outputs) => {
                let written = outputs.into_iter().filter_map(|output| {
                    let target = policy.outputs.target_of(&output.to)?;
                    let topic = policy.outputs.topic_of(target)?.clone();
                    let value = output.value;
                    Some(Self::Output { topic, value })
                });
                let written: Vec<_> = written.collect();
                if !written.is_empty() {
                    return written;
                }
                Self::Success
            }
            Disposition::Filtered => Self::Filtered,
            Disposition::Hop { tier, .. } | Disposition::Wait { tier, .. }
                if job::is_open(envelope) =>
            {
                take_copy(Target::Tier(tier));
                Self::Accepted
            }
            Disposition::Retry { tier, .. }
            | Disposition::Hop { tier, .. }
            | Disposition::Wait { tier, .. } => {
                let (_, cause) = take_copy(Target::Tier(tier));
                let tier = pipeline.label_of(Lane::Tier(tier)).to_owned();
                Self::Retry { tier, cause }
            }
            Disposition::Hold { .. } => Self::Held,
            Disposition::Defer | Disposition::Store { .. } => Self::Deferred,
            Disposition::DeadLetter(_) => {
                let (case, cause) = take_copy(Target::DeadLetter);
                Self::DeadLetter { case, cause }
            }
            Disposition::Drop(reason) => match policy.order.stale_output() {
                Some(topic) if reason == Dropped::Stale => Self::StaleOutput {
                    topic: topic.clone(),
                    value: envelope.value.clone(),
                },
                _ => Self::Dropped(reason),
            },
            Disposition::Answered(_) => return Vec::new(),
        };
        vec![kind]
    }
}

/// The headers of a record that a transaction copies, such as a retry or a dead letter.
#[derive(Debug)]
pub(super) struct WrittenCopy {
    target: Target,
    origin: Origin,
    case: String,
    cause: String,
}

impl WrittenCopy {
    pub(super) fn of(write: &Write) -> Option<Self> {
        let text = |name: &HeaderName| header(write, name).map(String::from_utf8_lossy);
        let cause = Vec::from_iter([name::REASON, name::DETAIL].iter().filter_map(text));
        Some(Self {
            target: write.target,
            origin: Origin {
                topic: TopicName::new(&text(&name::ORIGIN_TOPIC)?),
                partition: Partition(text(&name::ORIGIN_PARTITION)?.parse().ok()?),
                offset: Offset(text(&name::ORIGIN_OFFSET)?.parse().ok()?),
            },
            case: text(&name::CASE).unwrap_or_default().into_owned(),
            cause: cause.join(": "),
        })
    }
}

impl fmt::Display for Outcome {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let with = |subject: &str, text: &str| match text {
            "" => subject.to_owned(),
            text => format!("{subject}: {}", escape_control(&cut(text, MAX_CHARS))),
        };
        let (label, text) = match &self.kind {
            OutcomeKind::Output { topic, value } => {
                let value = value
                    .as_deref()
                    .map_or("(tombstone)".into(), String::from_utf8_lossy);
                ("output", with(topic.as_str(), &value))
            }
            OutcomeKind::Returned(topic) => ("returned", topic.to_string()),
            OutcomeKind::Success => ("success", "no output".to_owned()),
            OutcomeKind::Filtered => ("filtered", "the handler was not called".to_owned()),
            OutcomeKind::Retry { tier, cause } => ("retry", with(tier, cause)),
            OutcomeKind::Accepted => ("in progress", "polling its job".to_owned()),
            OutcomeKind::Held => ("held", "waits for an earlier record of its key".to_owned()),
            OutcomeKind::Deferred => ("deferred", "is read again when it can be called".to_owned()),
            OutcomeKind::Dropped(Dropped::Withdrawn) => (
                "dropped",
                "expedited or cancelled, or its case is no longer open".to_owned(),
            ),
            OutcomeKind::Dropped(reason) => ("dropped", reason.as_str().to_owned()),
            OutcomeKind::StaleOutput { topic, .. } => {
                ("dropped", format!("stale, copied to {}", topic.as_str()))
            }
            OutcomeKind::DeadLetter { case, cause } => {
                ("dead letter", with(&format!("case {case}"), cause))
            }
        };
        write!(f, "{}  {label:11}  {text}", self.origin)
    }
}
