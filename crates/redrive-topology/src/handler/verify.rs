//! Parses `[pipeline.NAME.handler.http.verify]`: the verify endpoint and the meaning of its
//! statuses.

use std::time::Duration;

use crate::address;
use crate::code::Code;
use crate::handler::http::{STATUSES, TIMEOUTS};
use crate::model::{Verify, VerifyMethod};
use crate::parser::{ByteRange, ParseResult, Parser};
use crate::section::{Field, Section};
use crate::shape::{Shape, TableKeys, key};
use crate::value::or;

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
    let method = or(section.field("method"), VerifyMethod::Get, |field| {
        field.word(
            parser,
            &[VerifyMethod::Get, VerifyMethod::Post].map(|method| (method.as_str(), method)),
        )
    });
    let timeout = or(section.field("timeout"), timeout, |field| {
        field.duration(parser, &TIMEOUTS)
    });
    let lists = [
        ("applied", [200, 204].as_slice()),
        ("not-applied", &[404]),
        ("pending", &[202]),
    ]
    .map(|(list, default)| statuses(parser, section, list, default));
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
    let wrong = if !url.contains(Verify::PLACEHOLDER) {
        "has no `{operation-id}`: every record would get the same response"
    } else if url.replace(Verify::PLACEHOLDER, "").contains(['{', '}']) {
        "has braces other than `{operation-id}`, the only placeholder"
    } else {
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
    list: &'static str,
    default: &[u16],
) -> Vec<ListedStatus> {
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
    if items.is_empty() && list != "pending" {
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
            status: item.number(parser, &STATUSES).ok()?,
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

pub(crate) const VERIFY: TableKeys = TableKeys {
    id: "verify",
    keys: &[
        key(
            "url",
            Shape::Text,
            "The endpoint's URL, which must have `{operation-id}` in its path or query. The id is percent-encoded, except for letters, digits and `-._~`. Required.",
        ),
        key(
            "method",
            Shape::Words(&["GET", "POST"]),
            r#"The HTTP method. No body is sent. Default: `"GET"`."#,
        ),
        key(
            "timeout",
            Shape::Duration,
            "The timeout of one request: 1ms to 1h. Default: the handler's.",
        ),
        key(
            "applied",
            Shape::OneOrMore(&Shape::Integer),
            "Statuses that mean that the call took effect. This response replaces the call's response: its body is the output, and rules for 2xx apply to it. Default: `[200, 204]`.",
        ),
        key(
            "not-applied",
            Shape::OneOrMore(&Shape::Integer),
            "Statuses that mean that the call did not take effect and never will, so redrive may repeat it. Default: `[404]`.",
        ),
        key(
            "pending",
            Shape::OneOrMore(&Shape::Integer),
            "Statuses that mean that the outcome is not decided yet. redrive asks again after the first tier's delay, until the deadline. This does not count as an attempt. Default: `[202]`.",
        ),
    ],
};
