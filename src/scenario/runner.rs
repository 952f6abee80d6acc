//! Takes a scenario through its steps, until one fails.

use std::thread;
use std::time::Duration;

use bytes::Bytes;
use http_body_util::{BodyExt, Limited};
use tokio::runtime::Runtime;
use url::Url;

use super::expect::Difference;
use super::file::Scenario;
use super::report::{Failure, Report};
use super::responder::{Mode, ScriptedResponder};
use super::step::Step;
use super::timeline::Narrator;
use crate::driver::{self, Driver, DriverError, Force};
use crate::runtime::clock::Clock;
use redrive_core::config::options::DefaultId;
use redrive_handler::http::{client, format_error_chain};
use redrive_topology::model::{HttpHandler, Pipeline};

/// Why a scenario ends early.
#[derive(Debug)]
enum Stop {
    Differs(Vec<Difference>),
    Failed(String),
    /// The scenario cannot be run like this.
    Invalid(String),
}

struct Runner<'a> {
    driver: Driver,
    responder: ScriptedResponder<'a>,
    runtime: &'a Runtime,
    /// The real handler, if it is a server.
    server: Option<&'a HttpHandler>,
}

pub(crate) fn run(scenario: &Scenario, mode: Mode<'_>, runtime: &Runtime) -> Report {
    let mut pipeline = scenario.pipeline.clone();
    if mode.calls_user_code(&pipeline) {
        // Offsets start at 0 in every scenario, so only the timestamp tells their records apart.
        if matches!(pipeline.policy.default_id, DefaultId::Origin) {
            let scope = pipeline.group.clone();
            pipeline.policy.default_id = DefaultId::Unique { scope };
        }
        thread::sleep(Duration::from_millis(1));
    }
    let failure = match Runner::new(&pipeline, mode, runtime) {
        Ok(mut runner) => {
            let stop = runner.run(scenario).err();
            stop.map(|(line, stop)| runner.failure(scenario, line, &stop))
        }
        Err(why) => Some(Failure {
            invalid: true,
            differences: why.lines().map(str::to_owned).collect(),
            ..Failure::default()
        }),
    };
    Report {
        name: scenario.name.clone(),
        file: scenario.file.display().to_string(),
        passed: failure.is_none(),
        failure,
    }
}

impl<'a> Runner<'a> {
    fn new(pipeline: &'a Pipeline, mode: Mode<'_>, runtime: &'a Runtime) -> Result<Self, String> {
        let is_real = mode.calls_user_code(pipeline);
        driver::check_supported(pipeline).map_err(|error| error.to_string())?;
        let codecs = redrive_codec::build_all(std::slice::from_ref(pipeline));
        let codec = codecs
            .map_err(|error| format_error_chain(&error))?
            .remove(0);
        let responder = ScriptedResponder::new(pipeline, mode, codec.warnings(), runtime);
        let driver = Driver::new(pipeline, codec, Clock::start().now().wall);
        Ok(Self {
            responder: responder.map_err(|error| error.to_string())?,
            driver: driver.map_err(|error| error.to_string())?,
            runtime,
            server: if is_real {
                pipeline.handler.http()
            } else {
                None
            },
        })
    }

    /// The error has the line of its step.
    fn run(&mut self, scenario: &Scenario) -> Result<(), (usize, Stop)> {
        let mut steps = scenario.steps.iter();
        self.responder.keeps_headers =
            steps.any(|(_, step)| matches!(step, Step::Expect(expect) if expect.lists_calls()));
        for (index, (line, step)) in scenario.steps.iter().enumerate() {
            let result = self.step(index, *line, step);
            if let Some(conflict) = self.responder.conflict.take() {
                return Err((*line, Stop::Differs(vec![conflict])));
            }
            result.map_err(|stop| (*line, stop))?;
        }
        if let Some((line, _)) = self.responder.crashes.first() {
            let why = "the worker never crashed, because no matching call reached the handler\n\
                       hint: put `crash` before the step that causes the call";
            return Err((*line, Stop::Failed(why.to_owned())));
        }
        let unused = self.responder.unused.first();
        if let Some((line, _)) = unused.and_then(|index| scenario.steps.get(*index)) {
            let why = "no call got the response of this step\n\
                       hint: put `handler` before the step that causes the call, or remove it";
            return Err((*line, Stop::Failed(why.to_owned())));
        }
        Ok(())
    }

