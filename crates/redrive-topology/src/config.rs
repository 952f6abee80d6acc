//! The complete configuration of one pipeline. The `redrive` crate does not export it, so a new
//! setting belongs here.

use crate::handler::{self, routes::origin};
use crate::model::{
    ClientLogin, HandlerSpec, HttpOptions, Pipeline, RegistryOptions, SchemaRegistry, TopicConfig,
    Topology, Unwrap,
};
use crate::tenants::TenantSettings;
use redrive_core::filter::Filter;
use redrive_core::options::{DefaultId, Options};
use redrive_core::policy::Policy;

/// Everything that the engine, the codec and the handler of a pipeline are built from.
#[derive(Clone)]
pub struct PipelineConfig {
    pub app: String,
    /// The part that a library user can edit.
    pub pipeline: Pipeline,
    pub engine: Options,
    /// Only records that match it reach the handler.
    pub filter: Option<Filter>,
    pub tenants: Option<TenantSettings>,
    pub http: HttpOptions,
    /// Whether static membership applies only if the process's instance is named explicitly.
    pub static_needs_name: bool,
    /// Whether `json-schema` keys and values are read without validation.
    pub skips_schema_validation: bool,
    /// The envelope that is removed from keys and values.
    pub unwrap: Option<Unwrap>,
    /// The overrides for the settings of internal topics.
    pub topic_config: TopicConfig,
    /// `None` if the topology has no registry or the pipeline uses no schema.
    pub registry: Option<(SchemaRegistry, RegistryOptions)>,
}

/// An edit of the topology has separated a pipeline from settings that it must not run without.
#[derive(Debug, thiserror::Error)]
#[error(
    "pipeline `{name}` is not in the topology file, and would run without the {setting} of `{replaced}`, which it replaces\n\
     hint: rename or replace `{replaced}` in the file, or leave its `policy.name` unchanged"
)]
pub struct LostSetting {
    name: String,
    replaced: String,
    setting: &'static str,
}

impl PipelineConfig {
    /// Builds the configuration of each pipeline, in the order of `topology.pipelines`.
    pub fn all(topology: &Topology) -> Result<Vec<Self>, LostSetting> {
        let (mut removed, mut added) = (topology.settings.clone(), Vec::new());
        for pipeline in &topology.pipelines {
            match Self::compiled(topology, pipeline) {
                Some(compiled) => drop(removed.remove(&compiled.pipeline.name)),
                None => added.push(pipeline),
            }
        }
        for pipeline in added {
            removed
                .values()
                .filter(|old| {
                    old.pipeline.source == pipeline.source || old.pipeline.group == pipeline.group
                })
                .try_for_each(|old| old.check_replacement(pipeline))?;
        }
        let pipelines = topology.pipelines.iter();
        Ok(pipelines.map(|it| Self::of(topology, it)).collect())
    }

    /// Combines the settings from the file with the current values of the public fields.
    pub fn of(topology: &Topology, pipeline: &Pipeline) -> Self {
        let mut config = Self::with_defaults(&topology.app, pipeline);
        if let Some(compiled) = Self::compiled(topology, pipeline) {
            update_policy(&mut config.pipeline, &compiled.pipeline.policy);
            config = Self {
                app: config.app,
                pipeline: config.pipeline,
                ..compiled.clone()
            };
            config.follow_url(&compiled.pipeline, topology);
            // Copies of one pipeline must not share idempotency keys.
            if let DefaultId::Unique { scope } = &mut config.engine.default_id
                && pipeline.name != compiled.pipeline.name
            {
                *scope = format!("{}.{}", config.app, pipeline.name);
            }
        }
        if let Some(registry) = &topology.schema_registry
            && pipeline.uses_schemas()
        {
            config.registry = Some((registry.clone(), topology.registry_options.clone()));
        }
        config
    }

    /// The configuration of a pipeline that does not come from a topology file.
    pub fn with_defaults(app: &str, pipeline: &Pipeline) -> Self {
        Self {
            app: app.to_owned(),
            pipeline: pipeline.clone(),
            engine: Options::default(),
            filter: None,
            tenants: None,
            http: HttpOptions::default(),
            static_needs_name: false,
            skips_schema_validation: false,
            unwrap: None,
            topic_config: TopicConfig::default(),
            registry: None,
        }
    }

    /// Finds the compiler's result. The policy of a renamed pipeline still has the original name.
    fn compiled<'a>(topology: &'a Topology, pipeline: &Pipeline) -> Option<&'a Self> {
        let names = [&pipeline.name, &pipeline.policy.name].into_iter();
        let found = names.filter_map(|name| topology.settings.get(name));
        // Either the name or the policy may have been taken from another pipeline.
        found.min_by_key(|it| it.pipeline.group != pipeline.group)
    }

    /// Moves the routes on the handler's server along with an edited `url`.
    fn follow_url(&mut self, compiled: &Pipeline, topology: &Topology) {
        let (HandlerSpec::Http(old), HandlerSpec::Http(new)) =
            (&compiled.handler, &self.pipeline.handler)
        else {
            return;
        };
        let (old, new) = (origin(&old.url), origin(&new.url));
        for route in self
            .http
            .routes
            .iter_mut()
            .filter(|it| origin(&it.url) == old)
        {
            for text in route.literals.iter_mut().take(1).chain([&mut route.url]) {
                *text = text.replacen(old, new, 1);
            }
        }
        // A copy must not send the original's credentials to another server.
        let has_original = topology.pipelines.iter().any(|it| it.name == compiled.name);
        if old != new && has_original && self.pipeline.name != compiled.name {
            (self.http.login, self.http.signing_secrets) = Default::default();
        }
    }

    fn check_replacement(&self, new: &Pipeline) -> Result<(), LostSetting> {
        let http = &self.http;
        let has_login = http.login != ClientLogin::default() || !http.signing_secrets.is_empty();
        let setting = match matches!(new.handler, HandlerSpec::Http(_)) {
            _ if self.filter.is_some() => "filter",
            _ if self.tenants.is_some() => "tenants",
            _ if self.unwrap.is_some() => "`unwrap` setting",
            true if !http.routes.is_empty() => "routes",
            true if http.body_part.is_some() => "body",
            true if has_login => "login settings",
            _ => return Ok(()),
        };
        Err(LostSetting {
            name: new.name.clone(),
            replaced: self.pipeline.name.clone(),
            setting,
        })
    }
}

/// The policy has copies of some fields of its pipeline. Updates those that were not edited
/// themselves.
fn update_policy(pipeline: &mut Pipeline, compiled: &Policy) {
    macro_rules! update {
        ($($field:ident).+, $value:expr) => {
            if pipeline.policy.$($field).+ == compiled.$($field).+ {
                pipeline.policy.$($field).+ = $value;
            }
        };
    }
    let tiers = pipeline.tiers.iter();
    let topics = tiers.clone().chain(&pipeline.drained);
    let outputs = pipeline.outputs.clone();
    update!(source, pipeline.source.clone());
    update!(control, pipeline.control.name.clone());
    update!(replay, pipeline.replay.name.clone());
    update!(tiers, topics.map(|tier| tier.topic.name.clone()).collect());
    update!(ladder.delays, tiers.map(|tier| tier.delay).collect());
    update!(outputs.main, pipeline.output.clone());
    update!(outputs.named, outputs.into_iter().collect());
    // A Rust handler has no limits of its own, and keeps those in the policy.
    if matches!(pipeline.handler, HandlerSpec::Http(_)) {
        update!(handler_timeout, handler::timeout(&pipeline.handler));
        update!(concurrency, handler::concurrency(&pipeline.handler));
    }
}
