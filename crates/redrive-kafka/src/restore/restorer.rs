//! Runs slow broker requests off the worker's loop, such as finding the resume offsets of a task.
//!
//! The module owns one background loop and consumers that never join the group. Fetching stable offsets
//! waits for open transactions. Requests therefore take turns in short attempts until they complete
//! or are cancelled.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::mem::{Discriminant, discriminant};
use std::ops::Range;
use std::sync::Arc;
use std::thread;
use std::time::Duration;

use crossbeam_channel::{Receiver, TryRecvError};
use rdkafka::consumer::Consumer;
use rdkafka::error::KafkaError;

use crate::client::background::{BackgroundThread, CancelFlag};
use crate::client::config;
use crate::client::error::ClientError;
use crate::client::lookup::LookupConsumer;
use crate::client::offsets;
use crate::client::session::SessionClient;
use crate::client::stopwatch::MonotonicTimer;
use crate::consumer::epochs::Epochs;
use crate::consumer::reader::LaneId;
use crate::restore::last_commit::LastCommitCheck;
use crate::restore::lazy_consumer::LazyConsumer;
use crate::restore::source_check::{SourceCheck, Sources};
use crate::restore::start;
use crate::restore::start::{StartResolver, stored_progress};
use crate::transaction::stored_topology::StoredTopology;
use redrive_core::config::sources::TopicList;
use redrive_core::record::position::{Epoch, InitialPartitionCount, Offset, Partition, TopicName};
use redrive_core::state::guard::KeyHasher;
use redrive_core::worker::copier::StartProgress;
use redrive_core::worker::read::{EndLookup, FoundEnd, TaskRestore};
use redrive_telemetry::event::task::LossCause;
use redrive_topology::model::{Kafka, Pipeline};

mod found;
mod growth;
mod growth_watch;
mod lane_starts;
mod restore;
mod states;
mod stored_task;
mod topic;

pub use crate::restore::entries::GrowthWait;
pub use found::{BackgroundResult, Loss, PastEnd};
pub use growth_watch::FIRST_TASK;
use growth_watch::GrowthWatch;
pub use states::RestoreProgress;
use states::{PROGRESS_INTERVAL, StateReader};
use topic::TopicWatcher;

/// How long one attempt may block other requests, unless distant brokers need longer.
pub(crate) const TRY: Duration = Duration::from_millis(500);
/// Backoff after a round without progress.
const PAUSE: Duration = Duration::from_millis(100);
/// Backoff before an unusable state partition is read again. Each attempt reads all of it.
const REREAD_BACKOFF: Duration = Duration::from_secs(5);
/// Backoff before the state partition of a closed task is checked for new entries.
const CLOSED_BACKOFF: Duration = Duration::from_millis(100);
/// Backoff of a new task that waits for its first round. Its state partition is empty.
const NEW_TASK_BACKOFF: Duration = Duration::from_secs(1);
/// The `read_committed` client is closed after this long without a request.
const STABLE_IDLE: Duration = Duration::from_secs(5);
/// A request that is pending for this long is reported. A restore waits for at most one open
/// transaction (10 s by default) plus the broker's timeout check.
pub(crate) const LONG: Duration = Duration::from_secs(30);

/// The handle of the restorer thread.
#[derive(Debug)]
pub struct Restorer(BackgroundThread<RestorerCommand>);

#[derive(Clone, Debug, PartialEq, Eq)]
enum RestoreRequest {
    Task(TaskRestore),
    Position {
        id: LaneId,
        topic: TopicName,
        next: Offset,
        epoch: Epoch,
    },
    End(EndLookup),
    Count(TaskRestore),
    Reach,
    StartOffsets,
}

#[derive(Debug)]
enum RestorerCommand {
    Ask(RestoreRequest),
    Forget(Partition),
    CheckSources,
}

