//! One worker's engine as the simulated runtime sees it: the real `Engine`, and the bugs that
//! can be planted between the two.

mod blocked_control;
pub(crate) mod describe;
mod rejection_bugs;
mod reordering;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use redrive_core::config::policy::Policy;
use redrive_core::failure::outcome::Outcome;
use redrive_core::record::envelope::DeliveryId;
use redrive_core::record::position::{Epoch, Lane, Offset, Origin, Partition, Sequence, WriterId};
use redrive_core::record::{Record, source_key};
use redrive_core::state::deferred::is_deferral_key;
use redrive_core::state::tail::{OrderEpoch, Tail, tail_key};
use redrive_core::state::{PositionAccuracy, StateEntry, applied_key};
use redrive_core::time::{Now, Timestamp};
use redrive_core::worker::batch::BatchResult;
use redrive_core::worker::event::{
    Delivery, Target, TaskCommit, Transaction, TransactionId, TransactionResult, Write,
};
use redrive_core::worker::isolation::IsolationGrant;
use redrive_core::worker::read::TaskRestore;
use redrive_core::worker::status::{MemoryUse, TaskStatus};
use redrive_core::worker::waiting::WaitCounts;
use redrive_engine::{Engine, EngineConfig, Input, Output, Router};

use self::blocked_control::WithheldControl;
use self::reordering::Reordering;
use super::lineage::{self, RecordOrigin};
use super::plan::Plan;
use super::planted_bugs::{Bug, is_answer};
use super::swarm::tenants;
use rejection_bugs::{accuse, forgets, omit_value};

/// The id of a transaction that no engine began.
const IDLE: TransactionId = TransactionId(u64::MAX);

/// How long an outcome waits to be batched with others.
const BATCH_DELAY: Duration = Duration::from_millis(3);

/// One worker's engine.
pub(crate) struct SimEngine {
    engine: Engine,
    pub(crate) writer: WriterId,
    /// What the engine runs with, unless a bug is planted.
    pub(crate) process_policy: Policy,
    /// The variants of the inputs so far.
    pub(crate) inputs: BTreeSet<&'static str>,
    bug: Option<Bug>,
    policy: Arc<Policy>,
    /// The actions that a planted bug adds.
    added: VecDeque<Output>,
    /// The deliveries since the last commit.
    deliveries: Vec<Delivery>,
    /// The newest attempt of each record that was handled here.
    attempts: BTreeMap<RecordOrigin, u32>,
    epochs: BTreeMap<Partition, Epoch>,
    /// Tasks that were released without the engine's knowledge.
    gone: Vec<(Partition, Epoch)>,
    open: Option<Box<Transaction>>,
    /// The responses in an aborted transaction.
    answers: Vec<Write>,
    deaf: WithheldControl,
    followers: Reordering,
    /// A transaction that changes nothing.
    idle: Option<Box<Transaction>>,
    /// Whether the last transaction was aborted.
    aborted: bool,
    /// The outcomes that wait for the next other event, if the runtime batches outcomes.
    gathered: Option<Vec<(DeliveryId, Outcome)>>,
    /// The results that the engine gets with the next event.
    pub(crate) ended_batches: VecDeque<BatchResult>,
}

impl std::fmt::Debug for SimEngine {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Machine")
    }
}

