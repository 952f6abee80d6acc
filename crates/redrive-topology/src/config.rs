//! The complete configuration of one pipeline.

use crate::model::{
    Accepted, HttpOptions, Pipeline, RegistryOptions, RootBytes, SchemaRegistry, TopicConfig,
    Topology, Unwrap,
};
use crate::tenants::TenantSettings;
use redrive_core::record::filter::Filter;
use redrive_core::worker::data_warning::DataWarnings;

/// Everything that the engine, the codec and the handler of a pipeline are built from.
#[derive(Clone, Debug)]
pub struct PipelineConfig {
    pub app: String,
    pub pipeline: Pipeline,
    /// Only records that match it reach the handler.
    pub filter: Option<Filter>,
    pub tenants: Option<TenantSettings>,
    pub http: HttpOptions,
    /// How the jobs of an HTTP handler are polled. It is set together with the policy's `jobs`.
    pub accepted: Option<Accepted>,
    /// Whether static membership applies only if the process's instance is named explicitly.
    pub static_needs_name: bool,
    /// Whether `json-schema` keys and values are read without validation.
    pub skips_schema_validation: bool,
    /// Applies to keys, values and outputs.
    pub avro_root_bytes: RootBytes,
    /// Whether the JSON of a value names the record in an Avro union of several records.
    pub avro_union_names: bool,
    /// The envelope that is removed from keys and values.
    pub unwrap: Option<Unwrap>,
    /// The columns in which the null of an update stands for an unchanged value.
    pub null_means_unchanged: Vec<String>,
    /// The overrides for the settings of internal topics.
    pub topic_config: TopicConfig,
    /// `None` if the topology has no registry or the pipeline uses no schema.
    pub registry: Option<(SchemaRegistry, RegistryOptions)>,
    /// Collects the warnings of the codecs and handlers that are built from this value or its clones.
    pub data_warnings: DataWarnings,
}

impl PipelineConfig {
    /// The configuration of each pipeline, in the order of `topology.pipelines`.
    pub fn all(topology: &Topology) -> Vec<Self> {
        let pipelines = topology.pipelines.iter();
        pipelines
            .map(|pipeline| Self::of(topology, pipeline))
            .collect()
    }

    /// The configuration of one of the topology's pipelines.
    pub fn of(topology: &Topology, pipeline: &Pipeline) -> Self {
        let settings = topology.settings.get(&pipeline.name).cloned();
        let registry = if pipeline.uses_schemas() {
            topology.schema_registry.clone()
        } else {
            None
        };
        Self {
            app: topology.app.clone(),
            pipeline: pipeline.clone(),
            registry: registry.map(|registry| (registry, topology.registry_options.clone())),
            data_warnings: DataWarnings::default(),
            ..settings.unwrap_or_else(|| Self::with_defaults(&topology.app, pipeline))
        }
    }

    /// The configuration of a pipeline that does not come from a topology file.
    pub fn with_defaults(app: &str, pipeline: &Pipeline) -> Self {
        Self {
            app: app.to_owned(),
            pipeline: pipeline.clone(),
            filter: None,
            tenants: None,
            http: HttpOptions::default(),
            accepted: None,
            static_needs_name: false,
            skips_schema_validation: false,
            avro_root_bytes: RootBytes::default(),
            avro_union_names: false,
            unwrap: None,
            null_means_unchanged: Vec::new(),
            topic_config: TopicConfig::default(),
            registry: None,
            data_warnings: DataWarnings::default(),
        }
    }
}
