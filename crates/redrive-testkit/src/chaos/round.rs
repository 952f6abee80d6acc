//! One round: sends records through several processes, injects the scheduled faults, and audits the
//! result.

use std::collections::VecDeque;
use std::ops::AddAssign;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use redrive_core::config::tenant::Tenant;
use serde::{Deserialize, Serialize};
use tokio::runtime::Runtime;
use tokio::time::Instant;

use super::books::AuditResult;
use super::drawn::{Journal, Mismatches, Operator, OwnConsumer, Rest, Tools};
use super::fates::Fates;
use super::fleet::Fleet;
use super::load::{self, Sender};
use super::mode::Mode;
use super::network::{Delivery, Network};
use super::nodes::Nodes;
use super::schedule::{Fault, Planned, Size, schedule};
use super::stage::{PROCESSES, RoundPipeline};
use super::subject::Subject;
use crate::cluster::Cluster;
use crate::handler::HttpHandler;
use crate::readback;

/// The polling interval.
const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// The interval between progress lines.
const EVERY: Duration = Duration::from_secs(10);
/// The round ends after this long without a new fate. The audit then reports the missing records.
const STALLED: Duration = Duration::from_secs(150);

/// The configuration of a round.
#[derive(Clone, Copy)]
pub struct Round<'a> {
    pub cluster: &'a Arc<Cluster>,
    pub seed: u64,
    pub number: usize,
    pub size: Size,
    pub mode: Mode,
    pub subject: &'a Subject,
    /// The path of the `redrive` binary.
    pub redrive: &'a Path,
    /// The directory for the process logs and, after a finding or an error, for a copy of Kafka's
    /// files.
    pub folder: &'a Path,
    /// Returns true to end early. The round then drains and audits the records already sent.
    pub enough: &'a dyn Fn() -> bool,
    /// Receives progress messages.
    pub tell: &'a dyn Fn(&str),
}

/// Counts of sent records and injected faults.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Done {
    pub records: usize,
    pub kills: usize,
    pub freezes: usize,
    pub node_kills: usize,
    #[serde(default)]
    pub node_bounces: usize,
    pub node_stops: usize,
    #[serde(default)]
    pub moves: usize,
    pub rolls: usize,
    #[serde(default)]
    pub delayed_requests: usize,
    #[serde(default)]
    pub repeated_requests: usize,
}

impl AddAssign for Done {
    fn add_assign(&mut self, other: Self) {
        self.records += other.records;
        self.kills += other.kills;
        self.freezes += other.freezes;
        self.node_kills += other.node_kills;
        self.node_bounces += other.node_bounces;
        self.node_stops += other.node_stops;
        self.moves += other.moves;
        self.rolls += other.rolls;
        self.delayed_requests += other.delayed_requests;
        self.repeated_requests += other.repeated_requests;
    }
}

/// The result of a round.
#[derive(Debug)]
pub struct Outcome {
    pub done: Done,
    pub books: AuditResult,
    /// Empty unless the mode is [`Mode::Drawn`].
    pub mismatches: Mismatches,
    /// Failures other than the ledger's findings.
    pub surprises: Vec<String>,
    /// The duration, excluding topic creation and the audit.
    pub took: Duration,
}

impl Outcome {
    /// Whether the checks found nothing, no process hung or exited by itself, and no transaction is
    /// left open.
    pub fn is_clean(&self) -> bool {
        self.books.is_clean() && self.mismatches.is_empty() && self.surprises.is_empty()
    }
}

