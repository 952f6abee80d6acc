use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, MutexGuard};
use std::time::{Duration, UNIX_EPOCH};

use axum::http::Method;
use ring::hmac;
use serde_json::{Value, json};

use super::mock::{Issuer, Key, State, jwt};
use crate::http::operations::Operations;
use crate::http::operations::routes::{self, PREFIX};
use crate::lag::Feed;
use redrive_auth::tls::Trust;
use redrive_core::time::{Monotonic, Now, Timestamp};
use redrive_topology::environment::Process;
use redrive_topology::model::{ClientLogin, Topology};

const STATIC_TOKEN: &str = "static.token.with-dots";
const TOKEN_HEADERS: &str = "role-claim = 'realm.roles'\n\
    token-headers = ['x-amzn-oidc-accesstoken', 'Cf-Access-Jwt-Assertion']";

/// An admin port and its issuer, which publishes `Key::rsa()` as `first`.
struct Port {
    operations: Operations,
    issuer: Issuer,
    /// The monotonic clock.
    seconds: Arc<AtomicU64>,
    runtime: tokio::runtime::Runtime,
}

impl Port {
    fn open(http: &str) -> Self {
        Self::with_oidc_keys(http, "role-claim = 'realm.roles'")
    }

    fn with_oidc_keys(http: &str, oidc: &str) -> Self {
        let issuer = Issuer::start(vec![json!({ "kty": "future" }), Key::rsa().jwk("first")]);
        // No test reaches Kafka or the handler, so both get the mock's address.
        let mock = issuer.listener.address();
        let text = format!(
            "edition = 2\napp = 'shop'\nkafka.bootstrap = ['{mock}']\n\
             [http]\nadmin-listen = '127.0.0.1:0'\n{http}\n\
             [http.oidc]\nissuer = 'http://{mock}'\naudience = 'redrive'\n{oidc}\n\
             roles = {{ viewer = 'staff', admin = ['sre'] }}\n\
             [pipeline.p]\nsource = 'in'\nstart = 'earliest'\nhandler.http.url = 'http://{mock}'\n\
             retry.tiers = ['5s']"
        );
        let topology = Topology::compile(&text, "f", &Process).unwrap();
        let seconds = Arc::new(AtomicU64::new(0));
        let clock = Arc::clone(&seconds);
        let clocks = Arc::new(move || Now {
            wall: Timestamp::from_millis(0),
            mono: Monotonic::from_start(Duration::from_secs(clock.load(Ordering::Relaxed))),
        });
        let feed = Feed::new(&topology.http, None);
        Self {
            operations: Operations::open(&topology, feed, clocks).unwrap().unwrap(),
            issuer,
            seconds,
            runtime: tokio::runtime::Builder::new_current_thread()
                .enable_all()
                .build()
                .unwrap(),
        }
    }

    fn issuer(&self) -> MutexGuard<'_, State> {
        self.issuer.state.lock().unwrap()
    }

    fn advance(&self, seconds: u64) {
        self.seconds.fetch_add(seconds, Ordering::Relaxed);
    }

    /// The valid claims of an admin, with `changes`. A null removes a claim.
    fn claims(&self, changes: Value) -> Value {
        let mut claims = json!({
            "iss": self.issuer().url, "aud": ["other", "redrive"], "exp": in_seconds(600),
            "sub": "u-1", "email": "ada@shop.example", "realm": { "roles": ["staff", "sre"] },
        });
        let all = claims.as_object_mut().unwrap();
        all.extend(changes.as_object().unwrap().clone());
        all.retain(|_, value| !value.is_null());
        claims
    }

    fn token(&self, changes: Value) -> String {
        Key::rsa().sign("first", &self.claims(changes))
    }

    /// Reads the response to its end.
    fn send(&self, method: &Method, path: &str, headers: &[(&str, &str)]) -> (u16, Value) {
        let client = redrive_auth::http_client_builder(Trust::Nobody, &ClientLogin::default());
        let client = client
            .unwrap()
            .timeout(Duration::from_secs(30))
            .build()
            .unwrap();
        let url = format!("http://{}{path}", self.operations.address());
        let mut request = client
            .request(method.clone(), url)
            .header("content-type", "application/json");
        for (name, value) in headers {
            request = request.header(*name, *value);
        }
        self.runtime.block_on(async {
            let response = request.send().await.unwrap();
            let status = response.status().as_u16();
            let body = response.bytes().await.unwrap();
            (status, serde_json::from_slice(&body).unwrap_or_default())
        })
    }

    fn bearer(&self, method: &Method, path: &str, token: &str) -> (u16, Value) {
        self.send(
            method,
            path,
            &[("authorization", &format!("Bearer {token}"))],
        )
    }

    fn session(&self, token: &str) -> (u16, Value) {
        self.bearer(&Method::GET, "/session", token)
    }
}

