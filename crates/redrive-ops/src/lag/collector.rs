//! Gathers what the report is made of: asks the brokers, and hears the workers.

use std::sync::Arc;
use std::time::Duration;
use std::{panic, thread};

use crossbeam_channel::{Receiver, RecvTimeoutError};

use crate::lag::cache::Board;
use crate::lag::heartbeat;
use crate::lag::report::{Lag, PipelineLag, Upcoming};
use crate::lag::tracker::{Sample, Tracker};
use crate::lag::workers::Crew;
use redrive_core::time::{Now, Timestamp};
use redrive_kafka::admin::AdminError;
use redrive_kafka::admin::offsets::Gauge;
use redrive_kafka::ops::heartbeat::Subscriber;
use redrive_topology::model::{Pipeline, Topology};

/// Between two refreshes: at least two bulletins, at most the usual interval of a scrape.
const LEAST_PAUSE: Duration = Duration::from_secs(2);
const LONGEST_PAUSE: Duration = Duration::from_secs(15);

/// A refresh costs the client more with every partition, and the brokers with every process that asks.
const PAUSE_PER_PARTITION: Duration = Duration::from_millis(6);
const PAUSE_PER_WORKER: Duration = Duration::from_millis(250);

/// Bulletins are taken from the client so often.
const HEAR_EVERY: Duration = Duration::from_millis(250);

/// Where the spans of the time line end, in seconds: as fine as ladders are.
const TIMELINE: [u64; 10] = [10, 30, 60, 120, 300, 600, 1200, 1800, 2700, 3600];

/// Reads both clocks.
pub(crate) type Clocks = Arc<dyn Fn() -> Now + Send + Sync>;

/// How much is asked for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Detail {
    Numbers,
    /// Takes a further request for each span in which anything may be due.
    Timeline,
}

/// Looks at pipelines of one app, again and again.
pub struct Collector {
    app: String,
    pipelines: Vec<(Gauge, Tracker)>,
    subscriber: Subscriber,
    board: Board,
    clocks: Clocks,
    /// Until the next refresh; `None` before the first.
    pause: Option<Duration>,
}

impl Collector {
    /// Makes the clients. The workers of this process, if any, post on `board`.
    pub fn open(
        topology: &Topology,
        pipelines: &[Pipeline],
        board: Board,
        clocks: Clocks,
    ) -> Result<Self, AdminError> {
        let open = |pipeline| Ok((Gauge::open(&topology.kafka, pipeline)?, Tracker::default()));
        let pipelines = pipelines
            .iter()
            .map(open)
            .collect::<Result<_, AdminError>>()?;
        Ok(Self {
            app: topology.app.clone(),
            pipelines,
            subscriber: Subscriber::open(topology)?,
            board,
            clocks,
            pause: None,
        })
    }

    /// Waits until it is time for the next report, and makes it; `None` once the sender of `stop` is gone.
    pub fn next(&mut self, stop: &Receiver<()>, detail: impl Fn() -> Detail) -> Option<Lag> {
        self.subscriber.begin();
        let is_first = self.pause.is_none();
        self.hear(self.pause.unwrap_or(heartbeat::EVERY + HEAR_EVERY), stop)?;
        let lag = self.refresh(detail());
        // Rates take two looks, and a worker that was not heard at once may only be slow.
        if is_first && !lag.pipelines.iter().all(is_plain) {
            self.hear(LEAST_PAUSE, stop)?;
            return Some(self.refresh(detail()));
        }
        Some(lag)
    }

    fn hear(&mut self, time: Duration, stop: &Receiver<()>) -> Option<()> {
        let until = (self.clocks)().mono.plus(time);
        while stop.recv_timeout(HEAR_EVERY) == Err(RecvTimeoutError::Timeout) {
            let now = (self.clocks)().mono;
            self.subscriber.read(|key, value| {
                if self
                    .pipelines
                    .iter()
                    .any(|(gauge, _)| key.starts_with(gauge.pipeline().name.as_bytes()))
                {
                    self.board.hear(key, value, now);
                }
            });
            if now >= until {
                return Some(());
            }
        }
        None
    }

