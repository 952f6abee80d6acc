//! A schema registry stub with injectable faults, and encoders of Confluent's wire format.
//!
//! It is apart from `redrive-testkit` so that the codec's tests build without librdkafka.
#![allow(clippy::unwrap_used, reason = "a test may panic")]

use std::collections::BTreeMap;
use std::io::{BufRead, BufReader, Read, Write};
use std::net::TcpListener;
use std::sync::{Arc, Mutex, MutexGuard};
use std::thread;

use rustls::{ServerConfig, ServerConnection, StreamOwned};
use serde_json::{Value, json};

/// Encodes a value in the Confluent wire format.
pub fn framed(id: u32, body: &[u8]) -> Vec<u8> {
    [&[0], id.to_be_bytes().as_slice(), body].concat()
}

/// Encodes an Avro `long`.
pub fn long(number: i64) -> Vec<u8> {
    let mut rest = (number << 1).cast_unsigned() ^ (number >> 63).cast_unsigned();
    let mut bytes = Vec::new();
    while rest > 0 || bytes.is_empty() {
        bytes.push(u8::try_from(rest & 0x7f).unwrap() | if rest > 0x7f { 0x80 } else { 0 });
        rest >>= 7;
    }
    bytes
}

/// Encodes an Avro `string` or `bytes`.
pub fn counted(bytes: impl AsRef<[u8]>) -> Vec<u8> {
    [
        long(bytes.as_ref().len().try_into().unwrap()),
        bytes.as_ref().to_vec(),
    ]
    .concat()
}

/// A fault that replaces the stub's normal response.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fault {
    /// This status with a registry's error body.
    Status(u16),
    /// This status with a proxy's error page.
    Page(u16),
    Hangs,
    CutsBody,
    Closes,
}

impl Fault {
    /// The faults that indicate an outage, not a problem with a schema.
    pub const OUTAGES: [Self; 11] = [
        Self::Status(401),
        Self::Status(403),
        Self::Status(429),
        Self::Status(500),
        Self::Status(503),
        Self::Page(404),
        Self::Page(200),
        Self::Page(302),
        Self::Hangs,
        Self::CutsBody,
        Self::Closes,
    ];
}

/// A registry that serves a configured response for each path.
#[derive(Clone, Debug)]
pub struct Stub {
    pub url: String,
    state: Arc<Mutex<State>>,
}

#[derive(Debug, Default)]
struct State {
    answers: BTreeMap<String, Value>,
    /// The current fault, and the number of requests until it ends.
    fault: Option<(Fault, usize)>,
    /// Path and `Authorization`.
    seen: Vec<(String, Option<String>)>,
}

impl Stub {
    pub fn start() -> Self {
        Self::listen(None)
    }

    /// Starts the stub. It serves HTTPS if `tls` is given.
    pub fn listen(tls: Option<Arc<ServerConfig>>) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let host = if tls.is_some() {
            "https://localhost"
        } else {
            "http://127.0.0.1"
        };
        let stub = Self {
            url: format!("{host}:{}", listener.local_addr().unwrap().port()),
            state: Arc::default(),
        };
        let serving = stub.clone();
        thread::spawn(move || {
            for stream in listener.incoming().flatten() {
                let stub = serving.clone();
                let tls = tls.clone();
                thread::spawn(move || match tls {
                    Some(tls) => stub.serve(StreamOwned::new(
                        ServerConnection::new(tls).unwrap(),
                        stream,
                    )),
                    None => stub.serve(stream),
                });
            }
        });
        stub
    }

    /// Serves an Avro schema under `id`.
    pub fn has(&self, id: u32, schema: &str) {
        self.answers(&format!("/schemas/ids/{id}"), json!({ "schema": schema }));
    }

    /// A path that ends with `?subject=NAME` applies only to requests with that parameter.
    pub fn answers(&self, path: &str, body: Value) {
        self.state().answers.insert(path.to_owned(), body);
    }

    pub fn fails(&self, fault: Fault) {
        self.fails_for(fault, usize::MAX);
    }

    pub fn fails_for(&self, fault: Fault, requests: usize) {
        self.state().fault = Some((fault, requests));
    }

    pub fn recover(&self) {
        self.state().fault = None;
    }

    /// Path and `Authorization` of every request so far.
    pub fn seen(&self) -> Vec<(String, Option<String>)> {
        self.state().seen.clone()
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap()
    }

    /// Serves one request that has no body.
    fn serve(&self, stream: impl Read + Write) -> Option<()> {
        let mut stream = BufReader::new(stream);
        let head: Vec<String> = (&mut stream)
            .lines()
            .map_while(Result::ok)
            .take_while(|line| !line.is_empty())
            .collect();
        let path = head.first()?.split([' ', '?']).nth(1)?;
        let mut state = self.state();
        state.seen.push((
            path.to_owned(),
            head.iter()
                .find_map(|line| Some(line.strip_prefix("authorization: ")?.to_owned())),
        ));
        let fault = state
            .fault
            .filter(|(_, left)| *left > 0)
            .map(|(fault, _)| fault);
        state
            .fault
            .iter_mut()
            .for_each(|(_, left)| *left = left.saturating_sub(1));
        let subject = head
            .first()?
            .split([' ', '?', '&'])
            .find(|part| part.starts_with("subject="));
        let for_subject =
            subject.and_then(|subject| state.answers.get(&format!("{path}?{subject}")));
        let known = for_subject
            .or_else(|| state.answers.get(path))
            .map(Value::to_string);
        drop(state);
        let error = |code: u32| json!({ "error_code": code, "message": "made up" }).to_string();
        let (status, body) = match (fault, known) {
            (Some(Fault::Hangs), _) => return stream.read_to_end(&mut Vec::new()).ok().map(drop),
            (Some(Fault::Closes), _) => return None,
            (Some(Fault::Page(status)), _) => (status, "<html>default backend</html>".to_owned()),
            (Some(Fault::Status(404)), _) | (None | Some(Fault::CutsBody), None) => {
                (404, error(40403))
            }
            (Some(Fault::Status(status)), _) => (status, error(u32::from(status) * 100 + 1)),
            (None | Some(Fault::CutsBody), Some(body)) => (200, body),
        };
        let answer = format!(
            "HTTP/1.1 {status} Said\r\nconnection: close\r\ncontent-length: {}\r\n\r\n{body}",
            body.len()
        );
        let sent = answer.len() - if fault == Some(Fault::CutsBody) { 5 } else { 0 };
        stream
            .get_mut()
            .write_all(answer.as_bytes().split_at(sent).0)
            .and_then(|()| stream.get_mut().flush())
            .ok()
    }
}
