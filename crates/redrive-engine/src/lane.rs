//! How far one lane of a task is fetched, admitted and committed.

use std::collections::{BTreeSet, VecDeque};
use std::ops::Range;
use std::time::Duration;

use bytes::Bytes;
use redrive_core::config::options::CommitOrder;
use redrive_core::config::policy::Policy;
use redrive_core::record::Record;
use redrive_core::record::position::{Lane, Offset};
use redrive_core::state::finished::FinishedOffsets;
use redrive_core::state::loss::Lost;
use redrive_core::time::Monotonic;

use crate::delivery::Settled;
use crate::window::{Window, WindowEntry};

/// How old a checkpoint may get while its lane moves.
pub(crate) const CHECKPOINT_INTERVAL: Duration = Duration::from_secs(60);

/// While a lane reads records that may have crashed an earlier owner, it earns one record of
/// read-ahead for this many committed ones. So it approaches a poison pill in smaller and smaller
/// transactions, and after a few starts the pill is within the window of crash isolation.
const COMMITS_PER_READ_AHEAD: usize = 8;

/// Each record that joins a long queue lets the source wait this much longer for room in the queues.
/// So it keeps waiting only while they take 10,000 records/s.
const WAIT_PER_QUEUED: Duration = Duration::from_micros(100);

/// The longest such wait. It outlasts a slow commit.
const MAX_QUEUE_WAIT: Duration = Duration::from_millis(500);

/// A lane whose offset stands still for this long waits for a slow call. It is twenty default commit
/// intervals, so that ordinary calls that end out of order do not count.
const SLOW_CALL: Duration = Duration::from_secs(1);

#[derive(Clone, Debug)]
pub(crate) struct LaneState {
    /// Everything below this offset is committed.
    pub(crate) committed: Offset,
    /// The offsets above `committed` that are committed too.
    pub(crate) finished: FinishedOffsets,
    /// When an offset of this lane was last committed; `None` if the group has none.
    pub(crate) committed_at: Option<Monotonic>,
    /// When this owner last raised `committed`.
    moved_at: Option<Monotonic>,
    /// No record below this offset is expected any more.
    pub(crate) next_read: Offset,
    /// Offsets below this one that are neither buffered nor in the window need no commit. They are
    /// transaction markers, for example.
    passed: Offset,
    pub(crate) checkpointed: Checkpointed,
    pub(crate) presence: LaneTopicState,
    /// Fetched and not admitted. A record at the front that is not due delays the whole lane.
    buffered: VecDeque<Buffered>,
    buffered_bytes: usize,
    /// The offsets of the fetched records that the filter excludes, until they are admitted.
    pub(crate) filtered: BTreeSet<Offset>,
    pub(crate) window: Window,
    /// Whether a fetch is outstanding.
    pub(crate) fetching: bool,
    /// When the first pending timer of the lane fires.
    pub(crate) wakes_at: Option<Monotonic>,
    /// Until then, the source waits for room in the queues of its keys instead of deferring records.
    pub(crate) awaits_queues_until: Option<Monotonic>,
    /// How many of its records are in the call queue.
    pub(crate) queued_calls: usize,
    /// How many of its records wait for a job slot, or for its commit.
    pub(crate) slot_waiters: usize,
    /// Its end offset when the task was assigned. No earlier owner has read further.
    pub(crate) initial_end: Offset,
    /// Whether the task had an owner before.
    pub(crate) had_owner: bool,
    pub(crate) crash_suspects: CrashSuspects,
    /// How many of its records this owner has committed.
    pub(crate) committed_records: usize,
    /// The offset after the records that earlier owners left unfinished, and after the first record
    /// of this owner. Committing later records does not show that none of these is a poison pill.
    suspects_end: Offset,
    /// The offset after the last admitted record that an earlier owner may have executed.
    pub(crate) maybe_executed_end: Offset,
    /// Ranges that were deleted before they were read and that no commit has passed, each with its
    /// end offset.
    pub(crate) deleted: Vec<(Offset, Lost)>,
}

/// A record that is fetched and not yet admitted.
#[derive(Clone, Debug)]
pub(crate) struct Buffered {
    pub(crate) record: Record,
    /// When its lane may release it; `None` if at once.
    pub(crate) release: Option<Monotonic>,
}

/// The checkpoint of a lane in the state topic, as far as this owner knows.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Checkpointed {
    /// Whatever an earlier owner wrote last.
    Unknown,
    /// It has the exact position.
    Exact,
    /// It has the current position, and the lane may move without another checkpoint.
    AtLeast,
    /// Like [`Self::AtLeast`], but the lane has moved since.
    Behind,
}

