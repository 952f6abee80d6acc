//! Checks the invariants after every step.
//!
//! The checker knows nothing about a worker's internals. It reads only the logs, the group's
//! offsets and the handler calls.

mod backlog;
mod blocked_keys;
mod calls;
mod cases;
mod concurrency;
mod conservation;
mod copies;
mod deferred;
mod failures;
mod fates;
mod finished;
mod handler_data;
mod held;
mod inheritance;
mod jobs;
mod journal;
mod loss;
mod origins;
mod outage;
mod overtaking;
mod positions;
mod rejections;
mod repeats;
mod requests;
mod strict;
mod tier_counts;
mod versions;
mod withdrawn;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use redrive_core::config::options::BreakerCounts;
use redrive_core::config::policy::Policy;
use redrive_core::record::position::{Epoch, Lane, Offset, Partition, WriterId};
use redrive_core::state::LanePosition;
use redrive_core::state::commit_mark::{CommitMark, Parking, ResumeState};
use redrive_core::state::deferred::BackloggedTopics;
use redrive_core::state::guard::Version;
use redrive_core::state::job_slots::JobSlotId;
use redrive_core::state::recovery::{RecoveryInfo, ServerSet};
use redrive_core::worker::event::{Target, Transaction};
use redrive_core::worker::invariant::{Breach, Invariant};

use self::blocked_keys::BlockedKeys;
use self::calls::{Call, CallKey};
use self::cases::Cases;
use self::concurrency::TenantCalls;
use self::deferred::Deferrals;
use self::failures::Failures;
use self::finished::Finished;
use self::handler_data::HandlerData;
use self::held::HeldRecords;
use self::loss::Loss;
use self::overtaking::Overtaking;
use self::rejections::RejectedForm;
use self::requests::TrackedRequest;
use self::strict::StrictOrder;
use self::versions::Versions;
use super::cluster::group::Process;
use super::cluster::{Cluster, TopicPartition};
use super::coverage::Reached;
use super::exemption::Exemption;
use super::lineage::RecordOrigin;
use super::model::{Journal, Pass};
use super::plan::{Fault, Plan};
use super::source::outputs_of;

/// The history of one record, read from the logs.
#[derive(Clone, Debug)]
struct RecordHistory {
    state: State,
    pass: Pass,
    /// It was resent or rewound at some time.
    was_repeated: bool,
    /// The case numbers that its resend has skipped.
    skipped_cases: usize,
    /// When it was written, unless that was after the last fault.
    arrived: Option<Duration>,
    attempt: i64,
    first_attempt_at: Option<i64>,
    deadline_at: Option<i64>,
    due: i64,
    /// How many output records its handler makes.
    outputs: usize,
    is_filtered: bool,
    /// The terminal records written so far, across all replays.
    ends: TerminalCounts,
    /// The part of `ends` that was written before the current replay.
    earlier: TerminalCounts,
}

/// How many outputs, dead letters and stale copies a record has.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct TerminalCounts {
    outputs: usize,
    dead: usize,
    stale: usize,
}

impl RecordHistory {
    fn is_replayed(&self) -> bool {
        self.pass != Pass::First
    }
}

/// Where a record is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum State {
    Unread,
    /// It is listed in the state topic, and stays in the source.
    Deferred,
    Waiting(TopicPartition, i64),
    Emitted,
    /// Dropped without effect, because it was not newer than the applied version.
    Dropped,
    Dead,
}

/// The sender of a commit: its process, its tasks, its largest clock skew and its policy.
#[derive(Debug)]
pub(crate) struct CommitAuthor<'a> {
    pub(crate) now: Duration,
    pub(crate) process: Process,
    pub(crate) tasks: &'a [(i32, Epoch)],
    pub(crate) skew: i64,
    pub(crate) policy: &'a Policy,
}

impl CommitAuthor<'_> {
    fn holding(&self, partition: i32) -> Ownership {
        let task = self.tasks.iter().find(|(of, _)| *of == partition);
        (
            self.process,
            partition,
            task.expect("a task of the commit").1,
        )
    }
}

/// The offset in its lane, the version and the source offset of a record whose handling began.
type Started = (i64, Option<Version>, i64);

/// One assignment of a task to a process.
pub(crate) type Ownership = (Process, i32, Epoch);

