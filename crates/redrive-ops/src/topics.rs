//! Plans and applies the changes to a topology's topics, and lists redrive's own topics.

use serde::{Serialize, Serializer};

use redrive_core::text::count::counted;
use redrive_kafka::admin::footprint::Footprint;
use redrive_kafka::admin::offline::SourceSize;
use redrive_kafka::admin::plan::{
    PlannedChange, Raise, SettingWarning, TopicAction, TopicPlan, format_drained, format_held,
};
use redrive_kafka::admin::{self, VerifyError};
use redrive_kafka::client::error::AdminError;
use redrive_kafka::restore::deployment::{Deployment, startup};
use redrive_topology::model::{Pipeline, Topology};

pub use redrive_kafka::admin::offline::{NewTopic, OwnTopics};
pub use redrive_kafka::admin::plan::{MatchedSource, PlanVerdict};
pub use redrive_kafka::restore::deployment::{Change, ChangeVerdict, Leftover};

/// The differences between a topology and what is deployed.
#[derive(Debug)]
pub struct Plan<'a> {
    topology: &'a Topology,
    changes: TopicPlan,
    deployment: Deployment,
}

/// What a plan does with one topic.
#[derive(Debug)]
pub struct PlannedTopic<'a> {
    pub pipeline: &'a str,
    pub name: &'a str,
    pub steps: Vec<Step<'a>>,
}

#[derive(Debug)]
pub struct Step<'a> {
    /// `keep`, `drain`, `create`, `grow`, `raise` or `refuse`.
    pub action: &'static str,
    pub detail: String,
    pub hint: Option<&'a str>,
}

/// The number of topics by action. A topic may both grow and have settings raised.
#[derive(Debug, Default)]
pub struct Totals {
    pub create: usize,
    pub grow: usize,
    pub raise: usize,
    pub refused: usize,
    pub unchanged: usize,
}

/// Why the topics do not stop workers from starting.
#[derive(Debug)]
pub enum Readiness {
    Ready,
    /// Workers wait for the brokers, and check the topics then.
    Unreachable(String),
}

impl<'a> Plan<'a> {
    /// Compares the topology with the brokers' topics, and with the offsets and state of its pipelines.
    pub fn read(topology: &'a Topology) -> Result<Self, AdminError> {
        let mut plan = Self::of_topics(topology)?;
        plan.deployment = Deployment::compare(topology);
        Ok(plan)
    }

    /// Compares the topology only with the brokers' topics.
    pub fn of_topics(topology: &'a Topology) -> Result<Self, AdminError> {
        Ok(Self {
            topology,
            changes: admin::plan(topology)?,
            deployment: Deployment::default(),
        })
    }

    /// Applies the changes of the pipelines that have no refusal. Returns whether there were any, once
    /// the metadata shows them.
    pub fn apply(&self) -> Result<bool, AdminError> {
        if self.verdict() != PlanVerdict::Refused {
            admin::apply(self.topology, &self.changes)?;
            return Ok(self.verdict() == PlanVerdict::Changes);
        }
        let mut accepted = self.topology.clone();
        accepted
            .pipelines
            .retain(|pipeline| !self.refuses(&pipeline.name));
        if accepted.pipelines.is_empty() {
            return Ok(false);
        }
        let changes = admin::plan(&accepted)?;
        admin::apply(&accepted, &changes)?;
        Ok(changes.verdict() == PlanVerdict::Changes)
    }

    pub fn verdict(&self) -> PlanVerdict {
        if self.refused_changes().next().is_some() {
            return PlanVerdict::Refused;
        }
        self.changes.verdict()
    }

    /// The changes to pipelines that have run before.
    pub fn changes(&self) -> &[Change] {
        &self.deployment.changes
    }

    pub fn leftovers(&self) -> &[Leftover] {
        &self.deployment.leftovers
    }

    pub fn warnings(&self) -> &[SettingWarning] {
        self.changes.warnings()
    }

    /// The topics that the pipelines with `sources` read.
    pub fn sources(&self) -> &[MatchedSource] {
        self.changes.sources()
    }

    pub const fn footprint(&self) -> Option<Footprint> {
        self.changes.footprint()
    }

