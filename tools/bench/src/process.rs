//! Measures redrive, a baseline loop or a peer through its metrics and `/proc`.

use std::fs::File;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::thread;
use std::time::{Duration, Instant, SystemTime};

use anyhow::{Context, Result, bail, ensure};
use redrive_testkit::process::{Footprint, Process, log_tail, read_proc, status_kib};

use crate::probe::Probes;
use crate::report::{Figure, Run};
use crate::stage::{Bench, TIMEOUT};

/// The shortest and longest interval between scrapes. Each scrape costs the process CPU time.
const POLL_INTERVAL: Duration = Duration::from_millis(40);
const LONGEST_POLL_INTERVAL: Duration = Duration::from_millis(400);

/// Selects series by metric name and a substring of the labels.
pub(crate) type Series = (&'static str, &'static str);
pub(crate) const EMITTED: Series = ("redrive_records_total", "fate=\"emit\"");
pub(crate) const RETRIED: Series = ("redrive_records_total", "fate=\"retry\"");
pub(crate) const DEFERRED: Series = ("redrive_records_total", "fate=\"defer\"");
pub(crate) const HELD: Series = ("redrive_records_total", "fate=\"hold\"");
pub(crate) const DEAD: Series = ("redrive_records_total", "fate=\"dead-letter\"");
pub(crate) const TRANSACTIONS: Series = ("redrive_transactions_total", "result=\"committed\"");
pub(crate) const TASKS: Series = ("redrive_tasks", "state=\"running\"");

/// A process under measurement. It is killed on drop.
pub(crate) struct Measured {
    process: Process,
    probes: Probes,
    log: PathBuf,
    broker_pid: Option<u32>,
    /// CPU seconds that samples leave out.
    cpu_before: f64,
}

/// The counters of a process at one moment.
pub(crate) struct Sample {
    pub(crate) at: Instant,
    /// CPU time in seconds.
    pub(crate) cpu: f64,
    broker_cpu: Option<f64>,
    metrics: String,
}

impl Sample {
    pub(crate) fn sum(&self, (name, label): Series) -> f64 {
        let lines = self
            .metrics
            .lines()
            .filter(|line| line.starts_with(name) && line.contains(label));
        lines
            .filter_map(|line| line.rsplit(' ').next()?.parse::<f64>().ok())
            .sum()
    }

    /// The CPU use since an earlier sample, in percent of a core.
    pub(crate) fn cpu_percent_since(&self, first: &Self) -> f64 {
        (self.cpu - first.cpu) * 100.0 / (self.at - first.at).as_secs_f64()
    }

    fn fates(&self) -> f64 {
        self.sum(EMITTED) + self.sum(RETRIED) + self.sum(DEAD) + self.sum(DEFERRED)
    }
}

impl Measured {
    pub(crate) fn start(mut command: Command, probes: Probes, folder: &Path) -> Result<Self> {
        let log = folder.join(format!("{}.log", probes.address()));
        let told = File::create(&log).context("opening a log")?;
        command
            .stdin(Stdio::null())
            .stdout(Stdio::null())
            .stderr(told);
        let process = Process::spawn(&mut command);
        Ok(Self {
            process: process.with_context(|| format!("starting {command:?}"))?,
            probes,
            log,
            broker_pid: None,
            cpu_before: 0.0,
        })
    }

    /// Also measures the CPU time of the stage's broker, if it is local.
    pub(crate) fn with_broker(mut self, stage: &Bench) -> Self {
        self.broker_pid = stage.broker.as_ref().map(|broker| broker.pid);
        self
    }

    /// Counts CPU time as if the process started now.
    pub(crate) fn reset_cpu(&mut self) -> Result<()> {
        self.cpu_before = cpu_seconds(self.process.id())?;
        Ok(())
    }

    /// Sends a request to the listener that serves the metrics.
    pub(crate) fn request(&self, line: &str, body: &str) -> Result<()> {
        let response = self.probes.call(line, "", body);
        ensure!(
            response.as_ref().is_some_and(|said| said.status == 200),
            "`{line}` returned {response:?}\n{}",
            self.last_log_lines()
        );
        Ok(())
    }

