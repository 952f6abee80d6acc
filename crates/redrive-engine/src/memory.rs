//! Keeps the admitted records of a worker, with their results, and its waiting keys within its share
//! of the memory budget. The runtime limits the size of each read.

use std::collections::BTreeSet;

use redrive_core::record::position::Partition;

use crate::outbox::Outbox;

#[derive(Debug)]
pub(crate) struct MemoryBudget {
    limit: usize,
    admitted: usize,
    /// The lists of deferred records. They have their own limit.
    deferred: usize,
    /// The blocked and stopped keys of all tasks. They share a larger limit with those lists.
    keys: KeyUse,
    are_keys_full: bool,
    /// The limits that all tasks have been checked against.
    pub(crate) applied_limits: Option<HoldLimits>,
    /// Tasks with a due record that they could not admit.
    waiting: BTreeSet<Partition>,
    /// Tasks that could not queue more records behind their keys.
    queueing: BTreeSet<Partition>,
}

/// What blocked and stopped keys take.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct KeyUse {
    /// With the index of their held records, but not the records themselves.
    pub(crate) bytes: usize,
    /// Their held records.
    pub(crate) records: usize,
    /// The tails take room too, but no pause would shrink them.
    pub(crate) tail_bytes: usize,
}

impl KeyUse {
    pub(crate) const fn total_bytes(self) -> usize {
        self.bytes + self.tail_bytes
    }
}

/// What a task must know of its worker to decide whether it may hold more.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct HoldLimits {
    pub(crate) task_count: usize,
    /// The bytes of held records that a task may keep in memory.
    pub(crate) cached_per_task: usize,
    pub(crate) has_ample_memory: bool,
    pub(crate) is_out_of_memory: bool,
    pub(crate) has_most_records: bool,
    /// Whether a record that finds no room to be parked is deferred.
    pub(crate) can_defer: bool,
}

impl MemoryBudget {
    pub(crate) fn new(limit: Option<usize>) -> Self {
        Self {
            limit: limit.unwrap_or(usize::MAX),
            admitted: 0,
            deferred: 0,
            keys: KeyUse::default(),
            are_keys_full: false,
            applied_limits: None,
            waiting: BTreeSet::new(),
            queueing: BTreeSet::new(),
        }
    }

    pub(crate) const fn admitted(&self) -> usize {
        self.admitted
    }

    /// The limit of held records in memory. It is a quarter of the whole.
    pub(crate) const fn held_limit(&self) -> usize {
        self.limit / 4
    }

    /// The limit of the tails of keys. The replay of a dead letter without one needs a search of the source.
    pub(crate) const fn tails_limit(&self) -> usize {
        self.limit / 4
    }

    /// The limit of the records of returns. A pipeline that has them defers nothing.
    pub(crate) const fn returns_limit(&self) -> usize {
        self.limit
    }

    /// Whether more records may be deferred. Their lists get one and a half times the limit.
    pub(crate) const fn has_room_for_deferred(&self) -> bool {
        self.has_room_beside_held() && !self.are_keys_full
    }

    /// Like [`Self::has_room_for_deferred`], without the keys and their held records.
    pub(crate) const fn has_room_beside_held(&self) -> bool {
        self.deferred / 3 < self.limit / 2
    }

    pub(crate) const fn is_deferral_half_full(&self) -> bool {
        self.deferred / 3 >= self.limit / 4
    }

    pub(crate) const fn has_deferred(&self) -> bool {
        self.deferred > 0
    }

    /// The list of a task's deferred records has changed its size.
    pub(crate) const fn resize_deferred(&mut self, before: usize, after: usize) {
        self.deferred = self.deferred.saturating_sub(before).saturating_add(after);
        self.check_keys();
    }

    /// The limit of the keys together with the lists of deferred records.
    pub(crate) const fn keys_limit(&self) -> usize {
        self.limit.saturating_mul(2)
    }

    pub(crate) const fn keys(&self) -> KeyUse {
        self.keys
    }

    pub(crate) const fn are_keys_half_full(&self) -> bool {
        self.deferred.saturating_add(self.keys.total_bytes()) >= self.keys_limit() / 2
    }

    pub(crate) const fn are_keys_full(&self) -> bool {
        self.are_keys_full
    }

    /// The keys of a task have changed.
    pub(crate) const fn resize_keys(&mut self, before: KeyUse, after: KeyUse) {
        self.keys = KeyUse {
            bytes: self.keys.bytes - before.bytes + after.bytes,
            records: self.keys.records - before.records + after.records,
            tail_bytes: self.keys.tail_bytes - before.tail_bytes + after.tail_bytes,
        };
        self.check_keys();
    }

    /// Once the limit is reached, 1/32 of it must become free. Otherwise the sources would
    /// pause and resume with every commit, and no status would show that they are limited.
    const fn check_keys(&mut self) {
        let margin = if self.are_keys_full {
            self.keys_limit() / 32
        } else {
            0
        };
        self.are_keys_full =
            self.deferred.saturating_add(self.keys.total_bytes()) >= self.keys_limit() - margin;
    }

    /// A lane with this many buffered bytes is not fetched. One read of small records fits.
    pub(crate) const fn lane_buffer_limit(&self) -> usize {
        if self.limit == usize::MAX {
            usize::MAX
        } else {
            64 << 10
        }
    }

    /// The size limit of a transaction, which the producer copies.
    pub(crate) fn transaction_limit(&self) -> usize {
        (self.limit / 4).max(1)
    }

    /// Whether records of a task may queue behind their keys beyond the window. They get half of the
    /// budget, so that a hot key leaves room for other tasks. If not, the task is woken later.
    pub(crate) fn has_room_for_queues(&mut self, partition: Partition) -> bool {
        if self.is_half_full() {
            self.queueing.insert(partition);
        }
        !self.is_half_full()
    }

    /// Whether a task may admit another record. If not, it is woken when memory is released.
    pub(crate) fn has_room(&mut self, partition: Partition) -> bool {
        if self.is_full() {
            self.waiting.insert(partition);
        }
        !self.is_full()
    }

    /// Whether a task waits for the memory that a commit would release.
    pub(crate) fn is_exhausted(&self) -> bool {
        !self.waiting.is_empty()
    }

    pub(crate) const fn reserve(&mut self, bytes: usize) {
        self.admitted = self.admitted.saturating_add(bytes);
    }

    pub(crate) const fn release(&mut self, bytes: usize) {
        self.admitted = self.admitted.saturating_sub(bytes);
    }

    /// Lets the waiting tasks admit records again, if there is room.
    pub(crate) fn wake(&mut self, outbox: &mut Outbox) {
        if self.can_wake() {
            for partition in std::mem::take(&mut self.waiting)
                .into_iter()
                .chain(std::mem::take(&mut self.queueing))
            {
                outbox.mark_dirty(partition);
            }
        }
    }

    pub(crate) fn can_wake(&self) -> bool {
        self.is_exhausted() && !self.is_full() || !self.queueing.is_empty() && !self.is_half_full()
    }

    pub(crate) const fn are_queues_half_full(&self) -> bool {
        self.admitted >= self.limit / 4
    }

    pub(crate) const fn is_half_full(&self) -> bool {
        self.admitted >= self.limit / 2
    }

    const fn is_full(&self) -> bool {
        self.admitted >= self.limit - self.held_limit()
    }
}
