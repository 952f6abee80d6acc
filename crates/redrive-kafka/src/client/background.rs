//! A thread beside a worker, for calls of the client that block: it takes orders, and ends with its handle.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use std::{io, thread};

use crossbeam_channel::{Receiver, RecvTimeoutError, Sender};

/// So long a thread is waited for at the end. The client's call that sends offsets, for one, heeds no bound while it looks for the
/// group's coordinator, so it does not return as long as no broker is there (librdkafka 2.12).
const END_WITHIN: Duration = Duration::from_secs(15);

/// Dropped, it takes no more orders and is waited for, but not for ever.
#[derive(Debug)]
pub(crate) struct SideThread<Order> {
    name: String,
    orders: Option<Sender<Order>>,
    ending: Ending,
    /// Nothing is sent: the sender ends with the thread.
    ended: Receiver<()>,
    end_within: Duration,
}

/// Tells long work that the handle of its thread was dropped.
#[derive(Clone, Debug, Default)]
pub(crate) struct Ending(Arc<AtomicBool>);

impl Ending {
    pub(crate) fn has_begun(&self) -> bool {
        self.0.load(Ordering::Relaxed)
    }
}

impl<Order: Send + 'static> SideThread<Order> {
    /// `work` gets the orders; there are no more once the handle is dropped.
    pub(crate) fn start(
        name: String,
        work: impl FnOnce(Receiver<Order>, Ending) + Send + 'static,
    ) -> io::Result<Self> {
        let ((orders, inbox), (ends, ended)) = (
            crossbeam_channel::unbounded(),
            crossbeam_channel::bounded(0),
        );
        let ending = Ending::default();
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
            end_within: END_WITHIN,
        })
    }

    /// A thread that has ended before its handle has said why, or the panic hook has: nobody waits for its answer.
    pub(crate) fn order(&self, order: Order) {
        let _ended = self.orders.as_ref().map(|orders| orders.send(order));
    }
}

impl<Order> Drop for SideThread<Order> {
    fn drop(&mut self) {
        self.ending.0.store(true, Ordering::Relaxed);
        self.orders = None;
        if self.ended.recv_timeout(self.end_within) == Err(RecvTimeoutError::Timeout) {
            tracing::warn!(
                thread = self.name,
                "a call of the Kafka client has not returned and is left behind; nothing is lost by that"
            );
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_was_ordered_is_done_before_the_end() {
        let (done, told) = crossbeam_channel::unbounded();
        let thread = SideThread::start("test".to_owned(), move |orders: Receiver<u8>, ending| {
            let all: Vec<_> = orders.iter().collect();
            thread::sleep(Duration::from_millis(50));
            done.send((all, ending.has_begun())).unwrap();
        })
        .unwrap();
        thread.order(1);
        thread.order(2);
        drop(thread);
        assert_eq!(told.try_recv(), Ok((vec![1, 2], true)));
    }

    #[test]
    fn a_thread_that_stands_is_left_behind() {
        let (frees, stands) = crossbeam_channel::bounded(0);
        let mut thread = SideThread::<()>::start("test".to_owned(), move |_, _| {
            let _ = stands.recv_timeout(Duration::from_secs(60));
        })
        .unwrap();
        thread.end_within = Duration::from_millis(10);
        drop(thread);
        assert_eq!(frees.send(()), Ok(()), "it still stands");
    }
}
