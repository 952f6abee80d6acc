//! Parses `[pipeline.NAME.handler.http]`.

use std::path::PathBuf;
use std::time::Duration;

use crate::address;
use crate::code::Code;
use crate::field_source::{JSON, POINTER, one_of};
use crate::handler::verify::VERIFY_TABLE;
use crate::handler::{BODIES, accepted, batch, routes, verify};
use crate::key::{Key, Setting, key, table};
use crate::kind::{List, Numbers, OneOrMore, OrWord, Parsed, SWITCH, Sizes};
use crate::login::{self, TIMEOUTS, token};
use crate::model::{CloudEvents, HttpHandler, HttpProtocol, OutputHeaders, Proxy, Text, Token};
use crate::parser::{ByteRange, ParseResult};
use crate::request_header::{check_name, check_once, header};
use crate::section::{Field, Section};
use crate::shape::{OFF, Shape, TableKeys};
use redrive_core::config::policy::USUAL_CONCURRENCY;
use redrive_core::record::HeaderName;
use redrive_core::record::pointer::Pointer;

/// Leaves out `routes`, `accepted` and who shares the credentials, which [`super::complete_http`] adds.
pub(super) fn read(section: &Section<'_>) -> ParseResult<HttpHandler> {
    let url = URL.read_required(section, "\"http://localhost:8080/orders\"");
    let timeout = TIMEOUT.read(section);
    let protocol = PROTOCOL.read(section);
    let forwarded = FORWARD_HEADERS.read(section);
    let named = HEADERS.section(section).fields();
    let logins = [TOKEN.field(section), OAUTH2.unless_off(section)];
    check_once(section.parser, &logins, &named, &forwarded);
    let headers = named.iter().flat_map(|field| header(field, protocol));
    let code = CODE.try_read(section);
    let verify = VERIFY.section_unless_off(section);
    let verify = verify.map(|section| verify::read(&section, timeout));
    let max_response_size = MAX_RESPONSE_SIZE.read(section);
    Ok(HttpHandler {
        timeout,
        concurrency: concurrency(section),
        protocol,
        headers: headers.collect(),
        token: TOKEN.read(section),
        ca_file: CA_FILE.read(section),
        forward_headers: forwarded.into_iter().map(|(name, _)| name).collect(),
        trace_context: TRACE_CONTEXT.read(section),
        cloudevents: CLOUDEVENTS.read(section),
        output_headers: OUTPUT_HEADERS.read(section),
        max_connection_age: MAX_CONNECTION_AGE.read(section),
        max_response_size: max_response_size.and_then(|size| usize::try_from(size).ok()),
        routes: Vec::new(),
        accepted: None,
        declares_jobs: ACCEPTED.field(section).is_some(),
        shares_credentials_with: Vec::new(),
        body_part: BODY.read(section),
        login: login::read(section),
        signing_secrets: SIGNING_SECRETS.read(section).unwrap_or_default(),
        url: url?,
        code: code?,
        verify: verify.transpose()?,
    })
}

/// Parses the ceiling of the concurrency limit.
pub(super) fn concurrency(section: &Section<'_>) -> usize {
    if ADAPTIVE_CONCURRENCY.read(section) {
        CONCURRENCY.read(section)
    } else {
        CONCURRENCY.read_or(section, USUAL_CONCURRENCY)
    }
}

/// Parses the form `{ json = "/pointer" }` of `body`. Its keywords belong to the payload.
fn body_part(field: &Field<'_>) -> ParseResult<Option<Pointer>> {
    if !field.is_plain_table() {
        return Ok(None);
    }
    JSON.parse(&one_of(field, BODY_PART_TABLE)?).map(Some)
}

fn signing_secret(field: &Field<'_>) -> ParseResult<Token> {
    let secret = login::secret(field)?;
    match HttpHandler::signing_keys(&field.string()?) {
        Ok(_) => Ok(secret),
        Err(why) => {
            let message = format!("`{}`: {why}", field.path);
            let hint = "generate one with `echo whsec_$(openssl rand -base64 32)`";
            Err(field.report(Code::OutOfRange, message, hint))
        }
    }
}

fn forwarded(field: &Field<'_>) -> ParseResult<(HeaderName, ByteRange)> {
    let name = field.string()?;
    check_name(field.parser, &field.at, &name)?;
    Ok((HeaderName::new(&name), field.at.clone()))
}