/// When a record was passed to a worker, and that worker's clock skew at the time.
pub(crate) type SeenAt = (Duration, i64);

/// The state that the checks have accumulated.
#[derive(Debug)]
pub(crate) struct Checker {
    policy: Arc<Policy>,
    histories: BTreeMap<RecordOrigin, RecordHistory>,
    unfinished: usize,
    /// The source records that were finished before a failover.
    inherited: BTreeSet<RecordOrigin>,
    requests: BTreeMap<RecordOrigin, TrackedRequest>,
    /// The committed offsets according to the decided transactions.
    committed: BTreeMap<TopicPartition, i64>,
    finished: Finished,
    loss: Loss,
    deferrals: Deferrals,
    journal: Journal,
    /// The index of each owner's latest call for a record.
    last_calls: BTreeMap<(Ownership, RecordOrigin), usize>,
    /// The resent records whose copies are not consumed, each with its index in the journal.
    resends: BTreeMap<RecordOrigin, usize>,
    /// The tasks that have read their source again, or may have.
    moved: BTreeSet<i32>,
    /// Whether expired offsets may repeat records.
    allows_repeats: bool,
    /// Whether `forget-after` acts within the run.
    forgets: bool,
    /// The time of the latest operator action.
    pub(crate) acted_at: Duration,
    breaker_counts: BreakerCounts,
    /// The position of each lane according to the state topic.
    noted: BTreeMap<TopicPartition, LanePosition>,
    /// When a task's offsets were last committed without any change.
    recommitted: BTreeMap<i32, Duration>,
    /// When each task was restored. The interval for recommitting its offsets starts then.
    pub(crate) restored: BTreeMap<Ownership, Duration>,
    /// When the lanes of a task were opened.
    opened: BTreeMap<Ownership, Duration>,
    calls: BTreeMap<CallKey, Call>,
    pub(crate) tenant_calls: TenantCalls,
    running_keys: BTreeSet<(Ownership, Vec<u8>)>,
    last_started: BTreeMap<(Ownership, Lane, Vec<u8>), Started>,
    /// Records before this offset have their fate in a transaction that was built.
    formed: BTreeMap<(Ownership, Lane), i64>,
    seen: BTreeMap<(Ownership, Lane, i64), SeenAt>,
    /// The clock skew of the worker that wrote each due time.
    due_skews: BTreeMap<(TopicPartition, i64), i64>,
    /// The rejections of each record, excluding those that another record of the batch caused.
    refusals: BTreeMap<RecordOrigin, BTreeSet<RejectedForm>>,
    /// The records whose output the broker has rejected.
    rejected_outputs: BTreeSet<RecordOrigin>,
    /// The applied version of each key.
    versions: Versions,
    handler_data: HandlerData,
    holds: HeldRecords,
    blocked_keys: BlockedKeys,
    overtaking: Overtaking,
    strict: StrictOrder,
    backlogs: backlog::Backlogs,
    outages: outage::Outages,
    cases: Cases,
    failures: Failures,
    /// The slots in the state topic, each with its task.
    job_slots: BTreeSet<(i32, JobSlotId)>,
    /// The positions of records that operators withdrew from their tiers.
    withdrawn: BTreeSet<(TopicPartition, i64)>,
    /// Owners that have executed a record.
    calling: BTreeSet<Ownership>,
    /// The commit marks naming a suspect that each owner has built.
    named: BTreeSet<(Ownership, String)>,
    /// The marks that an owner left behind, by suspect.
    suspects: BTreeMap<RecordOrigin, BTreeSet<String>>,
    /// The most that two clocks can differ, in milliseconds.
    widest_skew: i64,
    /// Whether a fault makes the state topic unwritable.
    blocks_state_topic: bool,
    /// The longest call of the slow tail.
    tail: Duration,
    /// Records whose call may have had an effect, each with its caller, until that owner commits the
    /// record or any owner verifies it.
    pub(crate) unverified: BTreeMap<RecordOrigin, Ownership>,
    /// The longest time from the arrival of a source record to its commit, apart from the hot key.
    pub(crate) longest_delay: Duration,
    pub(crate) reached: Reached,
    /// Whether processes get another name for the pipeline during the run.
    has_renames: bool,
    /// Skips the checks that read all open records after every commit.
    pub(crate) skips_scans: bool,
    /// The backlogged topics, the order of the retries and the outage in the last transaction of each owner.
    last_marks: BTreeMap<Ownership, (BackloggedTopics, Option<Parking>, ServerSet)>,
}