    /// All pipelines at once, so that one whose brokers do not answer holds up the others only once.
    fn refresh(&mut self, detail: Detail) -> Lag {
        let look = Look {
            board: &self.board,
            clocks: &self.clocks,
            deaf: self.subscriber.trouble(),
            detail,
        };
        let pipelines: Vec<PipelineLag> = thread::scope(|scope| {
            let threads: Vec<_> = self
                .pipelines
                .iter_mut()
                .map(|(gauge, tracker)| scope.spawn(|| look.at(gauge, tracker)))
                .collect();
            threads
                .into_iter()
                .map(|thread| {
                    thread
                        .join()
                        .unwrap_or_else(|bug| panic::resume_unwind(bug))
                })
                .collect()
        });
        let times = |each: Duration, count: usize| {
            each.saturating_mul(u32::try_from(count).unwrap_or(u32::MAX))
        };
        let partitions = pipelines
            .iter()
            .map(|it| it.tasks.saturating_mul(it.lanes.len()))
            .sum();
        let workers = pipelines
            .iter()
            .map(|it| it.workers.len())
            .max()
            .unwrap_or(0);
        let pause = times(PAUSE_PER_PARTITION, partitions)
            .max(times(PAUSE_PER_WORKER, workers))
            .clamp(LEAST_PAUSE, LONGEST_PAUSE);
        self.pause = Some(pause);
        Lag {
            app: self.app.clone(),
            refresh_seconds: pause.as_secs_f64(),
            pipelines,
        }
    }
}

/// Whether a second look would add nothing.
fn is_plain(lag: &PipelineLag) -> bool {
    lag.total
        .is_none_or(|total| total.due == 0 && total.uncommitted == 0 && lag.exit_code == 0)
}

/// One refresh.
struct Look<'a> {
    board: &'a Board,
    clocks: &'a Clocks,
    deaf: Option<String>,
    detail: Detail,
}

impl Look<'_> {
    fn at(&self, gauge: &mut Gauge, tracker: &mut Tracker) -> PipelineLag {
        let began = (self.clocks)();
        // Before the offsets: a head that was told later could lie behind records that they still count.
        let live = self.board.live(&gauge.pipeline().name, began.mono);
        let mut now = began;
        let read = gauge.read(|| {
            now = (self.clocks)();
            now.wall
        });
        let trouble = read
            .as_ref()
            .err()
            .map(|error| error.to_string().replace("\nhint: ", "; "))
            .or_else(|| self.deaf.clone());
        let is_refused = matches!(read, Err(AdminError::Authentication { .. }));
        let sample = Sample {
            pipeline: gauge.pipeline(),
            now,
            reading: &read.unwrap_or_default(),
            crew: Crew::of(&live),
            trouble,
        };
        let mut lag = tracker.assess(&sample, |wanted| {
            gauge.peek(wanted, sample.reading.tasks().count())
        });
        if sample.crew.reads_beyond(gauge.pipeline()) {
            gauge.look_for_tiers();
        }
        self.board.note_growth(&lag.pipeline, tracker.saw_growth);
        if is_refused {
            lag.exit_code = 2;
        }
        if self.detail == Detail::Timeline && lag.total.is_some() {
            lag.timeline = timeline(gauge, tracker, now.wall);
        }
        lag.took_seconds = (self.clocks)().mono.since(began.mono).as_secs_f64();
        lag
    }
}

fn timeline(gauge: &Gauge, tracker: &Tracker, now: Timestamp) -> Option<Vec<Upcoming>> {
    let mut waiting: Vec<_> = tracker.waiting().collect();
    let upcoming = |within_seconds| {
        let until = now.plus(Duration::from_secs(within_seconds));
        let ids: Vec<_> = waiting
            .iter()
            .filter(|(.., first_due)| *first_due < Some(until))
            .map(|(id, ..)| *id)
            .collect();
        let later = gauge.first_due_from(&ids, until)?;
        let mut records = 0_u64;
        waiting.retain_mut(|(id, spans, first_due)| {
            // Ends of transactions before the first record wait with it, whatever their own time.
            if *first_due >= Some(until) {
                return true;
            }
            let end = later.get(id).map_or(spans.stable, |first| {
                (*first).clamp(spans.due_end, spans.stable)
            });
            records = records.saturating_add(end.since(std::mem::replace(&mut spans.due_end, end)));
            end < spans.stable
        });
        Some(Upcoming {
            within_seconds,
            records,
        })
    };
    TIMELINE.into_iter().map(upcoming).collect()
}
