//! What the owner of a task has in hand of its cases, and of records that operators take out of its tiers.
//!
//! Requests and copies are read from two lanes, which are committed in any order. So a case that one of them changes belongs to
//! that lane until the change is committed:
//!
//! 1. a request closes a case, and waits for its transaction,
//! 2. a copy of that case is dropped for it, and that is committed,
//! 3. the worker dies, and the request is refused by the next one: the case is open, and its copy is gone.

use std::collections::BTreeMap;

use crate::closed::Place;
use crate::lane::LaneState;
use crate::task::Block;
use redrive_core::case::{Case, CaseId, CaseIndex};
use redrive_core::position::{Lane, Offset, Origin};
use redrive_core::record::Record;

/// Of one task.
#[derive(Debug, Default)]
pub(crate) struct Casework {
    /// The cases as they are committed; `None` while they are being read.
    pub(crate) docket: Option<Box<CaseIndex>>,
    /// A settled record has a case to write before that: the records of the task wait, as if they were blocked.
    pub(crate) awaited: Option<Block>,
    /// Cases as requests have left them that are not committed, with the offset of the last.
    pub(crate) asked: BTreeMap<CaseId, (Case, Offset)>,
    /// Cases whose copies are in the window of the replay lane, with their offsets there.
    pub(crate) copied: BTreeMap<CaseId, Offset>,
    /// Records that their tiers are to pass over, with the offset of the request; `None` once that is committed.
    pub(crate) withdrawn: BTreeMap<Place, (Origin, Option<Offset>)>,
    /// Records were withdrawn from a tier that this worker does not have: whoever has it again must hear of them.
    pub(crate) has_unread_tier: bool,
    /// The record that the request at the head of the control lane is about.
    pub(crate) sought: Option<(Place, Sought)>,
}

/// How far the search for a waiting record has come.
#[derive(Debug)]
pub(crate) enum Sought {
    Asked,
    Answered(Option<Record>),
}

impl Casework {
    /// A transaction was committed: what its lanes had in hand is free.
    pub(crate) fn committed(&mut self, lanes: &[LaneState]) {
        let is_open = |lane: Lane, offset: Offset| {
            lanes
                .get(lane.index())
                .is_some_and(|lane| lane.committed <= offset)
        };
        self.asked
            .retain(|_, (_, offset)| is_open(Lane::Control, *offset));
        self.copied
            .retain(|_, offset| is_open(Lane::Replay, *offset));
        self.withdrawn.retain(|(lane, offset), (_, request)| {
            request.take_if(|request| !is_open(Lane::Control, *request));
            request.is_some() || is_open(*lane, *offset)
        });
    }
}
