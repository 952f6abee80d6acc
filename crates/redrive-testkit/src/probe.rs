//! A minimal HTTP client for the probes, metrics and admin routes of a running redrive.

use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::time::Duration;

use crate::size::wait_timeout;

/// The timeout of a GET request. It is short, so that a caller can poll a process that hangs.
const GET_TIMEOUT: Duration = Duration::from_secs(10);

/// The address of one of redrive's HTTP listeners.
#[derive(Clone, Debug)]
pub struct Probes(String);

/// An HTTP response.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ProbeResponse {
    pub status: u16,
    pub text: String,
}

impl Probes {
    /// Picks a free local port.
    pub fn on_free_port() -> Self {
        Self::at(crate::port::free_address())
    }

    pub fn at(address: SocketAddr) -> Self {
        Self(address.to_string())
    }

    pub fn address(&self) -> &str {
        &self.0
    }

    /// Sends a GET request. Returns `None` if there is no response.
    pub fn ask(&self, path: &str) -> Option<ProbeResponse> {
        self.exchange(&format!("GET {path}"), "", "", GET_TIMEOUT)
    }

    /// Sends a request. `what` is the method and path, and `headers` holds complete header lines.
    /// An admin route waits for the brokers, so this has the timeout of a test's longest wait.
    pub fn call(&self, what: &str, headers: &str, body: &str) -> Option<ProbeResponse> {
        self.exchange(what, headers, body, wait_timeout())
    }

    fn exchange(
        &self,
        what: &str,
        headers: &str,
        body: &str,
        timeout: Duration,
    ) -> Option<ProbeResponse> {
        let mut connection = TcpStream::connect(&self.0).ok()?;
        connection.set_read_timeout(Some(timeout)).ok()?;
        let framing = format!(
            "Host: {}\r\nConnection: close\r\nContent-Length: {}",
            self.0,
            body.len()
        );
        let request = format!("{what} HTTP/1.1\r\n{headers}{framing}\r\n\r\n{body}");
        connection.write_all(request.as_bytes()).ok()?;
        let mut answer = String::new();
        connection.read_to_string(&mut answer).ok()?;
        let (head, text) = answer.split_once("\r\n\r\n")?;
        let status = head.split(' ').nth(1)?.parse().ok()?;
        Some(ProbeResponse {
            status,
            text: text.to_owned(),
        })
    }

    /// Whether both the liveness and the readiness probe pass.
    pub fn are_healthy(&self) -> bool {
        self.responds_with("/live", 200, "") && self.responds_with("/ready", 200, "")
    }

    /// Whether the response has this status and its body contains `words`.
    pub fn responds_with(&self, path: &str, status: u16, words: &str) -> bool {
        self.ask(path)
            .is_some_and(|said| said.status == status && said.text.contains(words))
    }
}
