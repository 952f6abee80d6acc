//! The decisions of the copier of a pipeline with `sources`: where a topic starts, which partitions
//! are fetched, where a record goes, and which offsets are committed.
//!
//! A [`Copier`] lives as long as every transaction commits. Its driver initialises the
//! transactional id, reads the stable offsets, creates it, and then repeats:
//!
//! 1. Every [`DISCOVERY_INTERVAL`]: [`Copier::discover`], and for each topic that it returns
//!    [`Copier::plan`], [`Plan::keeping_tasks`] and [`Copier::adopt`].
//! 2. If [`Copier::needs_progress`]: [`Copier::on_progress`].
//! 3. For each topic in [`Copier::needs_ends`]: [`Copier::on_ends`].
//! 4. Apply [`Copier::fetch_changes`].
//! 5. [`Copier::admit`] the records of [`Copier::next_merged`] and the fetched ones, and commit their
//!    copies with [`Copier::take_offsets`]. If [`Copier::is_merging`], [`Copier::queue`] a fetched record
//!    instead.
//!
//! After a failed or doubtful transaction, the driver drops it and starts again.

use std::collections::{BTreeMap, BTreeSet};
use std::mem;
use std::num::NonZeroU32;
use std::sync::Arc;
use std::time::Duration;

use crate::config::sources::{Placement, Sources};
use crate::record::Record;
use crate::record::position::{Offset, Origin, Partition, TopicId, TopicName};
use crate::time::Monotonic;
use crate::worker::consumer::FailureCopy;

mod fit;
mod growth;
mod lead;
mod list_mark;
mod mark;
mod merge;
mod placement;
mod plan;
mod refusals;

pub use fit::PartitionerFit;
pub use growth::TopicGrowth;
use lead::Lead;
pub use lead::{InputProgress, LEAD_RECORDS};
pub use list_mark::{
    Beginning, LIST_BYTES, LIST_PARTITION, StartProgress, complete_list_mark, earlier_list,
};
use list_mark::{GrownTopics, IdleTopics};
pub use mark::CopyMark;
use merge::Merge;
pub use placement::place;
use plan::Cursor;
pub use plan::{PartitionFacts, Plan, StoredOffset, Trouble, Unfinished, group_start};
pub use refusals::{Form, Refusals};

pub const DISCOVERY_INTERVAL: Duration = Duration::from_secs(5);

/// How long an offset that has only passed transaction markers waits for a transaction with copies.
const PASSED_DELAY: Duration = Duration::from_secs(1);

#[derive(Clone, Debug)]
pub struct CopierSettings {
    pub sources: Arc<Sources>,
    pub input: TopicName,
    /// The actual partition count of the input topic.
    pub partitions: NonZeroU32,
    /// [`LEAD_RECORDS`]. The simulation lowers it.
    pub lead_records: u64,
    /// How often all offsets are committed, so that none expires.
    pub recommit: Duration,
    /// The longest stored list of sources: [`LIST_BYTES`], or less once the brokers have refused one.
    pub list_bytes: usize,
}

/// A source topic in the cluster's metadata.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Listed {
    pub id: Option<TopicId>,
    pub partitions: usize,
}

/// Changes to the fetched partitions. `close` is applied first, and discards what was prefetched.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct FetchChanges {
    pub close: Vec<(TopicName, Partition)>,
    pub open: Vec<Origin>,
}

