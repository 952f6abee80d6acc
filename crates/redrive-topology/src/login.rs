//! Parses the client certificate, OAuth 2.0 and proxy of a handler or a schema registry.

use std::path::PathBuf;

use crate::address;
use crate::code::Code;
use crate::model::{ClientAuth, ClientCertificate, ClientLogin, OAuth2, Proxy, Shown, Token};
use crate::parser::{ParseResult, Parser};
use crate::section::{Field, Section};
use crate::setting::{WordKey, word};
use crate::shape::{Key, OFF, Shape, TableKeys, key, required};
use crate::value::or;

/// Reads the keys from the client's table.
pub(crate) fn read(parser: &Parser<'_>, client: &Section<'_>) -> ClientLogin {
    let certificate = certificate(parser, client).ok().flatten();
    let section = client.section_unless_off(parser, "oauth2", OAUTH2);
    let has_certificate = client.field("cert-file").is_some();
    ClientLogin {
        certificate,
        oauth2: section.and_then(|section| oauth2(parser, &section, has_certificate).ok()),
        proxy: or(client.unless_off("proxy"), None, |field| {
            proxy(parser, &field).map(Some)
        }),
    }
}

/// Parses a secret. Its file, if it has one, is read again while the process runs.
pub(crate) fn secret(parser: &Parser<'_>, field: &Field<'_>) -> ParseResult<Token> {
    let text = field.text(parser)?;
    Ok(field
        .file()
        .map_or(Token::Fixed(text), |path| Token::File(PathBuf::from(path))))
}

fn certificate(
    parser: &Parser<'_>,
    client: &Section<'_>,
) -> ParseResult<Option<ClientCertificate>> {
    if client
        .field("cert-file")
        .or(client.field("key-file"))
        .is_none()
    {
        return Ok(None);
    }
    // RFC 7468, sections 5.1 and 10.
    let file = |key: &str, what: &str, label: &str| {
        let field = client.required(parser, key, &format!("{key} = \"/path/to/a/file.pem\""))?;
        let path = PathBuf::from(field.string(parser)?);
        let content = field.content(parser, &path)?;
        if content.contains(label) && !content.contains("ENCRYPTED") {
            return Ok(path);
        }
        let key = &field.path;
        let path = path.display();
        let message = format!("`{key}`: file `{path}` holds no {what} in PEM form");
        Err(parser.report(Code::FileUnreadable, &field.at, message))
    };
    let cert_file = file("cert-file", "certificate", "BEGIN CERTIFICATE-----");
    let key_file = file("key-file", "unencrypted private key", "PRIVATE KEY-----");
    Ok(Some(ClientCertificate {
        cert_file: cert_file?,
        key_file: key_file?,
    }))
}

fn oauth2(
    parser: &Parser<'_>,
    section: &Section<'_>,
    has_certificate: bool,
) -> ParseResult<OAuth2> {
    let token_url = section
        .required(parser, "token-url", "token-url = \"https://…/token\"")
        .and_then(|field| field.resolved(parser))
        .and_then(|resolved| address::url_of(parser, &resolved, &address::TOKEN_SERVER));
    let client_id = section
        .required(parser, "client-id", "client-id = \"…\"")
        .and_then(|field| field.string(parser));
    let (assertions, parameters): (Vec<_>, Vec<_>) = section
        .open_section(parser, "parameters")
        .fields()
        .into_iter()
        .partition(|field| field.name == OAuth2::ASSERTION);
    let client_assertion = assertions.first().map(|field| assertion(parser, field));
    let client_secret = match section.field("client-secret") {
        None if has_certificate || client_assertion.is_some() => Ok(None),
        None | Some(_) => section
            .required(parser, "client-secret", "client-secret = { env = \"…\" }")
            .and_then(|field| secret(parser, &field))
            .map(Some),
    };
    let client_auth = CLIENT_AUTH.read(parser, section);
    let scopes = section.field("scopes").into_iter();
    let scopes = scopes.flat_map(|field| field.one_or_more(parser));
    let scopes = scopes.flat_map(|field| field.string(parser)).collect();
    let parameter = |field: &Field<'_>| Some((field.name.to_owned(), field.text(parser).ok()?));
    let parameters = parameters.iter().filter_map(parameter).collect();
    Ok(OAuth2 {
        token_url: token_url?,
        client_id: client_id?,
        client_secret: client_secret?,
        client_auth,
        scopes,
        parameters,
        client_assertion: client_assertion.transpose()?,
    })
}

/// An assertion is a credential, although its name does not say so.
fn assertion(parser: &Parser<'_>, field: &Field<'_>) -> ParseResult<Token> {
    let mut assertion = secret(parser, field)?;
    if let Token::Fixed(text) = &mut assertion {
        text.shown = Shown::Masked;
    }
    Ok(assertion)
}

