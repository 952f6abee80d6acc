//! Runs rounds until the goal or the time limit is reached, and reports the result.

use std::fs::File;
use std::io::Write;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use redrive_testkit::setup::built_redrive;
use tokio::time::Instant;

use crate::Options;
use crate::chaos::drawn::{Drawn, FIRST_SEED};
use crate::chaos::{Mode, Outcome, Round, Size, Subject};
use crate::cluster::Cluster;
use crate::goal::{self, compared};
use crate::handler;
use crate::state::{Found, State};

/// The result of the soak test.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Verdict {
    /// The ledger found nothing for redrive, and had findings in the control run.
    Good,
    Bad,
}

/// The round whose size and seed the control run also uses.
const FIRST: usize = 1;

/// Kafka's default. No node restarts within the shorter session that `scripts/kafka` sets.
const BROKER_SESSION: &str = "broker.session.timeout.ms=9000";

pub(crate) fn run(options: &Options) -> Result<Verdict> {
    let end = End::of(options.minutes)?;
    std::fs::create_dir_all(&options.folder).context("making the folder")?;
    let folder = options
        .folder
        .canonicalize()
        .context("finding the folder")?;
    let mut state = start_or_resume(options, &folder)?;
    say(&format!(
        "seed {}, commit {}, round {} is next; kept in `{}`",
        state.seed,
        commit(),
        state.rounds + 1,
        folder.display()
    ));
    let home = tempfile::Builder::new()
        .prefix("kafka-")
        .tempdir_in(&folder)
        .context("making a folder")?;
    let cluster = Arc::new(Cluster::start_with(
        home.path().join("nodes"),
        &[BROKER_SESSION],
    )?);
    let soak = Soak {
        cluster,
        folder,
        redrive: options
            .redrive
            .clone()
            .map_or_else(|| built_redrive("soak"), Ok)?,
        records: usize::try_from(options.round)?,
        needs_sources: options.sources,
        end,
    };
    let is_done = |state: &State| match options.rounds {
        Some(rounds) => state.rounds >= rounds,
        None => goal::is_reached(&state.done),
    };
    while !is_done(&state) && !soak.end.is_near() {
        let number = state.rounds + 1;
        let outcome = soak.play(state.seed, number, &Subject::Redrive)?;
        state.add(&outcome);
        state.save(&soak.folder)?;
        if state.control.is_none() && options.rounds.is_none() && !soak.end.is_near() {
            let naive = Subject::Naive {
                soak: std::env::current_exe().context("finding this program")?,
            };
            let outcome = soak.play(state.seed, FIRST, &naive)?;
            state.control = Some(Found::of(&outcome));
            state.save(&soak.folder)?;
        }
    }
    Ok(report(&state))
}

/// Resumes the saved run, or starts a new one. A complete run is not resumed.
fn start_or_resume(options: &Options, folder: &Path) -> Result<State> {
    let kept = if options.fresh || options.rounds.is_some() {
        None
    } else {
        State::load(folder)?
    };
    match kept.filter(|state| !goal::is_reached(&state.done)) {
        Some(state) => {
            let wanted = options.seed.unwrap_or(state.seed);
            ensure!(
                wanted == state.seed,
                "`{}` holds a run with seed `{}`\nhint: --fresh begins anew",
                folder.display(),
                state.seed
            );
            Ok(state)
        }
        None => Ok(State::new(options.seed.unwrap_or_else(|| {
            FIRST_SEED + handler::now().unsigned_abs() % 1_000_000
        }))),
    }
}

/// The state that all rounds share.
struct Soak {
    cluster: Arc<Cluster>,
    folder: PathBuf,
    redrive: PathBuf,
    records: usize,
    needs_sources: bool,
    end: End,
}

impl Soak {
    fn play(&self, first_seed: u64, number: usize, subject: &Subject) -> Result<Outcome> {
        let name = format!("{}-{number}", subject.word());
        let fits = |seed: &u64| !self.needs_sources || Drawn::new(*seed).has_sources();
        let seed = (first_seed..u64::MAX).filter(fits).nth(number - FIRST);
        let seed = seed.context("no seed is left")?;
        // A repeat of the seed must not replace or delete the files of an earlier finding.
        let logs = tempfile::Builder::new()
            .prefix(&format!("{name}-seed-{seed}-"))
            .tempdir_in(&self.folder)
            .context("making a folder for logs")?
            .keep();
        let events = File::create(logs.join("round.log")).context("creating the round's log")?;
        let tell = |what: &str| {
            say(&format!("{name}: {what}"));
            // The log is only evidence, so the round continues without it.
            let _ = writeln!(&events, "{} {what}", handler::now());
        };
        let size: Size = goal::size(seed, self.records);
        let drawn = Drawn::new(seed);
        let mode = match subject {
            Subject::Redrive => Mode::Drawn(seed),
            Subject::Naive { .. } => Mode::InOrder,
        };
        say(&format!(
            "{name}: seed {seed}, sources: {}, jobs: {}, {size:?}",
            drawn.has_sources(),
            drawn.has_jobs()
        ));
        let outcome = Round {
            cluster: &self.cluster,
            seed,
            number,
            size,
            mode,
            subject,
            redrive: &self.redrive,
            folder: &logs,
            enough: &|| self.end.is_near(),
            tell: &tell,
        }
        .play()
        .with_context(|| format!("{name}, whose logs are kept in `{}`", logs.display()))?;
        tell_outcome(&outcome, tell);
        if *subject == Subject::Redrive && !outcome.is_clean() {
            tell_what_is_wrong(&outcome, tell);
            say(&format!(
                "{name}: the logs are kept in `{}`; `--seed {seed} --rounds 1 --round {}` repeats it",
                logs.display(),
                self.records
            ));
        } else {
            std::fs::remove_dir_all(&logs).context("removing logs that nobody will look into")?;
        }
        Ok(outcome)
    }
}

