//! A broker behind a proxy that can drop or delay requests and responses.
//!
//! The proxy puts its own port into the responses that name the broker, so clients stay on it. A
//! [`Fault`] selects requests by their headers. An [`Interceptor`] can also read and change them.

use std::collections::BTreeMap;
use std::fmt::Debug;
use std::io;
use std::net::{Shutdown, SocketAddr, TcpListener, TcpStream};
use std::sync::{Arc, Condvar, Mutex, MutexGuard, OnceLock, Weak};
use std::thread;

use redrive_testkit::wire::{
    ADD_OFFSETS_TO_TXN, ADD_PARTITIONS_TO_TXN, END_TXN, Fields, INIT_PRODUCER_ID, METADATA,
    Redirects, Request, read_frame, write_frame,
};

use crate::support::Kafka;

pub(crate) const CONSUMER_GROUP_HEARTBEAT: i16 = 68;
pub(crate) const TRANSACTION_COORDINATOR: &[i16] = &[
    INIT_PRODUCER_ID,
    ADD_PARTITIONS_TO_TXN,
    ADD_OFFSETS_TO_TXN,
    END_TXN,
];
/// What a client loses if it also sends its metadata requests to that coordinator.
pub(crate) const TRANSACTION_COORDINATOR_AND_METADATA: &[i16] = &[
    INIT_PRODUCER_ID,
    ADD_PARTITIONS_TO_TXN,
    ADD_OFFSETS_TO_TXN,
    END_TXN,
    METADATA,
];

/// A fault that the proxy injects.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Fault {
    /// Drops the EndTxn request.
    LoseRequest,
    /// Forwards the EndTxn request and drops the response.
    LoseAnswer,
    /// Forwards the EndTxn request and delays the response until the fault ends.
    HoldAnswer,
    /// Removes all brokers and the controller from metadata responses, as a freshly fenced broker
    /// does.
    NoBrokers,
    /// Drops the requests with these API keys.
    LoseApis(&'static [i16]),
    /// Drops every request.
    LoseAll,
    /// Delays every request until the fault ends, as TCP does during a network partition.
    HoldAll,
}

impl Fault {
    fn applies_to(self, api: i16) -> bool {
        match self {
            Self::LoseRequest | Self::LoseAnswer | Self::HoldAnswer => api == END_TXN,
            Self::NoBrokers => api == METADATA,
            Self::LoseApis(apis) => apis.contains(&api),
            Self::LoseAll | Self::HoldAll => true,
        }
    }
}

/// A fault that depends on the content of requests.
pub(crate) trait Interceptor: Debug + Send + 'static {
    /// The request waits meanwhile. `broker` is the address behind the proxy.
    fn on_request(&mut self, request: &mut Request, broker: SocketAddr) -> Verdict;
}

/// What the proxy does with an intercepted request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Verdict {
    Forward,
    Drop,
    /// Drops the request and closes its connection.
    Disconnect,
}

/// An active interceptor. Dropping it ends the fault.
#[derive(Debug)]
pub(crate) struct Intercepting<T>(Arc<Mutex<T>>);

impl<T> Intercepting<T> {
    pub(crate) fn lock(&self) -> MutexGuard<'_, T> {
        self.0.lock().expect("the interceptor has not panicked")
    }
}

/// An active fault for the clients of one pipeline. Dropping it ends the fault and forwards the
/// delayed responses.
#[derive(Debug)]
pub(crate) struct FaultGuard {
    rules: Arc<Rules>,
    number: u64,
}

#[derive(Debug)]
struct Rules {
    state: Mutex<State>,
    changed: Condvar,
    broker: SocketAddr,
    redirects: Redirects,
}

#[derive(Debug, Default)]
struct State {
    last: u64,
    open: BTreeMap<u64, Rule>,
    /// By a part of the client id.
    interceptors: BTreeMap<String, Weak<Mutex<dyn Interceptor>>>,
    /// The API keys of the requests in order, by client id.
    asked: BTreeMap<String, Vec<i16>>,
}

#[derive(Debug)]
struct Rule {
    /// Part of the client id.
    client: String,
    fault: Fault,
    /// The number of affected requests or responses.
    met: usize,
}

