//! Authorization and auditing of dead-letter operations over HTTP.

use std::io::{Read, Write};
use std::net::{TcpListener, TcpStream};

use rdkafka::message::{Header, OwnedHeaders};
use rdkafka::producer::Producer;
use redrive_topology::model::Topology;
use serde_json::{Value, json};
use tempfile::NamedTempFile;

use crate::admin_api::token;
use crate::binary::Binary;
use crate::control::{audits, redrive};
use crate::dead_letters::warnings::open_transaction;
use crate::page::Browser;
use crate::probe::Probes;
use crate::process::eventually;
use crate::support::{BROKER_TIMEOUT, Kafka};
use crate::topology::TopologyBuilder;

const CARD: &str = "4111-1111";
const SECRET: &str = "s3cret-header";

/// A pipeline that dead-letters every record until its handler is fixed.
struct Shop {
    kafka: &'static Kafka,
    topology: Topology,
    /// The topology text with and without the failure.
    texts: [String; 2],
    /// The topology text without an admin listener or tokens.
    without_admin: String,
    admin: Probes,
    _tokens: NamedTempFile,
}

fn with_http(text: &str, keys: &str) -> String {
    text.replace("[http]\n", &format!("[http]\n{keys}\n"))
}

impl Shop {
    /// Creates `letters` dead letters. Also returns the worker that wrote them.
    fn with(letters: usize) -> (Self, Binary) {
        let kafka = Kafka::shared();
        let admin = Probes::on_free_port();
        let mut tokens = NamedTempFile::new().unwrap();
        for (name, role) in [("vic", "viewer"), ("olga", "operator"), ("ada", "admin")] {
            writeln!(
                tokens,
                "[{name}]\nrole = '{role}'\ntoken = '{}'",
                token(name)
            )
            .unwrap();
        }
        let fixed = TopologyBuilder::new(kafka, 1).tiers(&["20m"]).key(
            "dead-letter",
            "{ mask = ['/card', 'token'], allow-edit = true }",
        );
        let broken = fixed.clone().fail("k", None, "permanent");
        let keys = format!(
            "admin-listen = '{}'\ntokens-file = '{}'",
            admin.address(),
            tokens.path().display()
        );
        let texts = [&broken, &fixed].map(|draft| with_http(&draft.text(kafka), &keys));
        let shop = Self {
            kafka,
            topology: broken.create(kafka),
            texts,
            without_admin: broken.text(kafka),
            admin,
            _tokens: tokens,
        };

        let value = json!({ "card": CARD, "item": "teapot" }).to_string();
        let headers = [("token", SECRET), ("tenant", "acme")].into_iter();
        let headers = headers.fold(OwnedHeaders::new(), |all, (key, value)| {
            all.insert(Header {
                key,
                value: Some(value),
            })
        });
        let records =
            (0..letters).map(|_| (Some(&b"k"[..]), Some(value.as_bytes()), headers.clone()));
        kafka.produce_with_headers(&broken.source_topic(), Some(0), records);
        let worker = shop.run(&shop.texts[0]);
        eventually("all records are dead letters", || {
            shop.post("vic", "dead-letters/groups", &json!({})).1["total"] == letters
        });
        (shop, worker)
    }

    fn run(&self, text: &str) -> Binary {
        let worker = Binary::run(text, 0);
        eventually("operations are served", || {
            self.admin.responds_with("/", 200, "console.min.js")
        });
        worker
    }

    fn call(&self, method: &str, path: &str, headers: &str, body: &str) -> (u16, Value) {
        let pipeline = &self.topology.pipelines[0].name;
        let what = format!("{method} /api/v1/pipelines/{pipeline}/{path}");
        exchange(
            &self.admin,
            &what,
            &format!(
                "Host: {}\r\nContent-Type: application/json\r\n{headers}",
                self.admin.address()
            ),
            body,
        )
    }

    fn post(&self, who: &str, path: &str, body: &Value) -> (u16, Value) {
        self.call(
            "POST",
            path,
            &format!("Authorization: Bearer {}\r\n", token(who)),
            &body.to_string(),
        )
    }

    fn get(&self, who: &str, path: &str) -> Value {
        self.call(
            "GET",
            path,
            &format!("Authorization: Bearer {}\r\n", token(who)),
            "",
        )
        .1
    }

