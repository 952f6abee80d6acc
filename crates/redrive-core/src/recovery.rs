//! What the owner of a task commits before it calls the handler, for whoever takes over after a crash.

use std::fmt;

use crate::position::Offset;
use crate::time::Monotonic;

/// The part of a commit mark that tells of calls whose results may never be committed. Records are named by their offset in the
/// source. Text form, each word only where it says something: ` starts=6 doubt=512 doubt-held=90 suspect=17 accused=17`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct RecoveryInfo {
    /// How many owners in a row have called the handler and made no progress.
    pub starts: u32,
    /// So many records behind the committed offset of each lane may have been executed. Only where that can be verified.
    pub doubt: usize,
    /// And so may the held records before this one.
    pub doubt_held: Option<Offset>,
    /// This record is handled, and nothing else in the whole process.
    pub suspect: Option<Offset>,
    /// An earlier owner has died with a suspect.
    pub charge: Option<CrashEvidence>,
}

/// What stands against a record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CrashEvidence {
    /// A process has died with it alone. So does one that is killed from outside while suspects are handled.
    Accused(Offset),
    /// A second one has.
    Lethal(Offset),
}

impl CrashEvidence {
    /// Whom it stands against.
    pub const fn record(self) -> Offset {
        let (Self::Accused(record) | Self::Lethal(record)) = self;
        record
    }
}

impl RecoveryInfo {
    /// What stands against whom, now that the owner who wrote this is gone.
    pub fn charge_after(&self) -> Option<CrashEvidence> {
        match (self.suspect, self.charge) {
            (None, charge) => charge,
            (Some(suspect), Some(charge)) if charge.record() == suspect => {
                Some(CrashEvidence::Lethal(suspect))
            }
            (Some(suspect), _) => Some(CrashEvidence::Accused(suspect)),
        }
    }

    /// Takes in one word of a mark; `None` where it is none of these.
    pub(crate) fn read(&mut self, word: &str) -> Option<()> {
        let (name, value) = word.split_once('=')?;
        let offset = value.parse().ok().map(Offset);
        match name {
            "starts" => self.starts = value.parse().ok()?,
            "doubt" => self.doubt = value.parse().ok()?,
            "doubt-held" => self.doubt_held = offset,
            "suspect" => self.suspect = offset,
            "accused" => self.charge = offset.map(CrashEvidence::Accused),
            "lethal" => self.charge = offset.map(CrashEvidence::Lethal),
            _ => return None,
        }
        Some(())
    }
}

impl fmt::Display for RecoveryInfo {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.starts > 0 {
            write!(f, " starts={}", self.starts)?;
        }
        if self.doubt > 0 {
            write!(f, " doubt={}", self.doubt)?;
        }
        self.doubt_held
            .iter()
            .try_for_each(|offset| write!(f, " doubt-held={offset}"))?;
        self.suspect
            .iter()
            .try_for_each(|offset| write!(f, " suspect={offset}"))?;
        match self.charge {
            Some(CrashEvidence::Accused(offset)) => write!(f, " accused={offset}"),
            Some(CrashEvidence::Lethal(offset)) => write!(f, " lethal={offset}"),
            None => Ok(()),
        }
    }
}

/// What the owner of a task knows of its custody.
#[derive(Debug, Default)]
pub struct RecoveryState {
    /// As the owner before left it, with the charge that follows from that.
    pub inherited: RecoveryInfo,
    pub committed: RecoveryInfo,
    pub claim: Claim,
    /// When the last transaction was formed that the group has taken from this owner.
    pub confirmed: Monotonic,
    /// The owner before has died with a lethal record once more, so of its verification.
    pub asking_kills: bool,
    pub standing: Standing,
    /// The record that is to be handled alone, or is.
    pub suspect: Option<Offset>,
}

/// Whether the mark says that this owner calls the handler.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Claim {
    /// No record has waited for that: a task that is killed while it rests is under no suspicion.
    #[default]
    None,
    Wanted,
    Made,
}

/// Whether a record of a task may be what ended its last owner.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Standing {
    /// No: every lane has made progress, or has nothing to make it with.
    #[default]
    Clear,
    /// Not known yet.
    Unproven,
    /// `crash-limit` is reached: its records are handled one at a time.
    OnTrial,
}
