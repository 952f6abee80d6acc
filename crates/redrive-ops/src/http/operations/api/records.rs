//! Finds records, lists the due and the waiting ones, and expedites or cancels retries.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use super::outcomes::{Outcomes, preview_or_outcomes};
use super::{Context, Request, not_prepared, paging, rows};
use crate::audit::AuditAction;
use crate::dlq::filter::{FilterArgs, time_of};
use crate::dlq::record_reader::RecordReader;
use crate::dlq::view::BytesInput;
use crate::http::operations::response::{ApiError, Reply};
use crate::http::operations::roles;
use crate::pending::{PendingAction, PendingRecords, PendingRetry, PendingSelection};
use crate::request::{self, BacklogFate, ReleasedKeys};
use crate::search::{self, Trace, TraceRequest, TraceSubject};
use crate::sources::parse_source_topic;
use redrive_core::config::tenant::Tenant;
use redrive_core::operator::case::CaseId;
use redrive_core::record::position::Origin;
use redrive_core::redact::{BytesView, Redacted, Redaction};
use redrive_core::state::deferred::{DEFERRED_LANE, SOURCE_LANE};
use redrive_core::time::Timestamp;

/// The most records that one request expedites or cancels. Each takes memory in a worker process.
const MAX_WITHDRAWN: usize = 50_000;

#[derive(Debug, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub(in crate::http::operations) struct SearchRequest {
    /// A key (as text or `base64:…`), an event id, an operation id, a case id, or an origin like `orders/3/17`.
    text: Option<String>,
    /// Instead of `text`: only an origin. Every role may search for an origin or a case id.
    origin: Option<String>,
    /// Only records of this source topic: a name, or a glob like `db.public.*`.
    source_topic: Option<String>,
    /// Only records of this tenant.
    tenant: Option<String>,
    /// An age like `2h`, or a time. The default is all retained records.
    since: Option<String>,
    /// How many of the newest matches to return; 50 by default.
    #[schema(minimum = 1, maximum = 500)]
    rows: Option<usize>,
    /// The `next` of the previous page.
    after: Option<String>,
}

#[derive(Debug, Default, Deserialize, ToSchema)]
#[serde(default, deny_unknown_fields)]
pub(in crate::http::operations) struct DueRequest {
    /// Only records of this source topic: a name, or a glob like `db.public.*`.
    source_topic: Option<String>,
    /// Only records of this tenant.
    tenant: Option<String>,
    #[schema(minimum = 1, maximum = 500)]
    rows: Option<usize>,
    /// The `next` of the previous page.
    after: Option<String>,
}

#[derive(Debug, Default, Deserialize, ToSchema)]
#[serde(default, deny_unknown_fields)]
pub(in crate::http::operations) struct WaitingRequest {
    /// Its `cases` are the names of waiting records, like `retry.10m/3/17`.
    filter: FilterArgs,
    /// Only this tier, like `retry.10m`, or the `deferred` records. Deferred source records are listed
    /// with `deferred`, with a tenant, or by name, like `source/3/17`.
    lane: Option<String>,
    #[schema(minimum = 1, maximum = 500)]
    rows: Option<usize>,
    /// The `next` of the previous page.
    after: Option<String>,
}

#[derive(Debug, Default, Deserialize, ToSchema)]
#[serde(default, deny_unknown_fields)]
pub(in crate::http::operations) struct WithdrawRequest {
    /// Its `cases` are the names of waiting records, like `retry.10m/3/17`.
    filter: FilterArgs,
    /// Only this tier, or the `deferred` records. Deferred source records are cancelled only with
    /// `deferred`, or by name, like `source/3/17`.
    lane: Option<String>,
    /// Required without `filter` and `lane`.
    all: bool,
    /// Only for a cancel: the records that wait behind these become dead letters without calls.
    dead_letter_backlog: bool,
    /// Applies the change. The default is a preview.
    yes: bool,
}

#[derive(Debug, Serialize, ToSchema)]
pub(in crate::http::operations) struct SearchPage {
    #[serde(flatten)]
    trace: Trace,
    /// The `after` of the next page.
    next: Option<String>,
}

