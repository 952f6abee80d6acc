//! The entries of the topic of cases, beside the answers: the steps of cases, and the receipts of replays.
//!
//! Keys are lists of parts as in the state topic. Each step of a case is a record of its own, under the claim-version that it
//! leads to: so its history is never read to be written again, and the last step says all that its owner needs.

use std::time::Duration;

use bytes::{BufMut, Bytes, BytesMut};
use serde_json::Value;

use super::{Case, CaseId, Holder, State};
use crate::replay::{ReplayId, ReplayResult};
use crate::state::{Rest, key_of, put_part};
use crate::time::Timestamp;

const STEP: &[u8] = b"c";
const RECEIPT: &[u8] = b"r";

/// The only format of either so far.
const FORMAT: u8 = 1;

/// Who has a case whose last step cannot be read: nobody is to act on a guess.
const UNREADABLE: &str = "of a newer redrive";

/// One change of a case.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Step {
    /// Which case.
    pub id: CaseId,
    /// As it is after the change.
    pub case: Case,
    /// What was done, as JSON; see [`Self::story`].
    story: Bytes,
}

/// What was done to a case.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct CaseChangeInfo {
    /// `dead-letter`, `import`, `replay`, or the word of an operator's [change](super::Change).
    pub what: String,
    /// The person.
    pub by: Option<String>,
    /// The ticket.
    pub ticket: Option<String>,
    /// Why, or what came of it.
    pub note: Option<String>,
}

impl Step {
    /// A step that leads to `case`.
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

    /// What was done; empty where that cannot be read.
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

    /// The key of its record.
    pub fn key(&self) -> Bytes {
        key_of(&[
            STEP,
            self.id.to_string().as_bytes(),
            &self.case.version.to_be_bytes(),
        ])
    }

    /// The value of its record: format, state, whether by reference, three times, lease and holder, then the story.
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

    /// Reads one record of the cases; `None` where it is no step. A case whose step cannot be read counts as being replayed.
    pub fn read(key: &[u8], value: Option<&Bytes>) -> Option<Self> {
        let mut rest = Rest(key);
        rest.part().filter(|kind| *kind == STEP)?;
        let id = str::from_utf8(rest.part()?).ok()?.parse().ok()?;
        let (version, value) = (u32::from_be_bytes(rest.part()?.try_into().ok()?), value?);
        let (case, story) = case_in(value, version).unwrap_or_else(|| {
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

fn case_in(value: &[u8], version: u32) -> Option<(Case, &[u8])> {
    let mut rest = Rest(value);
    let [FORMAT, state, by_reference] = rest.array()? else {
        return None;
    };
    let state = *State::ALL.get(usize::from(state))?;
    let mut time = || Some(Timestamp::from_millis(i64::from_be_bytes(rest.array()?)));
    let (opened, changed, born) = (time()?, time()?, time()?);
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

/// What has become of one record that a replay has sent. Each has one receipt that ends it, and one before that where it waits.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Receipt {
    /// The replay.
    pub replay: ReplayId,
    /// Its case, or its origin where it has none.
    pub subject: String,
    /// What has become of it.
    pub result: ReplayResult,
    /// Whether it is the first that is told of this record.
    pub is_first: bool,
    /// Why it has failed or was dropped.
    pub words: String,
}

impl Receipt {
    /// The key of its record.
    pub fn key(&self) -> Bytes {
        key_of(&[
            RECEIPT,
            self.replay.as_str().as_bytes(),
            self.subject.as_bytes(),
            self.result.as_str().as_bytes(),
        ])
    }

    /// The value of its record: format, whether it is the first, then the words.
    pub fn to_bytes(&self) -> Bytes {
        [&[FORMAT, u8::from(self.is_first)], self.words.as_bytes()]
            .concat()
            .into()
    }

    /// Reads one record of the cases; `None` where it is no receipt of this replay.
    pub fn read(replay: &ReplayId, key: &[u8], value: Option<&[u8]>) -> Option<Self> {
        let mut rest = Rest(key);
        rest.part().filter(|kind| *kind == RECEIPT)?;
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
