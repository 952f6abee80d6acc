//! Reads the unfinished records of a source and of the other lanes.

use std::collections::BTreeMap;
use std::num::NonZeroU32;

use super::RepartitionRequest;
use redrive_core::config::policy::{OrderKey, Policy};
use redrive_core::record::Record;
use redrive_core::record::position::{Offset, OffsetRange, Partition, TopicName};
use redrive_core::redact::{Redaction, Redactor};
use redrive_core::state::repartition::{Backlog, Layout};
use redrive_core::text::count::{agreeing, counted};
use redrive_core::time::{Monotonic, format_duration};
use redrive_kafka::client::error::OpsError;
use redrive_kafka::operator::group_info::retry_request;
use redrive_kafka::reader::range_reader::RangeReader;

/// A message lists this many keys.
const LISTED_KEYS: usize = 20;

/// Reads a source topic again and again, and notices the producers that still use the old count.
pub(super) struct SourceScanner<'a> {
    request: &'a RepartitionRequest,
    /// The ends at the previous scan.
    ends: BTreeMap<Partition, Offset>,
    /// When a stranded record last arrived, as far as the scans show.
    stranded_at: Monotonic,
}

pub(super) struct ScannedSource {
    pub(super) backlog: Backlog,
    /// The records that no partition count explains. The backlog has them without their keys.
    unexplained: usize,
}

impl<'a> SourceScanner<'a> {
    pub(super) fn new(request: &'a RepartitionRequest) -> Self {
        Self {
            request,
            ends: BTreeMap::new(),
            stranded_at: (request.clocks)().mono,
        }
    }

    /// All records before `first` are finished, and those after it for which `is_finished` holds.
    pub(super) fn scan(
        &mut self,
        logs: &RangeReader,
        (topic, by): (&TopicName, &OrderKey),
        (layout, before): (Layout, NonZeroU32),
        first: impl Fn(Partition) -> Option<Offset>,
        is_finished: impl Fn(Partition, Offset) -> bool,
    ) -> Result<ScannedSource, OpsError> {
        let whole = logs.ranges(topic)?;
        let ends = BTreeMap::from_iter(whole.iter().map(|range| (range.partition, range.to)));
        let is_finished = |on, offset| Some(offset) < first(on) || is_finished(on, offset);
        let mut backlog = Backlog::new(layout, before, ends.clone());
        let mut unexplained = 0;
        let recent = starting(&whole, |on| {
            let previous = self.ends.get(&on).copied();
            Some(first(on)?.min(previous.unwrap_or(Offset(i64::MAX))))
        });
        logs.read_all(&recent, |on, record| {
            let key = by.placed_by(record.key.as_deref());
            let explained = key.filter(|key| !layout.is_unexplained(key, on));
            let is_new = self.ends.get(&on).is_some_and(|end| record.offset >= *end);
            if is_new && explained.is_some_and(|key| layout.strands(key, on)) {
                self.stranded_at = (self.request.clocks)().mono;
            }
            if !is_finished(on, record.offset) {
                unexplained += usize::from(key != explained);
                backlog.add_unread(on, record.offset, explained, record.timestamp);
            }
        })?;
        self.ends = ends;
        if let Some(oldest) = backlog.oldest_of_moving_keys() {
            logs.read_all(&logs.since(whole, |_| oldest)?, |on, record| {
                if let Some(key) = record.key
                    && is_finished(on, record.offset)
                {
                    backlog.add_finished(on, &key, record.timestamp);
                }
            })?;
        }
        if self.request.accept_misplaced {
            backlog.accept_returned();
        }
        Ok(ScannedSource {
            backlog,
            unexplained,
        })
    }

    /// The wait for the producers, unless they have switched.
    pub(super) fn producers_wait(&self, topic: &TopicName) -> Option<String> {
        let settle = self.request.settle;
        let quiet = (self.request.clocks)().mono.since(self.stranded_at);
        (quiet < settle && !self.request.dry_run).then(|| {
            format!(
                "the producers of `{topic}`, until none has used the old partition count for {}",
                format_duration(settle)
            )
        })
    }
}

impl ScannedSource {
    /// Why the order of the records is not known.
    pub(super) fn refusals(&self, topic: &TopicName, policy: &Policy) -> Vec<String> {
        let returned = Vec::from_iter(self.backlog.returned());
        let returned = (!returned.is_empty()).then(|| {
            format!(
                "in `{topic}`, {} to an old partition, so no order is known: {}\n\
                 hint: pass `--accept-misplaced` to handle their records in any order, and then check \
                 these keys in the handler's data",
                agreeing(returned.len(), "key has returned", "keys have returned"),
                list_keys(&returned, policy)
            )
        });
        let unexplained = (self.unexplained > 0).then(|| {
            format!(
                "`{topic}` has {} that this partitioner would not have put there\n\
                 hint: pass the partitioner that the producers use; if this is correct, pass `--accept-misplaced`",
                counted(self.unexplained, "unread record")
            )
        });
        // With the wrong partitioner, keys only seem to return.
        Vec::from_iter(unexplained.or(returned))
    }
}

/// The counts as "`2` in `orders/0`, `1` in `orders/1`". `None` if there are none.
pub(super) fn list_counts(
    topic: &TopicName,
    counts: impl IntoIterator<Item = (Partition, u64)>,
) -> Option<String> {
    let place = |(on, count)| format!("`{count}` in `{topic}/{on}`");
    let places = Vec::from_iter(counts.into_iter().map(place));
    (!places.is_empty()).then(|| places.join(", "))
}

/// The first keys, with the masks applied.
pub(super) fn list_keys(keys: &[&[u8]], policy: &Policy) -> String {
    let redactor = Redactor::without_record(&policy.dead_letters.mask, Redaction::Masked);
    let shown = |key: &&[u8]| format!("`{}`", redactor.name(&key.escape_ascii().to_string()));
    let listed = Vec::from_iter(keys.iter().take(LISTED_KEYS).map(shown)).join(", ");
    match keys.len().saturating_sub(LISTED_KEYS) {
        0 => listed,
        more => format!("{listed} and {more} more"),
    }
}

fn starting(whole: &[OffsetRange], from: impl Fn(Partition) -> Option<Offset>) -> Vec<OffsetRange> {
    let narrowed = |range: &OffsetRange| OffsetRange {
        from: from(range.partition).map_or(range.from, |offset| offset.clamp(range.from, range.to)),
        ..range.clone()
    };
    whole.iter().map(narrowed).collect()
}
