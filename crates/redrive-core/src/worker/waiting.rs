//! Why a record that is due has not been called. Records that are not due wait in a tier, where the
//! lag report counts them.

use std::collections::BTreeMap;

/// Where a due record waits.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum WaitPlace {
    Memory,
    Held,
    Deferred,
}

impl WaitPlace {
    pub const ALL: [Self; 3] = [Self::Memory, Self::Held, Self::Deferred];

    /// The name in heartbeats, metrics and reports.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Memory => "memory",
            Self::Held => "held",
            Self::Deferred => "deferred",
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum WaitReason {
    /// An earlier record of its key has failed, is missing or has an open job.
    Predecessor,
    /// An earlier record of its key is being handled, or waits for another reason.
    Key,
    /// The rate limit, the concurrency limit, or the turn of its tenant or topic.
    Capacity,
    /// Its server, tenant or topic is failing, or has asked for a delay.
    Outage,
    JobSlot,
    /// The schema registry has not returned a schema of its topic.
    Schema,
    /// An operator has paused its task or its tenant.
    Pause,
}

impl WaitReason {
    pub const ALL: [Self; 7] = [
        Self::Predecessor,
        Self::Key,
        Self::Capacity,
        Self::Outage,
        Self::JobSlot,
        Self::Schema,
        Self::Pause,
    ];

    /// The name in heartbeats, metrics and reports.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Predecessor => "predecessor",
            Self::Key => "key",
            Self::Capacity => "capacity",
            Self::Outage => "outage",
            Self::JobSlot => "job-slot",
            Self::Schema => "schema",
            Self::Pause => "pause",
        }
    }
}

/// Numbers of records. None is zero.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct WaitCounts(BTreeMap<(WaitPlace, WaitReason), u64>);

impl WaitCounts {
    pub fn add(&mut self, place: WaitPlace, reason: WaitReason, records: u64) {
        if records > 0 {
            let count = self.0.entry((place, reason)).or_default();
            *count = count.saturating_add(records);
        }
    }

    pub fn of(&self, place: WaitPlace, reason: WaitReason) -> u64 {
        self.0.get(&(place, reason)).copied().unwrap_or(0)
    }

    pub fn iter(&self) -> impl Iterator<Item = (WaitPlace, WaitReason, u64)> {
        self.0
            .iter()
            .map(|(&(place, reason), &records)| (place, reason, records))
    }
}
