//! Plans the changes that make the cluster's topics match a topology.

use std::collections::{BTreeMap, BTreeSet};
use std::num::NonZeroU32;

use serde::Serialize;

use crate::admin::fallback::Leeway;
use crate::admin::footprint::Footprint;
use crate::admin::own_topic::{OwnSpec, RETENTION_MS, TIMESTAMP_TYPE};
use crate::admin::topic_spec;
use crate::admin::topic_spec::{ROOM_FOR_HEADERS, TopicKind, TopicSpec};
use crate::drained::Drained;
use redrive_core::record::position::TopicName;
use redrive_core::text::count::{agreeing, counted};
use redrive_topology::model::{IdBasis, Pipeline, Topology};

pub use input::MatchedSource;

mod existing;
mod input;
pub(crate) mod retention;
pub(super) mod safety;

/// With fewer replicas, losing one broker stops a pipeline or loses records.
const SAFE_REPLICATION: usize = 3;

/// The coordinator takes a partition without a leader for a deleted one (KAFKA-20734). With one replica, each
/// restart of its broker leaves the partition without a leader, while the rest of the cluster continues to commit.
const SKIPPED_MARKERS: &str = "; while a partition has no leader, Kafka skips its transaction markers, \
    so committed records can be lost or block `read_committed` consumers";

/// The largest record batch of a topic, after compression.
pub const MAX_MESSAGE_BYTES: &str = "max.message.bytes";

/// Ends every message about a missing ACL.
const ACL_HINT: &str = "`redrive acls` lists the required ACLs";

/// A topic as the brokers describe it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum TopicDescription {
    Missing,
    Present {
        partitions: usize,
        /// The lowest replica count of any partition.
        replicas: usize,
        /// Its settings, the broker's defaults included.
        config: BTreeMap<String, String>,
    },
    /// It exists, but the brokers do not return its settings.
    ConfigHidden {
        partitions: usize,
        /// The broker's error.
        detail: String,
    },
    /// The topic cannot be described.
    Hidden {
        detail: String,
    },
}

impl TopicDescription {
    /// Returns the partition count, or 0 if the topic is not visible.
    pub(super) fn partitions(&self) -> usize {
        match self {
            Self::Present { partitions, .. } | Self::ConfigHidden { partitions, .. } => *partitions,
            Self::Missing | Self::Hidden { .. } => 0,
        }
    }

    /// Returns the topic's `max.message.bytes`.
    pub(super) fn max_message_bytes(&self) -> Option<usize> {
        match self {
            Self::Present { config, .. } => config.get(MAX_MESSAGE_BYTES)?.parse().ok(),
            Self::Missing | Self::ConfigHidden { .. } | Self::Hidden { .. } => None,
        }
    }
}

/// The planned change for every topic of a topology.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct TopicPlan {
    steps: Vec<PlannedChange>,
    raises: Vec<Raise>,
    warnings: Vec<SettingWarning>,
    footprint: Option<Footprint>,
    sources: Vec<MatchedSource>,
    /// The warnings about unsafe overrides and missing replicas, which workers also log.
    #[serde(skip)]
    risks: Vec<SettingWarning>,
    /// By topic name.
    #[serde(skip)]
    leeway: BTreeMap<String, Leeway>,
}

/// A setting of one of redrive's own topics that is too low.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Raise {
    pub topic: String,
    pub setting: &'static str,
    pub from: i64,
    /// -1 is an unlimited retention.
    pub to: i64,
    /// Whether workers refuse to start until it is raised.
    #[serde(skip)]
    pub is_required: bool,
}

impl Raise {
    /// What is wrong until the setting is raised.
    pub fn shortfall(&self) -> String {
        let Self {
            setting, from, to, ..
        } = self;
        let need = match *setting {
            MAX_MESSAGE_BYTES => "the largest records need",
            RETENTION_MS if self.is_required => "the topology needs",
            RETENTION_MS => "to outlast a long stop, waiting records and open cases need",
            _ => "to be as durable as in the source, records need",
        };
        format!("`{setting}` is {from}, but {need} {to}")
    }
}

