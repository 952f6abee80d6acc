//! Reads the versions that a pipeline's guard has applied from its state topic.

use std::collections::BTreeMap;
use std::ops::ControlFlow;

use bytes::Bytes;

use crate::dlq::dead_letter::DeadLetter;
use crate::dlq::{DlqClient, DlqError};
use redrive_codec::{Awaited, Codec};
use redrive_core::decoded::Decoded;
use redrive_core::envelope::Envelope;
use redrive_core::guard::extract::version_of;
use redrive_core::guard::judge::{self, Counted, Judgement};
use redrive_core::guard::{Entry, KeyHasher, Version, fingerprint};
use redrive_core::headers::{self, name};
use redrive_core::options::DefaultId;
use redrive_core::policy::{Guard, OrderKey, Source};
use redrive_core::position::{Lane, Partition};
use redrive_core::replay::ReplayResult;
use redrive_core::state::Keys;
use redrive_kafka::ops::control_client::random;
use redrive_topology::model::Pipeline;

/// The applied versions of all tasks. Empty without a guard.
pub(super) struct Versions<'a> {
    pipeline: &'a Pipeline,
    codec: Codec,
    /// The schema registry's error, if it kept a needed value from being decoded.
    registry_error: Option<String>,
    tasks: BTreeMap<Partition, Keys>,
    hasher: KeyHasher,
}

impl DlqClient {
    /// Reads the state topic if the pipeline has a guard.
    pub(super) fn versions(&self) -> Result<Versions<'_>, DlqError> {
        let (order, mut versions) = (&self.pipeline.policy.order, self.no_versions());
        if order.is_guarded() {
            self.logs.read(
                &self.logs.ranges(&self.pipeline.state.name)?,
                |task, record| {
                    // An unreadable record holds no version.
                    let _ = versions.of_task(task).take(
                        record.offset,
                        record.key.as_deref(),
                        record.value.as_deref(),
                        || record.headers.clone(),
                    );
                    ControlFlow::Continue(())
                },
            )?;
        }
        Ok(versions)
    }

    /// An empty table, for callers that only extract keys and ids.
    pub(super) fn no_versions(&self) -> Versions<'_> {
        let pipeline = &self.pipeline;
        Versions {
            pipeline,
            codec: self.codec().clone(),
            registry_error: None,
            tasks: BTreeMap::new(),
            hasher: KeyHasher::new(random()),
        }
    }
}

impl Versions<'_> {
    /// Fails if keys, versions or ids may be wrong because the schema registry was unavailable.
    pub(super) fn check_decoded(&self) -> Result<(), DlqError> {
        self.registry_error.as_ref().map_or(Ok(()), |detail| {
            Err(DlqError::Refused(format!(
                "this requires decoding values, but {detail}\nhint: try again when the schema registry is available"
            )))
        })
    }

    /// The event id that a worker would give a record of the source.
    pub(super) fn event_id(&mut self, letter: &DeadLetter, default_id: &DefaultId) -> Bytes {
        let source = self.pipeline.policy.identity.event_id.as_ref();
        let envelope = self.envelope(
            letter,
            source
                .filter(|source| is_in_value(source))
                .map(|_| Lane::Source),
        );
        default_id
            .of(&envelope)
            .unwrap_or_else(|| envelope.event_id())
    }

    /// The envelope that a worker would build. A version header takes precedence. The value is
    /// decoded as for the lane `read_as`.
    fn envelope(&mut self, letter: &DeadLetter, read_as: Option<Lane>) -> Envelope {
        let (policy, mut records) = (&self.pipeline.policy, [letter.record.clone()]);
        let mut awaited = Awaited::one_try();
        if let Some(lane) = read_as.filter(|_| self.registry_error.is_none())
            && self.codec.decode(lane, &mut records, &mut awaited) == 0
        {
            self.registry_error = Some(
                awaited
                    .hindrance()
                    .unwrap_or_else(|| "the schema registry has only just recovered".to_owned()),
            );
        }
        let [mut record] = records;
        let decoded: Option<Decoded> = record.decoded.take().and_then(|decoded| decoded.ok());
        let (mut envelope, _) = headers::from_source(
            record,
            decoded.as_ref(),
            letter.id.origin.clone(),
            &policy.identity,
        );
        let found = || version_of(policy.order.versions(), &envelope, decoded.as_ref());
        envelope.version = letter.parsed(&name::VERSION).map(Version).or_else(found);
        envelope.order_key = decoded.and_then(|decoded| decoded.order_key?.name().cloned());
        envelope
    }

    /// The ordering key and the version, if the pipeline has a guard.
    pub(super) fn key_of(&mut self, letter: &DeadLetter) -> Option<(Bytes, Option<Version>)> {
        let order = &self.pipeline.policy.order;
        let needs_value = matches!(order.key, OrderKey::Value(_))
            || letter.text(&name::VERSION).is_none() && order.versions().iter().any(is_in_value);
        let envelope = order
            .is_guarded()
            .then(|| self.envelope(letter, needs_value.then_some(Lane::Source)))?;
        Some((
            Bytes::copy_from_slice(order.key_of(&envelope)?),
            envelope.version,
        ))
    }

    /// The applied version of a key and its task. Tries the `likely` task first.
    pub(super) fn applied(&self, key: &[u8], likely: Partition) -> Option<(Partition, Entry)> {
        let hash = self.hasher.hash(key);
        let known = |(task, keys): (&Partition, &Keys)| Some((*task, keys.versions.get(hash)?));
        // With `key = "partition"` all tasks share the empty key but count separately.
        let anywhere = !key.is_empty();
        self.tasks
            .get_key_value(&likely)
            .and_then(known)
            .or_else(|| self.tasks.iter().filter(|_| anywhere).find_map(known))
    }

    /// Predicts the guard's verdict. `None` means that the record passes; if it is admitted, its
    /// version then counts as applied.
    pub(super) fn predict(
        &mut self,
        task: Partition,
        (key, version): (&[u8], Version),
        value: Option<&[u8]>,
    ) -> Option<ReplayResult> {
        let (hash, guard) = (self.hasher.hash(key), &self.pipeline.policy.order.guard);
        let table = &mut self.of_task(task).versions;
        let applied = table.get(hash);
        let tag = match guard {
            Guard::None => return None,
            Guard::Latest(rules) => match judge::latest(rules, applied, Some(version), value) {
                Judgement::Duplicate => return Some(ReplayResult::Duplicate),
                Judgement::Stale => return Some(ReplayResult::Stale),
                Judgement::Conflict { .. } | Judgement::NoVersion => {
                    return Some(ReplayResult::Failed);
                }
                Judgement::Admitted { .. } => fingerprint(value),
            },
            Guard::Contiguous(rules) => match judge::contiguous(rules.first, applied, version) {
                Counted::Duplicate => return Some(ReplayResult::Duplicate),
                Counted::Stale => return Some(ReplayResult::Stale),
                Counted::NoVersion => return Some(ReplayResult::Failed),
                Counted::Deferred => return None,
                Counted::Admitted => applied.map_or(version.as_tag(), |applied| applied.tag),
            },
        };
        table.set(hash, Entry { version, tag });
        None
    }

    fn of_task(&mut self, task: Partition) -> &mut Keys {
        self.tasks
            .entry(task)
            .or_insert_with(|| Keys::new(self.hasher, &self.pipeline.policy.order))
    }
}

const fn is_in_value(source: &Source) -> bool {
    matches!(source, Source::Value(_))
}
