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
    let topic = &client.pipeline.dead_letter.name;
    let mut cases = BTreeMap::new();
    for (task, Stop { case: id, since }) in key_heads::stops(client)? {
        if filter.matches_id_and_time(&id, since) {
            cases.insert((task, id), Case::open(since, since));
        }
    }
    // These are fetched after the stops, so that they cover the dead letter of each.
    let mut ranges = client.logs.ranges(topic)?;
    let tasks = BTreeSet::from_iter(cases.keys().map(|(task, _)| *task));
    ranges.retain(|range| tasks.contains(&range.partition));
    reader.letters(&ranges, |letter| {
        cases.remove(&(letter.task, letter.id));
        if cases.is_empty() {
            ControlFlow::Break(())
        } else {
            ControlFlow::Continue(())
        }
    })?;
    if cases.is_empty() {
        return Ok(Vec::new());
    }
    let steps = reader.history(cases.keys().map(|(_, id)| id))?;
    for (task, step) in steps {
        cases.entry((task, step.id)).and_modify(|case| {
            if step.case.version >= case.version {
                *case = step.case;
            }
        });
    }
    cases.retain(|_, case| !case.state.is_finished());
    let cases = cases.into_iter();
    Ok(cases.map(|((task, id), case)| (task, id, case)).collect())
}