/// The planned change for one topic.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct PlannedChange {
    pub pipeline: String,
    /// The topic's role in the pipeline.
    pub role: String,
    pub topic: String,
    #[serde(flatten)]
    pub change: TopicAction,
}

impl PlannedChange {
    /// The name of the lane in which the tasks of a pipeline with this `source` read the topic.
    pub fn lane(&self, source: &TopicName) -> Option<&str> {
        let role = self.role.as_str();
        if self.topic == source.as_str() {
            return Some("source");
        }
        (["control", "replay"].contains(&role) || role.starts_with("retry.")).then_some(role)
    }
}

/// The action to take on a topic.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[serde(tag = "action", content = "detail", rename_all = "kebab-case")]
pub enum TopicAction {
    /// The topic is correct.
    Keep { partitions: usize },
    /// The topology no longer has this tier. Its records are delivered, and nothing is written to
    /// it.
    Drain {
        partitions: usize,
        /// An upper bound of the lag, including transaction markers. `None` if it was not fetched.
        waiting: Option<u64>,
    },
    /// The topic is missing.
    Create(NewTopicSpec),
    /// The topic has too few partitions.
    Grow { from: usize, to: usize },
    /// A topic of a pipeline with `sources` has too few partitions. It may grow only while no copier runs.
    Hold { from: usize, to: usize },
    /// The topic is misconfigured, and its owner must fix it.
    Refuse(Vec<Problem>),
}

/// The specification of a topic to create.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct NewTopicSpec {
    pub partitions: usize,
    /// The replication factor. `None` uses the broker's default.
    pub replication: Option<u16>,
    pub config: BTreeMap<String, String>,
}

/// Why a topic cannot be used.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Problem {
    /// What is wrong, with the numbers.
    pub text: String,
    pub hint: Option<String>,
}

/// A setting that works but is not recommended.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct SettingWarning {
    /// The topic, or the group.
    pub topic: String,
    pub text: String,
}

/// The overall result of a plan.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum PlanVerdict {
    /// No change is needed.
    Nothing,
    /// Topics have to be created or altered.
    Changes,
    /// A problem needs an operator.
    Refused,
}

impl TopicPlan {
    /// Compares the required topics with the existing ones.
    pub(super) fn of(
        topology: &Topology,
        drained: &Drained,
        found: &BTreeMap<TopicName, TopicDescription>,
    ) -> Self {
        Self::assuming(topology, drained, found, |pipeline| {
            let sources = input::sources_of(pipeline, found);
            sources
                .filter_map(|(_, description)| description.max_message_bytes())
                .max()
        })
    }

