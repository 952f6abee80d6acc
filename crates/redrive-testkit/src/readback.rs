//! Reads a finished run back from Kafka with `read_committed`, as input for the
//! [ledger](redrive_ledger).

use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail};
use rdkafka::consumer::{BaseConsumer, Consumer};
use rdkafka::error::RDKafkaErrorCode;
use redrive_core::config::options;
use redrive_core::config::policy::{OrderKey, OrderMode, Policy, Source};
use redrive_topology::model::Pipeline;

use crate::ends::OffsetFetcher;
use crate::found::{FetchedRecord, Isolation, TopicReader, client};
use redrive_ledger::{
    Commit, Cut, DefaultId, Ends, Guard, History, Offsets, Order, OutputValue, Role, Rules, Seen,
    Start,
};

const READ_TIMEOUT: Duration = Duration::from_secs(60);
/// The time a busy broker may take to abort a transaction that timed out.
const NOTICED_WITHIN: Duration = Duration::from_secs(20);

/// The topics of a pipeline with their roles. Returns `None` if the pipeline has no output.
pub fn topics(pipeline: &Pipeline) -> Option<Vec<(Role, String)>> {
    pipeline.output().map(|_| existing_topics(pipeline))
}

/// Like [`topics`], for any pipeline.
pub fn existing_topics(pipeline: &Pipeline) -> Vec<(Role, String)> {
    let mut topics = vec![(Role::Source, pipeline.source.to_string())];
    let tiers = pipeline
        .tiers
        .iter()
        .map(|tier| tier.topic.name.to_string())
        .enumerate();
    topics.extend(tiers.map(|(index, name)| (Role::Tier(index), name)));
    topics.extend(
        pipeline
            .output()
            .map(|topic| (Role::Output, topic.to_string())),
    );
    topics.push((Role::DeadLetter, pipeline.dead_letter.name.to_string()));
    topics.push((Role::Control, pipeline.control.name.to_string()));
    topics.push((Role::Cases, pipeline.cases.name.to_string()));
    topics.push((Role::State, pipeline.state.name.to_string()));
    topics
}

/// The ledger rules for a fully drained pipeline whose handler echoes its input.
pub fn rules(pipeline: &Pipeline) -> Rules {
    let policy = &pipeline.policy;
    let in_header = |source: &Source| match source {
        Source::Header(name) => name.as_str().to_owned(),
        Source::Value(place) => panic!("the ledger does not look into values, where `{place}` is"),
    };
    let millis = |delay: &Duration| i64::try_from(delay.as_millis()).unwrap_or(i64::MAX);
    Rules {
        source: pipeline.source.to_string(),
        delays: policy.schedule.delays.iter().map(millis).collect(),
        most_attempts: policy.schedule.most_attempts(),
        may_keep_attempt: false,
        event_id: policy.identity.event_id.as_ref().map(in_header),
        default_id: match &policy.default_id {
            options::DefaultId::Origin => DefaultId::Origin,
            options::DefaultId::Unique { .. } => DefaultId::Unique,
            options::DefaultId::Content { scope, .. } => DefaultId::Content(scope.clone()),
        },
        output: OutputValue::AsSource,
        order: order(policy),
        guard: Guard::None,
        cut: Cut::Drained,
        offsets: Offsets::Stay,
        longest_open: millis(&(policy.flow.transaction_timeout + NOTICED_WITHIN)),
    }
}

/// The ledger knows only record keys, and takes their order from the source.
fn order(policy: &Policy) -> Order {
    let follows_source = match policy.order.mode {
        // A delayed record joins its key when it is due.
        OrderMode::Key => policy.due.is_none(),
        OrderMode::Strict => true,
        OrderMode::None | OrderMode::Latest(_) | OrderMode::Contiguous(_) => false,
    };
    if follows_source && !matches!(policy.order.key, OrderKey::Value(_)) {
        Order::All
    } else {
        Order::FirstTries
    }
}

