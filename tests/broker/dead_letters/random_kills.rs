//! Two operators replay overlapping dead letters while their processes and the workers are killed.

use std::collections::BTreeSet;
use std::thread::sleep;
use std::time::Duration;

use rdkafka::message::{Header, OwnedHeaders};
use redrive_topology::model::Pipeline;
use serde_json::json;

use super::incident::{lines, spawn, states};
use crate::binary::Binary;
use crate::found::{self, Isolation};
use crate::group::is_balanced;
use crate::handler::now;
use crate::process::eventually;
use crate::random::Random;
use crate::size;
use crate::support::Kafka;
use crate::topology::TopologyBuilder;

/// Each operator's name and the header by which they select dead letters.
const OPERATORS: [(&str, &str); 2] = [("ada", "low"), ("grace", "high")];

#[test]
fn no_dead_letter_is_lost_or_recovered_twice_when_replays_and_workers_are_killed() {
    let (count, replays_killed, workers_killed) = size::either((5_000, 6, 2), (50_000, 100, 20));
    let kafka = Kafka::shared();
    // Some replayed records fail once more, so that results also come from a tier.
    let draft = TopologyBuilder::new(kafka, 4).tiers(&["300ms"]);
    let failing = draft.clone().fail("", None, "permanent");
    let fixed = draft.fail("order-1", Some(1), "transient");
    let pipeline = failing.create(kafka).pipelines.remove(0);
    let text = fixed.text(kafka);
    let texts: Vec<String> = (0..count).map(|number| format!("order-{number}")).collect();
    let records = texts
        .iter()
        .enumerate()
        .map(|(number, text)| (Some(text.as_bytes()), Some(text.as_bytes()), marks(number)));
    kafka.produce_with_headers(pipeline.source.as_str(), None, records);
    let worker = Binary::run(&failing.text(kafka), 0);
    eventually("all are dead letters", || {
        kafka.count(pipeline.dead_letter.name.as_str()) == count
    });
    assert_eq!(worker.end().code(), Some(0));

    let ids = OPERATORS.map(|(_, mark)| format!("{mark}-{}", pipeline.name));
    // The rate is low enough that every kill hits a running job.
    let replay = |which: usize| {
        let (by, mark) = OPERATORS[which];
        let id = &ids[which];
        spawn(
            &text,
            by,
            &format!(
                "dlq replay --header {mark}=yes --rate 60/s --replay-id {id} --ticket OPS-1 --yes"
            ),
        )
    };
    let copies = found::reader(
        kafka.bootstrap(),
        &[pipeline.replay.name.as_str()],
        Isolation::Uncommitted,
    )
    .unwrap();
    let mut workers = vec![Binary::run(&text, 0), Binary::run(&text, 1)];
    // After a kill in a rebalance, partitions can wait for the transaction timeout.
    eventually("both workers have partitions", || {
        is_balanced(kafka, &pipeline.group, 2)
    });
    let mut replays = vec![replay(0), replay(1)];
    let mut random = Random::new(9);
    for kill in 0..replays_killed {
        let which = kill % 2;
        let since = now();
        eventually("the job sends", || {
            let mut polled = std::iter::from_fn(|| copies.poll(Duration::from_millis(10)))
                .flatten()
                .map(|copy| found::found(&copy));
            polled.any(|copy| {
                copy.text("redrive-replay-id") == ids[which] && copy.timestamp > Some(since)
            })
        });
        sleep(random.millis(0, 300));
        assert!(
            replays[which].is_running(),
            "the job has ended before kill {kill}"
        );
        replays.remove(which).kill();
        replays.insert(which, replay(which));
        if (kill + 1) * workers_killed / replays_killed > kill * workers_killed / replays_killed {
            let which = random.index(2);
            workers.remove(which).kill();
            workers.insert(which, Binary::run(&text, u32::try_from(which).unwrap()));
        }
    }
    for id in &ids {
        lines(&text, 0, &format!("dlq jobs rate {id} 100000/s"));
    }
    assert!(replays.iter_mut().all(|replay| replay.wait().success()));
    assert!(workers.into_iter().all(|worker| worker.end().success()));

    assert_one_output_each(kafka, &pipeline, texts);
    assert_eq!(states(&text), json!({ "recovered": count }));
    assert_the_jobs_count_their_copies(kafka, &pipeline, &text, &ids, count);
}

fn assert_one_output_each(kafka: &Kafka, pipeline: &Pipeline, texts: Vec<String>) {
    let count = texts.len();
    let mut outputs: Vec<_> = kafka
        .read(pipeline.output().unwrap().as_str())
        .into_iter()
        .map(|found| found.value)
        .collect();
    let mut sent: Vec<_> = texts
        .into_iter()
        .map(|text| Some(text.into_bytes()))
        .collect();
    outputs.sort();
    sent.sort();
    assert!(
        outputs == sent,
        "{} outputs of {count} dead letters",
        outputs.len()
    );
}

/// Together, the jobs must have recovered `count` dead letters.
fn assert_the_jobs_count_their_copies(
    kafka: &Kafka,
    pipeline: &Pipeline,
    text: &str,
    ids: &[String],
    count: usize,
) {
    let copies = kafka.read(pipeline.replay.name.as_str());
    let mut recovered = 0;
    for id in ids {
        let job = lines(text, 0, &format!("dlq jobs show {id}")).remove(0);
        let cases: Vec<_> = copies
            .iter()
            .filter(|copy| copy.text("redrive-replay-id") == *id)
            .map(|copy| copy.text("redrive-case"))
            .collect();
        assert!(
            job["sent"] == cases.len() && job["sent"] == BTreeSet::from_iter(&cases).len(),
            "{} copies: {job}",
            cases.len()
        );
        let of_it = lines(text, 0, &format!("dlq export --replayed-by {id}")).len();
        assert!(
            job["results"]["recovered"] == of_it
                && job["results"]["dropped"].as_u64().unwrap_or(0)
                    == u64::try_from(cases.len() - of_it).unwrap(),
            "{job}"
        );
        println!("{id}: {} sent, {}", job["sent"], job["results"]);
        recovered += of_it;
    }
    assert!(
        recovered == count && copies.len() > count,
        "the two replays must overlap: {} copies",
        copies.len()
    );
}

/// Four in ten records get both headers.
fn marks(number: usize) -> OwnedHeaders {
    let marks = [("low", number % 10 < 7), ("high", number % 10 >= 3)]
        .into_iter()
        .filter(|(_, is)| *is);
    marks.fold(OwnedHeaders::new(), |all, (key, _)| {
        all.insert(Header {
            key,
            value: Some("yes"),
        })
    })
}
