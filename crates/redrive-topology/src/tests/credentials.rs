//! Credentials go only to the servers that the file names for them, and are never printed.

use std::path::Path;

use crate::environment::{Environment, Unreadable};
use crate::model::{HttpHandler, Token, Topology};

/// Every variable and every file has this text.
struct Everywhere(&'static str);

impl Environment for Everywhere {
    fn variable(&self, _: &str) -> Result<String, Unreadable> {
        Ok(self.0.to_owned())
    }

    fn file(&self, _: &Path) -> Result<String, Unreadable> {
        Ok(self.0.to_owned())
    }
}

fn compiled(keys: &str, value: &'static str) -> Result<HttpHandler, String> {
    let text = format!(
        "edition = 2\napp = 'shop'\nkafka.bootstrap = 'localhost:9092'\n\
         [pipeline.p]\nsource = 'in'\nstart = 'latest'\nretry.tiers = ['5s']\n\
         [pipeline.p.handler.http]\nurl = 'https://own/'\n{keys}"
    );
    let topology = Topology::compile(&text, "t.toml", &Everywhere(value));
    let topology = topology.map_err(|errors| errors.to_string())?;
    Ok(topology.pipelines[0].handler.http().unwrap().clone())
}

fn problems(keys: &str) -> String {
    let secret = "whsec_MDEyMzQ1Njc4OTAxMjM0NTY3ODkwMTIz";
    compiled(keys, secret).err().unwrap_or_default()
}

#[test]
fn another_origin_needs_a_decision_for_every_kind_of_credential() {
    for credential in [
        "token.env = 'A'",
        "headers.x-shop = 'abc'",
        "forward-headers = ['Authorization']",
        "forward-headers = ['x-*']",
        "signing-secrets = [{ env = 'A' }]",
        "oauth2 = { token-url = 'https://login/', client-id = 'a', client-secret.env = 'A' }",
    ] {
        for other in [
            "routes = [{ url = 'https://partner/' DECISION }]",
            "routes = [{ url = 'https://own:8443/' DECISION }]",
            "routes = [{ url = 'http://own/' DECISION }]",
            "verify = { url = 'https://partner/{operation-id}', not-applied = 410 DECISION }",
        ] {
            let with = |decision| {
                problems(&format!(
                    "{credential}\n{}",
                    other.replace("DECISION", decision)
                ))
            };
            assert!(
                with("").contains("`share-credentials = false`"),
                "{credential} {other}"
            );
            assert_eq!(with(", share-credentials = true"), "");
            assert_eq!(with(", share-credentials = false"), "");
        }
    }
}

#[test]
fn the_same_origin_or_a_handler_without_credentials_needs_none() {
    assert_eq!(
        problems("token.env = 'A'\nroutes = [{ url = 'https://OWN:443/a' }]"),
        ""
    );
    assert_eq!(
        problems("headers.Accept = 'a/b'\nroutes = [{ url = 'https://partner/' }]"),
        ""
    );
}

#[test]
fn a_server_has_one_decision() {
    let keys = "token.env = 'A'\nroutes = [{ url = '/a', share-credentials = false }]";
    assert!(problems(keys).contains("for one URL, and not for another"));
}

#[test]
fn a_secret_is_the_same_from_a_variable_and_from_a_file() {
    for source in ["env", "file"] {
        let keys = format!("headers.x-api-key.{source} = 'A'");
        let handler = compiled(&keys, "\u{feff}se same\r\n\n").unwrap();
        assert_eq!(handler.headers[0].1.plain, "se same");
    }
    let token = compiled("token.env = 'A'", "sesame\n").unwrap().token;
    assert!(matches!(token, Some(Token::Fixed(text)) if text.plain == "sesame"));
}

#[test]
fn of_a_url_from_a_variable_or_a_file_only_the_host_is_shown() {
    for keys in [
        "routes = [{ url.env = 'A' }]",
        "routes = [{ url.file = 'A' }]",
        "verify = { url.env = 'A', not-applied = 410 }",
        "oauth2 = { token-url.env = 'A', client-id = 'a', client-secret.env = 'A' }",
        "accepted = { poll.env = 'A', succeeded.status = 200 }",
        "headers.x-callback.env = 'A'",
        "proxy.env = 'A'",
        "timeout.env = 'A'",
    ] {
        for url in [
            "https://own/sesame/{operation-id}",
            "https://own/sesame#{operation-id}",
        ] {
            let shown = format!("{:?}", compiled(keys, url));
            // The literals of a route are never printed.
            let shown = shown.split("literals").next().unwrap();
            assert!(!shown.contains("sesame"), "{keys}: {shown}");
        }
    }
}