    fn case(&self, offset: u32) -> String {
        format!("{}/0/{offset}#1", self.topology.pipelines[0].source)
    }

    /// The actor, verb and result of each audit record. Asserts that no record contains the masked
    /// header.
    fn audit(&self) -> Vec<String> {
        let summarize = |line: Value| {
            assert!(!line.to_string().contains(SECRET), "{line}");
            let [by, what, result] =
                ["by", "what", "result"].map(|field| line[field].as_str().unwrap().to_owned());
            format!("{by} {} {result}", what.split(' ').next().unwrap())
        };
        audits(self.kafka, &self.topology, &self.topology.pipelines[0])
            .into_iter()
            .map(summarize)
            .collect()
    }
}

pub(crate) fn exchange(at: &Probes, what: &str, headers: &str, body: &str) -> (u16, Value) {
    let (status, text) = exchange_text(at, what, headers, body);
    (status, serde_json::from_str(&text).expect(&text))
}

/// Like [`Probes::call`], but with any `Host` header and a timeout long enough for broker requests.
pub(crate) fn exchange_text(at: &Probes, what: &str, headers: &str, body: &str) -> (u16, String) {
    let mut connection = TcpStream::connect(at.address()).unwrap();
    let mut response = String::new();
    // A scan can take many times as long as any other step of a test.
    connection
        .set_read_timeout(Some(7 * crate::size::wait_timeout()))
        .unwrap();
    let request = format!(
        "{what} HTTP/1.1\r\n{headers}Connection: close\r\nContent-Length: {}\r\n\r\n{body}",
        body.len()
    );
    connection.write_all(request.as_bytes()).unwrap();
    // The server does not read an oversized body, so a connection reset follows the response.
    drop(connection.read_to_string(&mut response));
    let (head, body) = response.split_once("\r\n\r\n").expect("a response");
    (
        head.split(' ').nth(1).unwrap().parse().unwrap(),
        body.to_owned(),
    )
}

#[test]
fn without_tokens_only_loopback_is_served_and_an_invalid_tokens_file_fails_startup() {
    let kafka = Kafka::shared();
    let text = TopologyBuilder::new(kafka, 1).tiers(&["20m"]).text(kafka);
    let admin = Probes::on_free_port();
    let mut tokens = NamedTempFile::new().unwrap();
    writeln!(tokens, "[ada]\nrole = 'boss'").unwrap();
    let taken = TcpListener::bind("127.0.0.1:0").unwrap();
    let failures = [
        (
            Binary::fails(&with_http(&text, "admin-listen = '0.0.0.0:0'")),
            2,
            "needs a configured login",
        ),
        (
            Binary::fails(&with_http(
                &text,
                &format!("tokens-file = '{}'", tokens.path().display()),
            )),
            2,
            "line 2: `ada` has an unknown `role`",
        ),
        (
            Binary::fails(&with_http(
                &text,
                &format!("admin-listen = '{}'", taken.local_addr().unwrap()),
            )),
            1,
            "cannot listen",
        ),
    ];
    for ((code, stderr), expected, why) in failures {
        assert!(
            code == Some(expected) && stderr.contains(why),
            "{code:?}: {stderr}"
        );
    }
    let (code, _, stderr) = redrive(&text, &["page", "--admin-listen", "0.0.0.0:0"]);
    assert!(
        code == Some(2) && stderr.contains("needs a configured login"),
        "{code:?}: {stderr}"
    );

    let probes = Probes::on_free_port();
    let _page = Binary::page(
        &with_http(&text, &format!("admin-listen = '{}'", admin.address())),
        probes.address(),
    );
    eventually("operations are served", || {
        admin.responds_with("/session", 401, "redrive sign-in")
            && probes.responds_with("/", 200, "")
    });
    assert!(
        probes.responds_with("/session", 404, "") && admin.responds_with("/metrics", 401, ""),
        "the listeners serve different routes"
    );
}

