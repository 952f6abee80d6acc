//! Makes redrive's own topics as safe as their sources: replicas, `min.insync.replicas` and retention.

use std::collections::BTreeMap;

use crate::admin::TopicDescriptions;
use crate::admin::own_topic::{MIN_ISR, OwnSpec, RETENTION_MS};
use crate::admin::plan::retention::{self, Lifetime};
use crate::admin::plan::{
    NewTopicSpec, Raise, SettingWarning, TopicAction, TopicDescription, TopicPlan, existing, input,
};
use crate::admin::topic_spec::{self, TopicKind};
use crate::drained::Drained;
use redrive_topology::model::{Cleanup, Inherited, Pipeline, Topology};

/// The settings of a broker. Empty if the principal may not read them.
pub(crate) type BrokerSettings = BTreeMap<String, String>;

/// How many copies of a record the brokers keep.
#[derive(Clone, Copy, Debug, Default)]
struct Durability {
    replicas: u16,
    min_isr: u16,
}

/// Plans what the topology requires, and what it leaves to the sources.
pub(crate) fn plan(
    topology: &Topology,
    drained: &Drained,
    found: &TopicDescriptions,
    broker: &BrokerSettings,
) -> TopicPlan {
    // The rest is planned as if these raises were applied, so they come first.
    let mut found = found.clone();
    let mut required = Vec::new();
    for wanted in topic_spec::topics(topology, drained) {
        if let TopicKind::Own(spec) = &wanted.kind
            && let Some(TopicDescription::Present { config, .. }) = found.get_mut(&wanted.topic)
            && let Some(raise) = existing::least_retention(&wanted.topic, spec, config)
        {
            config.insert(RETENTION_MS.to_owned(), raise.to.to_string());
            required.push(raise);
        }
    }
    let mut plan = TopicPlan::of(topology, drained, &found);
    plan.raises.extend(required);
    follow_sources(&mut plan, topology, drained, &found, broker);
    plan
}

fn follow_sources(
    plan: &mut TopicPlan,
    topology: &Topology,
    drained: &Drained,
    found: &TopicDescriptions,
    broker: &BrokerSettings,
) {
    for wanted in topic_spec::topics(topology, drained) {
        let TopicKind::Own(spec) = &wanted.kind else {
            continue;
        };
        // A topic without a pipeline is shared, and has the settings of the first one.
        let users = topology.pipelines.iter();
        let users = users.filter(|user| wanted.pipeline.is_empty() || user.name == wanted.pipeline);
        let Some(first) = users.clone().next() else {
            continue;
        };
        let inherited = inherited(first, spec);
        let source = users
            .flat_map(|user| input::sources_of(user, found))
            .filter_map(|(_, source)| Durability::of(source))
            .fold(Durability::default(), Durability::max);
        let topic = wanted.topic.as_str();
        if let Some(new) = new_topic(plan, topic) {
            replicate(new, inherited, source, broker);
        } else if let Some(here) = found.get(&wanted.topic).and_then(Durability::of) {
            compare(plan, topic, inherited, source, here);
        }
    }
    for pipeline in &topology.pipelines {
        retain(plan, pipeline, drained, found, broker);
        check_hard_limits(plan, pipeline, found);
    }
}

impl Durability {
    fn of(topic: &TopicDescription) -> Option<Self> {
        let TopicDescription::Present {
            replicas, config, ..
        } = topic
        else {
            return None;
        };
        let replicas = u16::try_from(*replicas).ok()?;
        Some(Self {
            replicas,
            min_isr: number(config, MIN_ISR).unwrap_or(replicas.min(1)),
        })
    }

    fn max(self, other: Self) -> Self {
        Self {
            replicas: self.replicas.max(other.replicas),
            min_isr: self.min_isr.max(other.min_isr.min(other.replicas)),
        }
    }
}

fn inherited(pipeline: &Pipeline, spec: &OwnSpec) -> Inherited {
    let inherited = pipeline.topics.inherited;
    Inherited {
        min_isr: inherited.min_isr && !spec.overrides.contains_key(MIN_ISR),
        ..inherited
    }
}

/// Sets what the broker's defaults would leave below the source.
fn replicate(
    new: &mut NewTopicSpec,
    inherited: Inherited,
    source: Durability,
    broker: &BrokerSettings,
) {
    let default = number(broker, "default.replication.factor").unwrap_or(1);
    if inherited.replication && source.replicas > default {
        let written = number(&new.config, MIN_ISR).unwrap_or(1);
        new.replication = Some(source.replicas.max(written));
    }
    let min_isr = source.min_isr.min(new.replication.unwrap_or(default));
    if inherited.min_isr && min_isr > number(broker, MIN_ISR).unwrap_or(1) {
        new.config.insert(MIN_ISR.to_owned(), min_isr.to_string());
    }
}

