//! A worker that is expelled from its group, in any phase, commits nothing more and stops calling
//! the handler.

use crate::proxy::{CONSUMER_GROUP_HEARTBEAT, Fault as ProxyFault};
use crate::topology::TopologyBuilder;

mod offsets;
mod scenario;

use scenario::{Fault, Group, Phase, Scenario};

/// Freezes a worker whose revocation waits for running calls, until the other has finished all
/// records.
fn freeze_during_a_revocation(group: Group) -> Scenario {
    let mut scenario = Scenario::new(group, TopologyBuilder::default_timeouts);
    scenario.send(40);
    scenario.victim.start("");
    scenario.victim.hold_a_call_of_each_task();
    scenario.survivor.start("");
    scenario.victim.await_log("revoked");
    scenario.victim.process().freeze();
    scenario.victim.handler.release();
    scenario.await_takeover();
    scenario.thaw();
    scenario
}

#[test]
fn a_static_member_that_freezes_during_a_revocation_commits_nothing_twice() {
    let mut scenario = freeze_during_a_revocation(Group::ClassicStatic);
    scenario.await_rejoin();
    scenario.finish();
}

#[test]
fn a_dynamic_member_that_freezes_during_a_revocation_stops_calling_and_exits_with_0() {
    let scenario = freeze_during_a_revocation(Group::ClassicDynamic);
    scenario.await_loss();
    scenario.finish();
}

#[test]
fn a_short_pause_and_a_rebalance_cost_a_worker_no_task() {
    let mut scenario = Scenario::new(Group::ClassicStatic, TopologyBuilder::default_timeouts);
    scenario.send(5);
    scenario.victim.start("");
    scenario.victim.await_log("task restored");

    scenario.victim.process().freeze();
    scenario.survivor.start("");
    std::thread::sleep(std::time::Duration::from_secs(3));
    scenario.victim.process().thaw();

    scenario.survivor.await_log("task restored");
    scenario.await_outputs();
    assert!(!scenario.victim.has_logged("partitions lost"));
    scenario.finish();
}

#[test]
fn a_member_that_loses_only_its_heartbeats_drops_its_tasks_at_the_next_commit() {
    let mut scenario = Scenario::new(Group::ConsumerDynamic, TopologyBuilder::default_timeouts);
    scenario.send(30);
    scenario.victim.start("");
    scenario.victim.await_log("task restored");

    let cut = scenario.cut(ProxyFault::LoseApis(&[CONSUMER_GROUP_HEARTBEAT]));
    scenario.victim.await_log("partitions lost");

    drop(cut);
    scenario.survivor.start("");
    scenario.finish();
}

#[test]
fn a_consumer_protocol_member_that_is_cut_off_stops_calling_and_rejoins() {
    Scenario::run(Fault::Cut, Phase::Committing, Group::ConsumerStatic);
}

/// One test for each fault, phase and kind of group.
mod soak {
    macro_rules! groups {
        ($fault:ident, $phase:ident; $($name:ident: $group:ident),+) => {$(
            #[test]
            fn $name() {
                use crate::ownership::{Fault, Group, Phase, Scenario};
                Scenario::run(Fault::$fault, Phase::$phase, Group::$group);
            }
        )+};
    }

    macro_rules! phases {
        ($fault:ident; $($name:ident: $phase:ident),+) => {$(
            mod $name {
                groups!($fault, $phase;
                    classic_static: ClassicStatic, classic_dynamic: ClassicDynamic,
                    consumer_static: ConsumerStatic, consumer_dynamic: ConsumerDynamic);
            }
        )+};
    }

    macro_rules! faults {
        ($($name:ident: $fault:ident),+) => {$(
            mod $name {
                phases!($fault;
                    joining: Joining, restoring: Restoring, revoking: Revoking,
                    draining: Draining, committing: Committing, leaving: Leaving);
            }
        )+};
    }

    faults!(freeze: Freeze, cut: Cut, kill: Kill);
}
