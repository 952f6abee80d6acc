//! The records that a failover turns into dead letters without a call. A worker writes each of them
//! when it reads its import in the replay topic.

use crate::dlq::stored_origin::{FAILOVER_REASON, FAILOVER_REPLAY};
use crate::record::{header, parsed};
use redrive_core::record::Record;
use redrive_core::record::class::Class;
use redrive_core::record::headers::name;
use redrive_core::record::position::Partition;
use redrive_core::record::replay::ReplayKind;
use redrive_core::time::Timestamp;

#[derive(Clone, Debug)]
pub(super) struct Import {
    pub(super) task: Partition,
    /// Has the origin headers of its record.
    pub(super) copy: Record,
    pub(super) cause: Cause,
}

/// Why a record becomes a dead letter.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Cause {
    /// It was waiting, and the source lacks it, or it is a replay without a result.
    Waiting,
    /// The copy has the value of an edit, which replaces a repeat of the source record.
    Corrected,
    /// As `Corrected`, but the mirror has only the original value.
    EditLost,
    Cancelled,
    GivenUp,
    /// It would be repeated after the edit of a later record that has stopped its key.
    BeforeEdit,
}

impl Cause {
    /// Operators replay all dead letters with the reason `failover`, so only records that are meant to
    /// be sent have it.
    const fn reason(self) -> &'static str {
        match self {
            Self::Waiting | Self::Corrected | Self::BeforeEdit => FAILOVER_REASON,
            Self::EditLost => "edit-lost",
            Self::Cancelled => "cancelled",
            Self::GivenUp => "predecessor-dead",
        }
    }

    pub(super) const fn detail(self) -> &'static str {
        match self {
            Self::Waiting => {
                "it was waiting when its cluster was lost, and may have been handled there"
            }
            Self::Corrected => {
                "it has the value of an edit on the lost cluster, but its result is missing, or \
                 earlier records of its key are repeated"
            }
            Self::EditLost => {
                "it has the original value: an operator corrected that on the lost cluster, and the \
                 edit was not mirrored; edit it again, or close its case"
            }
            Self::Cancelled => "an operator cancelled it on the lost cluster; close its case",
            Self::GivenUp => "an operator gave up the backlog of its key on the lost cluster",
            Self::BeforeEdit => {
                "it was handled on the lost cluster, but its result may be missing; it is not \
                 repeated, because a later record of its key is being edited"
            }
        }
    }
}

impl Import {
    pub(super) fn into_record(self, now: Timestamp) -> Record {
        let Self {
            mut copy, cause, ..
        } = self;
        let own = [
            header(name::ERRAND, ReplayKind::Import),
            header(
                name::REPLAY_ID,
                format!("{FAILOVER_REPLAY}{}", now.as_millis()),
            ),
            header(
                name::REPLAYS,
                parsed::<u32>(&copy, &name::REPLAYS).unwrap_or(0),
            ),
            header(name::CLASS, Class::Unknown),
            header(name::REASON, cause.reason()),
            header(name::DETAIL, cause.detail()),
        ];
        let dropped = [name::DUE, name::GAP_DUE, name::CASE, name::FORCED];
        copy.headers.retain(|header| {
            !dropped.contains(&header.name) && own.iter().all(|own| own.name != header.name)
        });
        copy.headers.extend(own);
        Record {
            timestamp: now,
            ..copy
        }
    }
}
