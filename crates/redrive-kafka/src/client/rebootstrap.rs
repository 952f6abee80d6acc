//! Gives a client its bootstrap servers again when it has lost all brokers for good
//! (<https://github.com/confluentinc/librdkafka/issues/5301>):
//!
//! 1. a broker that was just fenced, as behind a long pause, answers with metadata that name no broker and no controller;
//! 2. the client gives up all its brokers, and sets a timer to bootstrap anew;
//! 3. the end of that same answer cancels the timer. It is never set again, and no error says so.
//!
//! One thread looks at all clients of the process, since the owner of one may be waiting inside a call of it.

use std::ffi::CString;
use std::ops::Deref;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use std::{io, ptr, thread};

use rdkafka::ClientContext;
use rdkafka::admin::AdminClient;
use rdkafka::consumer::{BaseConsumer, Consumer, ConsumerContext};
use rdkafka::producer::{BaseProducer, Producer, ProducerContext, ThreadedProducer};

use crate::client::raw::Cluster;

/// A client that is without a controller twice in a row has had the time to bootstrap by itself.
const LOOK_EVERY: Duration = Duration::from_secs(2);

/// The client keeps every list that it is given: so it gets one ever more rarely, down to once in so many looks.
const RAREST: u32 = 32;

/// `None` until the thread runs.
static CLIENTS: Mutex<Option<Vec<Watched>>> = Mutex::new(None);

/// A client that is looked after until this is dropped. The thread that does so is never the one that ends it.
pub(crate) struct Moored<C>(Arc<C>);

struct Watched {
    client: Arc<dyn AnyClient>,
    bootstrap: CString,
    /// Looks in a row at which it knew no controller.
    adrift: u32,
}

impl<C: AnyClient> Moored<C> {
    pub(crate) fn new(client: C, bootstrap: &[String]) -> io::Result<Self> {
        let (client, bootstrap) = (Arc::new(client), CString::new(bootstrap.join(","))?);
        let mut clients = clients();
        if clients.is_none() {
            thread::Builder::new()
                .name("mooring".to_owned())
                .spawn(look_after)?;
        }
        clients.get_or_insert_default().push(Watched {
            client: client.clone(),
            bootstrap,
            adrift: 0,
        });
        Ok(Self(client))
    }
}

impl<C> Deref for Moored<C> {
    type Target = Arc<C>;

    fn deref(&self) -> &Arc<C> {
        &self.0
    }
}

impl<C> Drop for Moored<C> {
    fn drop(&mut self) {
        if let Some(clients) = clients().as_mut() {
            clients.retain(|watched| {
                !ptr::addr_eq(Arc::as_ptr(&watched.client), Arc::as_ptr(&self.0))
            });
        }
    }
}

fn look_after() {
    loop {
        thread::sleep(LOOK_EVERY);
        for Watched {
            client,
            bootstrap,
            adrift,
        } in clients().iter_mut().flatten()
        {
            *adrift = if client.cluster().has_controller() {
                0
            } else {
                adrift.wrapping_add(1)
            };
            if *adrift > 1 && (adrift.is_power_of_two() || adrift.is_multiple_of(RAREST)) {
                client.cluster().add_brokers(bootstrap);
            }
        }
    }
}

fn clients() -> MutexGuard<'static, Option<Vec<Watched>>> {
    CLIENTS.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Each kind of client that redrive makes.
pub(crate) trait AnyClient: Send + Sync + 'static {
    fn cluster(&self) -> &dyn Cluster;
}

impl<X: ConsumerContext + 'static> AnyClient for BaseConsumer<X> {
    fn cluster(&self) -> &dyn Cluster {
        self.client()
    }
}

impl<X: ProducerContext + 'static> AnyClient for BaseProducer<X> {
    fn cluster(&self) -> &dyn Cluster {
        self.client()
    }
}

impl<X: ProducerContext + 'static> AnyClient for ThreadedProducer<X> {
    fn cluster(&self) -> &dyn Cluster {
        self.client()
    }
}

impl<X: ClientContext + 'static> AnyClient for AdminClient<X> {
    fn cluster(&self) -> &dyn Cluster {
        self.inner()
    }
}
