//! Writes operator requests to the control topic and reads the responses from the cases topic.
//!
//! The client needs only Kafka: no local worker and no group membership. It does not interpret
//! requests or responses.

use std::collections::{BTreeMap, HashMap, VecDeque};
use std::time::Duration;

use crate::client::config;
use crate::client::config::{DELIVERY_TIMEOUT, Isolation};
use crate::client::error::OpsError;
use crate::client::random;
use crate::client::stopwatch::MonotonicTimer;
use crate::operator::request_window::RequestWindow;
use crate::operator::silence::Silence;
use crate::reader::range_reader::RangeReader;
use crate::transaction::producer::{Producer, RecordContent, SendError, TopicState};
use redrive_core::operator::control::{Answer, BadAnswer, Command, Request, RequestId};
use redrive_core::record::headers::Packed;
use redrive_core::record::position::{Offset, Partition, TopicName};
use redrive_core::time::Timestamp;
use redrive_topology::model::{Pipeline, Topology};

/// Timeout of one broker request. The first request also has to connect.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(15);
/// Extra time to wait for a delivery report.
pub(crate) const REPORT: Duration = Duration::from_secs(5);
/// The maximum assumed clock skew between the requester and the worker.
const MAX_SKEW: Duration = Duration::from_secs(86_400);
/// How long unsent requests wait for a response to earlier ones. It exceeds the default session
/// timeouts, after which the tasks of a killed worker have a new owner.
const STALL_TIMEOUT: Duration = Duration::from_secs(60);
/// The most requests in one write. The producer's queue holds 100,000 by default.
const MAX_WRITE: usize = 10_000;
/// The longest wait for a response before the next requests are considered.
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// The id and the state of each request, in order.
pub type Responses = Vec<(RequestId, RequestState)>;

/// What is known about a request.
#[derive(Clone, Debug)]
pub enum RequestState {
    Answered(Answer),
    Unreadable(BadAnswer),
    /// It is in the control topic.
    Queued(Silence),
    /// Its task has not answered earlier requests.
    NotSent,
}

/// A running worker responds well within this time.
pub const RESPONSE_TIMEOUT: Duration = Duration::from_secs(10);

/// The operator and ticket of a request, as workers accept them and the audit topic records them.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Actor {
    pub by: String,
    pub ticket: Option<String>,
}

/// How many tasks a pipeline has.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct TaskCount {
    /// The partition count of the source.
    pub all: usize,
    /// The number of tasks that can receive requests. The others wait until redrive's own topics
    /// have as many partitions as the source.
    pub(crate) reachable: usize,
}

impl TaskCount {
    /// Returns the tasks that can receive requests.
    pub fn reachable(self) -> impl Iterator<Item = Partition> {
        (0..).take(self.reachable).map(Partition)
    }

    /// Returns the tasks that cannot receive requests yet.
    pub fn unreachable(self) -> impl Iterator<Item = Partition> {
        (0..).take(self.all).skip(self.reachable).map(Partition)
    }
}

/// Sends control requests to one pipeline.
pub struct ControlClient<'a> {
    topology: &'a Topology,
    pipeline: &'a Pipeline,
    producer: Producer,
    reader: RangeReader,
}

impl<'a> ControlClient<'a> {
    /// Creates the clients without sending a request.
    pub fn open(topology: &'a Topology, pipeline: &'a Pipeline) -> Result<Self, OpsError> {
        let kafka = &topology.kafka;
        let config = config::request_producer(kafka, pipeline);
        let producer = Producer::make(&config, kafka)?;
        let config = config::state_consumer(kafka, pipeline);
        let config = config::with_role(config, kafka, pipeline, "response-consumer");
        let reader = RangeReader::with_config(kafka, pipeline, Isolation::Committed, &config)?;
        Ok(Self {
            topology,
            pipeline,
            producer,
            reader,
        })
    }

