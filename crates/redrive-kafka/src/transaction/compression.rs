//! Chooses the compression of each output topic from a sample of its records.
//!
//! A producer's codec is fixed per topic, so a new choice takes new producers and is made rarely.

use std::collections::BTreeMap;
use std::time::Duration;

use zlib_rs::DeflateConfig;

use crate::client::config::TopicProperty;
use crate::client::stopwatch::MonotonicTimer;
use redrive_core::record::headers::PREFIX;
use redrive_core::record::position::TopicName;
use redrive_core::worker::event::Write;
use redrive_topology::model::{Kafka, Pipeline};

const SAMPLE_BYTES: usize = 128 << 10;
/// The most that one key, value or header adds to a sample.
const FIELD_BYTES: usize = 8 << 10;
/// One in this many records is sampled.
const STRIDE: usize = 7;
/// The time from a choice to the next sample.
const INTERVAL: Duration = Duration::from_secs(300);

/// How an output topic is compressed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Level {
    /// gzip at level 3.
    Normal,
    /// gzip at level 1. zlib-rs then only replaces repeated text, in half the time.
    Fast,
    Off,
}

impl Level {
    /// `Fast` if it halves the sample, else `Normal` if that saves a third.
    fn of(sample: &[u8]) -> Self {
        let mut buffer = vec![0; zlib_rs::compress_bound(sample.len())];
        let mut size = |level| {
            let (compressed, _) =
                zlib_rs::compress_slice(&mut buffer, sample, DeflateConfig::new(level));
            compressed.len()
        };
        if size(1) * 2 <= sample.len() {
            Self::Fast
        } else if size(3) * 3 <= sample.len() * 2 {
            Self::Normal
        } else {
            Self::Off
        }
    }

    const fn property(self) -> TopicProperty {
        match self {
            Self::Normal => (c"compression.level", c"3"),
            Self::Fast => (c"compression.level", c"1"),
            Self::Off => (c"compression.codec", c"none"),
        }
    }
}

/// The compression of a producer's output topics. Empty if the user chose a codec.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Levels(BTreeMap<TopicName, Level>);

impl Levels {
    pub(super) fn properties(&self) -> impl Iterator<Item = (&TopicName, TopicProperty)> {
        self.0
            .iter()
            .map(|(topic, level)| (topic, level.property()))
    }

    /// Whether a record that is too large for this topic could fit with other levels.
    pub(super) fn is_reduced(&self, topic: &TopicName) -> bool {
        self.0
            .get(topic)
            .is_some_and(|level| *level != Level::Normal)
    }

    fn set(&mut self, topic: &TopicName, level: Level, cause: &str) {
        if self.0.insert(topic.clone(), level) != Some(level) {
            let compression = match level {
                Level::Normal => "gzip level 3",
                Level::Fast => "gzip level 1",
                Level::Off => "none",
            };
            tracing::info!(%topic, compression, cause, "output compression changed");
        }
    }
}

#[derive(Debug)]
enum Sample {
    Collecting { bytes: Vec<u8>, records: usize },
    Measured(MonotonicTimer),
}

impl Sample {
    const EMPTY: Self = Self::Collecting {
        bytes: Vec::new(),
        records: 0,
    };
}

/// The levels that new producers get.
#[derive(Debug)]
pub(super) struct OutputCompression {
    levels: Levels,
    /// The topics whose level may change.
    samples: BTreeMap<TopicName, Sample>,
}

impl OutputCompression {
    pub(super) fn new(kafka: &Kafka, pipeline: &Pipeline) -> Self {
        let topics = if kafka.compression().is_none() {
            Vec::from_iter(pipeline.policy.output_topics())
        } else {
            Vec::new()
        };
        let (levels, samples) = topics
            .into_iter()
            .map(|topic| {
                (
                    (topic.clone(), Level::Normal),
                    (topic.clone(), Sample::EMPTY),
                )
            })
            .unzip();
        Self {
            levels: Levels(levels),
            samples,
        }
    }

