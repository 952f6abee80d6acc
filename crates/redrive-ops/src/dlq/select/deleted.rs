//! Finds the cases whose dead letters are deleted: by retention, by a purge, or with their topic.

use std::collections::BTreeMap;
use std::ops::ControlFlow;
use std::time::Duration;

use super::CaseReader;
use crate::dlq::filter::Filter;
use crate::error::DlqError;
use redrive_core::operator::case::{Case, CaseId, CaseIndex, Step};
use redrive_core::record::position::{Offset, OffsetRange, Partition};
use redrive_core::time::Timestamp;
use redrive_kafka::reader::range_reader::Stop;

/// A dead letter can follow one whose timestamp is this much later, because of the workers' clocks.
const CLOCK_ERROR: Duration = Duration::from_secs(300);

/// The matching cases that need attention and are older than the first dead letter of their task.
pub(super) fn cases(
    reader: &CaseReader<'_>,
    filter: &Filter,
) -> Result<Vec<(Partition, CaseId, Case)>, DlqError> {
    if filter.needs_record() {
        return Ok(Vec::new());
    }
    let logs = &reader.client.logs;
    let topic = &reader.client.pipeline.dead_letter.name;
    // The cases come first, so that the dead letter of each is within the ranges.
    let cases = reader.case_ranges()?;
    let letters = logs.ranges(topic)?;
    let mut first_letters = BTreeMap::new();
    logs.read_until(&letters, |task, letter| {
        first_letters.insert(task, letter.timestamp);
        ControlFlow::Break(Stop::Partition)
    })?;
    let first_cases = first_opened(reader, &cases)?;
    let mut lost = Vec::new();
    for letters in &letters {
        let task = letters.partition;
        let first = first_letters.get(&task).copied();
        let is_older = |opened: Timestamp| first.is_none_or(|first| opened < first);
        // A recreated topic starts at offset 0 again.
        let has_deleted =
            letters.from > Offset(0) || first_cases.get(&task).is_some_and(|at| is_older(*at));
        if !has_deleted || first.is_none() && logs.is_hidden(topic, task) {
            continue;
        }
        let mut index = CaseIndex::default();
        let steps = cases.iter().find(|range| range.partition == task).cloned();
        reader.steps(steps.as_slice(), |_, step| {
            if is_older(step.case.opened) {
                index.set(&step.id, &step.case);
            }
        })?;
        let is_wanted = |(id, case): &(CaseId, Case)| {
            case.state.awaits_person() && filter.matches_id_and_time(id, case.opened)
        };
        let mut found = BTreeMap::from_iter(index.cases().filter(is_wanted));
        if let Some(first) = first
            && !found.is_empty()
        {
            reader.letters(std::slice::from_ref(letters), |letter| {
                found.remove(&letter.id);
                if found.is_empty() || letter.record.timestamp > first.plus(CLOCK_ERROR) {
                    ControlFlow::Break(())
                } else {
                    ControlFlow::Continue(())
                }
            })?;
        }
        lost.extend(found.into_iter().map(|(id, case)| (task, id, case)));
    }
    Ok(lost)
}

/// When the case of the first step of each task was opened.
fn first_opened(
    reader: &CaseReader<'_>,
    cases: &[OffsetRange],
) -> Result<BTreeMap<Partition, Timestamp>, DlqError> {
    let mut opened = BTreeMap::new();
    reader.client.logs.read_until(cases, |task, record| {
        let key = record.key.as_ref();
        let Some(step) = key.and_then(|key| Step::read(key, record.value.as_ref())) else {
            return ControlFlow::Continue(());
        };
        opened.insert(task, step.case.opened);
        ControlFlow::Break(Stop::Partition)
    })?;
    Ok(opened)
}