impl SimEngine {
    pub(crate) fn new(
        plan: &Plan,
        now: Duration,
        writer: WriterId,
        routing: Option<(usize, Router)>,
        bug: Option<Bug>,
    ) -> Self {
        let seed = plan.seed;
        let process_policy = plan.process_policy(now, writer);
        let mut given = process_policy.clone();
        if bug == Some(Bug::OverriddenConcurrencyIgnored)
            && let Some(limits) = &mut given.tenants
        {
            let overrides = Arc::make_mut(limits).overrides.values_mut();
            overrides.for_each(|limit| limit.concurrency = None);
        }
        if bug == Some(Bug::RenameChangesIds)
            && let Some(name) = plan.new_name_at(now)
        {
            redrive_sim::swarm::rename::rename_without_line(&mut given, name);
        }
        if bug == Some(Bug::MaxOpenNotDivided)
            && let Some(limits) = &mut given.jobs
        {
            limits.max_open *= plan.partitions as u32;
        }
        if plan
            .burst()
            .is_some_and(|burst| bug == Some(Bug::TopicsMerged(burst)))
        {
            // No record names a tenant.
            given.tenants = Some(Arc::default());
        }
        let routing = routing.or(plan.features.routes.then(two_servers));
        Self {
            engine: Engine::new(
                EngineConfig::new(Arc::new(given)),
                routing,
                writer,
                writer.0,
            ),
            writer,
            process_policy,
            bug,
            policy: plan.policy_at(now),
            added: VecDeque::new(),
            inputs: BTreeSet::new(),
            deliveries: Vec::new(),
            attempts: BTreeMap::new(),
            epochs: BTreeMap::new(),
            gone: Vec::new(),
            open: None,
            answers: Vec::new(),
            deaf: WithheldControl::default(),
            followers: Reordering::new(seed),
            aborted: false,
            gathered: (bug.is_none() && matches!(seed % 10, 1 | 5)).then(Vec::new),
            idle: None,
            ended_batches: VecDeque::new(),
        }
    }

    pub(crate) fn policy(&self) -> &Arc<Policy> {
        &self.policy
    }

    pub(crate) fn memory_use(&self) -> MemoryUse {
        self.engine.memory_use()
    }

    pub(crate) fn task_status(&mut self, partition: Partition, now: Now) -> Option<TaskStatus> {
        let mut tasks = self.engine.stats(now).tasks.into_iter();
        let (_, mut status) = tasks.find(|(task, _)| *task == partition)?;
        match (self.bug, &mut status.keys) {
            (Some(Bug::HeldMiscounted), Some(keys)) => keys.held += 1,
            (Some(Bug::HeadSkipped), _) => status
                .heads
                .iter_mut()
                .for_each(|(_, head)| head.offset = head.offset.next()),
            _ => {}
        }
        Some(status)
    }

    pub(crate) fn waiting(&mut self, now: Now) -> WaitCounts {
        self.engine.stats(now).waiting
    }

    pub(crate) fn has_tasks(&self) -> bool {
        self.engine.tasks().next().is_some()
    }

    pub(crate) fn handle(&mut self, mut event: Input, now: Now) {
        if self.process_policy.tenants.is_some() {
            tenants::add_headers(&mut event, self.bug);
        }
        while let Some(result) = self.ended_batches.pop_front() {
            self.forward(Input::BatchEnded(result), now);
        }
        if let Some(bug) = self.bug {
            self.corrupt_event(bug, &mut event);
            if matches!(&event, Input::Transacted { transaction, .. } if *transaction == IDLE) {
                return;
            }
        }
        if self.bug == Some(Bug::DeafWhileBlocked) {
            for heard in self.deaf.take(event) {
                self.forward(heard, now);
            }
            return;
        }
        if let Some(gathered) = &mut self.gathered {
            if let Input::Handled(outcomes) = event {
                return gathered.extend(outcomes);
            }
            if !gathered.is_empty() {
                let outcomes = std::mem::take(gathered);
                self.forward(Input::Handled(outcomes), now);
            }
        }
        self.forward(event, now);
        // The worker is the only one in its process.
        if self.engine.isolation_request().wants {
            self.forward(Input::Isolation(IsolationGrant::Ours), now);
        }
    }

