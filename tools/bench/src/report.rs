//! Collects the figures of runs, computes medians and ratios, and compares them with goals.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use serde::Serialize;
use serde_json::{Value, json};

use crate::stage::Build;

/// A measured quantity. Its JSON name includes the unit.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Figure {
    Seconds,
    Concurrency,
    RecordsPerSecond,
    CpuSecondsPerMillion,
    BrokerCpuSecondsPerMillion,
    NginxCpuSecondsPerMillion,
    InstructionsPerRecord,
    AllocationsPerRecord,
    BytesPerRecord,
    KeyStateRecords,
    PeakRssMb,
    TenfoldSeconds,
    TenfoldRssMb,
    TimeGrowth,
    RssGrowth,
    TransactionsPerSecond,
    RecordsPerTransaction,
    P50Micros,
    P99Micros,
    P50Ms,
    P99Ms,
    MaxMs,
    P50RoundTrips,
    MeanCallMs,
    IdleRssMb,
    IdleCpuPercent,
    CpuPercent,
    Threads,
    Sockets,
    RequestsPerSecond,
    KilobytesPerSecond,
    Topics,
    LateTimeouts,
    RepeatedCalls,
    RepeatedOutputs,
    OutputsOutOfOrder,
}

impl Figure {
    /// The column heading and the number of decimals.
    const fn heading(self) -> (&'static str, usize) {
        match self {
            Self::Seconds => ("seconds", 2),
            Self::Concurrency => ("concurrency", 0),
            Self::RecordsPerSecond => ("records/s", 0),
            Self::CpuSecondsPerMillion => ("CPU s/million", 2),
            Self::BrokerCpuSecondsPerMillion => ("broker CPU s/million", 2),
            Self::NginxCpuSecondsPerMillion => ("nginx CPU s/million", 2),
            Self::InstructionsPerRecord => ("instructions/record", 0),
            Self::AllocationsPerRecord => ("allocations/record", 2),
            Self::BytesPerRecord => ("bytes written/record", 0),
            Self::KeyStateRecords => ("state records of keys", 0),
            Self::PeakRssMb => ("peak RSS MB", 0),
            Self::TenfoldSeconds => ("seconds at 10×", 2),
            Self::TenfoldRssMb => ("peak RSS MB at 10×", 0),
            Self::TimeGrowth => ("time ratio", 1),
            Self::RssGrowth => ("RSS ratio", 1),
            Self::TransactionsPerSecond => ("transactions/s", 1),
            Self::RecordsPerTransaction => ("records each", 0),
            Self::P50Micros => ("p50 µs", 0),
            Self::P99Micros => ("p99 µs", 0),
            Self::P50Ms => ("p50 ms", 1),
            Self::P99Ms => ("p99 ms", 1),
            Self::MaxMs => ("max ms", 1),
            Self::P50RoundTrips => ("p50 round trips", 2),
            Self::MeanCallMs => ("mean call ms", 1),
            Self::IdleRssMb => ("idle RSS MB", 1),
            Self::IdleCpuPercent => ("idle CPU %", 1),
            Self::CpuPercent => ("CPU %", 1),
            Self::Threads => ("threads", 0),
            Self::Sockets => ("sockets", 0),
            Self::RequestsPerSecond => ("Kafka requests/s", 1),
            Self::KilobytesPerSecond => ("Kafka kB/s", 1),
            Self::Topics => ("own topics", 0),
            Self::LateTimeouts => ("timeouts after 10 s", 0),
            Self::RepeatedCalls => ("repeated calls", 0),
            Self::RepeatedOutputs => ("repeated outputs", 0),
            Self::OutputsOutOfOrder => ("out of order", 0),
        }
    }
}

/// The figures of one run.
pub(crate) type Run = BTreeMap<Figure, f64>;

/// The median, 99th percentile and maximum of times in milliseconds.
pub(crate) fn percentiles(times: Vec<f64>) -> Run {
    let figures = [
        (Figure::P50Ms, 50),
        (Figure::P99Ms, 99),
        (Figure::MaxMs, 100),
    ];
    percentiles_as(times, &figures)
}

