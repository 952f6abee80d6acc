//! Reads the jobs that the releases wrote. See `docs/operations/compatibility.md`.

use super::*;
use crate::baseline::{includes, records};

/// The keys and values of the jobs topic, in order.
fn entries() -> Vec<(String, String)> {
    let text = |value: &Value| value.as_str().unwrap().to_owned();
    records()
        .filter(|record| record["topic"] == "shop.jobs")
        .map(|record| (text(&record["key"]), text(&record["value"])))
        .collect()
}

#[test]
fn every_field_of_a_released_job_is_read() {
    let jobs: Vec<_> = entries()
        .into_iter()
        .filter(|(key, _)| key.starts_with("job/"))
        .collect();
    assert!(!jobs.is_empty());
    for (_, stored) in jobs {
        let read = serde_json::to_value(serde_json::from_str::<Job>(&stored).unwrap()).unwrap();
        assert!(
            includes(&read, &serde_json::from_str(&stored).unwrap()),
            "{stored}\nwas read as\n{read}"
        );
    }
}

#[test]
fn released_pause_resume_rate_and_cancel_entries_steer_a_job() {
    let mut table = JobTable::default();
    let mut steps = Vec::new();
    for (key, value) in entries() {
        table.entries.insert(key.into(), value.into());
        let job = table.job("unfinished", Timestamp::from_millis(0));
        steps.extend(job.map(|job| {
            (
                job.state.as_str(),
                job.rate.map(|rate| rate.recip().round()),
            )
        }));
    }
    steps.dedup();
    let seconds_per_record = [
        ("running", 60.0),
        ("paused", 60.0),
        ("paused", 120.0),
        ("paused", 180.0),
        ("running", 180.0),
        ("paused", 180.0),
        ("running", 180.0),
        ("cancelled", 180.0),
    ];
    assert_eq!(
        steps,
        seconds_per_record.map(|(state, seconds)| (state, Some(seconds)))
    );
}
