//! Parses `[pipeline.NAME.handler.http]`.

use std::ops::RangeInclusive;
use std::path::PathBuf;
use std::time::Duration;

use crate::address;
use crate::code::Code;
use crate::field_source::JSON_KEY;
use crate::field_source::{any_pointer, one_of};
use crate::handler::accepted::ACCEPTED_KEY;
use crate::handler::batch::BATCH_KEY;
use crate::handler::routes::ROUTE;
use crate::handler::verify;
use crate::handler::verify::VERIFY;
use crate::login;
use crate::login::{CA_FILE_KEY, CERT_FILE_KEY, KEY_FILE_KEY, OAUTH2_KEY, PROXY_KEY};
use crate::model::{
    Body, CloudEvents, FRAMING_HEADERS, HttpHandler, HttpProtocol, IDENTITY_HEADERS, OutputHeaders,
    Text, Token,
};
use crate::parser::{ByteRange, ParseResult, Parser};
use crate::payload::{BODIES, BODY};
use crate::section::{Field, Section};
use crate::setting::{
    DurationKey, NumberKey, Setting, Sizes, SwitchKey, WordKey, duration, number, size, switch,
    word,
};
use crate::shape::{OFF, Shape, TableKeys, key};
use crate::value::or;
use redrive_core::record::HeaderName;

pub(crate) const TIMEOUTS: RangeInclusive<Duration> =
    Duration::from_millis(1)..=Duration::from_secs(3_600);

/// The final response statuses (RFC 9110, section 15).
pub(crate) const STATUSES: RangeInclusive<u64> = 200..=599;

/// Leaves out `routes` and `accepted`, which [`super::complete_http`] adds.
pub(super) fn read(parser: &Parser<'_>, handler: &Section<'_>) -> ParseResult<HttpHandler> {
    let section = handler.section(parser, "http", HANDLER_HTTP);
    let url = section
        .required(parser, "url", "url = \"http://localhost:8080/orders\"")
        .and_then(|field| field.resolved(parser))
        .and_then(|resolved| address::url(parser, &resolved));
    let timeout = TIMEOUT.read(parser, &section);
    let concurrency = CONCURRENCY.read(parser, &section);
    let protocol = PROTOCOL.read(parser, &section);
    let ca_file = or(section.field("ca-file"), None, |field| {
        ca_file(parser, &field).map(Some)
    });
    let forwarded = or(section.field("forward-headers"), Vec::new(), |field| {
        forwarded(parser, &field)
    });
    let named = section.open_section(parser, "headers").fields();
    let logins = [section.field("token"), section.unless_off("oauth2")];
    check_once(parser, &logins, &named, &forwarded);
    let headers = named
        .iter()
        .filter_map(|field| header(parser, field, protocol).ok())
        .collect();
    let token = or(section.field("token"), None, |field| {
        token(parser, &field).map(Some)
    });
    let forward_headers = forwarded.into_iter().map(|(name, _)| name).collect();
    let trace_context = TRACE_CONTEXT.read(parser, &section);
    let code = section
        .field("code")
        .map(|field| any_pointer(parser, &field, &field.resolved(parser)?))
        .transpose();
    let verify = section.section_unless_off(parser, "verify", VERIFY);
    let verify = verify
        .map(|section| verify::read(parser, &section, timeout))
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
        cloudevents: CLOUDEVENTS.read(parser, &section),
        output_headers: OUTPUT_HEADERS.read(parser, &section),
        max_connection_age: MAX_CONNECTION_AGE.read_with(&section, |field| {
            (!field.is_off())
                .then(|| MAX_CONNECTION_AGE.parse(parser, &field))
                .transpose()
        }),
        max_response_size: or(section.field(MAX_RESPONSE_SIZE.name()), None, |field| {
            MAX_RESPONSE_SIZE
                .parse(parser, &field)
                .map(|size| usize::try_from(size).ok())
        }),
        routes: Vec::new(),
        accepted: None,
        body_part: or(
            section.field(HTTP_BODY.name()).filter(is_body_part),
            None,
            |field| {
                let json = one_of(parser, &field, BODY_PART)?;
                any_pointer(parser, &json, &json.resolved(parser)?).map(Some)
            },
        ),
        login: login::read(parser, &section),
        signing_secrets: section
            .field("signing-secrets")
            .into_iter()
            .flat_map(|field| field.one_or_more(parser))
            .flat_map(|field| signing_secret(parser, &field))
            .collect(),
    })
}

