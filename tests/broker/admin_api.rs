//! `/api/v1`: the role of every route, its OpenAPI document, scans, and the tokens file.

use std::collections::BTreeSet;
use std::fs;

use serde_json::{Value, json};
use tempfile::NamedTempFile;

use crate::admin_authorization::{exchange, exchange_text};
use crate::binary::Binary;
use crate::probe::Probes;
use crate::process::eventually;
use crate::support::Kafka;
use crate::topology::TopologyBuilder;

/// In the order of their roles: viewer, operator and admin.
const USERS: [(&str, &str); 3] = [("vic", "viewer"), ("olga", "operator"), ("ada", "admin")];
/// A key that repeats a masked field.
const CARD: &str = "4111-1111";

pub(crate) fn token(name: &str) -> String {
    format!("token-of-the-tests-for-{name}")
}

/// An admin listener with a token for each of [`USERS`].
pub(crate) struct AdminPort {
    pub(crate) probes: Probes,
    tokens: NamedTempFile,
}

impl AdminPort {
    pub(crate) fn new() -> Self {
        let port = Self {
            probes: Probes::on_free_port(),
            tokens: NamedTempFile::new().unwrap(),
        };
        port.set_users(&USERS);
        port
    }

    pub(crate) fn add_to(&self, draft: TopologyBuilder) -> TopologyBuilder {
        draft.http_keys(&format!(
            "admin-listen = '{}'\ntokens-file = '{}'",
            self.probes.address(),
            self.tokens.path().display()
        ))
    }

    pub(crate) fn await_ready(&self) {
        eventually("the console is served", || {
            self.probes.responds_with("/", 200, "")
        });
    }

    fn set_users(&self, users: &[(&str, &str)]) {
        let table = |(name, role): &(&str, &str)| {
            format!("[{name}]\nrole = '{role}'\ntoken = '{}'\n", token(name))
        };
        fs::write(&self.tokens, users.iter().map(table).collect::<String>()).unwrap();
    }

    fn headers(&self, user: &str) -> String {
        let host = self.probes.address();
        let token = token(user);
        format!(
            "Host: {host}\r\nContent-Type: application/json\r\nAuthorization: Bearer {token}\r\n"
        )
    }

    pub(crate) fn call(&self, user: &str, request: &str, body: &Value) -> (u16, Value) {
        exchange(
            &self.probes,
            request,
            &self.headers(user),
            &body.to_string(),
        )
    }
}

/// A masked pipeline with a dead letter, a waiting record, a held key and a finished job.
struct Shop {
    port: AdminPort,
    open_port: Probes,
    pipeline: String,
    source: String,
    job: String,
    _worker: Binary,
}

impl Shop {
    fn start() -> Self {
        let kafka = Kafka::shared();
        let port = AdminPort::new();
        let open_port = Probes::on_free_port();
        let draft = TopologyBuilder::new(kafka, 1)
            .tiers(&["30m"])
            .fail("broken", None, "permanent")
            .fail("flaky", None, "transient")
            .key("decode", "'json'")
            .key("dead-letter", "{ mask = ['/card'], allow-edit = true }")
            .order(
                "guard = 'contiguous'\nversion = { json = '/v' }\nfirst = 1\ngap-timeout = '10m'\n",
            )
            .listen(open_port.address());
        let draft = port.add_to(draft);
        let pipeline = draft.create(kafka).pipelines[0].name.clone();
        let source = draft.source_topic();
        for (key, version) in [
            ("broken", 1),
            (&format!("flaky-{CARD}"), 1),
            (CARD, 3),
            ("fine", 1),
        ] {
            let value = json!({ "card": CARD, "v": version }).to_string();
            kafka.produce(
                &source,
                None,
                &[(Some(key.as_bytes()), Some(value.as_bytes()))],
            );
        }
        let mut shop = Self {
            _worker: Binary::run(&draft.text(kafka), 0),
            job: String::new(),
            port,
            open_port,
            pipeline,
            source,
        };
        shop.port.await_ready();
        eventually("the report has every record", || {
            let lag = &shop.port.call("vic", "GET /api/v1/lag", &json!({})).1["pipelines"][0];
            lag["cases"]["states"]["open"] == 1
                && lag["total"]["due"] == 0
                && lag["failure"].is_object()
        });
        let range = format!("{}/0/3-4", shop.source);
        let resend = json!({ "filter": { "origin": range }, "ticket": "T", "yes": true });
        let (status, job) = shop.post("olga", "resend", &resend);
        assert_eq!(status, 202, "{job}");
        job["id"].as_str().unwrap().clone_into(&mut shop.job);
        shop
    }

    fn path(&self, route: &str) -> String {
        format!(
            "/api/v1/pipelines/{}/{}",
            self.pipeline,
            route.replace("{id}", &self.job)
        )
    }

    fn post(&self, user: &str, route: &str, body: &Value) -> (u16, Value) {
        self.port
            .call(user, &format!("POST {}", self.path(route)), body)
    }

