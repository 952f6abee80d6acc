//! Finds the cases that still stop keys although their dead letters are deleted.
//!
//! A stop never expires, so the state topic can be the last place that names its case.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::ControlFlow;

use super::CaseReader;
use crate::dlq::filter::Filter;
use crate::dlq::key_heads;
use crate::error::DlqError;
use redrive_core::operator::case::{Case, CaseId};
use redrive_core::record::position::Partition;
use redrive_core::state::Stop;

/// The matching cases that are unfinished, with their tasks. One that the cases topic has lost too is
/// open with claim version 1, as it is for its worker.
pub(in crate::dlq) fn without_letter(
    reader: &CaseReader<'_>,
    filter: &Filter,
) -> Result<Vec<(Partition, CaseId, Case)>, DlqError> {
    let client = reader.client;
    if !client.pipeline.policy.order.is_strict() || filter.needs_record() {
        return Ok(Vec::new());
    }
    let matches = |stop: &Stop| filter.matches_id_and_time(&stop.case, stop.since);
    let stops = key_heads::stops(client, None, matches)?.into_iter();
    let mut cases = BTreeMap::from_iter(
        stops.map(|(task, stop)| ((task, stop.case), Case::open(stop.since, stop.since))),
    );
    // Nearly every case has its dead letter in the partition of its task, and needs no history.
    remove_with_letter(reader, &mut cases)?;
    if cases.is_empty() {
        return Ok(Vec::new());
    }
    let history = reader.read_history(cases.keys().map(|(_, id)| id))?;
    let by_letter = |((task, id), case): ((Partition, CaseId), Case)| {
        ((history.letter_of(&id, task), id), (task, case))
    };
    let mut cases = BTreeMap::from_iter(cases.into_iter().map(by_letter));
    let has_moved = cases.iter().any(|((letter, _), (task, _))| letter != task);
    if has_moved {
        remove_with_letter(reader, &mut cases)?;
    }
    for (partition, step) in history.into_steps() {
        cases.entry((partition, step.id)).and_modify(|(_, case)| {
            if step.case.version >= case.version {
                *case = step.case;
            }
        });
    }
    cases.retain(|_, (_, case)| !case.state.is_finished());
    let cases = cases.into_iter();
    Ok(cases
        .map(|((_, id), (task, case))| (task, id, case))
        .collect())
}

/// Removes the cases that have a dead letter in the partition that they are listed under.
fn remove_with_letter<T>(
    reader: &CaseReader<'_>,
    cases: &mut BTreeMap<(Partition, CaseId), T>,
) -> Result<(), DlqError> {
    if cases.is_empty() {
        return Ok(());
    }
    let client = reader.client;
    // These are fetched after the stops, so that they cover the dead letter of each.
    let mut ranges = client.logs.ranges(&client.pipeline.dead_letter.name)?;
    let partitions = BTreeSet::from_iter(cases.keys().map(|(partition, _)| *partition));
    ranges.retain(|range| partitions.contains(&range.partition));
    reader.letters(&ranges, |letter| {
        cases.remove(&(letter.place.partition, letter.id));
        if cases.is_empty() {
            ControlFlow::Break(())
        } else {
            ControlFlow::Continue(())
        }
    })
}