/// Identifies a request. A new request replaces a pending one with the same key.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum RequestKey {
    Broker,
    StartOffsets,
    Task(Partition),
    Lane(LaneId),
    End(LaneId),
    Count(Partition),
}

impl RequestKey {
    fn is_of(self, partition: Partition) -> bool {
        match self {
            Self::Broker | Self::StartOffsets => false,
            Self::Task(of)
            | Self::Count(of)
            | Self::End(LaneId { partition: of, .. })
            | Self::Lane(LaneId { partition: of, .. }) => of == partition,
        }
    }

    /// Builds the report for a slow request. Outages are reported separately.
    fn waits(self, detail: String) -> Option<BackgroundResult> {
        match self {
            Self::Broker | Self::StartOffsets => None,
            Self::Task(partition)
            | Self::Count(partition)
            | Self::End(LaneId { partition, .. })
            | Self::Lane(LaneId { partition, .. }) => {
                Some(BackgroundResult::Waits { partition, detail })
            }
        }
    }
}

impl Restorer {
    /// Starts the thread; `answer` is called from it.
    pub fn start(
        kafka: &Kafka,
        pipeline: &Pipeline,
        topology: StoredTopology,
        source_check: SourceCheck,
        hasher: KeyHasher,
        epochs: Arc<Epochs>,
        answer: impl Fn(BackgroundResult) + Send + 'static,
    ) -> Result<Self, ClientError> {
        let asker = RestoreLoop {
            session: SessionClient::of(kafka, pipeline)?,
            kafka: kafka.clone(),
            pipeline: pipeline.clone(),
            topology,
            source_check: RefCell::new(source_check),
            hasher,
            initial_partitions: Cell::new(None),
            has_start: Cell::new(false),
            timeout: Cell::new(TRY),
            stable: LazyConsumer::default(),
            uncommitted: LazyConsumer::default(),
            own_group: LazyConsumer::default(),
            other_group: LazyConsumer::default(),
            copier_group: LazyConsumer::default(),
            epochs,
            last_commits: RefCell::new(LastCommitCheck::new(kafka, pipeline)),
            checked: RefCell::default(),
            states: RefCell::default(),
            watched: RefCell::new(TopicWatcher::new()),
            growth: Cell::default(),
        };
        let ending = CancelFlag::default();
        asker.last_commits.borrow_mut().cancel_with(ending.clone());
        let name = format!("{}-restorer", pipeline.name);
        BackgroundThread::pooled(name, ending, move |inbox| asker.run(inbox, &answer))
            .map(Self)
            .map_err(|source| ClientError::Thread {
                client: "lookup",
                source,
            })
    }

    /// Checks which topics the group's members consume, and restores no task before that. Must be
    /// called for every assignment, even an empty one.
    pub fn check_sources(&self) {
        self.0.order(RestorerCommand::CheckSources);
    }

    /// Requests the resume offsets of a task's lanes.
    pub fn restore(&self, restore: TaskRestore) {
        self.0
            .order(RestorerCommand::Ask(RestoreRequest::Task(restore)));
    }

    /// Requests the resume offset of a lane whose position `next` is out of range.
    pub fn lost_position(&self, id: LaneId, topic: TopicName, next: Offset, epoch: Epoch) {
        self.0.order(RestorerCommand::Ask(RestoreRequest::Position {
            id,
            topic,
            next,
            epoch,
        }));
    }

    /// Requests the high watermark of a lane.
    pub fn find_end(&self, lookup: EndLookup) {
        self.0
            .order(RestorerCommand::Ask(RestoreRequest::End(lookup)));
    }

    /// Requests the source's partition count for a task.
    pub fn count_partitions(&self, task: TaskRestore) {
        self.0
            .order(RestorerCommand::Ask(RestoreRequest::Count(task)));
    }

    /// Requests a notification once any broker responds.
    pub fn reach(&self) {
        self.0.order(RestorerCommand::Ask(RestoreRequest::Reach));
    }

