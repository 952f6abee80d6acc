//! Compares a topology with what is deployed, before a rollout.
//!
//! The refusals are those of a starting process and of its tasks. This module adds the changes that
//! they accept, and what an operator should know about them.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Display;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use serde::Serialize;

use crate::client::config;
use crate::client::error::OpsError;
use crate::client::lookup::LookupConsumer;
use crate::client::offsets;
use crate::client::raw::group::{self, AssignedTopics};
use crate::client::raw::{self, DescribedTopic};
use crate::concurrent;
use crate::operator::state_log::StateLog;
use crate::restore::committed::Committed;
use crate::restore::comparison::{Comparison, Owner};
use crate::restore::entries::{Entries, NotRead, RestoredState};
use crate::transaction::stored_topology::StoredTopology;
use redrive_core::record::position::{Lane, Partition, TopicName};
use redrive_core::state::Setting;
use redrive_core::state::guard::KeyHasher;
use redrive_core::state::repartition::Placed;
use redrive_topology::model::{Pipeline, Topology};

mod leftovers;
mod predecessor;
mod source_list;
pub mod startup;

pub use leftovers::{Leftover, LeftoverTopic};
use predecessor::Predecessor;

/// The first request also has to connect.
const TIMEOUT: Duration = Duration::from_secs(15);
/// A state topic with more offsets is read only while no other large state is in memory. A record
/// takes about 1 kB while it is prefetched.
const LARGE_STATE: u64 = 5_000;
const GROWING: &str = "the source has grown, and the workers move its keys";

