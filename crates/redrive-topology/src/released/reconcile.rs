//! Converts a released topology, whose public fields a library user may have edited.

use std::collections::BTreeMap;

use super::{Pipeline, Topology};
use crate::config::PipelineConfig;
use crate::handler::{self, routes::origin};
use crate::model::{self, ClientLogin, HandlerSpec, Start};
use crate::sources;
use redrive_core::config::options::DefaultId;
use redrive_core::config::policy::Policy;

/// An edit of the topology has separated a pipeline from settings that it must not run without.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub struct LostSetting(String);

impl LostSetting {
    fn by_replacement(name: &str, replaced: &str, setting: &str) -> Self {
        Self(format!(
            "pipeline `{name}` is not in the topology file, and would run without the {setting} of `{replaced}`, which it replaces\n\
             hint: rename or replace `{replaced}` in the file, or leave its `policy.name` unchanged"
        ))
    }
}

/// Builds the topology that runs, in which each pipeline has its settings from the file.
pub fn reconcile(topology: &Topology) -> Result<model::Topology, LostSetting> {
    let mut removed = topology.settings.clone();
    let mut added = Vec::new();
    for pipeline in &topology.pipelines {
        match compiled(topology, pipeline) {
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
            .try_for_each(|old| check_replacement(old, pipeline))?;
    }
    let configs = topology.pipelines.iter().map(|it| config_of(topology, it));
    let mut configs: Vec<_> = configs.collect();
    check_inputs(&configs)?;
    configs
        .iter()
        .try_for_each(|it| check_consumer(&it.pipeline))?;
    sources::reserve(
        &mut configs,
        [&topology.audit, &topology.bulletins, &topology.jobs],
    );
    let (pipelines, settings) = configs
        .into_iter()
        .map(|it| (it.pipeline.clone(), (it.pipeline.name.clone(), it)))
        .unzip();
    let Topology {
        app,
        kafka,
        http,
        oidc,
        token_headers,
        audit,
        bulletins,
        jobs,
        pipelines: _,
        log_level,
        tracing,
        schema_registry,
        registry_options,
        sha256,
        memory_budget,
        settings: _,
        fixed,
    } = topology.clone();
    Ok(model::Topology {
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
    })
}

/// Combines the settings from the file with the current values of the public fields.
pub fn config_of(topology: &Topology, pipeline: &Pipeline) -> PipelineConfig {
    let compiled = compiled(topology, pipeline);
    let base = compiled.map_or_else(Policy::default, |it| it.pipeline.policy.clone());
    let mut config = PipelineConfig::with_defaults(&topology.app, &pipeline.internal(base));
    if let Some(compiled) = compiled {
        update_policy(&mut config.pipeline, &compiled.pipeline.policy);
        config = PipelineConfig {
            app: config.app,
            pipeline: config.pipeline,
            ..compiled.clone()
        };
        update_sources(&mut config.pipeline, &compiled.pipeline);
        follow_url(&mut config, &compiled.pipeline, topology);
        // Only an HTTP handler can open a job.
        if !matches!(config.pipeline.handler, HandlerSpec::Http(_)) {
            config.accepted = None;
            config.pipeline.policy.jobs = None;
        }
        // Copies of one pipeline must not share idempotency keys.
        if let DefaultId::Unique { scope } | DefaultId::Content { scope, .. } =
            &mut config.pipeline.policy.default_id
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

/// Finds the compiler's result. The policy of a renamed pipeline still has the original name.
fn compiled<'a>(topology: &'a Topology, pipeline: &Pipeline) -> Option<&'a PipelineConfig> {
    let names = [&pipeline.name, &pipeline.policy.name].into_iter();
    let found = names.filter_map(|name| topology.settings.get(name));
    // Either the name or the policy may have been taken from another pipeline.
    found.min_by_key(|it| it.pipeline.group != pipeline.group)
}

/// Lets `sources` follow the edited fields. An edited `source` replaces it, because records must
/// not be copied into a topic of the user.
fn update_sources(pipeline: &mut model::Pipeline, compiled: &model::Pipeline) {
    if [&pipeline.source, &pipeline.policy.source] != [&compiled.source; 2] {
        pipeline.policy.sources = None;
    }
    let Some(settings) = pipeline
        .policy
        .sources
        .as_mut()
        .map(std::sync::Arc::make_mut)
    else {
        return;
    };
    settings.group = sources::group_of(&pipeline.group);
    if pipeline.start != compiled.start {
        settings.start_groups = match &pipeline.start {
            Start::Group(group) => vec![group.clone()],
            Start::Earliest | Start::Latest | Start::At(_) => Vec::new(),
        };
    }
}

/// Two pipelines with one input topic would copy every record into it twice.
fn check_inputs(configs: &[PipelineConfig]) -> Result<(), LostSetting> {
    let mut owners = BTreeMap::new();
    for PipelineConfig { pipeline, .. } in configs {
        if pipeline.policy.sources.is_some()
            && let Some(first) = owners.insert(&pipeline.source, &pipeline.name)
        {
            return Err(LostSetting::by_replacement(
                &pipeline.name,
                first,
                "`sources`",
            ));
        }
    }
    Ok(())
}

/// The released types show `handler.consumer` as a passthrough handler with an output.
fn check_consumer(pipeline: &model::Pipeline) -> Result<(), LostSetting> {
    let policy = &pipeline.policy;
    let is_intact = policy.sources.is_some()
        && policy.return_to().is_some()
        && policy.due.is_none()
        && !policy.order.keeps_state()
        && matches!(pipeline.handler, HandlerSpec::Passthrough(_));
    if policy.consumer.is_none() || is_intact {
        return Ok(());
    }
    Err(LostSetting(format!(
        "pipeline `{}` has `handler.consumer`, which cannot work with its edited source, handler, output, order or due header\n\
         hint: change these in the topology file",
        pipeline.name
    )))
}

/// Moves the routes on the handler's server along with an edited `url`.
fn follow_url(config: &mut PipelineConfig, compiled: &model::Pipeline, topology: &Topology) {
    let (HandlerSpec::Http(old), HandlerSpec::Http(new)) =
        (&compiled.handler, &config.pipeline.handler)
    else {
        return;
    };
    let old = origin(&old.url);
    let new = origin(&new.url);
    for route in config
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
    if old != new && has_original && config.pipeline.name != compiled.name {
        (config.http.login, config.http.signing_secrets) = Default::default();
    }
}

fn check_replacement(config: &PipelineConfig, new: &Pipeline) -> Result<(), LostSetting> {
    let http = &config.http;
    let has_login = http.login != ClientLogin::default() || !http.signing_secrets.is_empty();
    let setting = match matches!(new.handler, HandlerSpec::Http(_)) {
        _ if config.pipeline.policy.sources.is_some() && config.pipeline.source == new.source => {
            "`sources`"
        }
        _ if config.pipeline.policy.order.is_strict => "`strict` guard",
        _ if config.filter.is_some() => "filter",
        _ if config.tenants.is_some() => "tenants",
        _ if config.unwrap.is_some() => "`unwrap` setting",
        true if config.accepted.is_some() => "`accepted` setting",
        true if !http.routes.is_empty() => "routes",
        true if http.body_part.is_some() => "body",
        true if has_login => "login settings",
        _ => return Ok(()),
    };
    Err(LostSetting::by_replacement(
        &new.name,
        &config.pipeline.name,
        setting,
    ))
}

/// The policy has copies of some fields of its pipeline. Updates those that were not edited
/// themselves.
fn update_policy(pipeline: &mut model::Pipeline, compiled: &Policy) {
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
    update!(schedule.delays, tiers.map(|tier| tier.delay).collect());
    update!(outputs.main, pipeline.output.clone());
    update!(outputs.named, outputs.into_iter().collect());
    // A Rust handler has no limits of its own, and keeps those in the policy.
    if matches!(pipeline.handler, HandlerSpec::Http(_)) {
        update!(handler_timeout, handler::timeout(&pipeline.handler));
        update!(concurrency, handler::concurrency(&pipeline.handler));
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use redrive_core::released::policy::{Options, join};

    use super::*;
    use crate::environment::Process;

    #[test]
    fn token_headers_survive_the_released_topology() {
        let text = "edition = 2\napp = 'shop'\nkafka.bootstrap = ['k:1']\nhttp.admin-listen = ':9401'\n\
            http.oidc = { audience = 'redrive', issuer = 'https://id.example', roles.admin = 'a', token-headers = 'X-Token' }\n\
            [pipeline.p]\nsource = 'in'\nstart = 'earliest'\nhandler.http.url = 'https://h/'\nretry.tiers = ['5s']";
        let compiled = model::Topology::compile(text, "shop.toml", &Process).unwrap();
        let topology = reconcile(&compiled.into()).unwrap();
        let names = Vec::from_iter(model::TokenHeaders::of(&topology).names());
        assert_eq!(names, ["x-token"]);
    }

    #[test]
    fn settings_that_the_released_policy_lacks_survive_an_edit_of_it() {
        let text = "edition = 2\napp = 'shop'\nkafka.bootstrap = 'localhost:9092'\n\
            [pipeline.orders]\nsource = 'orders'\nstart = 'latest'\nhandler.rust.name = 'orders'\n\
            retry.tiers = ['5s']\norder = { guard = 'latest', version = 'offset' }\n\
            workers.commit-order = 'key'\nidentity.default-id = 'content'\n";
        let compiled = model::Topology::compile(text, "shop.toml", &Process).unwrap();
        let mut expected = compiled.pipelines[0].policy.clone();
        let mut released = Topology::from(compiled);
        let policy = &mut released.pipelines[0].policy;
        assert_ne!(join(policy.clone(), Options::default()), expected);

        policy.deadline = Duration::from_secs(77);
        expected.deadline = policy.deadline;
        assert_eq!(reconcile(&released).unwrap().pipelines[0].policy, expected);
    }
}
