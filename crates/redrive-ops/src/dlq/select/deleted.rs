//! Finds the cases whose dead letters are deleted: by retention, by a purge, or with their topic.

use std::collections::BTreeMap;
use std::ops::ControlFlow;

use super::CaseReader;
use crate::dlq::filter::Filter;
use crate::error::DlqError;
use redrive_core::operator::case::{Case, CaseId, CaseIndex, Step};
use redrive_core::record::position::{Offset, OffsetRange, Partition};
use redrive_core::time::Timestamp;
use redrive_kafka::reader::range_reader::Stop;

/// The matching cases that need attention and have no dead letter, each with its task.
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
    let is_older = |partition: Partition, opened: Timestamp| {
        let first = first_letters.get(&partition);
        first.is_none_or(|first| opened < *first)
    };
    let has_deleted = |range: &&OffsetRange| {
        let partition = range.partition;
        let first_case = first_cases.get(&partition);
        // A recreated topic starts at offset 0 again.
        (range.from > Offset(0) || first_case.is_some_and(|at| is_older(partition, *at)))
            && (first_letters.contains_key(&partition) || !logs.is_hidden(topic, partition))
    };
    let cut = Vec::from_iter(letters.iter().filter(has_deleted));
    if cut.is_empty() {
        return Ok(Vec::new());
    }
    // By the partition of the dead letter. Any task can have its case.
    let mut found = BTreeMap::<Partition, BTreeMap<CaseId, (Partition, Case)>>::new();
    for range in &cases {
        let task = range.partition;
        let mut index = CaseIndex::default();
        logs.read_all(std::slice::from_ref(range), |_, record| {
            let key = record.key.as_deref().unwrap_or_default();
            let may_be_lost = Step::read(key, record.value.as_ref()).is_none_or(|step| {
                is_older(index.letter_of(&step.id).unwrap_or(task), step.case.opened)
            });
            if may_be_lost {
                index.take_entry(task, key, record.value.as_ref());
            }
        })?;
        for (id, case) in index.cases() {
            if case.state.awaits_person() && filter.matches_id_and_time(&id, case.opened) {
                let partition = index.letter_of(&id).unwrap_or(task);
                found.entry(partition).or_default().insert(id, (task, case));
            }
        }
    }
    let mut lost = Vec::new();
    for range in cut {
        let Some(mut found) = found.remove(&range.partition) else {
            continue;
        };
        if first_letters.contains_key(&range.partition) {
            // A renewed dead letter can be anywhere in its partition.
            reader.letters(std::slice::from_ref(range), |letter| {
                found.remove(&letter.id);
                if found.is_empty() {
                    ControlFlow::Break(())
                } else {
                    ControlFlow::Continue(())
                }
            })?;
        }
        lost.extend(found.into_iter().map(|(id, (task, case))| (task, id, case)));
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