/// How a topology differs from what is deployed.
#[derive(Debug, Default)]
pub struct Deployment {
    pub changes: Vec<Change>,
    pub leftovers: Vec<Leftover>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Change {
    pub pipeline: String,
    pub verdict: ChangeVerdict,
    /// What differs, and what to do about it.
    pub text: String,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum ChangeVerdict {
    /// The tasks would not start.
    Refused,
    /// Some work waits, and the text names the command that continues it.
    NeedsCommand,
    /// The tasks run, with a consequence that may not be intended.
    Warning,
    NotChecked,
    Safe,
}

impl Deployment {
    /// Never fails: what cannot be read is reported as not checked.
    pub fn compare(topology: &Topology) -> Self {
        let leftovers = leftovers::find(topology);
        let large_state = Mutex::new(());
        let changes = concurrent::map(&topology.pipelines, |pipeline| {
            let mut found = Findings::default();
            let others = leftovers.as_deref().unwrap_or_default();
            if let Err(error) = found.compare(topology, pipeline, others, &large_state) {
                found.add_failure(error);
            }
            if let Err(error) = &leftovers {
                found.not_checked("removed pipelines", error);
            }
            Vec::from_iter(found.0.into_iter().map(|(verdict, text)| Change {
                pipeline: pipeline.name.clone(),
                verdict,
                text,
            }))
        });
        Self {
            changes: changes.into_iter().flatten().collect(),
            leftovers: leftovers.unwrap_or_default(),
        }
    }
}

/// The changes of one pipeline. Most are the same in all of its tasks.
#[derive(Default)]
struct Findings(BTreeSet<(ChangeVerdict, String)>);

impl Findings {
    fn compare(
        &mut self,
        topology: &Topology,
        pipeline: &Pipeline,
        leftovers: &[Leftover],
        large_state: &Mutex<()>,
    ) -> Result<(), NotRead> {
        let kafka = &topology.kafka;
        let client = LookupConsumer::new(&config::uncommitted_consumer(kafka, pipeline), kafka)?;
        let comparison = Comparison {
            kafka,
            pipeline,
            topology: &StoredTopology::of(pipeline),
            client: &client.0,
            timeout: TIMEOUT,
        };
        let lanes = Vec::from_iter(pipeline.policy.topic_lanes());
        let names = lanes.iter().map(|lane| pipeline.topic_of(*lane));
        let names = Vec::from_iter(names.chain([&pipeline.state.name]));
        let mut described = raw::topics(&client.0, &names, TIMEOUT)?;
        let state_partitions = described.pop().map_or(0, partitions_of);
        let topics = BTreeMap::from_iter(lanes.into_iter().zip(described));
        let count = |lane| topics.get(&lane).copied().map_or(0, partitions_of);
        let tasks = state_partitions.max(count(Lane::Control));

        let mut states = States::default();
        if state_partitions > 0 {
            match States::read(topology, pipeline, large_state) {
                Ok(read) => states = read,
                Err(error) => self.not_checked("changes of `source` and `order`", &error),
            }
        }
        let partitions = Vec::from_iter(offsets::partitions(tasks.max(1)));
        let all = Committed::fetch_all(&client.0, pipeline, &partitions, TIMEOUT)?;
        // Only a change of the ids depends on the owner, and its lookup needs another client.
        let mut owner = Owner::Running;
        if all.values().any(|task| comparison.has_other_ids(task))
            && group::describe(kafka, pipeline, &pipeline.group, TIMEOUT)
                == Ok(AssignedTopics::NoMembers)
        {
            owner = Owner::Stopped;
        }
        let mut has_positions = false;
        for (partition, committed) in all {
            let state = self.usable_state(states.tasks.remove(&partition), pipeline);
            has_positions |= !committed.stood.is_empty() || !state.positions.is_empty();
            if let Err(NotRead::Unusable(text)) =
                comparison.check_cluster(&client.0, &topics, &committed, &state)
            {
                self.0.insert((ChangeVerdict::NeedsCommand, text));
                continue;
            }
            let compared = comparison
                .check(partition, &committed, &state, owner)
                .and_then(|()| self.add_accepted(&comparison, partition, &committed, &state));
            if let Err(error) = compared {
                self.add_failure(error);
            }
        }
        drop(states);
        if pipeline.policy.jobs.is_some() && (1..count(Lane::Source)).contains(&tasks) {
            self.warn(
                "the source has grown, and the new tasks get their share of `max-open` at once; it is \
                 exceeded until the jobs that are open now have ended",
            );
        }
        self.add_other_readers(topology, pipeline, leftovers, has_positions)?;
        source_list::check(kafka, pipeline)?;
        if !has_positions {
            comparison.check_start()?;
        }
        Ok(())
    }

    fn usable_state(&mut self, entries: Option<Entries>, pipeline: &Pipeline) -> RestoredState {
        let Some(entries) = entries else {
            return RestoredState::default();
        };
        let policy = &pipeline.policy;
        if entries.is_closed() && policy.sources.is_some() {
            let text = format!(
                "repartitioning has not finished; unless it is still running, run `redrive topics grow {}`",
                pipeline.name
            );
            self.0.insert((ChangeVerdict::NeedsCommand, text));
        } else if entries.is_closed() {
            self.safe(GROWING);
        }
        if let Some(text) = entries.unusable(&policy.dead_letters.mask) {
            self.0.insert((ChangeVerdict::Refused, text));
        }
        entries.into_state()
    }

    /// Adds the changes with which a task starts.
    fn add_accepted(
        &mut self,
        comparison: &Comparison<'_>,
        partition: Partition,
        committed: &Committed,
        state: &RestoredState,
    ) -> Result<(), NotRead> {
        let policy = &comparison.pipeline.policy;
        let now = comparison.topology.hashes;
        let hashes = committed.hashes.get(&Lane::Control);
        let source = state.positions.get(&policy.name_of(Lane::Source));
        let is_abandoned = |topic: &TopicName| comparison.pipeline.topics.abandoned.contains(topic);
        match source.filter(|position| position.topic != policy.source) {
            Some(old) if is_abandoned(&old.topic) && comparison.unread(partition, old)? > 0 => self
                .warn(format!(
                    "`source` has changed, and the unread records of `{}` are abandoned",
                    old.topic
                )),
            Some(old) => self.safe(format!("`source` has changed from `{}`", old.topic)),
            None if hashes.is_some_and(|hashes| hashes.lanes != now.lanes) => {
                self.safe("the retry tiers or their topics have changed");
            }
            None => {}
        }
        if hashes.is_some_and(|hashes| hashes.ids != now.ids) {
            self.warn(
                "`identity` changes the idempotency keys, so the handler cannot \
                 deduplicate a call that repeats; stop the producers and let the lag reach 0 first",
            );
        }
        for (setting, name) in [(Setting::Key, "key"), (Setting::Version, "version")] {
            let settings = &comparison.topology.settings;
            if let Some(change) = state.settings.change_to(settings, setting) {
                self.safe(format!("`order.{name}` has changed {change}"));
            }
        }
        let offset = committed
            .stood
            .get(&Lane::Source)
            .map(|position| position.offset);
        let is_rewound = committed.is_foreign(Lane::Source)
            && source.is_some_and(|position| {
                position.topic == policy.source && offset < Some(position.offset)
            });
        if is_rewound && !policy.order.versions().is_empty() {
            self.warn(
                "the source is rewound, and the guard drops the repeated records as stale; to handle \
                 them again, recreate the state topic",
            );
        }
        if state.placed.and_then(Placed::until).is_some() {
            self.safe(GROWING);
        }
        Ok(())
    }

    /// A pipeline that this one replaces handles the same records as long as it runs.
    fn add_other_readers(
        &mut self,
        topology: &Topology,
        pipeline: &Pipeline,
        leftovers: &[Leftover],
        has_positions: bool,
    ) -> Result<(), NotRead> {
        for other in &topology.pipelines {
            if other.name != pipeline.name && pipeline.start.groups().contains(&other.group) {
                self.warn(format!(
                    "it starts where pipeline `{}` stops, which is still in the file; whenever both \
                     run, both handle every record",
                    other.name
                ));
            }
        }
        let mut is_first_reader = true;
        for other in predecessor::candidates(pipeline, leftovers) {
            let is_checked = !has_positions || other.pipeline == pipeline.name;
            let found = if is_checked {
                Predecessor::find(&topology.kafka, pipeline, other)?
            } else {
                Predecessor::by_offsets(&topology.kafka, pipeline, other)?
            };
            let Some(found) = found else { continue };
            is_first_reader = false;
            match is_checked.then(|| found.check()) {
                Some(Err(error)) => self.add_failure(error),
                Some(Ok(())) | None => self.warn(format!(
                    "pipeline `{}` has read the same source; if this one replaces it, stop it first, \
                     or both handle every record",
                    other.pipeline
                )),
            }
        }
        if let Some(old) = &pipeline.policy.renamed_from
            && !has_positions
            && is_first_reader
        {
            self.warn(format!(
                "no pipeline `{old}` has run on this cluster, so it starts at `start` under that name"
            ));
        }
        Ok(())
    }

    fn add_failure(&mut self, error: NotRead) {
        match error {
            NotRead::Unusable(text) => drop(self.0.insert((ChangeVerdict::Refused, text))),
            NotRead::Growing(_) => self.safe(GROWING),
            NotRead::Yet(detail) => self.not_checked("the deployed pipeline", &detail),
            NotRead::Never(error) => self.not_checked("the deployed pipeline", &error),
        }
    }

    fn not_checked(&mut self, what: &str, cause: &impl Display) {
        let cause = cause.to_string();
        let cause = cause.lines().next().unwrap_or_default();
        self.0
            .insert((ChangeVerdict::NotChecked, format!("{what}: {cause}")));
    }

    fn warn(&mut self, text: impl Into<String>) {
        self.0.insert((ChangeVerdict::Warning, text.into()));
    }

    fn safe(&mut self, text: impl Into<String>) {
        self.0.insert((ChangeVerdict::Safe, text.into()));
    }
}

/// The stored state of a pipeline's tasks.
#[derive(Default)]
struct States<'a> {
    tasks: BTreeMap<Partition, Entries>,
    /// Keeps other large states out of memory.
    _turn: Option<MutexGuard<'a, ()>>,
}

impl<'a> States<'a> {
    fn read(
        topology: &Topology,
        pipeline: &Pipeline,
        large_state: &'a Mutex<()>,
    ) -> Result<Self, OpsError> {
        let log = StateLog::open(&topology.kafka, pipeline)?;
        let is_large = log.size()? > LARGE_STATE;
        let turn = is_large.then(|| large_state.lock().unwrap_or_else(PoisonError::into_inner));
        // No hash leaves this process.
        let order = (KeyHasher::new(0), pipeline.policy.order.clone());
        let mut tasks = BTreeMap::new();
        log.read(|record| {
            let entries = tasks.entry(record.partition);
            let entries = entries.or_insert_with(|| Entries::new(&order));
            entries.take(record.offset, record.key, record.value, record.headers);
        })?;
        Ok(Self { tasks, _turn: turn })
    }
}

const fn partitions_of(topic: DescribedTopic) -> usize {
    match topic {
        DescribedTopic::There { partitions, .. } => partitions,
        DescribedTopic::Missing => 0,
    }
}
