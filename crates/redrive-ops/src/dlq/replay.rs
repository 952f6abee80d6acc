//! Replays send records back into their pipeline at a limited rate and track the results.
//!
//! A [`ReplaySpec`] describes the replay. Its [`plan`] selects the records that the [`job`] sends.
//! Each batch of copies is written in one transaction with the progress of the job. The results
//! decide whether the job continues. A dry run builds the same copies, and makes a [`forecast`]
//! instead of writing them.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::client::PipelineClient;
use crate::dlq::dead_letter::DeadLetter;
use crate::dlq::digest::Digest;
use crate::dlq::filter::FilterArgs;
use crate::error::DlqError;
use redrive_core::config::limits::Share;
use redrive_core::config::policy::OrderPolicy;
use redrive_core::operator::wording::Wording;
use redrive_core::record::Record;
use redrive_core::record::replay::{ReplayId, ReplayResult};
use redrive_core::time::Timestamp;
use redrive_kafka::client::error::OpsError;
use redrive_kafka::client::random;
use redrive_kafka::operator::producer::OpsProducer;
use redrive_topology::model::Pipeline;
use redrive_topology::rate;

mod copy;
mod edit;
mod feed;
pub mod forecast;
pub mod in_memory;
pub mod job;
mod key_order;
pub mod left_out;
mod mirror_place;
mod overtaking;
mod overwrite;
pub mod plan;
mod promises;
mod remainder;
mod resend;
pub(crate) mod results;
pub mod run;
mod summary;
mod throttle;

/// The byte limit of a transaction. The last record may exceed it.
pub(super) const BATCH_BYTES: usize = 8 << 20;

/// Which records to send again, and how.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct ReplaySpec {
    pub kind: ReplayMode,
    pub filter: FilterArgs,
    pub options: ReplayOptions,
    /// The corrected value of an edit. It is not stored in the job, so only the starting process
    /// has it.
    #[serde(skip)]
    pub value: Option<Bytes>,
    /// The digest of a preview. If it is set, a job starts only with the same records.
    #[serde(skip)]
    pub digest: Option<Digest>,
}

/// The origin of the records to send.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "kebab-case")]
pub enum ReplayMode {
    /// Dead letters.
    #[default]
    Replay,
    /// One dead letter, with another value.
    Edit,
    /// A range of the source.
    Resend,
}

/// Unparsed replay options.
#[derive(Clone, Debug, Default, PartialEq, clap::Args, Serialize, Deserialize, ToSchema)]
#[serde(default, deny_unknown_fields, rename_all = "kebab-case")]
#[command(next_help_heading = "Replay")]
pub struct ReplayOptions {
    /// Select all records; required if there is no filter
    #[arg(long)]
    pub all: bool,
    /// The results expected for success, like recovered=1200,stale=3; also failed, duplicate,
    /// dropped, filtered, returned
    #[arg(long, value_name = "RESULT=N")]
    pub expect: Option<String>,
    /// Like 20/s or 100/5m. Default: the part of `limits.rate` that `limits.shares` gives to replays;
    /// without that limit, as fast as they are handled
    #[arg(long)]
    pub(crate) rate: Option<String>,
    /// Send N records first, and the rest only after all of them finish without failure
    #[arg(long, value_name = "N")]
    pub(crate) canary: Option<u64>,
    /// Stop after N records become dead letters again
    #[arg(long, value_name = "N")]
    pub(crate) stop_after_failures: Option<u64>,
    /// Stop when this share of the last 100 results are failures, like 2%
    #[arg(long, value_name = "PERCENT")]
    pub(crate) stop_at_failure_rate: Option<String>,
    /// Only the oldest N
    #[arg(long, value_name = "N")]
    pub(crate) limit: Option<u64>,
    /// The maximum number of records in flight, which still run after a threshold is reached. Default: 100 with
    /// a threshold, else 2000
    #[arg(long, value_name = "N")]
    pub(crate) batch: Option<u64>,
    /// Delay the records in this retry tier first, like retry.5s
    #[arg(long, value_name = "TIER")]
    pub(crate) to: Option<String>,
    /// Confirm that you checked that records of class `unknown` were not processed
    #[arg(long)]
    pub(crate) verified: bool,
    /// Also send cases whose history was lost with the cases topic, although they may already be
    /// recovered or closed
    #[arg(long)]
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub(crate) ignore_lost_history: bool,
    /// Call the handler even if the record is older than `expires-after`
    #[arg(long)]
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub(crate) ignore_expiry: bool,
    /// Also send cases that were replayed `max-replays` times
    #[arg(long)]
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub(crate) ignore_max_replays: bool,
    /// Also send overtaken records, although a later record of their key may have taken effect
    #[arg(long)]
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub(crate) send_overtaken: bool,
    /// Call the handler even if the record's version is stale or already applied. Needs
    /// --yes=force-version
    #[arg(long)]
    pub force_version: bool,
}