/// Waits until the group has committed the end offsets of all its lanes. An idle worker commits
/// past the last transaction markers by itself. Call this after all records are processed and
/// before stopping the processes.
pub fn committed_to_the_ends(
    bootstrap: &str,
    group: &str,
    topics: &[(Role, String)],
) -> Result<()> {
    let lanes: Vec<_> = topics
        .iter()
        .filter(|(role, _)| role.is_lane())
        .cloned()
        .collect();
    let fetcher = OffsetFetcher::new(bootstrap, group, &lanes)?;
    let until = now() + READ_TIMEOUT;
    loop {
        // Retry on errors, because the coordinator may be moving.
        match fetcher
            .ends()
            .and_then(|ends| Ok(behind(&ends, &fetcher.commits()?)))
        {
            Ok(behind) if behind.is_empty() => return Ok(()),
            Ok(_) | Err(_) if now() < until => thread::sleep(Duration::from_millis(100)),
            Ok(behind) => {
                bail!(
                    "not committed to the ends within {} s: {}",
                    READ_TIMEOUT.as_secs(),
                    behind.join(", ")
                )
            }
            Err(error) => {
                return Err(error.context("asking whether the group has committed to the ends"));
            }
        }
    }
}

/// The lanes that are not committed to their ends, with their lag.
pub(crate) fn behind(ends: &[Ends], commits: &[Commit]) -> Vec<String> {
    let lag = |ends: &Ends| {
        let own = commits
            .iter()
            .find(|own| (own.role, own.partition) == (ends.role, ends.partition));
        let next = own.map_or(ends.start, |own| own.offset);
        (next < ends.end).then(|| {
            format!(
                "{:?}/{} at `{next}` of `{}`",
                ends.role, ends.partition, ends.end
            )
        })
    };
    ends.iter().filter_map(lag).collect()
}

/// Waits for open transactions to end, then reads all records and the group's committed offsets.
pub fn history(
    bootstrap: &str,
    group: &str,
    topics: &[(Role, String)],
    starts: Option<Vec<Start>>,
) -> Result<History> {
    let fetcher = OffsetFetcher::new(bootstrap, group, topics)?;
    settled(&fetcher)?;
    let mut reader = TopicReader::new(client(bootstrap), Isolation::Committed)?;
    let mut records = Vec::new();
    for (role, topic) in topics {
        records.extend(
            reader
                .catch_up(topic)?
                .map(|found| seen(found.clone(), *role)),
        );
    }
    Ok(History {
        records,
        commits: fetcher.commits()?,
        ends: fetcher.ends()?,
        starts,
        ..History::default()
    })
}

/// Waits for open transactions to end; those of a killed process time out. The ledger reports any
/// that stay open.
fn settled(fetcher: &OffsetFetcher) -> Result<()> {
    let until = now() + READ_TIMEOUT;
    let open = |ends: Vec<Ends>| ends.iter().any(|ends| ends.stable < ends.end);
    while open(fetcher.ends()?) && now() < until {
        thread::sleep(Duration::from_millis(100));
    }
    Ok(())
}

/// The committed offsets of a group in a topic.
pub fn commits(bootstrap: &str, group: &str, topic: &str, role: Role) -> Result<Vec<Commit>> {
    OffsetFetcher::new(bootstrap, group, &[(role, topic.to_owned())])?.commits()
}

/// Whether the topic exists.
pub fn exists(bootstrap: &str, topic: &str) -> Result<bool> {
    let consumer: BaseConsumer = client(bootstrap).create().context("creating a consumer")?;
    let metadata = consumer
        .fetch_metadata(Some(topic), READ_TIMEOUT)
        .context("asking for metadata")?;
    let unknown = RDKafkaErrorCode::UnknownTopicOrPartition;
    Ok(metadata
        .topics()
        .iter()
        .all(|found| found.error().map(RDKafkaErrorCode::from) != Some(unknown)))
}

pub fn seen(found: FetchedRecord, role: Role) -> Seen {
    let FetchedRecord {
        partition,
        offset,
        timestamp,
        key,
        value,
        headers,
    } = found;
    // The ledger expects the key `a/ID` for the response to a request. redrive writes both parts
    // with a length prefix.
    let key = match key.as_deref() {
        Some([0, 0, 0, 1, b'a', _, _, _, _, id @ ..]) if role == Role::Cases => {
            Some([b"a/", id].concat())
        }
        Some(_) | None => key,
    };
    Seen {
        role,
        partition,
        offset,
        timestamp: timestamp.unwrap_or(0),
        key,
        value,
        headers,
    }
}

#[expect(clippy::disallowed_methods, reason = "the bound of a wait")]
fn now() -> Instant {
    Instant::now()
}
