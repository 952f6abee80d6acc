//! The canary: checks that a record passes through a retry tier, using a topology's brokers and
//! credentials.
//!
//! It runs its own pipeline with its own source and output, and never touches the topics of the
//! topology's pipelines.

use std::time::Duration;
use std::{fmt, thread};

use crossbeam_channel::{Sender, unbounded};

use crate::runtime::clock::Clock;
use crate::runtime::error::thread_error;
use crate::runtime::{Ended, RunError, Shutdown, run_with};
use redrive_core::record::Record;
use redrive_core::record::position::{Offset, Partition, TopicName};
use redrive_handler::Handlers;
use redrive_kafka::admin;
use redrive_kafka::admin::plan::PlanVerdict;
use redrive_kafka::client::config::Isolation;
use redrive_kafka::client::error::OpsError;
use redrive_kafka::client::random;
use redrive_kafka::operator::producer::OpsProducer;
use redrive_kafka::reader::range_reader::RangeReader;
use redrive_topology::environment::Process;
use redrive_topology::model::{Pipeline, Protocol, Topology};

const NAME: &str = redrive_core::config::sources::CANARY;
/// The only partition of the canary's topics.
const PARTITION: Partition = Partition(0);
/// Retention of the source and output topics: long enough to investigate a failed run.
const RETENTION: Duration = Duration::from_secs(86_400);
/// The interval between checks of the group's offsets, and the poll timeout.
const PAUSE: Duration = Duration::from_millis(100);

/// How long a failed canary waits for its worker to stop. With the default timeout, the command
/// then exits within a minute.
const LEAVE_WITHIN: Duration = Duration::from_secs(4);

/// A topology that contains only the canary pipeline.
#[derive(Clone, Debug)]
pub(crate) struct Canary {
    text: String,
    topology: Topology,
    pipeline: Pipeline,
}

/// The steps of a canary run, in order.
#[derive(Clone, Copy, Debug)]
pub(crate) enum CanaryStep {
    Prepared,
    Sent,
    Waited,
    Delivered,
    Committed,
    Left,
}

impl CanaryStep {
    const ALL: [Self; 6] = [
        Self::Prepared,
        Self::Sent,
        Self::Waited,
        Self::Delivered,
        Self::Committed,
        Self::Left,
    ];
}

impl fmt::Display for CanaryStep {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Prepared => "topics exist",
            Self::Sent => "record produced to the source topic",
            Self::Waited => "first attempt failed; record is in the retry tier",
            Self::Delivered => "retry succeeded; record is in the output topic",
            Self::Committed => "no lag is left",
            Self::Left => "worker shut down gracefully",
        })
    }
}

type ProgressSender = Sender<Result<(), RunError>>;

impl Canary {
    /// Uses the app name and brokers of `given`, and the topic settings of its first pipeline.
    pub(crate) fn beside(given: &Topology) -> Result<Self, RunError> {
        let refused = |detail| RunError {
            ended: Ended::BadConfiguration,
            detail,
        };
        let mut stored_names = given.pipelines.iter().map(Pipeline::stored_name);
        if stored_names.any(|name| name == NAME) {
            return Err(refused(format!(
                "pipeline `{NAME}` uses the name reserved for the canary\nhint: rename the pipeline"
            )));
        }
        let app = &given.app;
        let bootstrap = &given.kafka.bootstrap;
        let protocol = match given.kafka.protocol {
            Protocol::Classic => "classic",
            Protocol::Consumer => "consumer",
        };
        // Other ids than those of an earlier, interrupted run would block the task. A static member
        // would stay in the group after the run.
        let text = format!(
            r#"edition = 2
app = "{app}"
kafka = {{ bootstrap = {bootstrap:?}, protocol = "{protocol}" }}
http = {{ listen = "127.0.0.1:0", admin-listen = "off" }}

[pipeline.{NAME}]
source = "{app}.{NAME}.source"
start = "earliest"
output = "{app}.{NAME}.output"
handler.passthrough.fail = [{{ attempts = 1, reason = "canary" }}]
retry = {{ tiers = ["1s"], crash-limit = "off" }}
limits = {{ breaker = "off", flood = "off" }}
identity.default-id = "origin"
workers = {{ transaction-timeout = "5s", static-membership = false }}
"#
        );
        let mut topology = Topology::compile(&text, "the canary's topology", &Process)
            .map_err(|problems| refused(problems.to_string()))?;
        topology.kafka = given.kafka.clone();
        let (Some(pipeline), Some(first)) =
            (topology.pipelines.first_mut(), given.pipelines.first())
        else {
            return Err(refused("the topology has no pipeline".to_owned()));
        };
        pipeline.topics = first.topics.clone();
        let pipeline = pipeline.clone();
        Ok(Self {
            text,
            pipeline,
            topology,
        })
    }

    /// The canary's topology as TOML, without client properties.
    pub(crate) fn text(&self) -> &str {
        &self.text
    }