    /// Asks to be notified once the start offsets of all source partitions are committed, by any
    /// worker.
    pub fn await_start_offsets(&self) {
        self.0
            .order(RestorerCommand::Ask(RestoreRequest::StartOffsets));
    }

    /// Cancels all requests for a task.
    pub fn forget(&self, partition: Partition) {
        self.0.order(RestorerCommand::Forget(partition));
    }
}

struct RestoreLoop {
    /// Checks the topics and the brokers.
    session: SessionClient,
    kafka: Kafka,
    pipeline: Pipeline,
    topology: StoredTopology,
    source_check: RefCell<SourceCheck>,
    /// Hashes the keys whose versions are restored.
    hasher: KeyHasher,
    initial_partitions: Cell<Option<InitialPartitionCount>>,
    /// Whether the groups that `start` names were found to have offsets.
    has_start: Cell<bool>,
    /// The timeout of one broker request. It follows the round trip.
    timeout: Cell<Duration>,
    /// A `read_committed` client for the offsets at which lanes resume.
    stable: LazyConsumer,
    /// A `read_uncommitted` client for high watermarks.
    uncommitted: LazyConsumer,
    /// The clients that resolve `start`. They are closed when no task is being restored.
    own_group: LazyConsumer,
    other_group: LazyConsumer,
    /// Reads the start of the copier.
    copier_group: LazyConsumer,
    epochs: Arc<Epochs>,
    last_commits: RefCell<LastCommitCheck>,
    checked: RefCell<CheckedCommits>,
    /// The state partitions that are being read.
    states: RefCell<StateReader>,
    /// The lane topics as of the last check.
    watched: RefCell<TopicWatcher>,
    growth: Cell<GrowthWatch>,
}

/// The source metadata of each restore whose last commit is whole, and what could not be checked.
type CheckedCommits = BTreeMap<(Partition, Epoch), (String, Vec<String>)>;

type Open = BTreeMap<RequestKey, PendingRequest>;

struct PendingRequest {
    request: RestoreRequest,
    since: MonotonicTimer,
    /// The time since the last attempt, if the next one waits, and how long.
    backoff: Option<(MonotonicTimer, Duration)>,
    /// The last reported reason for the delay.
    reported: Option<(Discriminant<BackgroundResult>, Option<String>)>,
}

enum AttemptOutcome {
    Answered(BackgroundResult),
    /// The request stays pending, and the reason must be reported.
    Stuck(BackgroundResult),
    /// The request stays pending. Holds the client's error.
    NotYet(String),
}

impl RestoreLoop {
    /// Runs until no request is pending. Returns the time until the next check, or `None` on shutdown.
    fn run(
        &self,
        inbox: &Receiver<RestorerCommand>,
        answer: &impl Fn(BackgroundResult),
    ) -> Option<Duration> {
        let mut open = Open::new();
        loop {
            if !open.keys().any(|key| matches!(key, RequestKey::Task(_))) {
                self.own_group.close();
                self.other_group.close();
                self.last_commits.borrow_mut().rest();
                self.checked.take();
            }
            if open.is_empty() {
                self.stable.close_if_unused(STABLE_IDLE);
                let check = self.source_check.borrow().due_in();
                let pause = self.watched.borrow().left().min(check);
                match inbox.try_recv() {
                    Ok(order) => self.take(&mut open, order),
                    Err(TryRecvError::Empty) if pause.is_zero() => {}
                    Err(TryRecvError::Empty) => return Some(pause),
                    Err(TryRecvError::Disconnected) => return None,
                }
            }
            self.poll_sources(answer);
            self.watch(answer);
            for client in [
                &self.stable,
                &self.uncommitted,
                &self.own_group,
                &self.other_group,
                &self.copier_group,
            ] {
                client.serve();
            }
            self.read_states(answer);
            let round: Vec<RequestKey> = open.keys().copied().collect();
            let mut answered = 0_usize;
            for about in round {
                // A round is slow while brokers are unreachable, so check for cancellation and
                // shutdown between requests.
                loop {
                    match inbox.try_recv() {
                        Ok(order) => self.take(&mut open, order),
                        Err(TryRecvError::Empty) => break,
                        Err(TryRecvError::Disconnected) => return None,
                    }
                }
                let Some(asked) = open.remove(&about) else {
                    continue;
                };
                match self.ask(about, asked, answer) {
                    Some(asked) => drop(open.insert(about, asked)),
                    None => answered = answered.saturating_add(1),
                }
            }
            if answered == 0 && !open.is_empty() && !self.states.borrow().is_reading() {
                thread::sleep(PAUSE);
            }
        }
    }