#[derive(Debug, Serialize, ToSchema)]
pub(in crate::http::operations) struct DueRecords {
    /// The first source records without an outcome, oldest first.
    records: Vec<DueRecord>,
    /// The `after` of the next page.
    next: Option<String>,
}

#[derive(Debug, Serialize, ToSchema)]
struct DueRecord {
    origin: String,
    source_topic: String,
    #[schema(value_type = Option<String>)]
    tenant: Option<Redacted>,
    at: i64,
    #[schema(value_type = Option<BytesInput>)]
    key: Option<BytesView>,
}

#[derive(Debug, Serialize, ToSchema)]
pub(in crate::http::operations) struct WaitingRecords {
    total: usize,
    /// Earliest due time first.
    records: Vec<WaitingRecord>,
    /// The `after` of the next page.
    next: Option<String>,
    /// The deferred source records that only `deferred` as the `lane` selects, before the filter.
    unselected_source: usize,
}

#[derive(Debug, Serialize, ToSchema)]
struct WaitingRecord {
    /// Like `retry.10m/3/17`.
    record: String,
    /// Stays the same when the record enters a tier again. For `records` in a filter.
    id: String,
    origin: String,
    source_topic: String,
    #[schema(value_type = Option<String>)]
    tenant: Option<Redacted>,
    due: i64,
    attempts: u32,
    class: String,
    reason: String,
    #[schema(value_type = String)]
    detail: Redacted,
    #[schema(value_type = Option<BytesInput>)]
    key: Option<BytesView>,
}

#[derive(Debug, Serialize, ToSchema)]
pub(in crate::http::operations) struct WithdrawPreview {
    matched: usize,
    /// How many of the filter's `records` do not match, because they are being handled or have an outcome.
    not_waiting: usize,
    /// Only for a retry: the selected records that are deferred. They are due already, and wait for
    /// their tenant or their key.
    already_due: usize,
    /// The most records that one request changes.
    limit: usize,
    /// The number of records by tier, with `deferred` for stored retries and replays, and `source` for
    /// deferred source records.
    tiers: BTreeMap<String, usize>,
    /// The same filter with absolute times, which excludes records that fail later.
    filter: Box<FilterArgs>,
    /// Whether later versions of these keys stay blocked until their versions are skipped.
    leaves_keys_blocked: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    releases: Option<ReleasedKeys>,
    /// Instead of `releases`, if those records become dead letters.
    #[serde(skip_serializing_if = "Option::is_none")]
    backlog: Option<ReleasedKeys>,
    /// The deferred source records that only `deferred` as the `lane` selects. Of the filter, only the
    /// tenant narrows this count.
    unselected_source: usize,
}

preview_or_outcomes!(WithdrawReply, WithdrawPreview);

pub(in crate::http::operations) fn search(
    request: SearchRequest,
    context: &Context<'_>,
) -> Result<SearchPage, ApiError> {
    let since = request
        .since
        .as_deref()
        .map(|text| time_of("since", text, context.client.now()));
    let rows = rows(request.rows)?;
    let after: Option<SearchCursor> = paging::position(request.after.as_deref())?;
    let SearchCursor(newer, last) = after.unwrap_or_default();
    let subject = match (request.text, request.origin) {
        (Some(text), None) if !text.trim().is_empty() => subject_of(text, context)?,
        (None, Some(origin)) if Origin::read(&origin).is_some() => TraceSubject::EventId(origin),
        _ => {
            let why =
                "nothing to search for\nhint: set either `text`, or an `origin` like `orders/3/17`";
            return Err(ApiError::input(why));
        }
    };
    let mut trace = search::trace(
        context.client,
        &TraceRequest {
            subject,
            source_topic: parse_source_topic(request.source_topic.as_deref())?,
            tenant: request.tenant.as_deref().map(Tenant::from),
            since: since.transpose()?,
            limit: newer.saturating_add(rows),
        },
    )?;
    let found = trace.records.len();
    if let Some((written, origin)) = &last {
        let origin = origin.as_deref().and_then(Origin::read);
        let last = (Timestamp::from_millis(*written), origin);
        trace.records.retain(|record| record.position < last);
    }
    let oldest = trace.records.first().map(|record| {
        let (written, origin) = &record.position;
        (written.as_millis(), origin.as_ref().map(Origin::to_string))
    });
    let next = SearchCursor(found, oldest.or(last));
    let next = trace.has_older.then(|| paging::cursor(next));
    Ok(SearchPage { trace, next })
}

