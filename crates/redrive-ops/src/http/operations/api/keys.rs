//! Shows why keys are held, and skips missing versions.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use super::outcomes::{Outcomes, by_task, preview_or_outcomes};
use super::{Context, MAX_ROWS, Request, paging, rows};
use crate::control::RequestResult;
use crate::dlq::filter::{FilterArgs, parse_key};
use crate::http::operations::response::{ApiError, Reply};
use crate::http::operations::roles::{self, Permission};
use crate::http::operations::tokens::Role;
use crate::keys::KeyReader;
use crate::keys::key_format::KeyEncoding;
use crate::keys::list::HeldKeyRow;
use crate::keys::report::{KeyReport, KeyStop};
use redrive_core::config::policy::OrderKey;
use redrive_core::config::tenant::Tenant;
use redrive_core::record::position::Partition;
use redrive_core::redact::{Redacted, Redaction};
use redrive_core::state::guard::Version;
use redrive_core::time::Timestamp;
use redrive_kafka::operator::control_client::ControlClient;

mod blocker;

use blocker::{KeyBlocker, KeyBlockers};

/// The maximum number of held records, and of waiting ones, that are listed for a key.
const MAX_RECORDS: usize = 20;

#[derive(Debug, Default, Deserialize, ToSchema)]
#[serde(default, deny_unknown_fields)]
pub(in crate::http::operations) struct KeysRequest {
    /// An order key, as text or `base64:…`. The default is the keys that have been held for longest.
    key: Option<String>,
    /// With `sources`, the topic of the key: a name, or a glob like `db.public.*`.
    source_topic: Option<String>,
    /// Only the keys of this tenant. A page searches 500 keys, so it can be empty and have a `next`.
    tenant: Option<String>,
    #[schema(minimum = 1, maximum = 500)]
    rows: Option<usize>,
    /// The `next` of the previous page.
    after: Option<String>,
    /// Shows keys and versions although the pipeline has a mask, and is audited.
    unmask: bool,
}

#[derive(Debug, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub(in crate::http::operations) struct SkipRequest {
    /// An order key, as text or `base64:…`.
    key: String,
    /// With `sources`, the topic of the key: a name, or a glob like `db.public.*`.
    source_topic: Option<String>,
    /// The last version to skip. It is text, because not every client can hold 64 bits in a number.
    #[schema(pattern = "^-?[0-9]+$")]
    to: String,
    /// Needed for a key that has no state yet, or has state in several tasks.
    partition: Option<i32>,
    /// Applies the change. The default is a preview.
    #[serde(default)]
    yes: bool,
}

#[derive(Debug, Serialize, ToSchema)]
pub(in crate::http::operations) struct Keys {
    /// Oldest first.
    keys: Vec<KeyState>,
    /// The number of further keys with held or waiting records, of all tenants.
    more: usize,
    /// The `after` of the next page.
    next: Option<String>,
    /// Whether versions are left out, and the keys that no retry or dead letter shows. The state topic
    /// does not show which of them repeat a masked field. An order key from the value also requires the
    /// operator role.
    masked: bool,
    /// Why the retries and dead letters that keys wait for are missing, if their topics could not be
    /// read to the end.
    blockers_error: Option<String>,
}

/// One key in one task. Versions are text, like `to` of a skip.
#[derive(Debug, Serialize, ToSchema)]
struct KeyState {
    source_topic: String,
    /// That of its held records, or else of the retry or dead letter that it waits for.
    #[schema(value_type = Option<String>)]
    tenant: Option<Redacted>,
    /// Null if the key waits for a missing version, or for a record that is being handled.
    blocker: Option<KeyBlocker>,
    #[schema(value_type = Option<String>)]
    key: Option<Redacted>,
    #[schema(value_type = Option<String>)]
    key_base64: Option<Redacted>,
    partition: i32,
    applied_version: Option<String>,
    /// The version to skip to, if missing versions block the key and none waits in a tier.
    skip_to: Option<String>,
    /// Up to 20 records that wait in a tier: origins, or input positions with `sources`.
    waiting: Vec<String>,
    /// The origin of a dead letter that blocks the key.
    dead: Option<String>,
    stop: Option<KeyStop>,
    held_count: usize,
    /// The first 20.
    held: Vec<HeldRecord>,
}

#[derive(Debug, Serialize, ToSchema)]
struct HeldRecord {
    origin: Option<String>,
    version: Option<String>,
    since: i64,
    why: String,
    /// An upper bound on the processing time until its gap times out.
    gap_left_ms: Option<u64>,
}

#[derive(Debug, Serialize, ToSchema)]
pub(in crate::http::operations) struct SkipPreview {
    partition: i32,
    /// The held records up to `to`, which are discarded.
    held_and_skipped: usize,
    held_behind: usize,
    /// Whether it would be refused, because a later version is applied.
    too_low: bool,
}

preview_or_outcomes!(SkipReply, SkipPreview);