    pub(crate) fn poll(&mut self) -> Option<Output> {
        loop {
            if let Some(action) = self.added.pop_front() {
                return Some(action);
            }
            let Some(mut action) = self.engine.poll() else {
                let idle = self.idle.take().filter(|_| self.open.is_none())?;
                self.open = Some(idle.clone());
                return Some(Output::Transact(idle));
            };
            let Some(bug) = self.bug else {
                return Some(action);
            };
            if matches!(&action, Output::Release { partition, epoch } if self.gone.contains(&(*partition, *epoch)))
            {
                continue;
            }
            self.deaf.watch(&action);
            self.corrupt_action(bug, &mut action);
            return Some(action);
        }
    }

    pub(crate) fn poll_timeout(&self, now: Now) -> Option<Duration> {
        let waits = self
            .gathered
            .as_ref()
            .is_some_and(|gathered| !gathered.is_empty());
        self.engine
            .poll_timeout(now)
            .into_iter()
            .chain(waits.then_some(BATCH_DELAY))
            .min()
    }

    fn forward(&mut self, input: Input, now: Now) {
        self.inputs.insert(super::runtime_inputs::name_of(&input));
        self.engine.handle(input, now);
    }

    fn corrupt_event(&mut self, bug: Bug, event: &mut Input) {
        self.followers.hear(event);
        match event {
            Input::Fetched { lane, records, .. } if bug == Bug::DueFromWrongTier => {
                self.bring_forward(*lane, records);
            }
            Input::Revoked(partitions) if bug == Bug::GiveBackTooEarly => {
                let held = self.open.iter().flat_map(|open| &open.tasks);
                let held: Vec<(Partition, Epoch)> = held
                    .map(|task| (task.partition, task.epoch))
                    .filter(|(partition, _)| partitions.contains(partition))
                    .collect();
                for (partition, epoch) in held {
                    self.gone.push((partition, epoch));
                    self.added.push_back(Output::Release { partition, epoch });
                }
            }
            Input::Transacted { result, .. } => {
                let open = self.open.take();
                self.aborted = matches!(result, TransactionResult::Aborted(_));
                if let Some(open) = &open {
                    accuse(bug, result, open);
                }
                match result {
                    TransactionResult::Committed => {
                        self.deliveries.clear();
                        let begun =
                            open.filter(|open| bug == Bug::IdleTransaction && open.id != IDLE);
                        self.idle = begun.map(|open| Box::new(again(&open)));
                    }
                    TransactionResult::Aborted(_) if bug == Bug::AnsweredTwice => {
                        let writes = open.into_iter().flat_map(|open| open.writes);
                        self.answers.extend(writes.filter(is_answer));
                    }
                    TransactionResult::Aborted(cause) if forgets(bug, cause) => {
                        if let Some(delivery) = open.and_then(|open| self.delivered_in(&open)) {
                            self.added.push_back(Output::Handle(delivery));
                        }
                    }
                    TransactionResult::Aborted(_)
                    | TransactionResult::Fenced { .. }
                    | TransactionResult::Unknown => {}
                }
            }
            _ => {}
        }
    }

    /// Makes the records of every tier look as due as those of the first tier.
    fn bring_forward(&self, lane: Lane, records: &mut [Record]) {
        let Lane::Tier(_) = lane else { return };
        let delay = self.policy.delay_of(lane).unwrap_or_default();
        let less = delay
            .saturating_sub(self.policy.schedule.delays[0])
            .as_millis() as i64;
        for record in records {
            let due = lineage::number(&record.headers, "redrive-due");
            if due != Some(record.timestamp.plus(delay).as_millis()) {
                continue;
            }
            record.timestamp = Timestamp::from_millis(record.timestamp.as_millis() - less);
            add_to(&mut record.headers, "redrive-due", -less);
        }
    }

    fn delivered_in(&self, open: &Transaction) -> Option<Delivery> {
        let is_in = |task: &TaskCommit, delivery: &Delivery| {
            task.partition == delivery.id.partition
                && task.epoch == delivery.id.epoch
                && task
                    .offsets
                    .iter()
                    .any(|(lane, to)| *lane == delivery.id.lane && delivery.id.offset < *to)
        };
        let mut found = self
            .deliveries
            .iter()
            .filter(|delivery| open.tasks.iter().any(|task| is_in(task, delivery)));
        found.next().cloned()
    }

