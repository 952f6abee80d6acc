//! Opens, closes and recreates the two producers of a worker.

use std::sync::Arc;
use std::time::Duration;
use std::{mem, thread};

use crate::client::background::CancelFlag;
use crate::client::config::{self, SettingsError};
use crate::client::stopwatch::MonotonicTimer;
use crate::fail_point;
use crate::transaction::compression::{Levels, OutputCompression};
use crate::transaction::coordinator::CoordinatorStatus;
use crate::transaction::load::Load;
use crate::transaction::producer::{InitError, Producer};
use crate::transaction::{TransactorError, TransactorSettings};
use redrive_core::config::policy::DuplicateInstances;
use redrive_core::record::position::TopicName;
use redrive_core::worker::event::{Slot, Write};
use redrive_telemetry::Telemetry;
use redrive_telemetry::event::transaction::RecreateCause;
use redrive_telemetry::event::{self, ClientSampled};

/// Timeout for recreating a producer. The worker waits for the result and retries.
const REINIT_TIMEOUT: Duration = Duration::from_secs(10);
/// Timeout of one attempt. It is short, so that the caller can shut down.
const TRY: Duration = Duration::from_millis(500);

/// Backoff after an attempt that failed immediately.
const PAUSE: Duration = Duration::from_millis(100);

/// The first producer closes after this many transaction timeouts without a transaction: 30 s by
/// default. It has a thread for every broker, and opening it again delays one commit by about 0.1 s.
const IDLE_TIMEOUTS: u32 = 3;

/// Whether to keep trying to initialise a producer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RetryDecision {
    TryAgain,
    GiveUp,
}

/// A producer could not be recreated.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum ReinitError {
    /// A transient error.
    Again(String),
    /// A permanent error.
    Never(String),
}

/// One producer, two that alternate under load, or none while the worker is idle. A discarded producer
/// is recreated before either one begins a transaction, because its open transaction would block all
/// readers.
pub(super) struct ProducerPair {
    settings: Arc<TransactorSettings>,
    telemetry: Arc<Telemetry>,
    first: SlotState,
    second: SlotState,
    /// The slot of the latest transaction.
    latest: Slot,
    /// The time since the latest transaction began.
    unused: MonotonicTimer,
    load: Load,
    compression: OutputCompression,
    coordinator: CoordinatorStatus,
    /// A replacement whose initialisation has timed out. The next attempt resumes it, since
    /// connecting to distant brokers can take longer than [`REINIT_TIMEOUT`].
    unfinished: Option<(Slot, Producer)>,
}

/// A slot opens in the background only while the other one is active.
enum SlotState {
    Active(Producer, Levels),
    /// The id has no open transaction.
    Closed,
    /// Like `Closed`, while a producer is initialised in the background.
    Opening(Producer),
    /// The producer was discarded.
    Empty {
        cause: RecreateCause,
        detail: String,
    },
}

impl ProducerPair {
    pub(super) fn start(
        settings: Arc<TransactorSettings>,
        telemetry: Arc<Telemetry>,
        waits: &mut dyn FnMut(&str) -> RetryDecision,
    ) -> Result<Self, TransactorError> {
        let first = make(&settings, Slot::First, &mut None, waits)?;
        fail_point!(BetweenSlots);
        // A predecessor may have left a transaction open under either id.
        make(&settings, Slot::Second, &mut None, waits)?;
        let mut pair = Self {
            compression: OutputCompression::new(&settings.kafka, &settings.pipeline),
            settings,
            telemetry,
            first: SlotState::Closed,
            second: SlotState::Closed,
            latest: Slot::First,
            unused: MonotonicTimer::start(),
            load: Load::default(),
            coordinator: CoordinatorStatus::default(),
            unfinished: None,
        };
        pair.first = pair.activate(Slot::First, first);
        pair.close(Slot::Second);
        Ok(pair)
    }

    pub(super) const fn coordinator(&self) -> &CoordinatorStatus {
        &self.coordinator
    }

    /// Returns the slot for the next transaction.
    pub(super) fn next_slot(&mut self) -> Slot {
        self.load.on_begin();
        self.unused = MonotonicTimer::start();
        if self.producer(other(self.latest)).is_some() {
            self.latest = other(self.latest);
        }
        self.latest
    }

    /// Returns a slot's producer, if it is active.
    pub(super) fn producer(&self, slot: Slot) -> Option<&Producer> {
        self.active(slot).map(|(producer, _)| producer)
    }