pub(in crate::http::operations) fn list(
    request: KeysRequest,
    context: &Context<'_>,
) -> Result<Keys, ApiError> {
    let to_see_keys =
        role_to_see_keys(context).to("looking up an order key that is part of the value");
    if request.key.is_some() {
        context.allow(&to_see_keys)?;
    }
    context.read_records(false, request.unmask, |redaction| {
        let mut reader = open(context, request.source_topic.as_deref(), redaction)?;
        let rows = rows(request.rows)?;
        let KeyWindow {
            positions,
            reports,
            times,
            total,
        } = read_keys(&request, &mut reader)?;
        // The keys are worth showing without their blockers.
        let mut blockers = KeyBlockers::default();
        let blockers_error = blockers.read(context.client, &reports).err();
        let masked = context.role < to_see_keys.role || reader.redactor().hides_names();
        let wanted = request.tenant.as_deref().map(Tenant::from);
        let mut keys = Vec::new();
        let mut end = times.len();
        for (position, report) in positions.into_iter().zip(reports) {
            if request.key.is_none() && keys.len() == rows {
                end = position;
                break;
            }
            let blocker = blockers.of(&report).cloned();
            let of_held = Some(&report.tenant).filter(|tenant| **tenant != Tenant::default());
            let tenant = of_held.or(blocker.as_ref().and_then(|blocker| blocker.tenant.as_ref()));
            if wanted
                .iter()
                .all(|name| *name == tenant.cloned().unwrap_or_default())
            {
                // The state has no value in which to find the masked fields, but the blocker has.
                let example = if reader.redactor().hides_names() {
                    blocker.as_ref()
                } else {
                    None
                };
                let tenant = match example.filter(|blocker| blocker.tenant.as_ref() == tenant) {
                    Some(blocker) => blocker.shown_tenant.clone(),
                    None => tenant.map(|tenant| reader.redactor().name(tenant.as_str())),
                };
                let shown_key = example
                    .and_then(|blocker| blocker.shown_key.clone())
                    .filter(|key| key.as_str().as_bytes() == report.bytes);
                let key = KeyState::of(report, tenant, blocker, context);
                keys.push(if masked { key.masked(shown_key) } else { key });
            }
        }
        keys.sort_by_key(|key| {
            let held = key.held.iter().map(|held| held.since);
            let stopped = key.stop.as_ref().map(|stop| stop.since);
            held.chain(stopped).min().unwrap_or(i64::MAX)
        });
        let more = total.saturating_sub(end);
        let next = if more > 0 {
            times.get(..end).and_then(KeyCursor::after)
        } else {
            None
        };
        let count = keys.len();
        let blockers_error = blockers_error.map(|error| error.to_string());
        Ok((
            Keys {
                keys,
                more,
                next: next.map(paging::cursor),
                masked,
                blockers_error,
            },
            count,
        ))
    })
}

/// An order key that is part of the value needs the role that may see values.
pub(super) fn role_to_see_keys(context: &Context<'_>) -> Role {
    let key = &context.client.pipeline().policy.order.key;
    if matches!(key, OrderKey::Value(_)) {
        Role::Operator
    } else {
        Role::Viewer
    }
}

/// The keys that one page examines, oldest first.
#[derive(Default)]
struct KeyWindow {
    /// The position of each report in `times`.
    positions: Vec<usize>,
    reports: Vec<KeyReport>,
    /// Since when each key waits, from the time of the cursor to the end of the window.
    times: Vec<i64>,
    /// The number of keys from the time of the cursor on.
    total: usize,
}

/// The time of the last key that was examined, and how many keys with that time were. It stays valid
/// when older keys continue, and does not name a key, which may be masked.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
struct KeyCursor(i64, usize);

impl KeyCursor {
    fn after(times: &[i64]) -> Option<Self> {
        let last = times.last()?;
        let equal = times.iter().filter(|time| *time == last);
        Some(Self(*last, equal.count()))
    }
}

fn read_keys(request: &KeysRequest, reader: &mut KeyReader<'_>) -> Result<KeyWindow, ApiError> {
    let show = |reader: &mut KeyReader<'_>, wanted: BTreeSet<Vec<u8>>| {
        if wanted.is_empty() {
            return Ok::<_, ApiError>(Vec::new());
        }
        Ok(reader.show(&wanted, MAX_RECORDS)?.keys)
    };
    if let Some(key) = &request.key {
        let (text, encoding) = typed(key)?;
        let wanted = reader.resolve(&[text.to_owned()], encoding)?;
        let reports = show(reader, wanted)?;
        return Ok(KeyWindow {
            positions: vec![0; reports.len()],
            reports,
            ..KeyWindow::default()
        });
    }
    let after = paging::position(request.after.as_deref())?;
    let KeyCursor(from, examined) = after.unwrap_or(KeyCursor(i64::MIN, 0));
    let rows = rows(request.rows)?;
    let size = request.tenant.as_ref().map_or(rows, |_| MAX_ROWS);
    let limit = examined.saturating_add(size);
    let list = reader.held_from(Some(Timestamp::from_millis(from)), limit)?;
    let times = Vec::from_iter(list.keys.iter().map(|key| key.since));
    let start = times.partition_point(|time| *time == from).min(examined);
    // Keys that the cursor counts may have continued.
    let times = Vec::from_iter(times.into_iter().take(start + size));
    let window = list.keys.get(start..times.len()).unwrap_or_default();
    let wanted = window.iter().map(|key| key.key_bytes.clone());
    let with_position = |report: KeyReport| {
        let is_listed = |key: &HeldKeyRow| {
            key.partition == report.partition && key.key_bytes == report.stored_key
        };
        Some((start + window.iter().position(is_listed)?, report))
    };
    let reports = show(reader, wanted.collect())?.into_iter();
    let mut reports = Vec::from_iter(reports.filter_map(with_position));
    reports.sort_by_key(|(position, _)| *position);
    let (positions, reports) = reports.into_iter().unzip();
    Ok(KeyWindow {
        positions,
        reports,
        times,
        total: list.keys.len() + list.left_off,
    })
}