    /// The topics, with those of one pipeline next to each other.
    pub fn topics(&self) -> Vec<PlannedTopic<'_>> {
        let topics = self.changes.steps().iter().map(|planned| PlannedTopic {
            pipeline: &planned.pipeline,
            name: &planned.topic,
            steps: steps(planned, &self.raises_of(planned)),
        });
        topics.collect()
    }

    pub fn totals(&self) -> Totals {
        let mut totals = Totals {
            refused: self.refused_changes().count(),
            ..Totals::default()
        };
        for planned in self.changes.steps() {
            totals.raise += usize::from(!self.raises_of(planned).is_empty());
            match planned.change {
                TopicAction::Create(_) => totals.create += 1,
                TopicAction::Grow { .. } => totals.grow += 1,
                TopicAction::Refuse(_) | TopicAction::Hold { .. } => totals.refused += 1,
                TopicAction::Keep { .. } | TopicAction::Drain { .. } => {
                    totals.unchanged += usize::from(self.raises_of(planned).is_empty());
                }
            }
        }
        totals
    }

    fn refused_changes(&self) -> impl Iterator<Item = &Change> {
        let changes = self.changes().iter();
        changes.filter(|change| change.verdict == ChangeVerdict::Refused)
    }

    fn refuses(&self, pipeline: &str) -> bool {
        let steps = self.changes.steps().iter();
        let mut steps = steps.filter(|step| step.pipeline == pipeline);
        steps.any(|step| {
            matches!(
                step.change,
                TopicAction::Refuse(_) | TopicAction::Hold { .. }
            )
        }) || self
            .refused_changes()
            .any(|change| change.pipeline == pipeline)
    }

    fn raises_of(&self, planned: &PlannedChange) -> Vec<&Raise> {
        let raises = self.changes.raises().iter();
        raises
            .filter(|raise| raise.topic == planned.topic)
            .collect()
    }
}

impl Serialize for Plan<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        #[derive(Serialize)]
        struct Fields<'a> {
            verdict: PlanVerdict,
            topics: &'a [PlannedChange],
            raises: &'a [Raise],
            warnings: &'a [SettingWarning],
            footprint: Option<Footprint>,
            #[serde(skip_serializing_if = "<[_]>::is_empty")]
            sources: &'a [MatchedSource],
            changes: &'a [Change],
            leftovers: &'a [Leftover],
        }
        let fields = Fields {
            verdict: self.verdict(),
            topics: self.changes.steps(),
            raises: self.changes.raises(),
            warnings: self.warnings(),
            footprint: self.footprint(),
            sources: self.sources(),
            changes: self.changes(),
            leftovers: self.leftovers(),
        };
        fields.serialize(serializer)
    }
}

fn steps<'a>(planned: &'a PlannedChange, raises: &[&Raise]) -> Vec<Step<'a>> {
    let mut steps = Vec::new();
    let mut add = |action, detail, hint| {
        steps.push(Step {
            action,
            detail,
            hint,
        })
    };
    for Raise {
        setting, from, to, ..
    } in raises
    {
        add("raise", format!("{setting} {from} -> {to}"), None);
    }
    match &planned.change {
        TopicAction::Keep { .. } if !raises.is_empty() => {}
        TopicAction::Keep { partitions } => add("keep", counted(partitions, "partition"), None),
        TopicAction::Drain {
            partitions,
            waiting,
        } => add("drain", format_drained(*partitions, *waiting), None),
        TopicAction::Create(new) => add("create", new.format_summary(), None),
        TopicAction::Grow { from, to } => add("grow", format!("{from} -> {to} partitions"), None),
        TopicAction::Hold { from, to } => {
            let (text, hint) = format_held(*from, *to);
            add("refuse", text, Some(hint));
        }
        TopicAction::Refuse(problems) => {
            for problem in problems {
                add("refuse", problem.text.clone(), problem.hint.as_deref());
            }
        }
    }
    steps
}

/// Fails if workers would refuse to start, given the result of [`Plan::of_topics`].
pub fn readiness(plan: Result<Plan<'_>, AdminError>) -> Result<Readiness, VerifyError> {
    let plan = plan.map_err(VerifyError::Admin);
    let check = |Plan {
                     topology, changes, ..
                 }: Plan<'_>| {
        admin::check_runnable(topology, &changes)
            .map_err(|error| startup::explain(topology, error))?;
        startup::list_and_check(topology)
    };
    match plan.and_then(check) {
        Err(VerifyError::Admin(error @ AdminError::Unreachable { .. })) => {
            Ok(Readiness::Unreachable(error.to_string()))
        }
        verified => verified.map(|()| Readiness::Ready),
    }
}

/// The topics that a plan would create on an empty cluster. Does not connect to Kafka.
///
/// The functions describe each pipeline's source. `None` assumes one partition, and Kafka's default
/// size limit.
pub fn own_topics(
    topology: &Topology,
    partitions: impl Fn(&Pipeline) -> Option<usize>,
    max_message_bytes: impl Fn(&Pipeline) -> Option<usize>,
) -> OwnTopics {
    OwnTopics::of(topology, |pipeline| SourceSize {
        partitions: partitions(pipeline).unwrap_or(1),
        max_message_bytes: max_message_bytes(pipeline),
    })
}
