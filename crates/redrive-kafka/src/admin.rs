//! Inspects, verifies and creates the topics of a topology.
//!
//! `topic_spec` defines the required topics, and [`mod@plan`] compares them with the cluster. This module
//! never deletes or shrinks a topic. It only raises settings, and only those of redrive's own topics.

use std::collections::{BTreeMap, BTreeSet};
use std::thread;
use std::time::Duration;

use crate::client::error::AdminError;
use crate::client::offsets::{Place, places};
use crate::client::stopwatch::MonotonicTimer;
use crate::concurrent;
use crate::drained::Drained;
use redrive_core::record::position::TopicName;
use redrive_core::time::format_duration;
use redrive_topology::model::{Pipeline, Protocol, TopicSettings, Topology};

pub mod acl;
mod brokers;
pub mod failover;
mod fallback;
pub mod footprint;
mod near_match;
pub mod offline;
pub mod offsets;
mod own_topic;
pub mod plan;
pub mod probe;
pub mod repartition;
pub mod return_topic;
mod topic_spec;
pub mod trimming;
mod validation;

use brokers::Brokers;
use fallback::{Fallback, Leeway};
use plan::{PlannedChange, Raise, SettingWarning, TopicAction, TopicPlan};
use redrive_telemetry::event::acl_hint;
use validation::validate_changes;

/// Timeout for a new topic to appear in the metadata. This usually takes milliseconds.
const METADATA_TIMEOUT: Duration = Duration::from_secs(15);
/// The further time for each new partition. A broker creates the logs of one request before it shows
/// the topics of the next, and a busy one has taken 30 ms for each.
const TIMEOUT_PER_PARTITION: Duration = Duration::from_millis(100);

/// Topics are missing or misconfigured, so redrive cannot start.
#[derive(Debug, thiserror::Error)]
pub enum VerifyError {
    #[error(transparent)]
    Admin(#[from] AdminError),
    /// A member's session could expire while its transaction is still open.
    #[error(
        "group `{group}`: `consumer.session.timeout.ms` of the brokers is `{session}`, not longer than `transaction-timeout` \
         `{transaction}`\nhint: raise the group's session timeout, or lower `transaction-timeout` under [pipeline.NAME.workers]"
    )]
    Session {
        group: String,
        session: String,
        transaction: String,
    },
    /// Some topics do not match the topology.
    #[error("the topics do not match the topology:{list}\nhint: {hint}")]
    Topics {
        /// One line per topic.
        list: String,
        hint: &'static str,
    },
    /// The topology would repeat or abandon the records of what is deployed.
    #[error("a change of the topology is refused:{list}")]
    Changed {
        /// One line per refusal, with its remedy.
        list: String,
    },
}

/// Cluster facts that were collected during startup verification.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Verified {
    /// How long the broker retains offsets of topics that the group is not subscribed to, if known.
    pub offsets_retention: Option<Duration>,
    /// Tiers that are only drained.
    pub drained: Drained,
    /// Size limits that are too low or unknown, and unsafe overrides.
    pub warnings: Vec<SettingWarning>,
    /// Keyed by pipeline name.
    pub pipelines: BTreeMap<String, VerifiedPipeline>,
    /// The names of all topics that the principal may describe.
    pub topics: BTreeSet<String>,
    /// The number of brokers in the cluster.
    pub brokers: usize,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct VerifiedPipeline {
    /// The partition count of the source topic.
    pub partitions: usize,
    /// The smallest `max.message.bytes` of the topics that it writes.
    pub batch_bytes: usize,
    /// The `max.message.bytes` of its output topic.
    pub output_bytes: Option<usize>,
    /// The group's broker-side session timeout. `None` if the members set it or it is unknown.
    pub session: Option<Duration>,
}

