//! Matches copies with source records after a failover.
//!
//! A mirror can shift offsets, so an origin that the old cluster stored may name another record.

use bytes::Bytes;

use crate::client::PipelineClient;
use crate::dlq::dead_letter::DeadLetter;
use crate::dlq::versions::Versions;
use crate::error::DlqError;
use crate::ranges;
use crate::record::{parsed, text};
use redrive_core::config::options::DefaultId;
use redrive_core::operator::case::{CaseFloor, CaseId};
use redrive_core::record::headers::name;
use redrive_core::record::position::{Origin, Partition};
use redrive_core::record::{Record, unique_id};
use redrive_core::time::Timestamp;

/// The reason of a waiting copy that a failover has turned into a dead letter.
pub(crate) const FAILOVER_REASON: &str = "failover";

/// Starts the replay id of a failover's imports, which can also have other reasons.
pub(crate) const FAILOVER_REPLAY: &str = "failover-";

/// The last failover of a pipeline.
#[derive(Clone, Copy, Debug)]
pub(crate) struct LastFailover<'a> {
    floor: CaseFloor,
    default_id: &'a DefaultId,
}

/// What identifies a source record on every cluster.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Fingerprint {
    pub(crate) written: Timestamp,
    partition: Partition,
    name: Name,
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Name {
    EventId(Bytes),
    /// A unique id without its origin.
    Hash(Bytes),
    /// Replaces an id that is only an offset of the old cluster.
    Key(Option<Bytes>),
}

impl Fingerprint {
    /// Without an id, it also fits other records of the key and the millisecond.
    pub(crate) const fn has_id(&self) -> bool {
        !matches!(self.name, Name::Key(_))
    }
}

impl<'a> LastFailover<'a> {
    /// `None` if the pipeline has not failed over.
    pub(crate) fn of(client: &'a PipelineClient) -> Result<Option<Self>, DlqError> {
        if client.case_floor.get().is_none() {
            let mut floor = None;
            // Every partition has the entry.
            let ranges = ranges::existing(&client.logs, &client.pipeline.cases.name)?;
            client
                .logs
                .read_all(ranges.get(..1).unwrap_or_default(), |_, record| {
                    floor = floor.max(CaseFloor::read(
                        record.key.as_deref(),
                        record.value.as_deref(),
                    ));
                })?;
            client.case_floor.get_or_init(|| floor);
        }
        let default_id = &client.pipeline.policy.default_id;
        let floor = client.case_floor.get().copied().flatten();
        Ok(floor.map(|floor| Self { floor, default_id }))
    }

    /// Whether the case was opened on an earlier cluster.
    pub(crate) const fn follows(self, case: &CaseId) -> bool {
        case.number <= self.floor.0
    }

    /// Whether the origin is known to be of this cluster. A failed replay and a dead letter that the
    /// failover has caused are new cases that can have an old origin.
    pub(crate) fn trusts_origin(self, letter: &DeadLetter) -> bool {
        let replay = letter.text(&name::REPLAY_ID);
        let is_caused = letter.reason() == FAILOVER_REASON
            || replay.is_some_and(|id| id.starts_with(FAILOVER_REPLAY));
        !self.follows(&letter.id) && letter.replays() == 0 && !is_caused
    }

    /// The fingerprint of the source record of a copy. `None` if the copy does not show it.
    pub(crate) fn of_copy(self, copy: &Record) -> Option<Fingerprint> {
        let name = self.name(text(copy, &name::EVENT_ID)?.as_bytes(), copy);
        // The key is too weak a proof to choose a payload.
        if matches!(name, Name::Key(_)) && text(copy, &name::PAYLOAD_REF).is_some() {
            return None;
        }
        Some(Fingerprint {
            written: Timestamp::from_millis(parsed(copy, &name::ORIGIN_TIMESTAMP)?),
            partition: Partition(parsed(copy, &name::ORIGIN_PARTITION)?),
            name,
        })
    }

    /// The fingerprints that the copies of a source record can have.
    pub(crate) fn of_source(
        self,
        source: &DeadLetter,
        versions: &mut Versions<'_>,
    ) -> [Fingerprint; 3] {
        let (ids, _) = versions.ids(source, self.default_id);
        ids.map(|id| Fingerprint {
            written: source.record.timestamp,
            partition: source.id.origin.partition,
            name: self.name(&id, &source.record),
        })
    }

    /// Whether a source record may have had another idempotency key on the old cluster.
    pub(crate) fn may_change_key(self, source: &DeadLetter, versions: &mut Versions<'_>) -> bool {
        if self.floor.precedes(source.record.timestamp) {
            return false;
        }
        let ([id, ..], operation_id) = versions.ids(source, self.default_id);
        let origin = str::from_utf8(&id).ok().and_then(unique_id::origin_in);
        operation_id.is_none() && origin.is_some()
    }

    fn name(self, id: &[u8], record: &Record) -> Name {
        let text = str::from_utf8(id).unwrap_or_default();
        match text.rsplit_once('-') {
            Some((origin, hash)) if unique_id::is_named_by(text, origin) => {
                Name::Hash(Bytes::copy_from_slice(hash.as_bytes()))
            }
            // A pipeline can keep origin ids only on a mirror that keeps offsets.
            _ if Origin::read(text).is_some() && !matches!(self.default_id, DefaultId::Origin) => {
                Name::Key(record.key.clone())
            }
            _ => Name::EventId(Bytes::copy_from_slice(id)),
        }
    }
}
