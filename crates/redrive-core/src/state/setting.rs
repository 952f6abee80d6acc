//! The keys of the entries that store topology settings.

/// A setting that gives the state its meaning.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Setting {
    /// The consumer group.
    Group,
    /// The order key.
    Key,
    /// The locations of the version.
    Version,
    /// The [number that new cases exceed](crate::operator::case::CaseFloor), which a failover sets.
    CaseFloor,
    /// How records are placed in the input topic. Only a pipeline with `sources` has it.
    Placement,
    /// A copy of the [loss](crate::state::loss::Lost) in the commit mark, which an offset reset erases.
    Loss,
    /// The [last commit](crate::state::last_commit::CommitEntry) that wrote to this partition.
    Commit,
    /// The names of the cases topic and the dead letter topic.
    Stores,
}

impl Setting {
    /// The key of the state entry.
    pub const fn key(self) -> &'static [u8] {
        match self {
            Self::Group => b"\0\0\0\x01t\0\0\0\x05group",
            Self::Key => b"\0\0\0\x01t\0\0\0\x03key",
            Self::Version => b"\0\0\0\x01t\0\0\0\x07version",
            Self::CaseFloor => b"\0\0\0\x01t\0\0\0\x05cases",
            Self::Placement => b"\0\0\0\x01t\0\0\0\x09placement",
            Self::Loss => b"\0\0\0\x01t\0\0\0\x04loss",
            Self::Commit => b"\0\0\0\x01t\0\0\0\x06commit",
            Self::Stores => b"\0\0\0\x01t\0\0\0\x06stores",
        }
    }

    pub(super) fn read(key: &[u8]) -> Option<Self> {
        let mut all = [
            Self::Group,
            Self::Key,
            Self::Version,
            Self::CaseFloor,
            Self::Placement,
            Self::Loss,
            Self::Commit,
            Self::Stores,
        ]
        .into_iter();
        all.find(|setting| setting.key() == key)
    }
}
