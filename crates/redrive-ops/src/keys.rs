//! Operations on the per-key state of a pipeline: applied versions, held records and version skips.
//!
//! They read the state topic directly, so no worker has to be running.

use std::collections::{BTreeMap, BTreeSet};

use std::time::Duration;

use crate::error::DlqError;
use crate::sources::parse_source_topic;
use redrive_core::config::sources::TopicPattern;
use redrive_core::record::mask::MASKED;
use redrive_core::record::position::Partition;
use redrive_core::state::StateEntry;
use redrive_core::state::guard::Version;
use redrive_core::time::Timestamp;
use redrive_kafka::operator::state_log::StateLog;
use redrive_kafka::reader::scan::Scan;
use redrive_topology::model::{Pipeline, Topology};

pub mod collect;
mod decoder;
#[cfg(any(test, feature = "test-util"))]
pub mod fixture;

pub mod hold_reason;
pub mod key_format;
mod later_records;
pub mod list;
pub mod record_ref;
pub mod report;
pub mod skip;
pub mod stop_keys;
pub mod tally;
pub mod verify;

use collect::StateCollector;
use decoder::KeyDecoder;
use key_format::{KeyEncoding, KeyTopics};
use list::HeldKeyList;
use redrive_core::redact::{Redacted, Redaction, Redactor};
use report::KeysReport;
use skip::Skip;
use stop_keys::{DeadLetterKeys, StopKeys};
use tally::KeyTally;

/// Reads the per-key state of one pipeline. Every call blocks.
pub struct KeyReader<'a> {
    pipeline: &'a Pipeline,
    log: StateLog<'a>,
    decoder: KeyDecoder,
    topics: KeyTopics,
    redactor: Redactor,
    /// Reads the dead letters that show whether the mask hides a stopped key.
    dead_letters: Option<Box<dyn DeadLetterKeys>>,
}

impl<'a> KeyReader<'a> {
    /// Creates the client without contacting the brokers. The state topic does not show which keys
    /// repeat a masked field, so any mask hides all keys, unless `redaction` turns it off.
    pub fn open(
        topology: &Topology,
        pipeline: &'a Pipeline,
        source_topic: Option<&str>,
        redaction: Redaction,
    ) -> Result<Self, DlqError> {
        let wanted = parse_source_topic(source_topic)?.unwrap_or_else(|| TopicPattern::new("*"));
        let has_sources = pipeline.policy.sources.is_some();
        if !has_sources && !wanted.matches(pipeline.source.as_str()) {
            return Err(DlqError::Input(format!(
                "`{wanted}` is not the source, which is `{}`\nhint: leave --source-topic out",
                pipeline.source
            )));
        }
        Ok(Self {
            pipeline,
            topics: KeyTopics(has_sources.then_some(wanted)),
            log: StateLog::open(&topology.kafka, pipeline)?,
            decoder: KeyDecoder::open(pipeline)?,
            redactor: Redactor::without_record(&pipeline.policy.dead_letters.mask, redaction),
            dead_letters: None,
        })
    }

    /// Shows the stopped keys that a list of their dead letters shows.
    #[must_use]
    pub fn with_dead_letters(self, letters: impl DeadLetterKeys + 'static) -> Self {
        Self {
            dead_letters: Some(Box::new(letters)),
            ..self
        }
    }

    pub(crate) fn with_scan(self, scan: Scan) -> Self {
        Self {
            log: self.log.with_scan(scan),
            ..self
        }
    }

    pub const fn redactor(&self) -> &Redactor {
        &self.redactor
    }

    /// A stored key as the arguments of a suggested command. `None` if it is masked.
    pub fn arguments(&self, key: &[u8]) -> Option<String> {
        self.topics.arguments(key, &self.redactor)
    }

    /// The stored keys that an operator's text stands for.
    pub fn resolve(
        &mut self,
        texts: &[String],
        encoding: KeyEncoding,
    ) -> Result<BTreeSet<Vec<u8>>, DlqError> {
        self.decoder
            .resolve(texts, encoding, &self.topics, &self.log)
    }

    /// The state of these keys, each with its first `max_held` held records.
    pub fn show(
        &mut self,
        keys: &BTreeSet<Vec<u8>>,
        max_held: usize,
    ) -> Result<KeysReport, DlqError> {
        let mut state = self.collect(keys.clone(), max_held)?;
        self.decoder.add_decoded(&mut state);
        let Pipeline { name, policy, .. } = self.pipeline;
        let mut report =
            KeysReport::of(name, &policy.order, keys, &state, max_held, &self.redactor);
        let stops = report.keys.iter().filter_map(|row| row.stop.as_ref());
        let stop_keys = StopKeys::read(self, stops.map(|stop| stop.case.clone()).collect());
        for row in &mut report.keys {
            if let Some(stop) = &row.stop {
                let redactor = stop_keys.redactor(&stop.case, &row.stored_key);
                row.key = state.shown(&row.stored_key, redactor);
                row.key_base64 = state.base64(&row.stored_key, redactor);
            }
        }
        Ok(report)
    }

