//! Tells a preview whether its records could overwrite newer data.

use std::collections::{BTreeMap, BTreeSet};

use crate::client::PipelineClient;
use crate::dlq::dead_letter::DeadLetter;
use crate::dlq::replay::ReplayMode;
use crate::dlq::replay::mirror_place::Places;
use crate::dlq::versions::{OffsetOrder, Versions};
use crate::error::DlqError;
use redrive_core::config::policy::{Equal, OrderKey, OrderMode, OrderPolicy};
use redrive_core::record::completeness::Completeness;
use redrive_core::record::position::{Offset, OffsetRange, Origin, Partition};
use redrive_core::state::guard::{KeyHash, KeyHasher};
use redrive_core::state::source_scan::{LastRecord, SourcePlace, SourceRank, scanned};
use redrive_core::text::count::agreeing;
use redrive_kafka::client::random;

/// `has_unknown_keys` says whether the guard has no state for the key of some record.
pub(super) fn warning(
    order: &OrderPolicy,
    is_forced: bool,
    has_unknown_keys: bool,
    sent_overtaken: u64,
) -> Option<String> {
    if sent_overtaken > 0 {
        let some = agreeing(sent_overtaken, "record is", "records are");
        return Some(format!("this can overwrite newer data: {some} overtaken"));
    }
    let cause = match &order.mode {
        OrderMode::Key | OrderMode::Strict => return None,
        OrderMode::None => "the pipeline has no order",
        _ if is_forced => "--force-version bypasses the guard",
        _ if order.uses_offsets() => return None,
        _ if has_unknown_keys => "the guard has no version for some of the keys",
        OrderMode::Latest(rules) if rules.equal == Equal::Apply => {
            "`order.equal` applies a repeated version"
        }
        OrderMode::Latest(_) | OrderMode::Contiguous(_) => return None,
    };
    Some(format!(
        "if a key has a later record, this can overwrite newer data: {cause}"
    ))
}

/// The warning for a replay that sends `count` dead letters on the promise of later ones. If such a
/// later one has taken effect although it failed, a handler can ignore its repeat, and no result shows that.
pub(super) fn deduplication_warning(count: usize) -> Option<String> {
    (count > 0).then(|| {
        format!(
            "{} sent before a later record of the same key that may have taken effect; a handler that has applied the later one and ignores its repeat keeps the older data",
            agreeing(count, "record is", "records are")
        )
    })
}

/// With `version = "offset"`, the records for which a worker would scan the source.
pub(super) struct Unranked {
    hasher: KeyHasher,
    are_dead_letters: bool,
    has_partial_rows: bool,
    records: Vec<Replayed>,
}

struct Replayed {
    /// Its index in the plan.
    index: usize,
    /// The offset of its dead letter.
    letter: Offset,
    key: KeyHash,
    origin: Origin,
    /// That of its position.
    partition: Partition,
    own: LastRecord,
    /// `None` if partial rows do not affect its rank.
    completeness: Option<Completeness>,
}

/// Why a record would not reach the handler, or must not.
pub(super) enum Prediction {
    Ranked(OffsetOrder),
    /// Its key has a later record in another partition, which its task's scan would not find.
    Unordered(Origin),
}

impl Unranked {
    pub(super) fn new(client: &PipelineClient, mode: ReplayMode) -> Self {
        let are_dead_letters = mode != ReplayMode::Resend;
        let policy = &client.pipeline.policy;
        Self {
            hasher: KeyHasher::new(random()),
            are_dead_letters,
            has_partial_rows: are_dead_letters && policy.partial_rows,
            records: Vec::new(),
        }
    }

