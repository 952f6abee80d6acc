//! Parses `[log]` and `[tracing]`.

use std::path::PathBuf;

use crate::key::{Key, Setting, key, required, table};
use crate::kind::{OrWord, Parsed, SWITCH};
use crate::limits::parse_fraction;
use crate::model::{HttpProtocol, LogLevel, Shown, Text, Tracing};
use crate::parser::ParseResult;
use crate::request_header::header;
use crate::section::{Field, Section};
use crate::shape::{Shape, TableKeys};
use crate::{address, login};
use redrive_core::config::limits::Fraction;

/// <https://opentelemetry.io/docs/specs/otlp/#otlphttp-request>
const TRACES: &str = "/v1/traces";

pub(super) fn log_level(top: &Section<'_>) -> Option<LogLevel> {
    LEVEL.read(&LOG.section(top))
}

pub(super) fn tracing(top: &Section<'_>) -> ParseResult<Option<Tracing>> {
    let section = TRACING.section(top);
    if !section.is_present() {
        return Ok(None);
    }
    let named = HEADERS.section(&section).fields();
    let headers = named.iter().flat_map(masked_header).collect();
    let ca_file = CA_FILE.read(&section);
    let sample = SAMPLE.read(&section).flatten();
    let parent_based = PARENT_BASED.read(&section);
    let endpoint = ENDPOINT.require(&section, "\"http://localhost:4318\"")?;
    let endpoint = endpoint.resolved()?;
    if endpoint.text.is_empty() {
        return Ok(None);
    }
    let mut url = address::url_of(&endpoint, &address::COLLECTOR)?;
    let (base, query) = url
        .plain
        .split_at(url.plain.find('?').unwrap_or(url.plain.len()));
    url.plain = format!(
        "{}{TRACES}{query}",
        base.trim_end_matches('/').trim_end_matches(TRACES)
    );
    Ok(Some(Tracing {
        url,
        headers,
        ca_file,
        sample,
        parent_based,
    }))
}

/// Masks every value, because vendors put API keys in headers with arbitrary names.
fn masked_header(field: &Field<'_>) -> ParseResult<(String, Text)> {
    if !field.is_reference() {
        field.parser.hide(&field.at);
    }
    let (name, mut text) = header(field, HttpProtocol::Http1)?;
    text.shown = Shown::Masked;
    Ok((name, text))
}

/// Accepts 0, as `OTEL_TRACES_SAMPLER_ARG` does.
fn sample(field: &Field<'_>) -> ParseResult<Option<Fraction>> {
    let none = |number| (number == 0.0).then_some(None);
    parse_fraction(field, |number| {
        Fraction::new(number).map(Some).or(none(number))
    })
}

pub(crate) const LOG: Key = key("log", &Shape::Table(&LOG_TABLE), "The log level.");

table!(
    const LOG_TABLE: TableKeys = TableKeys::new("log");

    const LEVEL: Key<LogLevel> = key(
        "level",
        &[
            ("error", LogLevel::Error),
            ("warn", LogLevel::Warn),
            ("info", LogLevel::Info),
            ("debug", LogLevel::Debug),
            ("trace", LogLevel::Trace),
        ],
        "The level of the [logs](../operations/tracing.md#logs). It overrides `--log-level`, and is reloaded on SIGHUP. Default: the value of `--log-level`.",
    );
);

pub(crate) const TRACING: Key = key(
    "tracing",
    &Shape::Table(&TRACING_TABLE),
    "OpenTelemetry span export.",
);

table!(
    const TRACING_TABLE: TableKeys = TableKeys::new("tracing");

    const ENDPOINT: Key = required(
        "endpoint",
        &Shape::Text,
        "The URL of an OTLP/HTTP collector. `/v1/traces` is appended if it is missing. An empty string turns spans off.",
    );

    const HEADERS: Key = key(
        "headers",
        &Shape::Map(&Shape::Text),
        "Headers for every export request. They are never printed. Default: empty.",
    );

    const CA_FILE: Key<PathBuf> = login::CA_FILE;

    const SAMPLE: Setting<Option<Option<Fraction>>> = key(
        "sample",
        &OrWord(Parsed(Shape::Fraction, sample), "off"),
        r#"The fraction of traces that get spans, such as `"1%"`. Default: {default}."#,
    )
    .with_default("1");

    const PARENT_BASED: Setting<bool> = key(
        "parent-based",
        &SWITCH,
        "A record with a `traceparent` follows its sampled flag, and `sample` applies only to other records. Default: {default}.",
    )
    .with_default("true");
);

#[cfg(test)]
mod tests {
    use crate::diagnostic::Diagnostics;
    use crate::environment::Process;
    use crate::model::Topology;

    fn with(line: &str) -> Result<Topology, Diagnostics> {
        let rest = include_str!("../../../topology/minimal.toml");
        Topology::compile(
            &format!("{rest}\n[tracing]\nendpoint = 'http://localhost'\n{line}"),
            "f",
            &Process,
        )
    }

    #[test]
    fn a_sample_of_zero_is_none() {
        assert!(
            with("sample = '0.0'")
                .unwrap()
                .tracing
                .unwrap()
                .sample
                .is_none()
        );
    }

    #[test]
    fn no_diagnostic_shows_a_header_whatever_its_name() {
        for line in [
            "headers = { x-team = 'sesame', 'a b' = 'x' }",
            "headers.x-team = 'sesame",
        ] {
            assert!(
                !with(line).unwrap_err().to_string().contains("sesame"),
                "{line}"
            );
        }
    }
}