/// Parses a URL, or a table with a URL and a login.
fn proxy(parser: &Parser<'_>, field: &Field<'_>) -> ParseResult<Proxy> {
    let url_in = |field: &Field<'_>| {
        let resolved = field.resolved(parser)?;
        let url = address::url_of(parser, &resolved, &address::PROXY)?;
        let authority = url
            .strip_prefix("http://")
            .map(|rest| rest.trim_end_matches('/'));
        if authority.is_some_and(|authority| !authority.contains(['/', '?'])) {
            return Ok(url);
        }
        let message = format!("`{}` takes `http://`, a host and a port", field.path);
        let hint = "like `http://proxy:3128`; TLS to the server passes through such a proxy";
        Err(parser.report_with_hint(Code::BadUrl, &resolved.at, message, hint))
    };
    if !field.value.is_table() || field.is_reference() {
        return url_in(field).map(|url| Proxy { url, login: None });
    }
    let section = field.section(parser, PROXY)?;
    let url = section
        .required(parser, "url", "url = \"http://proxy:3128\"")
        .and_then(|field| url_in(&field));
    let login = section
        .field("user")
        .or(section.field("password"))
        .map(|_| {
            let user = section.required(parser, "user", "user = \"…\"");
            let password = section.required(parser, "password", "password = { env = \"…\" }");
            let password = password.and_then(|field| field.text(parser));
            Ok((user?.string(parser)?, password?))
        });
    Ok(Proxy {
        login: login.transpose()?,
        url: url?,
    })
}

const CLIENT_AUTH: WordKey<ClientAuth> = word(
    "client-auth",
    &[("basic", ClientAuth::Basic), ("body", ClientAuth::Body)],
    "Whether the id and the secret are sent in the `Authorization` header or in the form. Default: {default}.",
)
.with_default(ClientAuth::Basic);

const OAUTH2: TableKeys = TableKeys {
    id: "oauth2",
    keys: &[
        key(
            "token-url",
            Shape::Text,
            "The URL of the token endpoint. Required.",
        ),
        key("client-id", Shape::Text, "The client's id. Required."),
        key(
            "client-secret",
            Shape::Text,
            r#"The client's secret, as `{ env = "…" }` or `{ file = "…" }`. Required without `cert-file` or a client assertion."#,
        ),
        CLIENT_AUTH.key(),
        key(
            "scopes",
            Shape::OneOrMore(&Shape::Text),
            "The requested scopes.",
        ),
        key(
            "parameters",
            Shape::Map(&Shape::Text),
            "Further form parameters, such as `audience` or a [`client_assertion`](handler-logins.md#client-assertions). Default: empty.",
        ),
    ],
};

const PROXY: TableKeys = TableKeys {
    id: "proxy",
    keys: &[
        required(
            "url",
            Shape::Text,
            "The proxy's URL, such as `http://proxy:3128`.",
        ),
        USER_KEY,
        PASSWORD_KEY,
    ],
};

pub(crate) const USER_KEY: Key = key(
    "user",
    Shape::Text,
    "The user name for basic authentication.",
);

pub(crate) const PASSWORD_KEY: Key = key(
    "password",
    Shape::Text,
    "The password for basic authentication, as `{ env = \"…\" }` or `{ file = \"…\" }`.",
);

pub(crate) const CA_FILE_KEY: Key = key(
    "ca-file",
    Shape::Text,
    "The path of a PEM file with certificate authorities to trust in addition to the system's.",
);

pub(crate) const CERT_FILE_KEY: Key = key(
    "cert-file",
    Shape::Text,
    "The path of a PEM file with the client certificate and its chain, for [mutual TLS](handler-logins.md#mutual-tls).",
);

pub(crate) const KEY_FILE_KEY: Key = key(
    "key-file",
    Shape::Text,
    "The path of a PEM file with the private key of `cert-file`.",
);

pub(crate) const OAUTH2_KEY: Key = key(
    "oauth2",
    Shape::AnyOf(&[Shape::Table(&OAUTH2), OFF]),
    r#"Gets bearer tokens from an OAuth 2.0 token server. It excludes a handler's `token` and the registry's `auth`. Default: `"off"`."#,
);

pub(crate) const PROXY_KEY: Key = key(
    "proxy",
    Shape::AnyOf(&[Shape::Text, Shape::Table(&PROXY)]),
    r#"An [HTTP proxy](handler-logins.md#proxy), as `http://host:port`. Proxy variables of the environment are ignored. Default: `"off"`."#,
);
