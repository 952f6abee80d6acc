//! Reasons why a result is incomplete or unreliable. They are collected while topics are read, and
//! reported with the result.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::fmt;

use serde::Serialize;
use serde_json::{Value, json};
use utoipa::ToSchema;

use redrive_core::record::position::{OffsetRange, Partition, TopicName};
use redrive_core::text::count::agreeing;
use redrive_core::time::Timestamp;
use redrive_kafka::client::config::Isolation;
use redrive_kafka::reader::range_reader::RangeReader;
use redrive_topology::model::{Pipeline, Topology};

/// One such reason.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, ToSchema)]
#[serde(tag = "kind", rename_all = "kebab-case")]
#[schema(as = WarningCause)]
pub enum Warning {
    /// The offsets from the last stable offset `from` up to the high watermark `to` could not be
    /// read.
    OpenTransaction {
        topic: String,
        partition: i32,
        from: i64,
        to: i64,
    },
    /// The cases topic has no history for some dead letters. `newest` is when the last of them was
    /// written, in epoch milliseconds. `expired` means that it is older than the retention of the
    /// cases topic.
    HistoryLost {
        topic: String,
        partition: i32,
        newest: i64,
        expired: bool,
    },
    /// Some keys could not be compared with the filter, because the schema registry is unavailable.
    KeysNotDecoded { error: String },
    /// No recent source record has the tenant of a pause. `nearest` is a similar name that one has,
    /// unless names are masked.
    UnknownTenant { nearest: Option<String> },
    /// This many of the selected records count as overtaken only because the search of the source
    /// cannot tell.
    MaybeOvertaken { records: usize },
}

/// The open transactions that hide the end of a topic, for callers that read it without a
/// [`PipelineClient`](crate::client::PipelineClient). Call it before the read. Errors are ignored:
/// the read reports its own.
pub fn open_transactions(
    topology: &Topology,
    pipeline: &Pipeline,
    topic: &TopicName,
) -> Vec<Warning> {
    let hidden = RangeReader::open(&topology.kafka, pipeline, Isolation::Committed)
        .and_then(|logs| logs.ranges(topic).map(|_| logs.hidden()));
    hidden
        .unwrap_or_default()
        .into_iter()
        .map(Warning::from)
        .collect()
}

/// Collects the warnings that Kafka's offsets do not show.
#[derive(Debug, Default)]
pub(crate) struct ReadWarnings {
    /// By task, the time of the newest dead letter that was found without the history of its case.
    history_lost: RefCell<BTreeMap<Partition, Timestamp>>,
    /// The registry's error, if a key could not be decoded for a filter.
    key_error: RefCell<Option<String>>,
    pub(crate) unknown_tenant: RefCell<Option<Warning>>,
    /// The count of [`Warning::MaybeOvertaken`].
    pub(crate) maybe_overtaken: Cell<usize>,
}

impl ReadWarnings {
    pub(crate) fn note_history_lost(&self, task: Partition, written: Timestamp) {
        let mut lost = self.history_lost.borrow_mut();
        lost.entry(task)
            .and_modify(|newest| *newest = written.max(*newest))
            .or_insert(written);
    }

    pub(crate) fn note_key_error(&self, error: String) {
        self.key_error.replace(Some(error));
    }

    pub(crate) fn key_error(&self) -> Option<String> {
        self.key_error.borrow().clone()
    }

    pub(crate) fn list(&self, pipeline: &Pipeline, now: Timestamp) -> Vec<Warning> {
        let kept_since = now.minus(pipeline.policy.dead_letters.cases_retention());
        let lost = self.history_lost.borrow();
        let lost = lost.iter().map(|(partition, newest)| Warning::HistoryLost {
            topic: pipeline.cases.name.to_string(),
            partition: partition.0,
            newest: newest.as_millis(),
            expired: *newest < kept_since,
        });
        let not_decoded = self
            .key_error()
            .map(|error| Warning::KeysNotDecoded { error });
        let unknown_tenant = self.unknown_tenant.borrow().clone();
        let records = self.maybe_overtaken.get();
        let maybe_overtaken = (records > 0).then_some(Warning::MaybeOvertaken { records });
        lost.chain(not_decoded)
            .chain(unknown_tenant)
            .chain(maybe_overtaken)
            .collect()
    }

    pub(crate) fn clear(&self) {
        self.history_lost.take();
        self.key_error.take();
        self.unknown_tenant.take();
        self.maybe_overtaken.take();
    }
}

impl Warning {
    /// The next step for the operator.
    pub const fn hint(&self) -> &'static str {
        match self {
            Self::OpenTransaction { .. } => {
                "try again after the transaction ends; the broker aborts it after its producer's `transaction.timeout.ms`"
            }
            Self::HistoryLost { .. } => {
                "the audit topic lists earlier replays and closed cases; a replay skips these cases unless you pass --ignore-lost-history"
            }
            Self::KeysNotDecoded { .. } => "try again later, or pass the key's bytes as base64:…",
            Self::UnknownTenant { .. } => {
                "check the name; a pause accepts any name, and lasts until you resume that name"
            }
            Self::MaybeOvertaken { .. } => {
                "the handler may have no newer data for them; check that, for example with `redrive trace --key KEY`, before you close them"
            }
        }
    }
}

impl From<OffsetRange> for Warning {
    fn from(
        OffsetRange {
            topic,
            partition,
            from,
            to,
        }: OffsetRange,
    ) -> Self {
        Self::OpenTransaction {
            topic: topic.to_string(),
            partition: partition.0,
            from: from.0,
            to: to.0,
        }
    }
}

impl fmt::Display for Warning {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::OpenTransaction {
                topic,
                partition,
                from,
                to,
            } => write!(
                f,
                "the result is incomplete: an open transaction hides offsets {from} to {} of `{topic}/{partition}`",
                to.saturating_sub(1)
            ),
            Self::HistoryLost {
                topic,
                partition,
                newest,
                expired,
            } => write!(
                f,
                "`{topic}/{partition}` has no history for dead letters written until {}: {}, \
                 so cases that are shown as open may already be replayed or closed",
                Timestamp::from_millis(*newest).to_rfc3339(),
                if *expired {
                    "they are older than the topic's retention"
                } else {
                    "the topic was recreated or truncated"
                }
            ),
            Self::UnknownTenant { nearest } => {
                f.write_str("no recent record has this tenant")?;
                nearest
                    .iter()
                    .try_for_each(|name| write!(f, "; did you mean `{}`?", name.escape_debug()))
            }
            Self::MaybeOvertaken { records } => write!(
                f,
                "{} as overtaken only because the search of the source cannot tell",
                agreeing(*records, "record counts", "records count")
            ),
            Self::KeysNotDecoded { error } => {
                write!(
                    f,
                    "the result is incomplete: cannot decode keys or tenants: {error}"
                )
            }
        }
    }
}

/// A warning with its text.
#[derive(Debug, Serialize, ToSchema)]
#[schema(as = Warning)]
pub(crate) struct DescribedWarning {
    #[serde(flatten)]
    cause: Warning,
    message: String,
    hint: &'static str,
}

/// Adds the field `warnings` to a JSON object, if there are any.
pub fn attach(warnings: &[Warning], result: &mut Value) {
    let described = |warning: &Warning| {
        json!(DescribedWarning {
            cause: warning.clone(),
            message: warning.to_string(),
            hint: warning.hint(),
        })
    };
    if let Some(fields) = result.as_object_mut()
        && !warnings.is_empty()
    {
        fields.insert(
            "warnings".to_owned(),
            warnings.iter().map(described).collect(),
        );
    }
}
