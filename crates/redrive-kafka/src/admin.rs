//! The topics of a topology in Kafka: what is there, what is missing, what is wrong; and making what is missing.
//!
//! Owns the questions to the brokers. What a topic must be like is [`wanted`]'s, what follows from the difference is
//! [`plan`]'s. Never deletes a topic or shrinks one. The only setting that it changes is `max.message.bytes` of redrive's own topics.

use std::collections::BTreeMap;
use std::thread;
use std::time::Duration;

use crate::client::config::SettingsError;
use crate::client::stopwatch::Stopwatch;
use redrive_core::position::TopicName;
use redrive_core::time::in_words;
use redrive_topology::model::{Pipeline, Protocol, TopicSettings, Topology};

mod brokers;
pub(crate) mod drained;
pub mod group_info;
pub mod offsets;
pub mod plan;
pub mod repartition;
mod wanted;

use brokers::Brokers;
pub(super) use brokers::{Refusals, block_on, unreachable};
use drained::Drained;
use plan::{Change, MAX_MESSAGE_BYTES, Plan, Raise, Step, Warning};

/// Every broker knows of a new topic within this; usually some ms.
const KNOWN_WITHIN: Duration = Duration::from_secs(15);

/// The topics could not be looked at or made.
#[derive(Debug, thiserror::Error)]
pub enum AdminError {
    /// The client refuses its settings.
    #[error(transparent)]
    Settings(#[from] SettingsError),
    /// The brokers refuse who we say we are.
    #[error(
        "the brokers refuse the login: {detail}\nhint: look at `sasl.*` and `ssl.*` under [kafka.properties]"
    )]
    Authentication {
        /// The client's words.
        detail: String,
    },
    /// No answer from the brokers.
    #[error(
        "the brokers do not answer: {detail}\nhint: are the brokers of `bootstrap` up and reachable?"
    )]
    Unreachable {
        /// The client's words.
        detail: String,
    },
    /// The brokers refuse to make or grow a topic.
    #[error("topic `{topic}`: {detail}")]
    Refused {
        /// Which topic.
        topic: String,
        /// The broker's words.
        detail: String,
    },
    /// What was made is not seen.
    #[error("the brokers made {topics} but do not show them `{seconds}` s later\nhint: try again")]
    NotSeen {
        /// Which topics.
        topics: String,
        /// How long it was waited.
        seconds: u64,
    },
}

/// Topics are missing or wrong: redrive does not start on them.
#[derive(Debug, thiserror::Error)]
pub enum VerifyError {
    /// The brokers could not be asked.
    #[error(transparent)]
    Admin(#[from] AdminError),
    /// The brokers would give a member up while its transaction is still open.
    #[error(
        "group `{group}`: `consumer.session.timeout.ms` of the brokers is `{session}`, not longer than `transaction-timeout` \
         `{transaction}`\nhint: raise the one for this group, or lower the other under [pipeline.NAME.workers]"
    )]
    Session {
        /// Which group.
        group: String,
        /// The brokers' session timeout.
        session: String,
        /// Our transaction timeout.
        transaction: String,
    },
    /// Some topics are not as they must be.
    #[error("the topics are not as the topology needs them:{list}\nhint: {hint}")]
    Topics {
        /// One line each.
        list: String,
        /// What to do.
        hint: &'static str,
    },
}

/// What a running redrive needs to know of the topics that it was started on.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Verified {
    /// How long the broker keeps the offsets of topics that the group is not subscribed to; `None`: it does not say.
    pub offsets_retention: Option<Duration>,
    /// Tiers that are only drained.
    pub drained: Drained,
    /// Size limits that are too low or unknown.
    pub warnings: Vec<Warning>,
    /// By the pipeline's name.
    pub pipelines: BTreeMap<String, VerifiedPipeline>,
}

/// Of one pipeline.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct VerifiedPipeline {
    /// The partitions of its source.
    pub partitions: usize,
    /// The smallest `max.message.bytes` of the topics that it writes.
    pub batch_bytes: usize,
    /// The `max.message.bytes` of its output topic.
    pub output_bytes: Option<usize>,
    /// The session timeout of its group where that is the brokers' own; `None`: it is the members', or they do not say.
    pub session: Option<Duration>,
}

/// Compares the topology with the brokers' topics.
pub fn plan(topology: &Topology) -> Result<Plan, AdminError> {
    let brokers = Brokers::connect(topology)?;
    brokers.greet(any_source(topology))?;
    let Looked { mut plan, .. } = look(&brokers, topology)?;
    for step in plan.steps_mut() {
        let Change::Drain {
            partitions,
            waiting,
        } = &mut step.change
        else {
            continue;
        };
        let pipeline = topology
            .pipelines
            .iter()
            .find(|pipeline| pipeline.name == step.pipeline);
        if let Some(pipeline) = pipeline {
            *waiting =
                Some(brokers.waiting(&topology.kafka, pipeline, &step.topic, *partitions)?);
        }
    }
    for pipeline in &topology.pipelines {
        match session(&brokers, topology, pipeline) {
            Ok(_) => {}
            Err(VerifyError::Admin(error)) => return Err(error),
            Err(refused @ (VerifyError::Session { .. } | VerifyError::Topics { .. })) => {
                plan.add_warning(&pipeline.group, refused.to_string());
            }
        }
    }
    Ok(plan)
}

