//! Records that an operator takes out of their tiers, to have them handled at once or never.
//!
//! A tier is committed as a prefix, so such a record cannot get its fate where it stands. The transaction of the request copies it
//! to the replay lane, where it gets one, and notes in the state topic that its tier is to pass over it.

use super::Processor;
use super::look::{Look, SOON};
use super::positions::may_note;
use super::write::state_entry;
use crate::casework::Sought;
use crate::closed::Place;
use crate::lane::{Disposition, Presence};
use crate::task::Task;
use redrive_core::control::Withdrawal;
use redrive_core::envelope::{DeliveryId, Envelope};
use redrive_core::event::{Action, Dropped, Write};
use redrive_core::headers::{self, name};
use redrive_core::position::{Lane, Offset, Origin, Partition};
use redrive_core::record::{Header, Record};
use redrive_core::replay::ReplayKind;
use redrive_core::state::{Withdrawn, withdrawn_key};
use redrive_core::time::Timestamp;

impl Processor {
    /// Whether the record that a request names is still being looked for. Asks for it where nobody has.
    pub(super) fn seeks(&mut self, partition: Partition, lane: &str, offset: Offset) -> bool {
        let Some(place) = self.tier_named(lane).map(|lane| (lane, offset)) else {
            return false;
        };
        let Some(task) = self
            .tasks
            .get_mut(&partition)
            .filter(|task| still_waits(task, place).is_ok())
        else {
            return false;
        };
        match &task.casework.sought {
            Some((sought, answer)) if *sought == place => matches!(answer, Sought::Asked),
            Some(_) | None => {
                task.casework.sought = Some((place, Sought::Asked));
                self.actions.push_back(Action::Seek {
                    partition,
                    epoch: task.epoch,
                    lane: place.0,
                    offset,
                });
                true
            }
        }
    }

    /// It was found, or is not there.
    pub(super) fn sought_is(&mut self, at: DeliveryId, record: Option<Record>) {
        let Some(task) = self
            .tasks
            .get_mut(&at.partition)
            .filter(|task| task.epoch == at.epoch)
        else {
            return;
        };
        if let Some((_, answer)) = task
            .casework
            .sought
            .as_mut()
            .filter(|(place, _)| *place == (at.lane, at.offset))
        {
            *answer = Sought::Answered(record);
            self.wake_requests(at.partition);
        }
    }

    /// Takes a record out of its tier, for the request at `request`.
    pub(super) fn withdraw(
        &mut self,
        request: &Origin,
        (word, offset): (&str, Offset),
        errand: &ReplayKind,
    ) -> Result<Withdrawal, String> {
        let lane = self
            .tier_named(word)
            .ok_or_else(|| format!("there is no tier `{word}`"))?;
        let task = self
            .tasks
            .get_mut(&request.partition)
            .ok_or("its task is gone")?;
        let sought = task.casework.sought.take();
        still_waits(task, (lane, offset))?;
        let Some((_, Sought::Answered(Some(record)))) = sought else {
            return Err(format!("`{word}` has no record at `{offset}`"));
        };
        let waiting = headers::read_held(&record)
            .map_err(|bad| format!("its {bad}: it is a dead letter when it is due"))?;
        task.casework.withdrawn.insert(
            (lane, offset),
            (waiting.origin.clone(), Some(request.offset)),
        );
        // It would not look for the copy, which is written behind the ends that it knows.
        task.guarded
            .iter_mut()
            .for_each(|guarded| guarded.held.roll_call = None);
        let mut copy = Record {
            headers: headers::with_errand(record.headers, errand),
            ..record
        };
        // An earlier owner may have executed it, which only its place in the tier tells.
        if task.tenure.inherited.doubt > 0
            && task
                .lanes
                .get(lane.index())
                .is_some_and(|tier| offset < tier.inherited_to)
        {
            copy.headers.retain(|header| header.name != name::IN_DOUBT);
            copy.headers.push(Header {
                name: name::IN_DOUBT,
                value: Some("true".into()),
            });
        }
        Ok(Withdrawal {
            note: withdrawn_key(word, offset),
            origin: waiting.origin,
            copy,
        })
    }

