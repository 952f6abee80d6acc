//! The records of a lane that are not ready, in offset order.
//!
//! Records leave from anywhere, also from between the long queues of hot keys. So a record leaves a
//! vacant slot instead of moving its neighbours, and slots are compacted once most are vacant.

use std::collections::VecDeque;

use redrive_core::record::position::Offset;

use super::WindowEntry;

#[derive(Clone, Debug, Default)]
pub(super) struct OpenRecords {
    /// The first slot is never vacant.
    slots: VecDeque<(Offset, Option<WindowEntry>)>,
    len: usize,
    /// The slot that was last changed. One event looks up its record several times.
    latest: usize,
}

impl OpenRecords {
    pub(super) const fn len(&self) -> usize {
        self.len
    }

    pub(super) fn first(&self) -> Option<&WindowEntry> {
        self.slots.front()?.1.as_ref()
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = &WindowEntry> {
        self.slots.iter().filter_map(|(_, entry)| entry.as_ref())
    }

    pub(super) fn iter_mut(&mut self) -> impl Iterator<Item = &mut WindowEntry> {
        self.slots
            .iter_mut()
            .filter_map(|(_, entry)| entry.as_mut())
    }

    pub(super) fn get(&self, offset: Offset) -> Option<&WindowEntry> {
        self.slots.get(self.index(offset)?)?.1.as_ref()
    }

    pub(super) fn get_mut(&mut self, offset: Offset) -> Option<&mut WindowEntry> {
        self.latest = self.index(offset)?;
        self.slots.get_mut(self.latest)?.1.as_mut()
    }

    /// Adds a record whose offset is higher than all others.
    pub(super) fn push(&mut self, entry: WindowEntry) {
        self.len += 1;
        self.latest = self.slots.len();
        self.slots.push_back((entry.offset, Some(entry)));
    }

    pub(super) fn remove(&mut self, offset: Offset) -> Option<WindowEntry> {
        let entry = self.slots.get_mut(self.index(offset)?)?.1.take()?;
        self.len -= 1;
        while self.slots.front().is_some_and(|(_, entry)| entry.is_none()) {
            self.slots.pop_front();
        }
        if self.slots.len() > 2 * self.len {
            self.slots.retain(|(_, entry)| entry.is_some());
        }
        Some(entry)
    }

    pub(super) fn take_all(&mut self) -> impl Iterator<Item = WindowEntry> + use<> {
        let slots = std::mem::take(self).slots;
        slots.into_iter().filter_map(|(_, entry)| entry)
    }

    pub(super) fn shrink_to(&mut self, kept: usize) {
        self.slots.shrink_to(kept);
    }

    fn index(&self, offset: Offset) -> Option<usize> {
        let is_at = |index| self.slots.get(index).is_some_and(|(at, _)| *at == offset);
        if is_at(self.latest) {
            return Some(self.latest);
        }
        let (first, _) = self.slots.front()?;
        let guess = usize::try_from(offset.0.checked_sub(first.0)?).ok()?;
        // The guess is right unless offsets in between have no slot.
        if is_at(guess) {
            return Some(guess);
        }
        self.slots.binary_search_by_key(&offset, |(at, _)| *at).ok()
    }
}
