//! Credentials whose files are replaced while the process runs.

use std::fmt;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use tokio::time::Instant;

/// A value is loaded again if it is older than this when it is used.
const MAX_AGE: Duration = Duration::from_secs(1);

/// A value that follows its files. While they are unusable, the last usable value stays.
pub struct Reloaded<T> {
    /// The topology's key, for the log.
    key: &'static str,
    load: Box<dyn Fn() -> Result<T, String> + Send + Sync>,
    state: Mutex<State<T>>,
}

struct State<T> {
    value: Arc<T>,
    /// `None` while a caller is loading it.
    loaded_at: Option<Instant>,
    is_failing: bool,
}

impl<T> Reloaded<T> {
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
        Ok(Self { key, load, state })
    }

    /// At most one caller reads the files, so a stalled volume blocks no other thread.
    pub fn current(&self) -> Arc<T> {
        let mut state = self.state();
        if state
            .loaded_at
            .take_if(|at| at.elapsed() >= MAX_AGE)
            .is_none()
        {
            return Arc::clone(&state.value);
        }
        drop(state);
        let loaded = (self.load)();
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
        Arc::clone(&state.value)
    }

    fn state(&self) -> MutexGuard<'_, State<T>> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl<T> fmt::Debug for Reloaded<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Reloaded({})", self.key)
    }
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc;
    use std::thread;

    use super::*;

    #[test]
    fn a_stalled_reload_blocks_no_other_caller() {
        let ((started, starts), (contents, file)) = (mpsc::channel(), mpsc::channel());
        let file = Mutex::new(file);
        let load = move || {
            started.send(()).unwrap();
            let read = file.lock().unwrap().recv_timeout(Duration::from_secs(30));
            read.map_err(|error| error.to_string())
        };
        contents.send("old").unwrap();
        let secret = Reloaded::new("secret", load).unwrap();
        starts.recv().unwrap();
        secret.state().loaded_at = Some(Instant::now() - MAX_AGE);

        thread::scope(|scope| {
            let reloading = scope.spawn(|| secret.current());
            starts.recv().unwrap();
            assert_eq!(*secret.current(), "old");
            contents.send("new").unwrap();
            assert_eq!(*reloading.join().unwrap(), "new");
        });
    }
}