pub(super) fn broken<T>(id: Invariant, detail: String) -> Result<T, Breach> {
    Err(Breach { id, detail })
}

impl Checker {
    pub(crate) fn new(plan: &Plan) -> Self {
        Self {
            policy: Arc::clone(&plan.policy),
            histories: BTreeMap::new(),
            unfinished: 0,
            inherited: BTreeSet::new(),
            requests: BTreeMap::new(),
            committed: BTreeMap::new(),
            finished: Finished::default(),
            loss: Loss::default(),
            deferrals: Deferrals::default(),
            journal: Journal::default(),
            last_calls: BTreeMap::new(),
            resends: BTreeMap::new(),
            moved: BTreeSet::new(),
            allows_repeats: plan.swarm.is_some(),
            forgets: plan.forgets(),
            acted_at: Duration::ZERO,
            breaker_counts: plan
                .process_policy(Duration::ZERO, WriterId(0))
                .breaker_counts,
            noted: BTreeMap::new(),
            tail: plan
                .out_of_order
                .as_ref()
                .map_or(Duration::ZERO, |plan| plan.tail),
            blocks_state_topic: plan.faults.iter().any(|(_, fault)| {
                matches!(
                    fault,
                    Fault::Unwritable {
                        target: Target::State,
                        ..
                    }
                )
            }),
            unverified: BTreeMap::new(),
            longest_delay: Duration::ZERO,
            reached: Reached::new(),
            has_renames: !plan.renames().is_empty(),
            skips_scans: false,
            last_marks: BTreeMap::new(),
            outages: outage::Outages::new(plan.features.routes),
            recommitted: BTreeMap::new(),
            restored: BTreeMap::new(),
            opened: BTreeMap::new(),
            calls: BTreeMap::new(),
            tenant_calls: TenantCalls::new(plan.partitions as usize),
            running_keys: BTreeSet::new(),
            last_started: BTreeMap::new(),
            formed: BTreeMap::new(),
            seen: BTreeMap::new(),
            due_skews: BTreeMap::new(),
            refusals: BTreeMap::new(),
            rejected_outputs: BTreeSet::new(),
            versions: Versions::default(),
            named: BTreeSet::new(),
            suspects: BTreeMap::new(),
            calling: BTreeSet::new(),
            handler_data: HandlerData::default(),
            holds: HeldRecords::default(),
            blocked_keys: BlockedKeys::default(),
            overtaking: Overtaking::new(plan),
            strict: StrictOrder::default(),
            backlogs: backlog::Backlogs::default(),
            cases: Cases::default(),
            failures: Failures::default(),
            job_slots: BTreeSet::new(),
            withdrawn: BTreeSet::new(),
            widest_skew: plan.clock_jumps().map(i64::abs).sum(),
        }
    }

    /// Registers a record that was written to the source, or to a tier by an external producer.
    pub(crate) fn root_written(&mut self, root: RecordOrigin, plan: &Plan, now: Duration) {
        let history = RecordHistory {
            arrived: (now < plan.faults_end).then_some(now),
            state: State::Unread,
            pass: Pass::First,
            was_repeated: false,
            skipped_cases: 0,
            attempt: 0,
            first_attempt_at: None,
            deadline_at: None,
            due: 0,
            outputs: outputs_of(plan, root),
            is_filtered: plan.excludes(root.place.topic, root.offset),
            ends: TerminalCounts::default(),
            earlier: TerminalCounts::default(),
        };
        self.histories.insert(root, history);
        self.unfinished += 1;
    }

    pub(crate) fn is_finished(&self) -> bool {
        self.unfinished == 0 && self.has_answered()
    }

    pub(crate) const fn unfinished_count(&self) -> usize {
        self.unfinished
    }

    /// The records that have no final fate, with their current state.
    pub(crate) fn unfinished(&self) -> Vec<String> {
        let open = self.histories.iter().filter(|(_, history)| {
            !matches!(history.state, State::Emitted | State::Dropped | State::Dead)
        });
        open.map(|(source, history)| {
            format!("{source:?} {:?} attempt {}", history.state, history.attempt)
        })
        .collect()
    }

