use std::sync::Arc;

use axum::http::HeaderName;
use futures_util::FutureExt;

use super::*;
use redrive_core::time::{Monotonic, Now, Timestamp};

const TOKEN: &str = "s3cret-s3cret-s3cret";
const JSON: &str = "content-type: application/json; charset=utf-8";

fn open(tokens: Option<TokensFile>) -> Authenticator {
    let now = Now {
        wall: Timestamp::from_millis(0),
        mono: Monotonic::default(),
    };
    Authenticator::new("shop", tokens, None, Arc::new(move || now))
}

fn locked() -> Authenticator {
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&file, format!("[ada]\nrole = 'viewer'\ntoken = '{TOKEN}'")).unwrap();
    open(Some(
        TokensFile::open(file.path(), Monotonic::default()).unwrap(),
    ))
}

fn headers(lines: &[&str]) -> HeaderMap {
    let header = |line: &&str| {
        let (name, value) = line.split_once(": ").unwrap();
        let value = HeaderValue::from_bytes(value.replace("TOKEN", TOKEN).as_bytes());
        (name.parse::<HeaderName>().unwrap(), value.unwrap())
    };
    lines.iter().map(header).collect()
}

/// The name of the authenticated user, or the error status.
fn post(auth: &Authenticator, lines: &[&str]) -> Result<String, u16> {
    auth.admit(&Method::POST, &headers(lines))
        .now_or_never()
        .unwrap()
        .map(|caller| caller.user.name)
        .map_err(|problem| problem.code.status().as_u16())
}

#[test]
fn a_token_is_accepted_in_the_header_or_in_the_app_cookie() {
    for line in [
        "authorization: Bearer TOKEN",
        "authorization: bearer  TOKEN",
        "cookie: a=ü; redrive-shop=TOKEN",
    ] {
        assert_eq!(
            post(&locked(), &[JSON, line]).as_deref(),
            Ok("ada"),
            "{line}"
        );
    }
    for line in [
        "host: localhost",
        "authorization: Bearer TOKENx",
        "authorization: Basic TOKEN",
        "cookie: redrive-other=TOKEN",
    ] {
        assert_eq!(post(&locked(), &[JSON, line]), Err(401), "{line}");
    }
}

#[test]
fn without_tokens_only_loopback_hosts_are_accepted_and_nobody_is_admin() {
    let auth = open(None);
    for host in [
        "localhost",
        "LOCALHOST:9401",
        "127.0.0.1:8000",
        "[::1]",
        "[::1]:9401",
    ] {
        let headers = headers(&[&format!("host: {host}")]);
        let caller = auth.admit(&Method::GET, &headers).now_or_never().unwrap();
        assert_eq!(caller.unwrap().user.role, Role::Operator, "{host}");
    }
    for host in [
        "evil.example:9401",
        "localhost.evil.example",
        "127.0.0.1.evil.example",
        "10.0.0.1",
        "0.0.0.0:9401",
        "ü",
    ] {
        assert_eq!(
            post(&auth, &[JSON, &format!("host: {host}")]),
            Err(403),
            "{host}"
        );
    }
    assert_eq!(post(&auth, &[JSON]), Err(403));
    assert_eq!(
        post(
            &auth,
            &[JSON, "host: localhost", "x-forwarded-for: 10.0.0.1"]
        ),
        Err(403)
    );
}

#[test]
fn cross_origin_requests_are_refused_even_with_a_valid_token() {
    let from = |line| {
        post(
            &locked(),
            &[
                JSON,
                "host: ops.example:9401",
                "cookie: redrive-shop=TOKEN",
                line,
            ],
        )
    };
    for line in [
        "sec-fetch-site: same-origin",
        "origin: http://ops.example:9401",
    ] {
        assert_eq!(from(line).as_deref(), Ok("ada"), "{line}");
    }
    for line in [
        "sec-fetch-site: cross-site",
        "sec-fetch-site: same-site",
        "origin: http://evil.example",
        "origin: http://ops.example:9400",
        "origin: null",
    ] {
        assert_eq!(from(line), Err(403), "{line}");
    }
    assert_eq!(
        post(
            &locked(),
            &["content-type: text/plain", "cookie: redrive-shop=TOKEN"]
        ),
        Err(415)
    );
}

#[test]
fn the_cookie_is_http_only_same_site_and_secure_over_https() {
    let cookie = |token, line| locked().cookie(token, &headers(&[line]))["set-cookie"].clone();
    assert_eq!(
        cookie(Some("t"), "origin: https://a"),
        "redrive-shop=t; HttpOnly; SameSite=Strict; Secure"
    );
    assert_eq!(
        cookie(None, "origin: http://a"),
        "redrive-shop=; Max-Age=0; HttpOnly; SameSite=Strict"
    );
}
