//! Writes the records of a plan and applies its incidents, each at its time.

use std::cell::RefCell;
use std::rc::Rc;
use std::time::Duration;

use redrive_core::operator::control::Command;
use redrive_core::record::{Header, HeaderName, Record};
use redrive_core::state::deferred::{
    DEFERRED_LANE, DeferredSummary, RestoredDeferrals, Section, SourceId, StoredDeferrals,
};
use redrive_sim::swarm::tenants::{CUSTOMER, Tenants, name};

use super::history::{Handler, History, NUMBER};
use super::{Incident, Plan, Produced};
use crate::cluster::group::AssignmentStrategy;
use crate::cluster::log::Isolation;
use crate::cluster::{Topic, TopicPartition};
use crate::lineage::{self, RecordOrigin};
use crate::model::Fate;
use crate::plan::{Fault, MicroStep, WorkerFault};
use crate::replays::Consent;
use crate::scenarios::{
    MAX_SCANNED_RECORDS, SECOND, check_end, compile, empty_plan, journal, latency_seed, record,
    run_until, source, start,
};
use crate::swarm::actions::Action;
use crate::versions::VERSION;
use crate::world::{Step, World};

/// A finished run. Its methods read the first partition.
pub(super) struct Run {
    pub(super) history: History,
    world: World,
}

enum Event {
    Incident(Incident),
    Produce(usize),
    Sample,
}

impl Run {
    /// Runs until the time of the plan, or until all records have ended.
    pub(super) fn new(plan: &Plan) -> Self {
        let mut policy = compile(&plan.topology(plan.tenants.as_deref()));
        policy.memory_bytes = Some(plan.memory);
        let handler = Handler::new(plan, policy.handler_timeout, policy.order.holds());
        let handler = Rc::new(RefCell::new(handler));
        let empty = empty_plan(policy, plan.seed, plan.workers, plan.partitions);
        let mut world = start(empty, handler.clone(), plan.records.len(), latency_seed());
        let mut originals = write_originals(&mut world, plan).into_iter();

        let incidents = plan
            .incidents
            .iter()
            .map(|(at, incident)| (*at, Event::Incident(*incident)));
        let records = plan.records.iter().enumerate();
        let records = records.map(|(number, record)| (record.at, Event::Produce(number)));
        let seconds = (1..=plan.until / SECOND).map(|second| (second * SECOND, Event::Sample));
        let mut events: Vec<_> = incidents.chain(records).chain(seconds).collect();
        events.push((plan.until, Event::Sample));
        events.sort_by_key(|(at, _)| *at);
        let mut unwritten = plan.records.len();
        let mut most_held_bytes = 0;
        for (at, event) in events.into_iter().take_while(|(at, _)| *at <= plan.until) {
            if Duration::from_micros(at) > world.now {
                run_until(&mut world, at, |_| false);
            }
            match event {
                Event::Incident(incident) => apply(&mut world, plan, incident),
                Event::Produce(number) => {
                    unwritten -= 1;
                    let produced = &plan.records[number];
                    if (plan.is_resent)(produced) {
                        let consent = match world.plan.policy.order.stops_overtaken_replays() {
                            true => Consent::Forced,
                            false => Consent::None,
                        };
                        world.write_resent(produced.partition, originals.next().unwrap(), consent);
                    } else {
                        let record = record_of(&world, number, produced);
                        world.write_source(source(produced.partition), record);
                    }
                }
                Event::Sample => {
                    let engines = world.slots.iter().flat_map(|slot| &slot.machine);
                    let held = engines.map(|engine| engine.memory_use().held);
                    most_held_bytes = held.fold(most_held_bytes, usize::max);
                    if unwritten == 0 && world.checker.has_ended_all() && world.is_at_rest() {
                        break;
                    }
                }
            }
        }
        check_end(&world);
        let mut history = std::mem::take(&mut handler.borrow_mut().history);
        history.most_held_bytes = most_held_bytes;
        add_endings(&world, &mut history);
        Self { history, world }
    }

    /// The committed records of a topic.
    pub(super) fn log(&self, topic: Topic) -> Vec<Record> {
        read(&self.world, topic, 0)
    }

    pub(super) fn tier_copies(&self) -> usize {
        let tiers = self.world.plan.policy.schedule.tiers();
        tiers
            .map(|(tier, _)| self.log(Topic::Tier(tier)).len())
            .sum()
    }

    /// What the offset metadata says about deferred records.
    pub(super) fn deferred(&self) -> Option<DeferredSummary> {
        summary(&self.world, 0)
    }

    /// The deferred records that a new owner would restore.
    pub(super) fn restore(&self) -> RestoredDeferrals {
        restore(&self.world, 0)
    }
}

fn record_of(world: &World, number: usize, produced: &Produced) -> Record {
    let version = match world.plan.policy.order.uses_offsets() {
        true => "offset".to_owned(),
        false => produced.version.to_string(),
    };
    let tenant = produced
        .tenant
        .map(|tenant| (CUSTOMER, name(tenant.into()).to_string()));
    let headers = [(NUMBER, number.to_string()), (VERSION, version)];
    let headers = headers
        .into_iter()
        .chain(tenant)
        .map(|(name, value)| Header {
            name: HeaderName::from_static(name),
            value: Some(value.into()),
        });
    let key = produced.key.map(|key| key.to_string().into());
    let value = produced.tenant.map(|_| number.to_string().into());
    record(produced.at, key, value, headers.collect())
}