table!(
    pub(super) const HANDLER_HTTP_TABLE: TableKeys = TableKeys::new("handler-http");

    const URL: Key<Text> = key(
        "url",
        &Parsed(Shape::Text, |field| address::url(&field.resolved()?)),
        "The handler's URL: `http://` or `https://`, without a user or password. Required.",
    );

    pub(super) const TIMEOUT: Setting<Duration> = key(
        "timeout",
        &TIMEOUTS,
        "The timeout of one call: {min} to {max}. Default: {default}.",
    )
    .with_default("30s");

    pub(super) const CONCURRENCY: Setting<usize> = key(
        "concurrency",
        &Numbers(1..=10_000),
        "The ceiling of the [concurrency limit](backpressure.md#adaptive-concurrency) of each worker: {min} to {max}. Default: {default}, as far as the memory budget and the limit on open files allow; 64 with `adaptive-concurrency = false`.",
    )
    .with_default("10000");

    pub(super) const ADAPTIVE_CONCURRENCY: Setting<bool> = key(
        "adaptive-concurrency",
        &SWITCH,
        "[Adapts the limit](backpressure.md#adaptive-concurrency) to the handler, up to `concurrency`. `false` fixes it at `concurrency`. Default: {default}.",
    )
    .with_default("true");

    /// The default is short enough that a new replica gets work within 30 s.
    const MAX_CONNECTION_AGE: Setting<Option<Duration>> = key(
        "max-connection-age",
        &OrWord(TIMEOUTS, "off"),
        "A connection is replaced after 50% to 100% of this time: {min} to {max}. Default: {default}.",
    )
    .with_default("20s");

    /// The maximum is below the `message.max.bytes` of redrive's producers.
    const MAX_RESPONSE_SIZE: Key<u64> = key(
        "max-response-size",
        &Sizes(1..=95 << 20),
        "The largest response body after decompression: up to {max}. Default: 16 times the output topic's `max.message.bytes` at startup, and at least 1 MiB.",
    );

    const CLOUDEVENTS: Setting<CloudEvents> = key(
        "cloudevents",
        &[("wrap", CloudEvents::Wrap), ("forward", CloudEvents::Forward)],
        "Whether a record that is already a [CloudEvent](http-handler.md#cloudevents) is sent with redrive's attributes or its own. Default: {default}.",
    )
    .with_default("forward");

    const OUTPUT_HEADERS: Setting<OutputHeaders> = key(
        "output-headers",
        &[
            ("copy", OutputHeaders::Copy),
            ("describe-response", OutputHeaders::DescribeResponse),
        ],
        "The [headers of the output record](http-handler.md#output-records). Default: {default}.",
    )
    .with_default("describe-response");

    const PROTOCOL: Setting<HttpProtocol> = key(
        "protocol",
        &[("http1", HttpProtocol::Http1), ("http2", HttpProtocol::Http2)],
        "HTTP/1.1 with keep-alive, or [HTTP/2](http-handler.md#http2). There is no negotiation, so the servers of `url` and `verify` must support it. Default: {default}.",
    )
    .with_default("http1");

    const HEADERS: Key = key(
        "headers",
        &Shape::Map(&Shape::Text),
        "Headers for every call. Default: empty.",
    );

    const TOKEN: Key<Token> = key(
        "token",
        &Parsed(Shape::Text, token),
        "A bearer token for `Authorization`, from `env` or `file`. A token from a `file` is read again when the handler returns 401 or 403.",
    );

    const CA_FILE: Key<PathBuf> = login::CA_FILE;

    const CERT_FILE: Key<PathBuf> = login::CERT_FILE;

    const KEY_FILE: Key<PathBuf> = login::KEY_FILE;

    const OAUTH2: Setting = login::OAUTH2;

    const PROXY: Setting<Option<Proxy>> = login::PROXY;

    const SIGNING_SECRETS: Key<Vec<Token>> = key(
        "signing-secrets",
        &OneOrMore(Parsed(Shape::Text, signing_secret)),
        "Secrets for [Standard Webhooks signatures](handler-logins.md#signatures), from `env` or `file`.",
    );

    const BATCH: Setting = batch::BATCH;

    const ROUTES: Setting = routes::ROUTES;

    const FORWARD_HEADERS: Setting<Vec<(HeaderName, ByteRange)>> = key(
        "forward-headers",
        &List(Parsed(Shape::Text, forwarded)),
        r#"Record headers to send as HTTP headers, case-insensitive. `"x-*"` and `"*"` match by prefix. Default: {default}."#,
    )
    .with_default("[]");

    const TRACE_CONTEXT: Setting<bool> = key(
        "trace-context",
        &SWITCH,
        "Sends [`traceparent` and `tracestate`](../operations/tracing.md). Default: {default}.",
    )
    .with_default("true");

    const BODY: Setting<Option<Pointer>> = key(
        "body",
        &Parsed(Shape::AnyOf(&[Shape::Words(&BODIES), Shape::Choice(&BODY_PART_TABLE)]), body_part),
        "Whether the handler receives the value's bytes, the [decoded value as JSON](payloads.md#json-for-the-handler), or [a part of it](routing.md#sending-a-part-of-the-value). Default: {default}.",
    )
    .with_default(super::BODY.default);

    const CODE: Key<Pointer> = key(
        "code",
        &POINTER,
        "A JSON pointer to a business code (a string, a number or a boolean) in the response body. [Failure rules](#pipelinenamefailure) match it, and `redrive-detail` shows it. See [bodies without a readable code](http-handler.md#business-codes).",
    );

    pub(super) const VERIFY: Setting = key(
        "verify",
        &Shape::AnyOf(&[Shape::Table(&VERIFY_TABLE), OFF]),
        "An endpoint that reports whether a call with an unknown outcome took effect. Default: {default}.",
    )
    .with_default("off");

    const ACCEPTED: Key = accepted::ACCEPTED;
);

const BODY_PART_TABLE: TableKeys = TableKeys {
    id: "body-part",
    keys: &[JSON.entry],
};