    /// Checks the parts of R6 and R8 that a transaction's contents show.
    pub(crate) fn transaction_formed(
        &mut self,
        cluster: &Cluster,
        process: Process,
        transaction: &Transaction,
        has_another: bool,
        now: Duration,
    ) -> Result<(), Breach> {
        if has_another {
            return broken(
                Invariant::ONE_OPEN_TRANSACTION,
                format!("{process:?} builds a transaction while one is open"),
            );
        }
        let mut changes = !transaction.writes.is_empty();
        let mut repeats_mark = false;
        let mut is_zombie = false;
        // A record without a write changes at least the finished offsets.
        changes |= transaction.records > 0;
        for task in &transaction.tasks {
            let holding = (process, task.partition.0, task.epoch);
            if task.offsets.iter().all(|(lane, _)| *lane != Lane::Source) {
                return broken(
                    Invariant::ONE_FATE_PER_RECORD,
                    format!("task {} without a source offset", task.partition),
                );
            }
            let source = cluster.committed(TopicPartition::lane(Lane::Source, task.partition.0));
            let mark = source.and_then(|known| known.metadata.parse::<CommitMark>().ok());
            changes |= mark.is_some_and(|mark| {
                let parts =
                    |mark: &CommitMark| (mark.resume, mark.recovery, mark.jobs, mark.parking);
                parts(&mark) != parts(&task.mark)
            });
            changes |= source
                .is_some_and(|known| BackloggedTopics::read(&known.metadata) != task.backlogged);
            // The group may not show the previous transaction's metadata yet.
            let outage = task.mark.recovery.outage;
            let current = (task.backlogged.clone(), task.mark.parking, outage);
            let previous = self.last_marks.insert(holding, current.clone());
            changes |= previous.is_some_and(|previous| previous != current);
            // Another client has overwritten the count of deferred records, or the loss.
            changes |= mark.is_none() && (task.mark.deferred.is_some() || task.mark.lost.is_some());
            // An owner commits before its first call, even if nothing changed since the previous
            // owner. A mark may also still be in flight.
            repeats_mark |=
                task.mark.recovery != RecoveryInfo::default() && !self.calling.contains(&holding);
            repeats_mark |= self.policy.failure.crash_limit.is_some()
                && cluster
                    .has_pending_offsets(TopicPartition::lane(Lane::Source, task.partition.0));
            // With `verify`, it also commits before a call that comes long after the last commit.
            repeats_mark |= task.mark.recovery.in_doubt_count > 0;
            // An aborted acceptance of repeats asks for one more commit, even if requests are blocked.
            repeats_mark |= task.mark.resume == ResumeState::Stale;
            self.named.extend(
                task.mark
                    .recovery
                    .suspect
                    .map(|_| (holding, task.mark.to_string())),
            );
            for (lane, offset) in &task.offsets {
                let formed = self.formed.entry((holding, *lane)).or_insert(0);
                *formed = offset.0.max(*formed);
                let place = TopicPartition::lane(*lane, task.partition.0);
                is_zombie |= cluster.group.owner(task.partition.0) != Some(process);
                changes |= cluster
                    .committed(place)
                    .is_none_or(|known| known.offset != offset.0);
            }
        }
        if changes
            || Exemption::EmptyProbe.covers(transaction.probe.is_some())
            || Exemption::RecoveryMark.covers(repeats_mark)
            || Exemption::ZombieCommit.covers(is_zombie)
        {
            return Ok(());
        }
        // Offsets of idle lanes are recommitted, but no sooner than the policy allows.
        for task in &transaction.tasks {
            let holding = (process, task.partition.0, task.epoch);
            // The start position is committed before the lanes are opened.
            let Some(first) = self.opened.get(&holding).copied() else {
                continue;
            };
            // A worker that regained the task may not know yet that another worker owned it in
            // between.
            if self
                .opened
                .iter()
                .any(|((_, of, _), at)| *of == task.partition.0 && *at > first)
            {
                Exemption::ZombieCommit.count();
                return Ok(());
            }
            let first = self.restored[&holding];
            let last = self.recommitted.get(&task.partition.0).copied();
            if now
                < last.map_or(first, |last: Duration| last.max(first))
                    + self.policy.flow.recommit / 2
            {
                let detail = format!(
                    "a transaction of task {} changes nothing, and none is due",
                    task.partition
                );
                return broken(Invariant::ONE_OPEN_TRANSACTION, detail);
            }
            self.recommitted.insert(task.partition.0, now);
        }
        Ok(())
    }

