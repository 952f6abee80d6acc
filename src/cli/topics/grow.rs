//! `redrive topics grow`: the state of keys follows a source that has more partitions.
//!
//! 1. Look, and refuse without a trace.
//! 2. Grow redrive's own topics and close all tasks: a worker that joins from now on starts none.
//! 3. Look again, since one may have joined before. A refusal opens the tasks again.
//! 4. Note what keys are placed by, move each within one transaction, and open all tasks in the last.

use std::collections::BTreeMap;
use std::io::Write;
use std::num::NonZeroU32;
use std::process::ExitCode;

use anyhow::{Context, ensure};
use bytes::Bytes;
use clap::{Args, ValueEnum};
use serde::Serialize;

use super::{Output, View, planned, told};
use crate::cli::{BadInput, pipeline_of};
use redrive_core::policy::OrderKey;
use redrive_core::position::{Partition, TopicName};
use redrive_core::repartition::{
    Layout, PLACED, PLACED_KEY, Partitioner, Put, STAGE_KEY, Stage, StateSnapshot,
};
use redrive_kafka::admin;
use redrive_kafka::admin::group_info::{Group, until_answered};
use redrive_kafka::admin::plan::{Change, Plan, Verdict};
use redrive_kafka::admin::repartition::Mover;
use redrive_kafka::ops::state_log::StateLog;
use redrive_topology::model::{Kafka, Pipeline, Topology};

/// A transaction ends with the key that brings it to so many records, or bytes: far within its timeout.
const FULL: (usize, usize) = (5_000, 4 << 20);

#[derive(Debug, Args)]
pub(super) struct GrowArgs {
    /// The pipeline; need not be named where there is one.
    #[arg(long)]
    pipeline: Option<String>,
    /// How the producers of the source place keys.
    #[arg(long, value_enum)]
    partitioner: Client,
    /// Place keys among fewer partitions than the source has: to follow several growths one by one.
    #[arg(long)]
    partitions: Option<NonZeroU32>,
    /// Go on although keys, or unread source records, are not where the partitioner puts them.
    #[arg(long)]
    accept_misplaced: bool,
    /// Only tell what would move. Exit code 0: nothing, 1: changes, 2: refused.
    #[arg(long)]
    dry_run: bool,
    #[command(flatten)]
    view: View,
}

#[derive(Clone, Copy, Debug, ValueEnum)]
enum Client {
    /// Murmur2.
    Java,
    /// CRC-32.
    Librdkafka,
}

#[derive(Default, Serialize)]
struct Report {
    partitions: u32,
    source_partitions: u32,
    keys: usize,
    moved: usize,
    held: usize,
    merged: usize,
    copied: usize,
    refusals: Vec<String>,
}

struct Growth<'a> {
    args: &'a GrowArgs,
    kafka: &'a Kafka,
    pipeline: &'a Pipeline,
    plan: Plan,
    group: Group<'a>,
    layout: Layout,
}

pub(super) fn run(
    args: &GrowArgs,
    topology: &Topology,
    out: &mut dyn Write,
) -> anyhow::Result<ExitCode> {
    #[cfg(feature = "fail-points")]
    redrive_kafka::fail_point::arm().map_err(BadInput::from)?;
    let (kafka, pipeline) = (
        &topology.kafka,
        pipeline_of(topology, args.pipeline.as_deref())?,
    );
    ensure!(
        pipeline.policy.order.keeps_state(),
        BadInput::NothingToMove {
            name: pipeline.name.clone()
        }
    );
    let mut topology = topology.clone();
    topology.pipelines = vec![pipeline.clone()];
    let plan = admin::plan(&topology)?.released();
    let source = plan
        .kept(&pipeline.source)
        .filter(|_| plan.verdict() != Verdict::Refused);
    let source = source
        .context("topics are not as they must be\nhint: `redrive topics plan` shows which")?;
    let partitioner = match args.partitioner {
        Client::Java => Partitioner::Java,
        Client::Librdkafka => Partitioner::Librdkafka,
    };
    let census = census(kafka, pipeline)?;
    let partitions = census
        .unfinished()
        .map(|(_, to)| to)
        .or(args.partitions)
        .unwrap_or(source);
    let layout = Layout {
        partitioner,
        partitions,
        source,
    };
    let growth = Growth {
        args,
        kafka,
        pipeline,
        plan,
        group: Group::open(kafka, pipeline)?,
        layout,
    };
    let mut report = growth.look(&census)?;
    let is_closed = !census.stages.is_empty();
    let is_done =
        !is_closed && report.moved == 0 && layout.all().all(|on| census.placed.contains(&on));
    // Whatever is refused, tasks that a killed growth has only closed are opened again: lanes may have to be drained.
    let goes_on =
        (report.refusals.is_empty() && !is_done) || (is_closed && census.unfinished().is_none());
    drop(census);
    if goes_on && !args.dry_run {
        admin::apply(&topology, &growth.plan)?;
        report = growth
            .carry_out()
            .context("the growth is not finished; run the same command again")?;
    }
    report.print(args.view.output, out)?;
    let (verdict, words) = if !report.refusals.is_empty() {
        (
            Verdict::Refused,
            "nothing is moved as long as something is refused",
        )
    } else if args.dry_run && !is_done {
        (Verdict::Changes, "dry run: nothing is written")
    } else if partitions < source {
        (
            Verdict::Changes,
            "done, but the source has yet more partitions: run `redrive topics grow` again",
        )
    } else {
        (
            Verdict::Nothing,
            "done: redrive's own topics and the state fit the source; start the workers",
        )
    };
    told(args.view.output, words, out)?;
    Ok(planned(verdict))
}

