//! Groups and counts dead letters.
//!
//! Counting and the `--group` filter both use `GroupKind::name_of`, so an id selects exactly the dead
//! letters counted under it.

use std::borrow::Cow;
use std::cmp::Reverse;
use std::collections::{BTreeMap, HashMap};
use std::fmt;
use std::ops::ControlFlow;

use serde::Serialize;
use strum::{IntoStaticStr, VariantArray};
use utoipa::ToSchema;
use xxhash_rust::xxh3::xxh3_64;

use crate::dlq::dead_letter::{DeadLetter, http_status};
use crate::dlq::filter::Filter;
use crate::dlq::record_reader::RecordReader;
use crate::dlq::select::CaseReader;
use crate::error::DlqError;
use redrive_core::operator::case::{CaseId, State};
use redrive_core::record::mask::Mask;
use redrive_core::redact::Redaction;
use redrive_core::time::Timestamp;

/// Further groups of a kind are counted as [`OTHERS`], because all details may differ.
const MOST_GROUPS: usize = 10_000;
const OTHERS: &str = "(others)";

/// The maximum length of a fingerprint in bytes.
const LONGEST_FINGERPRINT: usize = 160;

/// What dead letters are grouped by.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, IntoStaticStr, VariantArray)]
#[strum(serialize_all = "kebab-case")]
pub enum GroupKind {
    State,
    /// Only for cases that are or may be overtaken.
    Overtaken,
    Class,
    Reason,
    /// Only for dead letters that ran out of retries.
    LastFailure,
    Detail,
    /// Only for dead letters with a tenant. Masked names form one group.
    Tenant,
    SourceTopic,
    Origin,
    SchemaId,
}

/// A kind and the hash of a group's name, like `detail-9f3c2a7be01d4c55`. Replay jobs store it, so
/// the hash must not change.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) struct GroupId {
    pub(super) kind: GroupKind,
    hash: u64,
}

#[derive(Debug, Default, Serialize, ToSchema)]
pub struct Groups {
    pub total: u64,
    /// Keyed by [`GroupKind`], largest first.
    pub by: BTreeMap<&'static str, Vec<Group>>,
}

/// Dead letters that share a property. Times are epoch milliseconds.
#[derive(Clone, Debug, Serialize, ToSchema)]
pub struct Group {
    /// The value for `--group`. The overflow group has none.
    pub id: Option<String>,
    /// The shared property. For a detail it is `reason: fingerprint`.
    pub name: String,
    pub count: u64,
    pub first: i64,
    pub last: i64,
    /// The case id of one member.
    pub example: String,
}

/// Accumulates groups during a scan.
#[derive(Default)]
struct Counts {
    total: u64,
    by: HashMap<GroupKind, HashMap<Option<GroupId>, Group>>,
}

impl CaseReader<'_> {
    /// Counts all dead letters that match.
    pub fn groups(&self, filter: &Filter) -> Result<Groups, DlqError> {
        let mut counts = Counts::default();
        self.with_overtaken().scan(filter, |letter| {
            counts.add(
                &letter,
                &self.client.pipeline.policy.dead_letters.mask,
                filter.now,
            );
            let tenant = RecordReader::new(self.client).shown_tenant(&letter, Redaction::Hidden);
            if let Some(name) = tenant {
                let at = letter.failed_at;
                counts.add_to(GroupKind::Tenant, name.as_str(), &letter.id, at);
            }
            ControlFlow::Continue(())
        })?;
        for (_, id, case) in self.lost_cases(filter)? {
            counts.add_to(
                GroupKind::State,
                State::EvidenceLost.as_str(),
                &id,
                case.opened,
            );
            counts.total += 1;
        }
        // The id of a group keeps the stored name, which filters compare.
        let states = counts.by.entry(GroupKind::State).or_default();
        for group in states.values_mut() {
            group.name = self.client.wording().shown(&group.name).to_owned();
        }
        Ok(counts.sorted())
    }
}

impl GroupKind {
    /// In the order in which they are printed.
    pub const ALL: &[Self] = Self::VARIANTS;