fn in_seconds(seconds: i64) -> u64 {
    UNIX_EPOCH
        .elapsed()
        .unwrap()
        .as_secs()
        .saturating_add_signed(seconds)
}

/// Every route that needs a role. The pipeline does not exist, so no refusal is audited in Kafka.
fn guarded_routes() -> Vec<(Method, String)> {
    let own = ["failure", "tenants", "history"].map(|path| format!("{PREFIX}{path}"));
    let general = [
        "/lag",
        "/api/v1/lag",
        "/events",
        "/session",
        "/api/v1/session",
    ]
    .map(String::from);
    let mut all = Vec::from_iter(
        own.into_iter()
            .chain(general)
            .map(|path| (Method::GET, path)),
    );
    for route in routes::all() {
        all.push((route.method, format!("{PREFIX}{}", route.path)));
    }
    all.into_iter()
        .map(|(method, path)| (method, path.replace(['{', '}'], "")))
        .collect()
}

#[test]
fn an_invalid_token_gets_401_from_every_route_that_needs_a_role() {
    let port = Port::open("");
    let claims = port.claims(json!({}));
    let secret = hmac::Key::new(hmac::HMAC_SHA256, Key::rsa().public());
    let with_public_key = |message: &[u8]| hmac::sign(&secret, message).as_ref().to_vec();
    let valid = port.token(json!({}));
    let other = port.token(json!({ "sub": "u-2" }));
    let swapped = [
        valid.rsplit_once('.').unwrap().0,
        other.rsplit_once('.').unwrap().1,
    ];
    for (token, cause) in [
        (port.token(json!({ "exp": in_seconds(-2) })), "has expired"),
        (port.token(json!({ "exp": null })), "`exp`"),
        (
            port.token(json!({ "nbf": in_seconds(300) })),
            "not valid yet",
        ),
        (port.token(json!({ "aud": "other" })), "`aud`"),
        (port.token(json!({ "aud": null })), "`aud`"),
        (
            port.token(json!({ "iss": "https://other.example" })),
            "`iss`",
        ),
        (port.token(json!({ "iss": 1 })), "`iss`"),
        (
            jwt("none", "first", &claims, |_| Vec::new()),
            "not a signed JWT",
        ),
        (jwt("RS256", "first", &claims, |_| Vec::new()), "signature"),
        (
            jwt("HS256", "first", &claims, with_public_key),
            "shared secret",
        ),
        (swapped.join("."), "signature"),
        (Key::new_ec().sign("first", &claims), "signature"),
        (Key::new_ec().sign("unknown", &claims), "does not publish"),
    ] {
        for (method, path) in guarded_routes() {
            let (status, body) = port.bearer(&method, &path, &token);
            assert_eq!(status, 401, "{cause}: {path}");
            assert!(
                body["error"].as_str().unwrap().contains(cause),
                "{cause}: {body}"
            );
        }
    }
}

