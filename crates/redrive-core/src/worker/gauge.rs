//! The plain gauges of a worker: one whole number each, labelled by pipeline and worker.
//!
//! To add one, add a field and a row of [`GAUGES`], and set the field in the engine's `stats`. The
//! metrics, the heartbeat, the lag report and `redrive status` all follow the table.

use serde::{Deserialize, Serialize};

/// The values of a worker's gauges. `None` means not applicable, or not reported by an older worker.
///
/// The fields that have a [`StatusField`] are serialised as fields of the heartbeat.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Gauges {
    /// The most calls that may be in flight now.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub concurrency_limit: Option<usize>,
    /// 1 if the worker has a circuit breaker. Heartbeats store it as the boolean `has_breaker`.
    #[serde(skip)]
    pub breaker_configured: Option<usize>,
}

/// Every gauge, in the order in which `redrive status` prints them.
pub const GAUGES: &[Gauge] = &[
    Gauge {
        name: "concurrency_limit",
        help: "Current limit on a worker's concurrent handler calls; absent if the handler has none.",
        status: Some(StatusField {
            label: "concurrency limit",
            description: "The current limit on concurrent calls; `None` if the handler has none.",
        }),
        value: |gauges| gauges.concurrency_limit,
    },
    Gauge {
        name: "breaker_configured",
        help: "1 if a worker has a circuit breaker, 0 if it is off.",
        status: None,
        value: |gauges| gauges.breaker_configured,
    },
];

/// The definition of a gauge.
#[derive(Clone, Copy, Debug)]
pub struct Gauge {
    /// The name of the metric without `redrive_`, and of the field in the lag report.
    pub name: &'static str,
    /// The help text of the metric.
    pub help: &'static str,
    /// `None` if the gauge is only a metric.
    pub status: Option<StatusField>,
    /// Selects the gauge's field.
    pub value: fn(&Gauges) -> Option<usize>,
}

/// How the report of a worker shows a gauge.
#[derive(Clone, Copy, Debug)]
pub struct StatusField {
    /// The words before the value in `redrive status`.
    pub label: &'static str,
    /// The description in the OpenAPI document.
    pub description: &'static str,
}

/// Returns the gauges that the report of a worker shows.
pub fn reported() -> impl Iterator<Item = (&'static Gauge, StatusField)> {
    GAUGES
        .iter()
        .filter_map(|gauge| Some((gauge, gauge.status?)))
}
