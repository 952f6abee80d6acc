//! What is to be done so that the brokers' topics are as a topology needs them.

use std::collections::BTreeMap;
use std::num::NonZeroU32;

use serde::Serialize;

use crate::admin::drained::Drained;
use crate::admin::wanted::{self, Kind, Wanted};
use redrive_core::position::TopicName;
use redrive_topology::model::{Cleanup, Topology};

mod existing;

/// Replicas below which one lost broker stops a pipeline or loses records.
const SAFE_REPLICATION: usize = 3;

/// The largest record batch of a topic, after compression.
pub const MAX_MESSAGE_BYTES: &str = "max.message.bytes";

/// What the brokers show of a topic.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Found {
    /// It does not exist.
    Missing,
    /// It exists.
    Present {
        /// Its partitions.
        partitions: usize,
        /// The replicas of the partition that has fewest.
        replicas: usize,
        /// Its settings, the broker's defaults included.
        config: BTreeMap<String, String>,
    },
    /// It exists, but the brokers do not return its settings.
    ConfigHidden {
        /// Its partitions.
        partitions: usize,
        /// The broker's error.
        detail: String,
    },
    /// The brokers do not let us see it.
    Hidden {
        /// The broker's words.
        detail: String,
    },
}

impl Found {
    /// Its partitions, 0 where it is not seen.
    pub(super) fn partitions(&self) -> usize {
        match self {
            Self::Present { partitions, .. } | Self::ConfigHidden { partitions, .. } => *partitions,
            Self::Missing | Self::Hidden { .. } => 0,
        }
    }

    /// The most bytes of one batch.
    pub(super) fn max_message_bytes(&self) -> Option<usize> {
        match self {
            Self::Present { config, .. } => config.get(MAX_MESSAGE_BYTES)?.parse().ok(),
            Self::Missing | Self::ConfigHidden { .. } | Self::Hidden { .. } => None,
        }
    }
}

/// Every topic of a topology with what is to be done.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Plan {
    steps: Vec<Step>,
    raises: Vec<Raise>,
    warnings: Vec<Warning>,
}

/// One of redrive's own topics whose `max.message.bytes` is too low. The pipeline runs meanwhile.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Raise {
    /// Its name.
    pub topic: String,
    /// The current limit.
    pub from: usize,
    /// The required limit.
    pub to: usize,
}

/// One topic.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Step {
    /// The pipeline.
    pub pipeline: String,
    /// What it is to the pipeline.
    pub role: String,
    /// Its name.
    pub topic: String,
    /// What is to be done.
    #[serde(flatten)]
    pub change: Change,
}

/// What is to be done with a topic.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[serde(tag = "action", content = "detail", rename_all = "kebab-case")]
pub enum Change {
    /// Nothing: it is as it must be.
    Keep {
        /// Its partitions.
        partitions: usize,
    },
    /// Nothing: what waits in it is delivered, and nothing is written to it, since the topology has no such tier.
    Drain {
        /// Its partitions.
        partitions: usize,
        /// So many records wait in it, at most: transaction markers count. `None`: nobody asked.
        waiting: Option<u64>,
    },
    /// It is missing and will be made.
    Create(New),
    /// It has too few partitions.
    Grow {
        /// As many as it has.
        from: usize,
        /// As many as it needs.
        to: usize,
    },
    /// It has too few partitions, and is not grown: the keys of a guarded pipeline may have moved to other partitions, where
    /// their versions are not known.
    Hold {
        /// As many as it has.
        from: usize,
        /// As many as its source has.
        to: usize,
    },
    /// It is not as it must be, and only its owner may change it.
    Refuse(Vec<Problem>),
}

/// A topic to be made.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct New {
    /// Its partitions.
    pub(crate) partitions: usize,
    /// Its replicas; `None`: the broker's default.
    pub(crate) replication: Option<u16>,
    /// Its settings.
    pub(crate) config: BTreeMap<String, String>,
}

/// Why a topic cannot be used.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Problem {
    /// What is wrong, with the numbers.
    pub text: String,
    /// What to do.
    pub hint: Option<String>,
}

/// What works, but not as well as it should.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Warning {
    /// The topic, or the group.
    pub topic: String,
    /// What is not as it should be.
    pub text: String,
}

/// What a plan comes to.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum Verdict {
    /// Everything is as it must be.
    Nothing,
    /// Something is to be made or grown.
    Changes,
    /// Something is wrong that only a person can change.
    Refused,
}