    pub(super) const fn levels(&self) -> &Levels {
        &self.levels
    }

    /// Samples the records of a transaction, for the topics whose next choice is due.
    pub(super) fn observe<'a>(
        &mut self,
        writes: impl Iterator<Item = (&'a TopicName, &'a Write)> + Clone,
    ) {
        for (topic, sample) in &mut self.samples {
            if matches!(sample, Sample::Measured(since) if since.elapsed() >= INTERVAL) {
                *sample = Sample::EMPTY;
            }
            let Sample::Collecting { bytes, records } = sample else {
                continue;
            };
            for (_, write) in writes.clone().filter(|(of, _)| *of == topic) {
                *records += 1;
                if records.is_multiple_of(STRIDE) && bytes.len() < SAMPLE_BYTES {
                    append(bytes, write);
                }
            }
            if bytes.len() >= SAMPLE_BYTES {
                self.levels
                    .set(topic, Level::of(bytes), "sample of records");
                *sample = Sample::Measured(MonotonicTimer::start());
            }
        }
    }

    /// The topic has records that may fit only when compressed. Its level is never reduced again.
    pub(super) fn require(&mut self, topic: &TopicName) {
        if self.samples.remove(topic).is_some() {
            self.levels.set(topic, Level::Normal, "large record");
        }
    }
}

/// Leaves out redrive's own headers. They compress so well that they would decide for every small
/// record.
fn append(sample: &mut Vec<u8>, write: &Write) {
    let headers = write
        .headers
        .iter()
        .filter(|(name, _)| !name.starts_with(PREFIX));
    let fields = [write.key.as_deref(), write.value.as_deref()]
        .into_iter()
        .chain(headers.flat_map(|(name, value)| [Some(name.as_bytes()), value]));
    for field in fields.flatten() {
        sample.extend(field.iter().take(FIELD_BYTES));
    }
}

#[cfg(test)]
mod tests {
    use redrive_core::record::position::Partition;
    use redrive_core::record::{Header, HeaderName};
    use redrive_core::worker::event::Target;
    use redrive_testkit::random::Random;

    use super::*;

    #[test]
    fn the_cheapest_level_that_compresses_well_is_chosen() {
        let level = |record: fn(u64) -> Vec<u8>| {
            let mut random = Random::new(1);
            let sample: Vec<u8> = (0..5_000).flat_map(|_| record(random.next())).collect();
            Level::of(&sample)
        };
        let json = |id| format!(r#"{{"order":{},"status":"paid"}}"#, id % 100_000).into_bytes();
        assert_eq!(level(json), Level::Fast);
        assert_eq!(level(|id| format!("{id:x}").into_bytes()), Level::Normal);
        assert_eq!(level(|id| id.to_be_bytes().to_vec()), Level::Off);
    }

    #[test]
    fn only_the_bytes_of_the_user_decide() {
        let level = |names: [&str; 2]| {
            let mut random = Random::new(1);
            let mut sample = Vec::new();
            for offset in 0..1_000 {
                let id = format!("shop.orders/3/{offset}-{:016x}", random.next());
                let headers = names.map(|name| Header {
                    name: HeaderName::new(name),
                    value: Some(id.clone().into()),
                });
                let value = [(); 12].map(|()| random.next().to_be_bytes()).concat();
                let write = Write {
                    target: Target::Output,
                    partition: Partition(3),
                    timestamp: None,
                    key: None,
                    value: Some(value.into()),
                    headers: headers.to_vec().into(),
                };
                append(&mut sample, &write);
            }
            Level::of(&sample)
        };
        assert_eq!(
            level(["redrive-event-id", "redrive-operation-id"]),
            Level::Off
        );
        assert_ne!(
            level(["company-event-id", "company-operation-id"]),
            Level::Off
        );
    }
}
