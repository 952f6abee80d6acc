//! Credentials whose files are replaced while the process runs.

use std::fmt;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, mpsc};
use std::thread;
use std::time::Duration;

use tokio::time::Instant;

/// A value is loaded again if it is older than this when it is used.
const MAX_AGE: Duration = Duration::from_secs(1);

/// The longest wait for the files. The caller's thread may serve other calls.
const MAX_WAIT: Duration = Duration::from_millis(50);

/// A value that follows its files. While they are unusable, the last usable value stays.
pub struct Reloaded<T>(Arc<Shared<T>>);

struct Shared<T> {
    /// The topology's key, for the log.
    key: &'static str,
    load: Box<dyn Fn() -> Result<T, String> + Send + Sync>,
    state: Mutex<State<T>>,
}

struct State<T> {
    value: Arc<T>,
    /// `None` while it is being loaded.
    loaded_at: Option<Instant>,
    is_failing: bool,
}

impl<T: Send + Sync + 'static> Reloaded<T> {
    /// Fails with the error of the first load.
    pub fn new(
        key: &'static str,
        load: impl Fn() -> Result<T, String> + Send + Sync + 'static,
    ) -> Result<Self, String> {
        let state = Mutex::new(State {
            value: Arc::new(load()?),
            loaded_at: Some(Instant::now()),
            is_failing: false,
        });
        let load = Box::new(load);
        Ok(Self(Arc::new(Shared { key, load, state })))
    }

    /// Another thread reads the files. If their volume stalls, the previous value is returned.
    pub fn current(&self) -> Arc<T> {
        self.within(MAX_AGE)
    }

    /// Like [`Self::current`], for a value that may be as old as `max_age`.
    pub(crate) fn within(&self, max_age: Duration) -> Arc<T> {
        let mut state = self.0.state();
        let is_old = |at: &mut Instant| at.elapsed() >= max_age;
        if state.loaded_at.take_if(is_old).is_none() {
            return Arc::clone(&state.value);
        }
        drop(state);
        let shared = Arc::clone(&self.0);
        let (sender, ended) = mpsc::channel::<()>();
        let reload = move || {
            shared.replace((shared.load)());
            drop(sender);
        };
        if let Err(error) = thread::Builder::new().spawn(reload) {
            self.0
                .replace(Err(format!("cannot start a thread: {error}")));
        }
        let _ = ended.recv_timeout(MAX_WAIT);
        Arc::clone(&self.0.state().value)
    }
}

impl<T> Shared<T> {
    fn replace(&self, loaded: Result<T, String>) {
        let mut state = self.state();
        let was_failing = std::mem::replace(&mut state.is_failing, loaded.is_err());
        match loaded {
            Ok(value) => state.value = Arc::new(value),
            Err(_) if was_failing => {}
            Err(detail) => tracing::warn!(
                key = self.key,
                detail,
                "cannot reload a credential; using the previous one"
            ),
        }
        state.loaded_at = Some(Instant::now());
    }

    fn state(&self) -> MutexGuard<'_, State<T>> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl<T> fmt::Debug for Reloaded<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Reloaded({})", self.0.key)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_stalled_reload_blocks_no_caller() {
        let (started, starts) = mpsc::channel();
        let (contents, file) = mpsc::channel();
        let file = Mutex::new(file);
        let load = move || {
            started.send(()).unwrap();
            let read = file.lock().unwrap().recv_timeout(Duration::from_secs(30));
            read.map_err(|error| error.to_string())
        };
        contents.send("old").unwrap();
        let secret = Reloaded::new("secret", load).unwrap();
        starts.recv().unwrap();
        secret.0.state().loaded_at = Some(Instant::now() - MAX_AGE);

        assert_eq!(*secret.current(), "old");
        starts.recv().unwrap();
        assert_eq!(*secret.current(), "old");
        assert!(secret.0.state().loaded_at.is_none(), "the load has ended");

        contents.send("new").unwrap();
        while secret.0.state().loaded_at.is_none() {
            thread::yield_now();
        }
        assert_eq!(*secret.0.state().value, "new");
    }
}
