//! Lists, expedites and cancels records that wait in retry tiers, and the retries and replays that
//! are stored in the state topic for their tenants.

use std::collections::BTreeMap;
use std::fmt;
use std::ops::ControlFlow;

use crate::client::PipelineClient;
use crate::dlq::DlqError;
use crate::dlq::dead_letter::DeadLetter;
use crate::dlq::filter::FilterArgs;
use crate::dlq::record_reader::RecordReader;
use crate::request::{PrepareError, PreparedRequest};
use redrive_core::config::policy::Guard;
use redrive_core::operator::control::Command;
use redrive_core::record::headers::name;
use redrive_core::record::position::{CommitMark, Offset, OffsetRange, Origin, Partition};
use redrive_core::state::Withdrawn;
use redrive_core::state::deferred::DEFERRED_LANE;
use redrive_core::time::Timestamp;

mod due;
mod stored;

/// A retry or replay that has no fate yet. Displays as `retry.10m/3/17` or `deferred/3/17`.
#[derive(Clone, Debug)]
pub struct PendingRetry {
    /// The label of the tier, or [`DEFERRED_LANE`].
    pub(crate) lane: String,
    /// Its offset in the tier, or its number among the stored records.
    number: Offset,
    /// The earliest time of the next attempt.
    pub due: Timestamp,
    pub letter: DeadLetter,
}

/// An operator action on a pending record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PendingAction {
    Expedite,
    Cancel,
}

/// Selects pending records, by the conditions of a dead letter filter that apply to them.
#[derive(Clone, Debug, Default)]
pub struct PendingSelection {
    /// Its `cases` are the names of pending records.
    pub terms: FilterArgs,
    pub lane: Option<String>,
}

impl PendingSelection {
    /// Checks that the selection may be expedited or cancelled. `all` allows an empty one.
    pub fn check_for_change(&self, all: bool) -> Result<(), PrepareError> {
        if self.terms.is_empty() && self.lane.is_none() && !all {
            return Err(PrepareError::NoFilter);
        }
        Ok(())
    }

    /// The selection as unquoted command-line arguments.
    pub fn words(&self) -> Vec<String> {
        let lane = self.lane.iter().map(|lane| format!("--lane={lane}"));
        self.terms.words().into_iter().chain(lane).collect()
    }
}

/// Reads the records that wait in retry tiers or in the source. It writes nothing.
#[derive(Clone, Copy, Debug)]
pub struct PendingRecords<'a> {
    client: &'a PipelineClient,
}

impl<'a> PendingRecords<'a> {
    pub const fn new(client: &'a PipelineClient) -> Self {
        Self { client }
    }

    /// The `limit` selected records that are due first, and the number of all selected ones.
    pub fn first_pending(
        &self,
        selection: &PendingSelection,
        limit: usize,
    ) -> Result<(Vec<PendingRetry>, usize), DlqError> {
        let (mut first, mut all) = (BTreeMap::new(), 0_usize);
        self.scan(selection, |pending| {
            all += 1;
            first.insert((pending.due, all), pending);
            if first.len() > limit {
                first.pop_last();
            }
        })?;
        Ok((first.into_values().collect(), all))
    }

    /// Prepares a request for each of the first `limit` selected records, and counts the others.
    pub fn prepare_withdrawals(
        &self,
        selection: &PendingSelection,
        action: PendingAction,
        limit: usize,
    ) -> Result<(Vec<PreparedRequest>, usize), DlqError> {
        let (mut requests, mut remaining) = (Vec::new(), 0);
        self.scan(selection, |pending| {
            if requests.len() < limit {
                requests.extend(action.to_request(&pending.to_string()));
            } else {
                remaining += 1;
            }
        })?;
        Ok((requests, remaining))
    }

    /// Whether later versions of a record's key keep waiting after this action.
    pub fn leaves_keys_blocked(&self, action: PendingAction) -> bool {
        action == PendingAction::Cancel
            && matches!(
                self.client.pipeline.policy.order.guard,
                Guard::Contiguous(_)
            )
    }

