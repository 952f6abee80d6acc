//! Assigns copies and cases to source records after a failover, when their origins may be offsets of
//! the old cluster.

use std::collections::BTreeMap;

use super::evidence::{Evidence, RecordId};
use crate::dlq::dead_letter::DeadLetter;
use crate::dlq::stored_origin::LastFailover;
use redrive_core::operator::case::{CaseId, Step};
use redrive_core::record::Record;
use redrive_core::time::Timestamp;

type Found = BTreeMap<RecordId, Evidence>;

pub(super) struct Mirrored<'a> {
    failover: LastFailover<'a>,
    /// The records of the dead letters that have the timestamp of a found record.
    owners: BTreeMap<CaseId, RecordId>,
}

/// The found records with this timestamp.
pub(super) fn written_at(
    found: &Found,
    written: Timestamp,
) -> impl Iterator<Item = (&RecordId, &Evidence)> {
    let first = RecordId::without_origin(written);
    found
        .range(first..)
        .take_while(move |(id, _)| id.written == written)
}

impl<'a> Mirrored<'a> {
    pub(super) const fn new(failover: LastFailover<'a>) -> Self {
        Self {
            failover,
            owners: BTreeMap::new(),
        }
    }

    /// The found source records that have the fingerprint of a copy.
    pub(super) fn sources(&self, found: &Found, copy: &Record) -> Vec<RecordId> {
        let Some(own) = self.failover.of_copy(copy) else {
            return Vec::new();
        };
        let same = written_at(found, own.written)
            .filter(|(_, evidence)| evidence.fingerprints.contains(&own));
        same.map(|(id, _)| id.clone()).collect()
    }

    /// The record of a wanted copy. Marks the other source records that it may belong to.
    pub(super) fn assign(&self, found: &mut Found, copy: &DeadLetter) -> RecordId {
        let owner = self.owner(found, copy);
        let mut others = self.sources(found, &copy.record);
        if self.failover.trusts_origin(copy) {
            return owner;
        }
        if others.is_empty() {
            let has_key =
                |evidence: &Evidence| copy.record.key.is_none() || evidence.key == copy.record.key;
            let similar =
                written_at(found, owner.written).filter(|(_, evidence)| has_key(evidence));
            others.extend(similar.map(|(id, _)| id.clone()));
        }
        for id in others.iter().filter(|id| **id != owner) {
            if let Some(evidence) = found.get_mut(id) {
                evidence.may_have_old_copy |= evidence.source.is_some();
            }
        }
        owner
    }

    /// Call this for every dead letter, so that its case is not taken for that of another record.
    pub(super) fn note_case(&mut self, found: &Found, letter: &DeadLetter) {
        if written_at(found, letter.case.born).next().is_some() {
            let owner = self.owner(found, letter);
            self.owners.insert(letter.id.clone(), owner);
        }
    }

    pub(super) fn knows(&self, case: &CaseId) -> bool {
        self.owners.contains_key(case)
    }

    /// Whether the step belongs to the record. A case has no event id, so an old one without its
    /// dead letter may belong to any source record of its partition and timestamp.
    pub(super) fn assign_step(&self, id: &RecordId, evidence: &mut Evidence, step: &Step) -> bool {
        if let Some(owner) = self.owners.get(&step.id) {
            return owner == id;
        }
        if evidence.source.is_none() || !self.failover.follows(&step.id) {
            return id.is_named_in(step);
        }
        evidence.may_have_old_copy |= id.written == step.case.born
            && id
                .origin
                .iter()
                .any(|origin| origin.partition == step.id.origin.partition);
        false
    }

    fn owner(&self, found: &Found, copy: &DeadLetter) -> RecordId {
        let stored = RecordId::of(copy);
        let sources = self.sources(found, &copy.record);
        match sources.as_slice() {
            _ if self.failover.trusts_origin(copy) || sources.contains(&stored) => stored,
            [only] => only.clone(),
            _ => RecordId {
                is_displaced: found
                    .get(&stored)
                    .is_some_and(|evidence| evidence.source.is_some()),
                ..stored
            },
        }
    }
}
