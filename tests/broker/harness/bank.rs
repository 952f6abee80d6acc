//! A service behind HTTP that is not idempotent: every payment that it takes is an effect. It can be asked about an operation,
//! it can be away in several ways, and it mistreats a payment as the payment's value says.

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
use crate::server::{Seen, bytes, request};

/// The payment is applied and answered with its value.
pub(crate) const SOUND: &str = "sound";
/// It is applied and never answered.
pub(crate) const HANGS: &str = "hangs";
/// It is applied, and the connection reset.
pub(crate) const RESETS: &str = "resets";
/// It is applied, and the answer ends within its body.
pub(crate) const CUTS: &str = "cuts";
/// At its first attempt the connection is reset, and nothing is applied.
pub(crate) const DROPS: &str = "drops";
/// Its first attempt is answered with 409.
pub(crate) const CONFLICTS: &str = "conflicts";

/// "Not applied" must be final. So a verify waits until the bank's one thread has read what lay in other connections.
const SETTLE: Duration = Duration::from_millis(20);

/// How the bank is away.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Outage {
    /// Its connections are closed, and new ones refused.
    Refused,
    /// Everything is answered with 503.
    Unavailable,
    /// Payments are applied, and nothing is answered.
    Silent,
}

/// One request.
#[derive(Clone, Debug)]
pub(crate) struct Call {
    /// Milliseconds since the epoch.
    pub(crate) at: i64,
    pub(crate) operation: String,
    /// `None`: it is a verify.
    pub(crate) attempt: Option<u32>,
}

/// What the bank knows.
#[derive(Debug, Default)]
pub(crate) struct Books {
    pub(crate) calls: Vec<Call>,
    /// By operation: the value of each payment that was applied.
    pub(crate) effects: BTreeMap<String, Vec<String>>,
    /// The value of each payment that a verify was told of.
    pub(crate) confirmed: Vec<String>,
    outage: Option<Outage>,
}

/// A running bank, until it is dropped.
#[derive(Debug)]
pub(crate) struct Bank {
    books: Arc<Mutex<Books>>,
    /// Never listens: it keeps the port while connections are refused.
    port: TcpSocket,
    listening: Option<JoinHandle<()>>,
    runtime: Runtime,
}

impl Bank {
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
        bank.come_back();
        bank
    }

    pub(crate) fn url(&self) -> String {
        format!("http://{}/pay", self.port.local_addr().unwrap())
    }

    /// The handler's key `verify` for it.
    pub(crate) fn verify(&self) -> String {
        format!("verify = {{ url = \"{}/{{operation-id}}\" }}", self.url())
    }

    pub(crate) fn go_away(&mut self, outage: Outage) {
        self.books.lock().unwrap().outage = Some(outage);
        if let Some(listening) = self.listening.take_if(|_| outage == Outage::Refused) {
            listening.abort();
        }
    }

    pub(crate) fn come_back(&mut self) {
        self.books.lock().unwrap().outage = None;
        self.listening.get_or_insert_with(|| {
            let _within = self.runtime.enter();
            let listener = bound(self.port.local_addr().unwrap())
                .listen(1024)
                .expect("listen");
            let books = Arc::clone(&self.books);
            tokio::spawn(async move {
                // They end with this task.
                let mut connections = JoinSet::new();
                loop {
                    let (stream, _) = listener.accept().await.expect("a connection");
                    connections.spawn(converse(stream, Arc::clone(&books)));
                }
            })
        });
    }

    pub(crate) fn look<T>(&self, at: impl FnOnce(&Books) -> T) -> T {
        at(&self.books.lock().unwrap())
    }

    /// How many operations have had an effect.
    pub(crate) fn applied(&self) -> usize {
        self.look(|books| books.effects.len())
    }

    /// So many operations have had an effect, and none has had two.
    #[track_caller]
    pub(crate) fn assert_applied_once(&self, count: usize) {
        let mut effects = self.look(|books| books.effects.clone());
        assert_eq!(effects.len(), count, "operations with an effect");
        effects.retain(|_, values| values.len() > 1);
        assert!(
            effects.is_empty(),
            "{} applied again, such as {:?}",
            effects.len(),
            effects.first_key_value()
        );
    }

    /// For each call from `since` on: when it came, and how many came within `span` milliseconds from then.
    pub(crate) fn windows(&self, since: i64, span: i64) -> Vec<(i64, usize)> {
        let times: Vec<i64> = self.look(|books| {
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

async fn converse(mut stream: TcpStream, books: Arc<Mutex<Books>>) -> std::io::Result<()> {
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

impl Books {
    fn pay(&mut self, seen: &Seen) -> Reply {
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
            (None, None) => Reply::Whole(404, String::new()),
            (None, Some(values)) => {
                self.confirmed.push(values[0].clone());
                Reply::Whole(200, values[0].clone())
            }
        }
    }
}