    fn poll_sources(&self, answer: &impl Fn(BackgroundResult)) {
        let mut check = self.source_check.borrow_mut();
        match check.poll() {
            Ok(true) => answer(BackgroundResult::Sources(check.sources().clone())),
            Ok(false) => {}
            Err(error) => answer(BackgroundResult::Failed(error)),
        }
    }

    /// Continues reading the state topic and reports the progress of slow restores.
    fn read_states(&self, answer: &impl Fn(BackgroundResult)) {
        let mut states = self.states.borrow_mut();
        states.poll_states(self.pipeline.state.name.as_str());
        states
            .progress(PROGRESS_INTERVAL)
            .into_iter()
            .for_each(|progress| answer(BackgroundResult::Restores(progress)));
    }

    fn take(&self, open: &mut Open, order: RestorerCommand) {
        let request = match order {
            RestorerCommand::Ask(request) => request,
            RestorerCommand::CheckSources => {
                // The client connects during the check. A restore reports a failure.
                drop(self.stable());
                return self.source_check.borrow_mut().restart();
            }
            RestorerCommand::Forget(partition) => {
                self.note_task(partition, None);
                self.states
                    .borrow_mut()
                    .forget(partition, self.pipeline.state.name.as_str());
                return open.retain(|about, _| !about.is_of(partition));
            }
        };
        let about = match &request {
            RestoreRequest::Reach => RequestKey::Broker,
            RestoreRequest::StartOffsets => RequestKey::StartOffsets,
            RestoreRequest::Task(restore) => RequestKey::Task(restore.partition),
            RestoreRequest::Count(task) => RequestKey::Count(task.partition),
            RestoreRequest::Position { id, .. } => RequestKey::Lane(*id),
            &RestoreRequest::End(EndLookup {
                partition, lane, ..
            }) => RequestKey::End(LaneId { partition, lane }),
        };
        // A repeated request keeps its age and is not reported again.
        if open
            .get(&about)
            .is_none_or(|asked| asked.request != request)
        {
            open.insert(
                about,
                PendingRequest {
                    request,
                    since: MonotonicTimer::start(),
                    backoff: None,
                    reported: None,
                },
            );
        }
    }

    /// Makes one attempt. Returns the request if it is still pending.
    fn ask(
        &self,
        about: RequestKey,
        mut asked: PendingRequest,
        answer: &impl Fn(BackgroundResult),
    ) -> Option<PendingRequest> {
        if asked
            .backoff
            .is_some_and(|(since, backoff)| since.elapsed() < backoff)
        {
            return Some(asked);
        }
        let why = match self.attempt(&asked.request) {
            Ok(AttemptOutcome::Answered(found)) => {
                answer(found);
                return None;
            }
            Ok(AttemptOutcome::Stuck(found)) => Some(found),
            Ok(AttemptOutcome::NotYet(detail))
                if asked.reported.is_none() && asked.since.elapsed() >= LONG =>
            {
                about.waits(detail)
            }
            Ok(AttemptOutcome::NotYet(_)) => None,
            Err(error) => {
                answer(BackgroundResult::Failed(error));
                return None;
            }
        };
        let backoff = why.as_ref().and_then(backoff_after);
        asked.backoff = backoff.map(|backoff| (MonotonicTimer::start(), backoff));
        let is_due =
            |why: &BackgroundResult| asked.reported != Some(report_key(why)) || has_note(why);
        if let Some(why) = why.filter(is_due) {
            asked.reported = Some(report_key(&why));
            answer(why);
        }
        Some(asked)
    }