#[test]
fn a_process_logs_that_the_default_admin_address_is_in_use_and_continues() {
    // If the bind fails, another process holds the port, which serves equally well.
    let _taken = TcpListener::bind("127.0.0.1:9401");
    let kafka = Kafka::shared();
    let probes = Probes::on_free_port();
    let text = TopologyBuilder::new(kafka, 1)
        .tiers(&["20m"])
        .listen(probes.address())
        .text_for("127.0.0.1:1");
    let (mut worker, log) = Binary::run_captured_with(&text, 0, "info", &[]);
    eventually("the log names the address", || {
        log.contents().contains("127.0.0.1:9401")
    });
    // The probe port is bound after the admin port.
    eventually("the process serves its probes", || {
        probes.responds_with("/live", 200, "")
    });
    assert!(worker.is_running(), "{}", log.contents());
}

#[test]
fn roles_limit_access_and_each_action_or_refusal_has_one_audit_record() {
    let (shop, _worker) = Shop::with(2);
    assert_what_each_role_sees(&shop);
    let mut expected = vec!["ada ls obeyed".to_owned(), "ada show obeyed".to_owned()];
    expected.extend(act_beyond_the_role(&shop));
    expected.extend(act_within_the_role(&shop));
    expected.extend(claim_without_a_valid_sign_in(&shop));
    send_requests_that_are_not_audited(&shop);
    eventually("the audit is complete", || {
        shop.audit().len() >= expected.len()
    });
    assert_eq!(shop.audit(), expected);
}

fn assert_what_each_role_sees(shop: &Shop) {
    let case = shop.case(0);
    let views = [
        ("vic", "ticket", json!("T"), 0),
        ("olga", "values", json!(true), 2),
        ("ada", "values", json!(true), 2),
        ("ada", "unmask", json!(true), 4),
    ];
    for (who, flag, value, visible) in views {
        for (path, body) in [
            ("dead-letters/list", json!({ flag: value })),
            ("dead-letters/show", json!({ "case": case, flag: value })),
        ] {
            let (status, response) = shop.post(who, path, &body);
            let all = ["teapot", "acme", CARD, SECRET];
            let seen: Vec<_> = all
                .into_iter()
                .filter(|text| response.to_string().contains(text))
                .collect();
            assert_eq!(
                (status, seen.as_slice()),
                (200, &all[..visible]),
                "{who} {body}: {response}"
            );
        }
    }
}

fn act_beyond_the_role(shop: &Shop) -> Vec<String> {
    let case = shop.case(0);
    let one = json!({ "cases": [case] });
    let actions = [
        (
            "vic",
            "dead-letters/list",
            json!({ "values": true }),
            403,
            "seeing values requires the role `operator`, and `vic` is `viewer`",
        ),
        (
            "vic",
            "dead-letters/groups",
            json!({ "filter": { "header": ["tenant=acme"] } }),
            403,
            "hidden values",
        ),
        (
            "vic",
            "dead-letters/claim",
            json!({ "filter": one, "yes": true }),
            403,
            "changing a case",
        ),
        (
            "vic",
            "dead-letters/replay",
            json!({ "filter": one, "ticket": "T", "yes": true }),
            403,
            "replaying",
        ),
        (
            "olga",
            "dead-letters/show",
            json!({ "case": case, "unmask": true }),
            403,
            "unmasking requires the role `admin`",
        ),
        (
            "olga",
            "dead-letters/list",
            json!({ "filter": { "header": [format!("token={SECRET}")] } }),
            403,
            "hidden values",
        ),
        (
            "olga",
            "dead-letters/edit",
            json!({ "case": case, "value": "{}", "ticket": "T", "yes": true }),
            403,
            "editing",
        ),
        (
            "olga",
            "dead-letters/replay",
            json!({ "filter": one, "options": { "force-version": true }, "yes": true }),
            403,
            "forcing",
        ),
    ];
    act(shop, &actions)
}

