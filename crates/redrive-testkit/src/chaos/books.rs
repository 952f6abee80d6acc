//! Audits a drained round with the ledger. No other chaos module calls the ledger.

use std::collections::BTreeMap;

use anyhow::{Context, Result, ensure};
use redrive_core::state::deferred::is_deferral_key;

use super::load;
use super::mode::Mode;
use super::stage::RoundPipeline;
use crate::found::{self, Isolation};
use crate::handler::HttpHandler;
use crate::readback;
use redrive_ledger::{Kind, Order, Report, Role, Seen, audit};

/// The ledger's results for a round.
#[derive(Clone, Debug)]
pub struct AuditResult {
    pub lost: usize,
    pub doubled: usize,
    pub early: usize,
    /// Findings of every other kind.
    pub others: usize,
    /// Handler calls that were repeated after a crash.
    pub repeated: usize,
    /// Counts that differ from the planned outcomes.
    pub differences: Vec<String>,
    /// The full report as text.
    pub text: String,
}

impl AuditResult {
    /// Reads all topics back and audits them. `sent` is the number of source records, and
    /// `sources` has them by topic if the pipeline has `sources`.
    pub fn close(
        stage: &RoundPipeline,
        group: &str,
        handler: &HttpHandler,
        sent: usize,
        sources: BTreeMap<String, Vec<Seen>>,
    ) -> Result<Self> {
        let topics = readback::topics(&stage.pipeline).context("the pipeline has an output")?;
        let starts = Some(handler.starts());
        let mut history = readback::history(&stage.bootstrap, group, &topics, starts)?;
        history.sources = sources;
        let mut rules = stage.rules.clone();
        let stale = match &stage.stale {
            Some(topic) => found::records(&stage.bootstrap, topic, Isolation::Committed)?.len(),
            None => 0,
        };
        rules.may_keep_attempt = matches!(stage.mode, Mode::Tenants(_));
        let planned = if let Some(drawn) = stage.mode.drawn() {
            drawn.amend(&mut rules);
            history.writes = drawn.keeps_rows_in_order().then(|| handler.writes());
            drawn.ends(sent, stale)
        } else if let Some(lossy) = stage.mode.lossy() {
            rules.order = Order::All;
            rules.guard = lossy.guard();
            history.writes = Some(handler.writes());
            // Without dead letters, the ledger requires the newest version in every row.
            BTreeMap::from([(None, sent.saturating_sub(stale))])
        } else {
            load::ends(sent)
        };
        if let Mode::Tenants(_) = stage.mode {
            let entries = history
                .records
                .iter()
                .filter(|seen| seen.role == Role::State);
            let mut keys = entries.filter_map(|entry| entry.key.as_deref());
            ensure!(keys.any(is_deferral_key), "no record was deferred");
        }
        let report = audit(&rules, &history);
        let [lost, doubled, early] =
            [Kind::Lost, Kind::Doubled, Kind::Early].map(|kind| report.count(kind));
        Ok(Self {
            lost,
            doubled,
            early,
            others: report.findings.len() - lost - doubled - early,
            repeated: report.repeated,
            differences: differences(&report, &planned, sent),
            text: report.to_string(),
        })
    }

    pub fn is_clean(&self) -> bool {
        self.lost + self.doubled + self.early + self.others == 0 && self.differences.is_empty()
    }
}

fn differences(
    report: &Report,
    planned: &BTreeMap<Option<&str>, usize>,
    sent: usize,
) -> Vec<String> {
    let mut counted: BTreeMap<Option<&str>, usize> = report
        .dead
        .iter()
        .map(|(reason, count)| (Some(reason.as_str()), *count))
        .collect();
    counted.insert(None, report.output);
    let of = |counts: &BTreeMap<Option<&str>, usize>, end| counts.get(&end).copied().unwrap_or(0);
    let mut ends: Vec<_> = planned.keys().chain(counted.keys()).copied().collect();
    ends.sort_unstable();
    ends.dedup();
    let mut found: Vec<String> = ends
        .into_iter()
        .filter(|end| of(planned, *end) != of(&counted, *end))
        .map(|end| {
            let what = end.unwrap_or("output");
            format!(
                "{what}: `{}` planned, `{}` counted",
                of(planned, end),
                of(&counted, end)
            )
        })
        .collect();
    if report.source != sent {
        found.push(format!(
            "source: `{sent}` sent, `{}` counted",
            report.source
        ));
    }
    found
}
