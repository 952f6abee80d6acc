//! `redrive status`: the problems and each pipeline's state, and on request its lag, tasks and workers.

use std::io::Write;
use std::process::ExitCode;

use anyhow::Result;

use crate::cli::context::time;
use crate::cli::file_flag::FileFlag;
use crate::cli::lag::report;
use crate::cli::lag::report::{ReportArgs, labelled};
use crate::cli::lag::table::{self, Rows};
use crate::cli::output::prefixed;
use crate::cli::tenants;
use redrive_core::config::limits::Share;
use redrive_core::worker::gauge;
use redrive_ops::lag::estimate;
use redrive_ops::lag::report::{Calls, PipelineLag, StaleDrops};
use redrive_ops::lag::state::span;
use redrive_ops::lag::task_list::named;
use redrive_topology::model::Topology;

mod summary;

#[derive(Debug, clap::Args)]
pub(crate) struct StatusArgs {
    #[command(flatten)]
    report: ReportArgs,
    /// Also show the topics, tenants, pauses and workers of each pipeline
    #[arg(long)]
    verbose: bool,
}

/// The exit code is 1 if there is a critical problem.
pub(crate) fn run(
    args: &StatusArgs,
    topology: &Topology,
    file: FileFlag<'_>,
    out: &mut dyn Write,
) -> Result<ExitCode> {
    report::show(&args.report, topology, file, out, |lag, next| {
        if args.verbose {
            report::in_full(lag, |pipeline| lines(pipeline, file), next)
        } else {
            summary::pipelines(&lag.pipelines, file)
        }
    })
}

fn lines(lag: &PipelineLag, file: FileFlag<'_>) -> Vec<String> {
    let mut lines = table::lines(lag, Rows::Lanes, file);
    let mut line = |label: &str, text: String| lines.push(labelled(label, &text));
    if let Some(stale) = &lag.stale {
        if let Some(drops) = stale.source {
            line("stale", dropped(drops, "source record", "source records"));
        }
        if let Some(hint) = &stale.hint {
            line("hint", hint.clone());
        }
        if let Some(drops) = stale.retries {
            line("stale", dropped(drops, "retry", "retries"));
        }
    }
    for pause in &lag.paused {
        let tasks = named(&pause.tasks);
        let by = prefixed(" by ", pause.by.as_ref());
        let ticket = prefixed(", ticket ", pause.ticket.as_ref());
        line("paused", format!("{tasks}{by}{}{ticket}", since(pause.at)));
    }
    for tenant in lag.tenants.iter().flat_map(|tenants| &tenants.all) {
        line("tenant", tenants::summary(tenant));
    }
    for blocked in &lag.blocked {
        line(
            "blocked",
            format!("{}: {}", named(&blocked.tasks), blocked.why),
        );
    }
    for (label, text) in task_phases(lag) {
        line(label, text);
    }
    for worker in &lag.workers {
        let open = if worker.open { "open: " } else { "" };
        let breaker = if worker.breaker_off {
            "off".to_owned()
        } else {
            format!("{open}{}{}", worker.breaker, since(worker.since))
        };
        let mut text = format!(
            "{}  {}  breaker {breaker}",
            worker.name,
            named(&worker.tasks)
        );
        for (gauge, field) in gauge::reported() {
            let value = (gauge.value)(&worker.gauges);
            text.extend(value.map(|value| format!("  {} {value}", field.label)));
        }
        line("worker", text);
        if let Some(bound) = &worker.concurrency_bound {
            line("", estimate::explain(bound).to_owned());
        }
        line("", used(&worker.calls));
        if let Some(hung) = worker.hung {
            let age = span(hung.oldest_seconds);
            let text = match hung.calls {
                1 => format!("1 hung call, for {age}"),
                calls => format!("{calls} hung calls, the oldest for {age}"),
            };
            line("", text);
        }
    }
    if let Some(calls) = &lag.together
        && lag.workers.len() > 1
    {
        line("total", used(calls));
    }
    lines
}

/// A label and a text for each phase that some tasks are passing through.
fn task_phases(lag: &PipelineLag) -> impl Iterator<Item = (&'static str, String)> {
    let uncounted = "held records and stopped keys are not counted yet";
    let moving = "keys still have to move to their new tasks, so stopped keys may be missing here";
    let trial = "one record at a time, to find a poison pill that crashes the process";
    [
        ("restoring", &lag.restoring, uncounted),
        ("growing", &lag.growing, moving),
        ("isolating", &lag.on_trial, trial),
    ]
    .into_iter()
    .filter(|(_, tasks, _)| !tasks.is_empty())
    .map(|(label, tasks, note)| (label, format!("{}: {note}", named(tasks))))
}

fn dropped(StaleDrops { count, age_seconds }: StaleDrops, one: &str, many: &str) -> String {
    let age = span(age_seconds.ceil().max(1.0));
    match count {
        1 => format!("1 {one} dropped, {age} ago"),
        _ => format!("{count} {many} dropped, last {age} ago"),
    }
}

fn used(calls: &Calls) -> String {
    let rate = match calls.rate.zip(calls.tokens) {
        Some((rate, tokens)) => format!("rate {rate:.2}/s, {tokens:.1} tokens"),
        None => "no rate limit".to_owned(),
    };
    let of = |share: Share| {
        let used = calls
            .shares
            .get(share.as_str())
            .map_or(0.0, |used| used.per_second);
        format!("{} {used:.1}/s", share.as_str())
    };
    format!("{rate}; used: {}", Share::ALL.map(of).join(", "))
}

fn since(millis: Option<i64>) -> String {
    prefixed(" since ", millis.map(time))
}
