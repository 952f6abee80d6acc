//! `redrive versions verify`: checks the state topic for inconsistencies.
//!
//! The first pass stores only key hashes. A second pass finds the keys that have problems.

use std::io::{self, Write};
use std::process::ExitCode;

use anyhow::Result;
use serde_json::json;

use super::VersionsCommonArgs;
use crate::cli::check::OutputFormat;
use redrive_core::guard::{KeyHash, KeyHasher};
use redrive_core::position::{Offset, Partition};
use redrive_kafka::ops::state_log::StateLog;
use redrive_ops::keys::key_format;
use redrive_topology::model::{Pipeline, Topology};

#[path = "../../../crates/redrive-ops/src/keys/verify/verifier.rs"]
mod verifier;

use verifier::{EntryPosition, KeyNames, StateProblem, StateVerifier};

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
    let log = StateLog::open(&topology.kafka, pipeline)?;
    let hasher = KeyHasher::new(redrive_kafka::ops::control_client::random());
    let mut survey = StateVerifier::new(hasher, &pipeline.policy.order);
    super::warn_of_open_transactions(topology, pipeline);
    log.read(|logged| survey.take(logged))?;
    let keys = survey.keys();
    let flaws = survey.flaws();
    let mut names = KeyNames::of(hasher, flaws.iter().take(args.limit));
    if !names.is_complete() {
        log.read(|logged| names.take(logged))?;
    }
    print((args, common), pipeline, keys, &flaws, &names, out)?;
    Ok(if flaws.is_empty() {
        ExitCode::SUCCESS
    } else {
        ExitCode::from(1)
    })
}

fn print(
    (args, common): (&VerifyArgs, &VersionsCommonArgs),
    pipeline: &Pipeline,
    keys: usize,
    flaws: &[StateProblem],
    names: &KeyNames,
    out: &mut dyn Write,
) -> io::Result<()> {
    let listed = flaws.iter().take(args.limit);
    let left_off = flaws.len().saturating_sub(args.limit);
    match common.output {
        OutputFormat::Text => {
            for flaw in listed {
                writeln!(out, "{}", describe(flaw, pipeline, names))?;
                writeln!(out, "  next: {}", flaw.next_step())?;
            }
            if left_off > 0 {
                writeln!(out, "{left_off} more not shown: raise --limit")?;
            }
            let (state, found) = (&pipeline.state.name, flaws.len());
            match found {
                0 => writeln!(out, "`{state}`: {keys} keys, no problems"),
                _ => writeln!(out, "`{state}`: {keys} keys, problems: {found}"),
            }
        }
        OutputFormat::Json => {
            let found: Vec<_> = listed.map(|flaw| to_json(flaw, pipeline, names)).collect();
            let report = json!({ "pipeline": pipeline.name, "keys": keys, "found": found, "left_off": left_off });
            writeln!(out, "{report:#}")
        }
    }
}

fn describe(flaw: &StateProblem, pipeline: &Pipeline, names: &KeyNames) -> String {
    let topic = &pipeline.state.name;
    let at = |EntryPosition { partition, offset }: &EntryPosition| {
        format!("{topic}/{partition}/{offset}")
    };
    let key = |key: &KeyHash| key_format::shown(names.get(*key));
    match flaw {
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

fn to_json(flaw: &StateProblem, pipeline: &Pipeline, names: &KeyNames) -> serde_json::Value {
    let places: Vec<(&EntryPosition, Option<i64>)> = match flaw {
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
    let key = flaw.key().map(|key| names.get(key));
    json!({
        "kind": flaw.word(),
        "key": key.map(key_format::shown),
        "key_base64": key.map(key_format::base64),
        "places": places,
        "words": describe(flaw, pipeline, names),
        "next": flaw.next_step(),
    })
}

#[cfg(test)]
#[path = "../../../crates/redrive-ops/src/keys/verify/tests.rs"]
mod tests;