#[test]
fn every_route_needs_a_token_with_a_role_even_on_loopback() {
    let port = Port::open("");
    let admin = port.token(json!({}));
    let guest = port.token(json!({ "realm": { "roles": "guest" } }));
    let plain = [
        ("x-forwarded-email", "ada@shop.example"),
        ("x-forwarded-groups", "sre"),
    ];
    for (method, path) in guarded_routes() {
        assert_eq!(port.send(&method, &path, &[]).0, 401, "{path}");
        assert_eq!(port.send(&method, &path, &plain).0, 401, "{path}");
        assert_eq!(port.bearer(&method, &path, &guest).0, 403, "{path}");
        if path != "/events" {
            assert!(
                ![401, 403].contains(&port.bearer(&method, &path, &admin).0),
                "{path}"
            );
        }
    }
}

#[test]
fn the_claims_give_the_name_and_the_highest_role() {
    let port = Port::open("");
    for (changes, name, role) in [
        (
            json!({ "nbf": in_seconds(20) }),
            "ada@shop.example",
            "admin",
        ),
        (
            json!({ "realm.roles": "staff", "email": null }),
            "u-1",
            "viewer",
        ),
        (json!({ "email_verified": false }), "u-1", "admin"),
    ] {
        let (_, session) = port.session(&port.token(changes));
        assert_eq!(session["name"], name, "{session}");
        assert_eq!(session["role"], role);
        assert_eq!(session["oidc"], true);
    }
}

#[test]
fn a_jwt_header_may_have_extra_fields_of_any_type() {
    let port = Port::open("");
    // FusionAuth sends a list, and Clerk sends a number.
    let header = json!({
        "alg": "RS256", "kid": "first", "gty": ["authorization_code"], "oiat": 1, "x": { "y": null },
    });
    let status = |key: Key, changes| {
        let token = key.sign_with_header(&header, &port.claims(changes));
        port.session(&token).0
    };
    assert_eq!(status(Key::rsa(), json!({})), 200);
    assert_eq!(status(Key::new_ec(), json!({})), 401);
    assert_eq!(status(Key::rsa(), json!({ "exp": in_seconds(-2) })), 401);
    assert_eq!(status(Key::rsa(), json!({ "aud": "other" })), 401);
    assert_eq!(status(Key::rsa(), json!({ "iss": "other" })), 401);
}

#[test]
fn a_jwt_header_with_a_critical_extension_is_refused() {
    let port = Port::open("");
    let header = json!({ "alg": "RS256", "kid": "first", "crit": ["oiat"], "oiat": 1 });
    let token = Key::rsa().sign_with_header(&header, &port.claims(json!({})));
    assert_eq!(port.session(&token).0, 401);
}

#[test]
fn a_token_is_read_from_a_further_header_only_if_that_is_listed() {
    let port = Port::with_oidc_keys("", TOKEN_HEADERS);
    let valid = port.token(json!({}));
    let expired = port.token(json!({ "exp": in_seconds(-2) }));
    let send = |name, token: &str| port.send(&Method::GET, "/session", &[(name, token)]);
    for name in ["X-Amzn-Oidc-Accesstoken", "cf-access-jwt-assertion"] {
        assert_eq!(send(name, &valid).1["name"], "ada@shop.example", "{name}");
        assert_eq!(send(name, &format!("Bearer {valid}")).0, 200, "{name}");
        assert_eq!(send(name, &expired).0, 401, "{name}");
    }
    let (status, body) = send("x-amzn-oidc-data", &valid);
    assert_eq!(status, 401);
    assert!(body.to_string().contains("token-headers"), "{body}");
}

#[test]
fn only_the_first_header_with_a_token_counts() {
    let port = Port::with_oidc_keys("", TOKEN_HEADERS);
    let valid = format!("Bearer {}", port.token(json!({})));
    let expired = format!("Bearer {}", port.token(json!({ "exp": in_seconds(-2) })));
    for [first, second] in [
        ["authorization", "x-forwarded-access-token"],
        ["x-forwarded-access-token", "x-amzn-oidc-accesstoken"],
        ["x-amzn-oidc-accesstoken", "cf-access-jwt-assertion"],
    ] {
        let status = |wins: &str, loses: &str| {
            let headers = [(second, loses), (first, wins)];
            port.send(&Method::GET, "/session", &headers).0
        };
        assert_eq!(status(&valid, &expired), 200, "{first}");
        assert_eq!(status(&expired, &valid), 401, "{first}");
    }
}

