//! The plan that a seed determines before the first step: the pipeline, its source records, and
//! every fault with its time.

use std::sync::Arc;
use std::time::Duration;

use redrive_core::config::options::{BreakerCounts, CommitOrder, DefaultId};
use redrive_core::config::policy::{
    DuplicateInstances, Flow, IdentityPolicy, InPlace, OrderMode, Outputs, Policy, RetrySchedule,
    Source, UnknownOutcome,
};
use redrive_core::record::position::{TierIndex, TopicName};
use redrive_core::record::{HeaderName, Record};
use redrive_core::time::Timestamp;
use redrive_core::worker::event::Target;

use super::features::Features;
use super::out_of_order::OutOfOrder;
use super::random::Random;
use super::runtime_inputs::Notice;
use super::swarm::Swarm;
use super::topic::Topic;
use super::topic::topic_name;
use crate::swarm::change::Change;

/// The header with the event id, where a plan configures one.
pub const EVENT_ID: &str = "ce-id";
/// The header with the operation id, where a plan configures one.
pub const OPERATION_ID: &str = "op-id";

/// The wall-clock time at the start of every simulation.
pub const START_TIME: i64 = 1_700_000_000_000;

/// The session timeout: a member whose heartbeats stop is evicted after this.
pub const SESSION_TIMEOUT: Duration = Duration::from_secs(15);
/// The rebalance timeout: a member that does not join is evicted after this.
pub const REBALANCE_TIMEOUT: Duration = Duration::from_secs(60);

/// A micro-step of the runtime at which a fault can be armed. The fault fires right before the
/// step.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum MicroStep {
    Begin,
    Produce,
    Check,
    Offsets,
    Commit,
    Verdict,
    Answer,
    Abort,
    Renew,
    ReadBack,
    Restore,
    Action,
    Event,
}

impl MicroStep {
    pub const ALL: [Self; 13] = [
        Self::Begin,
        Self::Produce,
        Self::Check,
        Self::Offsets,
        Self::Commit,
        Self::Verdict,
        Self::Answer,
        Self::Abort,
        Self::Renew,
        Self::ReadBack,
        Self::Restore,
        Self::Action,
        Self::Event,
    ];

    /// The micro-steps of a transaction.
    pub const TRANSACT: [Self; 7] = [
        Self::Begin,
        Self::Produce,
        Self::Check,
        Self::Offsets,
        Self::Commit,
        Self::Verdict,
        Self::Answer,
    ];
}

/// What happens to a commit whose response the client does not receive.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LostResponse {
    /// The request never arrives.
    RequestLost,
    /// The request arrives, but the response is lost.
    ReplyLost,
    /// The request arrives this long after the client gave up.
    RequestLate(Duration),
    /// The response is lost. The same producer resends the request after this delay and gets a
    /// response.
    Repeated(Duration),
}

/// A fault that affects one worker.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum WorkerFault {
    /// SIGKILL, and a restart after this delay.
    Crash(Duration),
    /// The whole process freezes.
    Pause(Duration),
    /// Only the transactor freezes.
    Delay(Duration),
    /// The group evicts the worker, which notices after this delay.
    Expel(Duration),
    /// The client drops its membership, and the group notices after this delay.
    SelfLoss(Duration),
    /// Another process initialises the worker's transactional ids and exits.
    Twin,
    /// The next commit gets no response.
    Verdict(LostResponse),
    /// The transaction fails with a transient error that names no record.
    Passing,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fault {
    /// Fires immediately.
    Now {
        slot: usize,
        strike: WorkerFault,
    },
    /// Fires before the next micro-step of this kind.
    At {
        slot: usize,
        micro: MicroStep,
        strike: WorkerFault,
    },
    /// A graceful shutdown, and a restart this long after the process exits.
    Drain {
        slot: usize,
        restart: Duration,
    },
    /// The group reassigns all partitions.
    Rebalance,
    /// A topic cannot be written for a while.
    Unwritable {
        target: Target,
        lasts: Duration,
    },
    /// The broker rejects the records for a topic as invalid for a while.
    Refuse {
        target: Target,
        lasts: Duration,
    },
    /// The broker does not respond for a while.
    Stall {
        lasts: Duration,
    },
    /// A worker's wall clock jumps by this many milliseconds.
    ClockJump {
        slot: usize,
        millis: i64,
    },
    /// The handler fails every call, or every call times out.
    HandlerDown {
        lasts: Duration,
    },
    HandlerHangs {
        lasts: Duration,
    },
    /// All workers stop, and the group's offsets expire before they start again.
    OffsetsExpire(Shutdown),
    /// The oldest source records are deleted.
    Retention,
    Notice(usize, Notice),
}