    /// `largest_source` returns the highest `max.message.bytes` of a pipeline's `sources`.
    pub(super) fn assuming(
        topology: &Topology,
        drained: &Drained,
        found: &BTreeMap<TopicName, TopicDescription>,
        largest_source: impl Fn(&Pipeline) -> Option<usize>,
    ) -> Self {
        let specs = topic_spec::topics(topology, drained);
        let mut inputs = BTreeMap::new();
        let mut followed = found.clone();
        for pipeline in &topology.pipelines {
            if let Some(size) =
                input::InputSize::of(pipeline, &specs, found, largest_source(pipeline))
            {
                followed.insert(pipeline.source.clone(), size.planned.clone());
                inputs.insert(pipeline.source.clone(), size);
            }
        }
        let mut plan = Self {
            steps: Vec::new(),
            raises: Vec::new(),
            warnings: Vec::new(),
            footprint: Footprint::of(&specs, &followed),
            sources: Vec::new(),
            risks: Vec::new(),
            leeway: BTreeMap::new(),
        };
        let limit_of = |source: &TopicName| match inputs.get(source) {
            Some(input) => input.largest_source,
            None => found.get(source)?.max_message_bytes(),
        };
        let sources = topology.pipelines.iter().map(|pipeline| &pipeline.source);
        let highest_limit = sources.filter_map(limit_of).max();
        for wanted in specs {
            let missing = TopicDescription::Missing;
            let here = found.get(&wanted.topic).unwrap_or(&missing);
            let change = match &wanted.kind {
                TopicKind::Foreign => foreign(&wanted, here),
                TopicKind::Drained(source) => drain(here, followed.get(source).unwrap_or(&missing)),
                TopicKind::Own(spec) => {
                    let copied = inputs.get(&wanted.topic).map(|input| &input.sources);
                    let source = spec.shape.source().map(|source| {
                        (source, copied.or(followed.get(source)).unwrap_or(&missing))
                    });
                    let limit = spec.shape.source().map_or(highest_limit, limit_of);
                    plan.leeway
                        .insert(wanted.topic.to_string(), leeway(&wanted, spec, limit));
                    plan.raises
                        .extend(existing::raise(&wanted.topic, spec, source, here));
                    let too_small = existing::below_source(spec, source, here);
                    for text in spec.risks().into_iter().chain(too_small) {
                        plan.add_warning(wanted.topic.as_str(), text);
                        plan.risks.extend(plan.warnings.last().cloned());
                    }
                    existing::own(spec, source, here)
                }
            };
            let pipeline = topology
                .pipelines
                .iter()
                .find(|pipeline| pipeline.name == wanted.pipeline);
            // A running copier keeps its partition count, so its successor would reorder keys.
            let has_sources = pipeline.is_some_and(|pipeline| pipeline.policy.sources.is_some());
            let change = if let TopicAction::Grow { from, to } = change
                && has_sources
            {
                TopicAction::Hold { from, to }
            } else {
                change
            };
            plan.warn(&wanted, here, &change);
            plan.steps.push(PlannedChange {
                pipeline: wanted.pipeline,
                role: wanted.role,
                topic: wanted.topic.as_str().to_owned(),
                change,
            });
        }
        for pipeline in &topology.pipelines {
            plan.add_sources(pipeline, found);
        }
        plan.warnings
            .extend(drained.shadowed().iter().map(|(topic, other)| SettingWarning {
                topic: topic.as_str().to_owned(),
                text: format!(
                    "is named like a tier that uses the topic `{other}`; its records are not read"
                ),
            }));
        plan
    }

    /// Adds the topics that match the pipeline's `sources`, and the warnings about them.
    fn add_sources(&mut self, pipeline: &Pipeline, found: &BTreeMap<TopicName, TopicDescription>) {
        let (matched, warnings) = input::inspect(pipeline, found);
        self.sources.extend(matched);
        self.warnings.extend(warnings);
        for (topic, source) in input::sources_of(pipeline, found) {
            self.warn_of_append_time(pipeline, topic, source);
        }
    }

    /// Turns every `Hold` into a `Grow`, for a caller that repartitions the state.
    pub fn released(mut self) -> Self {
        for step in &mut self.steps {
            if let TopicAction::Hold { from, to } = step.change {
                step.change = TopicAction::Grow { from, to };
            }
        }
        self
    }

    /// Returns the partition count of a topic that needs no change.
    pub fn kept(&self, topic: &TopicName) -> Option<NonZeroU32> {
        let step = self
            .steps
            .iter()
            .find(|step| step.topic == topic.as_str())?;
        let TopicAction::Keep { partitions } = step.change else {
            return None;
        };
        NonZeroU32::new(partitions.try_into().ok()?)
    }

    /// Every topic, in the topology's order.
    pub fn steps(&self) -> &[PlannedChange] {
        &self.steps
    }

    /// The size of redrive's own topics after the plan. `None` if a source is not visible.
    pub const fn footprint(&self) -> Option<Footprint> {
        self.footprint
    }

    /// The topics that the pipelines with `sources` read.
    pub fn sources(&self) -> &[MatchedSource] {
        &self.sources
    }