    /// Each route with the index of its lowest role, a body, and the statuses for a permitted user.
    fn requests(&self) -> Vec<(&'static str, usize, Value, &'static [u16])> {
        let case = format!("{}/0/0#1", self.source);
        let none = json!({});
        let one = json!({ "filter": { "cases": [case] } });
        let close =
            json!({ "filter": one["filter"], "as": "wont-fix", "note": "n", "keep-blocked": true });
        // The job may have ended.
        let of_job: &[u16] = &[200, 202, 409];
        vec![
            ("GET /api/v1/session", 0, none.clone(), &[200]),
            ("GET /api/v1/lag", 0, none.clone(), &[200]),
            ("GET history", 0, none.clone(), &[200]),
            ("GET failure", 0, none.clone(), &[200]),
            ("GET tenants", 0, none.clone(), &[200]),
            ("POST pause", 1, none.clone(), &[200]),
            ("POST resume", 1, json!({ "yes": true }), &[200]),
            ("POST losses/acknowledge", 1, none.clone(), &[200]),
            (
                "POST search",
                0,
                json!({ "origin": format!("{}/0/1", self.source) }),
                &[200],
            ),
            ("POST audit/list", 0, none.clone(), &[200]),
            ("POST due/list", 0, none.clone(), &[200]),
            ("POST waiting/list", 0, none.clone(), &[200]),
            ("POST waiting/expedite", 1, json!({ "all": true }), &[200]),
            ("POST waiting/cancel", 1, json!({ "all": true }), &[200]),
            ("POST keys/list", 0, none.clone(), &[200]),
            (
                "POST keys/skip",
                2,
                json!({ "key": CARD, "to": "2" }),
                &[200],
            ),
            ("POST dead-letters/list", 0, none.clone(), &[200]),
            ("POST dead-letters/groups", 0, none.clone(), &[200]),
            ("POST dead-letters/select", 0, none.clone(), &[200]),
            ("POST dead-letters/export", 0, none.clone(), &[200]),
            ("POST dead-letters/show", 0, json!({ "case": case }), &[200]),
            ("POST dead-letters/claim", 1, one.clone(), &[200]),
            ("POST dead-letters/release", 1, one.clone(), &[200]),
            ("POST dead-letters/close", 1, close, &[200]),
            ("POST dead-letters/reopen", 1, one.clone(), &[200]),
            ("POST dead-letters/replay", 1, one, &[200]),
            (
                "POST dead-letters/edit",
                2,
                json!({ "case": case, "value": "{}" }),
                &[200],
            ),
            (
                "POST resend",
                1,
                json!({ "filter": { "since": "1h", "until": "0s" } }),
                &[200],
            ),
            ("GET jobs", 0, none.clone(), &[200]),
            ("GET jobs/{id}", 0, none.clone(), &[200]),
            ("POST jobs/{id}/pause", 1, none.clone(), of_job),
            ("POST jobs/{id}/resume", 1, none.clone(), of_job),
            ("POST jobs/{id}/rate", 1, json!({ "rate": "5/s" }), of_job),
            ("POST jobs/{id}/cancel", 1, none.clone(), of_job),
            ("POST jobs/{id}/take-over", 1, none, of_job),
        ]
    }
}

/// Asserts that a response has the schema that the document gives for its status.
fn assert_documented(document: &Value, operation: &Value, (status, body): &(u16, Value)) {
    let response = &operation["responses"][status.to_string()];
    let shared = response["$ref"]
        .as_str()
        .map(|reference| document.pointer(&reference[1..]).unwrap());
    let schema = &shared.unwrap_or(response)["content"]["application/json"]["schema"];
    assert!(schema.is_object(), "{status} is not documented: {body}");
    let schema = json!({ "allOf": [schema], "components": document["components"] });
    jsonschema::validate(&schema, body).unwrap_or_else(|error| panic!("{error}\n{body}"));
}

