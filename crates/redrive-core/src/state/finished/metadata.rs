//! Finished offsets in the metadata of a lane's committed offset.
//!
//! The mark of a task with finished offsets has format 2, and its lane has a state entry.

use std::collections::BTreeMap;
use std::fmt;

use super::{BadFinishedOffsets, FinishedOffsets};
use crate::record::position::Lane;

const FIELD: &str = "finished=";

/// The word `finished=<count>:<offsets>` of a lane's offset metadata.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct FinishedField {
    /// The number of finished offsets above the committed one.
    pub count: u64,
    /// All of them if they fit. Otherwise, those that the lane's state entry lacks.
    pub listed: FinishedOffsets,
}

/// The lanes of a task that have finished offsets.
pub type TaskFinished = BTreeMap<Lane, FinishedField>;

impl FinishedField {
    /// Reads the field from offset metadata. Metadata without it, or that another program wrote,
    /// has no finished offsets.
    pub fn read(metadata: &str) -> Result<Self, BadFinishedOffsets> {
        let mut words = metadata.split(' ');
        let is_ours = matches!(words.next(), Some("1" | "2"));
        if !is_ours {
            return Ok(Self::default());
        }
        let Some(field) = words.find_map(|word| word.strip_prefix(FIELD)) else {
            return Ok(Self::default());
        };
        let (count, listed) = field
            .split_once(':')
            .ok_or(BadFinishedOffsets::Unreadable)?;
        Ok(Self {
            count: count.parse().map_err(|_| BadFinishedOffsets::Unreadable)?,
            listed: listed.parse()?,
        })
    }

    /// Whether the lane's state entry is not needed.
    pub fn is_complete(&self) -> bool {
        self.listed.count() == self.count
    }
}

impl fmt::Display for FinishedField {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{FIELD}{}:{}", self.count, self.listed)
    }
}
