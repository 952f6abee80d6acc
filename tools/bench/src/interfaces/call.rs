//! Times one command or request, and checks its result.

use std::thread;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use serde::Deserialize;
use serde_json::Value;

use super::deployment::Deployment;
use crate::command::timed_command;
use crate::probe::Probes;
use crate::process::{Measured, now};
use crate::report::Figure::{PeakRssMb, Seconds};
use crate::report::Run;
use crate::stage::{TIMEOUT, Topic};

const POLL_INTERVAL: Duration = Duration::from_millis(50);

#[derive(Deserialize)]
#[serde(deny_unknown_fields, rename_all = "kebab-case")]
pub(super) struct CommandRow {
    /// The default is `run`.
    name: Option<String>,
    run: String,
    #[serde(default)]
    max_exit: i32,
    count: Option<Count>,
    // The goals, for the larger size.
    pub(super) max_seconds: Option<f64>,
    pub(super) max_mb: Option<f64>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Request {
    /// The default is `send`.
    name: Option<String>,
    send: String,
    /// Makes it a POST.
    body: Option<String>,
    /// Whether it goes to `http.listen` instead of the admin port.
    #[serde(default)]
    public: bool,
    count: Option<Count>,
}

/// A JSON pointer into the list of all printed documents, and the number or the length that must be there.
#[derive(Deserialize)]
struct Count(String, String);

/// A worker or `redrive page`, with both listeners.
pub(super) struct Server {
    pub(super) process: Measured,
    public: Probes,
    admin: Probes,
    headers: String,
}

impl CommandRow {
    pub(super) fn name(&self) -> &str {
        self.name.as_ref().unwrap_or(&self.run)
    }

    pub(super) fn time(&self, deployment: &Deployment<'_>, app: &Topic<'_>) -> Result<Run> {
        let empty = tempfile::tempdir_in(&deployment.stage.folder)?;
        let mut command = deployment.command(&self.run, app);
        if self.count.is_some() {
            command.arg("--output=json");
        }
        // `init` writes into the current directory.
        command.current_dir(empty.path());
        let ended = timed_command(deployment.stage, command)?;
        ensure!(
            ended
                .status
                .code()
                .is_some_and(|code| code <= self.max_exit),
            "`{}` ended with {}\n{:.2000}\n{:.2000}",
            self.run,
            ended.status,
            ended.stderr,
            ended.stdout
        );
        if let Some(count) = &self.count {
            let checked = count.check(&ended.stdout, deployment);
            checked.with_context(|| format!("`{}`", self.run))?;
        }
        Ok(ended.run)
    }
}

impl Request {
    pub(super) fn plain_get(path: &str) -> Self {
        Self {
            name: None,
            send: path.to_owned(),
            body: None,
            public: false,
            count: None,
        }
    }

    pub(super) fn name(&self) -> &str {
        self.name.as_ref().unwrap_or(&self.send)
    }

    pub(super) fn row(&self) -> String {
        format!("{} {}", self.method(), self.name())
    }

    const fn method(&self) -> &'static str {
        if self.body.is_some() { "POST" } else { "GET" }
    }
}

impl Count {
    fn check(&self, printed: &str, deployment: &Deployment<'_>) -> Result<()> {
        let Self(pointer, expected) = self;
        let documents = serde_json::Deserializer::from_str(printed).into_iter();
        let documents = Value::Array(documents.collect::<Result<_, _>>()?);
        let found = match documents.pointer(pointer) {
            Some(Value::Array(list)) => list.len().to_string(),
            Some(other) => other.to_string(),
            None => "nothing".to_owned(),
        };
        let expected = deployment.fill(expected);
        ensure!(
            found == expected,
            "expected {expected} at `{pointer}`, found {found}\n{printed:.2000}"
        );
        Ok(())
    }
}

impl Server {
    pub(super) fn start(deployment: &Deployment<'_>, words: &[&str]) -> Result<Self> {
        let stage = deployment.stage;
        let public = Probes::on_free_port();
        let admin = Probes::on_free_port();
        let mut command = stage.command(words, &deployment.app, public.address());
        command.env("ADMIN_LISTEN", admin.address());
        Ok(Self {
            process: Measured::start(command, public.clone(), &stage.folder)?,
            public,
            admin,
            headers: "Content-Type: application/json\r\n".to_owned(),
        })
    }

    pub(super) fn admin_address(&self) -> &str {
        self.admin.address()
    }

    pub(super) fn sign_in(&mut self, deployment: &Deployment<'_>) -> Result<()> {
        let line = format!("sign-in --token --admin-listen={}", self.admin.address());
        let token = deployment.execute(&line)?;
        self.headers += &format!("Authorization: Bearer {}\r\n", token.trim());
        Ok(())
    }

    /// Repeats a request until it has the expected result.
    pub(super) fn wait_for(
        &mut self,
        request: &Request,
        deployment: &Deployment<'_>,
    ) -> Result<()> {
        let begun = now();
        while let Err(error) = self.send(request, deployment) {
            self.process.sample()?;
            ensure!(begun.elapsed() < TIMEOUT, error);
            thread::sleep(POLL_INTERVAL);
        }
        Ok(())
    }

    /// Sends the requests one after another. The peak RSS includes what earlier rows have left.
    pub(super) fn time(&self, requests: &[&Request], deployment: &Deployment<'_>) -> Result<Run> {
        self.process.reset_peak_rss()?;
        let took = requests.iter().map(|one| self.send(one, deployment));
        Ok(Run::from([
            (Seconds, took.sum::<Result<Duration>>()?.as_secs_f64()),
            (PeakRssMb, self.process.megabytes("VmHWM:")?),
        ]))
    }

    /// Returns the time until the end of the response.
    fn send(&self, request: &Request, deployment: &Deployment<'_>) -> Result<Duration> {
        let path = deployment.fill(&request.send);
        let line = if path.starts_with('/') {
            format!("{} {path}", request.method())
        } else {
            format!("{} /api/v1/pipelines/work/{path}", request.method())
        };
        let body = deployment.fill(request.body.as_deref().unwrap_or_default());
        let listener = if request.public {
            &self.public
        } else {
            &self.admin
        };
        let begun = now();
        let response = listener.call(&line, &self.headers, &body);
        let took = begun.elapsed();
        let response = response.with_context(|| format!("`{line}` got no response"))?;
        ensure!(
            response.status == 200,
            "`{line}` returned {}: {}",
            response.status,
            response.text
        );
        if let Some(count) = &request.count {
            let checked = count.check(&response.text, deployment);
            checked.with_context(|| format!("`{line}`"))?;
        }
        Ok(took)
    }
}
