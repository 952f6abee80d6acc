use std::sync::mpsc::{Receiver, Sender, channel};
use std::thread;

use rdkafka::consumer::{BaseConsumer, ConsumerContext};
use rdkafka::types::RDKafkaRespErr;

use super::*;
use crate::client::stopwatch::MonotonicTimer;
use crate::fixture;
use redrive_testkit::kafka::{self as broker, BROKER_TIMEOUT};
use redrive_topology::model::Protocol;

type TestMember = (SourceConsumer, Receiver<()>);

struct Bell(Sender<()>);

impl Wake for Bell {
    fn lane(&self, _: LaneId) {}

    fn consumer(&self) {
        let _ = self.0.send(());
    }
}

fn member(kafka: &Kafka, pipeline: &Pipeline, name: &str) -> TestMember {
    let (bell, rung) = channel();
    (
        SourceConsumer::subscribe(
            kafka,
            pipeline,
            name,
            fixture::prefetch(4),
            Arc::new(Bell(bell)),
        )
        .unwrap(),
        rung,
    )
}

/// Polls both members until the first one sees a matching rebalance event.
fn serve_until(
    first: &mut TestMember,
    mut second: Option<&mut TestMember>,
    wanted: fn(&GroupChange) -> bool,
) -> GroupChange {
    let clock = MonotonicTimer::start();
    loop {
        assert!(
            clock.elapsed() < BROKER_TIMEOUT,
            "the group does not change"
        );
        let _ = first.1.recv_timeout(Duration::from_millis(100));
        if let Some((source, _)) = second.as_deref_mut() {
            source.serve().unwrap();
        }
        if let Some(found) = first.0.serve().unwrap().into_iter().find(wanted) {
            return found;
        }
    }
}

/// A group on a new source topic with four partitions.
struct Group {
    kafka: Kafka,
    pipeline: Pipeline,
    observer: BaseConsumer,
}

impl Group {
    fn new(protocol: Protocol, membership: model::Membership) -> Self {
        let broker = broker::Kafka::shared();
        let mut pipeline = fixture::pipeline(&broker.name("source"));
        pipeline.workers.membership = membership;
        // No session expires during a test.
        pipeline.workers.session_timeout = Duration::from_secs(300);
        broker.create(pipeline.source.as_str(), 4, &[]);
        Self {
            kafka: Kafka {
                protocol,
                ..fixture::kafka(broker.bootstrap())
            },
            pipeline,
            observer: broker.config().create().unwrap(),
        }
    }

    fn join(&self, name: &str) -> TestMember {
        member(&self.kafka, &self.pipeline, name)
    }

    /// Returns two members, and the partitions that the first one has yet to release.
    fn with_pending_revocation(&self) -> (TestMember, TestMember, BTreeSet<Partition>) {
        let mut first = self.join("first");
        let assigned =
            |change: &GroupChange| matches!(change, GroupChange::Assigned(all) if !all.is_empty());
        serve_until(&mut first, None, assigned);
        for partition in 0..4 {
            first.0.begin(Partition(partition), Offset(0)).unwrap();
        }
        let mut second = self.join("second");
        let revoked = serve_until(&mut first, Some(&mut second), is_revocation);
        let GroupChange::Revoked(partitions) = revoked else {
            unreachable!()
        };
        (first, second, partitions.into_iter().collect())
    }

    /// Whether the coordinator knows a static member of a classic group.
    fn contains(&self, name: &str) -> bool {
        let groups = self
            .observer
            .fetch_group_list(Some(&self.pipeline.group), BROKER_TIMEOUT)
            .unwrap();
        let mut members = groups.groups().iter().flat_map(|group| group.members());
        members.any(|member| member.id().starts_with(name))
    }
}

fn is_revocation(change: &GroupChange) -> bool {
    matches!(change, GroupChange::Revoked(_))
}

#[track_caller]
fn wait_until(mut condition: impl FnMut() -> bool) {
    let clock = MonotonicTimer::start();
    while !condition() {
        assert!(clock.elapsed() < BROKER_TIMEOUT, "timed out");
        thread::sleep(Duration::from_millis(10));
    }
}