/// The records of a lane that may have crashed an earlier owner.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum CrashSuspects {
    None,
    Before(Offset),
    /// The offsets of the held lane count releases, so they do not show what an earlier owner had.
    All,
}

/// Whether the topic of a lane exists.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum LaneTopicState {
    Present,
    /// Committing an offset for it would abort the whole transaction.
    Absent,
}

/// Whether records that wait only for the next transaction leave their slot in the window to
/// others.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ReadAhead {
    Allowed,
    Denied,
}

impl LaneState {
    pub(crate) fn new(
        committed: Offset,
        committed_at: Option<Monotonic>,
        order: CommitOrder,
    ) -> Self {
        Self {
            committed,
            finished: FinishedOffsets::default(),
            committed_at,
            moved_at: None,
            next_read: committed,
            passed: committed,
            checkpointed: Checkpointed::Unknown,
            presence: LaneTopicState::Present,
            buffered: VecDeque::new(),
            buffered_bytes: 0,
            filtered: BTreeSet::new(),
            window: Window::new(order),
            fetching: false,
            wakes_at: None,
            awaits_queues_until: None,
            queued_calls: 0,
            slot_waiters: 0,
            initial_end: committed,
            had_owner: true,
            crash_suspects: CrashSuspects::None,
            committed_records: 0,
            suspects_end: committed,
            maybe_executed_end: committed,
            deleted: Vec::new(),
        }
    }

    /// A lane whose topic does not exist. Its task runs without it.
    pub(crate) fn absent(order: CommitOrder) -> Self {
        Self {
            presence: LaneTopicState::Absent,
            ..Self::new(Offset(0), None, order)
        }
    }

    /// Takes over the offsets that earlier owners have finished.
    pub(crate) fn restore_finished(&mut self, finished: &FinishedOffsets) {
        self.finished = finished.ranges_from(self.committed).collect();
        self.suspects_end = self.finished.end().unwrap_or(self.committed);
    }

    pub(crate) const fn buffered(&self) -> &VecDeque<Buffered> {
        &self.buffered
    }

    pub(crate) const fn buffered_bytes(&self) -> usize {
        self.buffered_bytes
    }

    /// No record at or after this offset has entered the window.
    pub(crate) fn first_unadmitted(&self) -> Offset {
        self.buffered
            .front()
            .map_or(self.next_read, |first| first.record.offset)
    }

    /// Every record before this offset is admitted or committed.
    pub(crate) fn admitted_end(&self) -> Offset {
        self.first_unadmitted().max(self.committed)
    }

    /// Buffers a fetched record, unless an earlier owner has finished it.
    pub(crate) fn on_fetched(&mut self, fetched: Buffered) {
        let offset = fetched.record.offset;
        self.next_read = offset.next();
        // The committed offset may have jumped over finished records before they were read.
        if self.is_committed(offset) {
            self.filtered.remove(&offset);
            return self.pass(offset.next());
        }
        self.buffered_bytes += weight(&fetched.record);
        self.buffered.push_back(fetched);
    }

    pub(crate) fn pop_buffered(&mut self) -> Option<Buffered> {
        let first = self.buffered.pop_front()?;
        self.buffered_bytes -= weight(&first.record);
        Some(first)
    }

    /// Returns the record that was popped last, because it has to wait.
    pub(crate) fn put_back(&mut self, first: Buffered) {
        self.buffered_bytes += weight(&first.record);
        self.buffered.push_front(first);
    }

    /// Ends the wait of the first buffered record.
    pub(crate) fn release_first(&mut self) {
        if let Some(first) = self.buffered.front_mut() {
            first.release = None;
        }
    }

    /// Drops the buffered records. The lane does not count as having passed them.
    pub(crate) fn clear_buffer(&mut self) {
        if let Some(first) = self.buffered.front() {
            self.passed = self.passed.min(first.record.offset);
        }
        self.buffered.clear();
        self.buffered_bytes = 0;
    }

    /// Every record before `next` has been fetched.
    pub(crate) fn pass(&mut self, next: Offset) {
        self.passed = self.passed.max(next);
        self.next_read = self.next_read.max(next);
    }

    pub(crate) fn admit(&mut self, entry: WindowEntry) {
        if self.committed_records == 0 && self.window.is_empty() {
            self.suspects_end = self.suspects_end.max(entry.offset.next());
        }
        self.window.push(entry);
    }