fn act_within_the_role(shop: &Shop) -> Vec<String> {
    let one = json!({ "cases": [shop.case(0)] });
    let close = json!({ "filter": one, "as": "wont-fix", "note": "by hand", "yes": true });
    let actions = [
        (
            "olga",
            "dead-letters/replay",
            json!({ "filter": one, "yes": true }),
            409,
            "no ticket",
        ),
        (
            "olga",
            "dead-letters/claim",
            json!({ "filter": { "reason": "other" }, "yes": true }),
            409,
            "nothing matches",
        ),
        (
            "olga",
            "dead-letters/claim",
            json!({ "filter": one, "claim-version": 1, "yes": true }),
            200,
            "",
        ),
        (
            "ada",
            "dead-letters/close",
            close.clone(),
            409,
            "claimed by `olga`",
        ),
        ("olga", "dead-letters/close", close, 200, ""),
        (
            "olga",
            "dead-letters/reopen",
            json!({ "filter": one, "claim-version": 1, "yes": true }),
            409,
            "has changed",
        ),
        (
            "olga",
            "dead-letters/reopen",
            json!({ "filter": one, "yes": true }),
            200,
            "",
        ),
    ];
    act(shop, &actions)
}

/// Sends each request, and checks its status and error. Returns the expected audit records.
fn act(shop: &Shop, actions: &[(&str, &str, Value, u16, &str)]) -> Vec<String> {
    let mut expected = Vec::new();
    for &(who, path, ref body, wanted, why) in actions {
        let (status, response) = shop.post(who, path, body);
        assert!(
            status == wanted && response["error"].as_str().unwrap_or_default().contains(why),
            "{who} {path} {body}: {status} {response}"
        );
        let action = path.replace("dead-letters/", "").replace("list", "ls");
        let result = if status == 200 { "obeyed" } else { "refused" };
        expected.push(format!("{who} {action} {result}"));
    }
    expected
}

/// Returns the expected audit records.
fn claim_without_a_valid_sign_in(shop: &Shop) -> Vec<String> {
    let one = json!({ "cases": [shop.case(0)] });
    let claim = json!({ "filter": one, "yes": true }).to_string();
    let foreign = format!(
        "Cookie: redrive-test={}\r\nOrigin: http://evil.example\r\n",
        token("ada")
    );
    let mut expected = Vec::new();
    for (headers, wanted, why) in [
        ("", 401, "no token"),
        (
            "Authorization: Bearer guessed-and-guessed-wrong\r\n",
            401,
            "not known",
        ),
        (&foreign, 403, "cross-site"),
    ] {
        let (status, response) = shop.call("POST", "dead-letters/claim", headers, &claim);
        assert!(
            status == wanted && response["error"].as_str().unwrap().contains(why),
            "{headers}: {status} {response}"
        );
        expected.push("(unknown) claim refused".to_owned());
    }
    expected
}

/// Malformed requests, a dry run and reads.
fn send_requests_that_are_not_audited(shop: &Shop) {
    let case = shop.case(0);
    let one = json!({ "cases": [case] });
    assert_eq!(shop.post("olga", "jobs/a.b/pause", &json!({})).0, 400);
    assert_eq!(shop.post("olga", "jobs/a/pause/more", &json!({})).0, 404);
    assert_eq!(
        shop.get("olga", "jobs/a/cancel")["code"],
        "method-not-allowed"
    );

    assert_eq!(
        shop.post("olga", "dead-letters/claim", &json!({ "filter": one }))
            .1["matched"],
        1
    );
    assert_eq!(
        shop.post(
            "olga",
            "dead-letters/list",
            &json!({ "filter": { "detail-matches": "(" } })
        )
        .0,
        400
    );
    assert_eq!(
        shop.post(
            "olga",
            "dead-letters/list",
            &json!({ "ticket": "x".repeat(66_000) })
        )
        .0,
        413
    );
    assert_eq!(
        shop.post("vic", "dead-letters/show", &json!({ "case": case }))
            .1["state"],
        "open"
    );
    assert!(shop.admin.responds_with("/lag", 401, "no token"));
}

