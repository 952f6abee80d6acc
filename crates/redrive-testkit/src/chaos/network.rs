//! A proxy in front of each node. Now and then it cuts a connection at a request of a transaction,
//! and delivers that request later, as a network may after the client has given up on it.

use std::io;
use std::net::{Shutdown, SocketAddr, TcpListener, TcpStream};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::thread::{self, JoinHandle};
use std::time::Duration;

use anyhow::{Context, Result};
use tokio::time::Instant;

use crate::random::Random;
use crate::wire::{
    ADD_OFFSETS_TO_TXN, ADD_PARTITIONS_TO_TXN, END_TXN, PRODUCE, Redirects, Request,
    TXN_OFFSET_COMMIT, read_frame, write_frame,
};

/// The requests at which a connection is cut. Half of the cuts hit an EndTxn.
const TARGETS: [(i16, &str); 8] = [
    (END_TXN, "EndTxn"),
    (END_TXN, "EndTxn"),
    (END_TXN, "EndTxn"),
    (END_TXN, "EndTxn"),
    (ADD_PARTITIONS_TO_TXN, "AddPartitionsToTxn"),
    (ADD_OFFSETS_TO_TXN, "AddOffsetsToTxn"),
    (TXN_OFFSET_COMMIT, "TxnOffsetCommit"),
    (PRODUCE, "Produce"),
];
/// Aborts are rare, and a late one does the most harm. So this percentage of them is cut too.
const CUT_ABORTS: u64 = 50;
/// It exceeds a round's transaction timeout.
const LONGEST_DELAY: Duration = Duration::from_secs(5);

/// The proxies. They close when this is dropped.
pub(super) struct Network {
    addresses: Vec<SocketAddr>,
    shared: Arc<Shared>,
}

/// A connection that was cut.
#[derive(Clone, Debug)]
pub(super) struct Cut {
    pub(super) delivery: Delivery,
    pub(super) description: String,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Delivery {
    /// The node gets the request only later.
    Delayed,
    /// The node gets the request at once, and again later.
    Repeated,
}

struct Shared {
    redirects: Redirects,
    is_closed: AtomicBool,
    faults: Mutex<Faults>,
}

struct Faults {
    random: Random,
    /// The mean time between cuts. `None` while no connection is cut.
    interval: Option<Duration>,
    next_at: Instant,
    next_target: (i16, &'static str),
    kept: Vec<Kept>,
    deliveries: Vec<JoinHandle<()>>,
    cuts: Vec<Cut>,
}

/// A request that is still on its way.
struct Kept {
    request: Request,
    node: SocketAddr,
    until: Instant,
    /// Once the client has resent it, it arrives right before the next request of its
    /// transactional id with this API key.
    before: Option<i16>,
    has_been_resent: bool,
}

impl Network {
    /// Starts the proxies, which cut nothing yet.
    pub(super) fn start(bootstrap: &str, seed: u64) -> Result<Self> {
        let mut redirects = Redirects::default();
        let mut addresses = Vec::new();
        let mut listeners = Vec::new();
        for node in bootstrap.split(',') {
            let node: SocketAddr = node.parse().context("the address of a node")?;
            let listener = TcpListener::bind("127.0.0.1:0").context("binding a proxy's port")?;
            let address = listener.local_addr()?;
            redirects.add(node, address);
            addresses.push(address);
            listeners.push((listener, node));
        }
        let shared = Arc::new(Shared {
            redirects,
            is_closed: AtomicBool::new(false),
            faults: Mutex::new(Faults::new(seed)),
        });
        for (listener, node) in listeners {
            let shared = Arc::clone(&shared);
            thread::spawn(move || shared.accept(&listener, node));
        }
        Ok(Self { addresses, shared })
    }

    pub(super) fn bootstrap(&self) -> String {
        Vec::from_iter(self.addresses.iter().map(SocketAddr::to_string)).join(",")
    }

    pub(super) fn start_cuts(&self, interval: Duration) {
        self.shared.faults().interval = Some(interval);
    }

    /// Delivers the requests that are due, and returns the cuts since the last call.
    pub(super) fn tick(&self) -> Vec<Cut> {
        let mut faults = self.shared.faults();
        faults.deliver_due(Instant::now());
        std::mem::take(&mut faults.cuts)
    }

    /// Cuts no more connections, and waits until every kept request is delivered.
    pub(super) fn end_cuts(&self) {
        let mut faults = self.shared.faults();
        faults.interval = None;
        faults.deliver_due(Instant::now() + LONGEST_DELAY);
        let deliveries = std::mem::take(&mut faults.deliveries);
        drop(faults);
        for delivery in deliveries {
            let _ = delivery.join();
        }
    }
}

impl Drop for Network {
    fn drop(&mut self) {
        self.shared.is_closed.store(true, Ordering::SeqCst);
        for address in &self.addresses {
            // Wakes the listener.
            let _ = TcpStream::connect(address);
        }
    }
}

impl Shared {
    fn faults(&self) -> MutexGuard<'_, Faults> {
        self.faults.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn accept(self: &Arc<Self>, listener: &TcpListener, node: SocketAddr) {
        for client in listener.incoming().flatten() {
            if self.is_closed.load(Ordering::SeqCst) {
                return;
            }
            let shared = Arc::clone(self);
            // While the node is down, the client sees a closed connection.
            thread::spawn(move || shared.relay(&client, node));
        }
    }

