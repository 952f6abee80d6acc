//! Parses `[schema-registry]`.

use std::path::PathBuf;
use std::time::Duration;

use crate::address;
use crate::code::Code;
use crate::key::{Key, Setting, key, required, table};
use crate::kind::{Durations, Parsed, SWITCH, days};
use crate::login::{self, token};
use crate::model::{Auth, HttpProtocol, Proxy, SchemaRegistry, Text, Token};
use crate::parser::ParseResult;
use crate::request_header::{check_once, header};
use crate::section::{Field, Section};
use crate::shape::{Shape, TableKeys};
use crate::value::ResolvedString;

/// Parses the table if it is present.
pub(super) fn read(top: &Section<'_>) -> ParseResult<Option<SchemaRegistry>> {
    let section = REGISTRY.section(top);
    if !section.is_present() {
        return section.valid_table.map(|()| None);
    }
    let named = HEADERS.section(&section).fields();
    let logins = [AUTH.field(&section), OAUTH2.unless_off(&section)];
    check_once(top.parser, &logins, &named, &[]);
    let header = |field| header(field, HttpProtocol::Http1);
    Ok(Some(SchemaRegistry {
        auth: AUTH.read(&section),
        ca_file: CA_FILE.read(&section),
        timeout: TIMEOUT.read(&section),
        unknown_after: UNKNOWN_SCHEMA_AFTER.read(&section),
        auto_register: AUTO_REGISTER.read(&section),
        login: login::read(&section),
        headers: named.iter().flat_map(header).collect(),
        urls: URLS.read_required(&section, "[\"http://localhost:8081\"]")?,
    }))
}

/// Each string may be a comma-separated list, as is usual in environment variables.
fn urls(field: &Field<'_>) -> ParseResult<Vec<Text>> {
    let mut urls = Vec::new();
    for item in field.one_or_more() {
        match item.resolved() {
            Ok(resolved) => urls.extend(resolved.text.split(',').map(|text| url(&resolved, text))),
            Err(reported) => urls.push(Err(reported)),
        }
    }
    if urls.is_empty() {
        let message = format!("`{}` is empty", field.path);
        return Err(field.parser.report(Code::OutOfRange, &field.at, message));
    }
    urls.into_iter().collect()
}

fn url(all: &ResolvedString<'_>, text: &str) -> ParseResult<Text> {
    let resolved = ResolvedString {
        text: text.trim().to_owned(),
        ..all.clone()
    };
    let mut url = address::url_of(&resolved, &address::REGISTRY)?;
    if url.plain.contains('?') {
        all.parser.hide(&resolved.at);
        let message = "a registry URL must not have a query";
        let hint = "remove the `?` and the text after it";
        return Err(resolved.report(Code::BadUrl, message, hint));
    }
    url.plain.truncate(url.plain.trim_end_matches('/').len());
    Ok(url)
}

fn auth(field: &Field<'_>) -> ParseResult<Auth> {
    if !field.value.is_table() {
        // It may be `user:password`.
        field.parser.hide(&field.at);
    }
    let section = field.section(AUTH_TABLE)?;
    let bearer = TOKEN.try_read(&section).transpose();
    let password = PASSWORD.try_read(&section).transpose();
    match (USER.field(&section), password, bearer) {
        (Some(user), Some(password), None) => Ok(Auth {
            user: Some(USER.parse(&user)?),
            secret: password?,
        }),
        (None, None, Some(bearer)) => Ok(Auth {
            user: None,
            secret: bearer?,
        }),
        _ => {
            let message = format!("`{}` takes `user` and `password`, or `token`", field.path);
            let hint =
                "like `auth = { user = \"shop\", password = { env = \"REGISTRY_PASSWORD\" } }`";
            Err(field.report_key(Code::MissingKey, message, hint))
        }
    }
}

pub(crate) const REGISTRY: Key = key(
    "schema-registry",
    &Shape::Table(&REGISTRY_TABLE),
    "The schema registry connection.",
);

table!(
    const REGISTRY_TABLE: TableKeys = TableKeys::new("schema-registry");

    const URLS: Key<Vec<Text>> = required(
        "urls",
        &Parsed(Shape::OneOrMore(&Shape::Text), urls),
        "Base URLs; one string may hold several, separated by commas. redrive tries all, starting with the last one that responded. For Apicurio, end the URL with `/apis/ccompat/v7`.",
    );

    const AUTH: Key<Auth> = key(
        "auth",
        &Parsed(Shape::Table(&AUTH_TABLE), auth),
        "`user` and `password` for basic authentication, or a bearer `token`. A password or token from a `file` is read again for each request.",
    );

    const CA_FILE: Key<PathBuf> = login::CA_FILE;

    const CERT_FILE: Key<PathBuf> = login::CERT_FILE;

    const KEY_FILE: Key<PathBuf> = login::KEY_FILE;

    const OAUTH2: Setting = login::OAUTH2;

    const PROXY: Setting<Option<Proxy>> = login::PROXY;

    const HEADERS: Key = key(
        "headers",
        &Shape::Map(&Shape::Text),
        "Headers for every request, such as Confluent Cloud's `target-sr-cluster`. Default: empty.",
    );

    const TIMEOUT: Setting<Duration> = key(
        "timeout",
        &login::TIMEOUTS,
        "The timeout of one request: {min} to {max}. Default: {default}.",
    )
    .with_default("5s");

    const UNKNOWN_SCHEMA_AFTER: Setting<Duration> = key(
        "unknown-schema-after",
        &Durations(Duration::ZERO..=days(1)),
        "How long the registry must report a schema as missing before its records become dead letters `unknown-schema`: 0s to {max}. Default: {default}.",
    )
    .with_default("60s");

    const AUTO_REGISTER: Setting<bool> = key(
        "auto-register",
        &SWITCH,
        "Registers an `encode-schema` that is given as text, if its subject does not have it. Default: {default}.",
    )
    .with_default("false");
);

table!(
    const AUTH_TABLE: TableKeys = TableKeys::new("auth");

    const USER: Key<String> = login::USER;

    const PASSWORD: Key<Token> = login::PASSWORD;

    const TOKEN: Key<Token> = key(
        "token",
        &Parsed(Shape::Text, token),
        "A bearer token, as `{ env = \"…\" }` or `{ file = \"…\" }`.",
    );
);
