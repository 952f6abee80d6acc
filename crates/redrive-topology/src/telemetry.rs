//! Parses `[log]` and `[tracing]`.

use crate::address;
use crate::handler::http::{ca_file, header};
use crate::limits::parse_fraction;
use crate::login::CA_FILE_KEY;
use crate::model::{HttpProtocol, LogLevel, Shown, Text, Tracing};
use crate::parser::{ParseResult, Parser};
use crate::section::Section;
use crate::setting::{Keywords, Setting, SwitchKey, switch, word};
use crate::shape::{OFF, Shape, TableKeys, key, required};
use crate::value::or;
use redrive_core::config::limits::Fraction;

const LEVELS: [(&str, LogLevel); 5] = [
    ("error", LogLevel::Error),
    ("warn", LogLevel::Warn),
    ("info", LogLevel::Info),
    ("debug", LogLevel::Debug),
    ("trace", LogLevel::Trace),
];

/// <https://opentelemetry.io/docs/specs/otlp/#otlphttp-request>
const TRACES: &str = "/v1/traces";

pub(super) fn log_level(parser: &Parser<'_>, top: &Section<'_>) -> Option<LogLevel> {
    let section = top.section(parser, "log", LOG);
    or(section.field(LEVEL.name()), None, |field| {
        LEVEL.parse(parser, &field).map(Some)
    })
}

pub(super) fn tracing(parser: &Parser<'_>, top: &Section<'_>) -> ParseResult<Option<Tracing>> {
    let section = top.section(parser, "tracing", TRACING);
    if !section.is_present() {
        return Ok(None);
    }
    let named = section.open_section(parser, "headers").fields();
    named
        .iter()
        .filter(|field| !field.is_reference())
        .for_each(|field| parser.hide(&field.at));
    let headers = named
        .iter()
        .filter_map(|field| header(parser, field, HttpProtocol::Http1).ok());
    // Mask all values, because vendors put API keys in headers with arbitrary names.
    let headers = headers
        .map(|(name, text)| {
            (
                name,
                Text {
                    shown: Shown::Masked,
                    ..text
                },
            )
        })
        .collect();
    let ca_file = or(section.field("ca-file"), None, |field| {
        ca_file(parser, &field).map(Some)
    });
    let sample = or(
        section.field("sample"),
        Some(Fraction::default()),
        |field| {
            if field.is_off() {
                return Ok(None);
            }
            // Accept 0, as `OTEL_TRACES_SAMPLER_ARG` does.
            let none = |number| (number == 0.0).then_some(None);
            parse_fraction(parser, &field, |number| {
                Fraction::new(number).map(Some).or(none(number))
            })
        },
    );
    let parent_based = PARENT_BASED.read(parser, &section);
    let endpoint = section
        .required(parser, "endpoint", "endpoint = \"http://localhost:4318\"")?
        .resolved(parser)?;
    if endpoint.text.is_empty() {
        return Ok(None);
    }
    let url = address::url_of(parser, &endpoint, &address::COLLECTOR)?;
    let (base, query) = url.split_at(url.find('?').unwrap_or(url.len()));
    let url = format!(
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

const LEVEL: Setting<Keywords<LogLevel>> = word(
    "level",
    &LEVELS,
    "The level of the [logs](../operations/tracing.md#logs). It overrides `--log-level`, and is reloaded on SIGHUP. Default: the value of `--log-level`.",
);

pub(crate) const LOG: TableKeys = TableKeys {
    id: "log",
    keys: &[LEVEL.key()],
};

const PARENT_BASED: SwitchKey = switch(
    "parent-based",
    "A record with a `traceparent` follows its sampled flag, and `sample` applies only to other records. Default: {default}.",
)
.with_default(true);

pub(crate) const TRACING: TableKeys = TableKeys {
    id: "tracing",
    keys: &[
        required(
            "endpoint",
            Shape::Text,
            "The URL of an OTLP/HTTP collector. `/v1/traces` is appended if it is missing. An empty string turns spans off.",
        ),
        key(
            "headers",
            Shape::Map(&Shape::Text),
            "Headers for every export request. They are never printed. Default: empty.",
        ),
        CA_FILE_KEY,
        key(
            "sample",
            Shape::AnyOf(&[Shape::Fraction, OFF]),
            r#"The fraction of traces that get spans, such as `"1%"`. Default: `1`."#,
        ),
        PARENT_BASED.key(),
    ],
};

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
