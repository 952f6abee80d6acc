//! The place of a record among those of its key, by which a replay is found to be
//! [overtaken](crate::state::tail).

use std::fmt;
use std::num::ParseIntError;
use std::str::FromStr;
use std::sync::Arc;

use super::read::{ControlHeaders, non_negative, parsed};
use super::{BadControlHeader, name};
use crate::record::envelope::Envelope;
use crate::record::position::Offset;
use crate::time::Timestamp;

/// A period in which every owner of a task has tracked the calls that follow its dead letters, and in
/// which a higher source offset means a later record.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct OrderEpoch(pub i64);

impl OrderEpoch {
    /// An epoch that begins `now`, and differs from the `newest` known one even if the clock is behind.
    pub fn after(newest: Option<Self>, now: Timestamp) -> Self {
        let next = newest.map_or(0, |newest| newest.0.saturating_add(1));
        Self(now.as_millis().max(next))
    }
}

/// Says that no later record of the key was called before this one, and that the task tracks those that
/// are. Text form: `epoch/offset`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Place {
    pub epoch: OrderEpoch,
    /// The offset of the record in the topic that the task reads.
    pub offset: Offset,
}

impl Place {
    pub fn of(envelope: &Envelope) -> Option<Self> {
        envelope.facts.as_ref()?.place
    }

    pub fn set(self, envelope: &mut Envelope) {
        envelope.facts_mut().place = Some(self);
    }

    pub fn remove(envelope: &mut Arc<Envelope>) {
        if Self::of(envelope).is_some() {
            Arc::make_mut(envelope).facts_mut().place = None;
        }
    }

    pub(crate) fn stored(control: &ControlHeaders<'_>) -> Result<Option<Self>, BadControlHeader> {
        control.optional(&name::ORDER_PLACE, parsed)
    }
}

impl fmt::Display for Place {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.epoch.0, self.offset)
    }
}

impl FromStr for Place {
    type Err = ParseIntError;

    fn from_str(text: &str) -> Result<Self, ParseIntError> {
        let (epoch, offset) = text.split_once('/').unwrap_or_default();
        Ok(Self {
            epoch: OrderEpoch(epoch.parse()?),
            offset: Offset(offset.parse()?),
        })
    }
}

/// For a replay, the offset of the last record of its key that the same job sends after it.
pub fn sent_through(envelope: &Envelope) -> Option<Offset> {
    envelope.facts.as_ref()?.sent_through
}

pub(crate) fn stored_sent_through(
    control: &ControlHeaders<'_>,
) -> Result<Option<Offset>, BadControlHeader> {
    control.optional(&name::SENT_THROUGH, |value| non_negative(value).map(Offset))
}