/// Compares the topology with the brokers' topics.
pub fn plan(topology: &Topology) -> Result<TopicPlan, AdminError> {
    let brokers = Brokers::connect(topology)?;
    brokers.wait_until_reachable(any_source(topology))?;
    let ClusterInspection { mut plan, .. } = look(&brokers, topology)?;
    let mut drained = Vec::new();
    let mut counts = Vec::new();
    for step in plan.steps_mut() {
        let mut pipelines = topology.pipelines.iter();
        if let TopicAction::Drain {
            partitions,
            waiting,
        } = &mut step.change
            && let Some(pipeline) = pipelines.find(|pipeline| pipeline.name == step.pipeline)
        {
            drained.push((pipeline, step.topic.as_str(), *partitions));
            counts.push(waiting);
        }
    }
    let found = concurrent::try_map(&drained, |&(pipeline, topic, partitions)| {
        brokers.waiting(&topology.kafka, pipeline, topic, partitions)
    })?;
    for (waiting, count) in counts.into_iter().zip(found) {
        *waiting = Some(count);
    }
    let sessions = sessions(&brokers, topology)?;
    for pipeline in &topology.pipelines {
        if let Err(refused) = session(&sessions, pipeline) {
            plan.add_warning(&pipeline.group, refused.to_string());
        }
    }
    Ok(plan)
}

/// Applies `plan`, unless it refuses a topic. Returns once the metadata shows the changes.
pub fn apply(topology: &Topology, plan: &TopicPlan) -> Result<(), AdminError> {
    if plan.verdict() != plan::PlanVerdict::Changes {
        return Ok(());
    }
    let brokers = Brokers::connect(topology)?;
    let mut refused = brokers.create_all(&plan.creations(), brokers::ValidateOnly::No)?;
    refused.extend(brokers.grow_all(&plan.growths(), brokers::ValidateOnly::No)?);
    for PlannedChange { topic, .. } in plan.steps() {
        if let Some(refusal) = refused.remove(topic.as_str()) {
            return Err(validation::error(topic, &[refusal]));
        }
    }
    let responses = brokers.raise_all(plan.raises(), brokers::ValidateOnly::No)?;
    for (raise, response) in plan.raises().iter().zip(responses) {
        response.map_err(|refusal| validation::error(&raise.topic, &[refusal]))?;
    }
    await_changes(&brokers, topology, plan)?;
    brokers.await_leaders(&changed_places(plan), metadata_timeout(plan));
    Ok(())
}

/// Returns the topics of redrive that have fewer partitions than their source, each with that count.
pub fn missing_partitions(topology: &Topology) -> Result<Vec<(String, usize)>, AdminError> {
    let brokers = Brokers::connect(topology)?;
    brokers.wait_until_reachable(any_source(topology))?;
    Ok(compare(&brokers, topology)?.plan.increases())
}

/// Adds the [`missing_partitions`], and changes nothing else. Returns once the metadata shows them.
pub fn add_partitions(topology: &Topology) -> Result<(), AdminError> {
    let brokers = Brokers::connect(topology)?;
    brokers.wait_until_reachable(any_source(topology))?;
    let clock = MonotonicTimer::start();
    let mut requested = BTreeSet::new();
    loop {
        let increases = compare(&brokers, topology)?.plan.increases();
        if increases.is_empty() {
            return Ok(());
        }
        if !requested.is_empty() && clock.remaining_of(METADATA_TIMEOUT).is_none() {
            let topics = Vec::from_iter(increases.iter().map(|(topic, _)| format!("`{topic}`")));
            return Err(AdminError::NotSeen {
                topics: topics.join(", "),
                seconds: METADATA_TIMEOUT.as_secs(),
            });
        }
        for (topic, to) in increases {
            if requested.insert((topic.clone(), to)) {
                let response = brokers.grow(&topic, to, brokers::ValidateOnly::No)?;
                response.map_err(|refusal| validation::error(&topic, &[refusal]))?;
            }
        }
        thread::sleep(Duration::from_millis(100));
    }
}

/// The partitions of the topics that `plan` creates or grows.
fn changed_places(plan: &TopicPlan) -> Vec<Place> {
    let created = plan.creations().into_iter();
    let created = created.map(|(topic, new)| (topic, new.partitions));
    created
        .chain(plan.growths())
        .flat_map(|(topic, count)| places(&TopicName::new(topic), count))
        .collect()
}

/// How long the brokers may take to show the changes of `plan`.
fn metadata_timeout(plan: &TopicPlan) -> Duration {
    let partitions = u32::try_from(changed_places(plan).len()).unwrap_or(u32::MAX);
    METADATA_TIMEOUT + TIMEOUT_PER_PARTITION * partitions
}