impl Round<'_> {
    pub fn play(&self) -> Result<Outcome> {
        let runtime = Runtime::new().context("starting a runtime")?;
        let played = self.run(&runtime);
        let is_expected =
            |(outcome, _): &(Outcome, _)| *self.subject != Subject::Redrive || outcome.is_clean();
        if !played.as_ref().is_ok_and(is_expected) {
            self.cluster.copy_files(&self.folder.join("kafka-copy"))?;
        }
        let (outcome, stage) = played?;
        stage.delete_topics(&runtime)?;
        Ok(outcome)
    }

    fn run(&self, runtime: &Runtime) -> Result<(Outcome, RoundPipeline)> {
        let drawn = self.mode.drawn();
        let journal = Journal::default();
        let handler = match &drawn {
            Some(drawn) => runtime.block_on(journal.handler(drawn, self.size.records))?,
            None => runtime.block_on(load::handler(self.mode, self.seed))?,
        };
        let name = format!("{}{}", self.subject.word(), self.number);
        let network = self
            .size
            .late_request_interval
            .map(|_| Network::start(self.cluster.bootstrap(), self.seed))
            .transpose()?;
        let proxies = network.as_ref().map(Network::bootstrap);
        let stage = RoundPipeline::set(
            &name,
            self.mode,
            self.cluster.bootstrap(),
            proxies.as_deref().unwrap_or(self.cluster.bootstrap()),
            &handler.url,
            self.redrive,
            runtime,
        )?;
        std::fs::write(self.folder.join("topology.toml"), &stage.text)
            .context("keeping the topology")?;
        let begun = Instant::now();
        let program = self.subject.program(&stage, self.redrive, &handler.url)?;
        // The seed alone repeats a drawn round.
        let number = if drawn.is_some() { 0 } else { self.number };
        let mut groups = stage.copier_groups.clone();
        groups.push(self.subject.group(&stage));
        let tools = drawn
            .is_some()
            .then(|| Tools::start(&stage, self.redrive, self.folder));
        let mut flow = RunningRound {
            sender: Sender::to(&stage)?,
            fates: Fates::of(&stage)?,
            fleet: Fleet::start(program, PROCESSES, self.folder)?,
            nodes: Nodes::of(self.cluster, groups, stage.transactional_ids()),
            network: network.as_ref(),
            planned: schedule(self.seed, number, &self.size, RoundPipeline::SESSION).into(),
            operator: drawn
                .as_ref()
                .map(|drawn| Operator::new(drawn, &stage, self.redrive, self.size.records)),
            rest: drawn
                .as_ref()
                .map(|drawn| Rest::new(drawn, &stage, &journal, self.redrive, self.folder))
                .transpose()?,
            consumer: drawn
                .is_some()
                .then(|| OwnConsumer::start(&stage))
                .transpose()?,
            mismatches: Mismatches::default(),
            done: Done::default(),
            surprises: Vec::new(),
        };
        if let Some((network, interval)) = network.as_ref().zip(self.size.late_request_interval) {
            network.start_cuts(interval);
        }
        flow.go(self, &handler)?;
        if let Some(network) = &network {
            network.end_cuts();
            flow.tick_network(self);
        }
        let took = begun.elapsed();
        let outcome = self.finish(flow, tools, &stage, &handler, took)?;
        Ok((outcome, stage))
    }

    /// Stops the tools and the processes, and audits the records.
    fn finish(
        &self,
        mut flow: RunningRound<'_>,
        tools: Option<Tools>,
        stage: &RoundPipeline,
        handler: &HttpHandler,
        took: Duration,
    ) -> Result<Outcome> {
        let group = self.subject.group(stage);
        let consumer = flow.consumer.take();
        let received = consumer
            .map(|consumer| consumer.finish(|| flow.fleet.tick()))
            .transpose()?;
        if let Some(tools) = tools {
            flow.surprises.extend(tools.finish(|| flow.fleet.tick())?);
        }
        if *self.subject == Subject::Redrive
            && let Err(error) = to_the_ends(stage, &group)
        {
            flow.surprises.push(format!("{error:#}"));
        }
        flow.check_reports(self, "end", None);
        if let Some(rest) = &mut flow.rest {
            let found = rest.check_replays(flow.sender.sent());
            flow.surprises
                .extend(found.unwrap_or_else(|error| vec![format!("{error:#}")]));
        }
        let RunningRound {
            sender,
            fleet,
            mut done,
            mut surprises,
            mismatches,
            ..
        } = flow;
        surprises.extend(fleet.end()?);
        if let Err(error) = self.cluster.wait_until_stable() {
            surprises.push(format!("{error:#}"));
        }
        (self.tell)("reading everything back");
        done.records = sender.sent();
        let sources = sender.topics.map(|topics| topics.records()).transpose()?;
        let sources = sources.unwrap_or_default();
        let mut books = AuditResult::close(stage, &group, handler, done.records, sources)?;
        if let Some(received) = received {
            received.audit(&stage.bootstrap, &mut books)?;
        }
        Ok(Outcome {
            done,
            books,
            mismatches,
            surprises,
            took,
        })
    }
}