#[derive(Debug)]
pub struct Copier {
    settings: CopierSettings,
    listed: BTreeMap<TopicName, Listed>,
    topics: BTreeMap<TopicName, Topic>,
    /// Those of `topics` that have grown recently, and are not suspended.
    merges: BTreeMap<TopicName, Merge>,
    /// The topics of the first discovery that are not new and not adopted yet.
    older: Option<BTreeMap<TopicName, (Option<TopicId>, Beginning)>>,
    suspended: BTreeMap<TopicName, Monotonic>,
    idle: IdleTopics,
    grown: GrownTopics,
    /// The metadata at [`LIST_PARTITION`].
    list_mark: Option<String>,
    is_list_outdated: bool,
    was_input_used: bool,
    lead: Lead,
    /// The topics whose fetches may have to change.
    changed: BTreeSet<TopicName>,
    closed: Vec<(TopicName, Partition)>,
    uncommitted: BTreeSet<TopicName>,
    /// The offsets of refused topics, for the next transaction.
    notes: Vec<(Origin, String)>,
    commit_at: Option<Monotonic>,
    recommit_at: Monotonic,
}

#[derive(Debug)]
struct Topic {
    mark: CopyMark,
    cursors: Vec<Cursor>,
    is_suspended: bool,
}

impl Topic {
    fn cursor(&mut self, partition: Partition) -> Option<&mut Cursor> {
        self.cursors.get_mut(usize::try_from(partition.0).ok()?)
    }

    /// Returns whether the partition has moved forward.
    fn advance(&mut self, partition: Partition, to: Offset) -> bool {
        let Some(cursor) = self.cursor(partition).filter(|cursor| cursor.next < to) else {
            return false;
        };
        cursor.next = to;
        cursor.is_uncommitted = true;
        true
    }

    /// Whether the next record that is fetched from this partition follows the last one.
    fn is_reading(&mut self, partition: Partition) -> bool {
        let cursor = self.cursor(partition);
        cursor.is_some_and(|cursor| cursor.is_open && !cursor.is_interrupted) && !self.is_suspended
    }
}

impl Copier {
    /// `list_mark` is the metadata of the group's offset for [`LIST_PARTITION`] of the input topic.
    /// `input` has one entry for each partition of that topic.
    pub fn new(
        settings: CopierSettings,
        list_mark: Option<String>,
        input: &[InputProgress],
        now: Monotonic,
    ) -> Self {
        Self {
            listed: BTreeMap::new(),
            topics: BTreeMap::new(),
            merges: BTreeMap::new(),
            older: None,
            suspended: BTreeMap::new(),
            idle: IdleTopics::read(list_mark.as_deref()),
            grown: GrownTopics::read(list_mark.as_deref()),
            list_mark,
            is_list_outdated: false,
            was_input_used: input.iter().any(|progress| progress.end > Offset(0)),
            lead: Lead::new(settings.lead_records, input, now),
            changed: BTreeSet::new(),
            closed: Vec::new(),
            uncommitted: BTreeSet::new(),
            notes: Vec::new(),
            commit_at: None,
            recommit_at: now,
            settings,
        }
    }

    /// Takes all topics that exist and match, and returns those that need a [`Self::plan`]. Every
    /// admitted record must be committed by now.
    pub fn discover(
        &mut self,
        listed: BTreeMap<TopicName, Listed>,
        now: Monotonic,
    ) -> Vec<TopicName> {
        if self.older.is_none() {
            let mark = self.list_mark.as_deref();
            let list = &self.settings.sources.list;
            let beginning = list_mark::reader(mark, list, self.was_input_used);
            let all = listed
                .iter()
                .map(|(name, topic)| (name.clone(), (topic.id, beginning(name))));
            self.older = Some(
                all.filter(|(_, (_, beginning))| *beginning != Beginning::New)
                    .collect(),
            );
        }
        self.topics.retain(|name, topic| {
            let is_same = listed.get(name).is_some_and(|listed| {
                listed.id == topic.mark.topic && listed.partitions <= topic.cursors.len()
            });
            let stays = is_same && !topic.is_suspended;
            if !stays {
                self.is_list_outdated |= self.idle.set(name, topic.mark.topic, true);
                self.merges.remove(name);
                let open = (0..)
                    .zip(&topic.cursors)
                    .filter(|(_, cursor)| cursor.is_open);
                self.closed
                    .extend(open.map(|(number, _)| (name.clone(), Partition(number))));
            }
            stays
        });
        self.suspended.retain(|_, until| *until > now);
        self.is_list_outdated |= self.listed != listed;
        self.listed = listed;
        let is_due = |name: &&TopicName| {
            !self.topics.contains_key(*name) && !self.suspended.contains_key(*name)
        };
        self.listed.keys().filter(is_due).cloned().collect()
    }

