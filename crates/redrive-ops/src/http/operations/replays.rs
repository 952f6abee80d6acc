//! Runs replays on their own threads, so that they outlive the request that started them.

use std::ops::ControlFlow;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Condvar, Mutex};
use std::thread;
use std::time::Duration;

use crate::audit::Actor;
use crate::client::PipelineClient;
use crate::dlq::replay::ReplaySpec;
use crate::dlq::replay::job::{Job, JobState};
use crate::dlq::replay::plan::Replayer;
use crate::error::DlqError;
use crate::lock::locked;
use redrive_core::record::replay::ReplayId;
use redrive_telemetry::event;

/// Each replay holds four Kafka clients and its plan in memory.
const MAX_REPLAYS: usize = 8;

/// How long shutdown waits for replays to mark themselves interrupted. A replay that takes longer
/// is treated as killed, which loses nothing.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(3);

/// The replays of this process.
#[derive(Debug, Default)]
pub(super) struct Replays(Arc<RunningReplays>);

#[derive(Debug, Default)]
struct RunningReplays {
    count: Mutex<usize>,
    fewer: Condvar,
    ending: AtomicBool,
}

/// Counts as one running replay until dropped.
struct ReplaySlot(Arc<RunningReplays>);

impl Replays {
    /// Waits until the job has started or failed to start. The outer error means that no start was
    /// attempted, and is not audited yet.
    pub(super) fn start(
        &self,
        client: PipelineClient,
        id: ReplayId,
        order: ReplaySpec,
        actor: Actor,
    ) -> Result<Result<Job, DlqError>, String> {
        let slot = self.slot().ok_or_else(|| {
            format!("this process already runs {MAX_REPLAYS} replays\nhint: wait for one to finish, or use `redrive dlq replay`")
        })?;
        let (sender, started) = crossbeam_channel::bounded(1);
        let work = move || {
            let runner = match Replayer::new(&client).begin(&id, &order, &actor) {
                Ok(runner) => runner,
                Err(error) => return drop(sender.send(Err(error))),
            };
            // The replay continues even if the caller has gone.
            drop(sender.send(Ok(runner.job().clone())));
            let turn = |_: &Job| {
                if slot.0.ending.load(Ordering::Relaxed) {
                    ControlFlow::Break(())
                } else {
                    ControlFlow::Continue(())
                }
            };
            let detail = match runner.run(turn) {
                Ok(Job {
                    state: JobState::Interrupted,
                    ..
                }) => "the process is shutting down".to_owned(),
                Ok(_) => return,
                Err(error) => error.to_string(),
            };
            event::process::replay_interrupted(&client.pipeline().name, id.as_str(), &detail);
            // Close the clients before the process may exit.
            drop(client);
            drop(slot);
        };
        thread::Builder::new()
            .name("replay".to_owned())
            .spawn(work)
            .map_err(|error| format!("cannot start a thread: {error}"))?;
        started
            .recv()
            .map_err(|_| "the replay failed to start\nhint: see the log of this process".to_owned())
    }

    /// Interrupts all replays and waits briefly for them to stop.
    pub(super) fn interrupt(&self) {
        self.0.ending.store(true, Ordering::Relaxed);
        drop(
            self.0
                .fewer
                .wait_timeout_while(locked(&self.0.count), SHUTDOWN_TIMEOUT, |count| *count > 0),
        );
    }

    fn slot(&self) -> Option<ReplaySlot> {
        let mut count = locked(&self.0.count);
        (*count < MAX_REPLAYS).then(|| {
            *count += 1;
            ReplaySlot(Arc::clone(&self.0))
        })
    }
}

impl Drop for ReplaySlot {
    fn drop(&mut self) {
        *locked(&self.0.count) -= 1;
        self.0.fewer.notify_all();
    }
}
