//! Pipelines with `sources`.

mod consumer;
mod copier;
mod engine;
mod lag;
mod payloads;
mod procedures;
mod records;
mod topology;

use crate::failover::run_command;
use crate::fixture::TestPipeline;
use crate::support::Kafka;
use crate::topology::TopologyBuilder;

struct Scene {
    test: TestPipeline,
}

impl Scene {
    /// Creates the source topics, each with its partition count, and then the pipeline's.
    fn new(draft: TopologyBuilder, topics: &[(&str, i32)]) -> Self {
        for (topic, partitions) in topics {
            Kafka::shared().create(&draft.one_of_sources(topic), *partitions, &[]);
        }
        let test = TestPipeline::of(&draft.sources());
        Self { test }
    }

    /// The full name of a source topic.
    fn topic(&self, name: &str) -> String {
        self.test.draft.one_of_sources(name)
    }

    /// Produces keys and values to a source topic.
    fn send(&self, topic: &str, records: &[(&str, &str)]) {
        let bytes = records
            .iter()
            .map(|(key, value)| (Some(key.as_bytes()), Some(value.as_bytes())));
        self.test
            .kafka
            .produce(&self.topic(topic), None, &Vec::from_iter(bytes));
    }

    /// The exit code and the standard output of a subcommand.
    fn command(&self, line: &str) -> (Option<i32>, String) {
        run_command(&self.test.text, line, None)
    }
}

#[test]
fn two_topics_share_one_pipeline() {
    let draft = TopologyBuilder::new(Kafka::shared(), 2);
    let scene = Scene::new(draft, &[("a", 1), ("b", 3)]);
    assert!(scene.command("topics plan").1.contains(&scene.topic("b")));
    scene.send("a", &[("k", "1")]);
    scene.send("b", &[("k", "2")]);
    let process = scene.test.run(0);
    scene.test.await_outputs(2);
    assert_eq!(process.end().code(), Some(0));
    assert_eq!(scene.test.outputs().len(), 2);
}
