//! Records that an operator has put into a pipeline through its replay lane, and what may become of them.

use std::fmt;
use std::str::FromStr;
use std::sync::Arc;

use crate::class::UnknownWord;

/// The name of one replay, resend or import: 1 to 64 letters, digits, `-` and `_`.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct ReplayId(Arc<str>);

impl ReplayId {
    /// The id as text.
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

/// That a record is in the pipeline since an operator has put it there. Travels with it until its end.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Replay {
    /// Which replay.
    pub id: ReplayId,
    /// How often the record was replayed, this time included.
    pub count: u32,
    /// The number of the case that it is from; `None` where it is sent again from the source.
    pub case: Option<u32>,
    /// Whether it goes to the handler though its version, or a newer one, is applied.
    pub is_forced: bool,
    /// What its copy on the replay lane asks for; `None` once it was read from anywhere else.
    pub errand: Option<ReplayKind>,
}

/// What a record of the replay lane asks of the owner of its task. Text form: `redrive-errand`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ReplayKind {
    /// To handle it anew.
    Replay,
    /// The same, and its value is a corrected one.
    Edit,
    /// To make it a dead letter as it is, with a case.
    Import,
    /// To handle it now: it has waited in a tier.
    Expedite,
    /// To end it as a dead letter `cancelled`, with these words: it has waited in a tier.
    Cancel(String),
}

impl fmt::Display for ReplayKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Replay => f.write_str("replay"),
            Self::Edit => f.write_str("edit"),
            Self::Import => f.write_str("import"),
            Self::Expedite => f.write_str("expedite"),
            Self::Cancel(words) => write!(f, "cancel {words}"),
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
            (_, Some(words)) => Ok(Self::Cancel(words.to_owned())),
            (_, None) => Err(UnknownWord {
                kind: "errand",
                word: format!("{text:.64}"),
            }),
        }
    }
}

/// What has become of a record that a replay has sent.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum ReplayResult {
    /// It was handled.
    Recovered,
    /// It is a dead letter again.
    Failed,
    /// Its version was applied already.
    Duplicate,
    /// A newer version was applied.
    Stale,
    /// The owner of its task did not take it: its case was not open any more, or is there already.
    Dropped,
    /// It is a dead letter of this pipeline now.
    Imported,
    /// It is in a tier, or held behind its key: another result follows.
    Waiting,
}

impl ReplayResult {
    /// All of them.
    pub const ALL: [Self; 7] = [
        Self::Recovered,
        Self::Failed,
        Self::Duplicate,
        Self::Stale,
        Self::Dropped,
        Self::Imported,
        Self::Waiting,
    ];

    /// Its word in receipts, reports and metrics.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Recovered => "recovered",
            Self::Failed => "failed",
            Self::Duplicate => "duplicate",
            Self::Stale => "stale",
            Self::Dropped => "dropped",
            Self::Imported => "imported",
            Self::Waiting => "waiting",
        }
    }
}