    pub fn as_str(self) -> &'static str {
        self.into()
    }

    /// The name of the group of this kind that a dead letter belongs to, if any.
    fn name_of<'a>(
        self,
        letter: &'a DeadLetter,
        mask: &Mask,
        now: Timestamp,
    ) -> Option<Cow<'a, str>> {
        Some(match self {
            Self::State => letter.state_at(now).as_str().into(),
            Self::Overtaken => letter.overtaken?.as_str().into(),
            Self::Class => letter.class().into(),
            Self::Reason => letter.reason().into(),
            Self::LastFailure => letter.last_failure()?.into(),
            Self::Detail => {
                let last = letter
                    .last_failure()
                    .map(|last| format!(" ({last})"))
                    .unwrap_or_default();
                format!(
                    "{}{last}: {}",
                    letter.reason(),
                    fingerprint(letter.detail(mask).as_str())
                )
                .into()
            }
            // It takes the codec, so `RecordReader::shown_tenant` names it.
            Self::Tenant => return None,
            Self::SourceTopic => letter.id.origin.topic.as_str().into(),
            Self::Origin => {
                format!("{}/{}", letter.id.origin.topic, letter.id.origin.partition).into()
            }
            Self::SchemaId => letter.schema_id()?.to_string().into(),
        })
    }
}

impl GroupId {
    pub(super) fn of(kind: GroupKind, name: &str) -> Self {
        Self {
            kind,
            hash: xxh3_64(name.as_bytes()),
        }
    }

    pub(super) fn parse(text: &str) -> Option<Self> {
        let (kind, hash) = text.rsplit_once('-').filter(|(_, hash)| hash.len() == 16)?;
        let kind = GroupKind::ALL
            .iter()
            .copied()
            .find(|known| known.as_str().eq_ignore_ascii_case(kind))?;
        Some(Self {
            kind,
            hash: u64::from_str_radix(hash, 16).ok()?,
        })
    }

    pub(super) fn contains(self, letter: &DeadLetter, mask: &Mask, now: Timestamp) -> bool {
        self.kind
            .name_of(letter, mask, now)
            .is_some_and(|name| Self::of(self.kind, &name) == self)
    }
}

impl fmt::Display for GroupId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}-{:016x}", self.kind.as_str(), self.hash)
    }
}

impl Counts {
    fn add(&mut self, letter: &DeadLetter, mask: &Mask, now: Timestamp) {
        self.total += 1;
        for &kind in GroupKind::ALL {
            if let Some(name) = kind.name_of(letter, mask, now) {
                self.add_to(kind, &name, &letter.id, letter.failed_at);
            }
        }
    }

    fn add_to(&mut self, kind: GroupKind, name: &str, case: &CaseId, at: Timestamp) {
        let groups = self.by.entry(kind).or_default();
        let at = at.as_millis();
        let id = Some(GroupId::of(kind, name))
            .filter(|id| groups.len() < MOST_GROUPS || groups.contains_key(&Some(*id)));
        let group = groups.entry(id).or_insert_with(|| Group {
            id: id.map(|id| id.to_string()),
            name: if id.is_some() { name } else { OTHERS }.to_owned(),
            count: 0,
            first: at,
            last: at,
            example: case.to_string(),
        });
        group.count += 1;
        group.first = group.first.min(at);
        group.last = group.last.max(at);
    }

    fn sorted(mut self) -> Groups {
        let sorted = |kind: GroupKind| {
            let mut groups: Vec<Group> = self
                .by
                .remove(&kind)
                .unwrap_or_default()
                .into_values()
                .collect();
            groups.sort_by_cached_key(|group| (Reverse(group.count), group.name.clone()));
            (kind.as_str(), groups)
        };
        Groups {
            by: GroupKind::ALL.iter().copied().map(sorted).collect(),
            total: self.total,
        }
    }
}

/// Replaces every word that contains a digit (numbers, ids, times) with `#`. Keeps a leading HTTP
/// status, and `UTF-8`, which occurs in redrive's own details.
fn fingerprint(detail: &str) -> String {
    let is_apart = |letter: char| !(letter.is_alphanumeric() || matches!(letter, '-' | '_'));
    let mut print = http_status(detail).unwrap_or_default().to_owned();
    for piece in detail
        .get(print.len()..)
        .unwrap_or_default()
        .split_inclusive(is_apart)
    {
        let word = piece.trim_end_matches(is_apart);
        print.push_str(
            if word.bytes().any(|byte| byte.is_ascii_digit()) && word != "UTF-8" {
                "#"
            } else {
                word
            },
        );
        print.push_str(piece.strip_prefix(word).unwrap_or_default());
    }
    print.truncate(print.floor_char_boundary(LONGEST_FINGERPRINT));
    print
}

#[cfg(test)]
mod tests;
