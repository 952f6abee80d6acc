//! A non-idempotent HTTP payment service: every accepted payment has an effect. It supports verify
//! requests and several kinds of outage. A payment's value selects how the service misbehaves.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use percent_encoding::percent_decode_str;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpSocket, TcpStream};
use tokio::runtime::{Builder, Runtime};
use tokio::task::{JoinHandle, JoinSet};

use crate::handler::now;
use crate::server::{RecordedRequest, bytes, request};

/// The payment is applied and answered with its value.
pub(crate) const SUCCEEDS: &str = "sound";
/// The payment is applied and gets no response.
pub(crate) const HANGS: &str = "hangs";
/// The payment is applied and the connection is reset.
pub(crate) const RESETS: &str = "resets";
/// The payment is applied and the response body is truncated.
pub(crate) const CUTS: &str = "cuts";
/// The first attempt gets a connection reset and is not applied.
pub(crate) const DROPS: &str = "drops";
/// The first attempt gets a 409 response.
pub(crate) const CONFLICTS: &str = "conflicts";

/// "Not applied" must be final, so a verify request waits until the service's only thread has read
/// its other connections.
const SETTLE: Duration = Duration::from_millis(20);

/// A kind of outage.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Outage {
    /// Open connections are closed and new ones are refused.
    Refused,
    /// Every request gets a 503 response.
    Unavailable,
    /// Payments are applied, but no request gets a response.
    Silent,
}

/// One request.
#[derive(Clone, Debug)]
pub(crate) struct Call {
    /// Milliseconds since the epoch.
    pub(crate) at: i64,
    pub(crate) operation: String,
    /// `None` for a verify request.
    pub(crate) attempt: Option<u32>,
}

/// The service's records of calls and payments.
#[derive(Debug, Default)]
pub(crate) struct PaymentLog {
    pub(crate) calls: Vec<Call>,
    /// The values of the applied payments, by operation id.
    pub(crate) effects: BTreeMap<String, Vec<String>>,
    /// The values of the payments that a verify response confirmed.
    pub(crate) confirmed: Vec<String>,
    outage: Option<Outage>,
}

/// A running service. It stops on drop.
#[derive(Debug)]
pub(crate) struct PaymentService {
    books: Arc<Mutex<PaymentLog>>,
    /// A socket that never listens. It reserves the port while connections are refused.
    port: TcpSocket,
    listening: Option<JoinHandle<()>>,
    runtime: Runtime,
}

impl PaymentService {
    pub(crate) fn open() -> Self {
        let runtime = Builder::new_multi_thread()
            .worker_threads(1)
            .enable_all()
            .build()
            .expect("a runtime");
        let port = bound(([127, 0, 0, 1], 0).into());
        let mut bank = Self {
            books: Arc::default(),
            port,
            listening: None,
            runtime,
        };
        bank.end_outage();
        bank
    }

    pub(crate) fn url(&self) -> String {
        format!("http://{}/pay", self.port.local_addr().unwrap())
    }

    /// The `verify` setting for a handler that calls this service.
    pub(crate) fn verify(&self) -> String {
        format!(
            "verify = {{ url = \"{}/{{operation-id}}\", not-applied = 410 }}",
            self.url()
        )
    }

    pub(crate) fn start_outage(&mut self, outage: Outage) {
        self.books.lock().unwrap().outage = Some(outage);
        if let Some(listening) = self.listening.take_if(|_| outage == Outage::Refused) {
            listening.abort();
        }
    }

    pub(crate) fn end_outage(&mut self) {
        self.books.lock().unwrap().outage = None;
        self.listening.get_or_insert_with(|| {
            let _within = self.runtime.enter();
            let listener = bound(self.port.local_addr().unwrap())
                .listen(1024)
                .expect("listen");
            let books = Arc::clone(&self.books);
            tokio::spawn(async move {
                // The connections are aborted with this task.
                let mut connections = JoinSet::new();
                loop {
                    let (stream, _) = listener.accept().await.expect("a connection");
                    connections.spawn(converse(stream, Arc::clone(&books)));
                }
            })
        });
    }

    pub(crate) fn inspect<T>(&self, at: impl FnOnce(&PaymentLog) -> T) -> T {
        at(&self.books.lock().unwrap())
    }

    /// How many operations have had an effect.
    pub(crate) fn applied(&self) -> usize {
        self.inspect(|books| books.effects.len())
    }

