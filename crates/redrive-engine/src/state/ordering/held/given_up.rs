//! Which records of a key an operator has given up, and how their fates move the bounds.

use redrive_core::record::headers::input;
use redrive_core::state::GivenUp;
use redrive_core::state::deferred::Section;

use crate::delivery::{Disposition, ReadFrom, Settled};

/// Whether the record from this place was given up.
pub(crate) fn covers(given_up: &GivenUp, from: ReadFrom) -> bool {
    match from {
        ReadFrom::Lane => false,
        ReadFrom::Held(position) => Some(position) <= given_up.last_held,
        ReadFrom::Deferred(position) => {
            Section::of(position) == Section::Source && Some(position) <= given_up.last_deferred
        }
    }
}

/// What is left after the next settled record of the key.
pub(super) fn after(before: Option<GivenUp>, settled: &Settled) -> Option<GivenUp> {
    if let Disposition::Answered(reply) = &settled.fate {
        return reply.given_up.clone().or(before);
    }
    let mut given_up = before?;
    let from = settled.read_from;
    match settled.fate.hold_position() {
        Some(position) if covers(&given_up, from) => given_up.last_held = Some(position),
        // A later arrival can get the position of a hold that was undone.
        Some(position @ 0..) => given_up.last_held = given_up.last_held.min(Some(position - 1)),
        None if from.held_position() >= given_up.last_held => given_up.last_held = None,
        // A retry from before the order is held in front of the others.
        Some(_) | None => {}
    }
    // The last one itself may have been cancelled, or deleted from the source.
    if from.is_source_record(settled.id.lane)
        && settled.fate != Disposition::Defer
        && Some(input::offset(&settled.envelope)) >= given_up.last_deferred
    {
        given_up.last_deferred = None;
    }
    given_up.unless_finished()
}
