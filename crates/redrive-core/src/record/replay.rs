//! Records that an operator submits through the replay lane, and their results.

use std::fmt;
use std::str::FromStr;
use std::sync::Arc;

use crate::record::class::UnknownWord;

/// The id of a replay, resend or import: 1 to 64 letters, digits, `-` and `_`.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct ReplayId(Arc<str>);

impl ReplayId {
    /// Returns the id as a string.
    pub fn as_str(&self) -> &str {
        &self.0
    }
}

impl fmt::Display for ReplayId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

impl FromStr for ReplayId {
    type Err = UnknownWord;

    fn from_str(text: &str) -> Result<Self, UnknownWord> {
        let plain = |byte: u8| byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'_');
        if (1..=64).contains(&text.len()) && text.bytes().all(plain) {
            return Ok(Self(text.into()));
        }
        Err(UnknownWord {
            kind: "replay id (1 to 64 letters, digits, - and _)",
            word: format!("{text:.80}"),
        })
    }
}

/// Marks a record that an operator submitted. The record keeps it until it is finished.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Replay {
    /// The replay id.
    pub id: ReplayId,
    /// How many times the record was replayed, including this time.
    pub count: u32,
    /// The record's case number, or `None` if it was resent from the source.
    pub case: Option<u32>,
    /// Whether to call the handler even if this version or a newer one is applied, or the record is
    /// overtaken.
    pub is_forced: bool,
    /// The operation requested on the replay lane. `None` if the record was read from another lane.
    pub errand: Option<ReplayKind>,
}

/// The operation that a record on the replay lane requests. Stored in `redrive-errand`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ReplayKind {
    /// Handle the record again.
    Replay,
    /// Handle the record again with an edited value.
    Edit,
    /// Dead-letter the record unchanged and open a case.
    Import,
    /// Handle a record from a tier now.
    Expedite,
    /// Dead-letter a record from a tier with the reason `cancelled` and this message.
    Cancel(String),
}

impl fmt::Display for ReplayKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Replay => f.write_str("replay"),
            Self::Edit => f.write_str("edit"),
            Self::Import => f.write_str("import"),
            Self::Expedite => f.write_str("expedite"),
            Self::Cancel(message) => write!(f, "cancel {message}"),
        }
    }
}

impl FromStr for ReplayKind {
    type Err = UnknownWord;

    fn from_str(text: &str) -> Result<Self, UnknownWord> {
        match (text, text.strip_prefix("cancel ")) {
            ("replay", _) => Ok(Self::Replay),
            ("edit", _) => Ok(Self::Edit),
            ("import", _) => Ok(Self::Import),
            ("expedite", _) => Ok(Self::Expedite),
            (_, Some(message)) => Ok(Self::Cancel(message.to_owned())),
            (_, None) => Err(UnknownWord {
                kind: "replay kind",
                word: format!("{text:.64}"),
            }),
        }
    }
}

/// The result of a replayed record.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum ReplayResult {
    /// It was handled.
    Recovered,
    /// It was dead-lettered again.
    Failed,
    /// Its version was applied already.
    Duplicate,
    /// A newer version was applied.
    Stale,
    /// It was not called, because a later record of its key may have taken effect. Its case is open.
    Overtaken,
    /// The task's owner rejected it because its case is no longer open or already exists.
    Dropped,
    /// It was not called, because the filter excludes it. Its case is cancelled.
    Filtered,
    /// It was imported as a dead letter of this pipeline.
    Imported,
    /// It is in a tier or held behind its key. Another result follows.
    Waiting,
}

impl ReplayResult {
    /// All results.
    pub const ALL: [Self; 9] = [
        Self::Recovered,
        Self::Failed,
        Self::Duplicate,
        Self::Stale,
        Self::Overtaken,
        Self::Dropped,
        Self::Filtered,
        Self::Imported,
        Self::Waiting,
    ];

    /// Returns the name used in receipts, reports and metrics.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Recovered => "recovered",
            Self::Failed => "failed",
            Self::Duplicate => "duplicate",
            Self::Stale => "stale",
            Self::Overtaken => "overtaken",
            Self::Dropped => "dropped",
            Self::Filtered => "filtered",
            Self::Imported => "imported",
            Self::Waiting => "waiting",
        }
    }
}
