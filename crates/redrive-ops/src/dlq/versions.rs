//! Reads the versions that a pipeline's guard has applied or attempted from its state topic.

use std::collections::BTreeMap;

use bytes::Bytes;

use crate::client::PipelineClient;
use crate::dlq::dead_letter::DeadLetter;
use crate::error::DlqError;
use crate::keys::collect;
use redrive_codec::{Awaited, Codec};
use redrive_core::admission::{BlockedBy, KeyView};
use redrive_core::config::options::DefaultId;
use redrive_core::config::policy::{OrderKey, Source};
use redrive_core::ingest;
use redrive_core::operator::case::CaseId;
use redrive_core::record::completeness::Completeness;
use redrive_core::record::decoded::Decoded;
use redrive_core::record::envelope::Envelope;
use redrive_core::record::headers::input::{self, POSITION};
use redrive_core::record::headers::name;
use redrive_core::record::position::{Lane, Offset, Origin, Partition};
use redrive_core::record::replay::ReplayKind;
use redrive_core::state::guard::extract::version_of;
use redrive_core::state::guard::{
    Entry, KeyHash, KeyHasher, Precision, SourcePosition, Version, fingerprint,
};
use redrive_core::state::source_scan::is_scannable;
use redrive_core::state::{Attempts, Keys, OffsetBase, StateEntry, Stop};
use redrive_core::time::Timestamp;
use redrive_kafka::client::random;
use redrive_topology::model::Pipeline;

/// The applied and attempted versions of all tasks. Empty without a guard.
pub(crate) struct Versions<'a> {
    pipeline: &'a Pipeline,
    codec: Codec,
    precision: Precision,
    /// The schema registry's error, if it kept a needed value from being decoded.
    registry_error: Option<String>,
    tasks: BTreeMap<Partition, Keys>,
    hasher: KeyHasher,
}

/// How a replay is ordered with `version = "offset"`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum OffsetOrder {
    /// The state covers it, so the guard decides.
    Guarded,
    /// A scan of the source decides.
    Scanned,
    /// That scan finds a later record of its key.
    Superseded,
    Unknown,
}

impl<'a> Versions<'a> {
    /// Reads the state topic if the pipeline has a guard or holds records.
    pub(super) fn read(client: &'a PipelineClient) -> Result<Self, DlqError> {
        Self::read_keys(client, |_| true)
    }

    /// As [`Self::read`], but keeps the entries of only some keys.
    pub(super) fn read_keys(
        client: &'a PipelineClient,
        is_wanted: impl Fn(&[u8]) -> bool,
    ) -> Result<Self, DlqError> {
        let order = &client.pipeline.policy.order;
        let mut versions = Self::empty(client);
        if order.keeps_state() {
            client.logs.read_all(
                &client.logs.ranges(&client.pipeline.state.name)?,
                |task, record| {
                    let entry = StateEntry::read(record.key.as_deref(), None);
                    // `Tails` has the tails.
                    if matches!(entry, Ok(StateEntry::Tail { .. }))
                        || collect::key_of(&entry).is_some_and(|key| !is_wanted(key))
                    {
                        return;
                    }
                    // An unreadable record holds no version.
                    let _ = versions.of_task(task).take_record(
                        record.offset,
                        record.key.as_deref(),
                        record.value.as_deref(),
                        || record.headers.clone(),
                    );
                },
            )?;
        }
        Ok(versions)
    }

    /// An empty table, for callers that only extract keys and ids.
    pub(crate) fn empty(client: &'a PipelineClient) -> Self {
        Self::with_codec(&client.pipeline, client.codec().clone())
    }

    /// As [`Self::empty`], without a client.
    pub(super) fn with_codec(pipeline: &'a Pipeline, codec: Codec) -> Self {
        Self {
            pipeline,
            codec,
            precision: pipeline.policy.version_precision,
            registry_error: None,
            tasks: BTreeMap::new(),
            hasher: KeyHasher::new(random()),
        }
    }
}

