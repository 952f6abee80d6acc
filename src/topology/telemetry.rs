//! Reads `[log]` and `[tracing]`.

use crate::core::limits::Fraction;
use crate::topology::handler::http::{ca_file, header};
use crate::topology::limits::fraction;
use crate::topology::model::{HttpProtocol, LogLevel, Shown, Text, Tracing};
use crate::topology::reading::{Read, Reading};
use crate::topology::section::Section;
use crate::topology::value::or;
use crate::topology::{address, keys};

const LEVELS: [(&str, LogLevel); 5] = [
    ("error", LogLevel::Error),
    ("warn", LogLevel::Warn),
    ("info", LogLevel::Info),
    ("debug", LogLevel::Debug),
    ("trace", LogLevel::Trace),
];

/// <https://opentelemetry.io/docs/specs/otlp/#otlphttp-request>
const TRACES: &str = "/v1/traces";

pub(super) fn log_level(reading: &Reading<'_>, top: &Section<'_>) -> Option<LogLevel> {
    let section = top.section(reading, "log", keys::LOG);
    or(section.field("level"), None, |field| field.word(reading, &LEVELS).map(Some))
}

pub(super) fn tracing(reading: &Reading<'_>, top: &Section<'_>) -> Read<Option<Tracing>> {
    let section = top.section(reading, "tracing", keys::TRACING);
    if !section.is_present() {
        return Ok(None);
    }
    let named = section.open_section(reading, "headers").fields();
    let headers = named.iter().filter_map(|field| header(reading, field, HttpProtocol::Http1).ok());
    // Vendors keep keys under names that do not say so.
    let headers = headers.map(|(name, text)| (name, Text { shown: Shown::Masked, ..text })).collect();
    let ca_file = or(section.field("ca-file"), None, |field| ca_file(reading, &field).map(Some));
    let sample = or(section.field("sample"), Some(Fraction::default()), |field| {
        (!field.is_off()).then(|| fraction(reading, &field)).transpose()
    });
    let parent_based = or(section.field("parent-based"), true, |field| field.switch(reading, false, true));
    let endpoint =
        section.required(reading, "endpoint", "endpoint = \"http://localhost:4318\"")?.told(reading)?;
    if endpoint.text.is_empty() {
        return Ok(None);
    }
    let url = address::url_of(reading, &endpoint, &address::COLLECTOR)?;
    let (base, query) = url.split_at(url.find('?').unwrap_or(url.len()));
    let url = format!("{}{TRACES}{query}", base.trim_end_matches('/').trim_end_matches(TRACES));
    Ok(Some(Tracing { url, headers, ca_file, sample, parent_based }))
}
