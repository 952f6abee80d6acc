//! Times each command, API route and page of the web UI, a restart and a rebalance, at a usual size
//! and at ten times that. tools/bench/interfaces.toml lists the rows.

mod call;
mod deployment;

use std::collections::btree_map::{BTreeMap, Entry};
use std::time::Instant;

use anyhow::{Context, Result};
use serde::Deserialize;

use self::call::{CommandRow, Request, Server};
use self::deployment::Deployment;
use crate::process::{TASKS, now};
use crate::report::Figure::{
    PeakRssMb, RssGrowth, Seconds, TenfoldRssMb, TenfoldSeconds, TimeGrowth,
};
use crate::report::Wanted::AtMost;
use crate::report::{Run, Table};
use crate::stage::Bench;

const STOPPED_KEYS: u32 = 10_000;
const PIPELINES: u32 = 5;

const RESTART: &str = "restart";
const JOIN: &str = "rebalance, a worker joins";
const LEAVE: &str = "rebalance, a worker leaves";
const PAGE: &str = "page";

/// What every page of the web UI loads. `/lag` stands for the first event of `/events`.
const FRAME: [&str; 5] = [
    "/",
    "/console.min.css",
    "/console.min.js",
    "/session",
    "/lag",
];

#[derive(Deserialize)]
struct Suites {
    records: Suite,
    pipelines: Suite,
}

/// The rows of one table.
#[derive(Deserialize)]
#[serde(deny_unknown_fields, rename_all = "kebab-case")]
struct Suite {
    /// Succeeds once a process reports the whole deployment.
    ready: Request,
    /// They run in order, for an app that has no topics yet.
    #[serde(default)]
    undeployed: Vec<CommandRow>,
    #[serde(default)]
    without_worker: Vec<CommandRow>,
    with_worker: Vec<CommandRow>,
    requests: Vec<Request>,
    #[serde(default)]
    pages: BTreeMap<String, Vec<String>>,
}

/// The results of one round at one size, by row.
type Round = Vec<(String, Run)>;

pub(crate) fn at_two_sizes(stage: &Bench, mut tell: impl FnMut(Table)) -> Result<()> {
    let Suites {
        mut records,
        mut pipelines,
    } = toml::from_str(include_str!("../interfaces.toml"))?;
    if records.select(stage) {
        let usual = stage.count(STOPPED_KEYS);
        let usual = usual.next_multiple_of(deployment::STOPPED_PER_BLOCK);
        tell(records.compare(stage, usual, "stopped keys", Deployment::with_stopped_keys)?);
    }
    if pipelines.select(stage) {
        let usual = stage.count(PIPELINES);
        tell(pipelines.compare(stage, usual, "pipelines", Deployment::with_pipelines)?);
    }
    Ok(())
}

impl Suite {
    /// Drops the commands and pages that `--only` excludes. Returns whether any row is left.
    fn select(&mut self, stage: &Bench) -> bool {
        for rows in [
            &mut self.undeployed,
            &mut self.without_worker,
            &mut self.with_worker,
        ] {
            rows.retain(|row| !stage.skips(row.name()));
        }
        self.pages.retain(|page, _| !stage.skips(&page_row(page)));
        !self.undeployed.is_empty() || !self.without_worker.is_empty() || self.needs_worker(stage)
    }

    fn needs_worker(&self, stage: &Bench) -> bool {
        !self.with_worker.is_empty()
            || self.needs_page(stage)
            || [RESTART, JOIN, LEAVE].iter().any(|row| !stage.skips(row))
    }

    fn needs_page(&self, stage: &Bench) -> bool {
        !stage.skips(PAGE)
            || !self.pages.is_empty()
            || self.requests.iter().any(|one| !stage.skips(&one.row()))
    }

    /// Each build prepares its own deployments, so that it reads what it has written.
    fn compare<'a>(
        &self,
        stage: &'a Bench,
        usual: u32,
        unit: &str,
        prepare: fn(&'a Bench, u32) -> Result<Deployment<'a>>,
    ) -> Result<Table> {
        let tenfold = usual * 10;
        let mut table = Table::new(format!("Interfaces: {usual} and {tenfold} {unit}"));
        let mut prepared = BTreeMap::new();
        for () in stage.turns([()]) {
            let [small, large] = match prepared.entry(stage.build()) {
                Entry::Occupied(known) => known.into_mut(),
                Entry::Vacant(new) => {
                    new.insert([prepare(stage, usual)?, prepare(stage, tenfold)?])
                }
            };
            let small = self.round(stage, small)?;
            for ((row, small), (_, large)) in small.into_iter().zip(self.round(stage, large)?) {
                if !stage.skips(&row) {
                    table.add(&row, side_by_side(small, &large));
                }
            }
        }
        for row in self.without_worker.iter().chain(&self.with_worker) {
            let goals = [
                (TenfoldSeconds, row.max_seconds),
                (TenfoldRssMb, row.max_mb),
            ];
            for (figure, most) in goals {
                if let Some(most) = most {
                    table.want(row.name(), &[(figure, AtMost(most))]);
                }
            }
        }
        Ok(table)
    }

