//! The comparison: one process handles the demo's records with `order = "none"`, for a handler of
//! its own.

use std::path::Path;

use anyhow::{Result, ensure};
use tokio::runtime::Runtime;
use tokio::time::Instant;

use crate::found::{self, Isolation, TopicReader};
use crate::handler;
use crate::http::HttpHandler;
use crate::instance::Instance;
use crate::ledger::{Kind, Report, Role, audit};
use crate::load::Load;
use crate::processing::{BOUND, POLL_INTERVAL, STOPS_WITHIN};
use crate::readback;
use crate::run::Interrupted;
use crate::stage::DemoPipeline;

/// The running comparison.
pub(crate) struct Unordered {
    handler: HttpHandler,
    stage: DemoPipeline,
    process: Instance,
}

impl Unordered {
    /// The source must exist.
    pub(crate) fn start(bootstrap: &str, folder: &Path, runtime: &Runtime) -> Result<Self> {
        let handler = runtime.block_on(HttpHandler::start("/orders", handler::answer))?;
        let file = folder.join("unordered.toml");
        let stage = DemoPipeline::set_unordered(file, bootstrap, &handler.url, runtime)?;
        let process = Instance::start(&stage, 0, folder.join("unordered.log"))?;
        Ok(Self {
            handler,
            stage,
            process,
        })
    }

    /// Waits until every record has a fate, stops the process, and audits its topics.
    pub(crate) fn finish(
        mut self,
        bootstrap: &str,
        load: Load,
        interrupted: &Interrupted,
    ) -> Result<Report> {
        let stage = &self.stage;
        let mut reader = TopicReader::new(found::client(bootstrap), Isolation::Committed)?;
        let begun = Instant::now();
        loop {
            let outputs = reader.catch_up(stage.topic(Role::Output)?)?.count();
            let fates = outputs + reader.catch_up(stage.topic(Role::DeadLetter)?)?.count();
            if fates >= usize::try_from(load.records)? {
                break;
            }
            interrupted.check()?;
            self.process.check()?;
            ensure!(
                begun.elapsed() < BOUND,
                "only `{fates}` of `{}` records have an outcome",
                load.records
            );
            std::thread::sleep(POLL_INTERVAL);
        }
        readback::committed_to_the_ends(bootstrap, &stage.group, &stage.topics)?;
        self.process.terminate()?;
        self.process.ended(STOPS_WITHIN)?;
        let history = stage.history(bootstrap, &self.handler)?;
        Ok(audit(&stage.rules, &history))
    }
}

/// Describes what is wrong in the report of the comparison. Old values are its expected result.
pub(crate) fn faults(report: &Report, load: Load) -> Vec<String> {
    let mut faults = load.differences(report);
    let unexpected = report
        .findings
        .iter()
        .filter(|finding| !matches!(finding.kind, Kind::OldRow | Kind::LateCall));
    faults.extend(unexpected.take(20).map(ToString::to_string));
    if report.old_rows == 0 && load.repeats_keys() {
        faults.push("no key ended at an old value, so the comparison shows nothing".to_owned());
    }
    faults
}