    /// An admitted record has joined a long queue behind its key.
    pub(crate) fn extend_queue_wait(&mut self, now: Monotonic) {
        let from = self.awaits_queues_until.map_or(now, |until| until.max(now));
        self.awaits_queues_until = Some(from.plus(WAIT_PER_QUEUED).min(now.plus(MAX_QUEUE_WAIT)));
    }

    /// When the first buffered record is due, if that is in the future.
    pub(crate) fn delayed_until(&self, now: Monotonic) -> Option<Monotonic> {
        self.buffered
            .front()?
            .release
            .filter(|release| *release > now)
    }

    pub(crate) fn is_committed(&self, offset: Offset) -> bool {
        offset < self.committed || self.finished.contains(offset)
    }

    pub(crate) fn unfinished_in(&self, offsets: Range<Offset>) -> u64 {
        let from = offsets.start.max(self.committed);
        let finished = self.finished.count_in(from..offsets.end);
        offsets.end.since(from).saturating_sub(finished)
    }

    /// Whether an offset before `end` is not admitted yet, although an earlier owner has finished a
    /// later one.
    pub(crate) fn has_unread_hole(&self, end: Offset) -> bool {
        let next = self.finished.next_unfinished(self.admitted_end());
        self.finished.end().is_some_and(|last| next < last.min(end))
    }

    /// Whether the first `count` records reach the end offset at the time of the assignment.
    pub(crate) fn has_caught_up(&self, count: usize) -> bool {
        self.presence == LaneTopicState::Absent || self.offset_after(count) >= self.initial_end
    }

    /// Whether this owner has committed this many records, and has left none behind that may have
    /// crashed an earlier owner.
    pub(crate) fn has_committed_past_inherited(&self, records: usize) -> bool {
        self.committed_records >= records && self.committed >= self.suspects_end
    }

    /// Whether the record with this index and offset is among the `first` unfinished records that
    /// existed at the time of the assignment.
    pub(crate) fn is_inherited(&self, index: usize, offset: Offset, first: usize) -> bool {
        offset < self.initial_end && self.committed_records.saturating_add(index) < first
    }

    /// Whether a record that waits for a call, or may be retried in place, precedes one that was
    /// called.
    pub(crate) fn has_hole(&self, policy: &Policy) -> bool {
        let waits = |entry: &WindowEntry| entry.stage.waiting().is_some();
        let called = self
            .finished
            .end()
            .max(self.window.last_of(self.window.all_ready()));
        let mut open = self.window.open();
        let hole = open.find(|entry| waits(entry) || policy.in_place.executions > 1);
        hole.is_some_and(|hole| Some(hole.offset) < called || open.any(|entry| !waits(entry)))
    }

    /// Records that count against the window: admitted, not in the open transaction, and not read
    /// ahead. Up to `queued` records that wait behind their keys are left out too.
    pub(crate) fn in_flight(
        &self,
        read_ahead: ReadAhead,
        queued: usize,
        records_per_call: usize,
    ) -> usize {
        let ready = self.window.ready();
        let ahead = match (read_ahead, self.presence) {
            (ReadAhead::Allowed, LaneTopicState::Present) if !self.has_crash_suspects() => ready,
            (ReadAhead::Allowed, LaneTopicState::Present) => {
                ready.min(self.committed_records / COMMITS_PER_READ_AHEAD)
            }
            (ReadAhead::Denied, _) | (_, LaneTopicState::Absent) => 0,
        };
        self.window
            .len()
            .saturating_sub(self.window.in_transaction())
            .saturating_sub(ahead)
            .saturating_sub(self.queued(records_per_call).min(queued))
    }

    /// The records that wait for their key, for a job slot, or for a call after the next one.
    pub(crate) fn queued(&self, records_per_call: usize) -> usize {
        self.window.behind_key()
            + self.slot_waiters
            + self.queued_calls.saturating_sub(records_per_call)
    }

    /// The offset after the highest of the first `count` ready records.
    pub(crate) fn end_of(&self, count: usize) -> Offset {
        let last = self.window.last_of(count);
        last.map_or(self.committed, Offset::next)
    }

    /// The offset to commit with the first `count` ready records: the first one that is not known
    /// to be finished. It can be ahead of what the lane has read.
    pub(crate) fn offset_after(&self, count: usize) -> Offset {
        let buffered = || Some(self.buffered.front()?.record.offset);
        let left = self.window.first_after(count).map(|entry| entry.offset);
        let reached = self.end_of(count).max(self.passed);
        let next = left.or_else(buffered).map_or(reached, |at| at.min(reached));
        self.finished.next_unfinished(next)
    }

