//! Arguments and output of `redrive versions verify`. The logic is in
//! [`redrive_ops::keys::verify`].

use std::io::{self, Write};
use std::process::ExitCode;

use anyhow::Result;
use serde_json::json;

use super::VersionsCommonArgs;
use crate::cli::check::OutputFormat;
use redrive_core::record::position::{Offset, Partition};
use redrive_core::state::guard::KeyHash;
use redrive_ops::keys::key_format;
use redrive_ops::keys::verify::{EntryPosition, KeyNames, StateCheck, StateProblem, StateReport};
use redrive_topology::model::{Pipeline, Topology};

/// Check the state topic for keys on several partitions, unreadable entries and records held
/// without cause. Exits with 1 if it finds a problem
#[derive(Debug, clap::Args)]
pub(super) struct VerifyArgs {
    /// Pipeline name (same as --pipeline)
    #[arg(value_name = "PIPELINE", conflicts_with = "pipeline")]
    pub(super) pipeline_name: Option<String>,
    /// Maximum number of problems to list
    #[arg(long, value_name = "N", default_value_t = 100)]
    limit: usize,
}

/// Prints the problems. The exit code is 1 if there are any.
pub(super) fn run(
    args: &VerifyArgs,
    common: &VersionsCommonArgs,
    topology: &Topology,
    out: &mut dyn Write,
) -> Result<ExitCode> {
    let pipeline = common.pipeline(topology)?;
    let check = StateCheck::open(topology, pipeline)?;
    super::warn_of_open_transactions(topology, pipeline);
    let report = check.run(args.limit)?;
    print(&report, pipeline, args.limit, common.output, out)?;
    Ok(if report.problems.is_empty() {
        ExitCode::SUCCESS
    } else {
        ExitCode::from(1)
    })
}

fn print(
    report: &StateReport,
    pipeline: &Pipeline,
    limit: usize,
    output: OutputFormat,
    out: &mut dyn Write,
) -> io::Result<()> {
    let StateReport {
        keys,
        problems,
        names,
    } = report;
    let listed = problems.iter().take(limit);
    let left_off = problems.len().saturating_sub(limit);
    match output {
        OutputFormat::Text => {
            for problem in listed {
                writeln!(out, "{}", describe(problem, pipeline, names))?;
                writeln!(out, "  next: {}", problem.next_step())?;
            }
            if left_off > 0 {
                writeln!(out, "{left_off} more not shown: raise --limit")?;
            }
            let (state, found) = (&pipeline.state.name, problems.len());
            match found {
                0 => writeln!(out, "`{state}`: {keys} keys, no problems"),
                _ => writeln!(out, "`{state}`: {keys} keys, problems: {found}"),
            }
        }
        OutputFormat::Json => {
            let found: Vec<_> = listed
                .map(|problem| to_json(problem, pipeline, names))
                .collect();
            let report = json!({ "pipeline": pipeline.name, "keys": keys, "found": found, "left_off": left_off });
            writeln!(out, "{report:#}")
        }
    }
}

fn describe(problem: &StateProblem, pipeline: &Pipeline, names: &KeyNames) -> String {
    let topic = &pipeline.state.name;
    let at = |EntryPosition { partition, offset }: &EntryPosition| {
        format!("{topic}/{partition}/{offset}")
    };
    let key = |key: &KeyHash| key_format::shown(names.get(*key));
    match problem {
        StateProblem::Apart { key: of, places } => {
            let place = |(place, applied): &(EntryPosition, Option<_>)| {
                let applied = applied.map_or_else(
                    || "nothing applied".to_owned(),
                    |version| format!("version {version}"),
                );
                format!("{} ({applied})", at(place))
            };
            let places: Vec<_> = places.iter().map(place).collect();
            format!(
                "`{}` has entries on {} partitions: {}",
                key(of),
                places.len(),
                places.join(", ")
            )
        }
        StateProblem::Unreadable { place, problem } => format!("{}: {problem}", at(place)),
        StateProblem::Foreign { place } => {
            format!("{}: the key was not written by redrive", at(place))
        }
        StateProblem::Misfit { key: of, place } => {
            format!(
                "{}: a record of `{}` was held under a different `order`",
                at(place),
                key(of)
            )
        }
        StateProblem::Growing { place } => format!("{}: `topics grow` did not finish", at(place)),
        StateProblem::Passed {
            key: of,
            place,
            version,
            applied,
        } => {
            format!(
                "{}: version {version} of `{}` is held, and {applied} is applied",
                at(place),
                key(of)
            )
        }
        StateProblem::Uncounted {
            key: of,
            place,
            version,
        } => {
            format!(
                "{}: version {version} of `{}` is held, but its version sequence has not started",
                at(place),
                key(of)
            )
        }
    }
}

fn to_json(problem: &StateProblem, pipeline: &Pipeline, names: &KeyNames) -> serde_json::Value {
    let places: Vec<(&EntryPosition, Option<i64>)> = match problem {
        StateProblem::Apart { places, .. } => places
            .iter()
            .map(|(place, applied)| (place, applied.map(|version| version.0)))
            .collect(),
        StateProblem::Unreadable { place, .. } | StateProblem::Foreign { place } => {
            vec![(place, None)]
        }
        StateProblem::Passed { place, applied, .. } => vec![(place, Some(applied.0))],
        StateProblem::Uncounted { place, .. }
        | StateProblem::Misfit { place, .. }
        | StateProblem::Growing { place } => {
            vec![(place, None)]
        }
    };
    let places: Vec<_> = places
        .iter()
        .map(
            |(
                EntryPosition {
                    partition: Partition(partition),
                    offset: Offset(offset),
                },
                applied,
            )| {
                json!({ "partition": partition, "offset": offset, "applied": applied })
            },
        )
        .collect();
    let key = problem.key().map(|key| names.get(key));
    json!({
        "kind": problem.word(),
        "key": key.map(key_format::shown),
        "key_base64": key.map(key_format::base64),
        "places": places,
        "words": describe(problem, pipeline, names),
        "next": problem.next_step(),
    })
}