impl Versions<'_> {
    /// Fails if keys, versions or ids may be wrong because the schema registry was unavailable.
    pub(crate) fn check_decoded(&self) -> Result<(), DlqError> {
        self.registry_error.as_ref().map_or(Ok(()), |detail| {
            Err(DlqError::Refused(format!(
                "this requires decoding values, but {detail}\nhint: try again when the schema registry is available"
            )))
        })
    }

    /// The event id that a worker would give a record of the source, followed by those that earlier
    /// settings may have given it, and its own operation id.
    pub(crate) fn ids(
        &mut self,
        letter: &DeadLetter,
        default_id: &DefaultId,
    ) -> ([Bytes; 3], Option<Bytes>) {
        let identity = &self.pipeline.policy.identity;
        let mut sources = identity.event_id.iter().chain(&identity.operation_id);
        let envelope = self.envelope(letter, sources.any(is_in_value).then_some(Lane::Source));
        let plain = envelope.event_id();
        let ids = [
            default_id.of(&envelope),
            default_id.before_content(&envelope),
            None,
        ];
        let event_ids = ids.map(|id| id.unwrap_or_else(|| plain.clone()));
        (event_ids, envelope.identity.operation_id)
    }

    /// The envelope of a record of the source, and whether the filter excludes it.
    pub(crate) fn source_envelope(&mut self, letter: &DeadLetter) -> (Envelope, bool) {
        let envelope = self.envelope(letter, Some(Lane::Source));
        let is_filtered = !self.codec.take_filtered().is_empty() && !input::is_reference(&envelope);
        (envelope, is_filtered)
    }

    /// Whether a record of the source would end as filtered. `None` while its schema is unavailable.
    pub(crate) fn is_filtered(&mut self, letter: &DeadLetter) -> Option<bool> {
        if !self.codec.filters() {
            return Some(false);
        }
        let mut records = [letter.record.clone()];
        let decoded = self
            .codec
            .decode_lane(Lane::Source, &mut records, &mut Awaited::one_try());
        (decoded > 0).then(|| !self.codec.take_filtered().is_empty())
    }

    /// The envelope that a worker would build. A version header takes precedence. The value is
    /// decoded as for the lane `read_as`.
    fn envelope(&mut self, letter: &DeadLetter, read_as: Option<Lane>) -> Envelope {
        let policy = &self.pipeline.policy;
        let mut records = [letter.record.clone()];
        let mut awaited = Awaited::one_try();
        if let Some(lane) = read_as
            && self.registry_error.is_none()
            && self.codec.decode_lane(lane, &mut records, &mut awaited) == 0
        {
            self.registry_error = Some(
                awaited
                    .hindrance()
                    .unwrap_or_else(|| "the schema registry has only just recovered".to_owned()),
            );
        }
        let [mut record] = records;
        let completeness = Completeness::in_decoding(&record.decoded);
        let decoded: Option<Decoded> = record.decoded.take().and_then(|decoded| decoded.ok());
        let (mut envelope, _) = ingest::from_source(
            record,
            decoded.as_ref(),
            letter.id.origin.clone(),
            &policy.identity,
        );
        let found = || {
            version_of(
                self.precision,
                policy.order.versions(),
                &envelope,
                decoded.as_ref(),
            )
        };
        envelope.version = self
            .precision
            .reread(letter.parsed(&name::VERSION).map(Version), found);
        envelope.order_key = decoded.and_then(|decoded| decoded.order_key?.name().cloned());
        completeness.set(&mut envelope);
        if policy.sources.is_some() {
            envelope.life.is_by_reference = letter.text(&name::PAYLOAD_REF).is_some();
            if let Some(position) = letter.text(&POSITION).and_then(Origin::read) {
                input::set_position(&mut envelope, position);
            }
            ingest::join_key(&mut envelope, policy);
        }
        envelope
    }

    /// The codec's reading of a replay. One that the filter excludes is not held back as partial.
    pub(super) fn completeness(&mut self, letter: &DeadLetter) -> Completeness {
        let envelope = self.envelope(letter, Some(Lane::Replay));
        if self.codec.take_filtered().is_empty() {
            Completeness::of(&envelope)
        } else {
            Completeness::Complete
        }
    }

    /// The order key, under any order.
    pub(super) fn order_key(&mut self, letter: &DeadLetter) -> Option<Bytes> {
        let order = &self.pipeline.policy.order;
        let needs_value = matches!(order.key, OrderKey::Value(_));
        let envelope = self.envelope(letter, needs_value.then_some(Lane::Source));
        order.key_of(&envelope).map(Bytes::copy_from_slice)
    }

    /// The order key and the version, if the pipeline has a guard.
    pub(crate) fn key_of(&mut self, letter: &DeadLetter) -> Option<(Bytes, Option<Version>)> {
        let order = &self.pipeline.policy.order;
        let reads_version =
            letter.text(&name::VERSION).is_none() || self.precision == Precision::Microseconds;
        let needs_value = matches!(order.key, OrderKey::Value(_))
            || reads_version && order.versions().iter().any(is_in_value);
        let envelope = order
            .is_guarded()
            .then(|| self.envelope(letter, needs_value.then_some(Lane::Source)))?;
        let key = order.key_of(&envelope)?;
        Some((Bytes::copy_from_slice(key), envelope.version))
    }

    /// The applied version of a key and its task. Tries the `likely` task first.
    pub(super) fn applied(&self, key: &[u8], likely: Partition) -> Option<(Partition, Entry)> {
        self.find(key, likely, |keys, hash| keys.versions.get(hash))
    }

    /// The task whose guard knows a key, even if no version of it has succeeded.
    pub(super) fn task_of(&self, key: &[u8], likely: Partition) -> Option<Partition> {
        let attempted = || Some(self.find(key, likely, attempts)?.0);
        self.applied(key, likely)
            .map(|(task, _)| task)
            .or_else(attempted)
    }

    /// The newest version of a key that may have taken effect, if it is above the applied one.
    pub(super) fn attempted(&self, key: &[u8], likely: Partition) -> Option<Version> {
        let keys = self.tasks.get(&self.task_of(key, likely)?)?;
        attempts(keys, self.hasher.hash(key))?.floor_version()
    }

    fn find<'k, T>(
        &'k self,
        key: &[u8],
        likely: Partition,
        read: impl Fn(&'k Keys, KeyHash) -> Option<T>,
    ) -> Option<(Partition, T)> {
        let hash = self.hasher.hash(key);
        let known = |(task, keys): (&Partition, &'k Keys)| Some((*task, read(keys, hash)?));
        let found = self.tasks.get_key_value(&likely).and_then(known);
        // With `key = "partition"` all tasks share the empty key but count separately.
        if key.is_empty() {
            return found;
        }
        found.or_else(|| self.tasks.iter().find_map(known))
    }

    /// What a task knows of a record's key. Held records count as released unless the key is blocked, and
    /// the planner has left out the overtaken ones.
    pub(super) fn view(&self, task: Partition, record: &Envelope) -> KeyView<'_> {
        let order = &self.pipeline.policy.order;
        let Some((keys, key)) = self.tasks.get(&task).zip(order.key_of(record)) else {
            return KeyView::default();
        };
        let hash = self.hasher.hash(key);
        let case = record.life.replay.as_ref().and_then(|replay| replay.case);
        let is_own = |id: &CaseId| id.origin == record.origin && case == Some(id.number);
        let blockers = if order.holds() {
            keys.blockers.get(key)
        } else {
            None
        };
        let latest = keys.latest.as_ref();
        let source_order = latest.and_then(|latest| latest.source_order.as_ref());
        KeyView {
            newest: keys.versions.get(hash),
            attempts: attempts(keys, hash),
            source_order: source_order.map(|order| (order, hash)),
            retry: blockers.and_then(|blockers| BlockedBy::retry_in(&blockers, record)),
            stop: keys
                .stops
                .get(key)
                .map(|stop| BlockedBy::itself_if(is_own(&stop.case))),
            ..KeyView::default()
        }
    }

    /// With `version = "offset"`, the version that a task gives the source record of a replay.
    pub(super) fn offset_version(&self, task: Partition, record: &Envelope) -> Option<Version> {
        let base = self.tasks.get(&task)?.offsets.as_ref()?.stored?;
        Some(base.version(input::offset(record)))
    }

    /// Makes later predictions assume that an admitted record has succeeded.
    pub(super) fn assume_success(&mut self, task: Partition, record: &Envelope) {
        let order = &self.pipeline.policy.order;
        let (true, Some(key), Some(version)) =
            (order.is_guarded(), order.key_of(record), record.version)
        else {
            return;
        };
        let hash = self.hasher.hash(key);
        let keys = self.of_task(task);
        let entry = if let Some(latest) = &mut keys.latest {
            if let Some(order) = &mut latest.source_order {
                order.applied.set(hash, SourcePosition::of(record));
            }
            Entry::new(version, fingerprint(record.value.as_deref()))
        } else {
            Entry::after_applying(keys.versions.get(hash), version)
        };
        keys.versions.set(hash, entry);
    }

    /// Makes later predictions assume that the key of a record is stopped, or released.
    pub(super) fn assume_stop(&mut self, task: Partition, record: &Envelope, stop: Option<Stop>) {
        let Some(key) = self.pipeline.policy.order.key_of(record) else {
            return;
        };
        self.of_task(task).stops.set(key, stop.as_ref());
    }

    /// With `version = "offset"`, how a worker would order a replay that is not forced. It
    /// `is_sought` if its origin may be of the cluster before a failover.
    pub(super) fn order_by_offset(
        &mut self,
        key: &[u8],
        letter: &DeadLetter,
        kind: &ReplayKind,
        is_sought: bool,
        now: Timestamp,
    ) -> Option<OffsetOrder> {
        let policy = &self.pipeline.policy;
        let task = letter.task;
        let record = policy
            .order
            .uses_offsets()
            .then(|| self.envelope(letter, None))?;
        let hash = self.hasher.hash(key);
        let keys = &*self.of_task(task);
        let state = keys.offsets.as_ref()?;
        let attempts = attempts(keys, hash);
        let failed_at = letter
            .parsed(&name::FIRST_FAILED_AT)
            .map_or(letter.case.born, Timestamp::from_millis);
        let replay = (now.since(failed_at), kind);
        if state
            .stored
            .is_some_and(|base| base.covers_dead_letter(&record, attempts, replay, &policy.order))
            && !state.forgotten.may_include(&record, attempts, failed_at)
        {
            return Some(OffsetOrder::Guarded);
        }
        let grown_at = match state.stored {
            _ if is_sought => Offset(0),
            _ if state.has_grown => Offset(i64::MAX),
            stored => stored.map_or(Offset(0), |base| base.grown_at),
        };
        Some(
            if is_scannable(&letter.position(), policy, task, grown_at) {
                OffsetOrder::Scanned
            } else {
                OffsetOrder::Unknown
            },
        )
    }

    /// The offset of a mirror's source before which keys may have moved to other partitions.
    pub(super) fn grown_on_mirror_at(&mut self, task: Partition) -> Offset {
        let state = self
            .of_task(task)
            .offsets
            .as_ref()
            .filter(|offsets| !offsets.has_grown);
        let base = state.and_then(|offsets| offsets.stored);
        base.map_or(Offset(i64::MAX), OffsetBase::grown_on_mirror_at)
    }

    fn of_task(&mut self, task: Partition) -> &mut Keys {
        self.tasks
            .entry(task)
            .or_insert_with(|| Keys::for_order(self.hasher, &self.pipeline.policy.order))
    }
}

fn attempts(keys: &Keys, key: KeyHash) -> Option<&Attempts> {
    keys.latest.as_ref()?.attempts.get(&key)
}

const fn is_in_value(source: &Source) -> bool {
    matches!(source, Source::Value(_))
}
