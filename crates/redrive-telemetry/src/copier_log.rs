//! Logs and counts what the copier of a pipeline with `sources` does. A lasting trouble is logged
//! at intervals, by topic.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use tracing::{debug, error, info, warn};

use crate::Telemetry;
use crate::event::transaction::{self, TearResult};
use redrive_core::record::class::Reason;
use redrive_core::record::position::{Offset, Origin, Partition, TopicName};
use redrive_core::time::Monotonic;
use redrive_core::worker::copier::{Plan, Trouble};

const TOPIC_INTERVAL: Duration = Duration::from_secs(300);
const FAILURE_INTERVAL: Duration = Duration::from_secs(30);
/// The losses of further topics are counted as `other`.
const MAX_LOSS_SERIES: usize = 100;

#[derive(Debug)]
pub struct CopierLog {
    telemetry: Arc<Telemetry>,
    /// When each kind of trouble of a topic was last logged.
    logged: BTreeMap<(TopicName, &'static str), Monotonic>,
    failure_logged: Option<Monotonic>,
    listed: BTreeSet<TopicName>,
    adopted: BTreeSet<TopicName>,
    with_loss_series: BTreeSet<TopicName>,
    is_running: bool,
}

impl CopierLog {
    pub fn new(telemetry: Arc<Telemetry>) -> Self {
        let log = Self {
            telemetry,
            logged: BTreeMap::new(),
            failure_logged: None,
            listed: BTreeSet::new(),
            adopted: BTreeSet::new(),
            with_loss_series: BTreeSet::new(),
            is_running: false,
        };
        log.count_copies(0);
        log.count_error("transaction", 0);
        log
    }

    pub fn started(&mut self) {
        if !std::mem::replace(&mut self.is_running, true) {
            info!(pipeline = self.telemetry.pipeline, "copier started");
        }
    }

    pub fn stopped(&mut self) {
        if std::mem::take(&mut self.is_running) {
            info!(pipeline = self.telemetry.pipeline, "copier stopped");
        }
    }

    /// All copying has stopped, and starts again from the committed offsets.
    pub fn failed(&mut self, detail: &str, now: Monotonic) {
        self.count_error("transaction", 1);
        if self
            .failure_logged
            .is_none_or(|at| now.since(at) >= FAILURE_INTERVAL)
        {
            self.failure_logged = Some(now);
            let pipeline = &self.telemetry.pipeline;
            error!(pipeline, detail, "no source topic is copied; trying again");
        }
    }

    /// A first failure, which new clients usually cure. An idle copier's transactional id expires, for example.
    pub fn retries(&self, detail: &str) {
        debug!(
            pipeline = self.telemetry.pipeline,
            detail, "replacing the copier's clients"
        );
    }

    pub fn torn(&self, result: TearResult, detail: &str) {
        transaction::torn(&self.telemetry, result, detail);
    }

    pub fn list_refused(&self, bytes: usize) {
        warn!(
            pipeline = self.telemetry.pipeline,
            bytes,
            "the list of sources exceeds the brokers' `offset.metadata.max.bytes`; storing a shorter \
             form, with which a topic that a changed list takes in may wait for its offsets"
        );
    }

    /// Takes the source topics that exist, and reports those that have disappeared.
    pub fn discovered(&mut self, listed: BTreeSet<TopicName>, now: Monotonic) {
        self.logged.retain(|_, at| now.since(*at) < TOPIC_INTERVAL);
        for topic in std::mem::take(&mut self.listed).difference(&listed) {
            self.adopted.remove(topic);
            self.trouble(topic, &Trouble::Missing, now);
        }
        self.listed = listed;
    }

    pub fn trouble(&mut self, topic: &TopicName, trouble: &Trouble, now: Monotonic) {
        if self.count_for(topic, trouble.kind(), now) {
            self.adopted.remove(topic);
            let pipeline = &self.telemetry.pipeline;
            let detail = trouble.to_string();
            error!(pipeline, %topic, detail, "a source topic is not copied; other topics continue");
        }
    }

    pub fn held(&mut self, topic: &TopicName, now: Monotonic) {
        if self.is_due(topic, "backlog", now) {
            let pipeline = &self.telemetry.pipeline;
            info!(pipeline, %topic, "a source topic has a backlog, which is copied as the tasks catch up");
        }
    }

    /// The offsets of this plan are committed.
    pub fn adopted(&mut self, plan: &Plan) {
        let pipeline = &self.telemetry.pipeline;
        let topic = &plan.topic;
        if self.adopted.insert(topic.clone()) {
            info!(pipeline, %topic, "copying a source topic");
        }
        for (partition, offset) in &plan.reset {
            error!(
                pipeline, %topic, %partition, %offset,
                hint = "the `redrive-origin-*` headers in the input topic show the last copies; then \
                        run `redrive lag ack`",
                "a tool has set the copier's offset, and may have moved it past records that are not copied"
            );
        }
        if let Some(growth) = plan.growth {
            let count = growth.to.get();
            info!(pipeline, %topic, count, "a source topic has more partitions");
        }
    }

    pub fn lost(&mut self, topic: &TopicName, ranges: &[(Partition, Range<Offset>)]) {
        let pipeline = &self.telemetry.pipeline;
        for (partition, offsets) in ranges {
            if self.with_loss_series.len() < MAX_LOSS_SERIES {
                self.with_loss_series.insert(topic.clone());
            }
            let lane = self
                .with_loss_series
                .get(topic)
                .map_or("other", TopicName::as_str);
            let from = offsets.start;
            let to = offsets.end;
            let lost = &self.telemetry.metrics.families().lost;
            lost.with_label_values(&[pipeline.as_str(), lane, "all"])
                .inc_by(to.since(from));
            error!(pipeline, %topic, %partition, %from, %to, "records were deleted before they were copied, and are lost");
        }
    }

    pub fn committed(&mut self, records: usize, not_copied: &[(Origin, Reason)], now: Monotonic) {
        if records > 0 {
            self.count_copies(u64::try_from(records).unwrap_or(u64::MAX));
            if self.failure_logged.take().is_some() {
                info!(pipeline = self.telemetry.pipeline, "copying continues");
            }
        }
        for (origin, reason) in not_copied {
            if self.count_for(&origin.topic, "record", now) {
                let pipeline = &self.telemetry.pipeline;
                warn!(pipeline, %origin, %reason, "a record cannot be copied, and becomes a dead letter with a reference");
            }
        }
    }

    /// Returns whether to log it too.
    fn count_for(&mut self, topic: &TopicName, kind: &'static str, now: Monotonic) -> bool {
        self.count_error(kind, 1);
        self.is_due(topic, kind, now)
    }

    /// Whether this has not been logged recently.
    fn is_due(&mut self, topic: &TopicName, kind: &'static str, now: Monotonic) -> bool {
        let key = (topic.clone(), kind);
        !self.logged.contains_key(&key) && self.logged.insert(key, now).is_none()
    }

    fn count_copies(&self, count: u64) {
        let family = &self.telemetry.metrics.families().copied;
        family
            .with_label_values(&[self.telemetry.pipeline.as_str()])
            .inc_by(count);
    }

    fn count_error(&self, kind: &str, count: u64) {
        let family = &self.telemetry.metrics.families().copier_errors;
        family
            .with_label_values(&[self.telemetry.pipeline.as_str(), kind])
            .inc_by(count);
    }
}
