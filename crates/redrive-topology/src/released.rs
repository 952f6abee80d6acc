//! The released topology and pipeline. Add nothing here.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::path::Path;
use std::time::Duration;

use crate::config::PipelineConfig;
use crate::diagnostic::Diagnostics;
use crate::environment::Environment;
use crate::model::{
    self, Format, HandlerSpec, Http, HttpOptions, Kafka, LogLevel, Membership, Oidc, OwnTopic,
    Payload, RegistryOptions, SchemaRegistry, Start, Tier, TokenHeaders, TopicConfig,
    TopicSettings, Tracing, Unwrap, Workers,
};
use crate::restart_only::RestartOnlyValues;
use redrive_core::config::policy::{self, DuplicateInstances};
use redrive_core::record::filter::Filter;
use redrive_core::record::position::{TierIndex, TopicName};
use redrive_core::released::policy::{Options, Policy, overlay, split};
use redrive_core::released::position::Lane;

pub use reconcile::{LostSetting, config_of, reconcile};

mod reconcile;

/// One deployment: the Kafka connection and the pipelines.
///
/// ```no_run
/// # mod redrive { pub use redrive_topology::{environment::*, released::*}; }
/// use redrive::{Process, Topology};
///
/// let topology = Topology::load("topology.toml".as_ref(), &Process)?;
/// for pipeline in &topology.pipelines {
///     println!("{} reads {}", pipeline.name, pipeline.source);
/// }
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Topology {
    /// The prefix of every internal topic, consumer group and transactional id.
    pub app: String,
    /// The Kafka connection settings.
    pub kafka: Kafka,
    /// The HTTP listeners.
    pub http: Http,
    /// Only kept for [`reconcile`].
    pub(crate) oidc: Option<Oidc>,
    /// Only kept for [`reconcile`].
    pub(crate) token_headers: TokenHeaders,
    /// The audit topic, shared by all pipelines. It has one partition.
    pub audit: OwnTopic,
    /// The topic of worker heartbeats, shared by all pipelines. It has one partition.
    pub bulletins: OwnTopic,
    /// The topic of replay jobs and their progress, shared by all pipelines. It has one partition.
    pub jobs: OwnTopic,
    /// The pipelines, in the order of the file.
    pub pipelines: Vec<Pipeline>,
    /// The log level from the file. If `None`, the command line sets it.
    pub log_level: Option<LogLevel>,
    /// The span export settings. `None` disables tracing.
    pub tracing: Option<Tracing>,
    /// The schema registry, if one is configured.
    pub schema_registry: Option<SchemaRegistry>,
    /// Further settings of the schema registry.
    pub registry_options: RegistryOptions,
    /// The hexadecimal SHA-256 of the file's text. Referenced variables and files are not included.
    pub sha256: String,
    /// The memory budget of one process, in bytes. If `None`, it follows the cgroup's limit.
    pub memory_budget: Option<u64>,
    /// The pipelines as they were compiled, by name. [`config_of`] finds them again.
    pub(crate) settings: BTreeMap<String, PipelineConfig>,
    /// The values that need a restart to change.
    pub(crate) fixed: RestartOnlyValues,
}

/// A source topic, a handler, an optional output, a consumer group and the internal topics.
#[derive(Clone, Debug)]
pub struct Pipeline {
    /// The name in the topology file.
    pub name: String,
    /// The consumer group: `<app>.<name>`.
    pub group: String,
    /// The source topic.
    pub source: TopicName,
    /// The start position when there are no committed offsets.
    pub start: Start,
    /// The main output topic.
    pub output: Option<TopicName>,
    /// Additional outputs by name.
    pub outputs: BTreeMap<String, TopicName>,
    /// The format of source values.
    pub decode: Format,
    /// Other decoding and encoding settings.
    pub payload: Payload,
    /// The handler that processes the records.
    pub handler: HandlerSpec,
    /// The settings for the engine.
    pub policy: Policy,
    /// The line of the file on which each failure rule of the policy begins; 0 for the rule of
    /// `retry.transient-statuses`.
    pub rule_lines: Vec<usize>,
    /// The retry tiers, one for each delay of `policy.ladder` and in the same order.
    pub tiers: Vec<Tier>,
    /// Tiers with a custom topic name that are not in the retry schedule. They are drained if they
    /// exist.
    pub retired: Vec<Tier>,
    /// Tiers that exist in Kafka but are not in the retry schedule. They are read and never
    /// written. They are discovered at run time; see [`Pipeline::draining`].
    pub drained: Vec<Tier>,
    /// The dead letter topic.
    pub dead_letter: OwnTopic,
    /// The state topic.
    pub state: OwnTopic,
    /// The topic of the control lane.
    pub control: OwnTopic,
    /// The topic of the replay lane.
    pub replay: OwnTopic,
    /// The topic of case changes and control responses.
    pub cases: OwnTopic,
    /// The settings for creating internal topics.
    pub topics: TopicSettings,
    /// The worker threads and group settings.
    pub workers: Workers,
}

