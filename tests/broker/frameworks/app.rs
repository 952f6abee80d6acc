//! Runs a handler of `tests/third-party/frameworks` on a port that stays the same across restarts.

use std::net::{Ipv4Addr, SocketAddr, TcpStream};
use std::process::{Command, Stdio};
use std::time::Duration;

use tempfile::{NamedTempFile, TempDir};
use tokio::net::TcpSocket;

use super::journal::Journal;
use crate::binary::{Binary, CapturedLog};
use crate::port;
use crate::process::eventually;
use crate::size;

pub(super) const FOLDER: &str =
    concat!(env!("CARGO_MANIFEST_DIR"), "/tests/third-party/frameworks");

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Framework {
    Express,
    /// Express with a handler that fails on request and keeps a [`Journal`].
    ExpressFailing,
    /// Express with a REST API that fails some calls and loses some responses.
    ExpressRest,
    /// On uvicorn.
    FastApi,
    /// FastAPI with a handler for batches. It ignores the time per call.
    FastApiBatches,
    /// On gunicorn.
    Flask,
    /// Python's `http.server`. It ignores the time per call.
    HttpServer,
}

impl Framework {
    /// How many calls the server handles at once, up to 64.
    pub(super) const fn parallel_calls(self) -> usize {
        match self {
            Self::Express | Self::ExpressFailing | Self::ExpressRest | Self::HttpServer => 64,
            // The size of the thread pool for endpoints that are not `async`.
            Self::FastApi | Self::FastApiBatches => 40,
            Self::Flask => 1,
        }
    }

    /// Records per second that the server can sustain; in the gate, also on a busy machine.
    pub(super) fn load(self) -> usize {
        match self {
            Self::Express
            | Self::ExpressFailing
            | Self::ExpressRest
            | Self::FastApi
            | Self::FastApiBatches => size::either(30, 500),
            Self::Flask | Self::HttpServer => size::either(30, 50),
        }
    }

    /// Keeps the server busy at [`Self::load`], so that a restart interrupts calls.
    pub(super) fn time_per_call_under_load(self) -> Duration {
        match self {
            Self::Express
            | Self::ExpressFailing
            | Self::ExpressRest
            | Self::FastApi
            | Self::FastApiBatches => Duration::from_millis(size::either(100, 30)),
            Self::Flask | Self::HttpServer => Duration::from_millis(10),
        }
    }
}

/// A handler application. Its processes are killed when it is dropped.
pub(super) struct App {
    framework: Framework,
    time_per_call: Duration,
    /// Bound but never listening, so that no other test gets the port while the server is down.
    reserved: TcpSocket,
    /// The last one accepts connections. Earlier ones may still be shutting down.
    servers: Vec<Binary>,
    /// gunicorn creates its control socket here.
    home: TempDir,
    journal: NamedTempFile,
}

impl App {
    /// Reserves a port. Nothing listens before [`Self::start`].
    pub(super) fn new(framework: Framework, time_per_call: Duration) -> Self {
        let reserved = port::reserve(Ipv4Addr::UNSPECIFIED);
        Self {
            framework,
            time_per_call,
            reserved,
            servers: Vec::new(),
            home: TempDir::new().unwrap(),
            journal: NamedTempFile::new().unwrap(),
        }
    }

    pub(super) fn address(&self) -> SocketAddr {
        (Ipv4Addr::LOCALHOST, self.port()).into()
    }

    pub(super) fn url(&self) -> String {
        format!("http://127.0.0.1:{}/orders", self.port())
    }

    /// Starts a server and waits until it listens.
    pub(super) fn start(&mut self) {
        let log = self.spawn();
        eventually("the handler listens", || {
            assert!(
                !self.has_exited(),
                "{:?} exited; was `scripts/setup test` run?\n{}",
                self.framework,
                log.contents()
            );
            self.listens()
        });
    }

    /// Starts a server without waiting for it, and returns its stderr.
    pub(super) fn spawn(&mut self) -> CapturedLog {
        let (log, stderr) = CapturedLog::capture();
        let server = Binary::spawn(self.command().stderr(stderr), None);
        self.servers.push(server);
        log
    }

    pub(super) fn has_exited(&mut self) -> bool {
        !self.servers.last_mut().expect("a server").is_running()
    }

    pub(super) fn journal(&self) -> Journal {
        Journal::read(self.journal.path())
    }

    /// Sends SIGTERM, and starts the next server as soon as the port is free.
    pub(super) fn restart(&mut self) {
        self.servers.last().expect("a running server").terminate();
        eventually("the handler stops listening", || !self.listens());
        self.start();
    }

    /// Sends SIGKILL to every server and its worker processes.
    pub(super) fn kill(&mut self) {
        self.kill_processes();
        eventually("the handler stops listening", || !self.listens());
    }

    fn kill_processes(&mut self) {
        for mut server in self.servers.drain(..) {
            if !server.is_running() {
                continue;
            }
            let children = Command::new("pgrep")
                .args(["-P", &server.id().to_string()])
                .output();
            // The parent goes first, or gunicorn would replace its worker.
            server.kill();
            for child in String::from_utf8_lossy(&children.expect("run pgrep").stdout).lines() {
                // It may have exited already.
                let _ = Command::new("kill").args(["-KILL", child]).output();
            }
        }
    }

    fn command(&self) -> Command {
        let port = self.port().to_string();
        let venv = |program: &str| format!("{FOLDER}/.venv/bin/{program}");
        let mut command = Command::new(match self.framework {
            Framework::Express | Framework::ExpressFailing | Framework::ExpressRest => {
                "node".to_owned()
            }
            Framework::FastApi
            | Framework::FastApiBatches
            | Framework::Flask
            | Framework::HttpServer => venv("python"),
        });
        match self.framework {
            Framework::Express => command
                .arg(format!("{FOLDER}/express_app.js"))
                .env("PORT", port),
            Framework::ExpressFailing => command
                .arg(format!("{FOLDER}/failing_app.js"))
                .env("JOURNAL", self.journal.path())
                .env("PORT", port),
            Framework::ExpressRest => command
                .arg(format!("{FOLDER}/rest_app.js"))
                .env("PORT", port),
            Framework::FastApi => {
                command.args(["-m", "uvicorn", "fastapi_app:app", "--port", &port])
            }
            Framework::FastApiBatches => {
                command.args(["-m", "uvicorn", "batch_app:app", "--port", &port])
            }
            Framework::Flask => command
                .args(["-m", "gunicorn", "flask_app:app"])
                .arg(format!("-b127.0.0.1:{port}")),
            Framework::HttpServer => command.args(["-m", "http_server_app"]).env("PORT", port),
        };
        if self.framework == Framework::Flask {
            command
                .env("HOME", self.home.path())
                .env("XDG_RUNTIME_DIR", self.home.path());
        }
        command
            .env("WORK_MS", self.time_per_call.as_millis().to_string())
            .env("PYTHONPATH", FOLDER);
        command.stdin(Stdio::null()).stdout(Stdio::null());
        command
    }

    fn port(&self) -> u16 {
        self.reserved.local_addr().unwrap().port()
    }

    fn listens(&self) -> bool {
        TcpStream::connect((Ipv4Addr::LOCALHOST, self.port())).is_ok()
    }
}

impl Drop for App {
    fn drop(&mut self) {
        self.kill_processes();
    }
}