/// Does what `plan` lists, unless it refuses anything. Comes back when the brokers show it.
pub fn apply(topology: &Topology, plan: &Plan) -> Result<(), AdminError> {
    if plan.verdict() != plan::Verdict::Changes {
        return Ok(());
    }
    let brokers = Brokers::connect(topology)?;
    for step in plan.steps() {
        match &step.change {
            Change::Keep { .. }
            | Change::Drain { .. }
            | Change::Hold { .. }
            | Change::Refuse(_) => {}
            Change::Create(new) => brokers.create(&step.topic, new, brokers::Trial::No)?,
            Change::Grow { to, .. } => brokers.grow(&step.topic, *to, brokers::Trial::No)?,
        }
    }
    plan.raises()
        .iter()
        .try_for_each(|raise| brokers.raise(raise, brokers::Trial::No))?;
    let clock = Stopwatch::start();
    loop {
        let Looked { plan: now, .. } = look(&brokers, topology)?;
        if now.verdict() == plan::Verdict::Nothing {
            return Ok(());
        }
        if clock.left_of(KNOWN_WITHIN).is_none() {
            let open = now
                .open()
                .map(|step| &step.topic)
                .chain(now.raises().iter().map(|raise| &raise.topic));
            let topics = open
                .map(|topic| format!("`{topic}`"))
                .collect::<Vec<_>>()
                .join(", ");
            return Err(AdminError::NotSeen {
                topics,
                seconds: KNOWN_WITHIN.as_secs(),
            });
        }
        thread::sleep(Duration::from_millis(100));
    }
}

/// Whether `redrive run` would start on the topics of this plan; else its words.
pub fn lets_run(topology: &Topology, plan: &Plan) -> Result<(), VerifyError> {
    if plan.verdict() != plan::Verdict::Nothing {
        verify(&Brokers::connect(topology)?, topology)?;
    }
    Ok(())
}

/// Makes a topic of one partition that is none of a pipeline's own, where it is missing. Comes back when the brokers show it.
pub fn provide(
    topology: &Topology,
    topic: &TopicName,
    settings: TopicSettings,
    retention: Duration,
) -> Result<(), AdminError> {
    let brokers = Brokers::connect(topology)?;
    brokers.greet(Some(topic))?;
    let is_missing = || Ok::<_, AdminError>(matches!(brokers.look(topic)?, plan::Found::Missing));
    if is_missing()? {
        let mut config =
            BTreeMap::from([("retention.ms".to_owned(), retention.as_millis().to_string())]);
        config.extend(
            settings
                .min_isr
                .map(|least| ("min.insync.replicas".to_owned(), least.to_string())),
        );
        let new = plan::New {
            partitions: 1,
            replication: settings.replication,
            config,
        };
        brokers.create(topic.as_str(), &new, brokers::Trial::No)?;
    }
    let clock = Stopwatch::start();
    while is_missing()? {
        if clock.left_of(KNOWN_WITHIN).is_none() {
            return Err(AdminError::NotSeen {
                topics: format!("`{topic}`"),
                seconds: KNOWN_WITHIN.as_secs(),
            });
        }
        thread::sleep(Duration::from_millis(100));
    }
    Ok(())
}

/// What `redrive run` asks before it starts: every topic is there and as it must be.
pub struct Inquiry<'a> {
    brokers: Brokers,
    topology: &'a Topology,
}

impl<'a> Inquiry<'a> {
    /// Begins to connect to the brokers.
    pub fn of(topology: &'a Topology) -> Result<Self, VerifyError> {
        Ok(Self {
            brokers: Brokers::connect(topology)?,
            topology,
        })
    }

    /// Asks, if any broker answers within `bound`. May be called again after [`AdminError::Unreachable`].
    pub fn attempt(&self, bound: Duration) -> Result<Verified, VerifyError> {
        self.brokers.reach(any_source(self.topology), bound)?;
        verify(&self.brokers, self.topology)
    }
}

/// The `max.message.bytes` of a topic; `None` where the topic is missing, or its configuration may not be read.
pub fn max_message_bytes(
    topology: &Topology,
    topic: &TopicName,
) -> Result<Option<usize>, AdminError> {
    Ok(Brokers::connect(topology)?.look(topic)?.max_message_bytes())
}

/// A topic to ask about where any will do.
fn any_source(topology: &Topology) -> Option<&TopicName> {
    topology.pipelines.first().map(|pipeline| &pipeline.source)
}