    fn attempt(&self, request: &RestoreRequest) -> Result<AttemptOutcome, ClientError> {
        let timeout = self.timeout.get();
        match request {
            RestoreRequest::Task(_) if *self.source_check.borrow().sources() != Sources::Same => {
                let detail = "the group is rebalancing, or its coordinator has not described it";
                Ok(AttemptOutcome::NotYet(detail.to_owned()))
            }
            RestoreRequest::Task(TaskRestore { partition, epoch }) => self.task(*partition, *epoch),
            RestoreRequest::Position {
                id,
                topic,
                next,
                epoch,
            } => Ok(match self.log(topic, id.partition) {
                Ok(log) if *next > log.end => {
                    // The task restarts, and its restore makes the note.
                    let lane = PastEnd {
                        id: *id,
                        next: *next,
                        end: log.end,
                        correction: log.end,
                        notes: Vec::new(),
                    };
                    AttemptOutcome::Stuck(BackgroundResult::PastEnd(vec![lane]))
                }
                Ok(log) => {
                    let loss = Loss {
                        id: *id,
                        from: *next,
                        to: log.start.max(*next),
                        cause: LossCause::Deleted,
                    };
                    AttemptOutcome::Answered(BackgroundResult::Position {
                        epoch: *epoch,
                        loss,
                    })
                }
                Err(error) => not_yet(&error),
            }),
            &RestoreRequest::End(EndLookup {
                lane,
                partition,
                epoch,
            }) => self.with_uncommitted(|client| {
                let topic = self.pipeline.topic_of(lane);
                let end = offsets::log(&client.0, topic, partition, timeout)?.end;
                let found = FoundEnd {
                    partition,
                    epoch,
                    lane,
                    end,
                };
                Ok(AttemptOutcome::Answered(BackgroundResult::End(found)))
            }),
            RestoreRequest::Count(task) => Ok(self.count_partitions(*task)),
            RestoreRequest::StartOffsets => match &self.pipeline.policy.sources {
                Some(sources) => Ok(self.copier_start(&sources.group, &sources.list)),
                None => self.with_uncommitted(|LookupConsumer(client)| {
                    Ok(if start::is_committed(client, &self.pipeline, timeout)? {
                        AttemptOutcome::Answered(BackgroundResult::StartOffsets)
                    } else {
                        AttemptOutcome::NotYet("a start offset is not committed".to_owned())
                    })
                }),
            },
            RestoreRequest::Reach => Ok(
                match self
                    .session
                    .fetch_metadata(Some(self.pipeline.source.as_str()), timeout)
                {
                    Ok(_) => AttemptOutcome::Answered(BackgroundResult::Broker),
                    Err(error) => not_yet(&error),
                },
            ),
        }
    }

    /// Reads what any copier has stored of the start. `group` is the copier's.
    fn copier_start(&self, group: &str, list: &TopicList) -> AttemptOutcome {
        let client = self.copier_group.get(&self.kafka, || {
            let config = config::uncommitted_consumer(&self.kafka, &self.pipeline);
            let mut config = self.session.with_live_broker(config, self.timeout.get());
            config.set("group.id", group);
            config
        });
        let client = client.map_err(|error| KafkaError::ClientCreation(error.to_string()));
        match client.and_then(|client| stored_progress(&client.0, &self.pipeline.source, list)) {
            Ok(StartProgress::Pending) => AttemptOutcome::NotYet("no start is stored".to_owned()),
            Ok(StartProgress::OtherList) => AttemptOutcome::Stuck(BackgroundResult::OtherList),
            Ok(StartProgress::Stored) => AttemptOutcome::Answered(BackgroundResult::StartOffsets),
            Err(error) => not_yet(&error),
        }
    }