    /// Takes a sample. Fails if the process has exited.
    pub(crate) fn sample(&mut self) -> Result<Sample> {
        if let Some(status) = self.process.try_wait()? {
            bail!(
                "the process ended by itself ({status})\n{}",
                self.last_log_lines()
            );
        }
        let metrics = self
            .probes
            .ask("/metrics/process")
            .map(|said| said.text)
            .unwrap_or_default();
        Ok(Sample {
            at: now(),
            cpu: cpu_seconds(self.process.id())? - self.cpu_before,
            broker_cpu: self.broker_pid.map(cpu_seconds).transpose()?,
            metrics,
        })
    }

    /// Waits until a count is reached.
    pub(crate) fn until(&mut self, series: Series, count: impl Into<f64>) -> Result<Sample> {
        self.until_total(&[series], count)
    }

    /// Waits until several counts together reach `count`.
    pub(crate) fn until_total(
        &mut self,
        series: &[Series],
        count: impl Into<f64>,
    ) -> Result<Sample> {
        let count = count.into();
        let total = |sample: &Sample| series.iter().map(|one| sample.sum(*one)).sum::<f64>();
        let reached = self.watch(|sample| count - total(sample));
        reached
            .map(|(_, after)| after)
            .with_context(|| format!("waiting for `{count}` of {series:?}"))
    }

    /// Sleeps until `moment` and takes a sample.
    pub(crate) fn at(&mut self, moment: Instant) -> Result<Sample> {
        thread::sleep(moment.saturating_duration_since(now()));
        self.sample()
    }

    /// Measures until `records` records are emitted. Wall time starts at the last sample before the
    /// first commit, which excludes the group join and topic discovery. CPU time counts from the
    /// start of the process.
    pub(crate) fn work(&mut self, records: u32) -> Result<Run> {
        let first = self.before_first_fate()?;
        let last = self.until(EMITTED, records)?;
        self.between(&first, &last)
    }

    /// The sample at which [`Self::work`] starts.
    pub(crate) fn before_first_fate(&mut self) -> Result<Sample> {
        let (first, _) = self.watch(|sample| 1.0 - sample.fates())?;
        Ok(Sample { cpu: 0.0, ..first })
    }

    /// Like [`Self::work`], until `records` are emitted or deferred. A record can be both.
    pub(crate) fn read_past(&mut self, records: u32) -> Result<Run> {
        let (first, _) = self.watch(|sample| 1.0 - sample.fates())?;
        let (_, last) = self.watch(|sample| f64::from(records) - sample.fates())?;
        let rate = f64::from(records) / (last.at - first.at).as_secs_f64();
        Ok(Run::from([
            (Figure::RecordsPerSecond, rate),
            (Figure::PeakRssMb, self.megabytes("VmHWM:")?),
        ]))
    }

    /// The figures for the interval between two samples.
    pub(crate) fn between(&self, first: &Sample, last: &Sample) -> Result<Run> {
        let seconds = (last.at - first.at).as_secs_f64();
        let [records, transactions] =
            [EMITTED, TRANSACTIONS].map(|series| last.sum(series) - first.sum(series));
        let mut run = Run::from([
            (Figure::RecordsPerSecond, records / seconds),
            (
                Figure::CpuSecondsPerMillion,
                (last.cpu - first.cpu) * 1e6 / records,
            ),
            (Figure::PeakRssMb, self.megabytes("VmHWM:")?),
        ]);
        if let Some((first, last)) = first.broker_cpu.zip(last.broker_cpu) {
            run.insert(
                Figure::BrokerCpuSecondsPerMillion,
                (last - first) * 1e6 / records,
            );
        }
        if transactions > 0.0 {
            run.insert(Figure::TransactionsPerSecond, transactions / seconds);
            run.insert(
                Figure::RecordsPerTransaction,
                (last.fates() - first.fates()) / transactions,
            );
        }
        Ok(run)
    }

