//! Waits for the brokers and the group at startup, until they are ready or shutdown is requested.
//!
//! An outage does not end the process. A restart would hit the same outage, with a longer restart
//! backoff each time.

use std::ops::ControlFlow;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::Duration;

use crossbeam_channel::{Receiver, RecvTimeoutError, bounded};

use crate::runtime::clock::Clock;
use crate::runtime::error::RunError;
use crate::runtime::shutdown::Shutdown;
use crate::runtime::worker::reporter::Reporter;
use redrive_core::time::Monotonic;
use redrive_kafka::admin::{StartupCheck, Verified, VerifyError};
use redrive_kafka::client::cause::{Cause, Layer};
use redrive_kafka::client::error::{AdminError, ClientError};
use redrive_kafka::restore::deployment;
use redrive_kafka::restore::source_check::{SourceCheck, Sources};
use redrive_kafka::transaction::RetryDecision;
use redrive_topology::model::Topology;

/// The timeout of the first attempts. It grows with the wait, to allow for distant brokers.
const FIRST_TIMEOUT: Duration = Duration::from_millis(500);
/// The longest timeout of an attempt, which also bounds the delay of a shutdown.
const LONGEST_TIMEOUT: Duration = Duration::from_secs(2);
/// The pause between attempts.
const PAUSE: Duration = Duration::from_millis(500);
/// A wait with a known cause, such as a refused connection, is reported as an outage after this.
const REPORT_CAUSE_AFTER: Duration = Duration::from_secs(5);
/// Any other wait is reported after this. At a round trip of 300 ms, a worker needs about 15 s to
/// initialise its producers.
const REPORT_SILENCE_AFTER: Duration = Duration::from_secs(20);
/// A worker joins a group whose sources are still unknown after this. It allows for distant brokers.
const JOIN_UNCHECKED_AFTER: Duration = Duration::from_secs(10);
/// A worker joins a rebalancing group after this. The rebalance may be waiting for this very member.
const JOIN_REBALANCE_AFTER: Duration = Duration::from_secs(2);

/// Verifies the topics and the names of the pipelines, retrying until the brokers respond. Returns `None` on shutdown.
pub(super) fn until_verified(
    topology: &Topology,
    reporters: &mut [Reporter],
    clock: Clock,
    shutdown: &Shutdown,
) -> Result<Option<Verified>, RunError> {
    let check = StartupCheck::of(topology)?;
    let ended = shutdown_channel(shutdown);
    let mut wait = Wait::begin(clock);
    loop {
        let timeout = wait.elapsed().clamp(FIRST_TIMEOUT, LONGEST_TIMEOUT);
        let attempt = check.attempt(timeout).and_then(|verified| {
            deployment::startup::check(topology, &verified.topics).map(|()| verified)
        });
        let detail = match attempt {
            Ok(verified) => {
                wait.over(reporters);
                return Ok(Some(verified));
            }
            Err(VerifyError::Admin(error @ AdminError::Unreachable { .. })) => {
                error.to_string().replace('\n', "; ")
            }
            Err(error) => return Err(deployment::startup::explain(topology, error).into()),
        };
        wait.should_continue(reporters, &detail);
        match ended.recv_timeout(PAUSE) {
            Err(RecvTimeoutError::Timeout) => {}
            Ok(()) | Err(RecvTimeoutError::Disconnected) => return Ok(None),
        }
    }
}

/// Waits while the group's members consume another source, so that a process with a changed
/// topology does not interrupt them. The check after each assignment decides whether tasks may run.
/// Breaks on shutdown.
pub(super) fn until_same_source(
    check: &mut SourceCheck,
    reporter: &mut Reporter,
    clock: Clock,
    ending: &AtomicBool,
) -> Result<ControlFlow<()>, ClientError> {
    let since = clock.mono();
    loop {
        check.poll()?;
        match check.sources() {
            Sources::Different(reason) => reporter.outside_group(Some(reason.clone())),
            Sources::Unknown
                if clock.mono().since(since) < JOIN_UNCHECKED_AFTER
                    && check.rebalancing_for() < JOIN_REBALANCE_AFTER => {}
            Sources::Unknown | Sources::Same => return Ok(ControlFlow::Continue(())),
        }
        if ending.load(Ordering::Relaxed) {
            return Ok(ControlFlow::Break(()));
        }
        reporter.starting();
        thread::sleep(check.due_in().min(PAUSE));
    }
}

/// The state of a starting worker that waits for its transaction coordinator.
pub(super) struct CoordinatorWait<'a> {
    reporter: &'a mut Reporter,
    ending: Arc<AtomicBool>,
    wait: Wait,
}

impl<'a> CoordinatorWait<'a> {
    pub(super) fn begin(reporter: &'a mut Reporter, clock: Clock, ending: Arc<AtomicBool>) -> Self {
        Self {
            reporter,
            ending,
            wait: Wait::begin(clock),
        }
    }

    /// Called after each failed attempt.
    pub(super) fn should_continue(&mut self, detail: &str) -> RetryDecision {
        self.wait
            .should_continue(std::slice::from_mut(self.reporter), detail);
        if self.ending.load(Ordering::Relaxed) {
            RetryDecision::GiveUp
        } else {
            RetryDecision::TryAgain
        }
    }

    /// Called when the coordinator responds.
    pub(super) fn over(mut self) {
        self.wait.over(std::slice::from_mut(self.reporter));
    }
}

/// A wait for brokers. It is reported once, and again if a problem with TLS or the login appears.
#[derive(Debug)]
struct Wait {
    clock: Clock,
    since: Monotonic,
    reported: OutageReported,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum OutageReported {
    No,
    AsOutage,
    AsMisconfiguration,
}

impl Wait {
    fn begin(clock: Clock) -> Self {
        Self {
            clock,
            since: clock.mono(),
            reported: OutageReported::No,
        }
    }

    fn elapsed(&self) -> Duration {
        self.clock.mono().since(self.since)
    }

    fn should_continue(&mut self, reporters: &mut [Reporter], detail: &str) {
        reporters.iter_mut().for_each(Reporter::starting);
        let (report, after) = match Cause::of(detail).map(Cause::layer) {
            None => (OutageReported::AsOutage, REPORT_SILENCE_AFTER),
            Some(Layer::Network) => (OutageReported::AsOutage, REPORT_CAUSE_AFTER),
            Some(Layer::Tls | Layer::Login) => {
                (OutageReported::AsMisconfiguration, REPORT_CAUSE_AFTER)
            }
        };
        if self.reported < report && self.elapsed() >= after {
            self.reported = report;
            reporters
                .iter()
                .for_each(|reporter| reporter.broker_lost(detail));
        }
    }

    fn over(&mut self, reporters: &mut [Reporter]) {
        if self.reported != OutageReported::No {
            self.reported = OutageReported::No;
            reporters.iter().for_each(Reporter::broker_found);
        }
    }
}

/// Returns a channel that closes on shutdown.
fn shutdown_channel(shutdown: &Shutdown) -> Receiver<()> {
    let (ending, ended) = bounded(0);
    shutdown.on_drain(move || drop(ending));
    ended
}
