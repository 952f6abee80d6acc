//! What can be asked of the owner of a task, and its arguments in JSON.

use std::fmt;
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use serde_json::{Value, json};

use super::{LONGEST_NAME, Refusal, shown};
use crate::case::{CaseId, Change, State};
use crate::class::UnknownWord;
use crate::guard::Version;
use crate::position::{Offset, OffsetRange};
use crate::time::{Timestamp, in_words};

/// So much of a note is kept, in bytes.
const LONGEST_NOTE: usize = 512;

/// What an operator can ask of the owner of a task.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Command {
    /// To call the handler no more until it is resumed.
    Pause,
    /// To go on after a pause, and to close the breaker of its worker.
    Resume,
    /// To show no more what it has lost until then.
    AcknowledgeLoss(Timestamp),
    /// To go on though these records may be handled once more.
    AcceptRepeats(Vec<OffsetRange>),
    /// That the versions of a key up to this one count as applied.
    SkipVersions {
        /// The order key.
        key: Bytes,
        /// The last version that is skipped.
        to: Version,
    },
    /// To change a case.
    Case {
        /// Which.
        id: CaseId,
        /// The claim-version that whoever asks has seen.
        seen: u32,
        /// When its dead letter was written, for a case of which nothing is.
        opened: Timestamp,
        /// How.
        change: Change,
    },
    /// To handle a waiting record now.
    Expedite {
        /// The word of its tier.
        lane: String,
        /// Its offset there.
        offset: Offset,
    },
    /// To end a waiting record as a dead letter with a closed case.
    Cancel {
        /// The word of its tier.
        lane: String,
        /// Its offset there.
        offset: Offset,
    },
}