    /// Fetches the current task counts.
    pub fn tasks(&self) -> Result<TaskCount, OpsError> {
        let count = |topic: &TopicName| match self.state(topic)? {
            TopicState::Known(partitions) => Ok(partitions.len()),
            TopicState::Refused(detail) => Err(OpsError::Topic {
                topic: topic.clone(),
                detail,
            }),
        };
        let own = count(&self.pipeline.control.name)?.min(count(&self.pipeline.cases.name)?);
        let all = match self.state(&self.pipeline.source)? {
            TopicState::Known(partitions) => partitions.len(),
            // An operator may lack the ACL to describe the source.
            TopicState::Refused(_) => own,
        };
        Ok(TaskCount {
            all,
            reachable: own.min(all),
        })
    }

    /// Writes each request to its task's control lane, at the pace of the responses. Calls
    /// `progress` with the number of new responses.
    ///
    /// If no worker is running, all requests are written. They then delay no pause, because a
    /// task's next owner reads all requests before its first record.
    pub fn ask(
        &self,
        actor: &Actor,
        at: Timestamp,
        commands: impl IntoIterator<Item = (Partition, Command)>,
        mut progress: impl FnMut(usize),
    ) -> Result<Responses, OpsError> {
        let clock = MonotonicTimer::start();
        let mut requests = Requests::new(commands, at);
        let tasks = || requests.tasks.keys().copied();
        for topic in [&self.pipeline.control, &self.pipeline.cases] {
            self.look(&topic.name, tasks())?;
        }
        // Responses can only appear after the current end offsets.
        let logs = self
            .reader
            .ranges_of(&self.pipeline.cases.name, &Vec::from_iter(tasks()))?;
        self.follow(logs.iter().map(|log| (log.partition, log.to)))?;

        let mut silent = MonotonicTimer::start();
        let mut next_check = RESPONSE_TIMEOUT;
        let mut silence = Silence::NoResponse;
        let now = || at.plus(clock.elapsed());
        while requests.has_unsent() || !requests.unanswered.is_empty() {
            self.write(&requests.take(actor, now(), |window| window.room(clock.elapsed())))?;
            let before = requests.unanswered.len();
            self.poll(|id, state| requests.on_response(&id, state, clock.elapsed()))?;
            progress(before - requests.unanswered.len());
            if requests.unanswered.len() < before {
                silent = MonotonicTimer::start();
                next_check = RESPONSE_TIMEOUT;
            } else if silent.elapsed() >= next_check {
                silence = Silence::diagnose(self.topology, self.pipeline, now());
                while silence == Silence::NoWorker && requests.has_unsent() {
                    self.write(&requests.take(actor, now(), |_| usize::MAX))?;
                }
                if !requests.has_unsent() || next_check >= STALL_TIMEOUT {
                    break;
                }
                next_check += RESPONSE_TIMEOUT;
            }
        }
        Ok(requests.finish(silence))
    }

    /// Waits up to [`RESPONSE_TIMEOUT`] for the responses to earlier requests.
    pub fn await_responses(
        &self,
        ids: &[RequestId],
        now: Timestamp,
    ) -> Result<Responses, OpsError> {
        let mut first_asked = BTreeMap::new();
        for (task, at) in ids.iter().filter_map(RequestId::asked) {
            let first = first_asked.entry(task).or_insert(at);
            *first = at.min(*first);
        }
        let topic = &self.pipeline.cases.name;
        let tasks = Vec::from_iter(first_asked.keys().copied());
        self.look(topic, tasks.iter().copied())?;
        let earliest = |task| first_asked.get(&task).unwrap_or(&now).minus(MAX_SKEW);
        let logs = self
            .reader
            .since(self.reader.ranges_of(topic, &tasks)?, earliest)?;
        self.follow(logs.iter().map(|log| (log.partition, log.from)))?;
        let mut found: HashMap<_, _> = ids.iter().map(|id| (id.clone(), None)).collect();
        let clock = MonotonicTimer::start();
        let mut silence = Silence::NoResponse;
        while found.values().any(Option::is_none) {
            if clock.elapsed() >= RESPONSE_TIMEOUT {
                silence =
                    Silence::diagnose(self.topology, self.pipeline, now.plus(clock.elapsed()));
                break;
            }
            self.poll(|id, state| {
                found.entry(id).and_modify(|known| *known = Some(state));
            })?;
        }
        let response = |id: &RequestId| {
            let state = found.get(id).cloned().flatten();
            (id.clone(), state.unwrap_or(RequestState::Queued(silence)))
        };
        Ok(ids.iter().map(response).collect())
    }