    /// Under load, opens the second producer, or replaces one that has outdated compression.
    /// Either fences other users of the id. The commit has just shown that there is none, but a
    /// duplicate that starts while the first producer reopens is fenced, and stops.
    pub(super) fn on_commit(&mut self, writes: &[Write]) {
        self.load.on_commit();
        if !self.load.is_high() {
            return;
        }
        let with_topics = writes
            .iter()
            .filter_map(|write| Some((self.settings.topic(write.target)?, write)));
        self.compression.observe(with_topics);
        if matches!(self.second, SlotState::Closed) {
            self.open(Slot::Second);
        } else if let Some((_, levels)) = self.active(self.latest)
            && levels != self.compression.levels()
            && self.producer(other(self.latest)).is_some()
        {
            self.open(self.latest);
        }
    }

    /// Activates a producer that has opened, and closes the second one when the load has ended.
    pub(super) fn poll(&mut self) {
        for slot in [Slot::First, Slot::Second] {
            *self.place(slot) = match mem::replace(self.place(slot), SlotState::Closed) {
                SlotState::Opening(producer) => self.continue_opening(slot, producer),
                state @ (SlotState::Active(..) | SlotState::Closed | SlotState::Empty { .. }) => {
                    state
                }
            };
        }
        if !self.load.is_high()
            && self.producer(Slot::First).is_some()
            && matches!(self.second, SlotState::Active(..) | SlotState::Opening(_))
        {
            self.close(Slot::Second);
        }
    }

    /// Closes the last producer of an idle worker. [`Self::reinit`] opens it again.
    ///
    /// A dynamic member keeps it. Only a fence shows that worker a duplicate of its instance, and by
    /// reopening during a shutdown it would stop its own replacement.
    pub(super) fn close_if_idle(&mut self) {
        let flow = &self.settings.pipeline.policy.flow;
        if flow.twins != DuplicateInstances::Fences
            && self.unused.elapsed() >= flow.transaction_timeout.saturating_mul(IDLE_TIMEOUTS)
            && matches!(self.first, SlotState::Active(..))
            && matches!(self.second, SlotState::Closed)
        {
            self.close(Slot::First);
        }
    }

    /// Restores the compression of a topic for all new producers. Returns whether the producer of the
    /// latest transaction has it reduced.
    pub(super) fn require_compression(&mut self, topic: &TopicName) -> bool {
        self.compression.require(topic);
        self.active(self.latest)
            .is_some_and(|(_, levels)| levels.is_reduced(topic))
    }

    fn open(&mut self, slot: Slot) {
        *self.place(slot) = match create(&self.settings, slot) {
            Ok(producer) => self.continue_opening(slot, producer),
            Err(error) => {
                // For example at the open file limit. The current producers still work.
                tracing::debug!(%error, "cannot open another producer");
                self.load = Load::default();
                return;
            }
        };
    }

    /// Does not wait for the brokers.
    fn continue_opening(&self, slot: Slot, producer: Producer) -> SlotState {
        match producer.initialise(Duration::ZERO) {
            Ok(()) => self.activate(slot, producer),
            Err(InitError::Unanswered(_)) => SlotState::Opening(producer),
            Err(
                InitError::Again(detail)
                | InitError::Authentication(detail)
                | InitError::Never(detail),
            ) => SlotState::Empty {
                cause: RecreateCause::Error,
                detail,
            },
        }
    }

    fn activate(&self, slot: Slot, producer: Producer) -> SlotState {
        let levels = self.compression.levels().clone();
        let internal = config::internal_compression(&self.settings.kafka, &self.settings.pipeline);
        let producer = producer
            .with_topic_properties(internal.chain(levels.properties()))
            .sampled(&self.telemetry, client_name(slot));
        SlotState::Active(producer, levels)
    }

    fn close(&mut self, slot: Slot) {
        *self.place(slot) = SlotState::Closed;
        if !config::has_statistics(&self.settings.kafka) {
            return;
        }
        // Its gauges would keep their last values.
        let idle = ClientSampled {
            client: client_name(slot),
            records: 0,
            bytes: 0,
            requests: 0,
            round_trips: Vec::new(),
        };
        event::client_sampled(&self.telemetry, &idle);
    }

    fn active(&self, slot: Slot) -> Option<(&Producer, &Levels)> {
        let state = match slot {
            Slot::First => &self.first,
            Slot::Second => &self.second,
        };
        match state {
            SlotState::Active(producer, levels) => Some((producer, levels)),
            SlotState::Closed | SlotState::Opening(_) | SlotState::Empty { .. } => None,
        }
    }

    /// Discards a producer whose state is unknown.
    pub(super) fn discard(&mut self, slot: Slot, cause: RecreateCause, detail: String) {
        *self.place(slot) = SlotState::Empty { cause, detail };
    }

