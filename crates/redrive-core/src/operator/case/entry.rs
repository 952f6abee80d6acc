//! Entries of the cases topic: case changes and replay receipts.
//!
//! Keys are length-prefixed parts, as in the state topic. Each change is a separate record, keyed
//! by the resulting claim version. The history therefore never needs rewriting, and the last change
//! has everything that the task's owner needs.

use std::time::Duration;

use bytes::{BufMut, Bytes, BytesMut};
use serde_json::Value;

use super::{Case, CaseId, Holder, State};
use crate::record::replay::{ReplayId, ReplayResult};
use crate::state::{PartReader, key_of, put_part};
use crate::time::Timestamp;

const STEP: &[u8] = b"c";
const RECEIPT: &[u8] = b"r";

/// The format version of both entry kinds.
const FORMAT: u8 = 1;

/// A case whose last change is unreadable gets this holder, so that no operator or replay can
/// change it.
const UNREADABLE: &str = "of a newer redrive";

/// Starts the note of an edit's first result. A failover recognises stored edits by it.
pub const EDIT_NOTE: &str = "with the value of";

/// One change of a case.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Step {
    /// The case id.
    pub id: CaseId,
    /// The case after the change.
    pub case: Case,
    /// The change description as JSON. See [`Self::story`].
    story: Bytes,
}

/// Describes a change to a case.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct CaseChangeInfo {
    /// `dead-letter`, `import`, `replay`, or the name of an operator's [change](super::Change).
    pub what: String,
    /// The operator.
    pub by: Option<String>,
    /// The ticket.
    pub ticket: Option<String>,
    /// The reason for the change, or its result.
    pub note: Option<String>,
}

impl Step {
    /// Creates the change that results in `case`.
    pub fn new(
        id: CaseId,
        case: Case,
        CaseChangeInfo {
            what,
            by,
            ticket,
            note,
        }: &CaseChangeInfo,
    ) -> Self {
        let parts = [
            ("what", Some(what)),
            ("by", by.as_ref()),
            ("ticket", ticket.as_ref()),
            ("note", note.as_ref()),
        ];
        let story: Value = parts
            .into_iter()
            .filter_map(|(name, text)| Some((name, text?.as_str())))
            .collect();
        Self {
            id,
            case,
            story: story.to_string().into(),
        }
    }

    /// Returns the change description. It is empty if it cannot be parsed.
    pub fn story(&self) -> CaseChangeInfo {
        let story: Value = serde_json::from_slice(&self.story).unwrap_or_default();
        let text = |name| Some(story.get(name)?.as_str()?.to_owned());
        CaseChangeInfo {
            what: text("what").unwrap_or_default(),
            by: text("by"),
            ticket: text("ticket"),
            note: text("note"),
        }
    }

    /// Encodes the record key.
    pub fn key(&self) -> Bytes {
        key_of(&[
            STEP,
            self.id.to_string().as_bytes(),
            &self.case.version.to_be_bytes(),
        ])
    }

    /// Encodes the record value: format, state, by-reference flag, three timestamps, lease, holder
    /// and description.
    pub fn to_bytes(&self) -> Bytes {
        let Case {
            state,
            opened,
            changed,
            born,
            by_reference,
            holder,
            version: _,
        } = &self.case;
        let number = (0..)
            .zip(State::ALL)
            .find(|(_, known)| known == state)
            .map_or(0, |(number, _)| number);
        let mut to = BytesMut::with_capacity(self.story.len().saturating_add(64));
        to.extend_from_slice(&[FORMAT, number, u8::from(*by_reference)]);
        [opened, changed, born]
            .into_iter()
            .for_each(|time| to.put_i64(time.as_millis()));
        to.put_u64(holder.as_ref().map_or(0, |holder| holder.lease.as_secs()));
        put_part(
            &mut to,
            holder.as_ref().map_or(&[], |holder| holder.name.as_bytes()),
        );
        to.extend_from_slice(&self.story);
        to.freeze()
    }

    /// Parses a record of the cases topic. Returns `None` if it is not a case change. An unreadable
    /// value yields a case in the `Replaying` state.
    pub fn read(key: &[u8], value: Option<&Bytes>) -> Option<Self> {
        let mut rest = PartReader::of_kind(key, STEP)?;
        let id = str::from_utf8(rest.part()?).ok()?.parse().ok()?;
        let version = u32::from_be_bytes(rest.part()?.try_into().ok()?);
        let value = value?;
        let (case, story) = decode_case(value, version).unwrap_or_else(|| {
            let holder = Some(Holder {
                name: UNREADABLE.into(),
                lease: Duration::ZERO,
            });
            let never = Timestamp::from_millis(i64::MAX);
            (
                Case {
                    state: State::Replaying,
                    version,
                    holder,
                    ..Case::open(never, never)
                },
                &[],
            )
        });
        Some(Self {
            id,
            case,
            story: value.slice_ref(story),
        })
    }
}

fn decode_case(value: &[u8], version: u32) -> Option<(Case, &[u8])> {
    let mut rest = PartReader(value);
    let [FORMAT, state, by_reference] = rest.array()? else {
        return None;
    };
    let state = *State::ALL.get(usize::from(state))?;
    let mut time = || Some(Timestamp::from_millis(rest.i64()?));
    let opened = time()?;
    let changed = time()?;
    let born = time()?;
    let lease = Duration::from_secs(u64::from_be_bytes(rest.array()?));
    let name = str::from_utf8(rest.part()?).ok()?;
    let holder = (!name.is_empty()).then(|| Holder {
        name: name.into(),
        lease,
    });
    Some((
        Case {
            state,
            version,
            opened,
            changed,
            born,
            by_reference: by_reference != 0,
            holder,
        },
        rest.0,
    ))
}

/// The result of one replayed record. Each record gets one final receipt, preceded by another if it
/// has to wait.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Receipt {
    /// The replay.
    pub replay: ReplayId,
    /// The case id, or the origin if the record has no case.
    pub subject: String,
    /// The result.
    pub result: ReplayResult,
    /// Whether this is the first receipt for the record.
    pub is_first: bool,
    /// Why the record failed or was dropped.
    pub words: String,
}

impl Receipt {
    /// Encodes the record key.
    pub fn key(&self) -> Bytes {
        key_of(&[
            RECEIPT,
            self.replay.as_str().as_bytes(),
            self.subject.as_bytes(),
            self.result.as_str().as_bytes(),
        ])
    }

    /// Encodes the record value: format, first-receipt flag and message.
    pub fn to_bytes(&self) -> Bytes {
        [&[FORMAT, u8::from(self.is_first)], self.words.as_bytes()]
            .concat()
            .into()
    }

    /// Parses a record of the cases topic. Returns `None` if it is not a receipt of `replay`.
    pub fn read(replay: &ReplayId, key: &[u8], value: Option<&[u8]>) -> Option<Self> {
        let mut rest = PartReader::of_kind(key, RECEIPT)?;
        rest.part().filter(|id| *id == replay.as_str().as_bytes())?;
        let subject = str::from_utf8(rest.part()?).ok()?.to_owned();
        let word = rest.part()?;
        let result = ReplayResult::ALL
            .into_iter()
            .find(|result| result.as_str().as_bytes() == word)?;
        let [FORMAT, is_first, words @ ..] = value? else {
            return None;
        };
        let words = String::from_utf8_lossy(words).into_owned();
        Some(Self {
            replay: replay.clone(),
            subject,
            result,
            is_first: *is_first != 0,
            words,
        })
    }
}
