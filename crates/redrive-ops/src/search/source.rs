//! Finds the wanted records in the source. With `sources`, it reads the input topic, and then the
//! source topics for the records that have no copy there.

use std::num::NonZeroU32;
use std::ops::ControlFlow;

use bytes::Bytes;

use super::evidence::{RecordId, SourceState};
use super::mirrored::written_at;
use super::snapshot::Progress;
use super::{Search, each_record};
use crate::dlq::dead_letter::DeadLetter;
use crate::error::DlqError;
use crate::ranges;
use crate::sources::{CopierOffsets, SourceTopics};
use redrive_core::config::sources::{Placement, Sources};
use redrive_core::record::content_id::is_content_id;
use redrive_core::record::headers::input::Copied;
use redrive_core::record::position::{Origin, Partition, TopicName};
use redrive_core::record::{Record, unique_id};
use redrive_core::worker::copier;

impl Search<'_> {
    pub(super) fn read_sources(&mut self, progress: &Progress) -> Result<(), DlqError> {
        let client = self.client;
        let source = &client.pipeline.source;
        let Some(sources) = &client.pipeline.policy.sources else {
            return self.cover(source, |search| search.read_source(progress));
        };
        if let Some(position) = self.origin.clone().filter(|origin| origin.topic == *source) {
            return self.cover(source, |search| search.read_position(&position, progress));
        }
        let topics = SourceTopics::open(client, sources)?;
        let named = self.named_origin();
        let named = named.filter(|origin| sources.matches(origin.topic.as_str()));
        let names = match &named {
            Some(origin) if !self.needs_scan() => vec![origin.topic.clone()],
            None if !self.needs_scan() => Vec::new(),
            Some(_) | None => topics.names(|name| self.has_topic(name))?,
        };
        let copier: Vec<_> = names.iter().map(|name| topics.offsets(name)).collect();
        let mut original = None;
        if let Some(origin) = &named {
            self.cover(&origin.topic, |_| {
                let record = ranges::record_at(&client.logs, origin)?;
                original = record.map(|record| {
                    DeadLetter::at_origin(
                        &self.client.pipeline.policy,
                        &origin.topic,
                        origin.partition,
                        record,
                    )
                });
                Ok(())
            })?;
        }
        let original = original.map(|letter| {
            let mut offsets = names.iter().zip(&copier);
            let of_topic = offsets.find(|(name, _)| **name == letter.place.topic);
            let is_ahead = of_topic
                .and_then(|(_, offsets)| offsets.as_ref().ok())
                .is_some_and(|offsets| {
                    !offsets.has_passed(letter.place.partition, letter.place.offset)
                });
            (letter, is_ahead)
        });
        self.cover(source, |search| {
            match &original {
                Some((letter, true)) => search.take_original(letter, SourceState::NotCopied),
                Some((letter, false)) => search.read_copy_of(letter, sources, progress)?,
                None => {}
            }
            if search.found.is_empty() && (named.is_some() || search.needs_scan()) {
                search.scan_source(named.as_ref(), progress)?;
            }
            Ok(())
        })?;
        if let Some((letter, false)) = &original {
            self.take_original(letter, SourceState::WithoutCopy);
        }
        if self.needs_scan() && (original.is_none() || self.found.is_empty()) {
            for (topic, offsets) in names.iter().zip(copier) {
                self.cover(topic, |search| search.scan_source_topic(topic, &offsets?))?;
            }
        }
        Ok(())
    }

    /// Reads only one record if the id names its offset.
    fn read_source(&mut self, progress: &Progress) -> Result<(), DlqError> {
        let named = self.named_origin();
        if let Some(origin) = named.filter(|origin| origin.topic == self.client.pipeline.source)
            && let Some(record) = ranges::record_at(&self.client.logs, &origin)?
        {
            self.take_source(origin.partition, record, progress);
        }
        if self.found.is_empty() && self.needs_scan() {
            self.scan_source(None, progress)?;
        }
        Ok(())
    }

    /// Continues the search with the origin of the copy at this position.
    fn read_position(&mut self, position: &Origin, progress: &Progress) -> Result<(), DlqError> {
        if let Some(record) = ranges::record_at(&self.client.logs, position)? {
            if let Ok(copied) = Copied::read(&record.headers) {
                self.origin = Some(copied.origin);
            }
            self.take_source(position.partition, record, progress);
        }
        Ok(())
    }

    fn id(&self) -> Option<&str> {
        let subject = &self.request.subject;
        subject.event_id().or(subject.operation_id())
    }

    fn named_origin(&self) -> Option<Origin> {
        self.id().and_then(unique_id::origin_in)
    }

    /// Every default id except a content id names its offset.
    fn compares_ids(&self) -> bool {
        let identity = &self.client.pipeline.policy.identity;
        let is_content = self.id().is_some_and(|id| is_content_id(id.as_bytes()));
        is_content && self.default_id.is_content()
            || self.id().is_some() && identity.event_id.is_some()
            || self.request.subject.operation_id().is_some() && identity.operation_id.is_some()
    }

    fn needs_scan(&self) -> bool {
        self.compares_ids() || self.key.is_some()
    }

    /// Reads the topic that the tasks read. `named` is the origin of a wanted copy.
    fn scan_source(&mut self, named: Option<&Origin>, progress: &Progress) -> Result<(), DlqError> {
        let client = self.client;
        let compares_ids = self.compares_ids();
        each_record(
            client,
            &client.pipeline.source,
            self.since,
            |task, record| {
                let is_named = named.is_some_and(|origin| super::has_origin(&record, origin));
                if compares_ids || is_named || self.has_key(&record) {
                    self.take_source(task, record, progress);
                }
            },
        )
    }

    /// Reads only the task of a source record, from the record's time to its copy. That misses the
    /// copy if the input topic has grown, or if the producer's clock is ahead.
    fn read_copy_of(
        &mut self,
        original: &DeadLetter,
        sources: &Sources,
        progress: &Progress,
    ) -> Result<(), DlqError> {
        let client = self.client;
        let origin = &original.place;
        let mut ranges = client.logs.ranges(&client.pipeline.source)?;
        let tasks = u32::try_from(ranges.len()).ok().and_then(NonZeroU32::new);
        let key = original.record.key.as_deref();
        let task = tasks.map(|tasks| copier::place(sources.placement, origin, key, tasks));
        // A failure goes to the task that has returned its record, and placement by source partition
        // depends on how the topic has grown.
        let is_anywhere = sources.placement != Placement::Key;
        ranges.retain(|range| is_anywhere || Some(range.partition) == task);
        let ranges = client.logs.since(ranges, |_| original.case.born)?;
        Ok(client.logs.read(&ranges, |task, record| {
            if !super::has_origin(&record, origin) {
                return ControlFlow::Continue(());
            }
            self.take_source(task, record, progress);
            ControlFlow::Break(())
        })?)
    }

    fn scan_source_topic(
        &mut self,
        topic: &TopicName,
        copier: &CopierOffsets,
    ) -> Result<(), DlqError> {
        let logs = &self.client.logs;
        let compares_ids = self.compares_ids();
        let ranges = ranges::since(logs, logs.bounds(topic)?, self.since)?;
        Ok(logs.read_all(&ranges, |partition, record| {
            let letter =
                DeadLetter::at_origin(&self.client.pipeline.policy, topic, partition, record);
            if compares_ids || self.has_key(&letter.record) {
                let state = if copier.has_passed(partition, letter.place.offset) {
                    SourceState::WithoutCopy
                } else {
                    SourceState::NotCopied
                };
                self.take_original(&letter, state);
            }
        })?)
    }

    /// A record that the search has found in the input topic keeps the state of its copy.
    fn take_original(&mut self, letter: &DeadLetter, state: SourceState) {
        let known = self.found.get(&RecordId::of(letter));
        if known.is_none_or(|evidence| evidence.source.is_none())
            && let Some(event_ids) = self.ids_if_wanted(letter)
            && !self.has_mirrored_copy(letter)
        {
            self.add_source(letter, state, event_ids);
        }
    }

    /// Whether a found copy names the record by its offset on the cluster before a failover.
    fn has_mirrored_copy(&mut self, letter: &DeadLetter) -> bool {
        let Some(failover) = self.failover else {
            return false;
        };
        let [own, ..] = failover.of_source(letter, &mut self.versions);
        let topic = &letter.id.origin.topic;
        written_at(&self.found, own.written).any(|(id, evidence)| {
            let is_copy = evidence.source.is_some_and(|state| {
                !matches!(state, SourceState::WithoutCopy | SourceState::NotCopied)
            });
            is_copy
                && evidence.fingerprints.contains(&own)
                && id.origin.iter().any(|origin| origin.topic == *topic)
        })
    }

    fn take_source(&mut self, task: Partition, record: Record, progress: &Progress) {
        let policy = &self.client.pipeline.policy;
        let written = record.timestamp;
        let letter = DeadLetter::of_source(policy, task, record);
        let Some(event_ids) = self.ids_if_wanted(&letter) else {
            return;
        };
        let is_finished = progress.is_committed(&letter.place);
        let state = match is_finished.then(|| self.versions.is_filtered(&letter)) {
            None => SourceState::Unfinished,
            Some(Some(true)) => SourceState::Filtered,
            Some(Some(false)) => SourceState::Finished,
            Some(None) => SourceState::Undecoded,
        };
        self.add_source(&letter, state, event_ids);
        if let Some(evidence) = self.found.get_mut(&RecordId::of(&letter)) {
            evidence.is_deferred |= progress.is_deferred(&letter.place);
            if policy.sources.is_some() {
                evidence.add_input(&letter.place, written);
            }
        }
    }

    /// The event ids that a wanted source record can have.
    fn ids_if_wanted(&mut self, letter: &DeadLetter) -> Option<[Bytes; 3]> {
        if !self.has_topic(letter.id.origin.topic.as_str()) {
            return None;
        }
        // The timeline of the first failure shows what has followed this one.
        let origin = Some(&letter.id.origin);
        if letter.is_repeat_failure
            && self.origin.as_ref() != origin
            && self.named_origin().as_ref() != origin
        {
            return None;
        }
        let (event_ids, operation_id) = self.versions.ids(letter, &self.default_id);
        let is_event = |id: &str| event_ids.iter().any(|own| own == id);
        let is_operation = |id: &str| operation_id.as_ref().map_or(is_event(id), |own| own == id);
        let subject = &self.request.subject;
        let is_wanted = subject.event_id().is_some_and(is_event)
            || subject.operation_id().is_some_and(is_operation)
            || self.origin.as_ref() == Some(&letter.id.origin)
            || self.has_key(&letter.record);
        (is_wanted && self.has_tenant(letter)).then_some(event_ids)
    }

    fn add_source(&mut self, letter: &DeadLetter, state: SourceState, event_ids: [Bytes; 3]) {
        let fingerprints = self
            .failover
            .map(|failover| failover.of_source(letter, &mut self.versions));
        self.add_record(RecordId::of(letter), letter, |evidence| {
            if let Some(fingerprints) = fingerprints {
                evidence.key = letter.record.key.as_deref().map(Bytes::copy_from_slice);
                evidence.fingerprints = fingerprints.into();
            }
            evidence.source = Some(state);
            evidence.event_ids.extend(event_ids);
        });
    }
}