    /// Discards a producer that may not begin another transaction.
    pub(super) fn discard_if_spent(&mut self, slot: Slot) {
        if self.producer(slot).is_some_and(Producer::is_spent) {
            let detail = "a request of its last transaction may still be on its way";
            self.discard(slot, RecreateCause::Error, detail.to_owned());
        }
    }

    /// Recreates discarded producers, which ends their open transactions. Also opens the first
    /// producer after an idle period.
    pub(super) fn reinit(&mut self, ending: &CancelFlag) -> Result<(), ReinitError> {
        for slot in [Slot::First, Slot::Second] {
            let is_needed = match self.place(slot) {
                SlotState::Empty { .. } => true,
                SlotState::Closed => slot == Slot::First,
                SlotState::Active(..) | SlotState::Opening(_) => false,
            };
            if !is_needed {
                continue;
            }
            fail_point!(BeforeRemake);
            let clock = MonotonicTimer::start();
            self.coordinator.on_request();
            let mut waits = |detail: &str| {
                self.coordinator.on_init_error(detail);
                match clock.remaining_of(REINIT_TIMEOUT) {
                    Some(_) if !ending.is_cancelled() => RetryDecision::TryAgain,
                    Some(_) | None => RetryDecision::GiveUp,
                }
            };
            let made =
                make(&self.settings, slot, &mut self.unfinished, &mut waits).map_err(|error| {
                    match error {
                        // The same settings have worked at startup, so threads or files are short.
                        TransactorError::Settings(SettingsError::Together { .. })
                        | TransactorError::Unreachable { .. }
                        | TransactorError::Thread { .. } => ReinitError::Again(error.to_string()),
                        TransactorError::Settings(_)
                        | TransactorError::Authentication { .. }
                        | TransactorError::Refused { .. } => ReinitError::Never(error.to_string()),
                    }
                })?;
            self.coordinator.on_response();
            fail_point!(AfterRemake);
            let active = self.activate(slot, made);
            if let SlotState::Empty { cause, detail } = mem::replace(self.place(slot), active) {
                event::transaction::producer_recreated(&self.telemetry, cause, &detail);
            }
        }
        Ok(())
    }

    fn place(&mut self, slot: Slot) -> &mut SlotState {
        match slot {
            Slot::First => &mut self.first,
            Slot::Second => &mut self.second,
        }
    }
}

const fn other(slot: Slot) -> Slot {
    match slot {
        Slot::First => Slot::Second,
        Slot::Second => Slot::First,
    }
}

const fn client_name(slot: Slot) -> &'static str {
    match slot {
        Slot::First => "producer-0",
        Slot::Second => "producer-1",
    }
}

fn transactional_id(settings: &TransactorSettings, slot: Slot) -> String {
    let number = u8::from(slot == Slot::Second);
    format!("{}.{number}", settings.transactional_id)
}

fn create(settings: &TransactorSettings, slot: Slot) -> Result<Producer, SettingsError> {
    let kafka = &settings.kafka;
    let id = transactional_id(settings, slot);
    let config =
        config::transactional_producer(kafka, &settings.pipeline, &id, settings.batch_bytes);
    Producer::make(&config::with_statistics(config, kafka), kafka)
}

/// Creates a slot's producer and fences its predecessor. Calls `waits` every [`TRY`] to decide
/// whether to continue. Resumes the producer in `unfinished`, and leaves it there on giving up.
fn make(
    settings: &TransactorSettings,
    slot: Slot,
    unfinished: &mut Option<(Slot, Producer)>,
    waits: &mut dyn FnMut(&str) -> RetryDecision,
) -> Result<Producer, TransactorError> {
    let id = transactional_id(settings, slot);
    let clock = MonotonicTimer::start();
    let mut producer = match unfinished.take() {
        Some((of, producer)) if of == slot => producer,
        Some(_) | None => create(settings, slot)?,
    };
    loop {
        let detail = match producer.initialise(TRY) {
            Ok(()) => return Ok(producer),
            Err(InitError::Authentication(detail)) => {
                return Err(TransactorError::Authentication { detail });
            }
            Err(InitError::Never(detail)) => return Err(TransactorError::Refused { id, detail }),
            // Repeating the call resumes the initialisation.
            Err(InitError::Unanswered(detail)) => detail,
            Err(InitError::Again(detail)) => {
                thread::sleep(PAUSE);
                producer = create(settings, slot)?;
                detail
            }
        };
        match waits(&detail) {
            RetryDecision::TryAgain => {}
            RetryDecision::GiveUp => {
                *unfinished = Some((slot, producer));
                let seconds = clock.elapsed().as_secs();
                return Err(TransactorError::Unreachable {
                    id,
                    seconds,
                    detail,
                });
            }
        }
    }
}
