//! Control commands and their JSON arguments.

use std::fmt;
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use serde_json::{Value, json};

use super::request::LONGEST_COMMAND;
use super::{LONGEST_NAME, Refusal, sanitize};
use crate::config::policy::Policy;
use crate::config::tenant::Tenant;
use crate::operator::case::{CaseId, Change, State};
use crate::record::class::UnknownWord;
use crate::record::position::{Offset, OffsetRange, TopicName};
use crate::redact::{Redaction, Redactor, masks_tenants, masks_versions, shown_version};
use crate::state::guard::Version;
use crate::state::repartition::Partitioner;
use crate::time::{Timestamp, format_duration};

/// Notes are truncated to this many bytes.
const LONGEST_NOTE: usize = 512;

/// Lets the copier continue with a topic whose partitioner it cannot infer.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CopyLimit {
    pub topic: TopicName,
    /// The partition count that the limit is meant for.
    pub partitions: usize,
    /// Only `topics grow` of 0.5.0 sets it, in requests before its last one. The copier ignores those.
    pub until: Option<Vec<Offset>>,
    /// Unless it is a known one, all keys of the topic go to one task.
    pub partitioner: Option<Partitioner>,
}

/// The stored names of the commands. [`Change::word`] has those for cases.
mod name {
    pub(crate) const PAUSE: &str = "pause";
    pub(crate) const RESUME: &str = "resume";
    pub(crate) const PAUSE_TENANT: &str = "pause-tenant";
    pub(crate) const RESUME_TENANT: &str = "resume-tenant";
    pub(crate) const ACKNOWLEDGE_LOSS: &str = "acknowledge-loss";
    pub(crate) const ACCEPT_REPEATS: &str = "accept-repeats";
    pub(crate) const SKIP_VERSIONS: &str = "skip-versions";
    pub(crate) const EXPEDITE: &str = "expedite";
    pub(crate) const CANCEL: &str = "cancel";
    pub(crate) const DEAD_LETTER_BACKLOG: &str = "dead-letter-backlog";
    pub(crate) const CLOSE_TASK: &str = "close-task";
    pub(crate) const COPY_UNTIL: &str = "copy-until";
}

/// A command from an operator to a task's owner.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Command {
    /// Stop calling the handler until the task is resumed.
    Pause,
    /// Resume the task and close its worker's circuit breaker.
    Resume,
    /// Stop calling the handler for one tenant. It has its own name, so that an older worker
    /// refuses it instead of pausing the task.
    PauseTenant(Tenant),
    /// Resume one tenant and close its circuit breaker.
    ResumeTenant(Tenant),
    /// Stop reporting the data loss that occurred up to this time.
    AcknowledgeLoss(Timestamp),
    /// Resume even though these records may be handled again.
    AcceptRepeats(Vec<OffsetRange>),
    /// Treat a key's versions up to `to` as applied.
    SkipVersions {
        /// The order key.
        key: Bytes,
        /// The last version that is skipped.
        to: Version,
    },
    /// Change a case.
    Case {
        /// The case id.
        id: CaseId,
        /// The claim version that the operator last saw.
        seen: u32,
        /// When the dead letter was written. Used if the case has no stored entry.
        opened: Timestamp,
        /// The change to make.
        change: Change,
    },
    /// Handle a waiting record now.
    Expedite {
        /// The name of the record's tier.
        lane: String,
        /// The record's offset in that tier.
        offset: Offset,
    },
    /// Dead-letter a waiting record and close its case.
    Cancel {
        /// The name of the record's tier, or `deferred` or `source` for a deferred record.
        lane: String,
        /// The record's offset in that tier.
        offset: Offset,
    },
    /// End what a key waits for, and dead-letter the records behind it without calls. It has its own
    /// name, so that an older worker refuses it instead of calling the handler with them.
    DeadLetterBacklog {
        /// The order key.
        key: Bytes,
        /// The close of the case that has stopped the key, or the cancel of its retry.
        head: Box<Self>,
    },
    /// Finish the calls, commit for the last time, and restore once `topics grow` has moved the keys.
    CloseTask,
    /// Let the copier continue with a source topic that has grown.
    CopyUntil(CopyLimit),
}

impl Command {
    /// Makes a close or a cancel also dead-letter the backlog of this order key.
    #[must_use]
    pub fn with_backlog(self, key: Bytes) -> Self {
        let head = Box::new(self);
        Self::DeadLetterBacklog { key, head }
    }