/// The number of matches so far, and the time and the origin of the oldest that was listed. New
/// records make the next page shorter, and repeat no row.
#[derive(Debug, Default, Serialize, Deserialize)]
struct SearchCursor(usize, Option<(i64, Option<String>)>);

/// Whether a key or an id matches reveals it, so a role that may not filter by them can only search
/// for an origin or a case id.
fn subject_of(text: String, context: &Context<'_>) -> Result<TraceSubject, ApiError> {
    let as_key = FilterArgs {
        key: Some(text.clone()),
        ..FilterArgs::default()
    };
    let lacking = roles::to_filter_by(&as_key, context.mask()).find(|to| context.role < to.role);
    let origin = match text.parse::<CaseId>() {
        Ok(case) => Some(case.origin),
        Err(_) if lacking.is_some() => Origin::read(&text),
        Err(_) => None,
    };
    if let Some(origin) = origin
        && search::is_source(context.client, origin.topic.as_str())
    {
        return Ok(TraceSubject::EventId(origin.to_string()));
    }
    if let Some(permission) = lacking {
        context.allow(&permission)?;
    }
    Ok(TraceSubject::Any(text))
}

pub(in crate::http::operations) fn due(
    request: DueRequest,
    context: &Context<'_>,
) -> Result<DueRecords, ApiError> {
    let filter = request.filter().read(&[], context.client.now())?;
    let after = paging::position(request.after.as_deref())?.unwrap_or_default();
    let (first, next) =
        PendingRecords::new(context.client).first_due(&filter, after, rows(request.rows)?)?;
    let records = first.iter().map(|letter| {
        let line = RecordReader::new(context.client).view(letter, Redaction::Hidden);
        DueRecord {
            origin: letter.id.origin.to_string(),
            source_topic: line.source_topic,
            tenant: line.tenant,
            at: line.at,
            key: line.decoded_key.or(line.key),
        }
    });
    Ok(DueRecords {
        records: records.collect(),
        next: next.map(paging::cursor),
    })
}

pub(in crate::http::operations) fn waiting(
    request: WaitingRequest,
    context: &Context<'_>,
) -> Result<WaitingRecords, ApiError> {
    let selection = PendingSelection {
        terms: request.filter,
        lane: request.lane,
    };
    let records = PendingRecords::new(context.client);
    let position = |(due, name): (i64, String)| {
        let name = Origin::read(&name).ok_or_else(paging::not_a_cursor);
        name.map(|name| (Timestamp::from_millis(due), name))
    };
    let after = paging::position(request.after.as_deref())?
        .map(position)
        .transpose()?;
    let page = records.pending_after(&selection, after.as_ref(), rows(request.rows)?)?;
    let last = if page.more > 0 {
        page.records.last()
    } else {
        None
    };
    let record = |pending: &PendingRetry| {
        let line = records.view(pending, Redaction::Hidden);
        WaitingRecord {
            record: pending.to_string(),
            origin: pending.letter.id.origin.to_string(),
            id: pending.id(),
            source_topic: line.source_topic,
            tenant: line.tenant,
            due: pending.due.as_millis(),
            attempts: line.attempts,
            class: line.class,
            reason: line.reason,
            detail: line.detail,
            key: line.decoded_key.or(line.key),
        }
    };
    Ok(WaitingRecords {
        total: page.total,
        records: page.records.iter().map(record).collect(),
        next: last.map(|last| paging::cursor((last.due.as_millis(), last.to_string()))),
        unselected_source: records.unselected_source(&selection, None)?,
    })
}

pub(in crate::http::operations) fn expedite(
    request: WithdrawRequest,
    context: &Context<'_>,
) -> Result<WithdrawReply, ApiError> {
    request.run(PendingAction::Expedite, context)
}

