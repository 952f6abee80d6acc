//! The releases whose stored state the current version continues from. `scripts/compat` has their commits.

use std::path::PathBuf;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Release {
    V0_1,
    V0_2,
    V0_3,
    V0_4,
    V0_5,
    V0_6,
}

impl Release {
    /// Oldest first.
    pub const ALL: [Self; 6] = [
        Self::V0_1,
        Self::V0_2,
        Self::V0_3,
        Self::V0_4,
        Self::V0_5,
        Self::V0_6,
    ];
    /// The only release that may share a consumer group with the current version.
    pub const LATEST: Self = Self::V0_6;

    pub const fn version(self) -> &'static str {
        match self {
            Self::V0_1 => "0.1.0",
            Self::V0_2 => "0.2.0",
            Self::V0_3 => "0.3.0",
            Self::V0_4 => "0.4.0",
            Self::V0_5 => "0.5.0",
            Self::V0_6 => "0.6.0",
        }
    }

    /// The directory with what this release adds to the earlier ones.
    pub fn baseline(self) -> PathBuf {
        crate::repository_path("tests/compat/baseline").join(self.version())
    }

    pub fn earlier(self) -> impl Iterator<Item = Self> {
        Self::ALL.into_iter().filter(move |other| *other < self)
    }

    /// Converts an edition 1 topology to the newest edition of this release.
    pub fn in_newest_edition(self, topology: &str) -> String {
        match self {
            Self::V0_1 => topology.to_owned(),
            Self::V0_2 | Self::V0_3 | Self::V0_4 | Self::V0_5 | Self::V0_6 => {
                format!("edition = 2\n{topology}")
            }
        }
    }
}
