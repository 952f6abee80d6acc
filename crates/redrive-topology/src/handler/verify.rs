//! Parses `[pipeline.NAME.handler.http.verify]`: the verify endpoint and the meaning of its
//! statuses.

use std::time::Duration;

use crate::address;
use crate::code::Code;
use crate::failure::STATUSES;
use crate::handler::credentials;
use crate::key::{Key, Kind, Setting, key, table};
use crate::kind::{OneOrMore, Parsed};
use crate::login::TIMEOUTS;
use crate::model::{Text, Verify, VerifyMethod};
use crate::parser::{ByteRange, ParseResult, Parser};
use crate::section::{Field, Section};
use crate::shape::{Shape, TableKeys};

const EXAMPLE: &str = "\"http://localhost:8080/orders/{operation-id}\"";

/// Parses the table. `timeout` is the handler's timeout, used as the default.
pub(super) fn read(section: &Section<'_>, timeout: Duration) -> ParseResult<Verify> {
    let url = URL.read_required(section, EXAMPLE);
    let method = METHOD.read(section);
    let timeout = TIMEOUT.read_or(section, timeout);
    let lists = [
        statuses(section, &APPLIED),
        not_applied(section),
        statuses(section, &PENDING),
    ];
    check_disjoint(section.parser, lists.iter().flatten().collect());
    let [applied, not_applied, pending] =
        lists.map(|list| list.iter().map(|listed| listed.status).collect());
    Ok(Verify {
        url: url?,
        method,
        timeout,
        applied,
        not_applied,
        pending,
    })
}

fn url(field: &Field<'_>) -> ParseResult<Text> {
    let url = address::url(&field.resolved()?)?;
    let Some(wrong) = placeholder_problem(&url.plain) else {
        return Ok(url);
    };
    let message = format!("`{}` {wrong}", field.path);
    Err(field.report(Code::BadUrl, message, format!("like `url = {EXAMPLE}`")))
}

/// What is wrong with the placeholders of a URL that must identify an operation.
pub(super) fn placeholder_problem(url: &str) -> Option<&'static str> {
    if !url.contains(Verify::PLACEHOLDER) {
        return Some("has no `{operation-id}`: every record would get the same response");
    }
    let rest = url
        .replace(Verify::PLACEHOLDER, "_")
        .replace("{topic}", "_");
    rest.contains(['{', '}'])
        .then_some("has braces other than the placeholders `{operation-id}` and `{topic}`")
}

/// A status in one of the lists.
struct ListedStatus {
    list: &'static str,
    status: u16,
    /// `None` for a default value.
    at: Option<ByteRange>,
}

fn statuses(section: &Section<'_>, setting: &Setting<Vec<u16>>) -> Vec<ListedStatus> {
    let list = setting.name();

    let Some(field) = setting.field(section) else {
        return setting
            .default()
            .into_iter()
            .map(|status| ListedStatus {
                list,
                status,
                at: None,
            })
            .collect();
    };
    written(&field, list, setting.default)
}

/// There is no default, because the usual status is 404, which a wrong URL returns too.
fn not_applied(section: &Section<'_>) -> Vec<ListedStatus> {
    if let Some(field) = NOT_APPLIED.field(section) {
        return written(&field, NOT_APPLIED.name(), "410");
    }
    if section.valid_table.is_ok() {
        let message = format!(
            "`{}` needs `not-applied`, the status after which a call is repeated",
            section.path
        );
        let hint = "return 410 for an unknown operation, and write `not-applied = 410`; with 404, a wrong URL would repeat completed work";
        section.report_key(Code::MissingKey, message, hint);
    }
    Vec::new()
}

fn written(field: &Field<'_>, list: &'static str, example: &str) -> Vec<ListedStatus> {
    let items = field.one_or_more();
    if items.is_empty() && list != PENDING.name() {
        let message = format!("`{}` is empty: no response could match it", field.path);
        let hint = format!("like `{list} = {example}`");
        field.report(Code::OutOfRange, message, hint);
    }
    let listed = |item: Field<'_>| {
        Some(ListedStatus {
            list,
            status: STATUSES.parse(&item).ok()?,
            at: Some(item.at),
        })
    };
    items.into_iter().filter_map(listed).collect()
}

fn check_disjoint(parser: &Parser<'_>, mut all: Vec<&ListedStatus>) {
    all.sort_by_key(|listed| listed.at.as_ref().map(|at| at.start));
    for ListedStatus { list, status, at } in &all {
        let first = all
            .iter()
            .find(|first| first.status == *status)
            .filter(|first| first.list != *list);
        if let (Some(first), Some(at)) = (first, at) {
            let by = if first.at.is_none() {
                ", by default,"
            } else {
                ""
            };
            let message = format!("status `{status}` means `{list}` and{by} `{}`", first.list);
            let hint = format!(
                "a status has one meaning: write `{list}` or `{}` without it",
                first.list
            );
            parser.report_with_hint(Code::StatusTwice, at, message, hint);
        }
    }
}

table!(
    pub(super) const VERIFY_TABLE: TableKeys = TableKeys::new("verify");

    pub(super) const URL: Key<Text> = key(
        "url",
        &Parsed(Shape::Text, url),
        "The endpoint's URL, which must have `{operation-id}` in its path or query. The id is percent-encoded, except for letters, digits and `-._~`. Required.",
    );

    const SHARE_CREDENTIALS: Key<bool> = credentials::SHARE_CREDENTIALS;

    const METHOD: Setting<VerifyMethod> = key(
        "method",
        &[
            (VerifyMethod::Get.as_str(), VerifyMethod::Get),
            (VerifyMethod::Post.as_str(), VerifyMethod::Post),
        ],
        "The HTTP method. No body is sent. Default: {default}.",
    )
    .with_default("GET");

    const TIMEOUT: Key<Duration> = key(
        "timeout",
        &TIMEOUTS,
        "The timeout of one request: {min} to {max}. Default: the handler's.",
    );

    const APPLIED: Setting<Vec<u16>> = key(
        "applied",
        &OneOrMore(STATUSES),
        "Statuses that mean that the call took effect. This response replaces the call's response: its body is the output, and rules for 2xx apply to it. Default: {default}.",
    )
    .with_default("[200, 204]");

    const NOT_APPLIED: Key<Vec<u16>> = key(
        "not-applied",
        &OneOrMore(STATUSES),
        "Statuses that mean that the call did not take effect and never will, so redrive may repeat it. Use one that a wrong URL does not return, such as 410. Required.",
    );

    const PENDING: Setting<Vec<u16>> = key(
        "pending",
        &OneOrMore(STATUSES),
        "Statuses that mean that the outcome is not decided yet. redrive asks again after the first tier's delay, until the deadline. This does not count as an attempt. Default: {default}.",
    )
    .with_default("[202]");
);