    fn corrupt_action(&mut self, bug: Bug, action: &mut Output) {
        match action {
            Output::Restore(TaskRestore { partition, epoch }) => {
                self.epochs.insert(*partition, *epoch);
            }
            Output::Handle(delivery) => {
                let origin = &delivery.envelope.origin;
                self.attempts.insert(
                    RecordOrigin::source(origin.partition.0, origin.offset.0),
                    delivery.attempt,
                );
                self.deliveries.push(delivery.clone());
                self.followers.handed(delivery);
            }
            Output::Transact(transaction) => {
                self.corrupt_transaction(bug, transaction);
                self.open = Some(transaction.clone());
            }
            Output::Open {
                partition,
                epoch,
                lanes,
            } => {
                self.followers.opened(*partition, *epoch, lanes);
            }
            _ => {}
        }
    }

    fn corrupt_transaction(&mut self, bug: Bug, transaction: &mut Transaction) {
        match bug {
            Bug::HoldLostOnAbort if self.aborted => {
                transaction
                    .writes
                    .retain(|write| write.target != Target::State || !holds(write));
            }
            Bug::OffsetTooHigh => {
                for (_, offset) in transaction
                    .tasks
                    .iter_mut()
                    .flat_map(|task| &mut task.offsets)
                {
                    *offset = offset.next();
                }
            }
            Bug::DeferralNotWritten | Bug::DeferralNotRemoved => {
                transaction.writes.retain(|write| {
                    !write.key.as_deref().is_some_and(is_deferral_key)
                        || write.value.is_some() == (bug == Bug::DeferralNotRemoved)
                })
            }
            Bug::KeysNotJoined => transaction.writes.iter_mut().for_each(omit_topic),
            Bug::DeferredUncounted => transaction
                .tasks
                .iter_mut()
                .for_each(|task| task.mark.deferred = None),
            Bug::DeferredAgeOmitted => transaction
                .tasks
                .iter_mut()
                .flat_map(|task| &mut task.mark.deferred)
                .for_each(|deferred| deferred.stored_due = None),
            Bug::SuccessStored => {
                let tails = Vec::from_iter(transaction.writes.iter().filter_map(tail_of_output));
                transaction.writes.extend(tails);
            }
            Bug::FollowerFirst => self.followers.apply_bug(transaction),
            Bug::OffsetTooLow => {
                for (lane, offset) in transaction
                    .tasks
                    .iter_mut()
                    .flat_map(|task| &mut task.offsets)
                {
                    if *lane != Lane::Source && offset.0 > 0 {
                        *offset = Offset(offset.0 - 1);
                    }
                }
            }
            Bug::ValueLeftBehind => {
                let dead = transaction
                    .writes
                    .iter_mut()
                    .filter(|write| write.target == Target::DeadLetter);
                dead.filter(|write| write.value.is_some())
                    .for_each(omit_value);
            }
            Bug::WriteDropped => {
                let fates = transaction
                    .writes
                    .iter()
                    .filter(|write| write.target != Target::State);
                let last = fates.count();
                if last > 0 {
                    transaction.writes.remove(last - 1);
                }
            }
            Bug::NoteKept | Bug::NoteTooHigh => {
                transaction.writes.retain_mut(|write| {
                    write.target != Target::State || corrupt_position(bug, write)
                });
            }
            Bug::WriteDoubled => {
                let first = transaction.writes.first().cloned();
                transaction.writes.extend(first);
            }
            Bug::CaseLostOnAbort if self.aborted => {
                transaction
                    .writes
                    .retain(|write| write.target != Target::Cases || is_answer(write));
            }
            Bug::AnsweredTwice => transaction.writes.append(&mut self.answers),
            Bug::SequenceNotRaised => {
                for task in &mut transaction.tasks {
                    task.mark.sequence = Sequence(task.mark.sequence.0.saturating_sub(1));
                }
            }
            Bug::HopCountsAsAttempt
            | Bug::AttemptNotCounted
            | Bug::OriginChanged
            | Bug::DeadlineMoved => {
                for write in &mut transaction.writes {
                    self.corrupt_copy(bug, write);
                }
            }
            _ => {}
        }
    }

