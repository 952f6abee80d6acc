//! The gauges of the lag report, and their encoding.

use std::collections::BTreeMap;
use std::fmt;
use std::rc::Rc;

use prometheus::TextEncoder;
use prometheus::proto::{self, LabelPair, Metric, MetricFamily, MetricType};
use strum::{EnumMessage, IntoStaticStr};

/// The name is in snake case, after `redrive_` unless it starts with `kafka_`. The comment is the help text.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, EnumMessage, IntoStaticStr)]
#[strum(serialize_all = "snake_case")]
pub(super) enum Gauge {
    /// Records of a tier, or offsets of another topic, that are due and have no outcome.
    DueRecords,
    /// Due records that are deferred; absent if there are none.
    DeferredRecords,
    /// Records that are not due yet.
    WaitingRecords,
    /// Offsets behind the first record of an open transaction.
    UncommittedRecords,
    /// Offsets above the committed offset whose records are committed too.
    FinishedRecords,
    /// High watermark minus committed offset.
    ClassicLagRecords,
    /// For how long the first record without an outcome has been due.
    DueLagSeconds,
    /// Seconds until the first waiting record is due.
    NextDueSeconds,
    /// Committed offset minus log start.
    RetentionMarginOffsets,
    /// Until retention may delete the first record without an outcome.
    ExpiresInSeconds,
    /// As redrive_due_records, under the name that kafka-lag-exporter uses.
    KafkaConsumergroupGroupLag,
    /// As redrive_due_lag_seconds.
    KafkaConsumergroupGroupLagSeconds,
    /// Due records by place and reason. They add up to redrive_due_records.
    DueByReasonRecords,
    /// Records that are held behind their keys.
    HeldRecords,
    /// Age of the oldest held record, by its timestamp in the source.
    HeldOldestSeconds,
    /// Keys of which the guard has a version.
    VersionKeys,
    /// Jobs that the handler has accepted and not finished.
    JobsInProgress,
    /// Working tasks that have used their share of max-open.
    JobsFullTasks,
    /// Failed calls since the last success while a pipeline is FAILING, else 0.
    ConsecutiveFailures,
    /// Seconds until retention may delete the first unresolved dead letter, or a source record that one refers to.
    CaseEvidenceExpiresSeconds,
    /// Offsets that were deleted unread or skipped by an offset reset, until `redrive lag ack`.
    UnacknowledgedLostRecords,
    /// Workers of all processes with a recent heartbeat.
    LiveWorkers,
    /// Partitions of the source; absent if the brokers did not report them.
    Partitions,
    /// 1 if no backlog remains from the previous refresh, else 0; absent without a forecast.
    KeepingUp,
    /// Records per second written to the source.
    ArrivalsPerSecond,
    /// Records per second handled successfully.
    CompletionsPerSecond,
    /// Seconds until the backlog is drained; absent if there is none or it does not shrink.
    DrainSeconds,
    /// Duration of the last lag refresh.
    LagRefreshSeconds,
    /// Unix time of the last lag refresh.
    LagRefreshedTimestampSeconds,
    /// 1 for the state of the worst problem, else 0.
    PipelineState,
    /// 1 for the state of every problem, else 0.
    PipelineCondition,
    /// 1 for FAILING in an outage, or else for DEAD_LETTERS if cases are open.
    PipelineIncident,
    /// Problems that are not the effect of another one; absent if there are none.
    Problems,
    /// For the most urgent problems of a pipeline: 1, or 0 if it needs no action.
    Problem,
    /// Cases of dead letters by state.
    Cases,
    /// Age of the oldest case of an unfinished state.
    CaseOldestSeconds,
    /// Keys that dead letters have stopped.
    StoppedKeys,
    /// Records that wait behind stopped keys.
    StoppedKeyRecords,
    /// For how long the first of those keys has been stopped.
    StoppedKeyOldestSeconds,
    /// Deferred records of the tenants with the most backlog and failures.
    TenantDeferredRecords,
    /// Failed calls of those tenants since each last had a minute without any.
    TenantRecentFailures,
    /// Topics that match `sources`.
    SourceTopics,
    /// Source topics that cannot be copied or have lost records.
    SourceTopicsInTrouble,
    /// Offsets of the worst source topics that are not copied to the input topic yet.
    SourceUncopiedRecords,
    /// Age of the oldest uncopied record of those topics.
    SourceLagSeconds,
    /// Until retention may delete an uncopied record of those topics.
    SourceExpiresInSeconds,
    /// 1 for the trouble of each of the worst source topics.
    SourceTrouble,
}

/// The series of one partition share their labels.
type Labels = Rc<[LabelPair]>;

/// Displays in the Prometheus text format.
#[derive(Default)]
pub(super) struct Series(BTreeMap<Gauge, Vec<(Labels, f64)>>);

impl Series {
    /// The function that adds a series with these labels, unless its value is unknown.
    pub(super) fn with<'a>(
        &'a mut self,
        labels: &[(&str, &str)],
    ) -> impl FnMut(Gauge, Option<f64>) + use<'a> {
        let labels: Labels = labels.iter().map(label).collect();
        move |gauge, value| {
            if let Some(value) = value {
                let series = self.0.entry(gauge).or_default();
                series.push((Rc::clone(&labels), value));
            }
        }
    }
}

impl fmt::Display for Series {
    /// Encodes one family at a time, which bounds the memory.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (gauge, series) in &self.0 {
            let name: &str = gauge.into();
            let prefix = if name.starts_with("kafka_") {
                ""
            } else {
                "redrive_"
            };
            let mut family = MetricFamily::default();
            family.set_name(format!("{prefix}{name}"));
            family.set_help(gauge.get_documentation().unwrap_or_default().to_owned());
            family.set_field_type(MetricType::GAUGE);
            family.set_metric(series.iter().map(metric).collect());
            let text = TextEncoder::new().encode_to_string(&[family]);
            f.write_str(&text.or(Err(fmt::Error))?)?;
        }
        Ok(())
    }
}

fn label((name, value): &(&str, &str)) -> LabelPair {
    let mut pair = LabelPair::default();
    pair.set_name((*name).to_owned());
    pair.set_value((*value).to_owned());
    pair
}

fn metric((labels, value): &(Labels, f64)) -> Metric {
    let mut gauge = proto::Gauge::default();
    gauge.set_value(*value);
    let mut metric = Metric::default();
    metric.set_label(labels.to_vec());
    metric.set_gauge(gauge);
    metric
}