/// Raises `min.insync.replicas` of an existing topic, and warns of missing replicas.
fn compare(
    plan: &mut TopicPlan,
    topic: &str,
    inherited: Inherited,
    source: Durability,
    here: Durability,
) {
    let min_isr = source.min_isr.min(here.replicas);
    if inherited.min_isr && here.min_isr < min_isr {
        plan.add_raise(Raise {
            topic: topic.to_owned(),
            setting: MIN_ISR,
            from: here.min_isr.into(),
            to: min_isr.into(),
            is_required: false,
        });
    }
    if inherited.replication && here.replicas < source.replicas {
        let warning = SettingWarning {
            topic: topic.to_owned(),
            text: format!(
                "replication factor is {}, but the source has {}; add replicas with \
                 `kafka-reassign-partitions.sh`, then run `redrive topics apply`",
                here.replicas, source.replicas
            ),
        };
        plan.warnings.retain(|known| {
            known.topic != topic || !known.text.starts_with("replication factor is")
        });
        plan.warnings.push(warning.clone());
        plan.risks.push(warning);
    }
}

/// Where brokers have ACLs, only the workers know whether they may trim. So they raise the retention.
fn retain(
    plan: &mut TopicPlan,
    pipeline: &Pipeline,
    drained: &Drained,
    found: &TopicDescriptions,
    broker: &BrokerSettings,
) {
    let authorizer = broker.get("authorizer.class.name");
    let may_trim = authorizer.is_some_and(String::is_empty);
    for topic in retention::trimmed_topics(pipeline, drained, found) {
        let name = topic.name.as_str();
        let lifetime = if may_trim {
            topic.wanted
        } else {
            Lifetime::Limited(topic.finished)
        };
        if let Some(new) = new_topic(plan, name) {
            let setting = lifetime.setting().to_string();
            let least = new.config.insert(RETENTION_MS.to_owned(), setting);
            let least = least.and_then(|millis| millis.parse::<u64>().ok());
            // Brokers that limit the retention accept that of the source.
            let of_source = retention::longest_limit(pipeline, found)
                .and_then(|limit| u64::try_from(limit.as_millis()).ok())
                .filter(|millis| Some(*millis) > least);
            let leeway = plan.leeway.entry(name.to_owned()).or_default();
            leeway.shorter_retentions = of_source.into_iter().chain(least).collect();
        } else if let Some(raise) = topic.raise_to(lifetime) {
            plan.add_raise(raise);
        } else if let Some(raise) = topic.raise_to(topic.wanted) {
            let text = format!(
                "{}; running workers raise it if they have Delete and AlterConfigs on the topic",
                raise.shortfall()
            );
            plan.add_warning(name, text);
        }
    }
}

/// A topic can have got its unlimited retention before the topology set a limit. Lowering that deletes
/// records, so it is left to an operator.
fn check_hard_limits(plan: &mut TopicPlan, pipeline: &Pipeline, found: &TopicDescriptions) {
    let mut limited = Vec::new();
    if !pipeline.topics.inherited.retention {
        let tiers = pipeline.tiers.iter().map(|tier| (&tier.topic, "tiers"));
        limited.extend(tiers.chain([(&pipeline.replay, "replay")]));
    }
    if pipeline.policy.dead_letters.open_cases_expire {
        limited.extend([(&pipeline.dead_letter, "dlq"), (&pipeline.cases, "cases")]);
    }
    for (topic, role) in limited {
        if let Cleanup::Delete(limit) | Cleanup::CompactDelete(limit) = topic.cleanup
            && found.get(&topic.name).and_then(Lifetime::of) == Some(Lifetime::Unlimited)
            && !pipeline.topics.config.of(role).contains_key(RETENTION_MS)
        {
            let text = format!(
                "`{RETENTION_MS}` is -1, so the topology's limit is not enforced and the topic grows; \
                 set it to {} with `kafka-configs.sh`",
                limit.as_millis()
            );
            plan.add_warning(topic.name.as_str(), text);
            plan.risks.extend(plan.warnings.last().cloned());
        }
    }
}

fn new_topic<'a>(plan: &'a mut TopicPlan, topic: &str) -> Option<&'a mut NewTopicSpec> {
    let step = plan.steps.iter_mut().find(|step| step.topic == topic)?;
    let TopicAction::Create(new) = &mut step.change else {
        return None;
    };
    Some(new)
}

fn number(settings: &BTreeMap<String, String>, name: &str) -> Option<u16> {
    settings.get(name)?.parse().ok()
}

#[cfg(test)]
mod tests;