fn to_the_ends(stage: &RoundPipeline, group: &str) -> Result<()> {
    let topics = readback::topics(&stage.pipeline).context("the pipeline has no output")?;
    readback::committed_to_the_ends(&stage.bootstrap, group, &topics)
}

/// The state of a running round.
struct RunningRound<'a> {
    sender: Sender<'a>,
    fates: Fates,
    fleet: Fleet,
    nodes: Nodes,
    network: Option<&'a Network>,
    planned: VecDeque<Planned>,
    /// Only a drawn round has these three.
    consumer: Option<OwnConsumer>,
    operator: Option<Operator<'a>>,
    rest: Option<Rest<'a>>,
    mismatches: Mismatches,
    done: Done,
    surprises: Vec<String>,
}

impl RunningRound<'_> {
    /// Runs until every sent record has a fate and all processes and nodes are up.
    fn go(&mut self, round: &Round<'_>, handler: &HttpHandler) -> Result<()> {
        let begun = Instant::now();
        let mut next_line = Instant::now() + EVERY;
        let whole = self.planned.len();
        let mut fated = 0;
        let mut last = Instant::now();
        let mut has_rested = self.rest.is_none();
        loop {
            let enough = (round.enough)();
            self.fleet.tick()?;
            self.tick_network(round);
            let nodes_are_whole = self.nodes.are_healthy()?;
            if nodes_are_whole && let Some(what) = self.sender.delete_copied_topic() {
                (round.tell)(&what);
            }
            if enough {
                self.planned.clear();
            } else {
                let injected = whole - self.planned.len();
                self.sender.send(round.size.sent_after(injected))?;
                let is_due = |next: &Planned| next.after <= self.fates.seen();
                if !has_rested && injected >= whole / 2 && self.planned.front().is_none_or(is_due) {
                    self.rest_in_the_middle(round, round.size.sent_after(injected + 1))?;
                    has_rested = true;
                    last = Instant::now();
                }
                if has_rested || injected < whole / 2 {
                    self.inject_due_fault(round, self.fates.seen())?;
                }
                if let Some(operator) = &mut self.operator
                    && let Some(what) = operator.act(self.fates.seen(), &self.fleet)?
                {
                    (round.tell)(&what);
                }
            }
            self.fates.count(POLL_INTERVAL)?;
            if self.fates.seen() > fated {
                fated = self.fates.seen();
                last = Instant::now();
            }
            let sent = self.sender.sent();
            let all = self.planned.is_empty() && (enough || sent == round.size.records);
            let is_calm = nodes_are_whole && self.fleet.is_healthy() && self.is_operator_idle()?;
            if all && is_calm && self.fates.are_complete(sent) {
                return self.sender.finish();
            }
            if last.elapsed() > STALLED {
                let silent = STALLED.as_secs();
                let obstacle = self.sender.obstacle.take();
                self.surprises
                    .extend(obstacle.map(|error| format!("{error:#}")));
                self.surprises.push(format!(
                    "`{fated}` of `{sent}` records had a fate, and for {silent} s none had; {}",
                    self.fates.last_error()
                ));
                return Ok(());
            }
            if Instant::now() >= next_line {
                next_line = Instant::now() + EVERY;
                let seconds = begun.elapsed().as_secs();
                let calls = handler.calls();
                (round.tell)(&format!(
                    "{seconds} s: {sent} sent, {fated} fates, {calls} calls"
                ));
            }
        }
    }

    /// Delivers the late requests that are due, and counts the new ones.
    fn tick_network(&mut self, round: &Round<'_>) {
        for cut in self.network.map(Network::tick).unwrap_or_default() {
            match cut.delivery {
                Delivery::Delayed => self.done.delayed_requests += 1,
                Delivery::Repeated => self.done.repeated_requests += 1,
            }
            (round.tell)(&cut.description);
        }
    }

    /// Pauses a tenant, sends records up to `until`, injects the next fault, and checks the reports.
    fn rest_in_the_middle(&mut self, round: &Round<'_>, until: usize) -> Result<()> {
        self.wait_for(round, Self::is_operator_idle)?;
        let paused = self.operator.as_ref().and_then(Operator::resting_tenant);
        self.request_for_rest("pause");
        self.wait_for(round, Self::is_operator_idle)?;
        self.wait_for(round, |flow| {
            flow.sender
                .send(until)
                .map(|()| flow.sender.sent() >= until)
        })?;
        self.sender.finish()?;
        // The fault meets records that are being deferred.
        self.fates.count(POLL_INTERVAL * 5)?;
        let left = self.planned.len().saturating_sub(1);
        self.wait_for(round, |flow| {
            flow.inject_due_fault(round, usize::MAX)?;
            Ok(flow.planned.len() <= left)
        })?;
        self.wait_for(round, |flow| {
            Ok(flow.nodes.are_healthy()? && flow.fleet.is_healthy())
        })?;
        self.check_reports(round, "middle", paused.as_ref());
        self.request_for_rest("resume");
        Ok(())
    }

    fn check_reports(&mut self, round: &Round<'_>, when: &str, paused: Option<&Tenant>) {
        let Some(rest) = &mut self.rest else { return };
        match rest.check(when, (self.sender.sent(), paused), || self.fleet.tick()) {
            Ok((found, summary)) => {
                (round.tell)(&summary);
                self.mismatches.add(found);
            }
            Err(error) => self.surprises.push(format!("{error:#}")),
        }
    }

    fn is_operator_idle(&mut self) -> Result<bool> {
        self.operator.as_mut().map_or(Ok(true), Operator::is_idle)
    }

    fn request_for_rest(&mut self, verb: &'static str) {
        if let Some(operator) = &mut self.operator {
            operator.request_for_rest(verb);
        }
    }

    /// Keeps the processes and nodes going meanwhile.
    fn wait_for(
        &mut self,
        round: &Round<'_>,
        mut holds: impl FnMut(&mut Self) -> Result<bool>,
    ) -> Result<()> {
        let begun = Instant::now();
        while !holds(self)? {
            ensure!(
                begun.elapsed() < STALLED * 2,
                "the round cannot come to rest"
            );
            self.fleet.tick()?;
            self.tick_network(round);
            self.nodes.are_healthy()?;
            self.fates.count(POLL_INTERVAL)?;
        }
        Ok(())
    }

    /// Injects the first fault that is due after this many fates, and currently possible.
    fn inject_due_fault(&mut self, round: &Round<'_>, fates: usize) -> Result<()> {
        for index in 0..self.planned.len() {
            let Some(planned) = self.planned.get(index).copied() else {
                break;
            };
            if planned.after > fates {
                break;
            }
            if let Some(what) = self.inject(planned.fault)? {
                (round.tell)(&what);
                self.planned.remove(index);
                break;
            }
        }
        Ok(())
    }

    /// Injects a fault and describes it. Returns `None` if the fault is not possible now.
    fn inject(&mut self, fault: Fault) -> Result<Option<String>> {
        let is_replaying = self
            .consumer
            .as_ref()
            .map_or(Ok(true), OwnConsumer::has_seen_replay)?;
        let done = &mut self.done;
        let (count, what, whom) = match fault {
            // By the first replay, every client has found its coordinator.
            Fault::KillNode { .. }
            | Fault::BounceNode { .. }
            | Fault::StopNode { .. }
            | Fault::MoveCoordinators
                if !is_replaying =>
            {
                return Ok(None);
            }
            Fault::MoveCoordinators => {
                let has_started = self.nodes.start_moves();
                done.moves += usize::from(has_started);
                return Ok(has_started.then(|| "move of all coordinators".to_owned()));
            }
            Fault::Kill { pick, away } => (
                &mut done.kills,
                "SIGKILL of process",
                self.fleet.kill(pick, away)?,
            ),
            Fault::Freeze { pick, away } => (
                &mut done.freezes,
                "SIGSTOP of process",
                self.fleet.freeze(pick, away)?,
            ),
            Fault::KillNode { pick, away } => (
                &mut done.node_kills,
                "SIGKILL of node",
                self.nodes.start_outage(pick, away, Cluster::kill),
            ),
            Fault::BounceNode { pick } => (
                &mut done.node_bounces,
                "SIGKILL and immediate restart of node",
                self.nodes.start_bounce(pick),
            ),
            Fault::StopNode { pick, away } => (
                &mut done.node_stops,
                "orderly stop of node",
                self.nodes.start_outage(pick, away, Cluster::stop),
            ),
            Fault::Roll => (
                &mut done.rolls,
                "rolling restart of all processes, from",
                self.fleet.start_rolling_restart().then_some(0),
            ),
        };
        Ok(whom.map(|whom| {
            *count += 1;
            format!("{what} {whom}")
        }))
    }
}
