//! SIGHUP: the topology file is read again, and its limits hold from then on.

use std::path::Path;
use std::{fmt, io, thread};

use signal_hook::consts::SIGHUP;
use signal_hook::iterator::{Handle, Signals};

use crate::runtime::limits::Allotment;
use crate::runtime::panic::AbortOnPanic;
use redrive_telemetry::event::Reloaded;
use redrive_topology::diagnostic::Diagnostics;
use redrive_topology::environment::Environment;
use redrive_topology::model::Topology;

/// Where [`run_reloading`](super::run_reloading) finds new limits when the process gets SIGHUP.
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
    /// From now on SIGHUP does not end the process, and is kept until it can be acted on. Call this before the file is
    /// loaded for the first time: then no change of it is missed.
    ///
    /// # Errors
    ///
    /// The system's, where signals cannot be received.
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

    /// Hands every topology that is reloaded to `also` first: the log, and so its level, is the program's.
    #[must_use]
    pub fn inspect(self, also: impl Fn(&Topology) + Send + 'static) -> Self {
        let Self { signals, load } = self;
        Self {
            signals,
            load: Box::new(move || load().inspect(&also)),
        }
    }

    /// Acts on every signal, those that have come included, until what is returned is dropped.
    pub(super) fn serve(mut self, running: Topology, allotment: Allotment) -> io::Result<Serving> {
        let serving = Serving(self.signals.handle());
        thread::Builder::new()
            .name("reload".to_owned())
            .spawn(move || {
                let _abort = AbortOnPanic;
                for _ in self.signals.forever() {
                    match &(self.load)() {
                        Ok(newer) => Reloaded::Read {
                            // The default limits of another edition assume its other defaults, which need a restart.
                            limited: if newer.edition == running.edition {
                                allotment.limit(&newer.pipelines)
                            } else {
                                Vec::new()
                            },
                            needs_restart: running.needs_restart_for(newer),
                        },
                        Err(diagnostics) => Reloaded::Refused(diagnostics),
                    }
                    .tell();
                }
            })?;
        Ok(serving)
    }
}

/// Dropped, it ends the thread that reloads.
pub(super) struct Serving(Handle);

impl Drop for Serving {
    fn drop(&mut self) {
        self.0.close();
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::runtime::worker::mailbox::{Channel, Note};
    use redrive_topology::environment::Process;

    #[test]
    fn a_signal_that_comes_before_anything_runs_is_kept() {
        let (text, file) = (
            include_str!("../../topology/minimal.toml"),
            tempfile::NamedTempFile::new().unwrap(),
        );
        let reload = Reload::on_sighup(file.path(), Process).unwrap();
        let running = Topology::compile(text, "f", &Process).unwrap();
        std::fs::write(&file, format!("{text}\n[defaults.limits]\nrate = '7/s'")).unwrap();
        signal_hook::low_level::raise(SIGHUP).unwrap();

        let (allotment, Channel { notes, inbox }) =
            (Allotment::new(&running.pipelines), Channel::new());
        allotment.join(&running.pipelines[0].name, notes);
        let _serving = reload.serve(running, allotment).unwrap();
        let next = || {
            let Ok(Note::Allotted(limits, _)) = inbox.recv_timeout(Duration::from_secs(30)) else {
                panic!("no note")
            };
            limits.rate.map(|rate| rate.count)
        };
        assert_eq!([next(), next()], [None, Some(7)]);
    }
}
