//! Counts a round's outputs, dead letters and stale records as they are committed.

use std::time::Duration;

use anyhow::Result;
use rdkafka::consumer::BaseConsumer;
use rdkafka::error::KafkaError;
use tokio::time::Instant;

use super::stage::RoundPipeline;
use crate::found::{self, Isolation};

/// If records are duplicated, the count does not show completion. The round is then complete after
/// this long without a new fate.
const QUIET: Duration = Duration::from_secs(5);

/// A consumer of the output, dead-letter and stale topics.
pub struct Fates {
    reader: BaseConsumer,
    seen: usize,
    at: Instant,
    error: Option<KafkaError>,
}

impl Fates {
    pub fn of(stage: &RoundPipeline) -> Result<Self> {
        let mut topics = vec![stage.output()?, stage.dead_letters()];
        topics.extend(stage.stale.as_deref());
        let reader = found::reader(&stage.bootstrap, &topics, Isolation::Committed)?;
        Ok(Self {
            reader,
            seen: 0,
            at: Instant::now(),
            error: None,
        })
    }

    pub fn seen(&self) -> usize {
        self.seen
    }

    /// Counts newly committed records, waiting up to `wait` for them.
    pub fn count(&mut self, wait: Duration) -> Result<()> {
        let until = Instant::now() + wait;
        while let Some(left) = until.checked_duration_since(Instant::now()) {
            match self.reader.poll(left) {
                Some(Ok(_)) => {
                    self.seen += 1;
                    self.at = Instant::now();
                }
                Some(Err(KafkaError::PartitionEOF(_))) | None => {}
                // A node is or was unavailable. The consumer recovers by itself.
                Some(Err(error)) => self.error = Some(error),
            }
        }
        Ok(())
    }

    /// Whether every sent record has a fate. A higher count is accepted only after `QUIET`.
    pub fn are_complete(&self, sent: usize) -> bool {
        self.seen == sent || (self.seen > sent && self.at.elapsed() > QUIET)
    }

    /// Describes the last consumer error.
    pub fn last_error(&self) -> String {
        self.error
            .as_ref()
            .map_or_else(|| "the reader saw no error".to_owned(), ToString::to_string)
    }
}
