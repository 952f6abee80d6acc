//! Control headers of the replay lane and of replayed records.

use super::read::{ControlHeaders, non_negative, parsed};
use super::{BadControlHeader, name, set};
use crate::record::Header;
use crate::record::case_id::CaseId;
use crate::record::position::Origin;
use crate::record::replay::{Replay, ReplayKind};

/// Sets `redrive-errand` in the headers of a waiting record, for its copy on the replay lane.
pub fn with_replay_kind(mut headers: Vec<Header>, errand: &ReplayKind) -> Vec<Header> {
    set(&mut headers, name::ERRAND, errand);
    headers
}

/// Sets `redrive-payload-ref` in the headers of a cancelled record's copy that lacks a part of it.
pub fn with_payload_ref(mut headers: Vec<Header>, origin: &Origin) -> Vec<Header> {
    set(&mut headers, name::PAYLOAD_REF, origin);
    headers
}

/// The replay that a record belongs to, if any.
pub(crate) fn replay(control: &ControlHeaders<'_>) -> Result<Option<Replay>, BadControlHeader> {
    let Some(id) = control.optional(&name::REPLAY_ID, parsed)? else {
        return Ok(None);
    };
    Ok(Some(Replay {
        id,
        count: control.required(&name::REPLAYS, non_negative)?,
        case: control
            .optional(&name::CASE, parsed)?
            .map(|case: CaseId| case.number),
        is_forced: control.optional(&name::FORCED, parsed)?.unwrap_or_default(),
        errand: None,
    }))
}
