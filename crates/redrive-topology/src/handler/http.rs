//! Parses `[pipeline.NAME.handler.http]`.

use std::ops::RangeInclusive;
use std::path::PathBuf;
use std::time::Duration;

use crate::address;
use crate::code::Code;
use crate::handler::verify;
use crate::keys;
use crate::model::{
    CloudEvents, FRAMING_HEADERS, HttpHandler, HttpOptions, HttpProtocol, IDENTITY_HEADERS,
    OutputHeaders, Text, Token,
};
use crate::parser::{Place, Read, Reading};
use crate::section::{Field, Section};
use crate::source::any_pointer;
use crate::value::or;
use redrive_core::record::HeaderName;

pub(crate) const TIMEOUTS: RangeInclusive<Duration> =
    Duration::from_millis(1)..=Duration::from_secs(3_600);

/// The final response statuses (RFC 9110, section 15).
pub(crate) const STATUSES: RangeInclusive<u64> = 200..=599;

pub(super) fn read(reading: &Reading<'_>, handler: &Section<'_>) -> Read<HttpHandler> {
    let section = handler.section(reading, "http", keys::HANDLER_HTTP);
    let url = section
        .required(reading, "url", "url = \"http://localhost:8080/orders\"")
        .and_then(|field| field.told(reading))
        .and_then(|told| address::url(reading, &told));
    let timeout = or(
        section.field("timeout"),
        reading.edition.defaults().timeout,
        |field| field.duration(reading, &TIMEOUTS),
    );
    let concurrency = or(section.field("concurrency"), 64, |field| {
        field.number(reading, &(1..=10_000))
    });
    let protocol = or(section.field("protocol"), HttpProtocol::Http1, |field| {
        field.word(
            reading,
            &[
                ("http1", HttpProtocol::Http1),
                ("http2", HttpProtocol::Http2),
            ],
        )
    });
    let ca_file = or(section.field("ca-file"), None, |field| {
        ca_file(reading, &field).map(Some)
    });
    let forwarded = or(section.field("forward-headers"), Vec::new(), |field| {
        forwarded(reading, &field)
    });
    let named = section.open_section(reading, "headers").fields();
    check_once(reading, section.field("token").as_ref(), &named, &forwarded);
    let headers = named
        .iter()
        .filter_map(|field| header(reading, field, protocol).ok())
        .collect();
    let token = or(section.field("token"), None, |field| {
        token(reading, &field).map(Some)
    });
    let forward_headers = forwarded.into_iter().map(|(name, _)| name).collect();
    let trace_context = or(section.field("trace-context"), true, |field| {
        field.switch(reading, false, true)
    });
    let code = section
        .field("code")
        .map(|field| any_pointer(reading, &field, &field.told(reading)?))
        .transpose();
    let verify = section.section_unless_off(reading, "verify", keys::VERIFY);
    let verify = verify
        .map(|section| verify::read(reading, &section, timeout))
        .transpose()?;
    Ok(HttpHandler {
        url: url?,
        timeout,
        concurrency,
        protocol,
        headers,
        token,
        ca_file,
        forward_headers,
        trace_context,
        code: code?,
        verify,
    })
}

/// Reads the keys that [`HttpHandler`] has no field for: its options, and whether concurrency
/// adapts.
pub(crate) fn options(reading: &Reading<'_>, pipeline: &Section<'_>) -> (HttpOptions, bool) {
    /// Below the `message.max.bytes` of redrive's producers.
    const MAX_RESPONSE_SIZE: u64 = 95 << 20;
    let section = pipeline
        .open_section(reading, "handler")
        .open_section(reading, "http");
    let defaults = reading.edition.defaults();
    let options = HttpOptions {
        cloudevents: or(
            section.field("cloudevents"),
            defaults.cloudevents,
            |field| {
                field.word(
                    reading,
                    &[
                        ("wrap", CloudEvents::Wrap),
                        ("forward", CloudEvents::Forward),
                    ],
                )
            },
        ),
        output_headers: or(
            section.field("output-headers"),
            defaults.output_headers,
            |field| {
                field.word(
                    reading,
                    &[
                        ("copy", OutputHeaders::Copy),
                        ("describe-response", OutputHeaders::DescribeResponse),
                    ],
                )
            },
        ),
        max_connection_age: or(
            section.field("max-connection-age"),
            Some(HttpOptions::MAX_CONNECTION_AGE),
            |field| {
                (!field.is_off())
                    .then(|| field.duration(reading, &TIMEOUTS))
                    .transpose()
            },
        ),
        max_response_size: or(section.field("max-response-size"), None, |field| {
            field
                .size(reading, &(1..=MAX_RESPONSE_SIZE))
                .map(|size| usize::try_from(size).ok())
        }),
    };
    (
        options,
        or(section.field("adaptive-concurrency"), true, |field| {
            field.switch(reading, false, true)
        }),
    )
}