/// How the workers stop.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Shutdown {
    Graceful,
    Killed,
}

impl Fault {
    /// Replaces every process, one after another.
    pub fn rolling_restart(workers: usize, at: Duration) -> impl Iterator<Item = (Duration, Self)> {
        let restart = Duration::from_millis(500);
        (0..workers).map(move |slot| (at + restart * slot as u32, Self::Drain { slot, restart }))
    }
}

/// A rolling update of the topology. Processes that start afterwards have the other retry schedule.
#[derive(Clone, Debug)]
pub struct Update {
    pub at: Duration,
    before: Arc<Policy>,
    after: Arc<Policy>,
}

impl Update {
    pub fn draw(seed: u64, policy: &Policy, end: Duration) -> Option<Self> {
        let mut random = Random::new(seed ^ 0x0add_7e15);
        let whole = policy.clone();
        let mut short = policy.clone();
        let last = short.schedule.delays.pop()?;
        let (before, after) = match random.below(6) {
            0 => {
                short.draining.push(last);
                (whole, short)
            }
            1 => {
                short.tiers.pop();
                (short, whole)
            }
            _ => return None,
        };
        let at = random.time(Duration::ZERO, end);
        Some(Self {
            at,
            before: Arc::new(before),
            after: Arc::new(after),
        })
    }
}

/// Everything a seed decides in advance.
#[derive(Clone, Debug)]
pub struct Plan {
    pub seed: u64,
    pub features: Features,
    /// Includes every tier that exists at any time of the run.
    pub policy: Arc<Policy>,
    /// Removes or adds the last tier.
    pub update: Option<Update>,
    pub workers: usize,
    pub partitions: i32,
    /// Records per source partition.
    pub records: usize,
    /// Keys per partition.
    pub keys: u64,
    /// The time until which the source is written and faults are injected.
    pub faults_end: Duration,
    pub faults: Vec<(Duration, Fault)>,
    /// Percent of handler calls that are slow.
    pub slow: u64,
    /// The group already has committed source offsets.
    pub has_history: bool,
    /// The number of records that an external producer writes to the tiers.
    pub external_records: u64,
    pub identities: Identities,
    /// Operator requests, each with its time and partition.
    pub requests: Vec<(Duration, i32, Record)>,
    pub out_of_order: Option<OutOfOrder>,
    pub swarm: Option<Swarm>,
}

/// Whether the workers have distinct transactional ids.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Identities {
    Each,
    /// Two workers share their transactional ids.
    Twins,
}

impl Plan {
    pub fn new(seed: u64) -> Self {
        let mut random = Random::new(seed);
        let tiers = random.between(2, 3) as usize;
        let workers = random.between(3, 4) as usize;
        let partitions = random.between(3, 5) as i32;
        let features = Features::of(seed);
        let (workers, partitions) = features.size.unwrap_or((workers, partitions));
        let mut policy = Policy {
            order: super::versions::order(seed, &features),
            ..policy(&mut random, tiers)
        };
        // Derived from the seed rather than drawn, and off for the regression seeds that were found
        // without it.
        policy.flow.batch = match seed % 10 {
            1 => 3,
            5 | 7 => 5_000,
            _ => 0,
        };
        let faults_end = random.time(Duration::from_secs(20), Duration::from_secs(120));
        let count = random.between(56, 84);
        let mut faults: Vec<(Duration, Fault)> = (0..count)
            .map(|_| {
                (
                    random.time(Duration::ZERO, faults_end),
                    fault(&mut random, workers, tiers),
                )
            })
            .collect();
        let update = Update::draw(seed, &policy, faults_end);
        if let Some(update) = &update {
            faults.extend(Fault::rolling_restart(workers, update.at));
        }
        faults.extend(super::control_requests::faults(seed, faults_end));
        faults.extend(super::versions::faults(seed, &policy.order, faults_end));
        if features.operators {
            faults.extend(super::operators::faults(seed, faults_end));
        }
        faults.sort_by_key(|(at, _)| *at);
        let plan = super::failure_policy::add(Self {
            seed,
            features,
            swarm: None,
            update,
            policy: Arc::new(policy),
            workers,
            partitions,
            records: random.between(8, 48) as usize,
            keys: random.between(2, 8),
            faults_end,
            faults,
            slow: *random.pick(&[0, 5, 30]),
            has_history: random.chance(20),
            requests: super::control_requests::requests(seed, partitions, faults_end),
            external_records: if random.chance(20) {
                random.between(1, 4)
            } else {
                0
            },
            identities: Identities::Each,
            out_of_order: None,
        });
        super::swarm::add(super::runtime_inputs::add(super::out_of_order::add(plan)))
    }

