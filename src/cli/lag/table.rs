//! Formats a pipeline's lanes as a text table.

use crate::cli::context::counts;
use crate::cli::file_flag::FileFlag;
use crate::cli::lag::report::{details, labelled};
use crate::cli::lag::stops;
use crate::cli::output::{enclosed, prefixed};
use redrive_core::text::count::counted;
use redrive_core::worker::forecast::approximate;
use redrive_ops::lag::report::{Accuracy, Forecast, LagNumbers, PipelineLag};
use redrive_ops::lag::sources::{SourceTrouble, SourcesLag};
use redrive_ops::lag::state::span;
use redrive_ops::lag::task_list::named;

const HEAD: [&str; 9] = [
    "topic",
    "due",
    "due lag",
    "waiting",
    "next due",
    "uncommitted",
    "lost",
    "expires in",
    "",
];

/// Further source topics get a row only with [`Rows::Partitions`].
const MAX_TOPICS: usize = 10;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::cli) enum Rows {
    Lanes,
    /// Lanes, and each partition that has lag.
    Partitions,
}

/// Formats the table, held records, unresolved cases and the forecast. Empty if the brokers were
/// unreachable.
pub(in crate::cli) fn lines(lag: &PipelineLag, shown: Rows, file: FileFlag<'_>) -> Vec<String> {
    let mut rows = Vec::from_iter(lag.total.map(|_| HEAD.map(str::to_owned)));
    if let Some(sources) = &lag.sources {
        rows.extend(source_rows(sources, shown));
    }
    for lane in &lag.lanes {
        let is_new = lane.partitions.iter().all(|one| one.committed.is_none());
        let note = is_new.then(|| "no offset committed".to_owned());
        rows.push(row(lane.lane.clone(), &lane.numbers, note));
        for one in &lane.partitions {
            if shown == Rows::Partitions && one.numbers.classic > 0 {
                let place = one.committed.map(|offset| format!("at offset {offset}"));
                rows.push(row(format!("  {}", one.partition), &one.numbers, place));
            }
        }
    }
    let mut widths = HEAD.map(|_| 0);
    for row in &rows {
        widths
            .iter_mut()
            .zip(row)
            .for_each(|(width, cell)| *width = cell.chars().count().max(*width));
    }
    let [first, widths @ .., _] = widths;
    let aligned = |[name, cells @ .., note]: [String; HEAD.len()]| {
        let cells: Vec<_> = cells
            .iter()
            .zip(widths)
            .map(|(cell, width)| format!("{cell:>width$}"))
            .collect();
        format!("{name:<first$}  {}  {note}", cells.join("  "))
            .trim_end()
            .to_owned()
    };
    let mut lines: Vec<String> = rows.into_iter().map(aligned).collect();
    lines.extend(details([("jobs", jobs(lag)), ("held", held(lag))]));
    lines.extend(stops::lines(lag, file));
    lines.extend(waits(lag));
    let forecast = lag.forecast.map(|forecast| format_forecast(forecast, lag));
    lines.extend(details([
        ("cases", cases(lag, file)),
        ("forecast", forecast),
    ]));
    lines
}

fn jobs(lag: &PipelineLag) -> Option<String> {
    let jobs = lag.jobs.as_ref()?;
    let full = jobs.is_full().then(|| named(&jobs.full_tasks));
    let full = prefixed("; `max-open` is reached in ", full);
    Some(format!("{} in progress{full}", jobs.in_progress))
}

fn held(lag: &PipelineLag) -> Option<String> {
    let records = lag.held_records();
    let ages = lag.held.iter().filter_map(|held| held.oldest_seconds);
    let oldest = enclosed(", the oldest is ", ages.reduce(f64::max).map(span), " old");
    (records > 0).then(|| format!("{records} behind their keys{oldest}"))
}

fn cases(lag: &PipelineLag, file: FileFlag<'_>) -> Option<String> {
    let Some(cases) = &lag.cases else {
        let command = format!("redrive dlq groups --pipeline {}{file}", lag.pipeline);
        let text = format!("not known until every task has a worker; `{command}` counts them");
        return lag.total.is_some().then_some(text);
    };
    let oldest = span(cases.oldest()?);
    let states = cases.oldest_seconds.keys();
    let awaiting = states.filter_map(|state| Some((state, cases.states.get(state)?)));
    Some(format!("{}; the oldest is {oldest} old", counts(awaiting)))
}