    fn round(&self, stage: &Bench, deployment: &mut Deployment<'_>) -> Result<Round> {
        let mut round = Round::new();
        if !self.undeployed.is_empty() {
            let app = deployment.undeployed_copy()?;
            for row in &self.undeployed {
                round.push((row.name().to_owned(), row.time(deployment, &app)?));
            }
        }
        round.extend(commands(&self.without_worker, deployment)?);
        if !self.needs_worker(stage) {
            return Ok(round);
        }

        let begun = now();
        let mut worker = Server::start(deployment, &["run", "--instance=0"])?;
        worker.process.until(TASKS, deployment.tasks())?;
        round.push((RESTART.to_owned(), since(begun, &worker)?));
        worker.wait_for(&self.ready, deployment)?;
        deployment.set("admin", worker.admin_address());
        round.extend(commands(&self.with_worker, deployment)?);
        if self.needs_page(stage) {
            round.extend(self.served(stage, deployment)?);
        }
        if !stage.skips(JOIN) || !stage.skips(LEAVE) {
            round.extend(rebalance(deployment, &mut worker)?);
        }
        worker.process.end()?;
        Ok(round)
    }

    /// Sends the requests to `redrive page`, whose memory has no state of a worker in it.
    fn served(&self, stage: &Bench, deployment: &Deployment<'_>) -> Result<Round> {
        let begun = now();
        let mut page = Server::start(deployment, &["page"])?;
        page.wait_for(&self.ready, deployment)?;
        let mut round = vec![(PAGE.to_owned(), since(begun, &page)?)];
        page.sign_in(deployment)?;

        let frame = FRAME.map(Request::plain_get);
        let mut rows = Vec::from_iter(self.requests.iter().map(|one| (one.row(), vec![one])));
        for (name, routes) in &self.pages {
            let mut requests = Vec::from_iter(&frame);
            for route in routes {
                let request = self.requests.iter().find(|one| one.name() == route);
                requests.push(request.with_context(|| format!("`{route}` has no row"))?);
            }
            rows.push((page_row(name), requests));
        }
        for (row, requests) in rows {
            if !stage.skips(&row) {
                round.push((row, page.time(&requests, deployment)?));
            }
        }
        page.process.end()?;
        Ok(round)
    }
}

fn commands(rows: &[CommandRow], deployment: &Deployment<'_>) -> Result<Round> {
    let time = |row: &CommandRow| {
        let run = row.time(deployment, &deployment.app)?;
        Ok((row.name().to_owned(), run))
    };
    rows.iter().map(time).collect()
}

/// A second worker starts and takes half of the tasks. Then it gets SIGTERM, and the first takes them back.
fn rebalance(deployment: &Deployment<'_>, first: &mut Server) -> Result<Round> {
    let begun = now();
    let mut second = Server::start(deployment, &["run", "--instance=1"])?;
    second.process.until(TASKS, deployment.tasks() / 2.0)?;
    let joined = since(begun, &second)?;

    first.process.reset_peak_rss()?;
    let begun = now();
    second.process.end()?;
    first.process.until(TASKS, deployment.tasks())?;
    Ok(vec![
        (JOIN.to_owned(), joined),
        (LEAVE.to_owned(), since(begun, first)?),
    ])
}

fn since(begun: Instant, server: &Server) -> Result<Run> {
    Ok(Run::from([
        (Seconds, begun.elapsed().as_secs_f64()),
        (PeakRssMb, server.process.megabytes("VmHWM:")?),
    ]))
}

fn page_row(page: &str) -> String {
    format!("web UI: {page}")
}

/// Adds the figures of the larger size, and their ratios to those of the usual one.
fn side_by_side(mut usual: Run, tenfold: &Run) -> Run {
    for (figure, larger, growth) in [
        (Seconds, TenfoldSeconds, TimeGrowth),
        (PeakRssMb, TenfoldRssMb, RssGrowth),
    ] {
        if let Some((&small, &large)) = usual.get(&figure).zip(tenfold.get(&figure)) {
            usual.extend([(larger, large), (growth, large / small)]);
        }
    }
    usual
}