    fn corrupt_copy(&self, bug: Bug, write: &mut Write) {
        if !matches!(write.target, Target::Tier(_)) {
            return;
        }
        let mut headers = write.headers.to_vec();
        let number = |name| lineage::number(&headers, name).unwrap_or(0);
        let source = RecordOrigin::source(
            number("redrive-origin-partition") as i32,
            number("redrive-origin-offset"),
        );
        let attempt = u32::try_from(number("redrive-attempt")).ok();
        let is_retry = self.attempts.get(&source).copied() == attempt;
        match bug {
            Bug::HopCountsAsAttempt if !is_retry => add_to(&mut headers, "redrive-attempt", 1),
            Bug::AttemptNotCounted if is_retry => add_to(&mut headers, "redrive-attempt", -1),
            Bug::OriginChanged => add_to(&mut headers, "redrive-origin-offset", 1),
            Bug::DeadlineMoved => add_to(&mut headers, "redrive-deadline-at", 1_000),
            _ => {}
        }
        write.headers = headers.into();
    }
}

fn two_servers() -> (usize, Router) {
    (2, Box::new(|record| server_of(&record.origin)))
}

/// Routes records to two servers, which also splits the records of a key.
pub(crate) fn server_of(origin: &Origin) -> usize {
    usize::from(origin.offset.0 % 4 > 0)
}

/// Corrupts a lane position. Returns false if the write is dropped.
fn corrupt_position(bug: Bug, write: &mut Write) -> bool {
    let read = StateEntry::read(write.key.as_deref(), write.value.as_deref());
    let Ok(StateEntry::Position {
        position: Some(mut position),
        ..
    }) = read
    else {
        return true;
    };
    if bug == Bug::NoteTooHigh {
        position.offset = position.offset.next();
        write.value = Some(position.to_bytes());
    }
    bug != Bug::NoteKept || position.standing == PositionAccuracy::Exact
}

/// A state entry for the key of an output.
fn tail_of_output(write: &Write) -> Option<Write> {
    if write.target != Target::Output {
        return None;
    }
    let key = write.key.as_ref()?;
    let tail = Tail {
        epoch: OrderEpoch(0),
        first: Offset(0),
        last: Offset(0),
        floor: None,
        at: Timestamp::from_millis(0),
    };
    Some(Write {
        target: Target::State,
        key: Some(tail_key(key)),
        value: Some(tail.to_bytes()),
        ..write.clone()
    })
}

fn omit_topic(write: &mut Write) {
    let read = StateEntry::read(write.key.as_deref(), write.value.as_deref());
    if let Ok(StateEntry::Applied { key, .. }) = read
        && let Some((_, own)) = source_key::split(key)
    {
        write.key = Some(applied_key(own));
    }
}

/// A transaction for the same tasks, without writes.
fn again(open: &Transaction) -> Transaction {
    Transaction {
        id: IDLE,
        tasks: open.tasks.clone(),
        writes: Vec::new(),
        records: 0,
        probe: None,
    }
}

fn add_to(headers: &mut [redrive_core::record::Header], name: &str, more: i64) {
    let Some(number) = lineage::number(headers, name) else {
        return;
    };
    for header in headers
        .iter_mut()
        .filter(|header| header.name.as_str() == name)
    {
        header.value = Some(Bytes::from((number + more).to_string()));
    }
}

/// Whether a write stores a held record.
fn holds(write: &Write) -> bool {
    let read = StateEntry::read(write.key.as_deref(), write.value.as_deref());
    matches!(read, Ok(StateEntry::Held { held: Some(_), .. }))
}
