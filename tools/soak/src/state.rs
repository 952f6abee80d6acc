//! Saves the progress of a soak run in a file, so that it can be resumed.

use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context, Result};
use serde::{Deserialize, Serialize};

use crate::chaos::{Done, Outcome};

/// The progress of a run up to its last completed round.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct State {
    /// The seed of the first round.
    pub(crate) seed: u64,
    /// The number of completed rounds.
    pub(crate) rounds: usize,
    pub(crate) done: Done,
    pub(crate) found: Found,
    /// The time spent processing records.
    pub(crate) seconds: u64,
    /// The findings for the naive worker on the first round's schedule.
    pub(crate) control: Option<Found>,
}

/// The ledger's findings.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Found {
    pub(crate) lost: usize,
    pub(crate) doubled: usize,
    pub(crate) early: usize,
    /// Findings of other kinds, and counts that differ from the plan.
    pub(crate) others: usize,
    /// Counts of `redrive lag` that disagree with the handler's journal.
    pub(crate) wrong_lag: usize,
    /// Verdicts of `redrive trace` that disagree with it.
    pub(crate) wrong_trace: usize,
    /// Repeated handler calls.
    pub(crate) repeated: usize,
    /// Failures other than the ledger's findings.
    pub(crate) surprises: usize,
}

impl Found {
    pub(crate) fn of(outcome: &Outcome) -> Self {
        let books = &outcome.books;
        Self {
            lost: books.lost,
            doubled: books.doubled,
            early: books.early,
            others: books.others + books.differences.len(),
            wrong_lag: outcome.mismatches.lag.len(),
            wrong_trace: outcome.mismatches.trace.len(),
            repeated: books.repeated,
            surprises: outcome.surprises.len(),
        }
    }

    pub(crate) fn is_clean(&self) -> bool {
        let wrong = self.wrong_lag + self.wrong_trace;
        self.lost + self.doubled + self.early + self.others + wrong + self.surprises == 0
    }

    fn add(&mut self, other: &Self) {
        self.lost += other.lost;
        self.doubled += other.doubled;
        self.early += other.early;
        self.others += other.others;
        self.wrong_lag += other.wrong_lag;
        self.wrong_trace += other.wrong_trace;
        self.repeated += other.repeated;
        self.surprises += other.surprises;
    }
}

impl State {
    pub(crate) fn new(seed: u64) -> Self {
        let done = Done::default();
        let found = Found::default();
        Self {
            seed,
            rounds: 0,
            done,
            found,
            seconds: 0,
            control: None,
        }
    }

    /// Returns `None` if the directory has no saved run.
    pub(crate) fn load(folder: &Path) -> Result<Option<Self>> {
        let file = file(folder);
        if !file.exists() {
            return Ok(None);
        }
        let text = std::fs::read(&file).with_context(|| format!("reading `{}`", file.display()))?;
        let state = serde_json::from_slice(&text);
        state
            .map(Some)
            .with_context(|| format!("reading `{}`; --fresh begins anew", file.display()))
    }

    /// Saves the state atomically.
    pub(crate) fn save(&self, folder: &Path) -> Result<()> {
        let file = file(folder);
        let new = file.with_extension("new");
        let text = serde_json::to_vec_pretty(self).context("writing down what is done")?;
        std::fs::write(&new, text).with_context(|| format!("writing `{}`", new.display()))?;
        std::fs::rename(&new, &file).with_context(|| format!("writing `{}`", file.display()))
    }

    /// Adds a completed round.
    pub(crate) fn add(&mut self, outcome: &Outcome) {
        self.rounds += 1;
        self.done += outcome.done;
        self.found.add(&Found::of(outcome));
        self.seconds += rounded(outcome.took);
    }
}

fn rounded(time: Duration) -> u64 {
    time.as_secs() + u64::from(time.subsec_millis() >= 500)
}

fn file(folder: &Path) -> PathBuf {
    folder.join("state.json")
}
