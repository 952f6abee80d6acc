//! Refuses a new pipeline whose source was read by one that has left the file.
//!
//! That is usually a rename. The new pipeline would handle the source again under other idempotency
//! keys, or skip what the old one has not read, and the old retries would stay behind.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::ControlFlow;

use super::{Leftover, TIMEOUT};
use crate::client::config::Isolation;
use crate::client::error::OpsError;
use crate::client::raw::group::{self, AssignedTopics};
use crate::reader::range_reader::RangeReader;
use crate::restore::comparison::{continuation, refuse};
use crate::restore::entries::NotRead;
use crate::restore::other_group::OtherGroup;
use redrive_core::config::sources::CANARY;
use redrive_core::record::position::{Lane, Partition, TopicName};
use redrive_core::state::commit_mark::{CommitMark, ResumeState};
use redrive_core::state::finished::FinishedField;
use redrive_core::state::{PositionAccuracy, StateEntry};
use redrive_topology::model::{Kafka, Pipeline};

/// A pipeline outside the file that has read a source of `pipeline`.
pub(super) struct Predecessor<'a> {
    kafka: &'a Kafka,
    pipeline: &'a Pipeline,
    old: &'a Leftover,
    /// The group that has read the source. With `sources`, it is the copier's.
    reader: String,
}

/// The leftovers of which the file does not say that they are separate from `pipeline`.
pub(super) fn candidates<'a>(pipeline: &Pipeline, leftovers: &'a [Leftover]) -> Vec<&'a Leftover> {
    // The canary's topology has no other pipeline, and its source no other reader.
    if pipeline.stored_name() == CANARY {
        return Vec::new();
    }
    let is_open = |old: &&Leftover| !pipeline.separate_from.contains(&old.pipeline);
    leftovers.iter().filter(is_open).collect()
}

impl<'a> Predecessor<'a> {
    /// Returns `None` if `old` has no offsets for a source of `pipeline`.
    pub(super) fn by_offsets(
        kafka: &'a Kafka,
        pipeline: &'a Pipeline,
        old: &'a Leftover,
    ) -> Result<Option<Self>, NotRead> {
        for reader in [old.group.clone(), format!("{}.sources", old.group)] {
            let offsets = OtherGroup::open(kafka, pipeline, &reader)?;
            if offsets.has_offset(|topic| pipeline.has_source(topic))? {
                return Ok(Some(Self {
                    kafka,
                    pipeline,
                    old,
                    reader,
                }));
            }
        }
        Ok(None)
    }

    /// Like [`Self::by_offsets`], but reads the state of a pipeline whose offsets have expired.
    pub(super) fn find(
        kafka: &'a Kafka,
        pipeline: &'a Pipeline,
        old: &'a Leftover,
    ) -> Result<Option<Self>, NotRead> {
        let found = Self::by_offsets(kafka, pipeline, old)?;
        let is_own = |topic: &TopicName| old.topics.iter().any(|own| own.topic == topic.as_str());
        if found.is_some() || OtherGroup::open(kafka, pipeline, &old.group)?.has_offset(is_own)? {
            return Ok(found);
        }
        let has_read = has_checkpoint(kafka, pipeline, old);
        let has_read = has_read.map_err(|error| NotRead::Yet(error.to_string()))?;
        Ok(has_read.then(|| Self {
            kafka,
            pipeline,
            old,
            reader: old.group.clone(),
        }))
    }

    /// For a pipeline without a position, or one that has run under the name that it has now.
    pub(super) fn check(&self) -> Result<(), NotRead> {
        let name = &self.old.pipeline;
        let separate = format!("`separate-from = \"{name}\"`");
        if *name == self.pipeline.name {
            return refuse(&format!(
                "it has already run under this name, and `renamed-from` would leave those positions and \
                 ids; remove `renamed-from`, or write {separate} to leave them"
            ));
        }
        let has_sources = self.pipeline.policy.sources.is_some();
        let had_sources = self.reader != self.old.group;
        let renamed = continuation(self.pipeline, name);
        if !self.pipeline.start.groups().contains(&self.reader) {
            let line = if has_sources == had_sources {
                renamed
            } else {
                format!("write `start = {{ group = \"{}\" }}`", self.reader)
            };
            return refuse(&format!(
                "it has no position, and pipeline `{name}`, which is not in the file, has read its source; \
                 to continue that pipeline, {line}; to start at `start` with new idempotency keys, write \
                 {separate}"
            ));
        }
        // A copier waits for its start groups.
        if has_sources {
            return Ok(());
        }
        let Some(work) = self.unfinished_work()? else {
            return Ok(());
        };
        let drained = "drain and stop it first";
        let line = if had_sources {
            drained.to_owned()
        } else {
            format!("{renamed} and `start = \"earliest\"`, or {drained}")
        };
        refuse(&format!(
            "it starts where pipeline `{name}` stops, but that {work}; {line}"
        ))
    }

