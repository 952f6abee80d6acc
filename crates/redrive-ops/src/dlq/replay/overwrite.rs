//! Tells a preview whether its records could overwrite newer data.

use std::collections::BTreeMap;
use std::ops::ControlFlow;

use crate::dlq::dead_letter::DeadLetter;
use crate::dlq::{DlqClient, DlqError};
use redrive_core::guard::{KeyHash, KeyHasher};
use redrive_core::policy::{Equal, Guard, OrderPolicy};
use redrive_core::position::{Offset, Partition};
use redrive_core::replay::ReplayResult;
use redrive_core::source_scan::{LastRecord, SourceRank, undecoded_key};
use redrive_kafka::ops::control_client::random;

/// `has_unknown_keys` says whether the guard has no state for the key of some record.
pub(super) fn warning(
    order: &OrderPolicy,
    is_forced: bool,
    has_unknown_keys: bool,
) -> Option<String> {
    let cause = match &order.guard {
        Guard::None if order.holds() => {
            "`park` does not stop an old record, and the pipeline has no guard"
        }
        Guard::None => "the pipeline has no guard",
        _ if is_forced => "--force-version bypasses the guard",
        _ if order.uses_offsets() => return None,
        _ if has_unknown_keys => "the guard has no version for some of the keys",
        Guard::Latest(rules) if rules.equal == Equal::Apply => {
            "`order.equal` applies a repeated version"
        }
        Guard::Latest(_) | Guard::Contiguous(_) => return None,
    };
    Some(format!(
        "if a key has a later record, this can overwrite newer data: {cause}"
    ))
}

/// With `version = "offset"`, the records for which a worker would scan the source.
pub(super) struct Unranked {
    hasher: KeyHasher,
    /// Each with its index in the plan.
    records: Vec<(usize, (Partition, KeyHash), LastRecord)>,
    /// The lowest origin offset in each partition.
    starts: BTreeMap<Partition, Offset>,
}

impl Unranked {
    pub(super) fn new() -> Self {
        Self {
            hasher: KeyHasher::new(random()),
            records: Vec::new(),
            starts: BTreeMap::new(),
        }
    }

    pub(super) fn add(&mut self, index: usize, key: &[u8], letter: &DeadLetter) {
        let (partition, offset) = (letter.id.origin.partition, letter.id.origin.offset);
        let start = self.starts.entry(partition).or_insert(offset);
        *start = offset.min(*start);
        let own = LastRecord {
            offset,
            timestamp: letter.case.born,
        };
        self.records
            .push((index, (partition, self.hasher.hash(key)), own));
    }

    /// Reads the source to its end. Returns the result of each record that would not be handled.
    pub(super) fn predict(
        &self,
        client: &DlqClient,
        are_dead_letters: bool,
    ) -> Result<Vec<(usize, ReplayResult)>, DlqError> {
        if self.records.is_empty() {
            return Ok(Vec::new());
        }
        let mut last: BTreeMap<_, _> = self
            .records
            .iter()
            .map(|(_, key, _)| (*key, None))
            .collect();
        let mut ranges = client.logs.ranges(&client.pipeline.source)?;
        for range in &mut ranges {
            range.from = range
                .from
                .max(*self.starts.get(&range.partition).unwrap_or(&range.to));
        }
        client.logs.read(&ranges, |partition, record| {
            let key = undecoded_key(&client.pipeline.policy.order.key, &record);
            if let Some(last) =
                key.and_then(|key| last.get_mut(&(partition, self.hasher.hash(key))))
            {
                *last = Some(LastRecord::from(&record));
            }
            ControlFlow::Continue(())
        })?;
        let results = self.records.iter().filter_map(|(index, key, own)| {
            match SourceRank::of(*own, *last.get(key)?, are_dead_letters) {
                SourceRank::Last => None,
                SourceRank::Superseded => Some((*index, ReplayResult::Stale)),
                SourceRank::Unknown => Some((*index, ReplayResult::Failed)),
            }
        });
        Ok(results.collect())
    }
}