    /// Whether it has a failure policy.
    pub fn has_failure_policy(&self) -> bool {
        self.policy.failure.crash_limit.is_some()
    }

    /// The policy of a process that starts now.
    pub fn policy_at(&self, now: Duration) -> Arc<Policy> {
        if let Some(Change::Order { off, unordered, .. }) = self.change()
            && off.contains(&now)
        {
            return Arc::clone(unordered);
        }
        let policy = match &self.update {
            Some(update) if now < update.at => &update.before,
            Some(update) => &update.after,
            None => &self.policy,
        };
        Arc::clone(policy)
    }

    /// A plan for two busy workers with the same transactional ids, with every fault that does not
    /// end a process.
    pub fn twins(seed: u64) -> Self {
        let mut plan = Self::new(seed);
        let lives =
            |strike: &WorkerFault| !matches!(strike, WorkerFault::Crash(_) | WorkerFault::Twin);
        plan.faults.retain(|(_, fault)| match fault {
            Fault::Now { slot, strike } | Fault::At { slot, strike, .. } => {
                *slot < 2 && lives(strike)
            }
            Fault::ClockJump { slot, .. } | Fault::Notice(slot, _) => *slot < 2,
            Fault::Drain { .. } | Fault::OffsetsExpire(_) => false,
            Fault::Rebalance
            | Fault::Retention
            | Fault::Unwritable { .. }
            | Fault::Refuse { .. }
            | Fault::Stall { .. }
            | Fault::HandlerDown { .. }
            | Fault::HandlerHangs { .. } => true,
        });
        Self {
            workers: 2,
            records: 100,
            identities: Identities::Twins,
            update: None,
            ..plan
        }
    }

    /// The clock jumps, in milliseconds.
    pub fn clock_jumps(&self) -> impl Iterator<Item = i64> {
        self.faults.iter().filter_map(|(_, fault)| {
            if let Fault::ClockJump { millis, .. } = fault {
                Some(*millis)
            } else {
                None
            }
        })
    }

    /// The time after the last fault within which every record must have its fate.
    pub fn settle_timeout(&self) -> Duration {
        let ladder = &self.policy.schedule;
        let longest = ladder.delays.last().copied().unwrap_or_default();
        let one = (longest * ladder.most_attempts()).max(self.policy.deadline)
            + Duration::from_secs(1200);
        // Records of a parked key go through the retry schedule one after another.
        // Those of a tenant wait for each other's `Retry-After`.
        // Jobs wait for each other's slots, and a consumer may fail on a record many times.
        let waits = self.policy.order.holds()
            || self.policy.tenants.is_some()
            || self.policy.jobs.is_some()
            || self.policy.consumer.is_some();
        let behind = if waits { 10 } else { 1 };
        // Probes and crashes take extra time.
        let retries = one * behind * if self.has_failure_policy() { 10 } else { 1 };
        // The records of a hot key are called one at a time, and each call may be slow.
        retries.max(self.policy.handler_timeout * self.records as u32)
    }
}

/// The time on a clock without skew.
pub(crate) const fn wall_clock(now: Duration) -> Timestamp {
    Timestamp::from_millis(START_TIME + now.as_millis() as i64)
}

