//! The short form of `redrive status`: each pipeline's state, waiting records and concurrency limit.

use super::{labelled, task_phases};
use crate::cli::file_flag::FileFlag;
use crate::cli::lag::{report, stops, table};
use crate::cli::tenants;
use redrive_ops::lag::estimate;
use redrive_ops::lag::report::PipelineLag;

pub(super) fn pipelines(all: &[PipelineLag], file: FileFlag<'_>) -> Vec<String> {
    let width = all
        .iter()
        .map(|pipeline| pipeline.pipeline.len())
        .max()
        .unwrap_or(0);
    let line = |pipeline: &PipelineLag| {
        let rate = pipeline.rate_per_second.filter(|rate| *rate > 0.0);
        let errors = pipeline.error_share.filter(|share| *share > 0.0);
        let mut line = report::state_line(pipeline, width);
        line.extend(rate.map(|rate| format!("; {rate:.1} calls/s")));
        line.extend(errors.map(|share| format!("; {:.1}% fail", share * 100.0)));
        line
    };
    let mut lines = Vec::new();
    for lag in all {
        lines.push(line(lag));
        let limits = estimate::limits(lag);
        let below = stops::lines(lag, file)
            .into_iter()
            .chain(tenants::totals(lag))
            .chain(table::waits(lag))
            .chain(limits.iter().map(|limit| labelled("limit", limit)))
            .chain(task_phases(lag).map(|(label, text)| labelled(label, &text)));
        lines.extend(below.map(|line| format!("  {line}")));
    }
    lines
}

#[cfg(test)]
mod tests {
    use super::*;
    use redrive_ops::lag::report::WorkerReport;

    #[test]
    fn each_pipeline_has_one_line_with_its_rate_and_errors() {
        let lag = PipelineLag {
            pipeline: "orders".to_owned(),
            rate_per_second: Some(10.0),
            error_share: Some(0.02),
            ..PipelineLag::default()
        };
        let [line] = &pipelines(&[lag], FileFlag::default())[..] else {
            panic!()
        };
        assert!(line.starts_with("orders  ") && line.ends_with("; 10.0 calls/s; 2.0% fail"));
    }

    #[test]
    fn a_growth_has_a_line_whatever_the_state() {
        let lag = PipelineLag {
            growing: vec![0, 1, 2],
            ..PipelineLag::default()
        };
        let lines = pipelines(&[lag], FileFlag::default());
        assert!(lines[1].starts_with("  growing    tasks 0-2: keys still have to move"));
    }

    #[test]
    fn a_line_has_the_concurrency_limit_and_its_cause() {
        let stored = r#"{"concurrency_limit":12,"concurrency_bound":"capacity"}"#;
        let heartbeat = serde_json::from_str(stored).unwrap();
        let lag = PipelineLag {
            workers: vec![WorkerReport::new("0/0", vec![0], &heartbeat)],
            ..PipelineLag::default()
        };
        let lines = pipelines(&[lag], FileFlag::default());
        assert!(
            lines[1].starts_with("  limit      12 calls at a time: more calls would only queue")
        );
    }

    #[test]
    fn a_second_line_says_why_records_wait() {
        let lag = PipelineLag {
            wait_reasons: serde_json::from_str(r#"{"deferred":{"schema":2}}"#).unwrap(),
            ..PipelineLag::default()
        };
        assert_eq!(
            pipelines(&[lag], FileFlag::default())[1..],
            ["  waits      2 deferred, until the registry returns a schema"]
        );
    }
}