/// Waits until the metadata shows the changes of `plan`, and checks the settings of the new topics.
fn await_changes(
    brokers: &Brokers,
    topology: &Topology,
    plan: &TopicPlan,
) -> Result<(), AdminError> {
    let timeout = metadata_timeout(plan);
    let clock = MonotonicTimer::start();
    loop {
        let ClusterInspection {
            plan: now, found, ..
        } = compare(brokers, topology)?;
        for step in now.open() {
            // A broker's default can be unsafe, and a broker can ignore a setting.
            let is_final = |topic: &plan::TopicDescription| {
                matches!(topic, plan::TopicDescription::Present { .. })
                    || matches!(topic, plan::TopicDescription::ConfigHidden { detail, .. } if acl_hint(detail).is_some())
            };
            if let TopicAction::Refuse(problems) = &step.change
                && found
                    .get(&TopicName::new(&step.topic))
                    .is_some_and(is_final)
            {
                let texts: Vec<_> = problems
                    .iter()
                    .map(|problem| problem.text.as_str())
                    .collect();
                return Err(AdminError::Refused {
                    topic: step.topic.clone(),
                    detail: texts.join("; "),
                });
            }
        }
        let is_pending = |raise: &&Raise| {
            let mut planned = plan.raises().iter();
            planned.any(|planned| {
                (&planned.topic, planned.setting, planned.from)
                    == (&raise.topic, raise.setting, raise.from)
            })
        };
        let raises = now.raises().iter().filter(is_pending);
        let open: Vec<_> = now
            .open()
            .map(|step| &step.topic)
            .chain(raises.map(|raise| &raise.topic))
            .map(|topic| format!("`{topic}`"))
            .collect();
        if open.is_empty() {
            return Ok(());
        }
        if clock.remaining_of(timeout).is_none() {
            return Err(AdminError::NotSeen {
                topics: open.join(", "),
                seconds: timeout.as_secs(),
            });
        }
        thread::sleep(Duration::from_millis(100));
    }
}

/// Returns the error, if any, with which `redrive run` would refuse to start on these topics.
pub fn check_runnable(topology: &Topology, plan: &TopicPlan) -> Result<(), VerifyError> {
    if plan.verdict() != plan::PlanVerdict::Nothing {
        verify(&Brokers::connect(topology)?, topology)?;
    }
    Ok(())
}

/// Creates an auxiliary single-partition topic if it is missing. Returns once the metadata shows
/// it.
pub fn provide(
    topology: &Topology,
    topic: &TopicName,
    settings: &TopicSettings,
    retention: Duration,
) -> Result<(), AdminError> {
    let mut config =
        BTreeMap::from([("retention.ms".to_owned(), retention.as_millis().to_string())]);
    config.extend(
        settings
            .min_isr
            .map(|least| ("min.insync.replicas".to_owned(), least.to_string())),
    );
    let new = plan::NewTopicSpec {
        partitions: 1,
        replication: settings.replication,
        config,
    };
    create_if_missing(topology, topic, &new)
}

/// Like [`provide`], for a topic with the brokers' default settings and any partition count.
pub fn provide_with_defaults(
    topology: &Topology,
    topic: &TopicName,
    partitions: usize,
) -> Result<(), AdminError> {
    let new = plan::NewTopicSpec {
        partitions,
        replication: None,
        config: BTreeMap::new(),
    };
    create_if_missing(topology, topic, &new)
}

fn create_if_missing(
    topology: &Topology,
    topic: &TopicName,
    new: &plan::NewTopicSpec,
) -> Result<(), AdminError> {
    let brokers = Brokers::connect(topology)?;
    brokers.wait_until_reachable(Some(topic))?;
    let is_missing = || {
        Ok::<_, AdminError>(matches!(
            brokers.look(topic)?,
            plan::TopicDescription::Missing
        ))
    };
    if is_missing()? {
        let name = topic.as_str();
        let new = match validation::creatable(&brokers, name, new, &Leeway::default())? {
            Fallback::Accepted(new, _) => new,
            Fallback::Refused(refusals) => return Err(validation::error(name, &refusals)),
        };
        let response = brokers.create(name, &new, brokers::ValidateOnly::No)?;
        response.map_err(|refusal| validation::error(name, &[refusal]))?;
    }
    let clock = MonotonicTimer::start();
    while is_missing()? {
        if clock.remaining_of(METADATA_TIMEOUT).is_none() {
            return Err(AdminError::NotSeen {
                topics: format!("`{topic}`"),
                seconds: METADATA_TIMEOUT.as_secs(),
            });
        }
        thread::sleep(Duration::from_millis(100));
    }
    Ok(())
}