/// Parsed replay options.
#[derive(Clone, Debug)]
struct ParsedOptions {
    expect: BTreeMap<ReplayResult, u64>,
    /// Records per second.
    rate: Option<f64>,
    /// The job stops at this many failures among the last 100 results.
    failures_in_100: Option<usize>,
    batch: u64,
    /// The delay of the tier that the records wait in first.
    wait: Option<Duration>,
}

impl ReplayMode {
    /// The name used in ids and audit records.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Replay => "replay",
            Self::Edit => "edit",
            Self::Resend => "resend",
        }
    }

    /// The name of a record in previews and reports.
    fn name_of(self, letter: &DeadLetter) -> String {
        match self {
            Self::Replay | Self::Edit => letter.id.to_string(),
            Self::Resend => letter.id.origin.to_string(),
        }
    }
}

impl ReplayOptions {
    const fn has_threshold(&self) -> bool {
        self.stop_after_failures.is_some() || self.stop_at_failure_rate.is_some()
    }

    /// Whether the copies ask a worker to call the handler whatever has followed them.
    const fn is_forced(&self, order: &OrderPolicy) -> bool {
        self.force_version || self.send_overtaken && order.stops_overtaken_replays()
    }

    /// Under any order, `--send-overtaken` sends a record that arrived overtaken.
    fn forces(&self, letter: &DeadLetter, order: &OrderPolicy) -> bool {
        self.is_forced(order) || self.send_overtaken && letter.arrived_overtaken()
    }

    /// The flags that another replay of the same records needs too.
    pub fn confirmations(&self) -> impl Iterator<Item = &'static str> {
        let flags = [
            (self.verified, "--verified"),
            (self.ignore_lost_history, "--ignore-lost-history"),
            (self.ignore_expiry, "--ignore-expiry"),
            (self.ignore_max_replays, "--ignore-max-replays"),
        ];
        let set = flags.into_iter().filter(|(is_set, _)| *is_set);
        set.map(|(_, flag)| flag)
    }

    fn read(&self, pipeline: &Pipeline) -> Result<ParsedOptions, DlqError> {
        if self.send_overtaken && pipeline.policy.order.is_guarded() {
            return Err(DlqError::Input(
                "--send-overtaken does not apply: this pipeline's guard drops an old record as stale\n\
                 hint: --force-version sends it anyway"
                    .to_owned(),
            ));
        }
        self.check_counts()?;
        self.check_consumer(pipeline)?;
        Ok(ParsedOptions {
            expect: self
                .expect
                .as_deref()
                .map(expected_results)
                .transpose()?
                .unwrap_or_default(),
            rate: self
                .rate
                .as_deref()
                .map(per_second)
                .transpose()?
                .or_else(|| replay_share(pipeline)),
            failures_in_100: self
                .stop_at_failure_rate
                .as_deref()
                .map(failures_in_100)
                .transpose()?,
            batch: self
                .batch
                .unwrap_or(if self.has_threshold() { 100 } else { 2_000 }),
            wait: self
                .to
                .as_deref()
                .map(|label| tier_delay(pipeline, label))
                .transpose()?,
        })
    }

    fn check_counts(&self) -> Result<(), DlqError> {
        let counts = [
            ("canary", self.canary),
            ("stop-after-failures", self.stop_after_failures),
            ("limit", self.limit),
            ("batch", self.batch),
        ];
        if let Some((flag, _)) = counts.into_iter().find(|(_, count)| *count == Some(0)) {
            return Err(DlqError::bad_option(flag, "0", "a positive integer"));
        }
        Ok(())
    }

    /// Refuses the options that wait for a failure, which a returned record cannot have.
    fn check_consumer(&self, pipeline: &Pipeline) -> Result<(), DlqError> {
        let stops = [
            self.canary.map(|_| "canary"),
            self.stop_after_failures.map(|_| "stop-after-failures"),
            self.stop_at_failure_rate
                .as_ref()
                .map(|_| "stop-at-failure-rate"),
        ];
        if pipeline.policy.consumer.is_some()
            && let Some(flag) = stops.into_iter().flatten().next()
        {
            return Err(DlqError::Input(format!(
                "`--{flag}` cannot work with `handler.consumer`: a replay ends when its record is returned, before the consumer can fail\n\
                 hint: send a few with --limit 5 and watch `redrive dlq ls`, then send the rest with --rate"
            )));
        }
        Ok(())
    }
}

