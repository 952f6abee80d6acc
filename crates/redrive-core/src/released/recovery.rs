//! The released recovery data of a commit mark.

use std::fmt;

use super::optional;
use crate::record::position::Offset;
use crate::state::recovery::{self as internal, RecoveryInfo};

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Custody {
    pub starts: u32,
    pub doubt: usize,
    pub doubt_held: Option<Offset>,
    pub suspect: Option<Offset>,
    pub charge: Option<Charge>,
}

twin! {
    struct Custody = internal::RecoveryInfo {
        starts, doubt as in_doubt_count, doubt_held as in_doubt_held_end, suspect,
        charge as crash_evidence: optional,
    }
}

impl Custody {
    pub fn evidence_after(&self) -> Option<Charge> {
        optional(RecoveryInfo::from(*self).evidence_after())
    }
}

impl fmt::Display for Custody {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        RecoveryInfo::from(*self).fmt(f)
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Charge {
    Accused(Offset),
    Lethal(Offset),
}

twin! {
    enum Charge = internal::CrashEvidence {
        Accused as CrashedOnce(offset), Lethal as CrashedTwice(offset),
    }
}

impl Charge {
    pub const fn record(self) -> Offset {
        let (Self::Accused(record) | Self::Lethal(record)) = self;
        record
    }
}