impl Plan {
    /// Compares what is needed with what was found.
    pub(super) fn of(
        topology: &Topology,
        drained: &Drained,
        found: &BTreeMap<TopicName, Found>,
    ) -> Self {
        let mut plan = Self {
            steps: Vec::new(),
            raises: Vec::new(),
            warnings: Vec::new(),
        };
        for wanted in wanted::topics(topology, drained) {
            let missing = Found::Missing;
            let here = found.get(&wanted.topic).unwrap_or(&missing);
            let change = match &wanted.kind {
                Kind::Foreign => foreign(&wanted, here),
                Kind::Drained(source) => drain(here, found.get(source).unwrap_or(&missing)),
                Kind::Own {
                    shape,
                    cleanup,
                    settings,
                } => {
                    let source = shape
                        .source()
                        .map(|source| (source, found.get(source).unwrap_or(&missing)));
                    plan.raises
                        .extend(existing::raise(&wanted.topic, shape, source, here));
                    existing::own(shape, source, *cleanup, *settings, here)
                }
            };
            let is_guarded = topology.pipelines.iter().any(|pipeline| {
                pipeline.name == wanted.pipeline && pipeline.policy.order.keeps_state()
            });
            let change = if let Change::Grow { from, to } = change
                && is_guarded
            {
                Change::Hold { from, to }
            } else {
                change
            };
            plan.warn(&wanted, here, &change);
            plan.steps.push(Step {
                pipeline: wanted.pipeline,
                role: wanted.role,
                topic: wanted.topic.as_str().to_owned(),
                change,
            });
        }
        plan.warnings
            .extend(drained.shadowed().iter().map(|(topic, other)| Warning {
                topic: topic.as_str().to_owned(),
                text: format!(
                    "bears the name of a tier whose topic is `{other}`: nobody reads what is in it"
                ),
            }));
        plan
    }

    /// The same for whoever moves the state: what is held is grown.
    pub fn released(mut self) -> Self {
        for step in &mut self.steps {
            if let Change::Hold { from, to } = step.change {
                step.change = Change::Grow { from, to };
            }
        }
        self
    }

    /// The partitions of a topic that is as it must be.
    pub fn kept(&self, topic: &TopicName) -> Option<NonZeroU32> {
        let step = self
            .steps
            .iter()
            .find(|step| step.topic == topic.as_str())?;
        let Change::Keep { partitions } = step.change else {
            return None;
        };
        NonZeroU32::new(partitions.try_into().ok()?)
    }

    /// Every topic, in the topology's order.
    pub fn steps(&self) -> &[Step] {
        &self.steps
    }

    /// The limits that are to be raised.
    pub fn raises(&self) -> &[Raise] {
        &self.raises
    }

    /// Refuses a topic whose limit the brokers do not let us raise.
    pub(super) fn refuse_raise(&mut self, Raise { topic, from, to }: &Raise, detail: &str) {
        self.raises.retain(|raise| raise.topic != *topic);
        for step in self.steps.iter_mut().filter(|step| step.topic == *topic) {
            step.change = Change::Refuse(vec![Problem {
                text: format!("cannot raise `{MAX_MESSAGE_BYTES}` from {from} to {to}: {detail}"),
                hint: Some(
                    "grant ALTER_CONFIGS on the topic, or have its owner raise the limit"
                        .to_owned(),
                ),
            }]);
        }
    }

    pub(super) fn steps_mut(&mut self) -> &mut [Step] {
        &mut self.steps
    }

    /// What works, but not as well as it should.
    pub fn warnings(&self) -> &[Warning] {
        &self.warnings
    }

    /// The topics that are not as they must be.
    pub(crate) fn open(&self) -> impl Iterator<Item = &Step> {
        self.steps
            .iter()
            .filter(|step| !matches!(step.change, Change::Keep { .. } | Change::Drain { .. }))
    }

    /// Whether topics of redrive's own need further partitions, and nothing else is to be done.
    pub(super) fn only_grows(&self) -> bool {
        self.open()
            .all(|step| matches!(step.change, Change::Grow { .. } | Change::Hold { .. }))
    }

    /// What it comes to.
    pub fn verdict(&self) -> Verdict {
        let least = if self.raises.is_empty() {
            Verdict::Nothing
        } else {
            Verdict::Changes
        };
        self.open()
            .fold(least, |so_far, step| match (&step.change, so_far) {
                (Change::Refuse(_) | Change::Hold { .. }, _) | (_, Verdict::Refused) => {
                    Verdict::Refused
                }
                (Change::Keep { .. } | Change::Drain { .. }, so_far) => so_far,
                (Change::Create(_) | Change::Grow { .. }, Verdict::Nothing | Verdict::Changes) => {
                    Verdict::Changes
                }
            })
    }

    pub(super) fn add_warning(&mut self, about: &str, text: String) {
        self.warnings.push(Warning {
            topic: about.to_owned(),
            text,
        });
    }

