//! The fuzz target for the response to a batch.

use std::sync::LazyLock;

use redrive_core::failure::outcome::{Cause, Outcome};
use redrive_handler::http::read_batch_response;
use redrive_topology::environment::Process;
use redrive_topology::model::Topology;
use serde_json::Value;

pub(crate) const SAMPLE: &str = r#"{"results":[
{"id":"a","status":200,"code":"paid","outputs":[{"value":{"card":"s3cret-s3cret-s3cret"},"key":"k","to":"refunds"},{"value_base64":"AP8B","headers":{"a":"1","b":null}},{"value":null,"key_base64":"AA=="}]},
{"id":"b","status":503,"detail":"try later","retry-after":1.5,"reason":"busy"},
{"id":"c","status":204}
]}"#;

const IDS: [&str; 3] = ["a", "b", "c"];

static TOPOLOGY: LazyLock<Topology> = LazyLock::new(|| {
    let text = "edition = 2\napp = 'a'\nkafka.bootstrap = 'k:1'\n[pipeline.p]\nsource = 's'\nstart = 'latest'\nretry.tiers = []\n\
                handler.http = { url = 'http://h', code = '/code' }\nfailure = [{ code = 'declined', class = 'permanent' }]";
    Topology::compile(text, "f", &Process).unwrap()
});

/// Panics unless every record has an outcome that the response supports. Returns the first detail
/// that redrive has written itself.
pub(crate) fn parse(body: &[u8]) -> Result<(), String> {
    let outcomes = read_batch_response(&TOPOLOGY.pipelines[0], body, &IDS);
    assert_eq!(outcomes.len(), IDS.len());
    // `Value` refuses more than the parser does, such as deep nesting and huge numbers.
    if let Ok(document) = serde_json::from_slice::<Value>(body) {
        for (id, outcome) in IDS.iter().zip(&outcomes) {
            let results = document["results"].as_array().into_iter().flatten();
            let statuses: Vec<_> = results
                .filter(|result| result["id"] == *id)
                .map(|result| result["status"].as_u64())
                .collect();
            let is_success = matches!(statuses[..], [Some(200..300)]);
            assert!(
                is_success || matches!(outcome, Outcome::Failed(_)),
                "`{id}` succeeds"
            );
        }
    }
    outcomes.into_iter().try_for_each(|outcome| match outcome {
        Outcome::Failed(failure) if matches!(failure.cause, Cause::Named { .. }) => {
            Err(failure.detail)
        }
        Outcome::Failed(_) | Outcome::Done(_) => Ok(()),
    })
}