    /// The settings that are to be raised.
    pub fn raises(&self) -> &[Raise] {
        &self.raises
    }

    /// The topics to create.
    pub(super) fn creations(&self) -> BTreeMap<&str, &NewTopicSpec> {
        let mut topics = BTreeMap::new();
        for step in &self.steps {
            if let TopicAction::Create(new) = &step.change {
                topics.entry(step.topic.as_str()).or_insert(new);
            }
        }
        topics
    }

    /// The topics to grow, each with its new partition count.
    pub(super) fn growths(&self) -> BTreeMap<&str, usize> {
        let mut topics = BTreeMap::new();
        for step in &self.steps {
            if let TopicAction::Grow { to, .. } = step.change {
                topics.insert(step.topic.as_str(), to);
            }
        }
        topics
    }

    pub(super) fn take_raises(&mut self) -> Vec<Raise> {
        std::mem::take(&mut self.raises)
    }

    pub(super) fn add_raise(&mut self, raise: Raise) {
        self.raises.push(raise);
    }

    /// Replaces the planned change of a topic.
    pub(super) fn replace(&mut self, topic: &str, change: &TopicAction) {
        for step in self.steps.iter_mut().filter(|step| step.topic == topic) {
            step.change = change.clone();
        }
    }

    pub(super) fn leeway(&self, topic: &str) -> Leeway {
        self.leeway.get(topic).cloned().unwrap_or_default()
    }

    pub(super) fn risks(&self) -> &[SettingWarning] {
        &self.risks
    }

    pub(super) fn steps_mut(&mut self) -> &mut [PlannedChange] {
        &mut self.steps
    }

    pub fn warnings(&self) -> &[SettingWarning] {
        &self.warnings
    }

    /// Returns the steps that need a change or are refused.
    pub(crate) fn open(&self) -> impl Iterator<Item = &PlannedChange> {
        self.steps.iter().filter(|step| {
            !matches!(
                step.change,
                TopicAction::Keep { .. } | TopicAction::Drain { .. }
            )
        })
    }

    /// The topics that are to grow, each with its new partition count.
    pub(super) fn increases(&self) -> Vec<(String, usize)> {
        let increase = |step: &PlannedChange| {
            let TopicAction::Grow { to, .. } = step.change else {
                return None;
            };
            Some((step.topic.clone(), to))
        };
        self.steps.iter().filter_map(increase).collect()
    }

    /// Returns whether every pending step only adds partitions to redrive's own topics.
    pub(super) fn only_grows(&self) -> bool {
        let grows = |step: &PlannedChange| {
            matches!(
                step.change,
                TopicAction::Grow { .. } | TopicAction::Hold { .. }
            )
        };
        self.open().all(grows) && !self.raises.iter().any(|raise| raise.is_required)
    }

    /// Returns whether a step is refused because of a missing ACL.
    pub(super) fn lacks_acl(&self) -> bool {
        let is_acl = |problem: &Problem| {
            problem
                .hint
                .as_ref()
                .is_some_and(|hint| hint.ends_with(ACL_HINT))
        };
        self.open().any(|step| {
            matches!(&step.change, TopicAction::Refuse(problems) if problems.iter().any(is_acl))
        })
    }

    pub fn verdict(&self) -> PlanVerdict {
        let least = if self.raises.is_empty() {
            PlanVerdict::Nothing
        } else {
            PlanVerdict::Changes
        };
        self.open()
            .fold(least, |so_far, step| match (&step.change, so_far) {
                (TopicAction::Refuse(_) | TopicAction::Hold { .. }, _)
                | (_, PlanVerdict::Refused) => PlanVerdict::Refused,
                (TopicAction::Keep { .. } | TopicAction::Drain { .. }, so_far) => so_far,
                (
                    TopicAction::Create(_) | TopicAction::Grow { .. },
                    PlanVerdict::Nothing | PlanVerdict::Changes,
                ) => PlanVerdict::Changes,
            })
    }

