//! Parses `[pipeline.NAME.handler.http.verify]`: the verify endpoint and the meaning of its
//! statuses.

use std::time::Duration;

use crate::address;
use crate::code::Code;
use crate::handler::http::{STATUSES, TIMEOUTS};
use crate::model::{Verify, VerifyMethod};
use crate::parser::{ByteRange, ParseResult, Parser};
use crate::section::{Field, Section};
use crate::setting::{Durations, NumberKey, Setting, WordKey, duration, number, word};
use crate::shape::{Shape, TableKeys, key};

const EXAMPLE: &str = "url = \"http://localhost:8080/orders/{operation-id}\"";

/// Parses the table. `timeout` is the handler's timeout, used as the default.
pub(super) fn read(
    parser: &Parser<'_>,
    section: &Section<'_>,
    timeout: Duration,
) -> ParseResult<Verify> {
    let url = section
        .required(parser, "url", EXAMPLE)
        .and_then(|field| url(parser, &field));
    let method = METHOD.read(parser, section);
    let timeout = TIMEOUT.read_or(parser, section, timeout);
    let lists = [APPLIED, NOT_APPLIED, PENDING].map(|list| statuses(parser, section, &list));
    check_disjoint(parser, lists.iter().flatten().collect());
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

fn url(parser: &Parser<'_>, field: &Field<'_>) -> ParseResult<String> {
    let url = address::url(parser, &field.resolved(parser)?)?;
    let Some(wrong) = placeholder_problem(&url) else {
        return Ok(url);
    };
    let message = format!("`{}` {wrong}", field.path);
    Err(parser.report_with_hint(
        Code::BadUrl,
        &field.at,
        message,
        format!("like `{EXAMPLE}`"),
    ))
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

fn statuses(
    parser: &Parser<'_>,
    section: &Section<'_>,
    setting: &NumberKey<&[u16]>,
) -> Vec<ListedStatus> {
    let list = setting.name();
    let default = setting.default();
    let Some(field) = section.field(list) else {
        return default
            .iter()
            .map(|&status| ListedStatus {
                list,
                status,
                at: None,
            })
            .collect();
    };
    let items = field.one_or_more(parser);
    if items.is_empty() && list != PENDING.name() {
        let message = format!("`{}` is empty: no response could match it", field.path);
        parser.report_with_hint(
            Code::OutOfRange,
            &field.at,
            message,
            format!("like `{list} = {default:?}`"),
        );
    }
    let listed = |item: Field<'_>| {
        Some(ListedStatus {
            list,
            status: setting.parse(parser, &item).ok()?,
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

const METHOD: WordKey<VerifyMethod> = word(
    "method",
    &[
        (VerifyMethod::Get.as_str(), VerifyMethod::Get),
        (VerifyMethod::Post.as_str(), VerifyMethod::Post),
    ],
    "The HTTP method. No body is sent. Default: {default}.",
)
.with_default(VerifyMethod::Get);

const TIMEOUT: Setting<Durations> = duration(
    "timeout",
    TIMEOUTS,
    "The timeout of one request: {min} to {max}. Default: the handler's.",
);

const APPLIED: NumberKey<&[u16]> = number(
    "applied",
    STATUSES,
    "Statuses that mean that the call took effect. This response replaces the call's response: its body is the output, and rules for 2xx apply to it. Default: {default}.",
)
.with_shape(Shape::OneOrMore(&Shape::Integer))
.with_default([200, 204].as_slice());

const NOT_APPLIED: NumberKey<&[u16]> = number(
    "not-applied",
    STATUSES,
    "Statuses that mean that the call did not take effect and never will, so redrive may repeat it. Default: {default}.",
)
.with_shape(Shape::OneOrMore(&Shape::Integer))
.with_default([404].as_slice());

const PENDING: NumberKey<&[u16]> = number(
    "pending",
    STATUSES,
    "Statuses that mean that the outcome is not decided yet. redrive asks again after the first tier's delay, until the deadline. This does not count as an attempt. Default: {default}.",
)
.with_shape(Shape::OneOrMore(&Shape::Integer))
.with_default([202].as_slice());

pub(crate) const VERIFY: TableKeys = TableKeys {
    id: "verify",
    keys: &[
        key(
            "url",
            Shape::Text,
            "The endpoint's URL, which must have `{operation-id}` in its path or query. The id is percent-encoded, except for letters, digits and `-._~`. Required.",
        ),
        METHOD.key(),
        TIMEOUT.key(),
        APPLIED.key(),
        NOT_APPLIED.key(),
        PENDING.key(),
    ],
};