/// The startup check of `redrive run`: every topic exists and is configured correctly.
pub struct StartupCheck<'a> {
    brokers: Brokers,
    topology: &'a Topology,
}

impl<'a> StartupCheck<'a> {
    pub fn of(topology: &'a Topology) -> Result<Self, VerifyError> {
        Ok(Self {
            brokers: Brokers::connect(topology)?,
            topology,
        })
    }

    /// Runs the check if a broker responds within `bound`. Can be retried after
    /// [`AdminError::Unreachable`].
    pub fn attempt(&self, bound: Duration) -> Result<Verified, VerifyError> {
        self.brokers
            .reach_advertised(any_source(self.topology), bound)?;
        verify(&self.brokers, self.topology)
    }
}

/// The `max.message.bytes` of a topic; `None` where the topic is missing, or its configuration may
/// not be read.
pub fn max_message_bytes(
    topology: &Topology,
    topic: &TopicName,
) -> Result<Option<usize>, AdminError> {
    Ok(Brokers::connect(topology)?.look(topic)?.max_message_bytes())
}

/// An arbitrary topic for metadata requests.
fn any_source(topology: &Topology) -> Option<&TopicName> {
    topology.pipelines.first().map(|pipeline| &pipeline.source)
}

fn verify(brokers: &Brokers, topology: &Topology) -> Result<Verified, VerifyError> {
    let mut inspection = compare(brokers, topology)?;
    // A source with added partitions does not prevent startup. The workers add the missing
    // partitions.
    if !inspection.plan.only_grows() {
        validate_changes(brokers, &mut inspection.plan)?;
    }
    let ClusterInspection {
        plan,
        found,
        drained,
        listed,
        broker_count,
    } = inspection;
    if !plan.only_grows() {
        let raises = plan.raises().iter().filter(|raise| raise.is_required);
        let list = plan
            .open()
            .map(|step| format!("\n  {}", step.format_summary()))
            .chain(raises.map(|raise| format!("\n  raise {}: {}", raise.topic, raise.shortfall())))
            .collect();
        let hint = match plan.verdict() {
            plan::PlanVerdict::Refused if plan.lacks_acl() => {
                "run `redrive topics apply` if topics are missing; `redrive acls` lists the required ACLs"
            }
            plan::PlanVerdict::Refused => "fix the refused topics, then run `redrive topics apply`",
            plan::PlanVerdict::Nothing | plan::PlanVerdict::Changes => "redrive topics apply",
        };
        return Err(VerifyError::Topics { list, hint });
    }
    let sessions = sessions(brokers, topology)?;
    let pipelines = topology.pipelines.iter().map(|pipeline| {
        let session = session(&sessions, pipeline)?;
        let partitions = found
            .get(&pipeline.source)
            .map_or(0, plan::TopicDescription::partitions);
        let batch_bytes = topic_spec::written(pipeline)
            .filter_map(|topic| {
                found
                    .get(topic)
                    .and_then(plan::TopicDescription::max_message_bytes)
            })
            .min()
            .unwrap_or(topic_spec::DEFAULT_MAX_MESSAGE_BYTES);
        let output_bytes = pipeline
            .output()
            .and_then(|topic| found.get(topic)?.max_message_bytes());
        Ok((
            pipeline.name.clone(),
            VerifiedPipeline {
                partitions,
                batch_bytes,
                output_bytes,
                session,
            },
        ))
    });
    let pipelines = pipelines.collect::<Result<_, VerifyError>>()?;
    let offsets_retention = brokers.offsets_retention(any_source(topology))?;
    Ok(Verified {
        offsets_retention,
        drained,
        warnings: startup_warnings(&plan, &found),
        pipelines,
        topics: listed,
        brokers: broker_count,
    })
}

