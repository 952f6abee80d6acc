//! Liveness and readiness, as pure functions of the workers' health state.

use std::collections::BTreeSet;
use std::fmt;
use std::time::Duration;

use crate::http::health::{ActiveTransaction, Membership, Snapshot, Worker};
use redrive_core::time::{Monotonic, format_duration};
use redrive_telemetry::blocked::BlockedBy;

/// A worker that has not finished a loop iteration for this long is stuck. An iteration waits at
/// most 100 ms.
const LONGEST_TURN: Duration = Duration::from_secs(10);

/// A worker that reports no startup progress for this long is stuck. It reports every few seconds
/// while it waits for brokers. Before that, checking the topics takes up to 15 s each.
const LONGEST_START: Duration = Duration::from_secs(300);

/// A transactor that is silent for this many transaction timeouts is stuck in a client call. All
/// waits of one transaction add up to less. The limit is at least [`LEAST_STUCK`].
const STUCK: u32 = 10;

/// The minimum limit, however short the transaction timeout is.
const LEAST_STUCK: Duration = Duration::from_secs(600);

/// A worker may be without an assignment for this long, as during a rebalance, and still count as
/// ready.
const LONGEST_UNASSIGNED: Duration = Duration::from_secs(60);

/// The result of a probe.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Verdict {
    /// The reasons for failure. Empty if the probe passes.
    pub against: Vec<String>,
    /// Information that does not fail the probe.
    pub notes: Vec<String>,
}

impl Verdict {
    /// Whether the probe passes.
    pub const fn is_good(&self) -> bool {
        self.against.is_empty()
    }
}

impl fmt::Display for Verdict {
    /// One item per line, failures first.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.is_good() {
            writeln!(f, "ok")?;
        }
        self.against
            .iter()
            .chain(&self.notes)
            .try_for_each(|line| writeln!(f, "{line}"))
    }
}

/// Checks that every worker is looping or starting, and that no transactor is stuck in the Kafka
/// client. Only a restart fixes a failure.
pub fn live(snapshot: &Snapshot, now: Monotonic) -> Verdict {
    let mut verdict = Verdict::default();
    for worker in &snapshot.workers {
        let name = &worker.name;
        if let Some(ActiveTransaction { heard, timeout, .. }) = &worker.transacting
            && now.since(*heard) > timeout.saturating_mul(STUCK).max(LEAST_STUCK)
        {
            let seconds = now.since(*heard).as_secs();
            let what = format!(
                "worker `{name}` has been stuck in a transactional Kafka client call for {seconds} s"
            );
            verdict.against.push(what);
        }
        let (limit, what) = if worker.is_looping {
            (LONGEST_TURN, "has not finished a loop iteration")
        } else {
            (LONGEST_START, "has reported no startup progress")
        };
        let silent = now.since(worker.heard);
        if silent > limit {
            let what = format!("worker `{name}` {what} for {} s", silent.as_secs());
            verdict.against.push(what);
        }
    }
    verdict
}

/// Checks that a record that is produced now is certain to be processed: every worker is in the group,
/// has its producers and start offsets, and reaches a broker. Tasks that wait for a topic are only noted,
/// because a restart would not help them.
pub fn ready(snapshot: &Snapshot, now: Monotonic) -> Verdict {
    let mut verdict = Verdict::default();
    if let Some(why) = &snapshot.fatal {
        verdict.against.push(format!("fatal error: {why}"));
    }
    for worker in &snapshot.workers {
        let name = &worker.name;
        if !worker.producers_ready {
            verdict.against.push(format!(
                "worker `{name}` has not initialised its producers yet"
            ));
        }
        match worker.membership {
            Membership::Joining => {
                verdict.against.push(format!(
                    "worker `{name}` has had no assignment from its group yet"
                ));
            }
            Membership::Outside { since } if now.since(since) > LONGEST_UNASSIGNED => {
                let seconds = now.since(since).as_secs();
                verdict.against.push(format!(
                    "worker `{name}` has been outside its group for {seconds} s"
                ));
            }
            Membership::Outside { .. } | Membership::Member { .. } => {}
        }
        if let Some(transacting) = &worker.transacting
            && now.since(transacting.since) > transacting.late_after()
        {
            let seconds = now.since(transacting.since).as_secs();
            let timeout = format_duration(transacting.timeout);
            verdict.notes.push(format!(
                "worker `{name}` has had a transaction in progress for {seconds} s, which blocks all its tasks \
                 (`transaction-timeout` is {timeout})"
            ));
        }
        for by in &worker.blocked {
            let what = format!("worker `{name}` {}", describe(*by, worker, now));
            if *by == BlockedBy::Broker {
                verdict.against.push(what);
            } else {
                verdict.notes.push(what);
            }
        }
        for (task, (next, end)) in &worker.restores {
            let text = "is being read from the state topic, up to offset";
            verdict.notes.push(format!(
                "worker `{name}`: the state of task {task} {text} {next} of {end}"
            ));
        }
        // Several tasks may wait for the same command.
        let asks: BTreeSet<&String> = worker.required_actions.values().collect();
        verdict
            .notes
            .extend(asks.into_iter().map(|command| format!("hint: {command}")));
    }
    for Worker { name, .. } in snapshot
        .workers
        .iter()
        .filter(|worker| worker.awaits_start_offsets)
    {
        verdict.against.push(format!(
            "worker `{name}` waits until the start offsets of all partitions are committed"
        ));
    }
    for worker in &snapshot.workers {
        if let Some(reason) = &worker.outside_reason {
            let what = format!("worker `{}` is not in its group: {reason}", worker.name);
            verdict.against.push(what);
        }
    }
    verdict
}

/// The words that follow the name of a blocked worker.
fn describe(by: BlockedBy, worker: &Worker, now: Monotonic) -> String {
    let cause = by.as_str();
    match by {
        BlockedBy::Broker => "reaches no broker".to_owned(),
        BlockedBy::Source => "has tasks that wait: their source cannot be read".to_owned(),
        BlockedBy::MemberName => format!(
            "waits for its name in the group: another process holds it, or the session of the previous process \
             has not expired; within {} s the worker gets the name or exits",
            worker.name_until.since(now).as_secs()
        ),
        BlockedBy::PositionsStale | BlockedBy::StateUnusable => {
            format!("has tasks that wait for an operator ({cause})")
        }
        BlockedBy::Held => {
            "has tasks that paused their source: too many blocked keys or held records".to_owned()
        }
        BlockedBy::Registry => "has tasks that wait for the schema registry".to_owned(),
        BlockedBy::Topology => "has records that wait for a change of the topology".to_owned(),
        BlockedBy::Partitions => "cannot follow the growth of its source".to_owned(),
        BlockedBy::Output
        | BlockedBy::StaleOutput
        | BlockedBy::Tier
        | BlockedBy::DeadLetter
        | BlockedBy::State => format!("has tasks that wait: `{cause}` cannot be written"),
        BlockedBy::Cases | BlockedBy::Audit => {
            format!("cannot process control requests: `{cause}` cannot be written")
        }
    }
}

#[cfg(test)]
mod tests;
