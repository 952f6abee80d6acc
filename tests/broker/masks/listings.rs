//! Lists name the tenant of each record, unless it repeats a masked field.

use serde_json::{Value, json};

use super::shop::{MARKER, Shop, marked};
use crate::control::redrive;
use crate::process::eventually;

fn post(shop: &Shop, route: &str, body: &Value) -> Value {
    let request = format!(
        "POST /api/v1/pipelines/{}/{route}",
        shop.orders.pipeline.name
    );
    let (status, reply) = shop.admin.call("ada", &request, body);
    assert_eq!(status, 200, "{route}: {reply}");
    reply
}

#[test]
fn lists_name_tenants_and_blockers_and_a_selection_follows_its_record() {
    let shop = Shop::with("while-retrying = 'park'", "item", &["30m", "1h"]);
    let none = json!({});
    shop.send(&[("broken", 1), ("flaky", 1), ("flaky", 2)]);
    let worker = shop.orders.run(0);
    shop.admin.await_ready();
    let post = |route, body: &Value| post(&shop, route, body);
    let waiting = || post("waiting/list", &none)["records"][0].clone();
    let key = || post("keys/list", &json!({ "tenant": MARKER, "unmask": true }))["keys"][0].clone();
    let letter = |body: &Value| post("dead-letters/list", body)["letters"][0].clone();
    eventually("one record is dead, one waits and one is held", || {
        key()["held_count"] == 1 && letter(&none).is_object()
    });

    let first = waiting();
    let masked = post("keys/list", &none)["keys"][0].take();
    assert_eq!(
        [&masked["key"], &masked["tenant"]],
        [&first["key"], &first["tenant"]]
    );
    assert_eq!(masked["key"], marked("flaky"));
    let blocker = key()["blocker"].take();
    let group = post("dead-letters/groups", &none)["by"]["tenant"][0].take();
    let of_group = letter(&json!({ "filter": { "group": [group["id"]] } }));
    let search = |tenant| {
        post(
            "search",
            &json!({ "text": marked("flaky"), "tenant": tenant }),
        )
    };
    for row in [&first, &key(), &of_group, &search(MARKER)["records"][1]] {
        assert_eq!(
            [&row["tenant"], &row["source_topic"]],
            [MARKER, shop.orders.source()],
            "{row}"
        );
    }
    assert_eq!(search("other")["records"], json!([]));
    let found = search(MARKER);
    let timeline = found["records"][0]["timeline"].as_array().unwrap();
    let detail = timeline.iter().find_map(|entry| entry.get("detail"));
    assert_eq!(detail, Some(&blocker["detail"]), "{found}");
    assert_eq!(
        [
            &blocker["record"],
            &blocker["reason"],
            &blocker["next_attempt_at"]
        ],
        [&first["id"], &json!("http-500"), &first["due"]]
    );

    let filter = json!({ "records": [first["id"]] });
    let preview = post("waiting/cancel", &json!({ "filter": filter }));
    post(
        "waiting/expedite",
        &json!({ "filter": filter, "yes": true }),
    );
    eventually("it waits again", || waiting()["attempts"] == 2);
    assert_ne!(waiting()["record"], first["record"]);
    let cancel = json!({ "filter": preview["filter"], "yes": true, "ticket": "OPS-2" });
    assert_eq!(post("waiting/cancel", &cancel)["counts"]["obeyed"], 1);
    eventually("the audit log has the cancel", || {
        let entry = post("audit/list", &json!({ "limit": 1 }))["entries"][0].clone();
        [&entry["by"], &entry["action"], &entry["ticket"]] == ["ada", "cancel", "OPS-2"]
    });
    assert_eq!(worker.end().code(), Some(0));
}

#[test]
fn a_tenant_that_repeats_a_masked_field_is_hidden_in_the_lists_of_all_pipelines() {
    let shop = Shop::new("while-retrying = 'park'");
    shop.send(&[("broken", 1)]);
    let worker = shop.orders.run(0);
    eventually("it is dead", || shop.stdout("dlq ls").contains("***"));
    assert_eq!(worker.end().code(), Some(0));

    let name = &shop.orders.pipeline.name;
    let source = shop.orders.source();
    let other = format!(
        "[pipeline.other]\nsource = '{source}'\nstart = 'latest'\nhandler.passthrough = {{}}\nretry.tiers = []\n[http]"
    );
    let two = shop.orders.text.replace("[http]", &other);
    let (code, _, stderr) = redrive(&two, &["topics", "apply"]);
    assert_eq!(code, Some(0), "{stderr}");
    let (code, stdout, stderr) = redrive(&two, &["dlq", "ls", "--output=json"]);
    assert_eq!(code, Some(0), "{stderr}");
    let row: Value = serde_json::from_str(&stdout).unwrap();
    assert_eq!([&row["pipeline"], &row["tenant"]], [name.as_str(), "***"]);
}