    /// Where this topic starts if it has no offsets.
    pub fn beginning(&self, topic: &TopicName) -> Beginning {
        let older = self.older.as_ref().and_then(|older| older.get(topic));
        let same = older.filter(|(id, _)| {
            self.listed
                .get(topic)
                .is_some_and(|listed| listed.id == *id)
        });
        same.map_or(Beginning::New, |(_, beginning)| *beginning)
    }

    /// Decides the offsets of a discovered topic from the facts about each of its partitions.
    ///
    /// # Errors
    ///
    /// The topic cannot be copied now. The next discovery returns it again.
    pub fn plan(&self, topic: &TopicName, facts: &[PartitionFacts]) -> Result<Plan, Trouble> {
        let id = self.listed.get(topic).ok_or(Trouble::Missing)?.id;
        // Later partitions may lack offsets because they are new.
        let mark = facts
            .iter()
            .find_map(|facts| CopyMark::read(&facts.stored.as_ref()?.metadata));
        let mut first = (0..mark.map_or(1, |mark| mark.first_count.get())).zip(facts);
        let may_have_expired =
            first.any(|(_, facts)| facts.stored.is_none()) && self.idle.contains(topic, id);
        let beginning = if may_have_expired {
            Beginning::Unknown
        } else {
            self.beginning(topic)
        };
        let mut plan = Plan::new(topic, id, beginning, facts)?;
        if mark.is_none() {
            self.grown.restore(topic, &mut plan.mark);
        }
        // Otherwise a tool has only chosen where the topic starts.
        if self.was_input_used && beginning != Beginning::Start {
            let partitions = (0..).map(Partition).zip(facts);
            plan.reset = partitions
                .filter_map(|(partition, facts)| Some((partition, facts.reset_to()?)))
                .collect();
        }
        Ok(plan)
    }

    /// Keeps a topic with [`Trouble::PastEnd`] refused after it has grown past its offsets.
    pub fn note_past_end(&mut self, topic: &TopicName, facts: &[PartitionFacts]) {
        for (partition, facts) in (0..).map(Partition).zip(facts) {
            if let Some(StoredOffset { next, metadata }) = facts.past_end_note() {
                let origin = Origin {
                    topic: topic.clone(),
                    partition,
                    offset: next,
                };
                self.notes.push((origin, metadata));
            }
        }
    }

    /// This topic has had offsets. If they expire before it is adopted, it does not count as new.
    pub fn remember(&mut self, topic: &TopicName, id: Option<TopicId>) {
        self.is_list_outdated |= self.idle.set(topic, id, true);
    }

    /// Starts to copy a topic. Its new offsets are due at once.
    pub fn adopt(&mut self, plan: Plan, now: Monotonic) {
        let name = plan.topic;
        let older = self.older.as_mut().and_then(|older| older.remove(&name));
        self.is_list_outdated |= self.idle.set(&name, plan.mark.topic, false) || older.is_some();
        let has_grown = usize::try_from(plan.mark.first_count.get()) != Ok(plan.cursors.len());
        if has_grown && self.settings.sources.placement == Placement::SourcePartition {
            self.is_list_outdated |= self.grown.set(&name, &plan.mark);
        }
        if let Some(from) = plan.mark.merged_from {
            let next = Vec::from_iter(plan.cursors.iter().map(|cursor| cursor.next));
            let merge = Merge::new(from, &next, self.merges.len(), now);
            self.merges.insert(name.clone(), merge);
        }
        let topic = Topic {
            mark: plan.mark,
            cursors: plan.cursors,
            is_suspended: false,
        };
        self.topics.insert(name.clone(), topic);
        self.changed.insert(name.clone());
        self.commit_by(&name, now);
    }

