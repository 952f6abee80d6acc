//! The processing phase of the demo: counts committed fates, kills one process and restarts it.

use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use rdkafka::consumer::BaseConsumer;
use rdkafka::error::KafkaError;
use rdkafka::message::Message;
use tokio::time::Instant;

use crate::found::{self, Isolation};
use crate::http::HttpHandler;
use crate::instance::Instance;
use crate::ledger::Role;
use crate::load::Load;
use crate::progress::{Progress, grouped};
use crate::readback;
use crate::run::Interrupted;
use crate::stage::DemoPipeline;
use crate::watching::LedgerWatch;

/// The timeout, from the start of the processes. Two idle cores need a third of it.
pub(crate) const BOUND: Duration = Duration::from_secs(150);
/// The time allowed after SIGTERM: draining, leaving the group, and a margin.
pub(crate) const STOPS_WITHIN: Duration = Duration::from_secs(55);
/// The polling interval.
pub(crate) const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// The state of the processing phase.
pub(crate) struct Processing<'a> {
    handler: &'a HttpHandler,
    load: Load,
    stage: &'a DemoPipeline,
    processes: Vec<Instance>,
    /// `None` with `--calm`, where a watch would disturb the measurement.
    watching: Option<&'a LedgerWatch>,
    kill: Kill,
}

/// The progress of the kill and restart.
#[derive(Clone, Copy)]
enum Kill {
    Ahead,
    Done { at: Instant },
    StartedAgain,
}

impl<'a> Processing<'a> {
    pub(crate) fn new(
        load: Load,
        stage: &'a DemoPipeline,
        handler: &'a HttpHandler,
        processes: Vec<Instance>,
        watching: Option<&'a LedgerWatch>,
    ) -> Self {
        Self {
            handler,
            load,
            stage,
            processes,
            watching,
            kill: Kill::Ahead,
        }
    }

    /// Runs until every record has a fate. Returns the time since the first handler call.
    pub(crate) fn run(
        &mut self,
        bootstrap: &str,
        progress: &mut Progress,
        interrupted: &Interrupted,
    ) -> Result<Option<Duration>> {
        let fates = found::reader(
            bootstrap,
            &[
                self.stage.topic(Role::Output)?,
                self.stage.topic(Role::DeadLetter)?,
            ],
            Isolation::Committed,
        )?;
        let mut output = 0;
        let mut dead = 0;
        let begun = Instant::now();
        let mut first_call = None;
        let goal = u64::from(self.load.records);
        while output + dead < goal {
            interrupted.check()?;
            self.count_fates(&fates, &mut output, &mut dead)?;
            let calls = self.handler.calls();
            if calls > 0 {
                first_call.get_or_insert_with(Instant::now);
            }
            let proved = self.proved()?;
            progress.show(
                output + dead,
                &format!(
                    "{} output, {} dead letters, {} calls, {proved} checks passed",
                    grouped(output),
                    grouped(dead),
                    grouped(calls)
                ),
            );
            self.kill_one(calls, progress)?;
            for process in &mut self.processes {
                process.check()?;
            }
            let waited = begun.elapsed();
            ensure!(
                waited < BOUND,
                "`{}` of `{goal}` records have an outcome after {} s",
                output + dead,
                waited.as_secs()
            );
        }
        ensure!(
            self.load.calm || matches!(self.kill, Kill::StartedAgain),
            "all was done before the kill was"
        );
        progress.tell(&format!(
            "every record has an outcome, {:.0} s after the processes were started",
            begun.elapsed().as_secs_f64()
        ));
        let took = first_call.map(|first| first.elapsed());
        readback::committed_to_the_ends(bootstrap, &self.stage.group, &self.stage.topics)?;
        Ok(took)
    }

    /// Sends SIGTERM to both processes and waits until they have drained.
    pub(crate) fn stop(&mut self) -> Result<()> {
        self.processes.iter().try_for_each(Instance::terminate)?;
        self.processes
            .iter_mut()
            .try_for_each(|process| process.ended(STOPS_WITHIN))
    }

    /// The number of cuts that the ledger has verified. Fails at the first finding.
    fn proved(&self) -> Result<u32> {
        let found = self.watching.map(LedgerWatch::found).unwrap_or_default();
        found
            .findings
            .first()
            .map_or(Ok(found.cuts), |finding| bail!("while it ran: {finding}"))
    }

    /// Counts newly committed fates, waiting briefly for them.
    fn count_fates(&self, fates: &BaseConsumer, output: &mut u64, dead: &mut u64) -> Result<()> {
        let until = Instant::now() + POLL_INTERVAL;
        while let Some(left) = until.checked_duration_since(Instant::now()) {
            match fates.poll(left) {
                Some(Ok(record)) if record.topic() == self.stage.topic(Role::Output)? => {
                    *output += 1
                }
                Some(Ok(_)) => *dead += 1,
                Some(Err(KafkaError::PartitionEOF(_))) | None => {}
                Some(Err(error)) => return Err(error).context("watching the output"),
            }
        }
        Ok(())
    }

    fn kill_one(&mut self, calls: u64, progress: &Progress) -> Result<()> {
        let Some(victim) = self.processes.last_mut() else {
            bail!("no process is there to be killed")
        };
        match self.kill {
            Kill::Ahead if !self.load.calm && calls >= u64::from(self.load.records) * 2 / 5 => {
                victim.kill()?;
                progress.tell(&format!(
                    "process {} killed by SIGKILL after {} calls in all: as a static member it keeps its partitions for the restart",
                    victim.instance,
                    grouped(calls)
                ));
                self.kill = Kill::Done { at: Instant::now() };
            }
            Kill::Done { at } if at.elapsed() >= Duration::from_secs(1) => {
                victim.start_again(self.stage)?;
                progress.tell(&format!("process {} started again", victim.instance));
                self.kill = Kill::StartedAgain;
            }
            Kill::Ahead | Kill::Done { .. } | Kill::StartedAgain => {}
        }
        Ok(())
    }
}