    /// Creates the canary's missing topics.
    pub(crate) fn prepare(&self) -> Result<(), RunError> {
        let Self {
            topology, pipeline, ..
        } = self;
        for topic in pipeline.output().into_iter().chain([&pipeline.source]) {
            admin::provide(topology, topic, &pipeline.topics, RETENTION)?;
        }
        let plan = admin::plan(topology)?;
        if plan.verdict() == PlanVerdict::Refused {
            // Returns an error that lists the refused changes.
            admin::check_runnable(topology, &plan)?;
        }
        Ok(admin::apply(topology, &plan)?)
    }

    /// Sends one record and reports each step with the time since the start.
    ///
    /// # Errors
    ///
    /// Returns the first failure, or the step that was not reached in time. A thread that is
    /// waiting for brokers may then be left running.
    pub(crate) fn send(
        self,
        within: Duration,
        mut on_step: impl FnMut(CanaryStep, Duration),
    ) -> Result<(), RunError> {
        let (progress, steps) = unbounded();
        let shutdown = Shutdown::new();
        let clock = Clock::start();
        let began = clock.mono();
        let thread_shutdown = shutdown.clone();
        let group = self.pipeline.group.clone();
        let follow = move || {
            drop(
                self.follow(&progress, &thread_shutdown)
                    .map_err(|error| progress.send(Err(error))),
            )
        };
        thread::Builder::new()
            .name("canary".to_owned())
            .spawn(follow)
            .map_err(thread_error)?;
        let elapsed = || clock.mono().since(began);
        let result = CanaryStep::ALL.into_iter().try_for_each(|step| {
            steps.recv_timeout(within.saturating_sub(elapsed())).map_err(|_| RunError {
                ended: Ended::NeedsPerson,
                detail: format!(
                    "the canary did not reach this step within {} s: {step}\nhint: check \
                     that the brokers are up, and that the ACLs allow access to the topics, group and \
                     transactional ids prefixed `{group}`. If the log says that the canary's task needs an \
                     operator, delete those topics",
                    within.as_secs()
                ),
            })??;
            on_step(step, elapsed());
            Ok(())
        });
        shutdown.drain();
        if result.is_err() {
            // A member that does not leave the group delays the next canary by a session timeout.
            let _ = steps.recv_timeout(LEAVE_WITHIN);
        }
        result
    }

    /// Reports each [`CanaryStep`] as it is reached. The worker reports the last one.
    fn follow(&self, progress: &ProgressSender, shutdown: &Shutdown) -> Result<(), RunError> {
        let Self {
            topology, pipeline, ..
        } = self;
        let reached = || drop(progress.send(Ok(())));
        self.prepare()?;
        reached();

        // Concurrent canaries share the group, so either of them may handle both records.
        let name = format!("{:016x}", random());
        let own = topology.clone();
        let instance = name.clone();
        let ends = progress.clone();
        let thread_shutdown = shutdown.clone();
        let work = move || {
            drop(ends.send(run_with(
                &own,
                &Handlers::new(),
                &instance,
                &thread_shutdown,
                None,
                None,
            )))
        };
        thread::Builder::new()
            .name("canary-worker".to_owned())
            .spawn(work)
            .map_err(thread_error)?;

        let logs = RangeReader::open(&topology.kafka, pipeline, Isolation::Committed)?;
        let end = |topic| {
            Ok::<_, OpsError>(
                logs.bounds(topic)?
                    .first()
                    .map_or(Offset(0), |range| range.to),
            )
        };
        let tiers = || pipeline.tiers.iter().map(|tier| &tier.topic.name);
        let topics = tiers()
            .chain(pipeline.output())
            .map(|topic| Ok((topic, end(topic)?)));
        let topics: Vec<(&TopicName, Offset)> = topics.collect::<Result<_, OpsError>>()?;

        let record = Record {
            offset: Offset(0),
            timestamp: Clock::start().now().wall,
            key: Some(name.clone().into()),
            value: Some(NAME.into()),
            headers: Vec::new(),
            unnamed_headers: 0,
            decoded: Default::default(),
        };
        OpsProducer::plain(&topology.kafka, pipeline)?.write(vec![(
            &pipeline.source,
            PARTITION,
            record,
        )])?;
        reached();

        for (topic, from) in topics {
            until_seen(&logs, topic, from, name.as_bytes())?;
            reached();
        }
        for topic in tiers().chain([&pipeline.source]) {
            let committed = || logs.committed(topic, [PARTITION].into_iter());
            while committed()?.get(&PARTITION).map(|(offset, _)| *offset) < Some(end(topic)?) {
                thread::sleep(PAUSE);
            }
        }
        reached();
        shutdown.drain();
        Ok(())
    }
}

fn until_seen(
    logs: &RangeReader,
    topic: &TopicName,
    from: Offset,
    key: &[u8],
) -> Result<(), OpsError> {
    logs.follow(topic, [(PARTITION, from)].into_iter())?;
    let mut is_seen = false;
    while !is_seen {
        logs.hear(topic, PAUSE, |record| {
            is_seen |= record.key.as_deref() == Some(key)
        })?;
    }
    logs.leave();
    Ok(())
}