    pub(super) fn add(
        &mut self,
        index: usize,
        key: &[u8],
        letter: &DeadLetter,
        versions: &mut Versions<'_>,
    ) {
        let position = letter.position();
        self.records.push(Replayed {
            index,
            letter: letter.place.offset,
            key: self.hasher.hash(key),
            origin: letter.id.origin.clone(),
            partition: position.partition,
            own: LastRecord {
                offset: position.offset,
                timestamp: letter.case.born,
            },
            completeness: self.has_partial_rows.then(|| versions.completeness(letter)),
        });
    }

    /// Reads the source to its end. Returns the predictions by index in the plan.
    pub(super) fn predict(
        mut self,
        client: &PipelineClient,
        places: &Places,
    ) -> Result<BTreeMap<usize, Prediction>, DlqError> {
        let mut absent = BTreeMap::new();
        self.records.retain_mut(|replayed| {
            let order = match places.get(&(replayed.partition, replayed.letter)) {
                None => return true,
                Some(SourcePlace::At(offset)) => {
                    replayed.own.offset = *offset;
                    return true;
                }
                Some(SourcePlace::Superseded) if replayed.completeness.is_none() => {
                    OffsetOrder::Superseded
                }
                Some(SourcePlace::Superseded | SourcePlace::Unknown) => OffsetOrder::Unknown,
            };
            absent.insert(replayed.index, Prediction::Ranked(order));
            false
        });
        let policy = &client.pipeline.policy;
        let keys: BTreeSet<_> = self.records.iter().map(|record| record.key).collect();
        let records = self.records.iter();
        let ranges = later_ranges(client, records.map(|record| (record.partition, record.own)))?;
        let mut last = BTreeMap::new();
        client.logs.read_all(&ranges, |partition, record| {
            let found =
                scanned(policy, &record).map(|(key, written)| (self.hasher.hash(&key), written));
            if let Some((key, written)) = found.filter(|(key, _)| keys.contains(key)) {
                last.insert((key, partition), written);
            }
        })?;
        let has_moved = |replayed: &Replayed| {
            let mut of_key =
                last.range((replayed.key, Partition(0))..=(replayed.key, Partition(i32::MAX)));
            policy.order.key == OrderKey::Record
                && of_key.any(|((_, partition), other)| {
                    *partition != replayed.partition && other.timestamp >= replayed.own.timestamp
                })
        };
        let predictions = self.records.iter().filter_map(|replayed| {
            let last = last.get(&(replayed.key, replayed.partition)).copied();
            let mut rank = SourceRank::of(replayed.own, last, self.are_dead_letters);
            if let Some(own) = replayed.completeness {
                rank = rank.among_partial_rows(own);
            }
            let prediction = match rank {
                SourceRank::Last if has_moved(replayed) => {
                    Prediction::Unordered(replayed.origin.clone())
                }
                SourceRank::Last => return None,
                SourceRank::Superseded => Prediction::Ranked(OffsetOrder::Superseded),
                SourceRank::Unknown => Prediction::Ranked(OffsetOrder::Unknown),
            };
            Some((replayed.index, prediction))
        });
        Ok(predictions.chain(absent).collect())
    }
}

/// The source from these records on, and everything in any partition that can be later than one of
/// them. Empty if there are none.
pub(super) fn later_ranges(
    client: &PipelineClient,
    records: impl Iterator<Item = (Partition, LastRecord)> + Clone,
) -> Result<Vec<OffsetRange>, DlqError> {
    let Some(oldest) = records.clone().map(|(_, own)| own.timestamp).min() else {
        return Ok(Vec::new());
    };
    let mut starts = BTreeMap::new();
    for (partition, own) in records {
        let start = starts.entry(partition).or_insert(own.offset);
        *start = own.offset.min(*start);
    }
    let retained = client.logs.ranges(&client.pipeline.source)?;
    let mut ranges = client.logs.since(retained.clone(), |_| oldest)?;
    for (range, retained) in ranges.iter_mut().zip(retained) {
        let start = starts.get(&range.partition).unwrap_or(&range.from);
        range.from = range.from.min(*start).max(retained.from);
    }
    Ok(ranges)
}