/// Gives each figure its percentile of the times.
pub(crate) fn percentiles_as(mut times: Vec<f64>, figures: &[(Figure, usize)]) -> Run {
    times.sort_unstable_by(f64::total_cmp);
    let at = |(figure, percent): (Figure, usize)| {
        Some((
            figure,
            *times.get((times.len() * percent).div_ceil(100).checked_sub(1)?)?,
        ))
    };
    figures.iter().copied().filter_map(at).collect()
}

/// The goal for a figure.
#[derive(Clone, Copy, Debug, Serialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Wanted {
    AtLeast(f64),
    AtMost(f64),
}

/// Related runs, by row and round.
pub(crate) struct Table {
    title: String,
    rows: Vec<Row>,
    goals: Vec<Goal>,
}

struct Row {
    name: String,
    runs: Vec<Run>,
    /// Set for a row that is derived from two others.
    decimals: Option<usize>,
}

#[derive(Serialize)]
struct Goal {
    row: String,
    figure: Figure,
    wanted: Wanted,
    found: f64,
    met: bool,
}

impl Table {
    pub(crate) fn new(title: impl Into<String>) -> Self {
        let title = title.into();
        eprintln!("bench: {title}");
        Self {
            title,
            rows: Vec::new(),
            goals: Vec::new(),
        }
    }

    /// Adds a round to a row.
    pub(crate) fn add(&mut self, name: &str, run: Run) {
        let told = run.iter().map(|(figure, value)| {
            let (heading, decimals) = figure.heading();
            format!("{value:.decimals$} {heading}")
        });
        eprintln!("bench:   {name}: {}", told.collect::<Vec<_>>().join(", "));
        match self.rows.iter_mut().find(|row| row.name == name) {
            Some(row) => row.runs.push(run),
            None => self.rows.push(Row {
                name: name.to_owned(),
                runs: vec![run],
                decimals: None,
            }),
        }
    }

    /// Adds a row with the per-round ratio of two rows, and its goals.
    pub(crate) fn ratio(&mut self, one: &str, other: &str, goals: &[(Figure, Wanted)]) {
        self.derive([one, "/", other], |one, other| one / other, goals);
    }

    /// Adds a row with the difference of two rows.
    pub(crate) fn difference(&mut self, one: &str, other: &str, goals: &[(Figure, Wanted)]) {
        self.derive([one, "−", other], |one, other| one - other, goals);
    }

    /// Compares a row's medians with goals. A missing figure misses its goal.
    pub(crate) fn want(&mut self, row: &str, goals: &[(Figure, Wanted)]) {
        for (figure, wanted) in goals.iter().copied() {
            let found = medians(self.runs(row))
                .get(&figure)
                .copied()
                .unwrap_or(f64::NAN);
            let met = match wanted {
                Wanted::AtLeast(least) => found >= least,
                Wanted::AtMost(most) => found <= most,
            };
            self.goals.push(Goal {
                row: row.to_owned(),
                figure,
                wanted,
                found,
                met,
            });
        }
    }

    /// Moves the baseline's rounds into rows of their own, and compares the measured rows with them.
    pub(crate) fn separate_baseline(&mut self, builds: &[Build]) {
        if !builds.contains(&Build::Baseline) {
            return;
        }
        let mut added = Vec::new();
        let alternating = |row: &&mut Row| row.runs.len() == builds.len();
        for row in self.rows.iter_mut().filter(alternating) {
            let of = |build| {
                let rounds = row
                    .runs
                    .iter()
                    .zip(builds)
                    .filter(|(_, own)| **own == build);
                Vec::from_iter(rounds.map(|(run, _)| run.clone()))
            };
            let baseline = Row {
                name: format!("baseline: {}", row.name),
                runs: of(Build::Baseline),
                decimals: row.decimals,
            };
            row.runs = of(Build::Own);
            added.push((row.name.clone(), baseline));
        }
        for (own, baseline) in added {
            let name = baseline.name.clone();
            let is_measured = baseline.decimals.is_none();
            self.rows.push(baseline);
            if is_measured {
                self.ratio(&own, &name, &[]);
            }
        }
        for goal in std::mem::take(&mut self.goals) {
            self.want(&goal.row, &[(goal.figure, goal.wanted)]);
        }
    }