/// The producer of a job. It fences any other process that runs the job.
pub(super) fn producer(client: &PipelineClient, id: &ReplayId) -> Result<OpsProducer, OpsError> {
    let id = format!("{}.replay.{id}", client.topology.app);
    OpsProducer::transactional(&client.topology.kafka, &client.pipeline, id)
}

/// Generates an id from the kind and the time, like `replay-20260501-0312-9f3c`.
#[expect(
    clippy::expect_used,
    reason = "the id consists of a word, digits and hyphens"
)]
pub fn generate_id(what: &'static str, now: Timestamp) -> ReplayId {
    let digits: Vec<char> = now
        .to_rfc3339()
        .chars()
        .filter(char::is_ascii_digit)
        .collect();
    let [day, time] = [(0, 8), (8, 4)]
        .map(|(from, count)| digits.iter().skip(from).take(count).collect::<String>());
    format!("{what}-{day}-{time}-{:06x}", random() >> 40)
        .parse()
        .expect("an id")
}

/// The approximate size of a copy of a record, in bytes.
pub(super) fn weight(record: &Record) -> usize {
    let parts = [&record.key, &record.value]
        .into_iter()
        .chain(record.headers.iter().map(|header| &header.value));
    parts
        .map(|part| part.as_ref().map_or(0, Bytes::len) + 64)
        .sum()
}

/// Parses `--expect`.
fn expected_results(text: &str) -> Result<BTreeMap<ReplayResult, u64>, DlqError> {
    let expected = |part: &str| {
        let (word, count) = part.split_once('=')?;
        let result = ReplayResult::ALL.into_iter().find(|result| {
            result.as_str().eq_ignore_ascii_case(Wording::stored(word))
                && *result < ReplayResult::Imported
                // A job with this result never succeeds.
                && *result != ReplayResult::Overtaken
        })?;
        Some((result, count.parse().ok()?))
    };
    let all: Option<_> = text.split(',').map(expected).collect();
    let wanted = "RESULT=N\nhint: like recovered=1200,stale=3; also failed, duplicate, dropped, filtered, returned";
    all.ok_or_else(|| DlqError::bad_option("expect", text, wanted))
}

/// Parses `--stop-at-failure-rate`, and rounds it up.
fn failures_in_100(text: &str) -> Result<usize, DlqError> {
    let percent = text
        .strip_suffix('%')
        .and_then(|number| number.parse::<f64>().ok())
        .filter(|percent| *percent > 0.0);
    let least =
        percent.and_then(|percent| (1_u8..=100).find(|failures| f64::from(*failures) >= percent));
    let wanted = "a percentage above 0% and up to 100%";
    least
        .map(usize::from)
        .ok_or_else(|| DlqError::bad_option("stop-at-failure-rate", text, wanted))
}

/// The delay of the tier that `--to` names.
fn tier_delay(pipeline: &Pipeline, label: &str) -> Result<Duration, DlqError> {
    if let Some(tier) = pipeline.tiers.iter().find(|tier| tier.label == label) {
        return Ok(tier.delay);
    }
    let labels = pipeline.tiers.iter().map(|tier| tier.label.as_str());
    let known = Vec::from_iter(labels).join("`, `");
    let wanted = format!("a tier\nhint: available tiers: `{known}`");
    Err(DlqError::bad_option("to", label, &wanted))
}

fn per_second(text: &str) -> Result<f64, DlqError> {
    let rate = rate::parse(text).map_err(|cause| {
        DlqError::Input(format!(
            "`{text}` is not a rate: {cause}\nhint: like 20/s or 100/5m"
        ))
    })?;
    Ok(f64::from(rate.count) / rate.per.as_secs_f64())
}

fn replay_share(pipeline: &Pipeline) -> Option<f64> {
    let limits = &pipeline.policy.limits;
    let rate = limits.rate?;
    let weight = |share| f64::from(*limits.shares.0.of(share));
    let part = weight(Share::Replay) / Share::ALL.into_iter().map(weight).sum::<f64>();
    Some(f64::from(rate.count) / rate.per.as_secs_f64() * limits.site_share.as_f64() * part)
}