#[test]
fn a_replay_started_in_the_web_ui_survives_its_process_and_recovers_the_cases() {
    let mut browser = Browser::start();
    let (shop, worker) = Shop::with(4);
    let mut drive = |steps: &[(&str, &str)]| {
        steps
            .iter()
            .for_each(|(verb, what)| browser.order(verb, what))
    };
    drive(&[
        ("open", &format!("http://{}/", shop.admin.address())),
        ("fill", &format!("Token={}", token("olga"))),
        ("click", "Sign in"),
        ("click", "Dead letters"),
        ("click", &shop.case(0)),
        ("click", "Show values"),
        ("see", "teapot.* Timeline .* written to the source"),
        ("lack", CARD),
        ("lack", SECRET),
        ("lack", &token("olga")),
        ("click", "Claim"),
        ("click", "Claim 1"),
        ("see", "Claimed by olga, expires in"),
        ("click", "Groups"),
        ("see", "4 dead letters .* made-up"),
    ]);
    assert_eq!(worker.end().code(), Some(0));

    // No worker handles the replay, so only the canary is sent before this process exits.
    let page = Binary::page(&shop.texts[1], "127.0.0.1:0");
    eventually("operations are served", || {
        shop.admin.responds_with("/", 200, "")
    });
    drive(&[
        ("click", "permanent"),
        ("see", "All 4 in this group"),
        ("click", "Replay"),
        ("fill", "Ticket=OPS-1"),
        ("unfold", "More options"),
        ("fill", "Canary=1"),
        ("click", "Preview"),
        ("see", "4 of 4 would be sent"),
        ("click", "Replay 4"),
        ("see", "Running 1 of 4 sent"),
        ("click", "Pause"),
        ("see", "olga has paused it"),
        ("click", "Resume"),
        ("see", "Running 1 of 4 sent"),
    ]);
    assert_eq!(page.end().code(), Some(0));

    let _worker = shop.run(&shop.texts[1]);
    drive(&[
        ("click", "Resume here"),
        ("see", "Done 4 of 4 sent .* 4 recovered"),
        ("click", "Overview"),
        ("see", "0 open 4 recovered"),
    ]);
    browser.close();
    assert_eq!(shop.get("vic", "jobs")["jobs"][0]["success"], true);
    assert_eq!(
        shop.kafka
            .count(shop.topology.pipelines[0].output().unwrap().as_str()),
        4
    );
    assert_eq!(
        shop.audit(),
        ["claim", "replay", "job", "job", "go-on", "end"].map(|what| format!("olga {what} obeyed"))
    );
}

#[test]
fn the_web_ui_pages_through_a_list_and_exports_claims_and_closes_a_selection() {
    let mut browser = Browser::start();
    let (shop, _worker) = Shop::with(52);
    let probes = Probes::on_free_port();
    let admin = Probes::on_free_port();
    let listen = format!("admin-listen = '{}'", admin.address());
    let text = with_http(&shop.without_admin, &listen);
    let _page = Binary::page(&text, probes.address());
    eventually("the lag page is served", || {
        probes.responds_with("/", 200, "")
    });
    let (_, link, _) = redrive(&text, &["sign-in"]);
    let steps = [
        ("open", link.trim()),
        ("see", "localhost, operator"),
        ("lack", link.trim().split_once("#token=").unwrap().1),
        ("open", &*format!("http://{}/", probes.address())),
        ("click", "Open the dead letter page"),
        ("click", "permanent"),
        ("see", "All 52 in this group.* 1–50 of 52"),
        ("check", &format!("Select {}", shop.case(51))),
        ("click", "Older"),
        ("see", "51–52 of 52"),
        ("check", "Select this page"),
        ("click", "Close"),
        ("fill", "Note=test"),
        ("click", "Preview"),
        ("click", "Close 3"),
        ("see", "Closed 3 cases"),
        ("click", "List"),
        ("see", "All 49 that match"),
        ("click", "Export"),
        ("download", "49=Export 49"),
        ("click", "Change the selection"),
        ("click", "Claim"),
        ("click", "Preview"),
        ("click", "Claim 49"),
        ("see", "Claimed 49 cases"),
    ];
    steps
        .iter()
        .for_each(|(verb, what)| browser.order(verb, what));
    browser.close();
    let closed = shop
        .post(
            "vic",
            "dead-letters/list",
            &json!({ "filter": { "state": "closed" } }),
        )
        .1;
    let closed: Vec<_> = closed["letters"]
        .as_array()
        .unwrap()
        .iter()
        .map(|letter| letter["case"].clone())
        .collect();
    assert_eq!(closed, [51, 1, 0].map(|offset| json!(shop.case(offset))));

    let exported = shop
        .post("olga", "dead-letters/export", &json!({ "values": true }))
        .1
        .to_string();
    assert!(exported.contains("teapot") && !exported.contains(CARD) && !exported.contains(SECRET));

    let topic = shop.topology.pipelines[0].dead_letter.name.as_str();
    let writer = open_transaction(&[topic]);
    let warning = &shop.post("vic", "dead-letters/groups", &json!({})).1["warnings"][0];
    assert_eq!(
        json!([warning["kind"], warning["topic"], warning["partition"]]),
        json!(["open-transaction", topic, 0])
    );
    writer.abort_transaction(BROKER_TIMEOUT).unwrap();
    eventually("the warning ends", || {
        shop.post("vic", "dead-letters/groups", &json!({})).1["warnings"].is_null()
    });
}