/// The result of [`Topology::settings`].
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct PipelineSettings {
    /// For the engine.
    pub engine: Options,
    /// Only records that match it reach the handler.
    pub filter: Option<Filter>,
    /// For an HTTP handler.
    pub http: HttpOptions,
    /// Whether static membership applies only if the process's instance is named explicitly.
    pub static_needs_name: bool,
    /// Whether `json-schema` keys and values are read without validation.
    pub skips_schema_validation: bool,
    /// The envelope that is removed from keys and values.
    pub unwrap: Option<Unwrap>,
    /// The overrides for the settings of internal topics.
    pub topic_config: TopicConfig,
}

impl From<model::Topology> for Topology {
    fn from(topology: model::Topology) -> Self {
        let model::Topology {
            app,
            kafka,
            http,
            oidc,
            token_headers,
            audit,
            bulletins,
            jobs,
            pipelines,
            log_level,
            tracing,
            schema_registry,
            registry_options,
            sha256,
            memory_budget,
            settings,
            fixed,
        } = topology;
        let pipelines = pipelines.into_iter().map(Pipeline::from).collect();
        Self {
            app,
            kafka,
            http,
            oidc,
            token_headers,
            audit,
            bulletins,
            jobs,
            pipelines,
            log_level,
            tracing,
            schema_registry,
            registry_options,
            sha256,
            memory_budget,
            settings,
            fixed,
        }
    }
}

impl From<model::Pipeline> for Pipeline {
    fn from(pipeline: model::Pipeline) -> Self {
        let model::Pipeline {
            name,
            group,
            source,
            start,
            output,
            outputs,
            decode,
            payload,
            handler,
            policy,
            rule_lines,
            tiers,
            retired,
            drained,
            dead_letter,
            state,
            control,
            replay,
            cases,
            topics,
            workers,
        } = pipeline;
        let (policy, _) = split(policy);
        Self {
            name,
            group,
            source,
            start,
            output,
            outputs,
            decode,
            payload,
            handler,
            policy,
            rule_lines,
            tiers,
            retired,
            drained,
            dead_letter,
            state,
            control,
            replay,
            cases,
            topics,
            workers,
        }
    }
}

/// Takes the fields as they are, and none of the settings that only the topology has.
impl From<&Pipeline> for model::Pipeline {
    fn from(pipeline: &Pipeline) -> Self {
        pipeline.internal(policy::Policy::default())
    }
}

impl Topology {
    /// Compiles the text of a topology file. `file` is its name in diagnostics.
    ///
    /// # Errors
    ///
    /// Returns the problems that can be detected without a broker, sorted by position.
    pub fn compile(
        text: &str,
        file: &str,
        environment: &dyn Environment,
    ) -> Result<Self, Diagnostics> {
        model::Topology::compile(text, file, environment).map(Self::from)
    }

    /// Reads and compiles a topology file.
    ///
    /// # Errors
    ///
    /// Fails like [`Topology::compile`], and also if the file cannot be read or is neither UTF-8
    /// nor UTF-16.
    pub fn load(file: &Path, environment: &dyn Environment) -> Result<Self, Diagnostics> {
        model::Topology::load(file, environment).map(Self::from)
    }

    /// Returns the keys that differ in `newer` and need a restart, such as
    /// `pipeline.orders.retry.tiers`.
    pub fn needs_restart_for<'a>(&'a self, newer: &'a Self) -> BTreeSet<&'a str> {
        self.fixed.changed_in(&newer.fixed)
    }