pub(crate) fn header(
    reading: &Reading<'_>,
    field: &Field<'_>,
    protocol: HttpProtocol,
) -> Read<(String, Text)> {
    // Gateways route by a `Host` header that differs from the URL's host.
    let is_host = field.name.eq_ignore_ascii_case("host");
    if is_host && protocol == HttpProtocol::Http2 {
        // RFC 9113, section 8.3.1.
        let message = format!(
            "`{}` cannot be sent with `protocol = \"http2\"`",
            field.name
        );
        let hint = "HTTP/2 names the host of `url`: put it there, or leave `protocol` out";
        return Err(reading.report_with_hint(Code::BadHeader, &field.key_at, message, hint));
    }
    let name = if is_host {
        Ok(())
    } else {
        check_name(reading, &field.key_at, field.name)
    };
    let value = field.text(reading)?;
    name?;
    check_value(reading, field, &value)?;
    Ok((field.name.to_owned(), value))
}

/// Checks that `name` is a valid HTTP header name.
pub(crate) fn check_token(reading: &Reading<'_>, at: &Place, name: &str) -> Read<()> {
    // RFC 9110, section 5.6.2: token.
    let token = |c: char| c.is_ascii_alphanumeric() || "!#$%&'*+-.^_`|~".contains(c);
    if name.is_empty() || !name.chars().all(token) {
        let message = format!("`{name}` cannot be the name of a header in HTTP");
        return Err(reading.report(Code::BadHeader, at, message));
    }
    Ok(())
}

/// Checks that `name` is a valid header name and is not reserved.
fn check_name(reading: &Reading<'_>, at: &Place, name: &str) -> Read<()> {
    check_token(reading, at, name)?;
    let lower = name.to_ascii_lowercase();
    if lower.starts_with("redrive-")
        || IDENTITY_HEADERS.contains(&lower.as_str())
        || FRAMING_HEADERS.contains(&lower.as_str())
    {
        let message = format!("header `{name}` is set by redrive itself");
        return Err(reading.report(Code::ReservedHeader, at, message));
    }
    Ok(())
}

/// Allows visible ASCII, spaces and tabs, which all servers accept (RFC 9110, section 5.5).
fn check_value(reading: &Reading<'_>, field: &Field<'_>, value: &Text) -> Read<()> {
    if value
        .plain
        .chars()
        .all(|c| c == '\t' || c == ' ' || c.is_ascii_graphic())
    {
        return Ok(());
    }
    let message = format!(
        "the value of `{}` holds a character that HTTP does not carry",
        field.path
    );
    let hint = "letters, digits and signs of ASCII, spaces and tabs";
    Err(reading.report_with_hint(Code::BadHeader, &field.at, message, hint))
}

pub(crate) fn token(reading: &Reading<'_>, field: &Field<'_>) -> Read<Token> {
    let text = field.text(reading)?;
    check_value(reading, field, &text)?;
    if text.plain.trim().is_empty() {
        let message = format!("`{}` is empty", field.path);
        return Err(reading.report(Code::BadHeader, &field.at, message));
    }
    Ok(field
        .file()
        .map_or(Token::Fixed(text), |path| Token::File(PathBuf::from(path))))
}

pub(crate) fn ca_file(reading: &Reading<'_>, field: &Field<'_>) -> Read<PathBuf> {
    let path = PathBuf::from(field.string(reading)?);
    // RFC 7468, section 5.1.
    if field
        .content(reading, &path)?
        .contains("-----BEGIN CERTIFICATE-----")
    {
        return Ok(path);
    }
    let message = format!(
        "`{}`: file `{}` holds no certificate in PEM form",
        field.path,
        path.display()
    );
    Err(reading.report(Code::FileUnreadable, &field.at, message))
}

fn forwarded(reading: &Reading<'_>, field: &Field<'_>) -> Read<Vec<(HeaderName, Place)>> {
    let header = |field: &Field<'_>| {
        let name = field.string(reading)?;
        check_name(reading, &field.at, &name).map(|()| (HeaderName::new(&name), field.at.clone()))
    };
    let headers: Vec<Read<(HeaderName, Place)>> =
        field.items(reading)?.iter().map(header).collect();
    headers.into_iter().collect()
}

/// Checks that each header has only one source: `token`, `headers` or the record.
fn check_once(
    reading: &Reading<'_>,
    token: Option<&Field<'_>>,
    named: &[Field<'_>],
    forwarded: &[(HeaderName, Place)],
) {
    let token = token.map(|field| ("authorization", &field.key_at, "`token`"));
    let named = named
        .iter()
        .map(|field| (field.name, &field.key_at, "`headers`"));
    let forwarded = forwarded
        .iter()
        .map(|(name, at)| (name.as_str(), at, "`forward-headers`"));
    let mut all: Vec<_> = token.into_iter().chain(named).chain(forwarded).collect();
    all.sort_by_key(|(_, at, _)| at.start);
    for (index, (name, at, by)) in all.iter().enumerate() {
        let mut before = all.iter().take(index);
        if let Some((_, _, first)) = before.find(|(other, _, _)| other.eq_ignore_ascii_case(name)) {
            let message = format!("header `{name}` is given by {by} and already by {first}");
            reading.report_with_hint(Code::HeaderTwice, at, message, "keep one of them");
        }
    }
}