/// Whether `body` has the form `{ json = "/pointer" }`.
pub(crate) fn is_body_part(body: &Field<'_>) -> bool {
    body.value.is_table() && !body.is_reference()
}

fn signing_secret(parser: &Parser<'_>, field: &Field<'_>) -> ParseResult<Token> {
    let secret = login::secret(parser, field)?;
    match HttpHandler::signing_keys(&field.string(parser)?) {
        Ok(_) => Ok(secret),
        Err(why) => {
            let message = format!("`{}`: {why}", field.path);
            let hint = "generate one with `echo whsec_$(openssl rand -base64 32)`";
            Err(parser.report_with_hint(Code::OutOfRange, &field.at, message, hint))
        }
    }
}

pub(crate) fn header(
    parser: &Parser<'_>,
    field: &Field<'_>,
    protocol: HttpProtocol,
) -> ParseResult<(String, Text)> {
    // Gateways route by a `Host` header that differs from the URL's host.
    let is_host = field.name.eq_ignore_ascii_case("host");
    if is_host && protocol == HttpProtocol::Http2 {
        // RFC 9113, section 8.3.1.
        let message = format!(
            "`{}` cannot be sent with `protocol = \"http2\"`",
            field.name
        );
        let hint = "HTTP/2 takes the host from `url`: set it there, or remove `protocol`";
        return Err(parser.report_with_hint(Code::BadHeader, &field.key_at, message, hint));
    }
    let name = if is_host {
        Ok(())
    } else {
        check_name(parser, &field.key_at, field.name)
    };
    let value = field.text(parser)?;
    name?;
    check_value(parser, field, &value)?;
    Ok((field.name.to_owned(), value))
}

/// Checks that `name` is a valid HTTP header name.
pub(crate) fn check_token(parser: &Parser<'_>, at: &ByteRange, name: &str) -> ParseResult<()> {
    // RFC 9110, section 5.6.2: token.
    let token = |c: char| c.is_ascii_alphanumeric() || "!#$%&'*+-.^_`|~".contains(c);
    if name.is_empty() || !name.chars().all(token) {
        let message = format!("`{name}` is not a valid HTTP header name");
        return Err(parser.report(Code::BadHeader, at, message));
    }
    Ok(())
}

/// Checks that `name` is a valid header name and is not reserved.
fn check_name(parser: &Parser<'_>, at: &ByteRange, name: &str) -> ParseResult<()> {
    check_token(parser, at, name)?;
    let lower = name.to_ascii_lowercase();
    if lower.starts_with("redrive-")
        || IDENTITY_HEADERS.contains(&lower.as_str())
        || FRAMING_HEADERS.contains(&lower.as_str())
    {
        let message = format!("header `{name}` is set by redrive itself");
        return Err(parser.report(Code::ReservedHeader, at, message));
    }
    Ok(())
}

/// Allows visible ASCII, spaces and tabs, which all servers accept (RFC 9110, section 5.5).
fn check_value(parser: &Parser<'_>, field: &Field<'_>, value: &Text) -> ParseResult<()> {
    if value
        .plain
        .chars()
        .all(|c| c == '\t' || c == ' ' || c.is_ascii_graphic())
    {
        return Ok(());
    }
    let message = format!(
        "the value of `{}` contains a character that HTTP does not allow",
        field.path
    );
    let hint = "use only printable ASCII characters and tabs";
    Err(parser.report_with_hint(Code::BadHeader, &field.at, message, hint))
}

pub(crate) fn token(parser: &Parser<'_>, field: &Field<'_>) -> ParseResult<Token> {
    let text = field.text(parser)?;
    check_value(parser, field, &text)?;
    if text.plain.trim().is_empty() {
        let message = format!("`{}` is empty", field.path);
        return Err(parser.report(Code::BadHeader, &field.at, message));
    }
    Ok(field
        .file()
        .map_or(Token::Fixed(text), |path| Token::File(PathBuf::from(path))))
}