fn tell_outcome(outcome: &Outcome, tell: impl Fn(&str)) {
    let found = Found::of(outcome);
    let seconds = outcome.took.as_secs();
    let records = outcome.done.records;
    let faults = compared(&outcome.done).map(|(what, count, _)| format!("{what}: {count}"));
    tell(&faults.join("; "));
    tell(&format!(
        "{records} records in {seconds} s, lost {}, doubled {}, early {}, other findings {}, \
         wrong lag {}, wrong trace {}, exits and stalls {}",
        found.lost,
        found.doubled,
        found.early,
        found.others,
        found.wrong_lag,
        found.wrong_trace,
        found.surprises
    ));
}

fn tell_what_is_wrong(outcome: &Outcome, tell: impl Fn(&str)) {
    tell(&format!("the ledger's report:\n{}", outcome.books.text));
    for line in outcome
        .books
        .differences
        .iter()
        .chain(&outcome.mismatches.lag)
        .chain(&outcome.mismatches.trace)
        .chain(&outcome.surprises)
    {
        tell(&format!("! {line}"));
    }
}

fn report(state: &State) -> Verdict {
    let State {
        seed,
        rounds,
        done,
        found,
        seconds,
        control,
    } = state;
    println!(
        "\nThe soak, seed {seed}, commit {}, {rounds} rounds:\n",
        commit()
    );
    for (what, done, goal) in compared(done) {
        println!("  {what:<26}{done:>9}  of {goal} or more");
    }
    let minutes = seconds.div_ceil(60);
    println!("  {:<26}{minutes:>9}  while records flowed", "minutes");
    println!(
        "\n  {:<26}{:>9}\n  {:<26}{:>9}",
        "lost", found.lost, "doubled", found.doubled
    );
    println!(
        "  {:<26}{:>9}\n  {:<26}{:>9}",
        "early", found.early, "other findings", found.others
    );
    println!(
        "  {:<26}{:>9}\n  {:<26}{:>9}",
        "wrong counts of lag", found.wrong_lag, "wrong verdicts of trace", found.wrong_trace
    );
    println!(
        "  {:<26}{:>9}  of processes and commands, other than planned",
        "exits and stalls", found.surprises
    );
    println!(
        "  {:<26}{:>9}  handler calls that were made before a crash",
        "repeated calls", found.repeated
    );
    let fails = match control {
        None => {
            println!(
                "\n  The control run, with offsets committed apart from the transaction, did not run."
            );
            true
        }
        Some(control) => {
            println!(
                "\n  The control run, with offsets committed apart from the transaction: {} doubled, {} lost.",
                control.doubled, control.lost
            );
            control.doubled > 0
        }
    };
    if !goal::is_reached(done) {
        println!(
            "\n  Not the whole schedule: the next `make soak` continues with round {}.",
            rounds + 1
        );
    }
    if found.is_clean() && fails {
        Verdict::Good
    } else {
        Verdict::Bad
    }
}

fn commit() -> String {
    let git = |arguments: &[&str]| {
        let output = Command::new("git")
            .args(["-C", env!("CARGO_MANIFEST_DIR")])
            .args(arguments)
            .output()
            .ok()?;
        output
            .status
            .success()
            .then(|| String::from_utf8_lossy(&output.stdout).trim().to_owned())
    };
    let commit = git(&["rev-parse", "--short", "HEAD"]).unwrap_or_else(|| "unknown".to_owned());
    let changed = git(&["status", "--porcelain", "--untracked-files=no"])
        .is_some_and(|list| !list.is_empty());
    if changed {
        format!("{commit} with changes")
    } else {
        commit
    }
}

fn say(text: &str) {
    eprintln!("soak: {text}");
}

/// The stop condition: the time limit, SIGINT or SIGTERM.
struct End {
    at: Option<Instant>,
    interrupted: Arc<AtomicBool>,
}

impl End {
    fn of(minutes: Option<u64>) -> Result<Self> {
        let interrupted = Arc::new(AtomicBool::new(false));
        for signal in [signal_hook::consts::SIGINT, signal_hook::consts::SIGTERM] {
            signal_hook::flag::register(signal, Arc::clone(&interrupted))
                .context("listening to signals")?;
        }
        let at = minutes.map(|minutes| Instant::now() + Duration::from_secs(minutes * 60));
        Ok(Self { at, interrupted })
    }

    fn is_near(&self) -> bool {
        self.interrupted.load(Ordering::Relaxed) || self.at.is_some_and(|at| Instant::now() >= at)
    }
}
