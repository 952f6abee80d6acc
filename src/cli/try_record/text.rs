//! Prints the result of a try as text. Requests start with `>` and responses with `<`, as in curl.

use std::io::{self, Write};
use std::time::Duration;

use hyper::StatusCode;

use super::report::{CallView, ExchangeView, FailureView, Headers, Next, Report, TierWait};
use crate::cli::dlq::show::{Fact, print_fields};
use crate::cli::table::escape_control;
use crate::cli::tenants::shown_name;
use redrive_core::redact::BytesView;
use redrive_core::time::{format_duration, lasting};

pub(super) fn print(out: &mut dyn Write, report: &Report) -> io::Result<()> {
    for call in &report.calls {
        for exchange in &call.exchanges {
            print_exchange(out, exchange)?;
        }
        print_fields(out, call_fields(call))?;
        writeln!(out)?;
    }
    print_fields(out, next_fields(report))
}

fn print_exchange(out: &mut dyn Write, exchange: &ExchangeView) -> io::Result<()> {
    let request = &exchange.request;
    let line = format!("{} {}", request.method, request.url);
    print_message(out, '>', line, &request.headers, &request.body)?;
    let Some(response) = &exchange.response else {
        return writeln!(out, "< no complete response\n");
    };
    let phrase = StatusCode::from_u16(response.status)
        .ok()
        .and_then(|status| status.canonical_reason());
    let line = format!("{} {}", response.status, phrase.unwrap_or_default());
    print_message(out, '<', line, &response.headers, &response.body)
}

fn print_message(
    out: &mut dyn Write,
    marker: char,
    first_line: String,
    headers: &Headers,
    body: &BytesView,
) -> io::Result<()> {
    let mut lines = vec![first_line];
    lines.extend(header_lines(headers));
    if !matches!(body, BytesView::Text(text) if text.as_str().is_empty()) {
        lines.push(String::new());
        lines.extend(BytesView::display(Some(body)).lines().map(str::to_owned));
    }
    for line in lines {
        writeln!(
            out,
            "{}",
            format!("{marker} {}", escape_control(&line)).trim_end()
        )?;
    }
    writeln!(out)
}

fn header_lines(headers: &Headers) -> impl Iterator<Item = String> {
    headers
        .iter()
        .map(|(name, value)| format!("{name}: {}", BytesView::display(value.as_ref())))
}

fn call_fields(call: &CallView) -> Vec<Fact> {
    let mut fields = vec![(
        call.kind,
        Some(format!("{} after {} ms", call.outcome, call.duration_ms)),
    )];
    fields.extend(failure_fields(call.failure.as_ref()));
    fields
}

fn failure_fields(failure: Option<&FailureView>) -> Vec<Fact> {
    let mut fields = Vec::new();
    if let Some(failure) = failure {
        fields.extend([
            ("class", Some(failure.class.to_owned())),
            ("reason", Some(failure.reason.to_string())),
            (
                "rule",
                failure.rule.map(|number| format!("failure rule {number}")),
            ),
            ("detail", Some(failure.detail.to_string())),
        ]);
    }
    fields
}

fn next_fields(report: &Report) -> Vec<Fact> {
    let last_failure = report.calls.last().and_then(|call| call.failure.as_ref());
    let (action, details) = match &report.next {
        Next::Commit { outputs } if outputs.is_empty() => (
            "commit the offset; there is no output record".to_owned(),
            Vec::new(),
        ),
        Next::Commit { outputs } | Next::Return { outputs } => {
            let mut fields = Vec::new();
            for output in outputs {
                fields.extend([
                    ("topic", Some(output.topic.clone())),
                    ("key", Some(BytesView::display(output.key.as_ref()))),
                    ("value", Some(BytesView::display(output.value.as_ref()))),
                ]);
                fields.extend(header_lines(&output.headers).map(|line| ("header", Some(line))));
            }
            let records = match outputs.len() {
                _ if matches!(report.next, Next::Return { .. }) => {
                    "the record to the consumer's return topic".to_owned()
                }
                1 => "the output record".to_owned(),
                count => format!("{count} output records"),
            };
            (format!("write {records} and commit the offset"), fields)
        }
        Next::Filter => (
            "commit the offset; the filter excludes the record".to_owned(),
            Vec::new(),
        ),
        Next::Retry {
            wait,
            attempt,
            verifies_first,
        } => {
            let verify = if *verifies_first {
                ", starting with `verify`"
            } else {
                ""
            };
            (
                format!("retry as attempt {attempt}{verify}"),
                wait_fields(wait),
            )
        }
        Next::Poll(wait) => (
            "keep the job open and poll it".to_owned(),
            wait_fields(wait),
        ),
        Next::Delay(wait) => (
            "delay the record until it is due".to_owned(),
            wait_fields(wait),
        ),
        Next::DeadLetter {
            topic,
            class,
            reason,
            detail,
        } => (
            "dead-letter the record".to_owned(),
            vec![
                ("topic", Some(topic.clone())),
                ("class", Some((*class).to_owned())),
                ("reason", Some(reason.to_string())),
                // A failed call is printed with its own detail.
                ("detail", last_failure.is_none().then(|| detail.to_string())),
            ],
        ),
        Next::Wait => (
            "keep the record at its offset and repeat the call until the handler is available"
                .to_owned(),
            Vec::new(),
        ),
    };
    let in_place = match report.in_place_retries {
        0 => None,
        1 => Some("retry in place once".to_owned()),
        count => Some(format!("retry in place {count} times")),
    };
    let tenant = report.tenant.as_ref();
    let mut fields = vec![
        (
            "tenant",
            tenant.map(|tenant| shown_name(Some(tenant.as_str()))),
        ),
        (
            "handler",
            report.calls.is_empty().then(|| "not called".to_owned()),
        ),
    ];
    fields.extend(failure_fields(report.failure.as_ref()));
    fields.extend(match in_place {
        Some(in_place) => [
            ("next", Some(in_place)),
            (
                "then",
                Some(format!("if the result stays the same, {action}")),
            ),
        ],
        None => [("next", Some(action)), ("then", None)],
    });
    fields.extend(details);
    fields
}

fn wait_fields(wait: &TierWait) -> Vec<Fact> {
    let delay = Duration::from_millis(wait.delay_ms);
    let delay = if delay < Duration::from_secs(1) {
        format_duration(delay)
    } else {
        lasting(delay)
    };
    vec![
        ("tier", Some(wait.tier.clone())),
        ("topic", Some(wait.topic.clone())),
        ("delay", Some(delay)),
    ]
}