    /// The `limit` keys whose records have been held or waiting for longest.
    pub fn held(&mut self, limit: usize) -> Result<HeldKeyList, DlqError> {
        self.held_from(None, limit)
    }

    /// Like [`Self::held`], without the keys that have waited since before `from`.
    pub(crate) fn held_from(
        &mut self,
        from: Option<Timestamp>,
        limit: usize,
    ) -> Result<HeldKeyList, DlqError> {
        let mut tally = KeyTally::new(self.topics.clone(), from);
        self.log.read(|record| tally.take(record))?;
        let mut page = tally.into_page(limit);
        if !page.is_complete() {
            self.log.read(|record| page.take(record))?;
        }
        let names = self.names_of(page.named().map(|(named, _)| named.key.clone()));
        let Pipeline { name, policy, .. } = self.pipeline;
        let mut list = HeldKeyList::of(name, &policy.order, &page, &names, &self.redactor);
        let stops = list.keys.iter().filter_map(|row| row.stop.as_ref());
        let stop_keys = StopKeys::read(self, stops.map(|stop| stop.case.clone()).collect());
        for row in &mut list.keys {
            if let Some(stop) = &row.stop {
                let redactor = stop_keys.redactor(&stop.case, &row.key_bytes);
                row.key = names.shown(&row.key_bytes, redactor);
                row.key_base64 = names.base64(&row.key_bytes, redactor);
            }
        }
        list.is_masked &= list.keys.iter().any(|row| row.key.as_str() == MASKED);
        Ok(list)
    }

    /// The keys that these cases stop, by case. Fails if the read takes longer than `limit`.
    pub fn stopped_by(
        self,
        cases: &[String],
        limit: Duration,
    ) -> Result<BTreeMap<String, Redacted>, DlqError> {
        let scan = Scan::default().limited_to(limit);
        if let Some(letters) = &self.dead_letters {
            letters.limit(scan.clone());
        }
        let mut reader = self.with_scan(scan);
        let mut keys = BTreeMap::new();
        reader.log.read(|record| {
            if let Ok(StateEntry::Stop {
                key,
                stop: Some(stop),
            }) = StateEntry::read(record.key, record.value)
                && cases.contains(&stop.case.to_string())
            {
                keys.insert(stop.case.to_string(), key.to_vec());
            }
        })?;
        let names = reader.names_of(keys.values().cloned());
        let stop_keys = StopKeys::read(&reader, keys.keys().cloned().collect());
        let shown = |(case, key): (String, Vec<u8>)| {
            let name = names.shown(&key, stop_keys.redactor(&case, &key));
            (case, name)
        };
        Ok(keys.into_iter().map(shown).collect())
    }

    /// Fails unless keys of this pipeline can wait for missing versions.
    pub fn check_skippable(&self) -> Result<(), DlqError> {
        if self.pipeline.policy.order.mode.is_contiguous() {
            return Ok(());
        }
        Err(DlqError::Input(format!(
            "pipeline `{}` has no version gaps to skip\nhint: keys wait for missing versions only with `guard = \"contiguous\"`",
            self.pipeline.name
        )))
    }

    /// Finds the task of a key, and what skipping its versions up to `to` would do. `partition` is
    /// needed for a key without state.
    pub fn prepare_skip(
        &mut self,
        (text, encoding): (&str, KeyEncoding),
        partition: Option<Partition>,
        to: Version,
    ) -> Result<Skip, DlqError> {
        let wanted = self.resolve(&[text.to_owned()], encoding)?;
        let state = self.collect(wanted, usize::MAX)?;
        // A plain JSON key without state is taken as typed.
        let is_decoded = self.decoder.renders() || !state.keys.is_empty();
        if self.topics.is_glob() {
            skip::check_one_topic(&state, &self.redactor.name(text))?;
        }
        let key = if self.decoder.applies(encoding) && is_decoded || self.topics.is_glob() {
            skip::only_key(&state, &self.redactor.name(text))?
        } else {
            self.topics.join(key_format::key(text, encoding)?)
        };
        let partition = skip::task_of(&state, &state.shown(&key, &self.redactor), partition)?;
        Ok(Skip::of(&state, key, partition, to))
    }

    /// A collector without state, which can show these keys.
    fn names_of(&mut self, keys: impl Iterator<Item = Vec<u8>>) -> StateCollector {
        let mut names = StateCollector::new(keys.collect());
        names.topics = self.topics.clone();
        self.decoder.add_decoded(&mut names);
        names
    }

    fn collect(
        &self,
        keys: BTreeSet<Vec<u8>>,
        max_held: usize,
    ) -> Result<StateCollector, DlqError> {
        let mut state = StateCollector::new(keys);
        state.max_held = max_held.max(1);
        state.uses_offsets = self.pipeline.policy.order.uses_offsets();
        state.topics = self.topics.clone();
        state.input_topic = self
            .pipeline
            .policy
            .sources
            .as_ref()
            .map(|_| self.pipeline.source.clone());
        self.log.read(|record| state.take(record))?;
        Ok(state)
    }
}