/// Polls an assignment without acknowledging it, as [`SourceConsumer::answer`] can.
fn poll_assignment(source: &mut SourceConsumer) {
    wait_until(|| {
        source.reader.listen().unwrap();
        let change = source.reader.consumer().context().take_change();
        matches!(change, Some(GroupChange::Assigned(_)))
    });
}

#[track_caller]
fn assert_can_be_dropped(member: TestMember) {
    let dropping = thread::spawn(move || drop(member));
    wait_until(|| dropping.is_finished());
}

#[test]
fn a_member_with_a_pending_revocation_can_be_dropped() {
    let group = Group::new(Protocol::Classic, model::Membership::Dynamic);
    let (first, _second, _) = group.with_pending_revocation();
    assert_can_be_dropped(first);
}

#[test]
fn a_kip_848_member_with_a_pending_revocation_can_be_dropped() {
    let group = Group::new(Protocol::Consumer, model::Membership::Dynamic);
    let (first, _second, _) = group.with_pending_revocation();
    assert_can_be_dropped(first);
}

#[test]
fn an_assignment_and_the_revocation_of_a_close_are_acknowledged_once() {
    for protocol in [Protocol::Classic, Protocol::Consumer] {
        let group = Group::new(protocol, model::Membership::Dynamic);
        let (mut source, _) = group.join("only");
        poll_assignment(&mut source);
        let consumer = source.reader.consumer();
        let context = consumer.context();

        // The callback receives the assignment only after the close has begun.
        context.end();
        consumer.close_queue().unwrap();
        let assigned = RDKafkaRespErr::RD_KAFKA_RESP_ERR__ASSIGN_PARTITIONS;
        context.rebalance(consumer, assigned, &mut TopicPartitionList::new());
        while !consumer.closed() {
            consumer.poll(Duration::from_millis(10));
        }

        assert_eq!(context.acknowledged_on_close(), 1, "{protocol:?}");
    }
}

#[test]
fn a_member_with_a_pending_revocation_of_all_partitions_can_be_dropped() {
    let group = Group::new(Protocol::Classic, model::Membership::Dynamic);
    let mut member = group.join("only");
    serve_until(&mut member, None, |_| true);
    member.0.reader.consumer().unsubscribe();
    serve_until(&mut member, None, is_revocation);
    assert_can_be_dropped(member);
}

#[test]
fn a_static_member_leaves_between_the_two_rounds_of_a_rebalance() {
    let group = Group::new(Protocol::Classic, model::Membership::Static);
    let ((mut first, _), _second, revoked) = group.with_pending_revocation();
    first.answer(&revoked).unwrap();
    poll_assignment(&mut first);

    first.leave(BROKER_TIMEOUT).unwrap();

    assert!(!group.contains("first") && group.contains("second"));
}

#[test]
fn a_kip_848_member_leaves_with_an_unacknowledged_assignment() {
    let group = Group::new(Protocol::Consumer, model::Membership::Dynamic);
    let (mut source, _) = group.join("only");
    poll_assignment(&mut source);

    let leaving = thread::spawn(move || source.leave(Duration::MAX));

    wait_until(|| leaving.is_finished());
    leaving.join().unwrap().unwrap();
}

#[test]
fn a_static_member_leaves_while_its_first_join_is_outstanding() {
    let group = Group::new(Protocol::Classic, model::Membership::Static);
    // The coordinator responds to no join until the first member has released its partitions.
    let (mut first, mut second, revoked) = group.with_pending_revocation();
    let (third, _) = group.join("third");
    wait_until(|| group.contains("third"));

    let leaving = thread::spawn(move || third.leave(BROKER_TIMEOUT));
    first.0.answer(&revoked).unwrap();
    wait_until(|| {
        first.0.serve().unwrap();
        second.0.serve().unwrap();
        leaving.is_finished()
    });

    leaving.join().unwrap().unwrap();
    assert!(!group.contains("third"));
}