    pub(super) fn add_warning(&mut self, about: &str, text: String) {
        self.warnings.push(SettingWarning {
            topic: about.to_owned(),
            text,
        });
    }

    /// Content ids include the timestamp, which such a topic replaces in every record that it receives.
    fn warn_of_append_time(
        &mut self,
        pipeline: &Pipeline,
        topic: &TopicName,
        source: &TopicDescription,
    ) {
        if pipeline.id_basis() == IdBasis::Content
            && let TopicDescription::Present { config, .. } = source
            && config
                .get(TIMESTAMP_TYPE)
                .is_some_and(|timestamp_type| timestamp_type == "LogAppendTime")
        {
            let text = format!(
                "`{TIMESTAMP_TYPE}` is `LogAppendTime`, so records that are mirrored into this topic get new content ids \
                 in pipeline `{}`; use `CreateTime` on both clusters, or set `identity.operation-id`",
                pipeline.name
            );
            self.add_warning(topic.as_str(), text);
        }
    }

    fn warn(&mut self, wanted: &TopicSpec, here: &TopicDescription, change: &TopicAction) {
        if let (TopicKind::Own(spec), TopicDescription::Present { config, .. }) =
            (&wanted.kind, here)
        {
            for text in existing::advice(spec, config) {
                self.add_warning(wanted.topic.as_str(), text);
            }
        }
        if let (TopicKind::Foreign, TopicDescription::ConfigHidden { detail, .. }) =
            (&wanted.kind, here)
        {
            self.add_warning(wanted.topic.as_str(), unknown_limit(detail));
        }
        let replicas = match (change, here) {
            (TopicAction::Create(new), _) => new.replication.map(usize::from),
            (
                TopicAction::Keep { .. } | TopicAction::Grow { .. } | TopicAction::Hold { .. },
                TopicDescription::Present { replicas, .. },
            ) => Some(*replicas),
            (
                TopicAction::Keep { .. }
                | TopicAction::Grow { .. }
                | TopicAction::Hold { .. }
                | TopicAction::Refuse(_)
                | TopicAction::Drain { .. },
                _,
            ) => None,
        };
        if let Some(replicas) = replicas.filter(|replicas| *replicas < SAFE_REPLICATION) {
            let mut text = format!(
                "replication factor is {replicas}; {SAFE_REPLICATION} is recommended for production"
            );
            let is_output = wanted.kind == TopicKind::Foreign && wanted.role != "source";
            if is_output && replicas == 1 {
                text.push_str(SKIPPED_MARKERS);
            }
            self.add_warning(wanted.topic.as_str(), text);
        }
    }
}

impl PlannedChange {
    /// Formats the step as one line.
    pub(crate) fn format_summary(&self) -> String {
        let Self {
            role,
            topic,
            change,
            ..
        } = self;
        match change {
            TopicAction::Keep { partitions } => {
                format!(
                    "keep {topic} ({role}): {}",
                    counted(partitions, "partition")
                )
            }
            TopicAction::Drain {
                partitions,
                waiting,
            } => {
                format!(
                    "drain {topic} ({role}): {}",
                    format_drained(*partitions, *waiting)
                )
            }
            TopicAction::Create(new) => {
                format!("create {topic} ({role}): {}", new.format_summary())
            }
            TopicAction::Grow { from, to } => {
                format!("grow {topic} ({role}): from {from} to {to} partitions")
            }
            TopicAction::Hold { from, to } => {
                let (text, hint) = format_held(*from, *to);
                format!("hold {topic} ({role}): {text}; {hint}")
            }
            TopicAction::Refuse(problems) => {
                let list: Vec<_> = problems
                    .iter()
                    .map(|problem| problem.text.as_str())
                    .collect();
                format!("refuse {topic} ({role}): {}", list.join("; "))
            }
        }
    }
}