impl Command {
    /// Its word in requests, answers and audits.
    pub const fn word(&self) -> &'static str {
        match self {
            Self::Pause => "pause",
            Self::Resume => "resume",
            Self::AcknowledgeLoss(_) => "acknowledge-loss",
            Self::AcceptRepeats(_) => "accept-repeats",
            Self::SkipVersions { .. } => "skip-versions",
            Self::Case { change, .. } => change.word(),
            Self::Expedite { .. } => "expedite",
            Self::Cancel { .. } => "cancel",
        }
    }

    pub(super) fn arguments(&self) -> Value {
        match self {
            Self::Pause | Self::Resume => json!({}),
            Self::AcknowledgeLoss(until) => json!({ "until": until.as_millis() }),
            Self::AcceptRepeats(ranges) => {
                json!({ "ranges": ranges.iter().map(OffsetRange::to_string).collect::<Vec<_>>() })
            }
            Self::SkipVersions { key, to } => json!({ "key": STANDARD.encode(key), "to": to.0 }),
            Self::Case {
                id,
                seen,
                opened,
                change,
            } => {
                let (lease, closed, note) = match change {
                    Change::Claim(lease) => (Some(lease.as_secs()), None, None),
                    Change::Close(state, note) => (None, Some(state.as_str()), Some(note)),
                    Change::Release | Change::Reopen => (None, None, None),
                };
                json!({
                    "case": id.to_string(), "claim-version": seen, "opened": opened.as_millis(),
                    "lease-seconds": lease, "as": closed, "note": note,
                })
            }
            Self::Expedite { lane, offset } | Self::Cancel { lane, offset } => {
                json!({ "lane": lane, "offset": offset.0 })
            }
        }
    }

    pub(super) fn read(word: &str, arguments: &Value) -> Result<Self, Refusal> {
        let bad = |why: String| Refusal::BadArguments {
            command: word.to_owned(),
            why,
        };
        let text = |name: &str| {
            arguments
                .get(name)
                .and_then(Value::as_str)
                .ok_or_else(|| bad(format!("it names no `{name}`")))
        };
        let number = |name: &str| {
            let number = arguments
                .get(name)
                .and_then(Value::as_i64)
                .filter(|number| *number >= 0);
            number.ok_or_else(|| bad(format!("it says no number `{name}`")))
        };
        let of_case = |change| {
            let id = text("case")?
                .parse()
                .map_err(|error: UnknownWord| bad(error.to_string()))?;
            let seen = u32::try_from(number("claim-version")?).unwrap_or(u32::MAX);
            Ok(Self::Case {
                id,
                seen,
                opened: Timestamp::from_millis(number("opened")?),
                change,
            })
        };
        match word {
            "claim" => of_case(Change::Claim(Duration::from_secs(
                number("lease-seconds")?.unsigned_abs(),
            ))),
            "release" => of_case(Change::Release),
            "close" => {
                let closed = text("as")?
                    .parse()
                    .ok()
                    .filter(|state: &State| state.is_closed());
                let closed = closed.ok_or_else(|| bad("`as` is no closed state".to_owned()))?;
                of_case(Change::Close(closed, shown(text("note")?, LONGEST_NOTE)))
            }
            "reopen" => of_case(Change::Reopen),
            "expedite" => Ok(Self::Expedite {
                lane: shown(text("lane")?, LONGEST_NAME),
                offset: Offset(number("offset")?),
            }),
            "cancel" => Ok(Self::Cancel {
                lane: shown(text("lane")?, LONGEST_NAME),
                offset: Offset(number("offset")?),
            }),
            "pause" => Ok(Self::Pause),
            "resume" => Ok(Self::Resume),
            "acknowledge-loss" => {
                let until = arguments
                    .get("until")
                    .and_then(Value::as_i64)
                    .map(Timestamp::from_millis);
                until
                    .map(Self::AcknowledgeLoss)
                    .ok_or_else(|| bad("it says no time `until`".to_owned()))
            }
            "accept-repeats" => {
                let ranges = arguments.get("ranges").and_then(Value::as_array);
                let ranges = ranges.filter(|ranges| !ranges.is_empty());
                let ranges = ranges.ok_or_else(|| bad("it names no `ranges`".to_owned()))?;
                let range = |range: &Value| {
                    let text = range
                        .as_str()
                        .ok_or_else(|| bad("a range is no text".to_owned()))?;
                    text.parse::<OffsetRange>()
                        .map_err(|error| bad(shown(&error.to_string(), LONGEST_NAME)))
                };
                Ok(Self::AcceptRepeats(
                    ranges.iter().map(range).collect::<Result<_, _>>()?,
                ))
            }
            "skip-versions" => {
                let key = arguments.get("key").and_then(Value::as_str);
                let key = key.and_then(|key| STANDARD.decode(key).ok());
                let key = key.ok_or_else(|| bad("it names no `key` in base64".to_owned()))?;
                let to = arguments.get("to").and_then(Value::as_i64);
                let to = to.ok_or_else(|| bad("it says no version `to`".to_owned()))?;
                Ok(Self::SkipVersions {
                    key: Bytes::from(key),
                    to: Version(to),
                })
            }
            _ => Err(Refusal::UnknownCommand {
                command: shown(word, LONGEST_NAME),
            }),
        }
    }
}

impl fmt::Display for Command {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.word())?;
        match self {
            Self::Pause | Self::Resume => Ok(()),
            Self::AcknowledgeLoss(until) => write!(f, " until {}", until.to_rfc3339()),
            Self::AcceptRepeats(ranges) => {
                ranges.iter().try_for_each(|range| write!(f, " {range}"))
            }
            Self::SkipVersions { key, to } => write!(f, " `{}` to {to}", key.escape_ascii()),
            Self::Case {
                id,
                change: Change::Claim(lease),
                ..
            } => {
                write!(f, " {id} for {}", in_words(*lease))
            }
            Self::Case {
                id,
                change: Change::Close(state, note),
                ..
            } => {
                write!(f, " {id} as {}: {note}", state.as_str())
            }
            Self::Case {
                id,
                change: Change::Release | Change::Reopen,
                ..
            } => write!(f, " {id}"),
            Self::Expedite { lane, offset } | Self::Cancel { lane, offset } => {
                write!(f, " {lane} at {offset}")
            }
        }
    }
}
