//! Arguments and output of `redrive versions verify`. The logic is in
//! [`redrive_ops::keys::verify`].

use std::io::{self, Write};
use std::process::ExitCode;

use anyhow::Result;
use serde_json::json;

use super::VersionsCommonArgs;
use crate::cli::args::UnmaskArgs;
use crate::cli::check::OutputFormat;
use crate::cli::output::{failure_if, print_json};
use redrive_core::redact::{Redactor, masks_versions, shown_version};
use redrive_core::state::guard::{KeyHash, Version};
use redrive_ops::keys::key_format;
use redrive_ops::keys::verify::{self, EntryPosition, KeyNames, StateProblem, StateReport};
use redrive_topology::model::{Pipeline, Topology};

/// Check the state topic for keys on several partitions, unreadable entries and records held
/// without cause. Exits with 1 if it finds a problem
#[derive(Debug, clap::Args)]
pub(super) struct VerifyArgs {
    /// Pipeline name (same as --pipeline)
    #[arg(value_name = "PIPELINE")]
    pub(super) pipeline_name: Option<String>,
    /// Maximum number of problems to list
    #[arg(long, value_name = "N", default_value_t = 100)]
    limit: usize,
    #[command(flatten)]
    unmask: UnmaskArgs,
}

/// Prints the problems. The exit code is 1 if there are any.
pub(super) fn run(
    args: &VerifyArgs,
    unmask: &UnmaskArgs,
    common: &VersionsCommonArgs,
    topology: &Topology,
    out: &mut dyn Write,
) -> Result<ExitCode> {
    let pipeline = common.pipeline(topology)?;
    let redaction = unmask
        .or(&args.unmask)
        .redaction(topology, pipeline, Vec::new())?;
    let redactor = Redactor::without_record(&pipeline.policy.dead_letters.mask, redaction);
    super::warn_of_open_transactions(topology, pipeline);
    let report = verify::check(topology, pipeline, args.limit)?;
    print(&report, pipeline, &redactor, args.limit, common.output, out)?;
    Ok(failure_if(!report.problems.is_empty()))
}

fn print(
    report: &StateReport,
    pipeline: &Pipeline,
    redactor: &Redactor,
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
                writeln!(out, "{}", describe(problem, pipeline, names, redactor))?;
                writeln!(out, "  next: {}", problem.next_step())?;
            }
            if left_off > 0 {
                writeln!(out, "{left_off} more not shown: raise --limit")?;
            }
            let state = &pipeline.state.name;
            let found = problems.len();
            match found {
                0 => writeln!(out, "`{state}`: {keys} keys, no problems"),
                _ => writeln!(out, "`{state}`: {keys} keys, problems: {found}"),
            }
        }
        OutputFormat::Json => {
            let found: Vec<_> = listed
                .map(|problem| to_json(problem, pipeline, names, redactor))
                .collect();
            let report = json!({ "pipeline": pipeline.name, "keys": keys, "found": found, "left_off": left_off });
            print_json(out, &report)
        }
    }
}

fn hides_versions(pipeline: &Pipeline, redactor: &Redactor) -> bool {
    redactor.hides_names() && masks_versions(&pipeline.policy)
}

fn describe(
    problem: &StateProblem,
    pipeline: &Pipeline,
    names: &KeyNames,
    redactor: &Redactor,
) -> String {
    let topic = &pipeline.state.name;
    let at = |EntryPosition { partition, offset }: &EntryPosition| {
        format!("{topic}/{partition}/{offset}")
    };
    let key = |key: &KeyHash| key_format::shown(names.get(*key), redactor);
    let shown = |version: Version| shown_version(version, hides_versions(pipeline, redactor));
    match problem {
        StateProblem::Apart { key: of, places } => {
            let place = |(place, applied): &(EntryPosition, Option<_>)| {
                let applied = applied.map_or_else(
                    || "nothing applied".to_owned(),
                    |version| format!("version {}", shown(version)),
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
        StateProblem::Unreadable {
            place,
            problem,
            quoted,
        } => format!("{}: {}", at(place), redactor.quoting_key(problem, quoted)),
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
        StateProblem::Stopped { key: of, place } => {
            format!("{}: `{}` was stopped under `strict`", at(place), key(of))
        }
        StateProblem::Growing { place } => format!("{}: a growth has not finished", at(place)),
        StateProblem::Passed {
            key: of,
            place,
            version,
            applied,
        } => {
            let version = shown(*version);
            let applied = shown(*applied);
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
            let version = shown(*version);
            format!(
                "{}: version {version} of `{}` is held, but its version sequence has not started",
                at(place),
                key(of)
            )
        }
    }
}

fn to_json(
    problem: &StateProblem,
    pipeline: &Pipeline,
    names: &KeyNames,
    redactor: &Redactor,
) -> serde_json::Value {
    let entry = |place: &EntryPosition, applied: Option<Version>| {
        let applied = if hides_versions(pipeline, redactor) {
            None
        } else {
            applied.map(|version| version.0)
        };
        json!({ "partition": place.partition.0, "offset": place.offset.0, "applied": applied })
    };
    let places = match problem {
        StateProblem::Apart { places, .. } => places
            .iter()
            .map(|(place, applied)| entry(place, *applied))
            .collect(),
        StateProblem::Passed { place, applied, .. } => vec![entry(place, Some(*applied))],
        StateProblem::Unreadable { place, .. }
        | StateProblem::Foreign { place }
        | StateProblem::Uncounted { place, .. }
        | StateProblem::Misfit { place, .. }
        | StateProblem::Stopped { place, .. }
        | StateProblem::Growing { place } => vec![entry(place, None)],
    };
    let key = problem.key().map(|key| names.get(key));
    json!({
        "kind": problem.word(),
        "key": key.map(|key| key_format::shown(key, redactor)),
        "key_base64": key.map(|key| key_format::base64(key, redactor)),
        "places": places,
        "words": describe(problem, pipeline, names, redactor),
        "next": problem.next_step(),
    })
}
