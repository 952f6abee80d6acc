//! Parses the certificates, secrets, OAuth 2.0 and proxy of a handler or a schema registry.

use std::path::PathBuf;
use std::time::Duration;

use crate::address;
use crate::code::Code;
use crate::key::{Key, Setting, key, required, table};
use crate::kind::{Durations, OneOrMore, Parsed, TEXT};
use crate::model::{ClientAuth, ClientCertificate, ClientLogin, OAuth2, Proxy, Shown, Text, Token};
use crate::parser::ParseResult;
use crate::request_header::check_value;
use crate::section::{Field, Section};
use crate::shape::{OFF, Shape, TableKeys};

/// The timeouts of one HTTP request.
pub(crate) const TIMEOUTS: Durations =
    Durations(Duration::from_millis(1)..=Duration::from_hours(1));

/// Reads the keys from the client's table.
pub(crate) fn read(client: &Section<'_>) -> ClientLogin {
    let section = OAUTH2.section_unless_off(client);
    let has_certificate = CERT_FILE.field(client).is_some();
    ClientLogin {
        certificate: certificate(client).ok().flatten(),
        oauth2: section.and_then(|section| oauth2(&section, has_certificate).ok()),
        proxy: PROXY.read(client),
    }
}

/// Parses a secret. Its file, if it has one, is read again while the process runs.
pub(crate) fn secret(field: &Field<'_>) -> ParseResult<Token> {
    Ok(token_of(field, field.text()?))
}

/// Parses a secret that is sent as a bearer token.
pub(crate) fn token(field: &Field<'_>) -> ParseResult<Token> {
    let text = field.text()?;
    check_value(field, &text)?;
    if text.plain.trim().is_empty() {
        let message = format!("`{}` is empty", field.path);
        return Err(field.parser.report(Code::BadHeader, &field.at, message));
    }
    Ok(token_of(field, text))
}

fn token_of(field: &Field<'_>, text: Text) -> Token {
    let file = field.file().map(PathBuf::from);
    file.map_or(Token::Fixed(text), Token::File)
}

fn certificate(client: &Section<'_>) -> ParseResult<Option<ClientCertificate>> {
    if CERT_FILE.field(client).or(KEY_FILE.field(client)).is_none() {
        return Ok(None);
    }
    let [cert_file, key_file] =
        [CERT_FILE, KEY_FILE].map(|key| key.read_required(client, "\"/path/to/a/file.pem\""));
    Ok(Some(ClientCertificate {
        cert_file: cert_file?,
        key_file: key_file?,
    }))
}

// The labels are those of RFC 7468, sections 5.1 and 10.
fn ca_file(field: &Field<'_>) -> ParseResult<PathBuf> {
    pem_file(field, "certificate", |text| {
        text.contains("-----BEGIN CERTIFICATE-----")
    })
}

fn cert_file(field: &Field<'_>) -> ParseResult<PathBuf> {
    pem_file(field, "certificate", |text| {
        text.contains("BEGIN CERTIFICATE-----") && !text.contains("ENCRYPTED")
    })
}

fn key_file(field: &Field<'_>) -> ParseResult<PathBuf> {
    pem_file(field, "unencrypted private key", |text| {
        text.contains("PRIVATE KEY-----") && !text.contains("ENCRYPTED")
    })
}

fn pem_file(field: &Field<'_>, what: &str, is_valid: fn(&str) -> bool) -> ParseResult<PathBuf> {
    let path = PathBuf::from(field.string()?);
    if is_valid(&field.content(&path)?) {
        return Ok(path);
    }
    let path = path.display();
    let message = format!(
        "`{}`: file `{path}` holds no {what} in PEM form",
        field.path
    );
    Err(field
        .parser
        .report(Code::FileUnreadable, &field.at, message))
}

fn oauth2(section: &Section<'_>, has_certificate: bool) -> ParseResult<OAuth2> {
    let token_url = TOKEN_URL.read_required(section, "\"https://…/token\"");
    let client_id = CLIENT_ID.read_required(section, "\"…\"");
    let fields = PARAMETERS.section(section).fields().into_iter();
    let (assertions, parameters): (Vec<_>, Vec<_>) =
        fields.partition(|field| field.name == OAuth2::ASSERTION);
    let client_assertion = assertions.first().map(assertion);
    let client_secret = if has_certificate || client_assertion.is_some() {
        CLIENT_SECRET.try_read(section)
    } else {
        CLIENT_SECRET
            .read_required(section, "{ env = \"…\" }")
            .map(Some)
    };
    let parameter = |field: &Field<'_>| Some((field.name.to_owned(), field.sent_text().ok()?));
    Ok(OAuth2 {
        client_auth: CLIENT_AUTH.read(section),
        scopes: SCOPES.read(section).unwrap_or_default(),
        parameters: parameters.iter().filter_map(parameter).collect(),
        token_url: token_url?,
        client_id: client_id?,
        client_secret: client_secret?,
        client_assertion: client_assertion.transpose()?,
    })
}

fn token_url(field: &Field<'_>) -> ParseResult<Text> {
    address::url_of(&field.resolved()?, &address::TOKEN_SERVER)
}

