//! Moves a partition's leadership while all nodes are up. The client lacks the two requests needed,
//! so they are encoded by hand.

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use rdkafka::consumer::{BaseConsumer, Consumer};

use crate::cluster::{Cluster, Node, wait};
use crate::found::{self, Isolation};
use crate::wire::{self, Request};

/// The leaders of its partitions coordinate the groups.
pub const OFFSETS: &str = "__consumer_offsets";
/// The leaders of its partitions coordinate the transactional ids.
pub const TRANSACTIONS: &str = "__transaction_state";

const REQUEST_TIMEOUT: Duration = Duration::from_secs(60);
/// The broker-side request timeout, in milliseconds.
const TAKES: i32 = 30_000;

const ELECT_LEADERS: i16 = 43;
const ALTER_REASSIGNMENTS: i16 = 45;
/// The error code for a preferred replica that is already the leader.
const ELECTION_NOT_NEEDED: i16 = 84;

/// The partition of an internal topic that a group id or transactional id maps to.
pub fn partition_of(cluster: &Cluster, topic: &str, name: &str) -> Result<i32> {
    let count = i32::try_from(found::partitions(&client(cluster)?, topic)?.len())?;
    partition_among(count, name).with_context(|| format!("`{topic}` is not there"))
}

/// Like [`partition_of`], for a topic with `count` partitions.
pub fn partition_among(count: i32, name: &str) -> Option<i32> {
    // Java's `String.hashCode`, for ASCII.
    let hash = name.bytes().fold(0_i32, |hash, byte| {
        hash.wrapping_mul(31).wrapping_add(i32::from(byte))
    });
    hash.checked_abs().unwrap_or(0).checked_rem(count)
}

/// The leader and the followers of a partition.
pub fn leader(cluster: &Cluster, topic: &str, partition: i32) -> Result<(Node, Vec<Node>)> {
    let metadata = client(cluster)?
        .fetch_metadata(Some(topic), REQUEST_TIMEOUT)
        .context("asking for metadata")?;
    let partitions = metadata
        .topics()
        .iter()
        .flat_map(|topic| topic.partitions());
    let found = partitions
        .into_iter()
        .find(|found| found.id() == partition)
        .context("the partition")?;
    let node = |id: i32| usize::try_from(id).map(Node).context("a leader");
    let leader = node(found.leader())?;
    let others = found
        .replicas()
        .iter()
        .map(|id| node(*id))
        .collect::<Result<Vec<_>>>()?;
    Ok((
        leader,
        others
            .into_iter()
            .filter(|other| *other != leader)
            .collect(),
    ))
}

/// The high watermark of a partition.
pub fn end(cluster: &Cluster, topic: &str, partition: i32) -> Result<i64> {
    let reader = found::reader(cluster.bootstrap(), &[], Isolation::Uncommitted)?;
    let mut end = None;
    // A new leader may not know the offset yet.
    wait("a leader tells the end of its partition", || {
        end = reader
            .fetch_watermarks(topic, partition, REQUEST_TIMEOUT)
            .ok()
            .map(|(_, end)| end);
        Ok(end.is_some())
    })?;
    end.context("the end")
}

/// Moves the leadership to another node and waits until the metadata shows it.
pub fn move_leader(cluster: &Cluster, topic: &str, partition: i32) -> Result<(Node, Node)> {
    let (from, others) = leader(cluster, topic, partition)?;
    let to = *others.first().context("another node")?;
    let mut order = vec![to];
    order.extend(others.iter().skip(1));
    order.push(from);
    let mut last = None;
    let waited = wait("it is led by another node", || {
        // On a busy machine the node may be out of sync for a while, or the partition may have no
        // leader.
        let led = led_by(cluster, topic, partition, &order);
        last = led.as_ref().err().map(|error| format!("{error:#}"));
        Ok(led.is_ok_and(|leader| leader == to))
    });
    waited.with_context(|| format!("last: {last:?}"))?;
    Ok((from, to))
}

/// Moves the coordinator of every group and every transactional id to another node.
pub fn move_coordinators(cluster: &Cluster) -> Result<()> {
    for topic in [OFFSETS, TRANSACTIONS] {
        for partition in found::partitions(&client(cluster)?, topic)? {
            move_leader(cluster, topic, partition)?;
        }
    }
    Ok(())
}

/// Tries to elect the first node in `order`, and returns the current leader.
fn led_by(cluster: &Cluster, topic: &str, partition: i32, order: &[Node]) -> Result<Node> {
    reassign(cluster, topic, partition, order)?;
    elect(cluster, topic, partition)?;
    Ok(leader(cluster, topic, partition)?.0)
}

fn client(cluster: &Cluster) -> Result<BaseConsumer> {
    found::client(cluster.bootstrap())
        .create()
        .context("creating a client for metadata")
}

/// Reassigns a partition's replicas, which sets the order of preferred leaders.
fn reassign(cluster: &Cluster, topic: &str, partition: i32, order: &[Node]) -> Result<()> {
    let mut body = vec![0]; // no tagged fields in the head
    body.extend(TAKES.to_be_bytes());
    body.push(2); // one topic
    body.extend(wire::compact_string(topic)?);
    body.push(2); // one partition
    body.extend(partition.to_be_bytes());
    body.push(u8::try_from(order.len() + 1)?);
    for node in order {
        body.extend(i32::try_from(node.0)?.to_be_bytes());
    }
    body.extend([0, 0, 0]); // no tagged fields of partition, topic, request
    let answer = ask(cluster, ALTER_REASSIGNMENTS, &body)?;
    // Tagged fields of the head, throttle time, error, no message, topics, its name, partitions, partition, error.
    ensure!(
        answer.get(5..7) == Some(&[0, 0]),
        "reassign `{topic}/{partition}`: {answer:?}"
    );
    let at = 5 + 2 + 1 + 1 + (1 + topic.len()) + 1 + 4;
    ensure!(
        answer.get(at..at + 2) == Some(&[0, 0]),
        "reassign `{topic}/{partition}`: {answer:?}"
    );
    Ok(())
}

/// Triggers a preferred leader election.
fn elect(cluster: &Cluster, topic: &str, partition: i32) -> Result<()> {
    let mut body = Vec::new();
    body.extend(1_i32.to_be_bytes());
    body.extend(wire::string(topic)?);
    body.extend(1_i32.to_be_bytes());
    body.extend(partition.to_be_bytes());
    body.extend(TAKES.to_be_bytes());
    let answer = ask(cluster, ELECT_LEADERS, &body)?;
    // Throttle time, topics, its name, partitions, partition, error.
    let at = 4 + 4 + (2 + topic.len()) + 4 + 4;
    let error = answer.get(at..at + 2).context("an answer")?;
    let error = i16::from_be_bytes(error.try_into()?);
    ensure!(
        error == 0 || error == ELECTION_NOT_NEEDED,
        "elect `{topic}/{partition}`: {error}"
    );
    Ok(())
}

/// Sends version 0 of a request to the first node, and returns the response after its correlation
/// id.
fn ask(cluster: &Cluster, api: i16, body: &[u8]) -> Result<Vec<u8>> {
    let node = cluster.bootstrap().split(',').next();
    let node = node.context("an address")?.parse()?;
    let answer = Request::new(api, 0, body)?.send_to(node);
    Ok(answer.context("an answer")?.split_off(4))
}
