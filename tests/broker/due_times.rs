//! A record is handled at its due time, on the retry schedule of its failure rule, or never if it
//! has expired.

use crate::bank::{CONFLICTS, PaymentService, SUCCEEDS};
use crate::dead_letters::incident::ends;
use crate::fixture::TestPipeline;
use crate::fixture::origin_of;
use crate::handler::now;
use crate::process::eventually;
use crate::produce::{RawRecord, produce_raw};
use crate::support::{FetchedRecord, Kafka};
use crate::topology::TopologyBuilder;

const HOUR: i64 = 3_600_000;

#[test]
fn a_record_waits_for_its_due_time_or_in_the_tier_of_its_rule_and_an_old_one_expires() {
    let kafka = Kafka::shared();
    let bank = PaymentService::open();
    let draft = TopologyBuilder::new(kafka, 1)
        .http(&bank.url())
        .tiers(&["300ms", "2s"])
        .key("due", "{ header = \"deliver-at\" }")
        .key("expires-after", "\"1h\"")
        .key(
            "failure",
            r#"[{ status = [409], class = "transient", reason = "locked", tiers = ["2s"] }]"#,
        );
    let payments = TestPipeline::of(&draft);
    let source = draft.source_topic();
    let send = |value: &str, timestamp, headers| {
        let record = RawRecord {
            timestamp,
            key: None,
            value: Some(value.into()),
            headers,
        };
        format!("{source}/0/{}", produce_raw(kafka, &source, 0, &record))
    };
    let process = payments.run(0);
    let old = send(SUCCEEDS, now() - 2 * HOUR, vec![]);
    let locked = send(CONFLICTS, now(), vec![]);
    eventually("the worker has handled a record", || payments.fates() > 0);
    // Later than the delay of the longest tier.
    let due = now() + 5_000;
    let later = send(
        SUCCEEDS,
        now(),
        vec![("deliver-at".into(), Some(due.to_string().into()))],
    );
    eventually("every record has its fate", || payments.fates() == 3);

    let all = bank.inspect(|books| books.calls.clone());
    let calls = |id: &str| {
        all.iter()
            .filter(|call| origin_of(&call.operation) == id)
            .collect::<Vec<_>>()
    };
    let (&[], &[on_time], &[failed, again]) =
        (&calls(&old)[..], &calls(&later)[..], &calls(&locked)[..])
    else {
        panic!("{all:?}");
    };
    println!(
        "{} ms after its due time; {} ms in the rule's tier of 2 s",
        on_time.at - due,
        again.at - failed.at
    );
    assert!(
        on_time.at >= due && on_time.attempt == Some(1),
        "due at {due}: {on_time:?}"
    );
    assert!(again.at - failed.at >= 2_000);
    let reasons = |found: Vec<FetchedRecord>, id: &str| -> Vec<String> {
        let own = found
            .iter()
            .filter(|found| origin_of(&found.text("redrive-event-id")) == id);
        own.map(|found| found.text("redrive-reason")).collect()
    };
    assert!(reasons(payments.copies(0), &locked).is_empty());
    assert_eq!(reasons(payments.copies(1), &locked), ["locked"]);
    assert_eq!(reasons(payments.dead_letters(), &old), ["expired"]);

    let replay = |flags: &str| ends(&payments.text, 0, &format!("dlq replay {old}#1{flags}")).0;
    let preview = replay("");
    assert!(preview.contains("--ignore-expiry"), "{preview}");
    replay(" --ignore-expiry --expect recovered=1 --ticket OPS-1 --yes");
    assert_eq!(process.end().code(), Some(0));
}