pub(crate) fn ca_file(parser: &Parser<'_>, field: &Field<'_>) -> ParseResult<PathBuf> {
    let path = PathBuf::from(field.string(parser)?);
    // RFC 7468, section 5.1.
    if field
        .content(parser, &path)?
        .contains("-----BEGIN CERTIFICATE-----")
    {
        return Ok(path);
    }
    let message = format!(
        "`{}`: file `{}` holds no certificate in PEM form",
        field.path,
        path.display()
    );
    Err(parser.report(Code::FileUnreadable, &field.at, message))
}

fn forwarded(parser: &Parser<'_>, field: &Field<'_>) -> ParseResult<Vec<(HeaderName, ByteRange)>> {
    let header = |field: &Field<'_>| {
        let name = field.string(parser)?;
        check_name(parser, &field.at, &name).map(|()| (HeaderName::new(&name), field.at.clone()))
    };
    let headers: Vec<ParseResult<(HeaderName, ByteRange)>> =
        field.items(parser)?.iter().map(header).collect();
    headers.into_iter().collect()
}

/// Checks that each header has only one source: a login, `headers` or the record.
pub(crate) fn check_once(
    parser: &Parser<'_>,
    logins: &[Option<Field<'_>>],
    named: &[Field<'_>],
    forwarded: &[(HeaderName, ByteRange)],
) {
    let logins = logins.iter().flatten();
    let logins = logins.map(|field| ("authorization", &field.key_at, field.name));
    let named = named
        .iter()
        .map(|field| (field.name, &field.key_at, "headers"));
    let forwarded = forwarded
        .iter()
        .map(|(name, at)| (name.as_str(), at, "forward-headers"));
    let mut all: Vec<_> = logins.chain(named).chain(forwarded).collect();
    all.sort_by_key(|(_, at, _)| at.start);
    for (index, (name, at, by)) in all.iter().enumerate() {
        let mut before = all.iter().take(index);
        if let Some((_, _, first)) = before.find(|(other, _, _)| other.eq_ignore_ascii_case(name)) {
            let message = format!("header `{name}` is given by `{by}` and already by `{first}`");
            parser.report_with_hint(Code::HeaderTwice, at, message, "keep one of them");
        }
    }
}

const TIMEOUT: DurationKey = duration(
    "timeout",
    TIMEOUTS,
    "The timeout of one call: {min} to {max}. Default: {default}.",
)
.with_default(Duration::from_secs(30));

const CONCURRENCY: NumberKey<usize> = number(
    "concurrency",
    1..=10_000,
    "The maximum number of concurrent calls per worker: {min} to {max}. Default: {default}.",
)
.with_default(64);

pub(super) const ADAPTIVE_CONCURRENCY: SwitchKey = switch(
    "adaptive-concurrency",
    "[Adapts the limit](backpressure.md#adaptive-concurrency) to the handler, up to `concurrency`. `false` fixes it at `concurrency`. Default: {default}.",
)
.with_default(true);

const MAX_CONNECTION_AGE: DurationKey = duration(
    "max-connection-age",
    TIMEOUTS,
    "A connection is replaced after 50% to 100% of this time: {min} to {max}. Default: {default}.",
)
.with_shape(Shape::AnyOf(&[Shape::Duration, OFF]))
.with_default(HttpHandler::MAX_CONNECTION_AGE);

/// The maximum is below the `message.max.bytes` of redrive's producers.
const MAX_RESPONSE_SIZE: Setting<Sizes> = size(
    "max-response-size",
    1..=95 << 20,
    "The largest response body after decompression: up to {max}. Default: 16 times the output topic's `max.message.bytes` at startup, and at least 1 MiB.",
);

const CLOUDEVENTS: WordKey<CloudEvents> = word(
    "cloudevents",
    &[("wrap", CloudEvents::Wrap), ("forward", CloudEvents::Forward)],
    "Whether a record that is already a [CloudEvent](http-handler.md#cloudevents) is sent with redrive's attributes or its own. Default: {default}.",
)
.with_default(CloudEvents::Forward);

const OUTPUT_HEADERS: WordKey<OutputHeaders> = word(
    "output-headers",
    &[
        ("copy", OutputHeaders::Copy),
        ("describe-response", OutputHeaders::DescribeResponse),
    ],
    "The [headers of the output record](http-handler.md#output-records). Default: {default}.",
)
.with_default(OutputHeaders::DescribeResponse);

const PROTOCOL: WordKey<HttpProtocol> = word(
    "protocol",
    &[("http1", HttpProtocol::Http1), ("http2", HttpProtocol::Http2)],
    "HTTP/1.1 with keep-alive, or [HTTP/2](performance.md#http2) on one connection. There is no negotiation, so the servers of `url` and `verify` must support it. Default: {default}.",
)
.with_default(HttpProtocol::Http1);

const TRACE_CONTEXT: SwitchKey = switch(
    "trace-context",
    "Sends [`traceparent` and `tracestate`](../operations/tracing.md). Default: {default}.",
)
.with_default(true);

const HTTP_BODY: WordKey<Body> = word(
    "body",
    &BODIES,
    "Whether the handler receives the value's bytes, the [decoded value as JSON](payloads.md#json-for-the-handler), or [a part of it](routing.md#sending-a-part-of-the-value). Default: {default}.",
)
.with_shape(Shape::AnyOf(&[Shape::Words(&BODIES), Shape::Choice(&BODY_PART)]))
.with_default(BODY.default());

pub(crate) const HANDLER_HTTP: TableKeys = TableKeys {
    id: "handler-http",
    keys: &[
        key(
            "url",
            Shape::Text,
            "The handler's URL: `http://` or `https://`, without a user or password. Required.",
        ),
        TIMEOUT.key(),
        CONCURRENCY.key(),
        ADAPTIVE_CONCURRENCY.key(),
        MAX_CONNECTION_AGE.key(),
        MAX_RESPONSE_SIZE.key(),
        CLOUDEVENTS.key(),
        OUTPUT_HEADERS.key(),
        PROTOCOL.key(),
        key(
            "headers",
            Shape::Map(&Shape::Text),
            "Headers for every call. Default: empty.",
        ),
        key(
            "token",
            Shape::Text,
            "A bearer token for `Authorization`, from `env` or `file`. A token from a `file` is read again when the handler returns 401.",
        ),
        CA_FILE_KEY,
        CERT_FILE_KEY,
        KEY_FILE_KEY,
        OAUTH2_KEY,
        PROXY_KEY,
        key(
            "signing-secrets",
            Shape::OneOrMore(&Shape::Text),
            "Secrets for [Standard Webhooks signatures](handler-logins.md#signatures), from `env` or `file`.",
        ),
        BATCH_KEY,
        key(
            "routes",
            Shape::List(&Shape::Table(&ROUTE)),
            "Methods and URLs by condition. The first match applies; other records go to `url`. Default: `[]`.",
        ),
        key(
            "forward-headers",
            Shape::List(&Shape::Text),
            r#"Record headers to send as HTTP headers, case-insensitive. `"x-*"` and `"*"` match by prefix. Default: `[]`."#,
        ),
        TRACE_CONTEXT.key(),
        HTTP_BODY.key(),
        key(
            "code",
            Shape::Text,
            "A JSON pointer to a business code (a string, a number or a boolean) in the response body. [Failure rules](#pipelinenamefailure) match it, and `redrive-detail` shows it. See [bodies without a readable code](http-handler.md#business-codes).",
        ),
        key(
            "verify",
            Shape::AnyOf(&[Shape::Table(&VERIFY), OFF]),
            r#"An endpoint that reports whether a call with an unknown outcome took effect. Default: `"off"`."#,
        ),
        ACCEPTED_KEY,
    ],
};

const BODY_PART: TableKeys = TableKeys {
    id: "body-part",
    keys: &[JSON_KEY],
};