/// A proxy in front of one broker.
#[derive(Debug)]
pub(crate) struct Proxy {
    pub(crate) kafka: Kafka,

    rules: Arc<Rules>,
}

impl Proxy {
    /// The proxy of this process. Its broker has few tests, whose timeouts are short, so they can read
    /// its transaction log and its offset log to the end.
    pub(crate) fn shared() -> &'static Self {
        static SHARED: OnceLock<Proxy> = OnceLock::new();
        SHARED.get_or_init(Self::start)
    }

    fn start() -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").expect("a port for the proxy");
        let address = listener.local_addr().expect("its address");
        let kafka = Kafka::long_lived("proxied", &[], |launcher| launcher.start(Vec::new(), &[]));
        let broker: SocketAddr = kafka.bootstrap().parse().expect("one address");
        let mut redirects = Redirects::default();
        redirects.add(broker, address);
        let rules = Arc::new(Rules {
            state: Mutex::default(),
            changed: Condvar::new(),
            broker,
            redirects,
        });
        let theirs = Arc::clone(&rules);
        // The thread runs until the process exits.
        thread::spawn(move || {
            for client in listener.incoming().flatten() {
                if let Ok(broker) = TcpStream::connect(broker) {
                    connect(&theirs, client, broker).expect("a second handle of a connection");
                }
            }
        });
        Self {
            kafka: kafka.through(address.to_string()),
            rules,
        }
    }

    /// Injects a fault for clients whose id contains `client`, until the result is dropped.
    pub(crate) fn fault(&self, client: &str, fault: Fault) -> FaultGuard {
        let mut state = self.rules.lock();
        state.last += 1;
        let number = state.last;
        state.open.insert(
            number,
            Rule {
                client: client.to_owned(),
                fault,
                met: 0,
            },
        );
        FaultGuard {
            rules: Arc::clone(&self.rules),
            number,
        }
    }

    /// Shows the requests of clients whose id contains `client` to an interceptor.
    pub(crate) fn intercept<T: Interceptor>(
        &self,
        client: &str,
        interceptor: T,
    ) -> Intercepting<T> {
        let interceptor = Arc::new(Mutex::new(interceptor));
        let weak = Arc::<Mutex<T>>::downgrade(&interceptor);
        let mut state = self.rules.lock();
        state.interceptors.insert(client.to_owned(), weak);
        Intercepting(interceptor)
    }

    /// The API keys of the requests that these clients have sent, in order.
    pub(crate) fn asked(&self, client: &str) -> Vec<i16> {
        self.rules
            .lock()
            .asked
            .get(client)
            .cloned()
            .unwrap_or_default()
    }
}

impl FaultGuard {
    /// How often the fault was applied.
    pub(crate) fn hits(&self) -> usize {
        self.rules
            .lock()
            .open
            .get(&self.number)
            .map_or(0, |rule| rule.met)
    }
}

impl Drop for FaultGuard {
    fn drop(&mut self) {
        self.rules.lock().open.remove(&self.number);
        self.rules.changed.notify_all();
    }
}

impl Rules {
    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().expect("nobody panics with it")
    }

    /// The fault for a client, with its number.
    fn of(&self, client: &str) -> Option<(u64, Fault)> {
        let state = self.lock();
        let found = state
            .open
            .iter()
            .find(|(_, rule)| client.contains(&rule.client));
        found.map(|(number, rule)| (*number, rule.fault))
    }

    fn intercept(&self, request: &mut Request) -> Verdict {
        let interceptor = self
            .lock()
            .interceptors
            .iter()
            .filter(|(client, _)| request.client_id.contains(*client))
            .find_map(|(_, interceptor)| interceptor.upgrade());
        interceptor.map_or(Verdict::Forward, |interceptor| {
            let mut interceptor = interceptor.lock().expect("it has not panicked");
            interceptor.on_request(request, self.broker)
        })
    }

    fn meet(&self, number: u64) {
        if let Some(rule) = self.lock().open.get_mut(&number) {
            rule.met += 1;
        }
    }

    fn wait_until_over(&self, number: u64) {
        let over = self
            .changed
            .wait_while(self.lock(), |state| state.open.contains_key(&number));
        drop(over.expect("nobody panics with it"));
    }
}

/// The responses to drop or delay on one connection, by correlation id.
type Awaited = Mutex<BTreeMap<i32, (u64, Fault)>>;