    /// A size from `/proc/<id>/status`, in megabytes.
    pub(crate) fn megabytes(&self, name: &str) -> Result<f64> {
        megabytes(self.process.id(), name)
    }

    /// Lowers `VmHWM` to the current RSS. See proc_pid_clear_refs(5).
    pub(crate) fn reset_peak_rss(&self) -> Result<()> {
        let path = format!("/proc/{}/clear_refs", self.process.id());
        std::fs::write(path, "5").context("resetting the peak RSS")
    }

    pub(crate) fn footprint(&self) -> Result<Footprint> {
        Footprint::of(self.process.id())
    }

    /// Sends SIGTERM and waits.
    pub(crate) fn end(mut self) -> Result<()> {
        self.process.terminate()?;
        let Some(status) = self.process.wait_timeout(TIMEOUT)? else {
            bail!("the process does not stop\n{}", self.last_log_lines());
        };
        ensure!(
            status.success(),
            "the process stopped with {status}\n{}",
            self.last_log_lines()
        );
        Ok(())
    }

    /// Returns the samples just before and after `remaining` reached zero. Scrapes rarely until
    /// that is near.
    fn watch(&mut self, remaining: impl Fn(&Sample) -> f64) -> Result<(Sample, Sample)> {
        let mut before = Sample {
            at: now(),
            cpu: 0.0,
            broker_cpu: None,
            metrics: String::new(),
        };
        let mut moved = now();
        loop {
            let after = self.sample()?;
            let left = remaining(&after);
            if left <= 0.0 {
                return Ok((before, after));
            }
            // Other counts do not show progress: a handler that always fails keeps adding retries.
            if left < remaining(&before) {
                moved = after.at;
            }
            ensure!(
                moved.elapsed() < TIMEOUT,
                "no progress for {TIMEOUT:?}, with {left} remaining and {} retries\n{}",
                after.sum(RETRIED),
                self.last_log_lines()
            );
            let interval = after.at - before.at;
            let rate = (remaining(&before) - left) / interval.as_secs_f64();
            // Only records advance steadily enough for an estimate.
            let estimate = Duration::try_from_secs_f64(left / rate).ok();
            let estimate = estimate
                .filter(|_| after.fates() > before.fates())
                .unwrap_or_default();
            let pause = (estimate / 4).min(interval * 3 / 2);
            before = after;
            thread::sleep(pause.clamp(POLL_INTERVAL, LONGEST_POLL_INTERVAL));
        }
    }

    fn last_log_lines(&self) -> String {
        log_tail(&self.log, 15).join("\n")
    }
}

/// A size from `/proc/<id>/status`, in megabytes.
pub(crate) fn megabytes(id: u32, name: &str) -> Result<f64> {
    status_kib(id, name)?
        .map(|kib| f64::from(kib) * 1024.0 / 1e6)
        .with_context(|| format!("Linux tells no {name}"))
}

/// The user and system time of all threads of a process.
pub(crate) fn cpu_seconds(id: u32) -> Result<f64> {
    let stat = read_proc(id, "stat")?;
    // The name is in parentheses and may contain any character. Times are in hundredths of a second.
    let fields = stat
        .rsplit(')')
        .next()
        .unwrap_or_default()
        .split_whitespace();
    let ticks = fields
        .skip(11)
        .take(2)
        .filter_map(|ticks| ticks.parse::<f64>().ok());
    Ok(ticks.sum::<f64>() / 100.0)
}

#[expect(clippy::disallowed_methods, reason = "a benchmark measures time")]
pub(crate) fn now() -> Instant {
    Instant::now()
}

/// The time since the Unix epoch.
pub(crate) fn wall() -> Duration {
    SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default()
}

/// The current time as a Kafka timestamp.
pub(crate) fn wall_millis() -> i64 {
    i64::try_from(wall().as_millis()).unwrap_or(i64::MAX)
}