    /// Stops copying a topic. The first discovery from `until` on returns it again.
    pub fn suspend(&mut self, name: &TopicName, until: Monotonic) {
        if let Some(topic) = self.topics.get_mut(name) {
            topic.is_suspended = true;
            self.merges.remove(name);
            self.changed.insert(name.clone());
        }
        self.suspended.insert(name.clone(), until);
    }

    /// The topic's id at the last discovery.
    pub fn id_of(&self, name: &TopicName) -> Option<TopicId> {
        self.listed.get(name)?.id
    }

    /// Whether a topic is still as it was at the last discovery.
    pub fn is_unchanged(&self, name: &TopicName, now: Listed) -> bool {
        let listed = self.listed.get(name);
        listed.is_some_and(|listed| listed.id == now.id && listed.partitions >= now.partitions)
    }

    /// The next offset of each partition of an adopted topic.
    pub fn positions(&self, name: &TopicName) -> impl Iterator<Item = (Partition, Offset)> {
        let cursors = self
            .topics
            .get(name)
            .into_iter()
            .flat_map(|topic| &topic.cursors);
        (0..).map(Partition).zip(cursors.map(|cursor| cursor.next))
    }

    pub fn fetch_changes(&mut self) -> FetchChanges {
        // The first transaction has no copies. If it were aborted, they would make the input topic
        // look used, and every source look as if its offsets had expired.
        if self.list_mark.is_none() && !self.was_input_used {
            return FetchChanges::default();
        }
        let mut close = mem::take(&mut self.closed);
        let mut open = Vec::new();
        for name in mem::take(&mut self.changed) {
            let Some(topic) = self.topics.get_mut(&name) else {
                continue;
            };
            let may_fetch = !topic.is_suspended && !self.lead.is_held(&name);
            let merge = self.merges.get(&name);
            for (partition, cursor) in (0..).map(Partition).zip(&mut topic.cursors) {
                let is_interrupted = mem::take(&mut cursor.is_interrupted);
                let wanted = match merge {
                    Some(merge) => merge.fetch_from(partition, cursor.is_open && !is_interrupted),
                    None => may_fetch.then_some(cursor.next),
                };
                if cursor.is_open && (is_interrupted || wanted.is_none()) {
                    close.push((name.clone(), partition));
                }
                if let Some(offset) = wanted
                    && (is_interrupted || !cursor.is_open)
                {
                    open.push(Origin {
                        topic: name.clone(),
                        partition,
                        offset,
                    });
                }
                cursor.is_open = wanted.is_some();
            }
        }
        FetchChanges { close, open }
    }

    /// Whether the topic has grown recently, so that its fetched records go to [`Self::queue`].
    pub fn is_merging(&self, name: &TopicName) -> bool {
        self.merges.contains_key(name)
    }

    /// Keeps a fetched record for [`Self::next_merged`]. Or it is discarded, and is fetched again later.
    pub fn queue(&mut self, name: &TopicName, partition: Partition, record: Record) {
        let Some((topic, merge)) = self.topics.get_mut(name).zip(self.merges.get_mut(name)) else {
            return;
        };
        if !topic.is_reading(partition) {
            return;
        }
        merge.push(partition, record);
        if merge.fetch_from(partition, true).is_none()
            && let Some(cursor) = topic.cursor(partition)
        {
            cursor.is_interrupted = true;
            self.changed.insert(name.clone());
        }
    }

    /// The queued record to [admit](Self::admit) next. It is returned until it is admitted.
    pub fn next_merged(&mut self, now: Monotonic) -> Option<(Origin, Record)> {
        self.end_merges(now);
        let merges = self.merges.iter_mut();
        let mut unheld = merges.filter(|(name, _)| !self.lead.is_held(name));
        unheld.find_map(|(name, merge)| {
            let (partition, record) = merge.peek(now)?;
            let origin = Origin {
                topic: name.clone(),
                partition,
                offset: record.offset,
            };
            Some((origin, record))
        })
    }