    /// The inverse of [`Self::with_backlog`]. Any other command is returned as it is.
    pub fn without_backlog(&self) -> &Self {
        if let Self::DeadLetterBacklog { head, .. } = self {
            head
        } else {
            self
        }
    }

    /// Returns the name used in requests, responses and audit records.
    pub const fn word(&self) -> &'static str {
        match self {
            Self::Pause => name::PAUSE,
            Self::Resume => name::RESUME,
            Self::PauseTenant(_) => name::PAUSE_TENANT,
            Self::ResumeTenant(_) => name::RESUME_TENANT,
            Self::AcknowledgeLoss(_) => name::ACKNOWLEDGE_LOSS,
            Self::AcceptRepeats(_) => name::ACCEPT_REPEATS,
            Self::SkipVersions { .. } => name::SKIP_VERSIONS,
            Self::Case { change, .. } => change.word(),
            Self::Expedite { .. } => name::EXPEDITE,
            Self::Cancel { .. } => name::CANCEL,
            Self::DeadLetterBacklog { .. } => name::DEAD_LETTER_BACKLOG,
            Self::CloseTask => name::CLOSE_TASK,
            Self::CopyUntil(_) => name::COPY_UNTIL,
        }
    }

    /// Splits the result of [`Self::describe`] before the note of a close, which may quote a record.
    pub fn split_note(description: &str) -> (&str, Option<&str>) {
        match description.split_once(": ") {
            // Tenants and order keys are in backticks, and may have a colon.
            Some((command, note)) if !command.contains('`') => (command, Some(note)),
            Some(_) | None => (description, None),
        }
    }

    /// The text for previews, logs and audit records, with the masks applied to its record data.
    pub fn describe(&self, policy: &Policy) -> String {
        let text = match self {
            Self::PauseTenant(tenant) | Self::ResumeTenant(tenant) => {
                let name = Redactor::for_names(masks_tenants(policy), Redaction::Masked)
                    .name(tenant.as_str());
                format!("{self} `{}`", name.as_str().escape_debug())
            }
            Self::SkipVersions { key, to } => {
                let key = Redactor::without_record(&policy.dead_letters.mask, Redaction::Masked)
                    .name(&key.escape_ascii().to_string());
                let to = shown_version(*to, masks_versions(policy));
                format!("{} `{key}` to {to}", self.word())
            }
            Self::Pause
            | Self::Resume
            | Self::AcknowledgeLoss(_)
            | Self::AcceptRepeats(_)
            | Self::Case { .. }
            | Self::Expedite { .. }
            | Self::Cancel { .. }
            | Self::DeadLetterBacklog { .. }
            | Self::CloseTask
            | Self::CopyUntil(_) => self.to_string(),
        };
        sanitize(&text, LONGEST_COMMAND)
    }

    pub(super) fn arguments(&self) -> Value {
        match self {
            Self::Pause | Self::Resume | Self::CloseTask => json!({}),
            Self::CopyUntil(limit) => {
                let until = limit.until.as_ref();
                let until =
                    until.map(|offsets| Vec::from_iter(offsets.iter().map(|offset| offset.0)));
                json!({
                    "topic": limit.topic.as_str(),
                    "partitions": limit.partitions,
                    "until": until,
                    "partitioner": limit.partitioner.map(Partitioner::name),
                })
            }
            Self::PauseTenant(tenant) | Self::ResumeTenant(tenant) => {
                json!({ "tenant": tenant.as_str() })
            }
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
            Self::DeadLetterBacklog { key, head } => {
                json!({ "key": STANDARD.encode(key), "head": head.word(), "of-head": head.arguments() })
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
                .ok_or_else(|| bad(format!("missing string `{name}`")))
        };
        let number = |name: &str| {
            let number = arguments
                .get(name)
                .and_then(Value::as_i64)
                .filter(|number| *number >= 0);
            number.ok_or_else(|| bad(format!("missing non-negative integer `{name}`")))
        };
        let unknown = || Refusal::UnknownCommand {
            command: sanitize(word, LONGEST_NAME),
        };
        let tenant = || text("tenant").map(Tenant::from).map_err(|_| unknown());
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
                let closed = closed.ok_or_else(|| bad("`as` is not a closed state".to_owned()))?;
                of_case(Change::Close(closed, sanitize(text("note")?, LONGEST_NOTE)))
            }
            "reopen" => of_case(Change::Reopen),
            name::EXPEDITE => Ok(Self::Expedite {
                lane: sanitize(text("lane")?, LONGEST_NAME),
                offset: Offset(number("offset")?),
            }),
            name::CANCEL => Ok(Self::Cancel {
                lane: sanitize(text("lane")?, LONGEST_NAME),
                offset: Offset(number("offset")?),
            }),
            name::DEAD_LETTER_BACKLOG => match (text("head")?, arguments.get("of-head")) {
                (head @ ("close" | name::CANCEL), Some(of_head)) => {
                    Ok(Self::read(head, of_head)?.with_backlog(read_key(arguments).map_err(bad)?))
                }
                _ => Err(bad("`head` is not a close or a cancel".to_owned())),
            },
            name::CLOSE_TASK => Ok(Self::CloseTask),
            name::COPY_UNTIL => Ok(Self::CopyUntil(CopyLimit {
                until: read_until(arguments).map_err(bad)?,
                topic: TopicName::new(&sanitize(text("topic")?, LONGEST_NAME)),
                partitions: number("partitions")?.try_into().unwrap_or(usize::MAX),
                partitioner: text("partitioner")
                    .ok()
                    .map(|name| {
                        Partitioner::named(name)
                            .ok_or_else(|| bad("unknown `partitioner`".to_owned()))
                    })
                    .transpose()?,
            })),
            name::PAUSE => Ok(Self::Pause),
            name::RESUME => Ok(Self::Resume),
            name::PAUSE_TENANT => tenant().map(Self::PauseTenant),
            name::RESUME_TENANT => tenant().map(Self::ResumeTenant),
            name::ACKNOWLEDGE_LOSS => {
                let until = arguments
                    .get("until")
                    .and_then(Value::as_i64)
                    .map(Timestamp::from_millis);
                until
                    .map(Self::AcknowledgeLoss)
                    .ok_or_else(|| bad("missing timestamp `until`".to_owned()))
            }
            name::ACCEPT_REPEATS => Self::read_accept_repeats(arguments).map_err(bad),
            name::SKIP_VERSIONS => Self::read_skip_versions(arguments).map_err(bad),
            _ => Err(unknown()),
        }
    }

    fn read_accept_repeats(arguments: &Value) -> Result<Self, String> {
        let ranges = arguments.get("ranges").and_then(Value::as_array);
        let ranges = ranges.filter(|ranges| !ranges.is_empty());
        let ranges = ranges.ok_or_else(|| "missing or empty `ranges`".to_owned())?;
        let range = |range: &Value| {
            let text = range
                .as_str()
                .ok_or_else(|| "a range is not a string".to_owned())?;
            text.parse::<OffsetRange>()
                .map_err(|error| sanitize(&error.to_string(), LONGEST_NAME))
        };
        Ok(Self::AcceptRepeats(
            ranges.iter().map(range).collect::<Result<_, _>>()?,
        ))
    }

    fn read_skip_versions(arguments: &Value) -> Result<Self, String> {
        let key = read_key(arguments)?;
        let to = arguments.get("to").and_then(Value::as_i64);
        let to = to.ok_or_else(|| "missing version `to`".to_owned())?;
        Ok(Self::SkipVersions {
            key,
            to: Version(to),
        })
    }
}

fn read_key(arguments: &Value) -> Result<Bytes, String> {
    let key = arguments.get("key").and_then(Value::as_str);
    let key = key.and_then(|key| STANDARD.decode(key).ok());
    key.map(Bytes::from)
        .ok_or_else(|| "missing base64 `key`".to_owned())
}

fn read_until(arguments: &Value) -> Result<Option<Vec<Offset>>, String> {
    let until = arguments.get("until").cloned();
    let until = until.and_then(|offsets| serde_json::from_value::<Option<Vec<i64>>>(offsets).ok());
    let until = until.ok_or_else(|| "missing offsets `until`".to_owned())?;
    Ok(until.map(|offsets| offsets.into_iter().map(Offset).collect()))
}

impl fmt::Display for Command {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.word())?;
        match self {
            // A tenant's name is record data, which may be masked.
            Self::Pause | Self::Resume | Self::PauseTenant(_) | Self::ResumeTenant(_) => Ok(()),
            Self::CloseTask => Ok(()),
            Self::CopyUntil(limit) => write!(f, " in `{}`", limit.topic),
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
                write!(f, " {id} for {}", format_duration(*lease))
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
            Self::DeadLetterBacklog { head, .. } => write!(f, " and {head}"),
        }
    }
}