    fn step(&mut self, index: usize, line: usize, step: &Step) -> Result<(), Stop> {
        match step {
            Step::Send(records) => {
                for record in records.iter() {
                    self.driver.send(record)?;
                }
                self.driver.settle(&mut self.responder)?;
            }
            Step::Handler(rule) => self.responder.add_rule(index, rule.clone()),
            Step::Wait(time) => self.driver.wait(time.0, &mut self.responder)?,
            Step::Crash(calls) => self.responder.crashes.push((line, calls.key.clone())),
            Step::Replay(cases) => {
                let force = if cases.force { Force::Yes } else { Force::No };
                self.driver.replay(step.key(), force)?;
                self.driver.settle(&mut self.responder)?;
            }
            Step::Close(_) => {
                self.driver.close(step.key())?;
                self.driver.settle(&mut self.responder)?;
            }
            Step::Expect(expect) => {
                let body = expect.get.as_ref().map(|get| self.get(&get.path));
                let requests = &self.responder.requests;
                let differences =
                    expect.compare(&self.driver, requests, body.transpose()?.as_ref());
                if !differences.is_empty() {
                    return Err(Stop::Differs(differences));
                }
            }
        }
        Ok(())
    }

    /// Returns the body of a successful response from the real handler's server.
    fn get(&self, path: &str) -> Result<Bytes, Stop> {
        let Some(server) = self.server else {
            let why = "`get` needs the real HTTP handler\n\
                       hint: pass its command after `--`, or --live if it already runs";
            return Err(Stop::Invalid(why.to_owned()));
        };
        let request = async {
            let url = Url::parse(&server.url.plain)?;
            let client = client::single(&url, server.ca_file.as_deref(), server.timeout)?;
            let target = Url::parse(&(url.origin().ascii_serialization() + path))?;
            let response = client.get(target.as_str().parse()?).await?;
            if !response.status().is_success() {
                return Err(format!("the status is {}", response.status()).into());
            }
            let body = Limited::new(response.into_body(), HttpHandler::MAX_RESPONSE_SIZE);
            Ok::<_, Box<dyn std::error::Error + Send + Sync>>(body.collect().await?.to_bytes())
        };
        let limited = async { tokio::time::timeout(server.timeout, request).await? };
        let result = self.runtime.block_on(limited);
        result
            .map_err(|error| Stop::Failed(format!("`get` failed: {}", format_error_chain(&*error))))
    }

    fn failure(&self, scenario: &Scenario, line: usize, stop: &Stop) -> Failure {
        let differences = match stop {
            Stop::Differs(differences) => differences.as_slice(),
            Stop::Failed(_) | Stop::Invalid(_) => &[],
        };
        let narrator = Narrator::new(scenario, &self.driver, &self.responder, differences);
        let lines = match stop {
            Stop::Differs(_) => narrator.differences(),
            Stop::Failed(why) | Stop::Invalid(why) => narrator.message(why),
        };
        let invalid = matches!(stop, Stop::Invalid(_));
        Failure {
            line: Some(line),
            invalid,
            differences: lines,
            timeline: if invalid {
                Vec::new()
            } else {
                narrator.timeline()
            },
        }
    }
}

impl From<DriverError> for Stop {
    fn from(error: DriverError) -> Self {
        match error {
            DriverError::Unsupported(why) => Self::Invalid(why),
            DriverError::Refused(why) | DriverError::Stuck(why) => Self::Failed(why),
        }
    }
}