fn startup_warnings(plan: &TopicPlan, found: &TopicDescriptions) -> Vec<SettingWarning> {
    // Workers raise the retention themselves.
    let raises = plan.raises().iter();
    let raises = raises.filter(|raise| raise.setting != own_topic::RETENTION_MS);
    let too_low = raises.map(|raise| SettingWarning {
        topic: raise.topic.clone(),
        text: format!(
            "{}; `redrive topics apply` raises it to {} if the brokers allow that",
            raise.shortfall(),
            raise.to
        ),
    });
    let unknown = found.iter().filter_map(|(topic, found)| {
        let plan::TopicDescription::ConfigHidden { detail, .. } = found else {
            return None;
        };
        Some(SettingWarning {
            topic: topic.to_string(),
            text: plan::unknown_limit(detail),
        })
    });
    let risks = plan.risks().iter().cloned();
    too_low.chain(unknown).chain(risks).collect()
}

/// Returns the session timeouts that the brokers set, by group.
fn sessions<'a>(
    brokers: &Brokers,
    topology: &'a Topology,
) -> Result<BTreeMap<&'a str, Duration>, AdminError> {
    let groups = topology
        .pipelines
        .iter()
        .map(|pipeline| pipeline.group.as_str());
    match topology.kafka.protocol {
        Protocol::Classic => Ok(BTreeMap::new()),
        Protocol::Consumer => brokers.group_sessions(&Vec::from_iter(groups)),
    }
}

/// Returns the broker-side session timeout of a pipeline's group. It must exceed the transaction
/// timeout, or the next owner of a partition would have to wait for the open transaction.
fn session(
    sessions: &BTreeMap<&str, Duration>,
    pipeline: &Pipeline,
) -> Result<Option<Duration>, VerifyError> {
    let session = sessions.get(pipeline.group.as_str()).copied();
    let transaction = pipeline.policy.flow.transaction_timeout;
    match session {
        Some(session) if session <= transaction => Err(VerifyError::Session {
            group: pipeline.group.clone(),
            session: format_duration(session),
            transaction: format_duration(transaction),
        }),
        Some(_) | None => Ok(session),
    }
}

type TopicDescriptions = BTreeMap<TopicName, plan::TopicDescription>;

struct ClusterInspection {
    plan: TopicPlan,
    found: TopicDescriptions,
    drained: Drained,
    listed: BTreeSet<String>,
    broker_count: usize,
}

/// Builds the plan and validates each change with the brokers.
fn look(brokers: &Brokers, topology: &Topology) -> Result<ClusterInspection, AdminError> {
    let mut inspection = compare(brokers, topology)?;
    validate_changes(brokers, &mut inspection.plan)?;
    Ok(inspection)
}

fn compare(brokers: &Brokers, topology: &Topology) -> Result<ClusterInspection, AdminError> {
    let all_sources = || {
        topology
            .pipelines
            .iter()
            .filter_map(|pipeline| Some((pipeline, pipeline.policy.sources.as_ref()?)))
    };
    let listing = brokers.list()?;
    let names = listing.topics().iter().map(|topic| topic.name().to_owned());
    let listed = BTreeSet::from_iter(names);
    let drained = Drained::among(topology, &listed);
    let specs = topic_spec::topics(topology, &drained);
    let mut topics: BTreeSet<_> = specs.into_iter().map(|spec| spec.topic).collect();
    for (_, sources) in all_sources() {
        // The listing lacks the named topics that are missing or forbidden.
        let names = listed
            .iter()
            .map(String::as_str)
            .chain(sources.list.names());
        topics.extend(
            names
                .filter(|name| sources.matches(name))
                .map(TopicName::new),
        );
    }
    let found = brokers.look_all(&listing, &topics)?;
    let broker = brokers.settings(any_source(topology))?;
    let mut plan = plan::safety::plan(topology, &drained, &found, broker);
    for (pipeline, sources) in all_sources() {
        for topic in &listed {
            if let Some(text) = near_match::warning(&pipeline.name, sources, topic) {
                plan.add_warning(topic, text);
            }
        }
    }
    Ok(ClusterInspection {
        plan,
        found,
        drained,
        listed,
        broker_count: listing.brokers().len(),
    })
}

#[cfg(test)]
#[cfg(feature = "broker-tests")]
mod tests;