#[test]
fn a_request_with_a_digest_acts_only_on_the_cases_of_its_preview() {
    let (shop, _worker) = Shop::with(2);
    let by_ada = |path: &str, offset: u32| {
        let body = json!({ "filter": { "cases": [shop.case(offset)] }, "yes": true });
        assert_eq!(shop.post("ada", path, &body).0, 200);
    };
    let filter = json!({ "state": "open,claimed" });
    let requests = [
        (
            "dead-letters/replay",
            json!({ "filter": filter, "ticket": "T" }),
        ),
        ("dead-letters/claim", json!({ "filter": filter })),
        (
            "dead-letters/close",
            json!({ "filter": filter, "as": "wont-fix", "note": "test" }),
        ),
    ];
    let previewed = |(path, mut body): (&'static str, Value)| {
        body["digest"] = shop.post("olga", path, &body).1["digest"].take();
        body["yes"] = json!(true);
        (path, body)
    };
    by_ada("dead-letters/claim", 0);
    let stale = requests.clone().map(previewed);
    // The numbers stay the same: two cases match, and one is claimed.
    by_ada("dead-letters/release", 0);
    by_ada("dead-letters/claim", 1);
    for (path, body) in stale {
        let (status, refusal) = shop.post("olga", path, &body);
        assert!(
            status == 409 && refusal.to_string().contains("selection has changed"),
            "{path}: {refusal}"
        );
    }

    let [.., (path, body)] = requests.map(previewed);
    let (status, closed) = shop.post("olga", path, &body);
    assert_eq!(
        (status, &closed["counts"]),
        (200, &json!({ "obeyed": 1 })),
        "{closed}"
    );
    assert_eq!(closed["responses"][0]["subject"], shop.case(0));
}

#[test]
fn an_edit_is_replayed_and_a_job_changes_its_rate_and_is_cancelled() {
    let (shop, worker) = Shop::with(20);
    assert_eq!(worker.end().code(), Some(0));
    let _worker = shop.run(&shop.texts[1]);
    let job = |response: (u16, Value)| {
        assert_eq!(response.0, 202, "{}", response.1);
        format!("jobs/{}", response.1["id"].as_str().unwrap())
    };
    let outputs = || {
        shop.kafka
            .read(shop.topology.pipelines[0].output().unwrap().as_str())
    };

    let edit = json!({ "case": shop.case(0), "value": "mended", "ticket": "T", "yes": true });
    let edit = job(shop.post("ada", "dead-letters/edit", &edit));
    eventually("the edit is recovered", || {
        shop.get("vic", &edit)["success"] == true
    });
    assert_eq!(outputs().remove(0).value.unwrap(), b"mended");

    let replay = json!({ "options": { "all": true, "rate": "1/1m" }, "ticket": "T", "yes": true });
    let replay = job(shop.post("olga", "dead-letters/replay", &replay));
    assert_eq!(
        shop.post(
            "olga",
            &format!("{replay}/rate"),
            &json!({ "rate": "1/10s" })
        )
        .0,
        200
    );
    eventually("the job has the new rate", || {
        shop.get("vic", &replay)["rate"] == 0.1
    });
    assert_eq!(
        shop.post("olga", &format!("{replay}/cancel"), &json!({})).0,
        200
    );
    eventually("the job is cancelled", || {
        shop.get("vic", &replay)["state"] == "cancelled"
    });
    let sent = shop.get("vic", &replay)["sent"].as_u64().unwrap();
    assert!(sent < 19);
    eventually("the sent records are handled", || {
        u64::try_from(outputs().len()) == Ok(1 + sent)
    });
}