    fn write(&self, requests: &[(Partition, Request)]) -> Result<(), OpsError> {
        let topic = &self.pipeline.control.name;
        let not_written = |id: &RequestId, detail: String| OpsError::NotWritten {
            id: id.clone(),
            topic: topic.clone(),
            detail,
        };
        for (index, (partition, request)) in requests.iter().enumerate() {
            let key = request.key();
            let value = request.value();
            let content = RecordContent {
                timestamp: Some(request.at),
                key: Some(&key),
                value: Some(&value),
                headers: &Packed::default(),
            };
            let sent = self
                .producer
                .send(topic.as_str(), Some(*partition), index, content);
            sent.map_err(|error| match error {
                SendError::QueueFull => {
                    not_written(&request.id, "the client's queue is full".to_owned())
                }
                SendError::Failed(code) => not_written(&request.id, code.to_string()),
            })?;
        }
        let delivered = self
            .producer
            .wait_for_deliveries(DELIVERY_TIMEOUT.saturating_add(REPORT));
        let failure = self.producer.delivery_failure();
        let failed = failure
            .and_then(|failure| Some((requests.get(failure.index)?, failure.code.to_string())));
        match (failed, delivered, requests.first()) {
            (Some(((_, request), detail)), ..) => Err(not_written(&request.id, detail)),
            (None, Err(left), Some((_, request))) => Err(not_written(
                &request.id,
                format!("`{}` without a delivery report", left.0),
            )),
            (None, Ok(()), _) | (None, Err(_), None) => Ok(()),
        }
    }

    /// Starts reading the cases topic at `starts`.
    fn follow(&self, starts: impl Iterator<Item = (Partition, Offset)>) -> Result<(), OpsError> {
        self.reader.leave();
        self.reader.follow(&self.pipeline.cases.name, starts)
    }

    /// Passes the available responses to `each`, including those for other clients.
    fn poll(&self, mut each: impl FnMut(RequestId, RequestState)) -> Result<(), OpsError> {
        let heard = self.reader.hear(
            &self.pipeline.cases.name,
            POLL_INTERVAL,
            |record| match record
                .key
                .and_then(|key| Answer::read(&key, record.value.as_deref()))
            {
                Some((id, Ok(answer))) => each(id, RequestState::Answered(answer)),
                Some((id, Err(bad))) => each(id, RequestState::Unreadable(bad)),
                None => {}
            },
        );
        // The requests are written, so their ids must still be returned.
        if let Err(error @ OpsError::Topic { .. }) = &heard {
            tracing::debug!(%error, "no response yet");
            return Ok(());
        }
        heard
    }

    fn state(&self, topic: &TopicName) -> Result<TopicState, OpsError> {
        self.producer
            .topic_state(topic.as_str(), REQUEST_TIMEOUT)
            .map_err(|error| self.reader.unreachable(&error))
    }

    /// Checks that partitions can be written and read.
    fn look(
        &self,
        topic: &TopicName,
        partitions: impl IntoIterator<Item = Partition>,
    ) -> Result<(), OpsError> {
        let state = self.state(topic)?;
        match partitions
            .into_iter()
            .find_map(|partition| state.obstacle(Some(partition)))
        {
            None => Ok(()),
            Some(detail) => Err(OpsError::Topic {
                topic: topic.clone(),
                detail,
            }),
        }
    }
}

/// The requests of one [`ControlClient::ask`], by their index in `responses`.
struct Requests {
    responses: Responses,
    /// The window and the unsent requests of each task.
    tasks: BTreeMap<Partition, (RequestWindow, VecDeque<(usize, Command)>)>,
    unanswered: HashMap<RequestId, (Partition, usize)>,
}