impl NewTopicSpec {
    /// Formats the partition count and settings.
    pub fn format_summary(&self) -> String {
        let mut text = counted(self.partitions, "partition");
        if let Some(replication) = self.replication {
            text.push_str(&format!(", {}", counted(replication, "replica")));
        }
        for (name, value) in &self.config {
            text.push_str(&format!(", {name}={value}"));
        }
        text
    }
}

/// Describes a [`TopicAction::Hold`], and returns the hint for it.
pub fn format_held(from: usize, to: usize) -> (String, &'static str) {
    let text = format!(
        "has {}, but `topics.partitions` or the input topic needs {to}: keys would move to other partitions, away from their earlier records and their state",
        counted(from, "partition")
    );
    (text, "stop the workers, then run `redrive topics grow`")
}

/// Describes a tier that is being drained.
pub fn format_drained(partitions: usize, waiting: Option<u64>) -> String {
    let waits = match waiting {
        None => String::new(),
        Some(0) => ", no pending records: it can be deleted".to_owned(),
        Some(waiting) => format!(
            ", up to {}",
            agreeing(waiting, "record waits", "records wait")
        ),
    };
    counted(partitions, "partition") + &waits
}

/// The warning for a source or output whose settings the brokers do not return.
pub(super) fn unknown_limit(detail: &str) -> String {
    format!(
        "cannot read `{MAX_MESSAGE_BYTES}` without the ACL DESCRIBE_CONFIGS on this topic: {detail}; {ACL_HINT}"
    )
}

/// `source_limit` is a `max.message.bytes` that the cluster is known to accept.
fn leeway(wanted: &TopicSpec, spec: &OwnSpec, source_limit: Option<usize>) -> Leeway {
    let mut fixed: BTreeSet<String> = spec.overrides.keys().cloned().collect();
    // Dead letters must not outlive their cases, and their retention is often a legal limit.
    if wanted.role == "dlq" {
        fixed.insert(RETENTION_MS.to_owned());
    }
    let least_bytes = if fixed.contains(MAX_MESSAGE_BYTES) {
        None
    } else {
        // The operator tools write batches of this size.
        source_limit.map(|limit| limit.max(ROOM_FOR_HEADERS))
    };
    Leeway {
        least_bytes,
        fixed,
        ..Leeway::default()
    }
}

fn drain(here: &TopicDescription, source: &TopicDescription) -> TopicAction {
    match here {
        TopicDescription::Present { partitions, .. }
        | TopicDescription::ConfigHidden { partitions, .. } => {
            if *partitions < source.partitions() {
                TopicAction::Grow {
                    from: *partitions,
                    to: source.partitions(),
                }
            } else {
                TopicAction::Drain {
                    partitions: *partitions,
                    waiting: None,
                }
            }
        }
        // The topic was deleted after it was listed.
        TopicDescription::Missing => TopicAction::Drain {
            partitions: 0,
            waiting: Some(0),
        },
        TopicDescription::Hidden { detail } => TopicAction::Refuse(vec![hidden(detail)]),
    }
}

fn foreign(wanted: &TopicSpec, here: &TopicDescription) -> TopicAction {
    match here {
        TopicDescription::Present { partitions, .. }
        | TopicDescription::ConfigHidden { partitions, .. } => TopicAction::Keep {
            partitions: *partitions,
        },
        TopicDescription::Missing => TopicAction::Refuse(vec![Problem {
            text: format!("the {} topic does not exist", wanted.role),
            hint: Some(
                "redrive creates only its own topics; create it, or correct its name".to_owned(),
            ),
        }]),
        TopicDescription::Hidden { detail } => TopicAction::Refuse(vec![hidden(detail)]),
    }
}

/// Returns the hint for a missing ACL.
pub(super) fn grant(what: &str) -> String {
    format!("grant {what}; {ACL_HINT}")
}

fn hidden(detail: &str) -> Problem {
    Problem {
        text: format!(
            "cannot be described without the ACLs DESCRIBE and DESCRIBE_CONFIGS: {detail}"
        ),
        hint: Some(grant("both on the topic")),
    }
}

#[cfg(test)]
mod tests;