    /// What becomes of a record of a tier that was withdrawn; `None` where it was not.
    pub(super) fn passed_over(
        &self,
        id: DeliveryId,
        record: &Record,
        envelope: &Envelope,
    ) -> Option<Look> {
        let (origin, request) = self
            .tasks
            .get(&id.partition)?
            .casework
            .withdrawn
            .get(&(id.lane, id.offset))?;
        if *origin != envelope.origin {
            return None;
        }
        if request.is_some() {
            return Some(Look::Wait {
                record: record.clone(),
                remaining: SOON,
            });
        }
        let spent = Record {
            key: None,
            value: None,
            headers: Vec::new(),
            ..record.clone()
        };
        let here = Origin {
            topic: self.policy.topic(id.lane).clone(),
            partition: id.partition,
            offset: id.offset,
        };
        Some(Look::Decided {
            envelope: headers::lenient(spent, here).into(),
            fate: Disposition::Drop(Dropped::Withdrawn),
        })
    }

    /// Takes in what earlier owners of a task have withdrawn.
    pub(super) fn inherit_withdrawn(&mut self, partition: Partition, Withdrawn(notes): Withdrawn) {
        let has_unread_tier = notes
            .keys()
            .any(|(word, _)| self.tier_named(word).is_none());
        let known = |((word, offset), origin): ((String, Offset), Origin)| {
            Some(((self.tier_named(&word)?, offset), (origin, None)))
        };
        let withdrawn = notes.into_iter().filter_map(known).collect();
        let Some(task) = self.tasks.get_mut(&partition) else {
            return;
        };
        (task.casework.withdrawn, task.casework.has_unread_tier) = (withdrawn, has_unread_tier);
    }

    /// Adds the ends of the notes that a transaction leaves behind which takes `counts` records of the lanes.
    pub(super) fn write_passed_over(
        &self,
        partition: Partition,
        counts: &[usize],
        now: Timestamp,
        writes: &mut Vec<Write>,
    ) {
        let Some(task) = self.tasks.get(&partition).filter(|task| may_note(task)) else {
            return;
        };
        for ((lane, offset), (_, request)) in &task.casework.withdrawn {
            let taken = task.lanes.iter().zip(counts).nth(lane.index());
            if request.is_none()
                && taken.is_some_and(|(state, count)| *offset < state.offset_after(*count))
            {
                writes.push(state_entry(
                    partition,
                    withdrawn_key(&self.policy.word(*lane), *offset),
                    None,
                    now,
                ));
            }
        }
    }

    /// What the request at the head of the control lane waits for is there.
    fn wake_requests(&mut self, partition: Partition) {
        let control = self
            .tasks
            .get_mut(&partition)
            .and_then(|task| task.lane(Lane::Control));
        control
            .and_then(|lane| lane.unread.front_mut())
            .into_iter()
            .for_each(|head| head.release = None);
        self.touched.insert(partition);
    }

    fn tier_named(&self, word: &str) -> Option<Lane> {
        self.policy
            .lanes()
            .find(|lane| matches!(lane, Lane::Tier(_)) && self.word(*lane) == word)
    }
}

/// Why a record cannot be taken out of its tier.
fn still_waits(task: &Task, (lane, offset): Place) -> Result<(), String> {
    let there = |lane: Lane| {
        task.lanes
            .get(lane.index())
            .filter(|state| state.presence == Presence::There)
    };
    let tier = there(lane).ok_or("the topic of its tier is missing")?;
    there(Lane::Replay).ok_or("the replay topic is missing")?;
    if offset
        < tier
            .unread
            .front()
            .map_or(tier.next_read, |first| first.record.offset)
    {
        return Err("too late: it was handled, or has gone on to another tier".to_owned());
    }
    if task.casework.withdrawn.contains_key(&(lane, offset)) {
        return Err("too late: it was expedited or cancelled before".to_owned());
    }
    Ok(())
}
