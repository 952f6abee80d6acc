//! Runs the ledger's [watch](redrive_ledger::Watch) on a real Kafka. A thread takes a sample every
//! second while workers run and crash.

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, anyhow, ensure};
use rdkafka::consumer::{BaseConsumer, Consumer};
use rdkafka::error::KafkaError;
use rdkafka::topic_partition_list::{Offset, TopicPartitionList};

use crate::ends::OffsetFetcher;
use crate::found::{self, Isolation, partitions};
use crate::readback::seen;
use redrive_ledger::{Finding, Next, Report, Role, Rules, Start, Watch};

/// The pause between two cuts.
const PAUSE: Duration = Duration::from_secs(1);
/// The polling interval while a cut waits for an open transaction.
const SHORT_PAUSE: Duration = Duration::from_millis(100);
/// The longest broker outage that the watch tolerates.
const TIMEOUT: Duration = Duration::from_secs(120);

/// The results of a watch so far.
#[derive(Clone, Debug, Default)]
pub struct WatchProgress {
    /// The number of verified cuts.
    pub cuts: u32,
    pub findings: Vec<Finding>,
}

/// A watch that runs until [`Self::finish`].
#[derive(Debug)]
pub struct LedgerWatch {
    told: Arc<AtomicBool>,
    found: Arc<Mutex<WatchProgress>>,
    thread: JoinHandle<Result<Watch>>,
}

impl LedgerWatch {
    /// Starts the watch. The topics must exist.
    pub fn start(
        bootstrap: &str,
        group: &str,
        topics: &[(Role, String)],
        rules: Rules,
    ) -> Result<Self> {
        let told = Arc::new(AtomicBool::new(false));
        let mut watcher = Watcher {
            fetcher: OffsetFetcher::new(bootstrap, group, topics)?,
            readers: topics
                .iter()
                .map(|(role, topic)| Reader::new(bootstrap, *role, topic))
                .collect::<Result<_>>()?,
            watch: Watch::new(rules),
            began: now(),
        };
        let found = Arc::default();
        let stop = Arc::clone(&told);
        let tell = Arc::clone(&found);
        let thread = thread::spawn(move || watcher.run(&stop, &tell).map(|()| watcher.watch));
        Ok(Self {
            told,
            found,
            thread,
        })
    }

    /// The results so far.
    pub fn found(&self) -> WatchProgress {
        self.found
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
            .clone()
    }

    /// Takes a last cut and audits the whole run. Call this after the last process has exited.
    pub fn finish(self, starts: Option<&[Start]>) -> Result<Report> {
        self.told.store(true, Ordering::SeqCst);
        self.thread.thread().unpark();
        let watch = self
            .thread
            .join()
            .map_err(|_| anyhow!("the watch has panicked"))??;
        Ok(watch.finish(starts))
    }
}

struct Watcher {
    fetcher: OffsetFetcher,
    readers: Vec<Reader>,
    watch: Watch,
    began: Instant,
}

impl Watcher {
    fn run(&mut self, told: &AtomicBool, tell: &Mutex<WatchProgress>) -> Result<()> {
        let mut heard = now();
        let mut cuts = 0;
        // The first cut verified after the request to finish may have started before it, so wait
        // for a second one.
        let mut last = None;
        loop {
            if told.load(Ordering::SeqCst) && last.is_none() {
                last = Some(cuts + 2);
                heard = now();
            }
            let looked = self.look();
            let proved = match &looked {
                Ok(proved) => *proved,
                Err(_) => None,
            };
            if let Some(proved) = proved {
                heard = now();
                cuts = proved;
            }
            let findings = self.watch.findings().cloned().collect();
            *tell.lock().unwrap_or_else(PoisonError::into_inner) = WatchProgress { cuts, findings };
            if last.is_some_and(|last| cuts >= last) {
                return Ok(());
            }
            let silent = heard.elapsed();
            if silent > TIMEOUT {
                looked?;
                ensure!(
                    silent <= TIMEOUT,
                    "no cut was proved for {silent:?}: a transaction is open"
                );
            }
            let pause = if proved.is_some() && last.is_none() {
                PAUSE
            } else {
                SHORT_PAUSE
            };
            thread::park_timeout(pause);
        }
    }

    /// Takes one sample. If it completes a cut, returns the number of verified cuts.
    fn look(&mut self) -> Result<Option<u32>> {
        let commits = self.fetcher.commits()?;
        let ends = self.fetcher.ends()?;
        match self.watch.sample(self.millis(), &commits, &ends) {
            Next::Sample => Ok(None),
            Next::Read => {
                for reader in &self.readers {
                    reader.catch_up(&mut self.watch)?;
                }
                Ok(Some(self.watch.prove(self.millis())))
            }
        }
    }

    fn millis(&self) -> i64 {
        i64::try_from(self.began.elapsed().as_millis()).unwrap_or(i64::MAX)
    }
}

/// Reads one topic incrementally.
struct Reader {
    role: Role,
    topic: String,
    consumer: BaseConsumer,
}

impl Reader {
    fn new(bootstrap: &str, role: Role, topic: &str) -> Result<Self> {
        let consumer = found::client(bootstrap)
            // librdkafka requires a group id. Nothing is committed to this group.
            .set("group.id", "redrive-test-watch")
            .set("enable.auto.commit", "false")
            // The ledger reports records that retention deleted.
            .set("auto.offset.reset", "earliest")
            .set("isolation.level", Isolation::Committed.as_str())
            .set("enable.partition.eof", "true")
            .set("fetch.queue.backoff.ms", "5")
            .set("fetch.wait.max.ms", "50")
            .set("queued.max.messages.kbytes", "4096")
            .create()
            .context("creating a consumer")?;
        Ok(Self {
            role,
            topic: topic.to_owned(),
            consumer,
        })
    }

    /// Reads each partition to its last stable offset. A new assignment gets an EOF event even if
    /// there are no new records.
    fn catch_up(&self, watch: &mut Watch) -> Result<()> {
        let mut list = TopicPartitionList::new();
        let mut open = BTreeSet::new();
        for partition in partitions(&self.consumer, &self.topic)? {
            let next = watch.next((self.role, partition));
            list.add_partition_offset(
                &self.topic,
                partition,
                next.map_or(Offset::Beginning, Offset::Offset),
            )?;
            open.insert(partition);
        }
        self.consumer
            .assign(&list)
            .context("assigning partitions")?;
        let mut heard = now();
        while !open.is_empty() {
            match self.consumer.poll(Duration::from_millis(100)) {
                Some(Ok(message)) => watch.record(&seen(found::found(&message), self.role)),
                Some(Err(KafkaError::PartitionEOF(partition))) => {
                    open.remove(&partition);
                }
                // Retry, because a broker may be unavailable.
                Some(Err(_)) | None => {
                    let silent = heard.elapsed();
                    ensure!(
                        silent < TIMEOUT / 4,
                        "`{}` gave nothing for {silent:?}",
                        self.topic
                    );
                    continue;
                }
            }
            heard = now();
        }
        self.consumer
            .assign(&TopicPartitionList::new())
            .context("assigning nothing")
    }
}

#[expect(clippy::disallowed_methods, reason = "the clock of a test")]
fn now() -> Instant {
    Instant::now()
}
