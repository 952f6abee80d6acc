//! Reloads limits from the topology file on SIGHUP.

use std::path::Path;
use std::{fmt, io, thread};

use signal_hook::consts::SIGHUP;
use signal_hook::iterator::{Handle, Signals};

use crate::runtime::limits::LimitDistributor;
use crate::runtime::panic::AbortOnPanic;
use redrive_telemetry::event;
use redrive_topology::diagnostic::Diagnostics;
use redrive_topology::environment::Environment;
use redrive_topology::model::{Pipeline, Topology};

/// The file from which [`run_reloading`](super::run_reloading) reloads limits on SIGHUP.
pub struct Reload {
    signals: Signals,
    load: Box<dyn Fn() -> Result<Topology, Diagnostics> + Send>,
}

impl fmt::Debug for Reload {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Reload")
    }
}

impl Reload {
    /// Installs the SIGHUP handler. A signal is queued until the runtime can act on it. Call this
    /// before first loading the file, so that no change is missed.
    ///
    /// # Errors
    ///
    /// Fails if the signal handler cannot be installed.
    pub fn on_sighup(
        file: &Path,
        environment: impl Environment + Send + 'static,
    ) -> io::Result<Self> {
        let file = file.to_owned();
        Ok(Self {
            signals: Signals::new([SIGHUP])?,
            load: Box::new(move || Topology::load(&file, &environment)),
        })
    }

    /// Passes each reloaded topology to `also` first.
    pub(crate) fn on_load(self, also: impl Fn(&Topology) + Send + 'static) -> Self {
        let Self { signals, load } = self;
        Self {
            signals,
            load: Box::new(move || load().inspect(&also)),
        }
    }

    /// Reloads on every signal, including queued ones, until the returned guard is dropped.
    pub(super) fn serve(
        mut self,
        running: Topology,
        distributor: LimitDistributor,
    ) -> io::Result<ReloadGuard> {
        let serving = ReloadGuard(self.signals.handle());
        thread::Builder::new()
            .name("reload".to_owned())
            .spawn(move || {
                let _abort = AbortOnPanic;
                for _ in self.signals.forever() {
                    match (self.load)() {
                        Ok(newer) => apply(&running, &newer, &distributor),
                        Err(diagnostics) => event::limits::reload_refused(&diagnostics),
                    }
                }
            })?;
        Ok(serving)
    }
}

fn apply(running: &Topology, newer: &Topology, distributor: &LimitDistributor) {
    // A tenant's whole limit in each task assumes a placement that the running copier lacks.
    let placement = |pipeline: &Pipeline| {
        pipeline
            .policy
            .sources
            .as_ref()
            .map(|sources| sources.placement)
    };
    let pipelines = newer.pipelines.iter().filter(|new| {
        let mut old = running.pipelines.iter().filter(|old| old.name == new.name);
        old.all(|old| placement(old) == placement(new))
    });
    let limited = distributor.limit(pipelines);
    event::limits::reloaded(&limited, &running.needs_restart_for(newer));
}

/// Stops the reload thread when dropped.
pub(super) struct ReloadGuard(Handle);

impl Drop for ReloadGuard {
    fn drop(&mut self) {
        self.0.close();
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::runtime::worker::mailbox::{Channel, WorkerMessage};
    use redrive_topology::environment::Process;

    #[test]
    fn a_signal_that_comes_before_anything_runs_is_kept() {
        let text = include_str!("../../topology/minimal.toml");
        let file = tempfile::NamedTempFile::new().unwrap();
        let reload = Reload::on_sighup(file.path(), Process).unwrap();
        let running = Topology::compile(text, "f", &Process).unwrap();
        std::fs::write(&file, format!("{text}\n[defaults.limits]\nrate = '7/s'")).unwrap();
        signal_hook::low_level::raise(SIGHUP).unwrap();

        let distributor = LimitDistributor::new(&running.pipelines);
        let Channel { messages, inbox } = Channel::new();
        distributor.join(&running.pipelines[0].name, messages);
        let _serving = reload.serve(running, distributor).unwrap();
        let next = || {
            let Ok(WorkerMessage::LimitsChanged(limits, ..)) =
                inbox.recv_timeout(Duration::from_secs(30))
            else {
                panic!("no note")
            };
            limits.rate.map(|rate| rate.count)
        };
        assert_eq!([next(), next()], [None, Some(7)]);
    }
}