fn verify(brokers: &Brokers, topology: &Topology) -> Result<Verified, VerifyError> {
    let mut looked = compare(brokers, topology)?;
    // A source that has grown is no reason to leave everything: the tasks of its new partitions wait for theirs.
    if !looked.plan.only_grows() {
        try_out(brokers, &mut looked.plan)?;
    }
    let Looked {
        plan,
        found,
        drained,
    } = looked;
    if !plan.only_grows() {
        let list = plan
            .open()
            .map(|step| format!("\n  {}", step.in_words()))
            .collect();
        let hint = match plan.verdict() {
            plan::Verdict::Refused => "correct what is refused, then `redrive topics apply`",
            plan::Verdict::Nothing | plan::Verdict::Changes => "redrive topics apply",
        };
        return Err(VerifyError::Topics { list, hint });
    }
    let pipelines = topology.pipelines.iter().map(|pipeline| {
        let session = session(brokers, topology, pipeline)?;
        let partitions = found
            .get(&pipeline.source)
            .map_or(0, plan::Found::partitions);
        let batch_bytes = wanted::written(pipeline)
            .filter_map(|topic| found.get(topic).and_then(plan::Found::max_message_bytes))
            .min()
            .unwrap_or(wanted::BROKERS_OWN_MAX_MESSAGE_BYTES);
        let output_bytes = pipeline
            .output
            .as_ref()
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
        warnings: limit_warnings(&plan, &found),
        pipelines,
    })
}

fn limit_warnings(plan: &Plan, found: &Topics) -> Vec<Warning> {
    let too_low = plan.raises().iter().map(|Raise { topic, from, to }| Warning {
        topic: topic.clone(),
        text: format!(
            "`{MAX_MESSAGE_BYTES}` is {from}, so the largest records do not fit; `redrive topics apply` raises it to {to}"
        ),
    });
    let unknown = found.iter().filter_map(|(topic, found)| {
        let plan::Found::ConfigHidden { detail, .. } = found else {
            return None;
        };
        Some(Warning {
            topic: topic.to_string(),
            text: plan::unknown_limit(detail),
        })
    });
    too_low.chain(unknown).collect()
}

/// The session timeout that the brokers have for the group of a pipeline. No transaction may outlive it: the next owner of
/// its partitions would wait for it.
fn session(
    brokers: &Brokers,
    topology: &Topology,
    pipeline: &Pipeline,
) -> Result<Option<Duration>, VerifyError> {
    let session = match topology.kafka.protocol {
        Protocol::Classic => None,
        Protocol::Consumer => brokers.group_session(&pipeline.group)?,
    };
    let transaction = pipeline.policy.flow.transaction_timeout;
    match session {
        Some(session) if session <= transaction => Err(VerifyError::Session {
            group: pipeline.group.clone(),
            session: in_words(session),
            transaction: in_words(transaction),
        }),
        Some(_) | None => Ok(session),
    }
}

type Topics = BTreeMap<TopicName, plan::Found>;

struct Looked {
    plan: Plan,
    found: Topics,
    drained: Drained,
}

/// Compares, and has the brokers say of each change whether they would make it.
fn look(brokers: &Brokers, topology: &Topology) -> Result<Looked, AdminError> {
    let mut looked = compare(brokers, topology)?;
    try_out(brokers, &mut looked.plan)?;
    Ok(looked)
}

fn compare(brokers: &Brokers, topology: &Topology) -> Result<Looked, AdminError> {
    let drained = Drained::among(topology, &brokers.topics()?);
    let mut found = Topics::new();
    for wanted in wanted::topics(topology, &drained) {
        if !found.contains_key(&wanted.topic) {
            found.insert(wanted.topic.clone(), brokers.look(&wanted.topic)?);
        }
    }
    let plan = Plan::of(topology, &drained, &found);
    Ok(Looked {
        plan,
        found,
        drained,
    })
}

/// Only the broker knows whether we may, and what its own policies say.
fn try_out(brokers: &Brokers, plan: &mut Plan) -> Result<(), AdminError> {
    for step in plan.steps_mut() {
        let tried = match &step.change {
            Change::Keep { .. }
            | Change::Drain { .. }
            | Change::Hold { .. }
            | Change::Refuse(_) => Ok(()),
            Change::Create(new) => brokers.create(&step.topic, new, brokers::Trial::Yes),
            Change::Grow { to, .. } => brokers.grow(&step.topic, *to, brokers::Trial::Yes),
        };
        match tried {
            Ok(()) => {}
            Err(AdminError::Refused { detail, .. }) => refuse(step, detail),
            Err(other) => return Err(other),
        }
    }
    for raise in plan.raises().to_vec() {
        match brokers.raise(&raise, brokers::Trial::Yes) {
            Err(AdminError::Refused { detail, .. }) => plan.refuse_raise(&raise, &detail),
            other => other?,
        }
    }
    Ok(())
}

fn refuse(step: &mut Step, detail: String) {
    let problem = plan::Problem {
        text: detail,
        hint: Some("ask the cluster's owner for the right to do it".to_owned()),
    };
    step.change = Change::Refuse(vec![problem]);
}

#[cfg(test)]
#[cfg(feature = "broker-tests")]
mod tests;
