//! Parses `[schema-registry]`.

use std::time::Duration;

use crate::code::Code;
use crate::handler::http::{TIMEOUTS, ca_file, check_once, header, token};
use crate::login::{
    CA_FILE_KEY, CERT_FILE_KEY, KEY_FILE_KEY, OAUTH2_KEY, PASSWORD_KEY, PROXY_KEY, USER_KEY,
};
use crate::model::{Auth, HttpProtocol, SchemaRegistry};
use crate::parser::{ParseResult, Parser};
use crate::section::{Field, Section};
use crate::setting::{DurationKey, SwitchKey, days, duration, switch};
use crate::shape::{Shape, TableKeys, key, required};
use crate::value::{ResolvedString, or};
use crate::{address, login};

/// Parses the table if it is present.
pub(super) fn read(parser: &Parser<'_>, top: &Section<'_>) -> ParseResult<Option<SchemaRegistry>> {
    let section = top.section(parser, "schema-registry", REGISTRY);
    if !section.is_present() {
        return section.valid_table.map(|()| None);
    }
    let timeout = TIMEOUT.read(parser, &section);
    let unknown_after = UNKNOWN_SCHEMA_AFTER.read(parser, &section);
    let auth = or(section.field("auth"), None, |field| {
        auth(parser, &field).map(Some)
    });
    let ca_file = or(section.field("ca-file"), None, |field| {
        ca_file(parser, &field).map(Some)
    });
    let auto_register = AUTO_REGISTER.read(parser, &section);
    let named = section.open_section(parser, "headers").fields();
    let logins = [section.field("auth"), section.unless_off("oauth2")];
    check_once(parser, &logins, &named, &[]);
    let login = login::read(parser, &section);
    let header = |field| header(parser, field, HttpProtocol::Http1);
    let headers = named.iter().flat_map(header).collect();
    let urls = urls(
        parser,
        &section.required(parser, "urls", "urls = [\"http://localhost:8081\"]")?,
    )?;
    Ok(Some(SchemaRegistry {
        urls,
        auth,
        ca_file,
        timeout,
        unknown_after,
        auto_register,
        login,
        headers,
    }))
}

/// Each string may be a comma-separated list, as is usual in environment variables.
fn urls(parser: &Parser<'_>, field: &Field<'_>) -> ParseResult<Vec<String>> {
    let mut urls = Vec::new();
    for item in field.one_or_more(parser) {
        match item.resolved(parser) {
            Ok(resolved) => urls.extend(
                resolved
                    .text
                    .split(',')
                    .map(|text| url(parser, &resolved, text)),
            ),
            Err(reported) => urls.push(Err(reported)),
        }
    }
    if urls.is_empty() {
        return Err(parser.report(
            Code::OutOfRange,
            &field.at,
            format!("`{}` is empty", field.path),
        ));
    }
    urls.into_iter().collect()
}

fn url(parser: &Parser<'_>, all: &ResolvedString, text: &str) -> ParseResult<String> {
    let resolved = ResolvedString {
        text: text.trim().to_owned(),
        ..all.clone()
    };
    let url = address::url_of(parser, &resolved, &address::REGISTRY)?;
    if url.contains('?') {
        parser.hide(&resolved.at);
        let message = "a registry URL must not have a query";
        let hint = "remove the `?` and the text after it";
        return Err(parser.report_with_hint(Code::BadUrl, &resolved.at, message, hint));
    }
    Ok(url.trim_end_matches('/').to_owned())
}

fn auth(parser: &Parser<'_>, field: &Field<'_>) -> ParseResult<Auth> {
    if !field.value.is_table() {
        // It may be `user:password`.
        parser.hide(&field.at);
    }
    let section = field.section(parser, AUTH)?;
    let bearer = section.field("token").map(|field| token(parser, &field));
    let password = section
        .field("password")
        .map(|field| login::secret(parser, &field));
    match (section.field("user"), password, bearer) {
        (Some(user), Some(password), None) => Ok(Auth {
            user: Some(user.string(parser)?),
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
            Err(parser.report_with_hint(Code::MissingKey, &field.key_at, message, hint))
        }
    }
}

const TIMEOUT: DurationKey = duration(
    "timeout",
    TIMEOUTS,
    "The timeout of one request: {min} to {max}. Default: {default}.",
)
.with_default(Duration::from_secs(5));

const UNKNOWN_SCHEMA_AFTER: DurationKey = duration(
    "unknown-schema-after",
    Duration::ZERO..=days(1),
    "How long the registry must report a schema as missing before its records become dead letters `unknown-schema`: 0s to {max}. Default: {default}.",
)
.with_default(Duration::from_secs(60));

const AUTO_REGISTER: SwitchKey = switch(
    "auto-register",
    "Registers an `encode-schema` that is given as text, if its subject does not have it. Default: {default}.",
)
.with_default(false);

pub(crate) const REGISTRY: TableKeys = TableKeys {
    id: "schema-registry",
    keys: &[
        required(
            "urls",
            Shape::OneOrMore(&Shape::Text),
            "Base URLs; one string may hold several, separated by commas. redrive tries all, starting with the last one that responded. For Apicurio, end the URL with `/apis/ccompat/v7`.",
        ),
        key(
            "auth",
            Shape::Table(&AUTH),
            "`user` and `password` for basic authentication, or a bearer `token`. A password or token from a `file` is read again for each request.",
        ),
        CA_FILE_KEY,
        CERT_FILE_KEY,
        KEY_FILE_KEY,
        OAUTH2_KEY,
        PROXY_KEY,
        key(
            "headers",
            Shape::Map(&Shape::Text),
            "Headers for every request, such as Confluent Cloud's `target-sr-cluster`. Default: empty.",
        ),
        TIMEOUT.key(),
        UNKNOWN_SCHEMA_AFTER.key(),
        AUTO_REGISTER.key(),
    ],
};

const AUTH: TableKeys = TableKeys {
    id: "auth",
    keys: &[
        USER_KEY,
        PASSWORD_KEY,
        key(
            "token",
            Shape::Text,
            "A bearer token, as `{ env = \"…\" }` or `{ file = \"…\" }`.",
        ),
    ],
};