fn census(kafka: &Kafka, pipeline: &Pipeline) -> anyhow::Result<StateSnapshot> {
    let mut census = StateSnapshot::default();
    StateLog::open(kafka, pipeline)?.read(|it| {
        census.take(
            it.partition,
            it.key.unwrap_or_default(),
            it.value,
            it.headers,
        )
    })?;
    Ok(census)
}

impl Growth<'_> {
    fn carry_out(&self) -> anyhow::Result<Report> {
        let Self {
            kafka,
            pipeline,
            layout,
            ..
        } = *self;
        let mark = |partitions, key, value: Option<Bytes>| {
            let put = move |partition| Put {
                partition,
                key: Bytes::from_static(key),
                value: value.clone(),
                headers: Vec::new(),
            };
            Layout {
                partitions,
                ..layout
            }
            .all()
            .map(put)
        };
        let stage = |stage: Option<Stage>| {
            mark(
                layout.source,
                STAGE_KEY,
                stage.map(|stage| stage.to_bytes().into()),
            )
        };
        let mover = Mover::open(kafka, pipeline)?;
        let settled = || {
            until_answered(|| StateLog::open(kafka, pipeline)?.check_settled(kafka))?;
            census(kafka, pipeline)
        };
        let is_begun = settled()?.unfinished().is_some();
        if !is_begun {
            mover.write(stage(Some(Stage::Closed)))?;
        }
        // Asked before the state is read: a member that leaves in between may have written.
        let members = self.members()?;
        let census = settled()?;
        let mut report = self.look(&census)?;
        if report.refusals.is_empty() {
            report.refusals.extend(members);
        }
        if !report.refusals.is_empty() {
            if !is_begun {
                mover.write(stage(None))?;
            }
            return Ok(report);
        }
        let mut puts: Vec<Put> =
            stage(Some(Stage::Moving(layout.partitioner, layout.partitions))).collect();
        let mut bytes = 0;
        for of_key in census.moves(&pipeline.policy.order, layout) {
            bytes += of_key
                .puts
                .iter()
                .flat_map(|put| &put.value)
                .map(Bytes::len)
                .sum::<usize>();
            puts.extend(of_key.puts);
            if puts.len() >= FULL.0 || bytes >= FULL.1 {
                mover.write(puts.drain(..))?;
                bytes = 0;
            }
        }
        puts.extend(census.beginnings(&pipeline.policy, layout));
        puts.extend(
            mark(
                layout.partitions,
                PLACED_KEY,
                Some(Bytes::from_static(PLACED)),
            )
            .chain(stage(None)),
        );
        mover.write(puts)?;
        Ok(report)
    }

    fn members(&self) -> anyhow::Result<Option<String>> {
        let group = &self.pipeline.group;
        Ok(self.group.has_members()?.then(|| format!(
            "group `{group}` has members\nhint: stop all workers; a killed or static one counts until its session is over"
        )))
    }

    fn look(&self, census: &StateSnapshot) -> anyhow::Result<Report> {
        let Layout {
            partitioner,
            partitions,
            source,
        } = self.layout;
        let mut report = Report {
            partitions: partitions.get(),
            source_partitions: source.get(),
            ..Report::default()
        };
        let (mut conflicts, mut unexplained) = (Vec::new(), 0);
        for of_key in census.moves(&self.pipeline.policy.order, self.layout) {
            report.keys += 1;
            report.moved += usize::from(!of_key.puts.is_empty());
            report.held += of_key.held;
            report.merged += usize::from(of_key.is_merged);
            report.copied += usize::from(of_key.is_copied);
            unexplained += usize::from(of_key.is_unexplained);
            conflicts.extend(of_key.is_in_conflict.then_some(of_key.key));
        }
        let refusals = &mut report.refusals;
        refusals.extend(self.members()?);
        refusals.extend(census.unreadable.first().map(|(on, key)| format!(
            "the entry `{}` of task `{on}` cannot be read\nhint: a newer redrive may have written it: run that", key.escape_ascii()
        )));
        if let Some((by, to)) = census.unfinished() {
            // The rest was looked at when it began, and no task has run since.
            let name = format!("{by:?}").to_lowercase();
            refusals.extend(((by, to) != (partitioner, partitions)).then(|| format!(
                "a growth to `{to}` partitions is not finished\nhint: finish it with `--partitioner {name}`"
            )));
            return Ok(report);
        }
        let begun = census
            .positions
            .keys()
            .map(|(_, on)| on)
            .chain(&census.placed);
        let least = begun.max().map_or(1, |last| last.0.cast_unsigned() + 1);
        refusals.extend((partitions > source || partitions.get() < least).then(|| format!(
            "keys cannot be placed among `{partitions}` partitions\nhint: `--partitions` is from `{least}` to `{source}`"
        )));
        refusals.extend(conflicts.first().map(|key| format!(
            "`{}` keys, such as `{}`, are known to two tasks and have held records that cannot be merged\n\
             hint: run the workers until those are released or their gaps are over: `redrive versions ls --held`",
            conflicts.len(), key.escape_ascii()
        )));
        refusals.extend((unexplained > 0 && !self.args.accept_misplaced).then(|| {
            format!(
                "`{unexplained}` keys are where this partitioner cannot have put them\n\
             hint: name the one that the producers use; if it is this one, `--accept-misplaced`"
            )
        }));
        for step in self
            .plan
            .steps()
            .iter()
            .filter(|step| !matches!(step.change, Change::Create(_)))
        {
            if ["source", "control", "replay"].contains(&step.role.as_str())
                || step.role.starts_with("retry.")
            {
                refusals.extend(self.unread(&TopicName::new(&step.topic), census)?);
            }
        }
        Ok(report)
    }

    /// What of a lane has to be read before keys move.
    fn unread(&self, topic: &TopicName, census: &StateSnapshot) -> anyhow::Result<Option<String>> {
        let is_source = *topic == self.pipeline.source;
        if self.pipeline.policy.order.key == OrderKey::Partition
            || (is_source && self.args.accept_misplaced)
        {
            return Ok(None);
        }
        let offsets = self
            .group
            .offsets(topic, self.layout.source.get().try_into()?)?;
        let from = |on| {
            offsets
                .get(&on)
                .copied()
                .or_else(|| Some(census.positions.get(&(topic.clone(), on))?.offset))
        };
        let mut counts: BTreeMap<Partition, u64> = BTreeMap::new();
        StateLog::of(self.kafka, self.pipeline, topic)?.read_from(from, |it| {
            let is_in_the_way = if *topic == self.pipeline.policy.control {
                // A task that has never started answers after the growth.
                from(it.partition).is_some()
            } else {
                it.key
                    .map_or(!is_source, |key| self.layout.strands(key, it.partition))
            };
            if is_in_the_way {
                *counts.entry(it.partition).or_default() += 1;
            }
        })?;
        let places: Vec<_> = counts
            .iter()
            .map(|(on, count)| format!("`{count}` in `{topic}/{on}`"))
            .collect();
        let (what, more) = if is_source {
            (
                "records of keys that move are unread",
                "; if the source grew twice, follow the first growth with `--partitions`; if `start` passes them over, `--accept-misplaced`",
            )
        } else {
            ("records wait", "")
        };
        Ok((!places.is_empty()).then(|| {
            format!(
                "{what}: {}\nhint: run the workers until they are handled{more}",
                places.join(", ")
            )
        }))
    }
}

impl Report {
    fn print(&self, output: Output, out: &mut dyn Write) -> std::io::Result<()> {
        if output == Output::Json {
            return writeln!(out, "{}", serde_json::to_string_pretty(self)?);
        }
        let Self {
            partitions,
            keys,
            moved,
            held,
            merged,
            copied,
            ..
        } = self;
        writeln!(
            out,
            "{partitions} partitions: {moved} of {keys} keys move, with {held} held records"
        )?;
        writeln!(
            out,
            "{merged} merged from several tasks, {copied} copied to all for want of a record key"
        )?;
        self.refusals
            .iter()
            .try_for_each(|refusal| writeln!(out, "refuse: {refusal}"))
    }
}
