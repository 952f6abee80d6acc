//! Graceful shutdown, triggered by a call or a signal.

use std::sync::{Arc, Mutex, PoisonError};
use std::{fmt, io, thread};

use signal_hook::consts::{SIGINT, SIGTERM};
use signal_hook::iterator::Signals;

/// Makes every worker finish its running calls, commit, and leave its group. Clones share state.
///
/// ```
/// use redrive::Shutdown;
///
/// let shutdown = Shutdown::new(); // Pass this to `redrive::run`.
/// let trigger = shutdown.clone();
/// std::thread::spawn(move || trigger.drain());
/// ```
#[derive(Clone, Default)]
pub struct Shutdown(Arc<Mutex<ShutdownState>>);

enum ShutdownState {
    Working(Vec<Box<dyn FnOnce() + Send>>),
    Draining,
}

impl Default for ShutdownState {
    fn default() -> Self {
        Self::Working(Vec::new())
    }
}

impl fmt::Debug for Shutdown {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Shutdown")
    }
}

impl Shutdown {
    /// Creates a handle that only [`Shutdown::drain`] triggers.
    pub fn new() -> Self {
        Self::default()
    }

    /// Creates a handle that SIGTERM and SIGINT also trigger. A second signal exits immediately
    /// with code 1, and the next owner reprocesses uncommitted records.
    ///
    /// # Errors
    ///
    /// Fails if the signal handlers cannot be installed.
    pub fn on_signals() -> io::Result<Self> {
        let shutdown = Self::new();
        let drain = shutdown.clone();
        let mut signals = Signals::new([SIGTERM, SIGINT])?;
        thread::Builder::new()
            .name("signals".to_owned())
            .spawn(move || {
                let mut signals = signals.forever();
                if signals.next().is_some() {
                    drain.drain();
                }
                if signals.next().is_some() {
                    std::process::exit(1);
                }
            })?;
        Ok(shutdown)
    }

    /// Starts the shutdown. Further calls have no effect.
    pub fn drain(&self) {
        let before = std::mem::replace(&mut *self.lock(), ShutdownState::Draining);
        match before {
            ShutdownState::Working(listeners) => {
                listeners.into_iter().for_each(|listener| listener())
            }
            ShutdownState::Draining => {}
        }
    }

    /// Calls `listener` when the shutdown starts, or immediately if it already has.
    pub(super) fn on_drain(&self, listener: impl FnOnce() + Send + 'static) {
        match &mut *self.lock() {
            ShutdownState::Working(listeners) => {
                listeners.push(Box::new(listener));
                return;
            }
            ShutdownState::Draining => {}
        }
        listener();
    }

    /// Ignores poisoning: the state is never partly updated.
    fn lock(&self) -> std::sync::MutexGuard<'_, ShutdownState> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::sync::atomic::{AtomicUsize, Ordering};

    #[test]
    fn listeners_are_called_once_even_if_added_after_shutdown() {
        let shutdown = Shutdown::new();
        let calls = Arc::new(AtomicUsize::new(0));
        let listen = || {
            let calls = Arc::clone(&calls);
            shutdown.on_drain(move || {
                calls.fetch_add(1, Ordering::SeqCst);
            });
        };
        listen();
        assert_eq!(calls.load(Ordering::SeqCst), 0);
        shutdown.drain();
        shutdown.drain();
        listen();
        assert_eq!(calls.load(Ordering::SeqCst), 2);
    }
}