    pub(crate) fn scan(
        &self,
        PendingSelection { terms, lane }: &PendingSelection,
        mut each: impl FnMut(PendingRetry),
    ) -> Result<(), DlqError> {
        let of_case = [&terms.state, &terms.owner, &terms.replayed_by];
        if !terms.group.is_empty() || of_case.iter().any(|term| term.is_some()) {
            return Err(DlqError::Input(
                "a waiting record has no case\nhint: leave out --group, --state, --owner and --replayed-by"
                    .to_owned(),
            ));
        }
        let (names, lane) = (&terms.cases, lane.as_deref());
        let conditions = FilterArgs {
            cases: Vec::new(),
            ..terms.clone()
        };
        let filter = &conditions.read(&[], self.client.now())?;
        let named = |name: &String| {
            Origin::read(name).ok_or_else(|| {
                DlqError::Input(format!(
                    "`{name}` is not the name of a pending record, like `retry.10m/3/17`"
                ))
            })
        };
        let names: Vec<Origin> = names.iter().map(named).collect::<Result<_, _>>()?;
        let tiers = [
            self.client.pipeline.tiers.clone(),
            self.client.logs.removed_tiers()?,
        ]
        .concat();
        let mut asked = lane
            .into_iter()
            .chain(names.iter().map(|name| name.topic.as_str()));
        let is_known = |word| word == DEFERRED_LANE || tiers.iter().any(|tier| tier.label == word);
        if let Some(unknown) = asked.find(|word| !is_known(*word)) {
            let known = tiers
                .iter()
                .map(|tier| tier.label.as_str())
                .collect::<Vec<_>>()
                .join("`, `");
            return Err(DlqError::Input(format!(
                "there is no tier `{unknown}`\nhint: available tiers: `{known}`"
            )));
        }
        let withdrawn = self.withdrawn()?;
        for tier in tiers
            .iter()
            .filter(|tier| lane.is_none_or(|lane| lane == tier.label))
        {
            let topic = &tier.topic.name;
            let named = |task| {
                names
                    .iter()
                    .filter(move |name| name.topic.as_str() == tier.label && name.partition == task)
                    .map(|name| name.offset)
            };
            let mut ranges = self.client.logs.ranges(topic)?;
            let partitions: Vec<_> = ranges.iter().map(|range| range.partition).collect();
            let committed = self.client.logs.progress(&tier.label, topic, &partitions)?;
            for range in &mut ranges {
                range.from = committed
                    .get(&range.partition)
                    .map_or(range.from, |progress| range.from.max(progress.next));
                if !names.is_empty() {
                    range.from = range
                        .from
                        .max(named(range.partition).min().unwrap_or(range.to));
                    range.to = range
                        .to
                        .min(named(range.partition).max().map_or(range.to, Offset::next));
                }
            }
            self.client.logs.read(&ranges, |task, record| {
                let (offset, lane_due) = (record.offset, record.timestamp.plus(tier.delay));
                if committed
                    .get(&task)
                    .is_some_and(|progress| progress.is_committed(offset))
                {
                    return ControlFlow::Continue(());
                }
                let letter = DeadLetter::new(topic, task, record);
                let is_gone = withdrawn.get(&task).is_some_and(|notes| {
                    notes.0.get(&(tier.label.clone(), offset)) == Some(&letter.id.origin)
                });
                if !is_gone
                    && (names.is_empty() || named(task).any(|named| named == offset))
                    && RecordReader::new(self.client).matches_record(filter, &letter)
                {
                    let due = letter
                        .parsed(&name::DUE)
                        .map_or(lane_due, Timestamp::from_millis)
                        .max(lane_due);
                    each(PendingRetry {
                        lane: tier.label.clone(),
                        number: offset,
                        due,
                        letter,
                    });
                }
                ControlFlow::Continue(())
            })?;
        }
        let is_named = |name: &Origin| name.topic.as_str() == DEFERRED_LANE;
        if lane.is_some_and(|lane| lane != DEFERRED_LANE)
            || !names.is_empty() && !names.iter().any(is_named)
        {
            return Ok(());
        }
        stored::scan(self.client, |pending| {
            let at = (pending.letter.place.partition, pending.number);
            let is_it = |name: &Origin| is_named(name) && (name.partition, name.offset) == at;
            if (names.is_empty() || names.iter().any(is_it))
                && RecordReader::new(self.client).matches_record(filter, &pending.letter)
            {
                each(pending);
            }
        })
    }

    /// The withdrawn records that their tiers have not passed yet. Reads only the tasks whose
    /// offset metadata may have any.
    fn withdrawn(&self) -> Result<BTreeMap<Partition, Withdrawn>, DlqError> {
        let ranges = state_ranges(self.client, |mark| mark.has_withdrawals)?;
        let mut notes: BTreeMap<Partition, Withdrawn> = BTreeMap::new();
        self.client.logs.read(&ranges, |task, record| {
            notes
                .entry(task)
                .or_default()
                .take(record.key.as_deref(), record.value.as_deref());
            ControlFlow::Continue(())
        })?;
        Ok(notes)
    }
}

impl PendingAction {
    /// The request for the named record, or `None` if the name is invalid.
    pub fn to_request(self, name: &str) -> Option<PreparedRequest> {
        let Origin {
            topic,
            partition,
            offset,
        } = Origin::read(name)?;
        let command = match self {
            Self::Expedite => Command::Expedite {
                lane: topic.to_string(),
                offset,
            },
            Self::Cancel => Command::Cancel {
                lane: topic.to_string(),
                offset,
            },
        };
        Some(PreparedRequest {
            subject: name.to_owned(),
            obstacle: None,
            task: partition,
            command,
            then: None,
        })
    }
}

impl fmt::Display for PendingRetry {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "{}/{}/{}",
            self.lane, self.letter.place.partition, self.number
        )
    }
}

/// The partitions of the state topic whose tasks have no commit mark, or one that `is_wanted`.
fn state_ranges(
    client: &PipelineClient,
    is_wanted: impl Fn(CommitMark) -> bool,
) -> Result<Vec<OffsetRange>, DlqError> {
    let mut ranges = client.logs.ranges(&client.pipeline.state.name)?;
    let tasks = ranges.iter().map(|range| range.partition);
    let marks = client.logs.committed(&client.pipeline.source, tasks)?;
    ranges.retain(|range| {
        let mark = marks.get(&range.partition).and_then(|(_, mark)| *mark);
        mark.is_none_or(&is_wanted)
    });
    Ok(ranges)
}