    /// The topics whose merge waits for the ends of their partitions.
    pub fn needs_ends(&self, now: Monotonic) -> Vec<TopicName> {
        let due = self
            .merges
            .iter()
            .filter(|(_, merge)| merge.needs_ends(now));
        due.map(|(name, _)| name.clone()).collect()
    }

    /// Takes the high watermark of each of a topic's [partitions](Self::positions). They were read after
    /// [`Self::needs_ends`] was called at `now`.
    pub fn on_ends(&mut self, name: &TopicName, ends: &[Offset], now: Monotonic) {
        if let Some(merge) = self.merges.get_mut(name) {
            merge.on_ends(ends, now);
        }
    }

    /// Returns the input partition of a fetched record, whose copy must then be in the next
    /// transaction. With `None` the record is discarded, and is fetched again later.
    pub fn admit(
        &mut self,
        origin: &Origin,
        key: Option<&[u8]>,
        bytes: usize,
        now: Monotonic,
    ) -> Option<Partition> {
        let placement = self.settings.sources.placement;
        let partitions = self.settings.partitions;
        self.admit_by(origin, bytes, now, |mark| {
            mark.place(placement, origin, key, partitions)
        })
    }

    /// Like [`Self::admit`], for the failure of a team's own consumer.
    pub fn admit_failure(
        &mut self,
        origin: &Origin,
        failure: &FailureCopy,
        bytes: usize,
        now: Monotonic,
    ) -> Option<Partition> {
        let task = failure.task(self.settings.partitions);
        self.admit_by(origin, bytes, now, |_| task)
    }

    /// Whether a fetched record of this partition could be admitted.
    pub fn is_reading(&mut self, origin: &Origin) -> bool {
        self.is_merging(&origin.topic)
            || self
                .topics
                .get_mut(&origin.topic)
                .is_some_and(|topic| topic.is_reading(origin.partition))
    }

    fn admit_by(
        &mut self,
        origin: &Origin,
        bytes: usize,
        now: Monotonic,
        place: impl FnOnce(&CopyMark) -> Partition,
    ) -> Option<Partition> {
        let topic = self.topics.get_mut(&origin.topic)?;
        let merge = self.merges.get_mut(&origin.topic);
        if merge.is_none() && !topic.is_reading(origin.partition) {
            return None;
        }
        let target = place(&topic.mark);
        let cursor = topic.cursor(origin.partition)?;
        if origin.offset < cursor.next {
            return None;
        }
        if !self.lead.try_add(&origin.topic, target, bytes) {
            cursor.is_interrupted |= merge.is_none();
            self.changed.insert(origin.topic.clone());
            return None;
        }
        let mut next = origin.offset.next();
        if let Some(merge) = merge {
            merge.pop(origin.partition);
            next = merge.position(origin.partition).unwrap_or(next);
            self.changed.insert(origin.topic.clone());
        }
        topic.advance(origin.partition, next);
        self.commit_by(&origin.topic, now);
        Some(target)
    }

    /// The fetch of a partition has returned every record below this offset.
    pub fn passed(&mut self, next: &Origin, now: Monotonic) {
        let Some(topic) = self.topics.get_mut(&next.topic) else {
            return;
        };
        if !topic.is_reading(next.partition) {
            return;
        }
        let queued = self.merges.get_mut(&next.topic).and_then(|merge| {
            merge.pass(next.partition, next.offset);
            merge.position(next.partition)
        });
        if topic.advance(next.partition, queued.unwrap_or(next.offset)) {
            self.commit_by(&next.topic, now.plus(PASSED_DELAY));
        }
    }