    /// What a start at its offsets would repeat or leave behind.
    fn unfinished_work(&self) -> Result<Option<String>, NotRead> {
        let Self {
            kafka, pipeline, ..
        } = *self;
        let members = group::describe(kafka, pipeline, &self.old.group, TIMEOUT);
        if members.map_err(NotRead::Yet)? != AssignedTopics::NoMembers {
            return Ok(Some("is still running".to_owned()));
        }
        let tasks = OtherGroup::open(kafka, pipeline, &self.old.group)?;
        let control = self.old.topic("control");
        let offsets = tasks.offsets(|topic| Some(topic) != control.as_ref())?;
        if offsets
            .values()
            .any(|stored| has_open_records(&stored.metadata))
        {
            return Ok(Some("has finished, held or deferred records".to_owned()));
        }
        let lanes = BTreeSet::from_iter(offsets.keys().map(|(topic, _)| topic));
        let backlog =
            tasks.backlog(|topic| lanes.contains(topic) && !pipeline.has_source(topic))?;
        if let Some(topic) = backlog.unread_topic(kafka, pipeline) {
            return Ok(Some(format!("has unread records in `{topic}`")));
        }
        let was_killed = offsets
            .values()
            .any(|stored| has_cut_calls(&stored.metadata))
            || has_inexact_checkpoint(kafka, pipeline, self.old)
                .map_err(|error| NotRead::Yet(error.to_string()))?;
        let work = "was not shut down gracefully, so its last calls would repeat under new idempotency keys";
        Ok(was_killed.then(|| work.to_owned()))
    }
}

/// Whether an offset with this metadata does not divide its partition into handled and unread records.
fn has_open_records(metadata: &str) -> bool {
    let waits = |mark: CommitMark| {
        mark.deferred.is_some() || matches!(mark.resume, ResumeState::Holding(1..))
    };
    let has_finished = !FinishedField::read(metadata).is_ok_and(|finished| finished.count == 0);
    has_finished || metadata.parse::<CommitMark>().is_ok_and(waits)
}

/// Whether the handler may have had calls for records after an offset with this metadata.
fn has_cut_calls(metadata: &str) -> bool {
    metadata.parse::<CommitMark>().is_ok_and(|mark| {
        mark.resume == ResumeState::Stale
            || mark.recovery.starts > 0
            || mark.recovery.in_doubt_count > 0
    })
}

/// Whether a task of `old` has stopped while it was handling records of its source.
fn has_inexact_checkpoint(
    kafka: &Kafka,
    pipeline: &Pipeline,
    old: &Leftover,
) -> Result<bool, OpsError> {
    let Some(state) = old.topic("state") else {
        return Ok(false);
    };
    let source = pipeline.policy.name_of(Lane::Source);
    let reader = RangeReader::open(kafka, pipeline, Isolation::Committed)?;
    let mut last = BTreeMap::new();
    reader.read_all(&reader.bounds(&state)?, |task, record| {
        if let Ok(StateEntry::Position { lane, position }) =
            StateEntry::read(record.key.as_deref(), record.value.as_deref())
            && lane == source
        {
            last.insert(task, position.map(|position| position.standing));
        }
    })?;
    Ok(last
        .into_values()
        .any(|standing| standing == Some(PositionAccuracy::AtLeast)))
}

/// Whether the state of `old` has a position in a source. It outlives the offsets of a stopped pipeline.
fn has_checkpoint(kafka: &Kafka, pipeline: &Pipeline, old: &Leftover) -> Result<bool, OpsError> {
    let Some(state) = old.topic("state") else {
        return Ok(false);
    };
    let reader = RangeReader::open(kafka, pipeline, Isolation::Committed)?;
    let mut has_read = false;
    reader.read(&reader.ranges_of(&state, &[Partition(0)])?, |_, record| {
        if let Ok(StateEntry::Position {
            position: Some(position),
            ..
        }) = StateEntry::read(record.key.as_deref(), record.value.as_deref())
            && pipeline.has_source(&position.topic)
        {
            has_read = true;
            return ControlFlow::Break(());
        }
        ControlFlow::Continue(())
    })?;
    Ok(has_read)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixture;

    /// The refusal of `pipeline`, whose source the group `reader` of pipeline `old` has read.
    fn refusal(pipeline: &Pipeline, reader: &str) -> String {
        let old = Leftover {
            pipeline: "old".to_owned(),
            group: "t.old".to_owned(),
            topics: Vec::new(),
        };
        let found = Predecessor {
            kafka: &fixture::kafka("unused"),
            pipeline,
            old: &old,
            reader: reader.to_owned(),
        };
        match found.check() {
            Err(NotRead::Unusable(text)) => text,
            checked => panic!("{checked:?}"),
        }
    }

    #[test]
    fn a_refusal_has_the_line_that_continues_the_old_pipeline_and_the_line_that_does_not() {
        for (name, reader, line) in [
            ("new", "t.old", r#"`renamed-from = "old"`"#),
            (
                "new",
                "t.old.sources",
                r#"`start = { group = "t.old.sources" }`"#,
            ),
            ("old", "t.old", "remove `renamed-from`"),
        ] {
            let text = refusal(&fixture::pipeline(name), reader);
            assert!(text.contains(line), "{text}");
            assert!(text.contains(r#"`separate-from = "old"`"#), "{text}");
        }
    }

    #[test]
    fn a_mark_shows_the_calls_of_an_owner_that_has_crashed() {
        let mark = |words: &str| format!("1 seq=1 by=0000000000000001 of=1{words}");
        for words in [" starts=1", " doubt=3", " stale"] {
            assert!(has_cut_calls(&mark(words)), "{words}");
        }
        assert!(!has_cut_calls(&mark("")));
    }

    #[test]
    fn a_confirmation_covers_only_the_pipeline_that_it_names() {
        let leftovers = ["first", "second"].map(|name| Leftover {
            pipeline: name.to_owned(),
            group: format!("t.{name}"),
            topics: Vec::new(),
        });
        let mut third = fixture::pipeline("third");
        third.separate_from = vec!["first".to_owned()];
        assert_eq!(candidates(&third, &leftovers), [&leftovers[1]]);
    }
}
