//! Questions to the broker that may take long, asked beside the worker's loop: where a task goes on, where a log begins.
//!
//! Owns one thread and a consumer of the group that never joins it. Committed offsets are fetched stable, so the answer
//! waits for transactions that are still open; each question is therefore asked in short tries, in turn with the others,
//! until it is answered or forgotten.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::mem::{Discriminant, discriminant};
use std::thread;
use std::time::Duration;

use crossbeam_channel::{Receiver, RecvTimeoutError, TryRecvError};
use rdkafka::consumer::{BaseConsumer, Consumer};
use rdkafka::error::KafkaError;

use crate::client::background::SideThread;
use crate::client::config;
use crate::client::context::Context;
use crate::client::error::ClientError;
use crate::client::rebootstrap::Moored;
use crate::client::stopwatch::Stopwatch;
use crate::consumer::reader::LaneId;
use crate::restore::start;
use crate::restore::start::{LogRange, Resolver};
use redrive_core::guard::KeyHasher;
use redrive_core::position::{Epoch, InitialPartitionCount, Offset, Partition, TopicName};
use redrive_topology::model::{Kafka, Pipeline};

mod found;
mod noted;
mod restore;
mod states;
mod topic;

pub use found::{Found, Loss};
pub use states::Progress;
pub(crate) use states::{Client, ends_reading};
use states::{States, TELL_EVERY};
use topic::Watched;

/// How long one question may hold up the others.
pub(crate) const TRY: Duration = Duration::from_millis(500);
/// Between two rounds of tries that gave nothing.
const PAUSE: Duration = Duration::from_millis(100);
/// Between two readings of a state that no task can go by: each reads all of it.
const READ_ANEW_AFTER: Duration = Duration::from_secs(5);
/// People are told of a question that is open for so long: a take-over waits for one pending transaction at most, 10 s
/// where the topology says nothing else, and for the broker's own check of it.
pub(crate) const LONG: Duration = Duration::from_secs(30);

/// The thread that asks.
#[derive(Debug)]
pub struct Lookup(SideThread<Order>);

#[derive(Clone, Debug, PartialEq, Eq)]
enum Question {
    Task {
        partition: Partition,
        epoch: Epoch,
    },
    Position {
        id: LaneId,
        topic: TopicName,
        next: Offset,
        epoch: Epoch,
    },
    End {
        id: LaneId,
        epoch: Epoch,
    },
    Reach,
    StartOffsets,
}

#[derive(Debug)]
enum Order {
    Ask(Question),
    Forget(Partition),
}

/// What a question is about; a new one takes the place of the old.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum About {
    Broker,
    StartOffsets,
    Task(Partition),
    Lane(LaneId),
    End(LaneId),
}

impl About {
    fn is_of(self, partition: Partition) -> bool {
        match self {
            Self::Broker | Self::StartOffsets => false,
            Self::Task(of)
            | Self::End(LaneId { partition: of, .. })
            | Self::Lane(LaneId { partition: of, .. }) => of == partition,
        }
    }

    /// What people are told of a question that has been open for long; an outage is told on its own.
    fn waits(self, detail: String) -> Option<Found> {
        match self {
            Self::Broker | Self::StartOffsets => None,
            Self::Task(partition)
            | Self::End(LaneId { partition, .. })
            | Self::Lane(LaneId { partition, .. }) => Some(Found::Waits { partition, detail }),
        }
    }
}

impl Lookup {
    /// Starts the thread; `answer` is called from it.
    pub fn start(
        kafka: &Kafka,
        pipeline: &Pipeline,
        hasher: KeyHasher,
        answer: impl Fn(Found) + Send + 'static,
    ) -> Result<Self, ClientError> {
        let config = config::lane_consumer(kafka, pipeline);
        let consumer = config::create(&config, Context::new("lookup"), kafka)?;
        let asker = Asker {
            consumer,
            kafka: kafka.clone(),
            pipeline: pipeline.clone(),
            hasher,
            founding: Cell::new(None),
            impatient: RefCell::new(None),
            states: RefCell::default(),
            watched: RefCell::new(Watched::new()),
        };
        SideThread::start(format!("{}-lookup", pipeline.name), move |inbox, _| {
            asker.run(&inbox, &answer)
        })
        .map(Self)
        .map_err(|source| ClientError::Thread {
            client: "lookup",
            source,
        })
    }

    /// Asks where the lanes of a task go on.
    pub fn restore(&self, partition: Partition, epoch: Epoch) {
        self.0
            .order(Order::Ask(Question::Task { partition, epoch }));
    }