fn policy(random: &mut Random, tiers: usize) -> Policy {
    let first = random.millis(100, 2_000);
    let delays = (0..tiers).map(|tier| first * [1, 5, 20][tier]).collect();
    let has_ids = random.chance(25);
    let header = |name| has_ids.then(|| Source::Header(HeaderName::from_static(name)));
    Policy {
        name: "orders".to_owned(),
        source: TopicName::new(&topic_name(Topic::Source)),
        control: TopicName::new(&topic_name(Topic::Control)),
        replay: TopicName::new(&topic_name(Topic::Replay)),
        dead_letters: Default::default(),
        draining: Vec::new(),
        tiers: (0..tiers)
            .map(|tier| TopicName::new(&topic_name(Topic::Tier(TierIndex::at(tier)))))
            .collect(),
        outputs: Outputs {
            main: Some(TopicName::new(&topic_name(Topic::Output))),
            named: Vec::new(),
        },
        identity: IdentityPolicy {
            event_id: header(EVENT_ID),
            operation_id: header(OPERATION_ID),
        },
        order: OrderMode::None.into(),
        in_place: InPlace {
            executions: *random.pick(&[1, 1, 2, 3]),
            base: random.millis(10, 200),
            cap: Duration::from_secs(2),
            budget: random.millis(500, 10_000),
        },
        schedule: RetrySchedule {
            delays,
            last_tier_repeats: random.between(1, 3) as u32,
        },
        deadline: *random.pick(&[
            Duration::from_secs(86_400),
            Duration::from_secs(600),
            Duration::from_secs(20),
        ]),
        unknown: *random.pick(&[UnknownOutcome::DeadLetter, UnknownOutcome::Retry]),
        handler_timeout: if random.chance(15) {
            Duration::ZERO
        } else {
            random.millis(500, 5_000)
        },
        concurrency: None,
        adaptive_window: false,
        adaptive_commit_interval: false,
        failure: Default::default(),
        limits: Default::default(),
        due: None,
        flow: Flow {
            window: *random.pick(&[1, 4, 16, 64]),
            batch: 0,
            commit_interval: random.millis(1, 100),
            drain: Duration::from_secs(20),
            revoke: Duration::from_secs(3),
            transaction_timeout: Duration::from_secs(10),
            recommit: *random.pick(&[Duration::from_secs(3600), Duration::from_secs(45)]),
            twins: DuplicateInstances::Fences,
        },
        // The other values come with a failure policy, an out-of-order plan or a swarm.
        breaker_counts: BreakerCounts::Failures,
        default_id: DefaultId::Origin,
        commit_order: CommitOrder::Partition,
        ..Policy::default()
    }
}

fn target(random: &mut Random, tiers: usize) -> Target {
    match random.index(tiers + 2) {
        0 => Target::Output,
        1 => Target::DeadLetter,
        tier => Target::Tier(TierIndex(u16::try_from(tier - 2).unwrap_or(0))),
    }
}

fn strike(random: &mut Random) -> WorkerFault {
    match random.below(16) {
        0..=3 => WorkerFault::Crash(random.millis(10, 5_000)),
        4 => WorkerFault::Pause(random.millis(100, 9_000)),
        5 => WorkerFault::Pause(random.millis(15_500, 25_000)),
        6 => WorkerFault::Delay(random.millis(50, 12_000)),
        7..=9 => WorkerFault::Expel(random.millis(1, 3_000)),
        10 => WorkerFault::SelfLoss(random.millis(1, 3_000)),
        11 => WorkerFault::Twin,
        12..=14 => WorkerFault::Verdict(match random.below(4) {
            0 => LostResponse::RequestLost,
            1 => LostResponse::ReplyLost,
            2 => LostResponse::Repeated(random.millis(100, 4_000)),
            _ => LostResponse::RequestLate(random.millis(0, 3_000)),
        }),
        _ => WorkerFault::Passing,
    }
}

fn fault(random: &mut Random, workers: usize, tiers: usize) -> Fault {
    let slot = random.index(workers);
    match random.below(24) {
        0..=3 => Fault::Now {
            slot,
            strike: strike(random),
        },
        4..=10 => Fault::At {
            slot,
            micro: *random.pick(&MicroStep::TRANSACT),
            strike: strike(random),
        },
        11..=12 => Fault::At {
            slot,
            micro: *random.pick(&MicroStep::ALL),
            strike: strike(random),
        },
        13..=14 => Fault::Drain {
            slot,
            restart: random.millis(10, 10_000),
        },
        15..=16 => Fault::Rebalance,
        17 => Fault::Unwritable {
            target: target(random, tiers),
            lasts: random.millis(50, 10_000),
        },
        18 => Fault::Refuse {
            target: target(random, tiers),
            lasts: random.millis(50, 5_000),
        },
        19 => Fault::Stall {
            lasts: random.millis(50, 14_000),
        },
        20..=21 => {
            let millis = random.between(0, 8_000) as i64 - 4_000;
            Fault::ClockJump { slot, millis }
        }
        22 => Fault::HandlerDown {
            lasts: random.millis(100, 8_000),
        },
        _ => Fault::HandlerHangs {
            lasts: random.millis(100, 8_000),
        },
    }
}