    fn relay(&self, client: &TcpStream, node: SocketAddr) -> io::Result<()> {
        let broker = TcpStream::connect(node)?;
        client.set_nodelay(true)?;
        broker.set_nodelay(true)?;
        let close = |_ended: io::Result<()>| {
            let _ = client.shutdown(Shutdown::Both);
            let _ = broker.shutdown(Shutdown::Both);
        };
        thread::scope(|scope| {
            scope.spawn(|| close(self.relay_responses(&broker, client)));
            close(self.relay_requests(client, &broker, node));
        });
        Ok(())
    }

    fn relay_requests(
        &self,
        mut client: &TcpStream,
        mut broker: &TcpStream,
        node: SocketAddr,
    ) -> io::Result<()> {
        loop {
            let request = Request::read(&mut client)?;
            if request.transactional().is_some() {
                let overtaken = self.faults().take_overtaken(&request);
                overtaken.into_iter().for_each(Kept::deliver);
                let cut = self.faults().cut_at(&request, node);
                match cut {
                    None => {}
                    Some(Delivery::Delayed) => return Ok(()),
                    Some(Delivery::Repeated) => return request.send_to(node).map(drop),
                }
            }
            request.write(&mut broker)?;
        }
    }

    fn relay_responses(&self, mut broker: &TcpStream, mut client: &TcpStream) -> io::Result<()> {
        loop {
            let mut response = read_frame(&mut broker)?;
            self.redirects.apply(&mut response);
            write_frame(&mut client, &response)?;
        }
    }
}

impl Faults {
    fn new(seed: u64) -> Self {
        let mut random = Random::new(seed);
        Self {
            next_target: *random.pick(&TARGETS),
            random,
            interval: None,
            next_at: Instant::now(),
            kept: Vec::new(),
            deliveries: Vec::new(),
            cuts: Vec::new(),
        }
    }

    /// Decides whether to cut the connection at this request, and keeps the request if so.
    fn cut_at(&mut self, request: &Request, node: SocketAddr) -> Option<Delivery> {
        let interval = self.interval?;
        let (id, _) = request.transactional()?;
        let now = Instant::now();
        let (api, mut name) = self.next_target;
        if request.is_abort() && self.random.chance(CUT_ABORTS) {
            name = "EndTxn (abort)";
        } else if request.api == api && now >= self.next_at {
            self.next_at = now + self.random.time(Duration::ZERO, interval * 2);
            self.next_target = *self.random.pick(&TARGETS);
        } else {
            return None;
        }
        // Half of the requests aim between a transaction's records and its offsets, or between its
        // offsets and its end.
        let moments = [None, None, Some(ADD_OFFSETS_TO_TXN), Some(END_TXN)];
        self.kept.push(Kept {
            request: request.clone(),
            node,
            until: now + self.random.time(Duration::ZERO, LONGEST_DELAY),
            before: *self.random.pick(&moments),
            has_been_resent: false,
        });
        let (delivery, word) = *self.random.pick(&[
            (Delivery::Delayed, "delayed"),
            (Delivery::Repeated, "repeated"),
        ]);
        self.cuts.push(Cut {
            delivery,
            description: format!("{word} {name} of `{id}`"),
        });
        Some(delivery)
    }

    /// Takes the kept requests that must arrive right before this one.
    fn take_overtaken(&mut self, request: &Request) -> Vec<Kept> {
        let id = request.transactional().map(|(id, _)| id);
        let mut overtaken = Vec::new();
        for mut kept in std::mem::take(&mut self.kept) {
            let is_same_id = kept.request.transactional().map(|(id, _)| id) == id;
            if is_same_id && kept.has_been_resent && kept.before == Some(request.api) {
                overtaken.push(kept);
            } else {
                kept.has_been_resent |= is_same_id && kept.request.api == request.api;
                self.kept.push(kept);
            }
        }
        overtaken
    }

    fn deliver_due(&mut self, now: Instant) {
        self.deliveries.retain(|delivery| !delivery.is_finished());
        for kept in self.kept.extract_if(.., |kept| kept.until <= now) {
            self.deliveries.push(thread::spawn(|| kept.deliver()));
        }
    }
}

impl Kept {
    fn deliver(self) {
        // The request is lost if its node is down.
        let _ = self.request.send_to(self.node);
    }
}
