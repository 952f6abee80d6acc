//! Reads the records that the failures of a team's own consumer name as their origin.

use std::collections::BTreeMap;
use std::ops::ControlFlow;
use std::time::Duration;

use rdkafka::consumer::Consumer;
use rdkafka::error::RDKafkaErrorCode;

use super::Failure;
use crate::admin::return_topic::OriginCheck;
use crate::client::config;
use crate::client::convert::{self, Converter};
use crate::client::lookup::LookupConsumer;
use crate::client::offsets::{self, Place};
use crate::client::raw;
use crate::client::stopwatch::MonotonicTimer;
use crate::reader::cursor::{Cursor, Span};
use crate::transaction::TransactorSettings;
use redrive_core::record::Record;
use redrive_core::record::position::{Offset, Origin};
use redrive_core::time::Monotonic;

/// The limit of one read. The copier's transaction may be open meanwhile.
const TIMEOUT: Duration = Duration::from_secs(2);
/// How long failures wait for a partition, which outlasts a leader election. For as long again, they
/// then become dead letters at once.
const PATIENCE: Duration = Duration::from_secs(30);
/// In an outage of the consumer, neighbouring records fail. So a read keeps those that follow.
const READ_AHEAD: i64 = 500;
const CACHE_BYTES: usize = 4 << 20;
/// A topic may be recreated.
const CACHE_FOR: Duration = Duration::from_secs(5);

pub(super) enum Lookup {
    /// The record, or why there is none.
    Done(Result<Record, String>),
    /// The partition does not respond. The failure must be copied later.
    Unavailable(String),
}

#[derive(Default)]
pub(super) struct OriginReader {
    /// With the time since its last read.
    client: Option<(LookupConsumer, MonotonicTimer)>,
    cache: BTreeMap<Origin, Record>,
    cached_bytes: usize,
    check: OriginCheck,
    /// The first and the last of the consecutive reads that have failed.
    outages: BTreeMap<Place, (Monotonic, Monotonic)>,
}

impl OriginReader {
    pub(super) fn read(
        &mut self,
        settings: &TransactorSettings,
        origin: &Origin,
        now: Monotonic,
    ) -> Lookup {
        if let Some(record) = self.cache.remove(origin) {
            return Lookup::Done(Ok(record));
        }
        let place = (origin.topic.clone(), origin.partition);
        self.outages
            .retain(|_, (_, last)| now.since(*last) < PATIENCE);
        let (first, last) = self.outages.get(&place).copied().unwrap_or((now, now));
        if last.since(first) >= PATIENCE {
            return Lookup::Done(Err(
                "its partition or the consumer's group is unavailable, or redrive lacks an ACL"
                    .to_owned(),
            ));
        }
        match self.fetch(settings, origin) {
            Ok(found) => {
                self.outages.remove(&place);
                Lookup::Done(found.map_err(str::to_owned))
            }
            Err(Failure::Request(error))
                if error.rdkafka_error_code()
                    == Some(RDKafkaErrorCode::TopicAuthorizationFailed) =>
            {
                Lookup::Done(Err("redrive lacks the ACL READ on its topic".to_owned()))
            }
            Err(error) => {
                self.outages.insert(place, (first, now));
                Lookup::Unavailable(format!(
                    "cannot read `{origin}`, which a failure names: {error}"
                ))
            }
        }
    }

    pub(super) fn release_unused(&mut self) {
        let Some((_, used)) = &self.client else {
            return;
        };
        let idle = used.elapsed();
        if idle >= CACHE_FOR {
            self.clear_cache();
        }
        if idle >= PATIENCE {
            self.client = None;
        }
    }

    fn clear_cache(&mut self) {
        self.cache = BTreeMap::new();
        self.cached_bytes = 0;
    }

    fn fetch(
        &mut self,
        settings: &TransactorSettings,
        origin: &Origin,
    ) -> Result<Result<Record, &'static str>, Failure> {
        let checked = self
            .check
            .rejects(&settings.kafka, &settings.pipeline, &origin.topic);
        if checked.map_err(Failure::Other)? {
            return Ok(Err("the consumer's group does not read its topic"));
        }
        if self.cached_bytes >= CACHE_BYTES {
            self.clear_cache();
        }
        let (client, used) = match &mut self.client {
            Some(open) => open,
            closed => {
                let config = config::origin_consumer(&settings.kafka, &settings.pipeline);
                let client = LookupConsumer::new(&config, &settings.kafka)
                    .map_err(|error| Failure::Other(error.to_string()))?;
                closed.insert((client, MonotonicTimer::start()))
            }
        };
        *used = MonotonicTimer::start();
        let left = || {
            TIMEOUT
                .saturating_sub(used.elapsed())
                .max(Duration::from_millis(1))
        };
        let Origin {
            topic,
            partition,
            offset,
        } = origin;
        let count = raw::partition_count(client.0.client(), topic, left())?.unwrap_or(0);
        if usize::try_from(partition.0).unwrap_or(usize::MAX) >= count {
            return Ok(Err(
                "its partition does not exist, or redrive may not read it",
            ));
        }
        let log = offsets::log(&client.0, topic, *partition, left())?;
        if *offset < log.start {
            return Ok(Err("retention has deleted it"));
        }
        if *offset < log.end {
            let cache = &mut self.cache;
            let bytes = &mut self.cached_bytes;
            let mut converter = Converter::default();
            let end = log.end.min(Offset(offset.0.saturating_add(READ_AHEAD)));
            let span = Span::new((topic.clone(), *partition), *offset..end);
            let has_time = || used.elapsed() < TIMEOUT;
            let cursor = Cursor::open(&client.0, vec![span])?;
            let read = cursor.read(&client.0, left(), has_time, |message| {
                let record = converter.record(message);
                // The constant stands for the fixed-size fields.
                *bytes += 256 + convert::size(&record);
                cache.insert(
                    Origin {
                        offset: record.offset,
                        ..origin.clone()
                    },
                    record,
                );
                if *bytes < CACHE_BYTES {
                    ControlFlow::Continue(())
                } else {
                    ControlFlow::Break(())
                }
            });
            client.0.unassign()?;
            if !self.cache.contains_key(origin) {
                read?;
            }
        }
        Ok(self
            .cache
            .remove(origin)
            .ok_or("there is no committed record at that offset"))
    }
}
