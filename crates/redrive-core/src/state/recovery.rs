//! The in-flight markers that a task's owner commits before calling the handler, for recovery after
//! a crash.

use std::fmt;

use crate::record::position::Offset;
use crate::time::Monotonic;

/// The part of a commit mark that describes the owner's calls: those whose results may never be
/// committed, and the servers that fail all of them.
///
/// Records are identified by source offset. The text form omits default fields:
/// ` starts=6 doubt=512 doubt-held=90 suspect=17 accused=17 outage=1`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct RecoveryInfo {
    /// The number of consecutive owners that may have crashed on one of the task's records.
    pub starts: u32,
    /// How many unfinished records past each lane's committed offset may have been handled. Only
    /// set with verification.
    pub in_doubt_count: usize,
    /// Held records before this offset may also have been handled.
    pub in_doubt_held_end: Option<Offset>,
    /// The record being handled in isolation, with no other call in the process.
    pub suspect: Option<Offset>,
    /// Evidence from an earlier owner that crashed with a suspect.
    pub crash_evidence: Option<CrashEvidence>,
    /// The servers that are failing, so that the next owner does not blame their records.
    pub outage: ServerSet,
}

/// Servers of a handler, by their index. Beyond 16 servers, several share a member.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ServerSet(u16);

impl ServerSet {
    pub const fn is_empty(self) -> bool {
        self.0 == 0
    }

    pub const fn contains(self, server: usize) -> bool {
        self.0 & Self::bit(server) != 0
    }

    const fn bit(server: usize) -> u16 {
        1 << (server % 16)
    }
}

impl FromIterator<usize> for ServerSet {
    fn from_iter<I: IntoIterator<Item = usize>>(servers: I) -> Self {
        let bits = servers.into_iter().map(Self::bit);
        Self(bits.fold(0, |set, bit| set | bit))
    }
}

/// Evidence that a record crashes the process.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CrashEvidence {
    /// One process died while handling only this record. It may also have been killed externally.
    CrashedOnce(Offset),
    /// A second process died while handling only this record.
    CrashedTwice(Offset),
}

impl CrashEvidence {
    /// Returns the record's source offset.
    pub const fn record(self) -> Offset {
        let (Self::CrashedOnce(record) | Self::CrashedTwice(record)) = self;
        record
    }
}

impl RecoveryInfo {
    /// Returns the evidence, given that the owner who wrote this mark has died.
    pub fn evidence_after(&self) -> Option<CrashEvidence> {
        match (self.suspect, self.crash_evidence) {
            (None, crash_evidence) => crash_evidence,
            (Some(suspect), Some(crash_evidence)) if crash_evidence.record() == suspect => {
                Some(CrashEvidence::CrashedTwice(suspect))
            }
            (Some(suspect), _) => Some(CrashEvidence::CrashedOnce(suspect)),
        }
    }

    /// Parses one field of a commit mark. Returns `None` if it is not a recovery field.
    pub(crate) fn read(&mut self, word: &str) -> Option<()> {
        let (name, value) = word.split_once('=')?;
        let offset = value.parse().ok().map(Offset);
        match name {
            "starts" => self.starts = value.parse().ok()?,
            "doubt" => self.in_doubt_count = value.parse().ok()?,
            "doubt-held" => self.in_doubt_held_end = offset,
            "suspect" => self.suspect = offset,
            "accused" => self.crash_evidence = offset.map(CrashEvidence::CrashedOnce),
            "lethal" => self.crash_evidence = offset.map(CrashEvidence::CrashedTwice),
            "outage" => self.outage = ServerSet(u16::from_str_radix(value, 16).ok()?),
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
        if self.in_doubt_count > 0 {
            write!(f, " doubt={}", self.in_doubt_count)?;
        }
        if !self.outage.is_empty() {
            write!(f, " outage={:x}", self.outage.0)?;
        }
        self.in_doubt_held_end
            .iter()
            .try_for_each(|offset| write!(f, " doubt-held={offset}"))?;
        self.suspect
            .iter()
            .try_for_each(|offset| write!(f, " suspect={offset}"))?;
        match self.crash_evidence {
            Some(CrashEvidence::CrashedOnce(offset)) => write!(f, " accused={offset}"),
            Some(CrashEvidence::CrashedTwice(offset)) => write!(f, " lethal={offset}"),
            None => Ok(()),
        }
    }
}

/// The crash-recovery state of a task's owner.
#[derive(Debug, Default)]
pub struct RecoveryState {
    /// The previous owner's info, with the evidence that follows from it.
    pub inherited: RecoveryInfo,
    pub committed: RecoveryInfo,
    /// How many records of a lane are in doubt for the next owner, whether or not the open
    /// transaction commits.
    pub in_doubt_for_next_owner: usize,
    pub in_flight_marker: InFlightMarker,
    /// When this owner built the last transaction that the group accepted.
    pub last_commit_began_at: Monotonic,
    /// The previous owner crashed again on a record that had crashed twice, so verifying it crashes
    /// too.
    pub verify_crashes_process: bool,
    pub crash_suspicion: CrashSuspicion,
    /// Whether an earlier owner has committed a mark.
    pub follows_owner: bool,
    /// When every lane had first made progress under this owner.
    pub progressed_at: Option<Monotonic>,
    /// The record that is, or will be, handled in isolation.
    pub suspect: Option<Offset>,
    /// The servers that the worker takes to be in an outage.
    pub outage: ServerSet,
}

/// Whether the commit mark records that this owner calls the handler.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum InFlightMarker {
    /// No record has needed the marker yet. A task that is killed while idle is not suspected.
    #[default]
    None,
    Needed,
    Committed,
}

/// Whether one of the task's records may have crashed its previous owner.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum CrashSuspicion {
    /// No: every lane has caught up, or made progress some time ago.
    #[default]
    Clear,
    /// Not known yet.
    Unknown,
    /// `crash-limit` is reached, so records are handled one at a time.
    Isolating,
}