    /// Asserts that `count` operations were applied, each exactly once.
    #[track_caller]
    pub(crate) fn assert_applied_once(&self, count: usize) {
        let mut effects = self.inspect(|books| books.effects.clone());
        assert_eq!(effects.len(), count, "operations with an effect");
        effects.retain(|_, values| values.len() > 1);
        assert!(
            effects.is_empty(),
            "{} applied again, such as {:?}",
            effects.len(),
            effects.first_key_value()
        );
    }

    /// For each call from `since` on, its time and the number of calls in the following `span`
    /// milliseconds.
    pub(crate) fn windows(&self, since: i64, span: i64) -> Vec<(i64, usize)> {
        let times: Vec<i64> = self.inspect(|books| {
            books
                .calls
                .iter()
                .map(|call| call.at)
                .filter(|at| *at >= since)
                .collect()
        });
        let within = |(index, from): (usize, &i64)| {
            (
                *from,
                times[index..].partition_point(|at| *at < from + span),
            )
        };
        times.iter().enumerate().map(within).collect()
    }
}

fn bound(address: SocketAddr) -> TcpSocket {
    let socket = TcpSocket::new_v4().expect("a socket");
    socket.set_reuseport(true).expect("share the port");
    socket.bind(address).expect("bind the port");
    socket
}

enum Reply {
    Whole(u16, String),
    Cut(String),
    Reset,
    Never,
}

async fn converse(mut stream: TcpStream, books: Arc<Mutex<PaymentLog>>) -> std::io::Result<()> {
    let mut buffer = Vec::new();
    while let Some(seen) = request(&mut stream, &mut buffer, 0).await {
        let reply = match seen
            .line
            .strip_prefix("GET /pay/")
            .and_then(|rest| rest.split(' ').next())
        {
            Some(operation) => {
                tokio::time::sleep(SETTLE).await;
                books
                    .lock()
                    .unwrap()
                    .verify(&percent_decode_str(operation).decode_utf8_lossy())
            }
            None => books.lock().unwrap().pay(&seen),
        };
        match reply {
            Reply::Whole(status, body) => {
                stream
                    .write_all(&bytes(status, &[], body.as_bytes()))
                    .await?
            }
            Reply::Cut(body) => {
                let whole = bytes(200, &[], body.as_bytes());
                return stream.write_all(&whole[..whole.len() - 1]).await;
            }
            Reply::Reset => return stream.set_zero_linger(),
            Reply::Never => return stream.read_to_end(&mut buffer).await.map(drop),
        }
    }
    Ok(())
}

impl PaymentLog {
    fn pay(&mut self, seen: &RecordedRequest) -> Reply {
        let operation = seen.header("idempotency-key").unwrap().to_owned();
        let attempt = seen.header("redrive-attempt").unwrap().parse().unwrap();
        let value = String::from_utf8(seen.body.clone()).unwrap();
        self.calls.push(Call {
            at: now(),
            operation: operation.clone(),
            attempt: Some(attempt),
        });
        let reply = match (self.outage, value.split(' ').next().unwrap(), attempt) {
            (Some(Outage::Refused), ..) | (None, DROPS, 1) => return Reply::Reset,
            (Some(Outage::Unavailable), ..) => return Reply::Whole(503, String::new()),
            (None, CONFLICTS, 1) => return Reply::Whole(409, String::new()),
            (Some(Outage::Silent), ..) | (None, HANGS, _) => Reply::Never,
            (None, RESETS, _) => Reply::Reset,
            (None, CUTS, _) => Reply::Cut(value.clone()),
            (None, ..) => Reply::Whole(200, value.clone()),
        };
        self.effects.entry(operation).or_default().push(value);
        reply
    }

    fn verify(&mut self, operation: &str) -> Reply {
        self.calls.push(Call {
            at: now(),
            operation: operation.to_owned(),
            attempt: None,
        });
        match (self.outage, self.effects.get(operation)) {
            (Some(Outage::Refused), _) => Reply::Reset,
            (Some(Outage::Unavailable), _) => Reply::Whole(503, String::new()),
            (Some(Outage::Silent), _) => Reply::Never,
            (None, None) => Reply::Whole(410, String::new()),
            (None, Some(values)) => {
                self.confirmed.push(values[0].clone());
                Reply::Whole(200, values[0].clone())
            }
        }
    }
}