/// An assertion is a credential, although its name does not say so.
fn assertion(field: &Field<'_>) -> ParseResult<Token> {
    let mut assertion = secret(field)?;
    if let Token::Fixed(text) = &mut assertion {
        text.shown = Shown::Masked;
    }
    Ok(assertion)
}

/// Parses `"off"`, a URL, or a table with a URL and a login.
fn proxy(field: &Field<'_>) -> ParseResult<Option<Proxy>> {
    if field.is_off() {
        return Ok(None);
    }
    if !field.is_plain_table() {
        return proxy_url(field).map(|url| Some(Proxy { url, login: None }));
    }
    let section = field.section(PROXY_TABLE)?;
    let url = PROXY_URL.read_required(&section, "\"http://proxy:3128\"");
    let login = USER.field(&section).or(PASSWORD.field(&section)).map(|_| {
        let user = USER.require(&section, "\"…\"");
        let password = PASSWORD.require(&section, "{ env = \"…\" }");
        let password = password.and_then(|field| field.text());
        Ok((USER.parse(&user?)?, password?))
    });
    Ok(Some(Proxy {
        login: login.transpose()?,
        url: url?,
    }))
}

fn proxy_url(field: &Field<'_>) -> ParseResult<String> {
    let url = address::url_of(&field.resolved()?, &address::PROXY)?.plain;
    let rest = url.strip_prefix("http://");
    if rest.is_some_and(|rest| !rest.trim_end_matches('/').contains(['/', '?'])) {
        return Ok(url);
    }
    let message = format!("`{}` takes `http://`, a host and a port", field.path);
    let hint = "like `http://proxy:3128`; TLS to the server passes through such a proxy";
    Err(field.report(Code::BadUrl, message, hint))
}

pub(crate) const CA_FILE: Key<PathBuf> = key(
    "ca-file",
    &Parsed(Shape::Text, ca_file),
    "The path of a PEM file with certificate authorities to trust in addition to the system's.",
);

pub(crate) const CERT_FILE: Key<PathBuf> = key(
    "cert-file",
    &Parsed(Shape::Text, cert_file),
    "The path of a PEM file with the client certificate and its chain, for [mutual TLS](handler-logins.md#mutual-tls).",
);

pub(crate) const KEY_FILE: Key<PathBuf> = key(
    "key-file",
    &Parsed(Shape::Text, key_file),
    "The path of a PEM file with the private key of `cert-file`.",
);

pub(crate) const OAUTH2: Setting = key(
    "oauth2",
    &Shape::AnyOf(&[Shape::Table(&OAUTH2_TABLE), OFF]),
    "Gets bearer tokens from an OAuth 2.0 token server. It excludes a handler's `token` and the registry's `auth`. Default: {default}.",
)
.with_default("off");

pub(crate) const PROXY: Setting<Option<Proxy>> = key(
    "proxy",
    &Parsed(Shape::AnyOf(&[Shape::Text, Shape::Table(&PROXY_TABLE)]), proxy),
    "An [HTTP proxy](handler-logins.md#proxy), as `http://host:port`. Proxy variables of the environment are ignored. Default: {default}.",
)
.with_default("off");

table!(
    const OAUTH2_TABLE: TableKeys = TableKeys::new("oauth2");

    const TOKEN_URL: Key<Text> = key(
        "token-url",
        &Parsed(Shape::Text, token_url),
        "The URL of the token endpoint. Required.",
    );

    const CLIENT_ID: Key<String> = key("client-id", &TEXT, "The client's id. Required.");

    const CLIENT_SECRET: Key<Token> = key(
        "client-secret",
        &Parsed(Shape::Text, secret),
        r#"The client's secret, as `{ env = "…" }` or `{ file = "…" }`. Required without `cert-file` or a client assertion."#,
    );

    const CLIENT_AUTH: Setting<ClientAuth> = key(
        "client-auth",
        &[("basic", ClientAuth::Basic), ("body", ClientAuth::Body)],
        "Whether the id and the secret are sent in the `Authorization` header or in the form. Default: {default}.",
    )
    .with_default("basic");

    const SCOPES: Key<Vec<String>> = key("scopes", &OneOrMore(TEXT), "The requested scopes.");

    const PARAMETERS: Key = key(
        "parameters",
        &Shape::Map(&Shape::Text),
        "Further form parameters, such as `audience` or a [`client_assertion`](handler-logins.md#client-assertions). Default: empty.",
    );
);

table!(
    const PROXY_TABLE: TableKeys = TableKeys::new("proxy");

    const PROXY_URL: Key<String> = required(
        "url",
        &Parsed(Shape::Text, proxy_url),
        "The proxy's URL, such as `http://proxy:3128`.",
    );

    pub(crate) const USER: Key<String> =
        key("user", &TEXT, "The user name for basic authentication.");

    pub(crate) const PASSWORD: Key<Token> = key(
        "password",
        &Parsed(Shape::Text, secret),
        "The password for basic authentication, as `{ env = \"…\" }` or `{ file = \"…\" }`.",
    );
);