pub(in crate::http::operations) fn cancel(
    request: WithdrawRequest,
    context: &Context<'_>,
) -> Result<WithdrawReply, ApiError> {
    request.run(PendingAction::Cancel, context)
}

impl WithdrawRequest {
    fn run(self, action: PendingAction, context: &Context<'_>) -> Result<WithdrawReply, ApiError> {
        let client = context.client;
        let records = PendingRecords::new(context.client);
        let mut selection = PendingSelection {
            terms: self.filter,
            lane: self.lane,
        };
        selection
            .check_for_change(self.all)
            .map_err(|error| not_prepared(error, "set one, or `all`"))?;
        let fate = BacklogFate::of_option(self.dead_letter_backlog);
        records.check_backlog(action, fate)?;
        // A request for a deferred record would count as applied, but would not retry it. One that is
        // named gets that explanation as its response.
        let skips_deferred = action == PendingAction::Expedite && selection.terms.cases.is_empty();
        let select = |selection: &PendingSelection| {
            let mut selected = records.names(selection, action)?;
            if skips_deferred {
                let is_deferred =
                    |name: &Origin| [DEFERRED_LANE, SOURCE_LANE].contains(&name.topic.as_str());
                selected.waiting.retain(|name| !is_deferred(name));
            }
            Ok::<_, ApiError>(selected)
        };
        if self.yes {
            let selected = select(&selection)?;
            let request = |name: &Origin| {
                let backlog = selected.releasing.get(name);
                action.to_request(name).releasing(backlog, fate)
            };
            let first = selected.waiting.iter().take(MAX_WITHDRAWN);
            let requests: Vec<_> = first.map(request).collect();
            let remaining = selected.waiting.len() - requests.len();
            let audited = AuditAction {
                filter: selection.words(&client.redactor()),
                ..context.action.clone()
            };
            let responses = request::send(client, &audited, &requests, |_| ())?;
            return Ok(WithdrawReply::Sent(
                Outcomes::of(responses).leaving(remaining),
            ));
        }
        // A record that is selected by its id stays selected when it enters a tier again.
        if selection.terms.cases.is_empty() && selection.terms.records.is_empty() {
            selection.terms = selection.terms.read(&[], client.now())?.pinned();
        }
        let mut tiers = BTreeMap::new();
        let selected = select(&selection)?;
        let already_due = if skips_deferred {
            records.already_due(&selection)?
        } else {
            0
        };
        let [releases, backlog] = fate.split(selected.released_keys());
        for name in selected.waiting {
            *tiers.entry(name.topic.to_string()).or_default() += 1;
        }
        let matched: usize = tiers.values().sum();
        Ok(WithdrawReply::Preview(WithdrawPreview {
            matched,
            not_waiting: selection
                .terms
                .records
                .len()
                .saturating_sub(matched + already_due),
            already_due,
            limit: MAX_WITHDRAWN,
            tiers,
            unselected_source: records.unselected_source(&selection, Some(action))?,
            filter: Box::new(selection.terms),
            leaves_keys_blocked: records.leaves_keys_blocked(action),
            releases,
            backlog,
        }))
    }
}

impl Request for SearchRequest {
    /// Whether a key or an id matches reveals it. `subject_of` decides about what may be an origin.
    fn filter(&self) -> FilterArgs {
        let is_key =
            |text: &String| Origin::read(text).is_none() && text.parse::<CaseId>().is_err();
        FilterArgs {
            key: self.text.clone().filter(is_key),
            tenant: self.tenant.clone(),
            ..FilterArgs::default()
        }
    }
}

impl Request for DueRequest {
    fn filter(&self) -> FilterArgs {
        FilterArgs {
            source_topic: self.source_topic.clone(),
            tenant: self.tenant.clone(),
            ..FilterArgs::default()
        }
    }
}

impl Request for WaitingRequest {
    fn filter(&self) -> FilterArgs {
        self.filter.clone()
    }
}

impl Request for WithdrawRequest {
    fn filter(&self) -> FilterArgs {
        self.filter.clone()
    }
}

impl Reply for SearchPage {}
impl Reply for DueRecords {}
impl Reply for WaitingRecords {}
