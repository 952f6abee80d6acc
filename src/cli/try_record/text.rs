//! Prints the result of a try as text. Requests start with `>` and responses with `<`, as in curl.

use std::io::{self, Write};
use std::time::Duration;

use hyper::StatusCode;

use super::report::{ExchangeView, FailureView, Headers, Next, Report, TierWait};
use crate::cli::fields::Fields;
use crate::cli::table::escape_control;
use crate::cli::tenants::shown_name;
use redrive_core::redact::BytesView;
use redrive_core::time::{format_duration, lasting};

pub(super) fn print(out: &mut dyn Write, report: &Report) -> io::Result<()> {
    for call in &report.calls {
        for exchange in &call.exchanges {
            print_exchange(out, exchange)?;
        }
        let mut fields = Fields::default();
        let result = format!("{} after {} ms", call.outcome, call.duration_ms);
        fields.add(call.kind, result);
        add_failure(&mut fields, call.failure.as_ref());
        fields.print(out)?;
        writeln!(out)?;
    }
    next_fields(report).print(out)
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

fn add_failure(fields: &mut Fields, failure: Option<&FailureView>) {
    if let Some(failure) = failure {
        fields.add("class", failure.class);
        fields.add("reason", &failure.reason);
        let rule = failure.rule.map(|number| format!("failure rule {number}"));
        fields.add_each("rule", rule);
        fields.add("detail", &failure.detail);
    }
}

fn next_fields(report: &Report) -> Fields {
    let mut fields = Fields::default();
    if let Some(tenant) = &report.tenant {
        fields.add("tenant", shown_name(Some(tenant.as_str())));
    }
    if report.calls.is_empty() {
        fields.add("handler", "not called");
    }
    add_failure(&mut fields, report.failure.as_ref());
    let action = describe(&report.next);
    match report.in_place_retries {
        0 => fields.add("next", &action),
        1 => fields.add("next", "retry in place once"),
        count => fields.add("next", format!("retry in place {count} times")),
    }
    if report.in_place_retries > 0 {
        fields.add("then", format!("if the result stays the same, {action}"));
    }
    add_details(&mut fields, report);
    fields
}

fn describe(next: &Next) -> String {
    let write = |records: &str| format!("write {records} and commit the offset");
    match next {
        Next::Commit { outputs } => match outputs.len() {
            0 => "commit the offset; there is no output record".to_owned(),
            1 => write("the output record"),
            count => write(&format!("{count} output records")),
        },
        Next::Return { .. } => write("the record to the consumer's return topic"),
        Next::Filter => "commit the offset; the filter excludes the record".to_owned(),
        Next::Retry {
            attempt,
            verifies_first: true,
            ..
        } => format!("retry as attempt {attempt}, starting with `verify`"),
        Next::Retry { attempt, .. } => format!("retry as attempt {attempt}"),
        Next::Poll(_) => "keep the job open and poll it".to_owned(),
        Next::Delay(_) => "delay the record until it is due".to_owned(),
        Next::DeadLetter { .. } => "dead-letter the record".to_owned(),
        Next::Wait => {
            "keep the record at its offset and repeat the call until the handler is available"
                .to_owned()
        }
    }
}

/// Adds the records that the next step would write.
fn add_details(fields: &mut Fields, report: &Report) {
    match &report.next {
        Next::Commit { outputs } | Next::Return { outputs } => {
            for output in outputs {
                fields.add("topic", &output.topic);
                fields.add("key", BytesView::display(output.key.as_ref()));
                fields.add("value", BytesView::display(output.value.as_ref()));
                fields.add_each("header", header_lines(&output.headers));
            }
        }
        Next::Retry { wait, .. } | Next::Poll(wait) | Next::Delay(wait) => add_wait(fields, wait),
        Next::DeadLetter {
            topic,
            class,
            reason,
            detail,
        } => {
            fields.add("topic", topic);
            fields.add("class", class);
            fields.add("reason", reason);
            // A failed call is printed with its own detail.
            if report
                .calls
                .last()
                .is_none_or(|call| call.failure.is_none())
            {
                fields.add("detail", detail);
            }
        }
        Next::Filter | Next::Wait => {}
    }
}

fn add_wait(fields: &mut Fields, wait: &TierWait) {
    let delay = Duration::from_millis(wait.delay_ms);
    let delay = if delay < Duration::from_secs(1) {
        format_duration(delay)
    } else {
        lasting(delay)
    };
    fields.add("tier", &wait.tier);
    fields.add("topic", &wait.topic);
    fields.add("delay", delay);
}