fn connect(rules: &Arc<Rules>, client: TcpStream, broker: TcpStream) -> io::Result<()> {
    client.set_nodelay(true)?;
    broker.set_nodelay(true)?;
    let awaited = Arc::new(Awaited::default());
    let to_broker = broker.try_clone()?;
    let to_client = Arc::new(Mutex::new(client.try_clone()?));
    let ours = Arc::clone(rules);
    let theirs = Arc::clone(&awaited);
    thread::spawn(move || {
        let ended = requests(&ours, &theirs, &client, &to_broker);
        close(&client, &to_broker, ended);
    });
    let rules = Arc::clone(rules);
    thread::spawn(move || {
        let ended = answers(&rules, &awaited, &broker, &to_client);
        close(
            &to_client.lock().expect("nobody panics with it"),
            &broker,
            ended,
        );
    });
    Ok(())
}

/// Closes both sides after either has closed.
fn close(client: &TcpStream, broker: &TcpStream, _ended: io::Result<()>) {
    let _gone = client.shutdown(Shutdown::Both);
    let _gone = broker.shutdown(Shutdown::Both);
}

fn requests(
    rules: &Rules,
    awaited: &Awaited,
    mut client: &TcpStream,
    mut broker: &TcpStream,
) -> io::Result<()> {
    loop {
        let mut request = Request::read(&mut client)?;
        rules
            .lock()
            .asked
            .entry(request.client_id.clone())
            .or_default()
            .push(request.api);
        match rules.intercept(&mut request) {
            Verdict::Forward => {}
            Verdict::Drop => continue,
            Verdict::Disconnect => return Ok(()),
        }
        let fault = rules
            .of(&request.client_id)
            .filter(|(_, fault)| fault.applies_to(request.api));
        match fault {
            Some((number, Fault::LoseRequest | Fault::LoseApis(_) | Fault::LoseAll)) => {
                rules.meet(number);
                continue;
            }
            Some((number, fault @ (Fault::LoseAnswer | Fault::HoldAnswer | Fault::NoBrokers))) => {
                awaited
                    .lock()
                    .expect("nobody panics with it")
                    .insert(request.correlation, (number, fault));
            }
            Some((number, Fault::HoldAll)) => {
                rules.meet(number);
                rules.wait_until_over(number);
            }
            None => {}
        }
        request.write(&mut broker)?;
    }
}

fn answers(
    rules: &Arc<Rules>,
    awaited: &Awaited,
    mut broker: &TcpStream,
    client: &Arc<Mutex<TcpStream>>,
) -> io::Result<()> {
    loop {
        let mut frame = read_frame(&mut broker)?;
        rules.redirects.apply(&mut frame);
        let correlation = Fields::of(&frame).i32().unwrap_or_default();
        let fault = awaited
            .lock()
            .expect("nobody panics with it")
            .remove(&correlation);
        match fault {
            None | Some((_, Fault::HoldAll)) => {
                write_frame(&mut *client.lock().expect("nobody panics with it"), &frame)?
            }
            Some((
                number,
                Fault::LoseRequest | Fault::LoseAnswer | Fault::LoseApis(_) | Fault::LoseAll,
            )) => rules.meet(number),
            Some((number, Fault::NoBrokers)) => {
                rules.meet(number);
                write_frame(
                    &mut *client.lock().expect("nobody panics with it"),
                    &without_brokers(&frame),
                )?;
            }
            Some((number, Fault::HoldAnswer)) => {
                rules.meet(number);
                let rules = Arc::clone(rules);
                let client = Arc::clone(client);
                thread::spawn(move || {
                    rules.wait_until_over(number);
                    // The client may have disconnected.
                    let _gone =
                        write_frame(&mut *client.lock().expect("nobody panics with it"), &frame);
                });
            }
        }
    }
}

/// Removes the broker from a compact metadata response. It must list one broker, at `127.0.0.1` and
/// without a rack.
fn without_brokers(answer: &[u8]) -> Vec<u8> {
    let head = &answer[..9];
    let cluster_id = &answer[30..53];
    let topics = &answer[57..];
    [head, &[1], cluster_id, &(-1_i32).to_be_bytes(), topics].concat()
}