    /// Returns the `read_committed` client. A failure to create it is retried like a failed request.
    fn stable(&self) -> Result<Arc<LookupConsumer>, KafkaError> {
        let config = || {
            let config = config::lane_consumer(&self.kafka, &self.pipeline);
            self.session.with_live_broker(config, self.timeout.get())
        };
        self.stable
            .get(&self.kafka, config)
            .map_err(|error| KafkaError::ClientCreation(error.to_string()))
    }

    fn uncommitted(&self) -> Result<Arc<LookupConsumer>, ClientError> {
        let config = || config::uncommitted_consumer(&self.kafka, &self.pipeline);
        self.uncommitted.get(&self.kafka, config)
    }

    /// Runs `ask` with the `read_uncommitted` client.
    fn with_uncommitted(
        &self,
        ask: impl FnOnce(&LookupConsumer) -> Result<AttemptOutcome, KafkaError>,
    ) -> Result<AttemptOutcome, ClientError> {
        let outcome = ask(&*self.uncommitted()?);
        Ok(outcome.unwrap_or_else(|error| not_yet(&error)))
    }

    /// Cached, since the value never changes while the group has offsets. Partitions that appear
    /// later are new.
    fn initial_partitions(&self) -> Result<InitialPartitionCount, ClientError> {
        if let Some(initial_partitions) = self.initial_partitions.get() {
            return Ok(initial_partitions);
        }
        let initial_partitions = start::initial_partitions(
            &self.own_group,
            &self.kafka,
            &self.pipeline,
            self.timeout.get(),
        )?;
        self.initial_partitions.set(Some(initial_partitions));
        Ok(initial_partitions)
    }

    fn resolver<'a>(
        &'a self,
        LookupConsumer(consumer): &'a LookupConsumer,
        initial_partitions: InitialPartitionCount,
    ) -> StartResolver<'a> {
        StartResolver {
            consumer,
            other_group: &self.other_group,
            kafka: &self.kafka,
            pipeline: &self.pipeline,
            initial_partitions,
            timeout: self.timeout.get(),
        }
    }

    fn log(&self, topic: &TopicName, partition: Partition) -> Result<Range<Offset>, KafkaError> {
        offsets::log(&self.stable()?.0, topic, partition, self.timeout.get())
    }
}

/// The time until a stuck request is attempted again.
fn backoff_after(why: &BackgroundResult) -> Option<Duration> {
    if let BackgroundResult::Growing { wait, .. } = why {
        return Some(match wait {
            GrowthWait::Closed => CLOSED_BACKOFF,
            GrowthWait::New | GrowthWait::Partitions(_) => NEW_TASK_BACKOFF,
        });
    }
    let is_unusable = matches!(
        why,
        BackgroundResult::Unusable { .. }
            | BackgroundResult::PastEnd(_)
            | BackgroundResult::Torn(_)
    );
    is_unusable.then_some(REREAD_BACKOFF)
}

/// Returns the key that deduplicates reports about a pending request.
fn report_key(why: &BackgroundResult) -> (Discriminant<BackgroundResult>, Option<String>) {
    let detail = if let BackgroundResult::Unusable { detail, .. } = why {
        Some(detail.clone())
    } else {
        None
    };
    (discriminant(why), detail)
}

/// Whether a report has an offset that the worker must commit.
fn has_note(why: &BackgroundResult) -> bool {
    matches!(why, BackgroundResult::PastEnd(lanes) if lanes.iter().any(|lane| !lane.notes.is_empty()))
}

fn not_yet(error: &KafkaError) -> AttemptOutcome {
    tracing::debug!(%error, "request incomplete, retrying");
    AttemptOutcome::NotYet(error.to_string())
}