#[test]
fn every_route_checks_every_role_matches_its_schema_and_applies_the_mask() {
    let shop = Shop::start();
    let none = json!({});
    let document = shop
        .port
        .call("nobody", "GET /api/v1/openapi.json", &none)
        .1;
    let mut untested: BTreeSet<_> = document["paths"]
        .as_object()
        .unwrap()
        .keys()
        .cloned()
        .collect();
    for (request, lowest, body, permitted) in shop.requests() {
        let (method, route) = request.split_once(' ').unwrap();
        let (template, path) = match route.starts_with('/') {
            true => (route.to_owned(), route.to_owned()),
            false => (
                format!("/api/v1/pipelines/{{pipeline}}/{route}"),
                shop.path(route),
            ),
        };
        let operation = &document["paths"][&template][method.to_lowercase()];
        assert!(
            untested.remove(&template) && operation["x-role"] == USERS[lowest].1,
            "{request}"
        );
        let users = USERS
            .iter()
            .enumerate()
            .map(|(role, (user, _))| (*user, if role < lowest { &[403][..] } else { permitted }));
        for (user, expected) in users.chain([("nobody", &[401][..])]) {
            let response = shop.port.call(user, &format!("{method} {path}"), &body);
            let text = format!("{user} {request}: {response:?}");
            assert!(
                expected.contains(&response.0) && !text.contains(CARD),
                "{text}"
            );
            assert_documented(&document, operation, &response);
        }
        let is_open = ["GET /api/v1/lag", "GET history"].contains(&request);
        let open = shop
            .open_port
            .call(&format!("{method} {path}"), "", "")
            .unwrap();
        assert_eq!(open.status, if is_open { 200 } else { 404 }, "{request}");
    }
    assert_eq!(untested, BTreeSet::new());

    let keys = shop.post("ada", "keys/list", &json!({ "unmask": true })).1;
    assert_eq!(
        (&keys["keys"][0]["key"], &keys["keys"][0]["skip_to"]),
        (&json!(CARD), &json!("2"))
    );

    let case = json!({ "text": format!("{}/0/0#1", shop.source) });
    assert_eq!(
        shop.post("olga", "search", &case).1["records"][0]["verdict"],
        "dead"
    );
    let future = json!({ "text": "fine", "since": "2999-01-01" });
    assert_eq!(
        shop.post("olga", "search", &future).1["code"],
        "invalid-request"
    );

    let headers = shop.port.headers("olga") + "Accept: text/event-stream\r\n";
    let search = format!("POST {}", shop.path("search"));
    let (_, events) = exchange_text(&shop.port.probes, &search, &headers, r#"{"text":"fine"}"#);
    assert!(
        events.contains("event: result") && events.contains(r#""verdict":"succeeded""#),
        "{events}"
    );

    shop.port.set_users(&[("olga", "viewer"), ("new", "admin")]);
    eventually("the changed tokens file takes effect", || {
        ["ada", "olga", "new"].map(|user| shop.post(user, "pause", &none).0) == [401, 403, 200]
    });
}

#[test]
fn an_order_key_from_the_value_is_hidden_from_a_viewer() {
    let kafka = Kafka::shared();
    let port = AdminPort::new();
    let order = "key = { json = '/card' }\nco-partitioned = true\nguard = 'contiguous'\nversion = { json = '/v' }\nfirst = 1\ngap-timeout = '10m'\n";
    let draft = port.add_to(
        TopologyBuilder::new(kafka, 1)
            .tiers(&["30m"])
            .key("decode", "'json'")
            .order(order),
    );
    let pipeline = draft.create(kafka).pipelines[0].name.clone();
    let value = json!({ "card": CARD, "v": 3 }).to_string();
    kafka.produce(
        &draft.source_topic(),
        None,
        &[(Some(&b"k"[..]), Some(value.as_bytes()))],
    );
    let _worker = Binary::run(&draft.text(kafka), 0);
    port.await_ready();
    let list = |user, body| {
        port.call(
            user,
            &format!("POST /api/v1/pipelines/{pipeline}/keys/list"),
            &body,
        )
    };

    eventually("an operator sees the held key", || {
        list("olga", json!({})).1.to_string().contains(CARD)
    });
    let keys = list("vic", json!({})).1;
    assert!(
        keys["keys"][0]["held_count"] == 1 && !keys.to_string().contains(CARD),
        "{keys}"
    );
    assert_eq!(list("vic", json!({ "key": CARD })).0, 403);
}

mod soak {
    use std::process::Command;

    use super::*;

    #[test]
    fn schemathesis_finds_no_server_error_and_no_schema_mismatch() {
        let shop = Shop::start();
        let folder = tempfile::tempdir().unwrap();
        let config = format!(
            "[parameters]\npipeline = '{}'\nid = '{}'",
            shop.pipeline, shop.job
        );
        fs::write(folder.path().join("schemathesis.toml"), config).unwrap();
        let checks = "not_a_server_error,status_code_conformance,content_type_conformance,response_schema_conformance";
        let run = Command::new(concat!(
            env!("CARGO_MANIFEST_DIR"),
            "/tests/third-party/schemathesis/.venv/bin/schemathesis"
        ))
        .args([
            "run",
            "--checks",
            checks,
            "--max-examples",
            "30",
            "--phases",
            "examples,coverage,fuzzing",
        ])
        .args([
            "--request-timeout",
            "60",
            "--header",
            &format!("Authorization: Bearer {}", token("ada")),
        ])
        .arg(format!(
            "http://{}/api/v1/openapi.json",
            shop.port.probes.address()
        ))
        .current_dir(&folder)
        .output()
        .expect("schemathesis; run `scripts/setup soak`");
        let report = String::from_utf8_lossy(&run.stdout);
        println!("{report}");
        let document = include_str!("../../docs/openapi.json");
        let tested = format!("Tested: {}\n", document.matches("\"operationId\"").count());
        assert!(
            run.status.success() && report.contains(&tested),
            "{}",
            String::from_utf8_lossy(&run.stderr)
        );
    }
}