    /// Asks where a lane goes on that found nothing at `next`.
    pub fn lost_position(&self, id: LaneId, topic: TopicName, next: Offset, epoch: Epoch) {
        self.0.order(Order::Ask(Question::Position {
            id,
            topic,
            next,
            epoch,
        }));
    }

    /// Asks where a lane ends now, records of open transactions included.
    pub fn find_end(&self, id: LaneId, epoch: Epoch) {
        self.0.order(Order::Ask(Question::End { id, epoch }));
    }

    /// Asks for any answer of a broker.
    pub fn reach(&self) {
        self.0.order(Order::Ask(Question::Reach));
    }

    /// Asks to be notified once the start offsets of all source partitions are committed, by any worker.
    pub fn await_start_offsets(&self) {
        self.0.order(Order::Ask(Question::StartOffsets));
    }

    /// Drops all questions about a task.
    pub fn forget(&self, partition: Partition) {
        self.0.order(Order::Forget(partition));
    }
}

struct Asker {
    consumer: Moored<BaseConsumer<Context>>,
    kafka: Kafka,
    pipeline: Pipeline,
    /// Of the keys whose versions are read.
    hasher: KeyHasher,
    founding: Cell<Option<InitialPartitionCount>>,
    /// Asks for ends without regard to open transactions; made when it is first needed.
    impatient: RefCell<Option<Client>>,
    /// The state partitions that are being read.
    states: RefCell<States>,
    /// The topics of the lanes, as they were when they were last looked at.
    watched: RefCell<Watched>,
}

type Open = BTreeMap<About, Asked>;

struct Asked {
    question: Question,
    since: Stopwatch,
    /// Since when its state was found unusable.
    rests: Option<Stopwatch>,
    /// What people were told last of why there is no answer yet.
    told: Option<(Discriminant<Found>, Option<String>)>,
}

enum Tried {
    Answered(Found),
    /// The question stays open, and people should know why.
    Stuck(Found),
    /// The question stays open, with the client's words.
    NotYet(String),
}

