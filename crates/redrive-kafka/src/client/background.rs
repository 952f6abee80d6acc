//! A background thread for blocking client calls. It receives commands and stops when its handle is
//! dropped. Work that mostly waits shares the threads of the `pool`.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use std::{fmt, io, thread};

use crossbeam_channel::{Receiver, RecvTimeoutError, Sender};

mod pool;

use pool::{Loop, LoopId, POOL};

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
    /// Set if the work has no thread of its own.
    pooled: Option<LoopId>,
}

/// Signals long-running work that its thread's handle was dropped.
#[derive(Clone, Debug, Default)]
pub(crate) struct CancelFlag(Arc<AtomicBool>);

impl CancelFlag {
    pub(crate) fn is_cancelled(&self) -> bool {
        self.0.load(Ordering::Acquire)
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
            pooled: None,
        })
    }

    /// Calls `turn` on a shared thread: at once, after each command, and after the time that it has
    /// returned. `None` ends the work. Dropping the handle sets `ending`, and one last turn follows.
    pub(crate) fn pooled(
        name: String,
        ending: CancelFlag,
        mut turn: impl FnMut(&Receiver<Order>) -> Option<Duration> + Send + 'static,
    ) -> io::Result<Self> {
        let (orders, inbox) = crossbeam_channel::unbounded();
        let (ends, ended) = crossbeam_channel::bounded(0);
        let told = ending.clone();
        let turn = Box::new(move || {
            let is_last = told.is_cancelled();
            let pause = turn(&inbox);
            if is_last { None } else { pause }
        });
        Ok(Self {
            name,
            orders: Some(orders),
            ending,
            ended,
            join_timeout: JOIN_TIMEOUT,
            pooled: Some(POOL.add(Loop { turn, _ends: ends })?),
        })
    }

    /// Sends a command. A send error is ignored, since a thread that exited early, or the panic
    /// hook, has already reported why.
    pub(crate) fn order(&self, order: Order) {
        let _ended = self.orders.as_ref().map(|orders| orders.send(order));
        self.wake();
    }
}

impl<Order> BackgroundThread<Order> {
    /// Starts the next turn of pooled work without a command.
    pub(crate) fn wake(&self) {
        if let Some(id) = self.pooled {
            POOL.wake(id);
        }
    }
}

impl<Order> Drop for BackgroundThread<Order> {
    fn drop(&mut self) {
        self.ending.0.store(true, Ordering::Release);
        self.orders = None;
        self.wake();
        if self.ended.recv_timeout(self.join_timeout) == Err(RecvTimeoutError::Timeout) {
            tracing::warn!(
                thread = self.name,
                "a Kafka client call did not return and was abandoned; nothing is lost"
            );
        }
    }
}

/// A [`BackgroundThread`] that has turns only for commands.
pub(crate) struct OnDemandThread<Order> {
    spawn: Box<dyn Fn() -> io::Result<BackgroundThread<Order>> + Send>,
    thread: Option<BackgroundThread<Order>>,
}

impl<Order: Send + 'static> OnDemandThread<Order> {
    /// `work` is called while commands are queued. It returns when it is idle.
    pub(crate) fn new(
        name: String,
        work: impl Fn(&Receiver<Order>, CancelFlag) + Clone + Send + 'static,
    ) -> Self {
        let spawn = move || {
            let work = work.clone();
            let ending = CancelFlag::default();
            BackgroundThread::pooled(name.clone(), ending.clone(), move |inbox| {
                while !inbox.is_empty() {
                    work(inbox, ending.clone());
                }
                Some(Duration::MAX)
            })
        };
        Self {
            spawn: Box::new(spawn),
            thread: None,
        }
    }

    /// Sends a command. Only the first one can fail.
    pub(crate) fn order(&mut self, order: Order) -> io::Result<()> {
        let thread = match &mut self.thread {
            Some(thread) => thread,
            none => none.insert((self.spawn)()?),
        };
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
    fn an_on_demand_thread_loses_no_command_and_is_gone_after_its_drop() {
        let patience = Duration::from_secs(60);
        let (done, results) = crossbeam_channel::unbounded();
        let mut thread = OnDemandThread::new("test".to_owned(), move |orders, _| {
            done.send(orders.recv().unwrap()).unwrap();
        });
        for order in 0..200 {
            thread.order(order).unwrap();
            assert_eq!(results.recv_timeout(patience), Ok(order));
        }
        thread.order(200).unwrap();
        drop(thread);
        assert_eq!(results.try_recv(), Ok(200));
        assert!(results.try_recv().unwrap_err().is_disconnected());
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