    /// The finished offsets to commit with the first `count` ready records.
    pub(crate) fn finished_after(&self, count: usize) -> FinishedOffsets {
        let offset = self.offset_after(count);
        let end = self.end_of(count);
        let unfinished = self.window.offsets_after(count, end);
        let ends = unfinished.iter().skip(1).copied().chain([end]);
        let between = unfinished.iter().zip(ends).map(|(at, end)| at.next()..end);
        between
            .chain(self.finished.ranges_from(end.max(offset)))
            .collect()
    }

    /// Below this offset, a commit of the first `count` ready records leaves only records of the
    /// window unfinished.
    pub(crate) fn end_after(&self, count: usize) -> Offset {
        self.offset_after(count).max(self.end_of(count))
    }

    /// Whether no record after the first `count` waits for a handler or a commit. Records that are
    /// not due do not count.
    pub(crate) fn is_idle_after(&self, count: usize, now: Monotonic) -> bool {
        self.window.len() == count && !self.has_due_buffered(now)
    }

    /// The finished offsets after the first `count` ready records, if the lane then waits for slow
    /// calls: it has nothing else left to do, or its offset has stood still for a while.
    pub(crate) fn finished_behind_slow_calls(
        &self,
        count: usize,
        now: Monotonic,
    ) -> Option<FinishedOffsets> {
        let stands_still = self.offset_after(count) == self.committed
            && self.moved_at.is_none_or(|at| now.since(at) >= SLOW_CALL);
        if !stands_still && self.has_due_buffered(now) {
            return None;
        }
        let finished = self.finished_after(count);
        let end = finished.end()?;
        let has_only_holes =
            || self.window.offsets_after(count, end).len() + count == self.window.len();
        (stands_still || has_only_holes()).then_some(finished)
    }

    /// Frees the memory of a burst, which every lane of a worker would otherwise keep forever.
    pub(crate) fn shrink(&mut self) {
        /// Enough for a transaction under light load.
        const KEPT: usize = 16;
        if self.window.is_empty() && self.buffered.is_empty() {
            self.window.shrink_to(KEPT);
            self.buffered.shrink_to(KEPT);
        }
    }

    /// Removes the records of the open transaction, which has committed these offsets.
    pub(crate) fn commit(
        &mut self,
        offset: Offset,
        finished: FinishedOffsets,
        now: Monotonic,
    ) -> impl Iterator<Item = WindowEntry> + '_ {
        let count = self.window.in_transaction();
        self.committed_records = self.committed_records.saturating_add(count);
        let reached = offset.max(self.end_of(count));
        self.deleted.retain(|(end, _)| *end > reached);
        if offset > self.committed {
            self.moved_at = Some(now);
        }
        self.committed = offset;
        self.finished = finished;
        self.committed_at = Some(now);
        self.window.commit()
    }

    fn has_due_buffered(&self, now: Monotonic) -> bool {
        !self.buffered.is_empty() && self.delayed_until(now).is_none()
    }

    fn has_crash_suspects(&self) -> bool {
        match self.crash_suspects {
            CrashSuspects::None => false,
            CrashSuspects::Before(end) => self.committed < end,
            CrashSuspects::All => true,
        }
    }
}

/// Pairs the states of a task's lanes with their lanes.
pub(crate) fn enumerate(lanes: &[LaneState]) -> impl Iterator<Item = (Lane, &LaneState)> {
    let lanes = lanes.iter().enumerate();
    lanes.map(|(index, state)| (Lane::at(index), state))
}

/// The records of a transaction that takes `counts` records of the lanes.
pub(crate) fn all_taken<'a>(
    lanes: &'a [LaneState],
    counts: &'a [usize],
) -> impl Iterator<Item = &'a Settled> {
    let lanes = lanes.iter().zip(counts);
    lanes.flat_map(|(lane, count)| lane.window.ready_records().take(*count))
}

/// The records of one lane in a transaction that takes `counts` records of the lanes.
pub(crate) fn taken<'a>(
    lanes: &'a [LaneState],
    lane: Lane,
    counts: &[usize],
) -> impl Iterator<Item = &'a Settled> {
    let lane = lanes.get(lane.index()).zip(counts.get(lane.index()));
    lane.into_iter()
        .flat_map(|(state, count)| state.window.ready_records().take(*count))
}

/// Estimates the memory that a record takes, in bytes.
fn weight(record: &Record) -> usize {
    let length = |bytes: &Option<Bytes>| bytes.as_ref().map_or(0, Bytes::len);
    let headers = record.headers.iter().map(|header| length(&header.value));
    size_of::<Buffered>() + length(&record.key) + length(&record.value) + headers.sum::<usize>()
}