/// The records that wait for a call, by place and reason. `None` if the workers report none.
pub(in crate::cli) fn waits(lag: &PipelineLag) -> Option<String> {
    let groups = Vec::from_iter(lag.wait_reasons.iter().flat_map(|(place, reasons)| {
        let place = if place == "memory" {
            "fetched"
        } else {
            place.as_str()
        };
        reasons
            .iter()
            .map(move |(reason, records)| format!("{records} {place}, {}", wait_reason(reason)))
    }));
    (!groups.is_empty()).then(|| labelled("waits", &groups.join("; ")))
}

/// A worker of a later release can report a reason that is not known here.
fn wait_reason(name: &str) -> &str {
    match name {
        "predecessor" => "behind a failed or missing record",
        "key" => "behind an earlier record of the same key",
        "capacity" => "at a rate or concurrency limit",
        "outage" => "until an outage ends",
        "job-slot" => "until fewer than `max-open` jobs are open",
        "schema" => "until the registry returns a schema",
        "pause" => "until a pause ends",
        "unread-or-in-call" => "not read yet or in a call",
        other => other,
    }
}

/// The sum of the source topics, and the worst of them.
fn source_rows(sources: &SourcesLag, shown: Rows) -> Vec<[String; HEAD.len()]> {
    let limit = match shown {
        Rows::Lanes => MAX_TOPICS,
        Rows::Partitions => usize::MAX,
    };
    let folded = if sources.topics.len() > limit {
        format!(", the worst {limit} below; the flag --partitions of `lag` shows all")
    } else {
        String::new()
    };
    let note = counted(sources.matched, "source topic") + &folded;
    let mut rows = vec![row("uncopied".to_owned(), &sources.uncopied, Some(note))];
    rows.extend(sources.topics.iter().take(limit).map(|topic| {
        let trouble = topic.trouble.map(SourceTrouble::text);
        let notes = [trouble, topic.retention_risk.then_some("retention risk")];
        let notes = notes.into_iter().flatten().map(str::to_owned);
        row(format!("  {}", topic.topic), &topic.uncopied, notes)
    }));
    rows
}

fn row(
    name: String,
    numbers: &LagNumbers,
    first_notes: impl IntoIterator<Item = String>,
) -> [String; HEAD.len()] {
    // Shorter stalls are normal.
    let lasts = |what: &str, seconds: f64| {
        (seconds >= 10.0).then(|| format!("{what} for {}", span(seconds)))
    };
    let notes = [
        (numbers.finished > 0).then(|| format!("{} finished out of order", numbers.finished)),
        (numbers.deferred > 0).then(|| format!("{} deferred", numbers.deferred)),
        (numbers.withdrawn > 0).then(|| format!("{} expedited or cancelled", numbers.withdrawn)),
        lasts("no commit", numbers.stalled_seconds),
        lasts("a transaction open", numbers.pinned_seconds),
    ];
    let notes = first_notes.into_iter().chain(notes.into_iter().flatten());
    let time_or = |unknown: &str, seconds: Option<f64>| seconds.map_or(unknown.to_owned(), time);
    [
        name,
        match numbers.due_accuracy {
            Accuracy::Estimate => marked(numbers.due, Accuracy::Estimate),
            // Like Kafka's own lag.
            Accuracy::Exact | Accuracy::AtMost => numbers.due.to_string(),
        },
        time_or("?", numbers.due_lag_seconds),
        marked(numbers.waiting, numbers.waiting_accuracy),
        time_or("-", numbers.next_due_seconds),
        numbers.uncommitted.to_string(),
        numbers.lost.to_string(),
        time_or("-", numbers.expires_in_seconds),
        Vec::from_iter(notes).join(", "),
    ]
}

fn marked(count: u64, accuracy: Accuracy) -> String {
    match accuracy {
        Accuracy::AtMost if count > 0 => format!("≤ {count}"),
        Accuracy::Estimate if count > 0 => format!("≈ {count}"),
        Accuracy::Exact | Accuracy::AtMost | Accuracy::Estimate => count.to_string(),
    }
}

fn time(seconds: f64) -> String {
    if seconds > 0.0 && seconds < 10.0 {
        format!("{seconds:.1}s")
    } else {
        span(seconds)
    }
}

