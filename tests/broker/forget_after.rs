//! `forget-after` against a real broker. Restarts with a skewed clock simulate the passing of time.

use crate::binary::Binary;
use crate::control::redrive;
use crate::probe::Probes;
use crate::process::eventually;
use crate::support::Kafka;
use crate::topology::TopologyBuilder;
use crate::versions::send;

const ORDER: &str = "guard = \"latest\"\nversion = { header = \"rev\" }\nforget-after = \"70m\"\n";
const MINUTE: i64 = 60_000;

#[test]
fn an_old_key_expires_permanently_while_recent_and_updated_keys_are_kept() {
    let kafka = Kafka::shared();
    let probes = Probes::on_free_port();
    let draft = TopologyBuilder::new(kafka, 1)
        .tiers(&["1s"])
        .order(ORDER)
        .listen(probes.address());
    let draft = draft
        .retry("deadline", "'1h'")
        .key("dead-letter.retention", "\"1m\"");
    let topology = draft.create(kafka);
    let text = draft.text(kafka);
    let effects = || -> Vec<i64> {
        let values = kafka
            .read(&draft.output_topic())
            .into_iter()
            .filter_map(|found| found.value);
        values
            .map(|value| String::from_utf8(value).unwrap().parse().unwrap())
            .collect()
    };
    let run_at = |minutes: i64, records: &[(&str, i64)]| {
        records
            .iter()
            .for_each(|(key, version)| send(kafka, &topology, key, &[*version]));
        let process = Binary::run_with_clock_skew(&text, 0, minutes * MINUTE);
        eventually("the last is applied", || {
            effects().last() == records.last().map(|(_, version)| version)
        });
        assert_eq!(process.end().code(), Some(0));
    };
    run_at(-50, &[("old", 10), ("live", 20)]);
    run_at(0, &[("old", 9), ("live", 21), ("young", 30)]);

    let process = Binary::run_with_clock_skew(&text, 0, 40 * MINUTE);
    eventually("one key is forgotten", || {
        let printed = probes
            .ask("/metrics")
            .map(|response| response.text)
            .unwrap_or_default();
        printed
            .lines()
            .any(|line| line.starts_with("redrive_keys_forgotten_total") && line.ends_with(" 1"))
    });
    assert_eq!(process.end().code(), Some(0));
    let (_, printed, _) = redrive(&text, &["versions", "old", "live"]);
    for expected in [
        "`old`  no state found; keys are forgotten after 70m",
        "kept     until 2",
        " -f ",
    ] {
        assert!(printed.contains(expected), "{printed}");
    }

    run_at(40, &[("live", 19), ("young", 29), ("old", 8)]);
    assert_eq!(effects(), [10, 20, 21, 30, 8]);
}
