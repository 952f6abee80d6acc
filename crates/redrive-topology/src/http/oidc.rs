//! Parses `[http.oidc]`.

use std::path::PathBuf;

use crate::code::Code;
use crate::key::{Key, Setting, key, required, table};
use crate::kind::{OneOrMore, Parsed, TEXT};
use crate::model::{Oidc, OidcRoles, Proxy};
use crate::parser::ParseResult;
use crate::request_header::check_token;
use crate::section::Field;
use crate::shape::{Shape, TableKeys};
use crate::{address, login};

const ROLES_EXAMPLE: &str = "roles.operator = [\"oncall\"]";

pub(super) fn read(field: &Field<'_>) -> ParseResult<Oidc> {
    let section = field.section(OIDC_TABLE)?;
    let issuer = ISSUER.read_required(&section, "\"https://login.example.com\"");
    let audience = AUDIENCE.read_required(&section, "\"redrive\"");
    let roles = section.required(ROLES.name(), ROLES_EXAMPLE);
    let roles = roles.and_then(|field| ROLES.parse(&field));
    Ok(Oidc {
        login: login::read(&section),
        name_claim: NAME_CLAIM.read(&section),
        role_claim: ROLE_CLAIM.read(&section),
        ca_file: CA_FILE.read(&section),
        token_headers: TOKEN_HEADERS.read(&section).unwrap_or_default(),
        issuer: issuer?,
        audience: audience?,
        roles: roles?,
    })
}

fn token_header(field: &Field<'_>) -> ParseResult<String> {
    let name = field.string()?;
    check_token(field.parser, &field.at, &name)?;
    let lower = name.to_ascii_lowercase();
    let hint = match lower.as_str() {
        "authorization" => "remove it: a bearer token in `Authorization` is always accepted",
        "cookie" => "name the header in which the proxy passes the token alone",
        _ => return Ok(lower),
    };
    let message = format!("`{}`: header `{name}` is reserved", field.path);
    Err(field.report(Code::ReservedHeader, message, hint))
}

/// Anybody who can replace the keys in transit can sign in, so they need TLS on a network.
fn issuer(field: &Field<'_>) -> ParseResult<String> {
    let resolved = field.resolved()?;
    let url = address::url_of(&resolved, &address::ISSUER)?.plain;
    let is_local = |rest: &str| {
        let authority = rest.split('/').next().unwrap_or_default();
        address::parse_listener(authority)
            .or_else(|_| address::parse_listener(&format!("{authority}:80")))
            .is_ok_and(|address| address.ip().is_loopback())
    };
    let (what, hint) = if url.contains('?') || url.contains("/.well-known/") {
        (
            "is not the URL of an issuer",
            "write the `iss` claim of its tokens",
        )
    } else if !url.strip_prefix("http://").is_none_or(is_local) {
        (
            "would fetch the issuer's keys without TLS",
            "use `https://`, and `ca-file` for a private certificate authority",
        )
    } else {
        return Ok(url);
    };
    let message = format!("`{}`: {resolved} {what}", field.path);
    Err(resolved.report(Code::BadUrl, message, hint))
}

fn roles(field: &Field<'_>) -> ParseResult<OidcRoles> {
    let section = field.section(ROLES_TABLE)?;
    let [viewer, operator, admin] = [VIEWER, OPERATOR, ADMIN]
        .map(|role| role.try_read(&section).map(Option::unwrap_or_default));
    let roles = OidcRoles {
        viewer: viewer?,
        operator: operator?,
        admin: admin?,
    };
    if roles == OidcRoles::default() {
        let message = format!("`{}` is empty, so nobody could sign in", field.path);
        let hint = format!("write `{ROLES_EXAMPLE}`");
        return Err(field.report(Code::MissingKey, message, hint));
    }
    Ok(roles)
}