    pub(crate) fn has_named_suspects(&self) -> bool {
        !self.named.is_empty()
    }

    pub(crate) fn has_formed(&self, holding: Ownership, mark: &CommitMark) -> bool {
        mark.recovery.suspect.is_some() && self.named.contains(&(holding, mark.to_string()))
    }

    pub(crate) fn left_as_suspect(&mut self, root: RecordOrigin, mark: &CommitMark) {
        self.suspects
            .entry(root)
            .or_default()
            .insert(mark.to_string());
    }

    /// How often each record was left behind as a suspect.
    pub(crate) fn suspects(&self) -> impl Iterator<Item = (RecordOrigin, usize)> {
        self.suspects
            .iter()
            .map(|(root, marks)| (*root, marks.len()))
    }

    /// Notes that a worker starts to read the lanes of a task.
    pub(crate) fn task_opened(
        &mut self,
        process: Process,
        partition: Partition,
        epoch: Epoch,
        now: Duration,
    ) {
        self.opened.insert((process, partition.0, epoch), now);
        self.holds.opened(partition.0, process, now);
        self.journal.last_opened = now;
    }

    /// R8: a worker's two producers never have transactions open at the same time.
    pub(crate) fn transaction_begun(&self, slot: usize, open: usize) -> Result<(), Breach> {
        if open > 1 {
            return broken(
                Invariant::ONE_OPEN_TRANSACTION,
                format!("w{slot} has {open} open transactions"),
            );
        }
        Ok(())
    }

    /// Checks R2 when the broker accepts the offsets of a task.
    pub(crate) fn offsets_accepted(
        &self,
        partition: i32,
        process: Process,
        owner: Option<Process>,
        stale: bool,
    ) -> Result<(), Breach> {
        if owner != Some(process) {
            let detail = format!(
                "offsets of task {partition} accepted from {process:?}, its owner is {owner:?}"
            );
            return broken(Invariant::COMMIT_ONLY_IN_CURRENT_EPOCH, detail);
        }
        if stale {
            return broken(
                Invariant::COMMIT_ONLY_IN_CURRENT_EPOCH,
                format!("offsets of task {partition} accepted for an old epoch"),
            );
        }
        Ok(())
    }

    /// Checks R2 when a worker releases a revoked task.
    pub(crate) fn given_back(
        &mut self,
        partition: i32,
        in_transaction: bool,
        process: Process,
        now: Duration,
    ) -> Result<(), Breach> {
        self.holds.closed(partition, process, now);
        if in_transaction {
            let detail = format!(
                "task {partition} is released while a transaction that includes it is open"
            );
            return broken(Invariant::COMMIT_ONLY_IN_CURRENT_EPOCH, detail);
        }
        Ok(())
    }

    /// Whether a handler runs for a keyed record of a task.
    pub(crate) fn is_handling(&self, process: Process, partition: Partition, epoch: Epoch) -> bool {
        self.running_keys
            .iter()
            .any(|(holding, _)| *holding == (process, partition.0, epoch))
    }

    /// Notes that records were passed to an engine.
    pub(crate) fn records_seen(
        &mut self,
        holding: Ownership,
        lane: Lane,
        offsets: impl Iterator<Item = Offset>,
        seen: SeenAt,
    ) {
        for offset in offsets {
            self.seen.insert((holding, lane, offset.0), seen);
        }
    }

    /// Discards the in-flight work of a dead process. Its fetches and handler responses stay,
    /// because a commit that it sent may still arrive.
    pub(crate) fn process_ends(&mut self, process: Process, now: Duration) {
        self.holds.process_ends(process, now);
        self.running_keys
            .retain(|(holding, _)| holding.0 != process);
        self.last_started
            .retain(|(holding, _, _), _| holding.0 != process);
        self.formed.retain(|(holding, _), _| holding.0 != process);
    }
}