/// The originals of resent records are in the source, below the offset where the group starts.
fn write_originals(world: &mut World, plan: &Plan) -> Vec<Record> {
    let mut originals = Vec::new();
    let records = plan.records.iter().enumerate();
    for (number, produced) in records.filter(|(_, record)| (plan.is_resent)(record)) {
        let place = source(produced.partition);
        let offset = world.cluster.log(place).end();
        let original = record_of(world, number, &Produced { at: 0, ..*produced });
        world.write_source(place, original);
        world
            .cluster
            .commit_as_another_client(place.partition, offset + 1);
        let root = RecordOrigin { place, offset };
        world.checker.skip(root);
        assert!(world.checker.begin_resend(root));
        originals.push(world.cluster.log(place).at(offset).unwrap().record.clone());
    }
    originals
}

fn apply(world: &mut World, plan: &Plan, incident: Incident) {
    let places = (0..plan.partitions).map(source);
    let committed = |world: &World, place| world.cluster.committed(place).unwrap().offset;
    match incident {
        Incident::Pause(tenant) => world.ask_all_tasks(&Command::PauseTenant(name(tenant.into()))),
        Incident::Resume(tenant) => {
            world.ask_all_tasks(&Command::ResumeTenant(name(tenant.into())))
        }
        Incident::Kill(slot) => {
            // The group does not wait for the session to expire.
            for strike in [WorkerFault::Expel, WorkerFault::Crash] {
                let strike = strike(Duration::ZERO);
                world.inject_fault(Fault::Now { slot, strike });
            }
        }
        Incident::Abort(slot) => world.inject_fault(Fault::At {
            slot,
            micro: MicroStep::Commit,
            strike: WorkerFault::Passing,
        }),
        Incident::Revoke => {
            world.shuffle = AssignmentStrategy::Eager;
            world.begin_rebalance();
        }
        Incident::RemoveTable => {
            world.plan.swarm.as_mut().unwrap().tenants = Some(Tenants {
                count: 0,
                strays: 0,
                outage: None,
                removed_at: Some(world.now),
            });
        }
        Incident::Reload(keys) => {
            let limits = compile(&plan.topology(Some(keys))).tenants.unwrap();
            world.actions_left += 1;
            world.after(Duration::ZERO, Step::Act(Action::ReloadTenants(limits)));
        }
        Incident::Retention => {
            for place in places {
                let start = committed(world, place);
                world.cluster.delete_before(place, start);
            }
        }
        Incident::ForeignCommit => {
            for place in places {
                let offset = committed(world, place);
                world
                    .cluster
                    .commit_as_another_client(place.partition, offset);
            }
        }
        Incident::Compaction => {
            for place in places {
                let records = read(world, Topic::Source, place.partition);
                for tombstone in records.iter().filter(|record| record.value.is_none()) {
                    world.cluster.compact(place, tombstone.offset.0);
                }
            }
        }
        Incident::CancelStored => {
            for position in restore(world, 0).records.bodies().keys() {
                let lane = DEFERRED_LANE.to_owned();
                let offset = Section::number(*position);
                world.ask_all_tasks(&Command::Cancel { lane, offset });
            }
        }
    }
}

fn add_endings(world: &World, history: &mut History) {
    let journal = journal(world);
    if world.checker.has_ended_all() && journal.records.len() <= MAX_SCANNED_RECORDS {
        journal.check(&world.plan.policy).unwrap();
    }
    for ending in journal
        .endings
        .iter()
        .filter(|ending| !matches!(ending.fate, Fate::Lost | Fate::Compacted))
    {
        let number = lineage::number(&journal.records[&ending.root].headers, NUMBER).unwrap();
        let seen = &mut history.records[number as usize];
        seen.has_ended = true;
        seen.is_dead = matches!(ending.fate, Fate::Dead(_));
    }
    let losses = (0..world.plan.partitions).filter_map(|partition| world.mark(partition)?.lost);
    history.lost = losses.map(|lost| lost.records).sum();
}

fn read(world: &World, topic: Topic, partition: i32) -> Vec<Record> {
    let place = TopicPartition { topic, partition };
    world
        .cluster
        .read(place, 0, usize::MAX, Isolation::Committed)
}

fn summary(world: &World, partition: i32) -> Option<DeferredSummary> {
    DeferredSummary::read(&world.cluster.committed(source(partition))?.metadata)
}

fn restore(world: &World, partition: i32) -> RestoredDeferrals {
    let mut stored = StoredDeferrals::default();
    for entry in read(world, Topic::State, partition) {
        stored.take(entry.offset, entry.key.as_deref(), entry.value.as_deref());
    }
    assert!(stored.is_readable());
    let source = SourceId::new(&world.plan.policy.source, None);
    stored.restore(source, summary(world, partition))
}