table!(
    pub(super) const OIDC_TABLE: TableKeys = TableKeys::new("oidc");

    const ISSUER: Key<String> = required(
        "issuer",
        &Parsed(Shape::Text, issuer),
        "The issuer's URL, exactly as in the `iss` claim. It needs `https://`, except on loopback.",
    );

    const AUDIENCE: Key<String> = required(
        "audience",
        &TEXT,
        "A value that the `aud` claim must have. For ID tokens, it is the proxy's client id.",
    );

    const NAME_CLAIM: Setting<String> = key(
        "name-claim",
        &TEXT,
        "The claim with the operator's name. A token without it is named by `sub`. Default: {default}.",
    )
    .with_default("email");

    const ROLE_CLAIM: Setting<String> = key(
        "role-claim",
        &TEXT,
        "The claim whose values give roles. Dots select a nested claim, such as `realm_access.roles`. Default: {default}.",
    )
    .with_default("groups");

    const ROLES: Key<OidcRoles> = required(
        "roles",
        &Parsed(Shape::Table(&ROLES_TABLE), roles),
        "The values of that claim that give each role. The highest role applies.",
    );

    const TOKEN_HEADERS: Key<Vec<String>> = key(
        "token-headers",
        &OneOrMore(Parsed(Shape::Text, token_header)),
        "Further request headers that may carry the token, such as `x-amzn-oidc-accesstoken`. They are read in this order, after `Authorization` and `X-Forwarded-Access-Token`.",
    );

    const CA_FILE: Key<PathBuf> = login::CA_FILE;

    const PROXY: Setting<Option<Proxy>> = login::PROXY;
);

table!(
    const ROLES_TABLE: TableKeys = TableKeys::new("oidc-roles");

    const VIEWER: Key<Vec<String>> = key(
        "viewer",
        &OneOrMore(TEXT),
        "The values that give the role `viewer`.",
    );

    const OPERATOR: Key<Vec<String>> = key(
        "operator",
        &OneOrMore(TEXT),
        "The values that give the role `operator`.",
    );

    const ADMIN: Key<Vec<String>> = key(
        "admin",
        &OneOrMore(TEXT),
        "The values that give the role `admin`.",
    );
);

#[cfg(test)]
mod tests {
    use crate::environment::Process;
    use crate::model::Topology;

    fn compile(issuer: &str, roles: &str) -> Result<Topology, String> {
        compile_keys(&format!("issuer = '{issuer}', roles = {{ {roles} }}"))
    }

    fn with_token_headers(headers: &str) -> Result<Topology, String> {
        compile_keys(&format!(
            "issuer = 'https://id.example', roles.admin = 'a', token-headers = {headers}"
        ))
    }

    fn compile_keys(keys: &str) -> Result<Topology, String> {
        let text = format!(
            "edition = 2\napp = 'shop'\nkafka.bootstrap = ['k:1']\nhttp.admin-listen = ':9401'\n\
             http.oidc = {{ audience = 'redrive', {keys} }}\n\
             [pipeline.p]\nsource = 'in'\nstart = 'earliest'\nhandler.http.url = 'https://h/'\n\
             retry.tiers = ['5s']"
        );
        Topology::compile(&text, "f", &Process).map_err(|problems| problems.to_string())
    }

    #[test]
    fn oidc_allows_a_remote_admin_port_and_keeps_the_issuer_as_written() {
        for issuer in [
            "https://id.example/",
            "http://localhost/a",
            "http://[::1]:81",
        ] {
            let oidc = compile(issuer, "admin = 'sre'").unwrap().http.oidc.unwrap();
            assert_eq!(oidc.issuer, issuer);
            assert_eq!(oidc.roles.admin, ["sre"]);
        }
    }

    #[test]
    fn token_headers_keep_their_order() {
        let topology = with_token_headers("['X-Token', 'a-token']").unwrap();
        let names = topology.http.oidc.unwrap().token_headers;
        assert_eq!(names, ["x-token", "a-token"]);
    }

    #[test]
    fn invalid_and_reserved_token_headers_are_refused() {
        for (headers, cause) in [
            ("'x token'", "not a valid HTTP header name"),
            ("['']", "not a valid HTTP header name"),
            ("['Authorization']", "always accepted"),
            ("['x-token', 'cookie']", "`cookie` is reserved"),
        ] {
            let error = with_token_headers(headers).unwrap_err();
            assert!(error.contains(cause), "{error}");
        }
    }

    #[test]
    fn an_issuer_without_tls_a_discovery_url_and_empty_roles_are_refused() {
        for (issuer, roles, cause) in [
            ("http://localhost.example", "admin = 'a'", "without TLS"),
            ("https://id.example/.well-known/x", "admin = 'a'", "`iss`"),
            ("https://id.example", "admin = []", "nobody could sign in"),
        ] {
            let error = compile(issuer, roles).unwrap_err();
            assert!(error.contains(cause), "{error}");
        }
    }
}