pub(in crate::http::operations) fn skip(
    request: SkipRequest,
    context: &Context<'_>,
) -> Result<SkipReply, ApiError> {
    let to = request
        .to
        .parse()
        .map(Version)
        .map_err(|_| ApiError::input("`to` is not an integer of 64 bits"))?;
    let client = context.client;
    let key = typed(&request.key)?;
    let mut reader = open(context, request.source_topic.as_deref(), Redaction::Masked)?;
    reader.check_skippable()?;
    let control = ControlClient::open(client.topology(), client.pipeline())?;
    let partition = request.partition.map(Partition);
    if let Some(task) = partition
        && !control
            .tasks()?
            .reachable()
            .any(|reachable| reachable == task)
    {
        return Err(ApiError::input(format!("there is no task {task}")));
    }
    let skip = reader.prepare_skip(key, partition, to)?;
    if !request.yes {
        return Ok(SkipReply::Preview(SkipPreview {
            partition: skip.partition.0,
            held_and_skipped: skip.held_and_skipped,
            held_behind: skip.held_behind,
            too_low: skip.is_too_low(),
        }));
    }
    let commands = [(skip.partition, skip.command())];
    let responses = control.ask(context.action.actor, client.now(), commands, |_| ())?;
    let results = responses.into_iter().map(RequestResult::of);
    Ok(SkipReply::Sent(Outcomes::of(by_task(results).collect())))
}

fn open<'a>(
    context: &Context<'a>,
    source_topic: Option<&str>,
    redaction: Redaction,
) -> Result<KeyReader<'a>, ApiError> {
    let client = context.client;
    client.note_open_transactions(&client.pipeline().state.name)?;
    Ok(KeyReader::open(
        client.topology(),
        client.pipeline(),
        source_topic,
        redaction,
    )?
    .with_scan(context.scan.clone()))
}

fn typed(key: &str) -> Result<(&str, KeyEncoding), ApiError> {
    parse_key(key)?;
    let coded = key.strip_prefix("base64:");
    Ok(coded.map_or((key, KeyEncoding::Text), |encoded| {
        (encoded, KeyEncoding::Base64)
    }))
}

impl KeyState {
    fn of(
        report: KeyReport,
        tenant: Option<Redacted>,
        blocker: Option<KeyBlocker>,
        context: &Context<'_>,
    ) -> Self {
        let source = &context.client.pipeline().source;
        let text = |version: Option<i64>| version.map(|number| number.to_string());
        let held = report.held.into_iter().map(|held| HeldRecord {
            origin: Some(held.origin),
            version: text(held.version),
            since: held.since,
            why: held.why,
            gap_left_ms: held.gap_left_ms,
        });
        let waiting = report.waiting.into_iter().take(MAX_RECORDS);
        Self {
            source_topic: report.source_topic.unwrap_or_else(|| source.to_string()),
            tenant,
            blocker,
            key: Some(report.key),
            key_base64: Some(report.key_base64),
            partition: report.partition,
            applied_version: text(report.applied.and_then(|applied| applied.version)),
            skip_to: text(report.skip_to),
            waiting: waiting
                .map(|retry| retry.origin.address().to_owned())
                .collect(),
            dead: report.dead.map(|letter| letter.origin.address().to_owned()),
            stop: report.stop,
            held_count: report.held_count,
            held: held.collect(),
        }
    }

    /// `key` is shown nevertheless.
    fn masked(mut self, key: Option<Redacted>) -> Self {
        for held in &mut self.held {
            // Only the reasons of the contiguous guard name versions.
            if held.version.take().is_some() {
                "it waits for earlier versions".clone_into(&mut held.why);
            }
        }
        Self {
            key,
            key_base64: None,
            applied_version: None,
            skip_to: None,
            ..self
        }
    }
}

impl Request for KeysRequest {
    fn filter(&self) -> FilterArgs {
        FilterArgs {
            key: self.key.clone(),
            tenant: self.tenant.clone(),
            source_topic: self.source_topic.clone(),
            ..FilterArgs::default()
        }
    }

    fn permission(&self) -> Option<Permission> {
        roles::to_see(false, self.unmask)
    }
}

impl Request for SkipRequest {}
impl Reply for Keys {}