    /// The offsets and their metadata for the next transaction. Empty if none is due.
    pub fn take_offsets(&mut self, now: Monotonic) -> Vec<(Origin, String)> {
        let mut offsets = mem::take(&mut self.notes);
        let mut takes_all = now >= self.recommit_at;
        if self.older.is_some() && (mem::take(&mut self.is_list_outdated) || takes_all) {
            let limit = self.settings.list_bytes;
            let mark = self
                .next_list_mark()
                .map(|list| self.grown.added_to(list, limit));
            takes_all |= mark != self.list_mark;
            self.list_mark = mark;
        }
        if takes_all {
            // The list is never younger than an offset. So while it has not expired, a topic
            // without offsets has never had any.
            self.recommit_at = now.plus(self.settings.recommit);
            self.uncommitted.extend(self.topics.keys().cloned());
            let origin = Origin {
                topic: self.settings.input.clone(),
                partition: LIST_PARTITION,
                offset: self.lead.end_of(LIST_PARTITION),
            };
            offsets.extend(self.list_mark.clone().map(|mark| (origin, mark)));
        } else if self.commit_at.is_none_or(|at| now < at) {
            return offsets;
        }
        self.commit_at = None;
        for name in mem::take(&mut self.uncommitted) {
            let Some(topic) = self.topics.get_mut(&name) else {
                continue;
            };
            for (partition, cursor) in (0..).map(Partition).zip(&mut topic.cursors) {
                if mem::take(&mut cursor.is_uncommitted) || takes_all && !topic.is_suspended {
                    let origin = Origin {
                        topic: name.clone(),
                        partition,
                        offset: cursor.next,
                    };
                    offsets.push((origin, topic.mark.to_string()));
                }
            }
        }
        offsets
    }

    /// Whether a topic is near its limit, and the tasks' progress has not been read just now.
    pub fn needs_progress(&self, now: Monotonic) -> bool {
        self.lead.needs_progress(now)
    }

    /// Takes the state of each input partition. Every admitted record must be committed by now.
    pub fn on_progress(&mut self, input: &[InputProgress], now: Monotonic) {
        self.changed.extend(self.lead.on_progress(input, now));
    }

    /// The topics that wait for the tasks.
    pub fn held(&self) -> impl Iterator<Item = &TopicName> {
        self.lead.held()
    }

    /// The records that are still queued are fetched again.
    fn end_merges(&mut self, now: Monotonic) {
        let over = self.merges.iter().filter(|(_, merge)| merge.is_over());
        for name in Vec::from_iter(over.map(|(name, _)| name.clone())) {
            self.merges.remove(&name);
            if let Some(topic) = self.topics.get_mut(&name) {
                topic.mark.merged_from = None;
                for cursor in &mut topic.cursors {
                    cursor.is_interrupted = true;
                    cursor.is_uncommitted = true;
                }
            }
            self.commit_by(&name, now);
            self.changed.insert(name);
        }
    }

    fn commit_by(&mut self, topic: &TopicName, at: Monotonic) {
        if !self.uncommitted.contains(topic) {
            self.uncommitted.insert(topic.clone());
        }
        self.commit_at = Some(self.commit_at.map_or(at, |earlier| earlier.min(at)));
    }

    fn next_list_mark(&self) -> Option<String> {
        let with = |beginning| {
            let names = self.listed.keys();
            names.filter(move |name| self.beginning(name) == beginning)
        };
        let limit = self.settings.list_bytes;
        let previous = || Some(list_mark::shortened(self.list_mark.as_deref()?, limit));
        // A new list would make these topics look new after a restart.
        if with(Beginning::Unknown).next().is_some() {
            return previous();
        }
        let exists = |name: &str| self.listed.contains_key(&TopicName::new(name));
        let list = &self.settings.sources.list;
        let idle = self.idle.preferring(&self.listed);
        let mark = list_mark::write(list, with(Beginning::Start), &idle, exists, limit);
        Some(mark.or_else(previous).unwrap_or_else(list_mark::empty))
    }
}

#[cfg(test)]
mod tests;
