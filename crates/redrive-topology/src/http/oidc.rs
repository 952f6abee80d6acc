//! Parses `[http.oidc]`.

use crate::address;
use crate::code::Code;
use crate::handler::http::{ca_file, check_token};
use crate::login::{self, CA_FILE_KEY, PROXY_KEY};
use crate::model::{Oidc, OidcRoles};
use crate::parser::{ParseResult, Parser};
use crate::section::Field;
use crate::shape::{Shape, TableKeys, key, required};

const ROLES_EXAMPLE: &str = "roles.operator = [\"oncall\"]";

pub(super) fn read(parser: &Parser<'_>, field: &Field<'_>) -> ParseResult<Oidc> {
    let section = field.section(parser, OIDC)?;
    let issuer = section
        .required(parser, "issuer", "issuer = \"https://login.example.com\"")
        .and_then(|field| issuer(parser, &field));
    let audience = section
        .required(parser, "audience", "audience = \"redrive\"")
        .and_then(|field| field.string(parser));
    let claim = |key: &str, default: &str| {
        let given = section.field(key).map(|field| field.string(parser));
        given.unwrap_or_else(|| Ok(default.to_owned()))
    };
    let name_claim = claim("name-claim", "email");
    let role_claim = claim("role-claim", "groups");
    let roles = section
        .required(parser, "roles", ROLES_EXAMPLE)
        .and_then(|field| roles(parser, &field));
    let ca_file = section
        .field("ca-file")
        .map(|field| ca_file(parser, &field));
    let headers = section.field("token-headers").into_iter();
    let headers: Vec<_> = headers
        .flat_map(|field| field.one_or_more(parser))
        .map(|field| token_header(parser, &field))
        .collect();
    Ok(Oidc {
        login: login::read(parser, &section),
        issuer: issuer?,
        audience: audience?,
        name_claim: name_claim?,
        role_claim: role_claim?,
        roles: roles?,
        ca_file: ca_file.transpose()?,
        token_headers: headers.into_iter().collect::<ParseResult<_>>()?,
    })
}

fn token_header(parser: &Parser<'_>, field: &Field<'_>) -> ParseResult<String> {
    let name = field.string(parser)?;
    check_token(parser, &field.at, &name)?;
    let lower = name.to_ascii_lowercase();
    let hint = match lower.as_str() {
        "authorization" => "remove it: a bearer token in `Authorization` is always accepted",
        "cookie" => "name the header in which the proxy passes the token alone",
        _ => return Ok(lower),
    };
    let message = format!("`{}`: header `{name}` is reserved", field.path);
    Err(parser.report_with_hint(Code::ReservedHeader, &field.at, message, hint))
}

/// Anybody who can replace the keys in transit can sign in, so they need TLS on a network.
fn issuer(parser: &Parser<'_>, field: &Field<'_>) -> ParseResult<String> {
    let resolved = field.resolved(parser)?;
    let url = address::url_of(parser, &resolved, &address::ISSUER)?;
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
    Err(parser.report_with_hint(Code::BadUrl, &resolved.at, message, hint))
}

fn roles(parser: &Parser<'_>, field: &Field<'_>) -> ParseResult<OidcRoles> {
    let section = field.section(parser, ROLES)?;
    let [viewer, operator, admin] = ["viewer", "operator", "admin"].map(|role| {
        let values = section.field(role).into_iter();
        let values = values.flat_map(|field| field.one_or_more(parser));
        values
            .map(|field| field.string(parser))
            .collect::<ParseResult<Vec<_>>>()
    });
    let roles = OidcRoles {
        viewer: viewer?,
        operator: operator?,
        admin: admin?,
    };
    if roles == OidcRoles::default() {
        let message = format!("`{}` is empty, so nobody could sign in", field.path);
        let hint = format!("write `{ROLES_EXAMPLE}`");
        return Err(parser.report_with_hint(Code::MissingKey, &field.at, message, hint));
    }
    Ok(roles)
}

pub(super) const OIDC: TableKeys = TableKeys {
    id: "oidc",
    keys: &[
        required(
            "issuer",
            Shape::Text,
            "The issuer's URL, exactly as in the `iss` claim. It needs `https://`, except on loopback.",
        ),
        required(
            "audience",
            Shape::Text,
            "A value that the `aud` claim must have. For ID tokens, it is the proxy's client id.",
        ),
        key(
            "name-claim",
            Shape::Text,
            r#"The claim with the operator's name. A token without it is named by `sub`. Default: `"email"`."#,
        ),
        key(
            "role-claim",
            Shape::Text,
            r#"The claim whose values give roles. Dots select a nested claim, such as `realm_access.roles`. Default: `"groups"`."#,
        ),
        required(
            "roles",
            Shape::Table(&ROLES),
            "The values of that claim that give each role. The highest role applies.",
        ),
        key(
            "token-headers",
            VALUES,
            "Further request headers that may carry the token, such as `x-amzn-oidc-accesstoken`. They are read in this order, after `Authorization` and `X-Forwarded-Access-Token`.",
        ),
        CA_FILE_KEY,
        PROXY_KEY,
    ],
};

const VALUES: Shape = Shape::OneOrMore(&Shape::Text);

const ROLES: TableKeys = TableKeys {
    id: "oidc-roles",
    keys: &[
        key("viewer", VALUES, "The values that give the role `viewer`."),
        key(
            "operator",
            VALUES,
            "The values that give the role `operator`.",
        ),
        key("admin", VALUES, "The values that give the role `admin`."),
    ],
};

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
