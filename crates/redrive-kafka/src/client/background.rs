//! A background thread for blocking client calls. It receives commands and stops when its handle is
//! dropped.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;
use std::{fmt, io, thread};

use crossbeam_channel::{Receiver, RecvTimeoutError, Sender};

/// How long a drop waits for the thread. Some calls never return: in librdkafka 2.16, sending
/// offsets ignores its timeout while it looks for the group coordinator.
const JOIN_TIMEOUT: Duration = Duration::from_secs(15);

/// A thread handle. Dropping it closes the command channel and waits for the thread, with a
/// timeout.
#[derive(Debug)]
pub(crate) struct BackgroundThread<Order> {
    name: String,
    orders: Option<Sender<Order>>,
    ending: CancelFlag,
    /// Carries no messages. It disconnects when the thread exits.
    ended: Receiver<()>,
    join_timeout: Duration,
}

/// Signals long-running work that its thread's handle was dropped.
#[derive(Clone, Debug, Default)]
pub(crate) struct CancelFlag(Arc<AtomicBool>);

impl CancelFlag {
    pub(crate) fn is_cancelled(&self) -> bool {
        self.0.load(Ordering::Relaxed)
    }
}

impl<Order: Send + 'static> BackgroundThread<Order> {
    /// Spawns the thread. `work` receives commands until the handle is dropped.
    pub(crate) fn start(
        name: String,
        work: impl FnOnce(Receiver<Order>, CancelFlag) + Send + 'static,
    ) -> io::Result<Self> {
        let (orders, inbox) = crossbeam_channel::unbounded();
        let (ends, ended) = crossbeam_channel::bounded(0);
        let ending = CancelFlag::default();
        let told = ending.clone();
        thread::Builder::new().name(name.clone()).spawn(move || {
            work(inbox, told);
            drop(ends);
        })?;
        Ok(Self {
            name,
            orders: Some(orders),
            ending,
            ended,
            join_timeout: JOIN_TIMEOUT,
        })
    }

    /// Sends a command. A send error is ignored, since a thread that exited early, or the panic
    /// hook, has already reported why.
    pub(crate) fn order(&self, order: Order) {
        let _ended = self.orders.as_ref().map(|orders| orders.send(order));
    }
}

impl<Order> Drop for BackgroundThread<Order> {
    fn drop(&mut self) {
        self.ending.0.store(true, Ordering::Relaxed);
        self.orders = None;
        if self.ended.recv_timeout(self.join_timeout) == Err(RecvTimeoutError::Timeout) {
            tracing::warn!(
                thread = self.name,
                "a Kafka client call did not return and was abandoned; nothing is lost"
            );
        }
    }
}

/// A [`BackgroundThread`] that exists only while it has work.
pub(crate) struct OnDemandThread<Order> {
    spawn: Box<dyn Fn() -> io::Result<BackgroundThread<Order>> + Send>,
    thread: Option<BackgroundThread<Order>>,
    /// Locked while a command is sent and while the thread decides to exit, so that none is lost.
    is_running: Arc<Mutex<bool>>,
}

impl<Order: Send + 'static> OnDemandThread<Order> {
    /// `work` is called while commands are queued. It returns when it is idle.
    pub(crate) fn new(
        name: String,
        work: impl Fn(&Receiver<Order>, CancelFlag) + Clone + Send + 'static,
    ) -> Self {
        let is_running = Arc::new(Mutex::new(false));
        let shared = Arc::clone(&is_running);
        let spawn = move || {
            let work = work.clone();
            let shared = Arc::clone(&shared);
            BackgroundThread::start(name.clone(), move |inbox, ending| {
                let has_work = || {
                    let mut is_running = shared.lock().unwrap_or_else(PoisonError::into_inner);
                    *is_running = !inbox.is_empty();
                    *is_running
                };
                while has_work() {
                    work(&inbox, ending.clone());
                }
            })
        };
        Self {
            spawn: Box::new(spawn),
            thread: None,
            is_running,
        }
    }

    /// Sends a command, and starts the thread if it is not running.
    pub(crate) fn order(&mut self, order: Order) -> io::Result<()> {
        let mut is_running = self
            .is_running
            .lock()
            .unwrap_or_else(PoisonError::into_inner);
        let thread = match &mut self.thread {
            Some(thread) if *is_running => thread,
            ended => ended.insert((self.spawn)()?),
        };
        *is_running = true;
        thread.order(order);
        Ok(())
    }
}

impl<Order> fmt::Debug for OnDemandThread<Order> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("OnDemandThread").finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_on_demand_thread_exits_when_idle_and_loses_no_command() {
        let patience = Duration::from_secs(60);
        let (done, results) = crossbeam_channel::unbounded();
        let mut thread = OnDemandThread::new("test".to_owned(), move |orders, _| {
            done.send(orders.recv().unwrap()).unwrap();
        });
        for order in 0..200 {
            thread.order(order).unwrap();
            assert_eq!(results.recv_timeout(patience), Ok(order));
            // The other commands race with the exit.
            if order % 10 == 0 {
                let ended = thread.thread.as_ref().unwrap().ended.recv_timeout(patience);
                assert_eq!(ended, Err(RecvTimeoutError::Disconnected));
            }
        }
    }

    #[test]
    fn queued_commands_finish_before_drop_returns() {
        let (done, told) = crossbeam_channel::unbounded();
        let thread =
            BackgroundThread::start("test".to_owned(), move |orders: Receiver<u8>, ending| {
                let all: Vec<_> = orders.iter().collect();
                thread::sleep(Duration::from_millis(50));
                done.send((all, ending.is_cancelled())).unwrap();
            })
            .unwrap();
        thread.order(1);
        thread.order(2);
        drop(thread);
        assert_eq!(told.try_recv(), Ok((vec![1, 2], true)));
    }

    #[test]
    fn a_blocked_thread_is_abandoned() {
        let (frees, stands) = crossbeam_channel::bounded(0);
        let mut thread = BackgroundThread::<()>::start("test".to_owned(), move |_, _| {
            let _ = stands.recv_timeout(Duration::from_secs(60));
        })
        .unwrap();
        thread.join_timeout = Duration::from_millis(10);
        drop(thread);
        assert_eq!(frees.send(()), Ok(()), "the thread is still blocked");
    }
}
