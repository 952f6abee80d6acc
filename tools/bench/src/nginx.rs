//! An nginx that responds with 204: the cheapest real HTTP handler.

use std::cell::Cell;
use std::time::Duration;
use std::{fs, thread};

use anyhow::{Context, Result, ensure};
use redrive_testkit::process::{Process, log_tail};
use tempfile::TempDir;

use crate::probe::Probes;
use crate::process::{cpu_seconds, now};
use crate::stage::{Bench, Shape, TIMEOUT};
use crate::tool::Tool;

const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// One nginx process. It is killed on drop.
pub(crate) struct Nginx {
    process: Process,
    status: Probes,
    /// nginx counts the requests for its status too.
    status_requests: Cell<u32>,
    _folder: TempDir,
}

impl Nginx {
    pub(crate) fn start(stage: &Bench) -> Result<Self> {
        let folder = tempfile::tempdir_in(&stage.folder).context("making a folder")?;
        let status = Probes::on_free_port();
        // Only root may create the default folders for temporary files.
        let config = format!(
            "daemon off; master_process off; pid nginx.pid; error_log stderr;
            events {{ worker_connections 1024; }}
            http {{
                access_log off; keepalive_requests 1000000000; client_max_body_size 0;
                client_body_temp_path tmp; proxy_temp_path tmp; fastcgi_temp_path tmp;
                scgi_temp_path tmp; uwsgi_temp_path tmp;
                server {{
                    listen {};
                    location / {{ return 204; }}
                    location = /status {{ stub_status; }}
                }}
            }}",
            status.address()
        );
        fs::write(folder.path().join("nginx.conf"), config).context("writing nginx.conf")?;
        let mut command = Tool::NGINX.command()?;
        command.args(["-c", "nginx.conf", "-p"]).arg(folder.path());
        let log = folder.path().join("log");
        let begun = now();
        let mut process = Process::spawn(command.stderr(fs::File::create(&log)?))?;
        while status.ask("/status").is_none() {
            ensure!(
                process.try_wait()?.is_none() && begun.elapsed() < TIMEOUT,
                "nginx does not start\n{}",
                log_tail(&log, 15).join("\n")
            );
            thread::sleep(POLL_INTERVAL);
        }
        Ok(Self {
            process,
            status,
            status_requests: Cell::new(1),
            _folder: folder,
        })
    }

    pub(crate) fn url(&self) -> String {
        format!("http://{}/orders", self.status.address())
    }

    /// A topology that calls this handler and has no output.
    pub(crate) fn shape(&self) -> Shape {
        Shape {
            url: Some(self.url()),
            has_output: false,
            ..Shape::default()
        }
    }

    pub(crate) fn cpu_seconds(&self) -> Result<f64> {
        cpu_seconds(self.process.id())
    }

    /// The number of calls since the start, by nginx's own count.
    pub(crate) fn calls(&self) -> Result<u32> {
        let status = self.status.ask("/status").context("nginx has stopped")?;
        self.status_requests.update(|requests| requests + 1);
        // The third line has the accepted connections, the handled connections and the requests.
        let line = status.text.lines().nth(2).unwrap_or_default();
        let requests = line.split_whitespace().nth(2).unwrap_or_default();
        let requests: u32 = requests
            .parse()
            .with_context(|| format!("reading nginx's status `{}`", status.text))?;
        Ok(requests.saturating_sub(self.status_requests.get()))
    }

    /// Waits until there were `wanted` calls, and checks that there were no more.
    pub(crate) fn wait_for(&self, wanted: u32) -> Result<()> {
        let mut calls = self.calls()?;
        let mut moved = now();
        while calls < wanted && moved.elapsed() < TIMEOUT {
            thread::sleep(POLL_INTERVAL);
            let latest = self.calls()?;
            if latest > calls {
                calls = latest;
                moved = now();
            }
        }
        ensure!(
            calls == wanted,
            "nginx had `{calls}` calls for `{wanted}` records"
        );
        Ok(())
    }
}