#[test]
fn a_refusal_names_a_groups_overage_only_if_it_hides_the_role_claim() {
    let distributed = json!({ "_claim_names": { "groups": "src1" } });
    for (role_claim, changes, is_named) in [
        ("groups", distributed.clone(), true),
        ("groups", json!({ "hasgroups": true }), true),
        ("groups", json!({ "hasgroups": "true" }), true),
        ("groups", json!({ "hasgroups": false }), false),
        (
            "groups",
            json!({ "hasgroups": true, "groups": ["guest"] }),
            false,
        ),
        ("groups", json!({}), false),
        ("roles", distributed, false),
        ("roles", json!({ "hasgroups": true }), false),
    ] {
        let port = Port::with_oidc_keys("", &format!("role-claim = '{role_claim}'"));
        let (status, body) = port.session(&port.token(changes));
        let has = |field: &str, text| body[field].as_str().unwrap().contains(text);
        assert_eq!(status, 403);
        assert_eq!(has("error", "groups overage"), is_named, "{body}");
        assert_eq!(has("hint", "app roles"), is_named, "{body}");
    }
}

#[test]
fn a_token_that_a_proxy_adds_does_not_admit_a_cross_site_request() {
    let port = Port::with_oidc_keys("", TOKEN_HEADERS);
    let token = port.token(json!({}));
    for carrier in ["x-forwarded-access-token", "cf-access-jwt-assertion"] {
        let from = |name, value| {
            let token = (carrier, token.as_str());
            let headers = [token, ("host", "ops.example"), (name, value)];
            port.send(&Method::POST, "/api/v1/pipelines/absent/pause", &headers)
                .0
        };
        assert_eq!(from("origin", "https://ops.example"), 404, "{carrier}");
        assert_eq!(from("origin", "https://other.example"), 403, "{carrier}");
        assert_eq!(from("sec-fetch-site", "same-site"), 403, "{carrier}");
    }
}

#[test]
fn new_keys_are_fetched_at_a_limited_rate_and_withdrawn_keys_expire() {
    let port = Port::open("");
    let next = Key::new_ec();
    let old = port.token(json!({}));
    let new = next.sign("next", &port.claims(json!({})));
    assert_eq!(port.session(&old).0, 200);
    port.issuer().keys.push(next.jwk("next"));
    assert_eq!(port.session(&new).0, 401);
    assert_eq!(port.issuer().fetches, 1);
    port.advance(10);
    assert_eq!(port.session(&new).0, 200);
    port.issuer().keys = vec![next.jwk("next")];
    port.advance(300);
    assert_eq!(port.session(&old).0, 401);
    assert_eq!(port.issuer().fetches, 3);
}

#[test]
fn without_the_issuer_only_cached_keys_and_static_tokens_are_accepted() {
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(
        &file,
        format!("[ci]\nrole = 'viewer'\ntoken = '{STATIC_TOKEN}'"),
    )
    .unwrap();
    let port = Port::open(&format!("tokens-file = '{}'", file.path().display()));
    let token = port.token(json!({}));
    port.issuer().is_down = true;
    assert_eq!(port.session(STATIC_TOKEN).1["name"], "ci");
    assert_eq!(port.issuer().fetches, 0);
    assert_eq!(port.session(&token).0, 401);
    port.issuer().is_down = false;
    port.advance(10);
    assert_eq!(port.session(&token).0, 200);
    port.issuer().is_down = true;
    port.advance(3600);
    assert_eq!(port.session(&token).0, 200);
    let uncached = Key::new_ec().sign("next", &port.claims(json!({})));
    assert_eq!(port.session(&uncached).0, 401);
}

#[test]
fn the_event_stream_ends_when_the_token_expires() {
    let port = Port::open("");
    let expiry = in_seconds(3);
    let token = port.token(json!({ "exp": expiry }));
    assert_eq!(port.bearer(&Method::GET, "/events", &token).0, 200);
    assert!(in_seconds(0) >= expiry);
}