impl Requests {
    fn new(commands: impl IntoIterator<Item = (Partition, Command)>, at: Timestamp) -> Self {
        let mut responses = Vec::new();
        let mut unsent = BTreeMap::<_, VecDeque<_>>::new();
        for (index, (task, command)) in commands.into_iter().enumerate() {
            unsent.entry(task).or_default().push_back((index, command));
            responses.push((draw(task, at), RequestState::NotSent));
        }
        let count = unsent.len();
        let with_window = |(task, unsent)| (task, (RequestWindow::new(count), unsent));
        Self {
            responses,
            tasks: unsent.into_iter().map(with_window).collect(),
            unanswered: HashMap::new(),
        }
    }

    fn has_unsent(&self) -> bool {
        self.tasks.values().any(|(_, unsent)| !unsent.is_empty())
    }

    /// Takes the requests of the next write: at most `room` of each task.
    fn take(
        &mut self,
        Actor { by, ticket }: &Actor,
        at: Timestamp,
        room: impl Fn(&mut RequestWindow) -> usize,
    ) -> Vec<(Partition, Request)> {
        let mut taken = Vec::new();
        for (task, (window, unsent)) in &mut self.tasks {
            let count = room(window).min(unsent.len()).min(MAX_WRITE - taken.len());
            window.on_sent(count);
            taken.extend(unsent.drain(..count).filter_map(|(index, command)| {
                let (id, _) = self.responses.get(index)?;
                self.unanswered.insert(id.clone(), (*task, index));
                let request = Request {
                    id: id.clone(),
                    by: by.clone(),
                    at,
                    ticket: ticket.clone(),
                    command,
                };
                Some((*task, request))
            }));
        }
        taken
    }

    fn on_response(&mut self, id: &RequestId, state: RequestState, now: Duration) {
        if let Some((task, index)) = self.unanswered.remove(id)
            && let Some((window, _)) = self.tasks.get_mut(&task)
            && let Some((_, known)) = self.responses.get_mut(index)
        {
            window.on_response(now);
            *known = state;
        }
    }

    fn finish(mut self, silence: Silence) -> Responses {
        for (id, state) in &mut self.responses {
            if self.unanswered.contains_key(id) {
                *state = RequestState::Queued(silence);
            }
        }
        self.responses
    }
}

fn draw(partition: Partition, at: Timestamp) -> RequestId {
    RequestId::draw(partition, at, random())
}

#[cfg(test)]
mod tests {
    use super::*;
    use redrive_core::operator::control::Applied;

    #[test]
    fn a_silent_task_gets_no_more_requests_and_does_not_delay_another() {
        let at = Timestamp::from_millis(0);
        let now = Duration::ZERO;
        let actor = Actor {
            by: "ada".to_owned(),
            ticket: None,
        };
        let commands = (0..200).map(|index| (Partition(index / 100), Command::Resume));
        let mut requests = Requests::new(commands, at);
        let answer = Answer::new(
            Ok(Applied::Done(String::new())),
            at,
            redrive_core::record::position::WriterId(1),
        );
        for _ in 0..3 {
            let sent = requests.take(&actor, at, |window| window.room(now));
            for (_, request) in sent.iter().filter(|(task, _)| *task == Partition(1)) {
                requests.on_response(&request.id, RequestState::Answered(answer.clone()), now);
            }
        }
        let responses = requests.finish(Silence::NoResponse);
        for (index, (_, state)) in responses.iter().enumerate() {
            let is_expected = match index {
                ..16 => matches!(state, RequestState::Queued(_)),
                16..100 => matches!(state, RequestState::NotSent),
                _ => matches!(state, RequestState::Answered(_)),
            };
            assert!(is_expected, "{index}: {state:?}");
        }
    }

    #[test]
    fn request_ids_are_unique_and_encode_task_and_time() {
        let at = Timestamp::from_millis(1_700_000_000_000);
        let one = draw(Partition(7), at);
        let two = draw(Partition(7), at);
        assert_ne!(one, two);
        assert_eq!(one.asked(), Some((Partition(7), at)));
    }
}