impl Asker {
    fn run(self, inbox: &Receiver<Order>, answer: &impl Fn(Found)) {
        let mut open = Open::new();
        'asking: loop {
            if open.is_empty() {
                match inbox.recv_timeout(self.watched.borrow().left()) {
                    Ok(order) => self.take(&mut open, order),
                    Err(RecvTimeoutError::Timeout) => {}
                    Err(RecvTimeoutError::Disconnected) => break,
                }
            }
            self.watch(answer);
            // Serves the client's logs; this consumer is given no records.
            let _ = self.consumer.poll(Duration::ZERO);
            let _ = self.impatient.borrow().as_ref().map(Client::serve);
            self.read_states(answer);
            let round: Vec<About> = open.keys().copied().collect();
            let mut answered = 0_usize;
            for about in round {
                // While brokers are away a round takes long: meanwhile questions are forgotten, and all of them at the end.
                loop {
                    match inbox.try_recv() {
                        Ok(order) => self.take(&mut open, order),
                        Err(TryRecvError::Empty) => break,
                        Err(TryRecvError::Disconnected) => break 'asking,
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
        self.consumer.context().end();
    }

    /// Reads the state topic on, and tells how far it is where that takes long.
    fn read_states(&self, answer: &impl Fn(Found)) {
        let mut states = self.states.borrow_mut();
        states.read_on(self.pipeline.state.name.as_str());
        states
            .progress(TELL_EVERY)
            .into_iter()
            .for_each(|progress| answer(Found::Restores(progress)));
    }

    fn take(&self, open: &mut Open, order: Order) {
        let question = match order {
            Order::Ask(question) => question,
            Order::Forget(partition) => {
                self.states
                    .borrow_mut()
                    .forget(partition, self.pipeline.state.name.as_str());
                return open.retain(|about, _| !about.is_of(partition));
            }
        };
        let about = match &question {
            Question::Reach => About::Broker,
            Question::StartOffsets => About::StartOffsets,
            Question::Task { partition, .. } => About::Task(*partition),
            Question::Position { id, .. } => About::Lane(*id),
            Question::End { id, .. } => About::End(*id),
        };
        // The same question again is as old, and has been told already.
        if open
            .get(&about)
            .is_none_or(|asked| asked.question != question)
        {
            open.insert(
                about,
                Asked {
                    question,
                    since: Stopwatch::start(),
                    rests: None,
                    told: None,
                },
            );
        }
    }

    /// Tries once; gives the question back where it stays open.
    fn ask(&self, about: About, mut asked: Asked, answer: &impl Fn(Found)) -> Option<Asked> {
        if asked
            .rests
            .is_some_and(|since| since.elapsed() < READ_ANEW_AFTER)
        {
            return Some(asked);
        }
        let why = match self.attempt(&asked.question) {
            Ok(Tried::Answered(found)) => {
                answer(found);
                return None;
            }
            Ok(Tried::Stuck(found)) => Some(found),
            Ok(Tried::NotYet(detail)) if asked.told.is_none() && asked.since.elapsed() >= LONG => {
                about.waits(detail)
            }
            Ok(Tried::NotYet(_)) => None,
            Err(error) => {
                answer(Found::Failed(error));
                return None;
            }
        };
        asked.rests = matches!(why, Some(Found::Unusable { .. })).then(Stopwatch::start);
        if let Some(why) = why.filter(|why| asked.told != Some(gist(why))) {
            asked.told = Some(gist(&why));
            answer(why);
        }
        Some(asked)
    }

    fn attempt(&self, question: &Question) -> Result<Tried, ClientError> {
        match question {
            Question::Task { partition, epoch } => self.task(*partition, *epoch),
            Question::Position {
                id,
                topic,
                next,
                epoch,
            } => Ok(match self.log(topic, id.partition) {
                Ok(log) if *next > log.end => Tried::Stuck(Found::BehindEnd {
                    id: *id,
                    next: *next,
                    end: log.end,
                }),
                Ok(log) => {
                    let loss = Loss {
                        id: *id,
                        from: *next,
                        to: log.start.max(*next),
                    };
                    Tried::Answered(Found::Position {
                        epoch: *epoch,
                        loss,
                    })
                }
                Err(error) => not_yet(&error),
            }),
            Question::End { id, epoch } => self.ask_impatiently(|client| {
                let end = client.end(self.pipeline.lane_topic(id.lane).as_str(), id.partition)?;
                Ok(Tried::Answered(Found::End {
                    id: *id,
                    epoch: *epoch,
                    end,
                }))
            }),
            Question::StartOffsets => self.ask_impatiently(|Client(client)| {
                Ok(if start::is_committed(client, &self.pipeline, TRY)? {
                    Tried::Answered(Found::StartOffsets)
                } else {
                    Tried::NotYet("a start offset is not committed".to_owned())
                })
            }),
            Question::Reach => Ok(
                match self
                    .consumer
                    .fetch_metadata(Some(self.pipeline.source.as_str()), TRY)
                {
                    Ok(_) => Tried::Answered(Found::Broker),
                    Err(error) => not_yet(&error),
                },
            ),
        }
    }

    /// Asks with a client that does not wait for open transactions.
    fn ask_impatiently(
        &self,
        ask: impl FnOnce(&Client) -> Result<Tried, KafkaError>,
    ) -> Result<Tried, ClientError> {
        let mut slot = self.impatient.borrow_mut();
        let impatient = match &mut *slot {
            Some(impatient) => impatient,
            none => {
                let config = config::impatient_consumer(&self.kafka, &self.pipeline);
                none.insert(Client::new(&config, &self.kafka)?)
            }
        };
        Ok(ask(impatient).unwrap_or_else(|error| not_yet(&error)))
    }

    /// Asked for once: it never changes while the group has offsets, and what appears after this was asked is new.
    fn founding(&self) -> Result<InitialPartitionCount, ClientError> {
        if let Some(founding) = self.founding.get() {
            return Ok(founding);
        }
        let founding = start::founding(&self.kafka, &self.pipeline, TRY)?;
        self.founding.set(Some(founding));
        Ok(founding)
    }

    fn resolver(&self, founding: InitialPartitionCount) -> Resolver<'_> {
        let Self {
            consumer,
            kafka,
            pipeline,
            ..
        } = self;
        Resolver {
            consumer,
            kafka,
            pipeline,
            founding,
            patience: TRY,
        }
    }

    fn log(&self, topic: &TopicName, partition: Partition) -> Result<LogRange, KafkaError> {
        let (start, end) = self
            .consumer
            .fetch_watermarks(topic.as_str(), partition.0, TRY)?;
        Ok(LogRange {
            start: Offset(start),
            end: Offset(end),
        })
    }
}

/// What must change for people to be told again why a question is open.
fn gist(why: &Found) -> (Discriminant<Found>, Option<String>) {
    let detail = if let Found::Unusable { detail, .. } = why {
        Some(detail.clone())
    } else {
        None
    };
    (discriminant(why), detail)
}

fn not_yet(error: &KafkaError) -> Tried {
    tracing::debug!(%error, "not known yet, asking again");
    Tried::NotYet(error.to_string())
}