    /// Gives every pipeline these overrides, for a topology that is derived from another one.
    #[doc(hidden)]
    pub fn replace_topic_config(&mut self, config: &TopicConfig) {
        let settings = self.settings.values_mut();
        settings.for_each(|it| it.topic_config = config.clone());
    }

    /// Adapts the topology to a process whose instance name was derived, not set explicitly.
    pub fn for_unnamed_instance(mut self) -> Self {
        let mut pipelines = std::mem::take(&mut self.pipelines);
        for pipeline in &mut pipelines {
            if self.settings(pipeline).static_needs_name {
                pipeline.workers.membership = Membership::Dynamic;
                pipeline.policy.flow.twins = DuplicateInstances::Fences;
            }
        }
        Self { pipelines, ..self }
    }

    /// Returns the additional settings of `pipeline`.
    pub fn settings(&self, pipeline: &Pipeline) -> PipelineSettings {
        PipelineSettings::of(config_of(self, pipeline))
    }
}

impl Pipeline {
    /// Returns whether the pipeline decodes keys or values.
    pub fn decodes(&self) -> bool {
        model::Pipeline::from(self).decodes()
    }

    /// Returns whether the pipeline may need a schema registry.
    pub const fn uses_schemas(&self) -> bool {
        self.decode.has_schema()
            || self.payload.decode_key.has_schema()
            || self.payload.encode.is_some()
    }

    /// Returns the label of a lane, such as `source`, `control` or `retry.5s`.
    pub fn lane_label(&self, lane: Lane) -> &str {
        model::lane_label(lane.into(), |tier| self.tier(tier))
    }

    /// The topic of a lane of this pipeline.
    pub fn lane_topic(&self, lane: Lane) -> &TopicName {
        match lane {
            Lane::Source | Lane::Held => &self.source,
            Lane::Control => &self.control.name,
            Lane::Replay => &self.replay.name,
            Lane::Tier(tier) => self.tier(tier).map_or(&self.source, |it| &it.topic.name),
        }
    }

    /// Returns this pipeline with `tiers` set as the tiers to drain.
    #[must_use]
    pub fn draining(self, tiers: Vec<Tier>) -> Self {
        model::Pipeline::from(&self).draining(tiers).into()
    }

    /// Returns the delay if `topic` is named like a tier of this pipeline, even one that is not in
    /// the retry schedule.
    pub fn delay_of_tier_topic(&self, topic: &str) -> Option<Duration> {
        model::Pipeline::from(self).delay_of_tier_topic(topic)
    }

    fn tier(&self, tier: TierIndex) -> Option<&Tier> {
        self.tiers.iter().chain(&self.drained).nth(tier.index())
    }

    /// `base` supplies the settings that the released policy does not have.
    fn internal(&self, base: policy::Policy) -> model::Pipeline {
        let Self {
            name,
            group,
            source,
            start,
            output,
            outputs,
            decode,
            payload,
            handler,
            policy,
            rule_lines,
            tiers,
            retired,
            drained,
            dead_letter,
            state,
            control,
            replay,
            cases,
            topics,
            workers,
        } = self.clone();
        let policy = overlay(policy, base);
        model::Pipeline {
            name,
            group,
            source,
            start,
            output,
            outputs,
            decode,
            payload,
            handler,
            policy,
            rule_lines,
            tiers,
            retired,
            drained,
            dead_letter,
            state,
            control,
            replay,
            cases,
            topics,
            workers,
        }
    }
}

impl PipelineSettings {
    fn of(config: PipelineConfig) -> Self {
        Self {
            engine: split(config.pipeline.policy).1,
            filter: config.filter,
            http: config.http,
            static_needs_name: config.static_needs_name,
            skips_schema_validation: config.skips_schema_validation,
            unwrap: config.unwrap,
            topic_config: config.topic_config,
        }
    }
}

/// Part of the `Debug` output of [`Topology`], which prints the other fields itself.
impl fmt::Debug for PipelineConfig {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        PipelineSettings::of(self.clone()).fmt(f)
    }
}