    pub(crate) fn to_json(&self) -> Value {
        let row = |Row { name, runs, .. }: &Row| json!({ "name": name, "median": medians(runs), "runs": runs });
        json!({ "title": self.title, "rows": self.rows.iter().map(row).collect::<Value>(), "goals": self.goals })
    }

    fn derive(&mut self, words: [&str; 3], by: fn(f64, f64) -> f64, goals: &[(Figure, Wanted)]) {
        let [one, _, other] = words;
        let name = words.join(" ");
        // `--only` can leave out either row.
        if self.runs(one).is_empty() || self.runs(other).is_empty() {
            return;
        }
        let round = |(one, other): (&Run, &Run)| {
            let both = one
                .iter()
                .filter_map(|(figure, one)| Some((*figure, by(*one, *other.get(figure)?))));
            both.filter(|(_, value)| value.is_finite()).collect()
        };
        let runs = self
            .runs(one)
            .iter()
            .zip(self.runs(other))
            .map(round)
            .collect();
        self.rows.push(Row {
            name: name.clone(),
            runs,
            decimals: Some(2),
        });
        self.want(&name, goals);
    }

    /// Zero if the row or the figure is missing.
    pub(crate) fn median(&self, row: &str, figure: Figure) -> f64 {
        medians(self.runs(row)).remove(&figure).unwrap_or_default()
    }

    pub(crate) fn runs(&self, name: &str) -> &[Run] {
        self.rows
            .iter()
            .find(|row| row.name == name)
            .map_or(&[], |row| &row.runs)
    }
}

/// Formats the table as Markdown.
impl fmt::Display for Table {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let figures: BTreeSet<_> = self
            .rows
            .iter()
            .flat_map(|row| &row.runs)
            .flat_map(Run::keys)
            .collect();
        let first = self
            .rows
            .iter()
            .map(|row| row.name.chars().count())
            .max()
            .unwrap_or(0);
        writeln!(f, "### {}\n", self.title)?;
        let mut line = |name: &str, cell: &dyn Fn(Figure) -> String| {
            write!(f, "| {name:first$} |")?;
            for figure in &figures {
                write!(
                    f,
                    " {:>1$} |",
                    cell(**figure),
                    figure.heading().0.chars().count()
                )?;
            }
            writeln!(f)
        };
        line("", &|figure| figure.heading().0.to_owned())?;
        line("---", &|_| "---:".to_owned())?;
        for row in &self.rows {
            let medians = medians(&row.runs);
            line(&row.name, &|figure| {
                let decimals = row.decimals.unwrap_or(figure.heading().1);
                medians
                    .get(&figure)
                    .map(|value| format!("{value:.decimals$}"))
                    .unwrap_or_default()
            })?;
        }
        writeln!(f)?;
        self.goals.iter().try_for_each(
            |Goal {
                 row,
                 figure,
                 wanted,
                 found,
                 met,
             }| {
                let (side, bound) = match wanted {
                    Wanted::AtLeast(least) => ("at least", least),
                    Wanted::AtMost(most) => ("at most", most),
                };
                let met = if *met { "met" } else { "MISSED" };
                writeln!(
                    f,
                    "- {met}: {} of {row} is {found:.2}, wanted {side} {bound}",
                    figure.heading().0
                )
            },
        )
    }
}

fn medians(runs: &[Run]) -> Run {
    let median = |figure: &Figure| {
        let mut all: Vec<f64> = runs
            .iter()
            .filter_map(|run| run.get(figure).copied())
            .collect();
        all.sort_unstable_by(f64::total_cmp);
        Some((
            *figure,
            all.get((all.len() - 1) / 2)?
                .midpoint(*all.get(all.len() / 2)?),
        ))
    };
    runs.iter().flat_map(Run::keys).filter_map(median).collect()
}
