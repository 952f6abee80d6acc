//! What a pipeline promises, as far as a reader of its topics can hold it to it.

use super::{Part, Role, Seen};

/// What the pipeline promises.
#[derive(Clone, Debug)]
pub struct Rules {
    /// The name of the source topic.
    pub source: String,
    /// The tiers' delays in milliseconds, in the ladder's order.
    pub delays: Vec<i64>,
    /// An attempt of this number is the last.
    pub most_attempts: u32,
    /// Whether a record may go to a tier without using an attempt, as it does after a failed
    /// connection, for an open circuit breaker or for a tenant's limits.
    pub may_keep_attempt: bool,
    /// The header that holds the event id; `None`: every record has the default id.
    pub event_id: Option<String>,
    /// The event id of a record that has no such header.
    pub default_id: DefaultId,
    /// What the output of a success must hold.
    pub output: OutputValue,
    /// Which records of a key must keep their order.
    pub order: Order,
    /// The source of versions, and whether records may be dropped as stale.
    pub guard: Guard,
    /// When the records were read.
    pub cut: Cut,
    /// Whether committed offsets may be gone.
    pub offsets: Offsets,
    /// While it runs: the longest that a transaction may be open, or the offset of a visible fate may take to become
    /// visible too, in milliseconds. The transaction timeout, what the broker takes to notice it, and patience.
    pub longest_open: i64,
}

/// The version guard, with the name of the header that holds an integer version.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Guard {
    /// A later source record is newer. No record may be dropped.
    None,
    /// A record may be dropped once a newer version of its key was sent to the handler.
    Latest(String),
    /// No record may be dropped.
    Contiguous(String),
}

/// The form of a default event id.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum DefaultId {
    /// `topic/partition/offset`.
    Origin,
    /// The origin, a hyphen and 16 hexadecimal digits. The ledger checks the origin only.
    Unique,
    /// A hash of the record and of this `<app>.<pipeline>`. The ledger computes it too.
    Content(String),
}

/// What the one output record of a success must hold. Key and foreign headers are always those of the source record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OutputValue {
    /// Whatever the handler made.
    Any,
    /// The value of the source record.
    AsSource,
}

/// Which records of a key must come out in the order in which they went in.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Order {
    /// None.
    Unchecked,
    /// Those that never waited in a tier.
    FirstTries,
    /// All.
    All,
}

/// When the records were read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Cut {
    /// Records may be unread, and may wait.
    Running,
    /// Nothing may be left.
    Drained,
}

/// Whether committed offsets may be gone.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Offsets {
    /// What was committed once stays so.
    Stay,
    /// The broker drops them after a while.
    MayExpire,
}

impl Rules {
    /// What people call a topic of this role.
    pub(crate) fn topic(&self, role: Role) -> String {
        match role {
            Role::Source => self.source.clone(),
            Role::Tier(tier) => format!("tier {tier}"),
            Role::Control => "control".to_owned(),
            Role::Output => "output".to_owned(),
            Role::DeadLetter => "dead letters".to_owned(),
            Role::Cases => "cases".to_owned(),
            Role::State => "state".to_owned(),
        }
    }

    pub(crate) fn part(&self, (role, partition): Part) -> String {
        format!("{}/{partition}", self.topic(role))
    }

    pub(crate) fn place(&self, role: Role, partition: i32, offset: i64) -> String {
        format!("{}/{partition}/{offset}", self.topic(role))
    }

    pub(crate) fn place_of(&self, record: &Seen) -> String {
        self.place(record.role, record.partition, record.offset)
    }
}