    fn warn(&mut self, wanted: &Wanted, here: &Found, change: &Change) {
        if let (
            Kind::Own {
                cleanup: Cleanup::Compact,
                ..
            },
            Found::Present { config, .. },
        ) = (&wanted.kind, here)
        {
            existing::slow_compaction(config)
                .for_each(|text| self.add_warning(wanted.topic.as_str(), text));
        }
        if let (Kind::Foreign, Found::ConfigHidden { detail, .. }) = (&wanted.kind, here) {
            self.add_warning(wanted.topic.as_str(), unknown_limit(detail));
        }
        let replicas = match (change, here) {
            (Change::Create(new), _) => new.replication.map(usize::from),
            (
                Change::Keep { .. } | Change::Grow { .. } | Change::Hold { .. },
                Found::Present { replicas, .. },
            ) => Some(*replicas),
            (
                Change::Keep { .. }
                | Change::Grow { .. }
                | Change::Hold { .. }
                | Change::Refuse(_)
                | Change::Drain { .. },
                _,
            ) => None,
        };
        if let Some(replicas) = replicas.filter(|replicas| *replicas < SAFE_REPLICATION) {
            self.warnings.push(Warning {
                topic: wanted.topic.as_str().to_owned(),
                text: format!(
                    "replication factor is {replicas}; {SAFE_REPLICATION} is recommended for production"
                ),
            });
        }
    }
}

impl Step {
    /// One line, or one per problem.
    pub(crate) fn in_words(&self) -> String {
        let Self {
            role,
            topic,
            change,
            ..
        } = self;
        match change {
            Change::Keep { partitions } => {
                format!("keep {topic} ({role}): {partitions} partitions")
            }
            Change::Drain {
                partitions,
                waiting,
            } => {
                format!(
                    "drain {topic} ({role}): {}",
                    drained_in_words(*partitions, *waiting)
                )
            }
            Change::Create(new) => format!("create {topic} ({role}): {}", new.in_words()),
            Change::Grow { from, to } => {
                format!("grow {topic} ({role}): from {from} to {to} partitions")
            }
            Change::Hold { from, to } => {
                format!(
                    "hold {topic} ({role}): {}; {HOLD_HINT}",
                    held_in_words(*from, *to)
                )
            }
            Change::Refuse(problems) => {
                let list: Vec<_> = problems
                    .iter()
                    .map(|problem| problem.text.as_str())
                    .collect();
                format!("refuse {topic} ({role}): {}", list.join("; "))
            }
        }
    }
}

impl New {
    /// Partitions and settings.
    pub fn in_words(&self) -> String {
        let mut text = format!("{} partitions", self.partitions);
        if let Some(replication) = self.replication {
            text.push_str(&format!(", {replication} replicas"));
        }
        for (name, value) in &self.config {
            text.push_str(&format!(", {name}={value}"));
        }
        text
    }
}

/// What to do about a topic that is held.
pub const HOLD_HINT: &str =
    "stop the workers, then `redrive topics grow` with the `--partitioner` of the producers";

/// What is to be said of a topic of a guarded pipeline that does not follow its source.
pub fn held_in_words(from: usize, to: usize) -> String {
    format!(
        "has {from} partitions, its source {to}: keys may have moved to other partitions, where the guard does not know \
         their versions"
    )
}

/// What is to be said of a tier that is only drained.
pub fn drained_in_words(partitions: usize, waiting: Option<u64>) -> String {
    let waits = match waiting {
        None => String::new(),
        Some(0) => ", nothing waits: it can be deleted".to_owned(),
        Some(waiting) => format!(", up to {waiting} records wait"),
    };
    format!("{partitions} partitions{waits}")
}

/// The warning for a source or output whose settings the brokers do not return.
pub(super) fn unknown_limit(detail: &str) -> String {
    format!(
        "cannot read `{MAX_MESSAGE_BYTES}` without the ACL DESCRIBE_CONFIGS on this topic: {detail}"
    )
}

fn drain(here: &Found, source: &Found) -> Change {
    match here {
        Found::Present { partitions, .. } | Found::ConfigHidden { partitions, .. } => {
            if *partitions < source.partitions() {
                Change::Grow {
                    from: *partitions,
                    to: source.partitions(),
                }
            } else {
                Change::Drain {
                    partitions: *partitions,
                    waiting: None,
                }
            }
        }
        // It was there when the brokers listed it.
        Found::Missing => Change::Drain {
            partitions: 0,
            waiting: Some(0),
        },
        Found::Hidden { detail } => Change::Refuse(vec![hidden(detail)]),
    }
}

fn foreign(wanted: &Wanted, here: &Found) -> Change {
    match here {
        Found::Present { partitions, .. } | Found::ConfigHidden { partitions, .. } => {
            Change::Keep {
                partitions: *partitions,
            }
        }
        Found::Missing => Change::Refuse(vec![Problem {
            text: format!("the {} topic does not exist", wanted.role),
            hint: Some(
                "redrive makes only topics of its own; create it, or correct its name".to_owned(),
            ),
        }]),
        Found::Hidden { detail } => Change::Refuse(vec![hidden(detail)]),
    }
}

fn hidden(detail: &str) -> Problem {
    Problem {
        text: format!(
            "cannot be described without the ACLs DESCRIBE and DESCRIBE_CONFIGS: {detail}"
        ),
        hint: Some("grant both on the topic".to_owned()),
    }
}

#[cfg(test)]
mod tests;