fn format_forecast(forecast: Forecast, lag: &PipelineLag) -> String {
    let done = lag.return_to.as_ref().map_or("completed", |_| "returned");
    let outlook = match forecast.drain_seconds {
        _ if lag.nothing_succeeds => "nothing succeeds".to_owned(),
        _ if forecast.keeps_up => "it keeps up".to_owned(),
        _ if lag.waits_for_max_open() => "it waits for `max-open`".to_owned(),
        Some(seconds) => format!("drained in about {}", span(approximate(seconds))),
        None => "the slowest partition does not drain at this pace".to_owned(),
    };
    let dead = Some(forecast.dead_letters_per_second)
        .filter(|rate| *rate > 0.0)
        .map(|rate| format!(", {rate:.1}/s are dead letters"))
        .unwrap_or_default();
    format!(
        "{:.1}/s arrive, {:.1}/s are {done}{dead}: {outlook}",
        forecast.arrivals_per_second, forecast.completions_per_second
    )
}

#[cfg(test)]
mod tests {
    use super::*;
    use redrive_ops::lag::report::{LaneLag, PartitionLag};

    #[test]
    fn waiting_records_are_exact_or_marked() {
        let cell = |waiting_accuracy| {
            let numbers = LagNumbers {
                waiting: 72,
                waiting_accuracy,
                ..LagNumbers::default()
            };
            row(String::new(), &numbers, None)[3].clone()
        };
        let cells = [Accuracy::Exact, Accuracy::AtMost, Accuracy::Estimate].map(cell);
        assert_eq!(cells, ["72", "≤ 72", "≈ 72"]);
    }

    #[test]
    fn one_line_has_the_waiting_records_by_place_and_reason() {
        let counts = r#"{"deferred":{"predecessor":900},"memory":{"capacity":4,"key":12}}"#;
        let lag = PipelineLag {
            wait_reasons: serde_json::from_str(counts).unwrap(),
            ..PipelineLag::default()
        };
        assert_eq!(
            lines(&lag, Rows::Lanes, FileFlag::default()),
            [
                "waits      900 deferred, behind a failed or missing record; 4 fetched, at a rate or concurrency limit; 12 fetched, behind an earlier record of the same key"
            ]
        );
    }

    #[test]
    fn finished_records_are_shown() {
        let lane = LaneLag {
            numbers: LagNumbers {
                finished: 40,
                ..LagNumbers::default()
            },
            ..LaneLag::default()
        };
        let lag = PipelineLag {
            lanes: vec![lane],
            ..PipelineLag::default()
        };
        let text = lines(&lag, Rows::Lanes, FileFlag::default()).join("\n");
        assert!(text.contains("40 finished out of order"), "{text}");
    }

    #[test]
    fn only_lagging_partitions_get_a_row_and_unknown_values_are_not_zero() {
        let numbers = LagNumbers {
            due: 1200,
            classic: 1200,
            stalled_seconds: 70.0,
            ..LagNumbers::default()
        };
        let behind = PartitionLag {
            partition: 1,
            committed: Some(5),
            numbers,
            ..PartitionLag::default()
        };
        let lane = LaneLag {
            lane: "source".to_owned(),
            numbers,
            partitions: vec![PartitionLag::default(), behind],
            ..LaneLag::default()
        };
        let forecast = Some(Forecast {
            arrivals_per_second: 3.0,
            dead_letters_per_second: 3.0,
            keeps_up: true,
            ..Forecast::default()
        });
        let lag = PipelineLag {
            pipeline: "pay".to_owned(),
            total: Some(numbers),
            lanes: vec![lane],
            forecast,
            nothing_succeeds: true,
            ..PipelineLag::default()
        };
        let expected = [
            "topic    due  due lag  waiting  next due  uncommitted  lost  expires in",
            "source  1200        ?        0         -            0     0           -  no commit for 1m 10s",
            "  1     1200        ?        0         -            0     0           -  at offset 5, no commit for 1m 10s",
            "cases      not known until every task has a worker; `redrive dlq groups --pipeline pay` counts them",
            "forecast   3.0/s arrive, 0.0/s are completed, 3.0/s are dead letters: nothing succeeds",
        ];
        assert_eq!(lines(&lag, Rows::Partitions, FileFlag::default()), expected);
    }
}
