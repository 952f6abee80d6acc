//! The round trips that a command makes in sequence do not grow with the number of pipelines.

use std::thread;

use crate::control::redrive;
use crate::process::eventually;
use crate::proxy::{Fault, Proxy};
use redrive_testkit::wire::{END_TXN, METADATA};

/// Kafka API keys.
const OFFSET_FETCH: i16 = 9;
const CREATE_TOPICS: i16 = 19;
const DESCRIBE_CONFIGS: i16 = 32;

const PIPELINES: usize = 8;

/// Pipelines `p0`, `p1` and so on, of which only the shared source exists.
struct App {
    name: String,
    topology: String,
}

impl App {
    fn new() -> Self {
        let kafka = &Proxy::shared().kafka;
        let name = kafka.name("many");
        kafka.create(&name, 1, &[]);
        let bootstrap = kafka.bootstrap();
        let mut topology =
            format!("edition = 2\napp = '{name}'\nkafka.bootstrap = '{bootstrap}'\n");
        for number in 0..PIPELINES {
            topology += &format!(
                "[pipeline.p{number}]\nsource = '{name}'\nstart = 'earliest'\nretry.tiers = ['1s']\n\
                 handler.passthrough = {{}}\ntopics = {{ replication = 1, min-isr = 1 }}\n"
            );
        }
        Self { name, topology }
    }

    fn run(&self, command: &str, expected: i32) -> String {
        let (code, out, err) = redrive(&self.topology, &Vec::from_iter(command.split(' ')));
        assert_eq!(code, Some(expected), "{command}: {out}{err}");
        out
    }

    /// How often the client whose id ends with `client` has sent each of these requests.
    fn sent<const N: usize>(&self, client: &str, apis: [i16; N]) -> [usize; N] {
        let asked = Proxy::shared().asked(&format!("redrive.{}{client}", self.name));
        apis.map(|api| asked.iter().filter(|sent| **sent == api).count())
    }

    /// Runs a command while the first pipeline's client with this role gets no response, until that
    /// of the last pipeline has sent `api`.
    fn run_with_first_held(&self, command: &str, role: &str, api: i16) -> String {
        let first = format!("{}.p0-{role}", self.name);
        let last = format!(".p{}-{role}", PIPELINES - 1);
        let before = self.sent(&last, [api]);
        thread::scope(|scope| {
            let held = Proxy::shared().fault(&first, Fault::HoldAll);
            let output = scope.spawn(|| self.run(command, 0));
            eventually("the last pipeline is examined", || {
                self.sent(&last, [api]) > before
            });
            drop(held);
            output.join().unwrap()
        })
    }
}

#[test]
fn one_request_covers_the_topics_of_all_pipelines() {
    let app = App::new();
    app.run("topics plan", 1);
    let [validations, lookups] = app.sent("-admin", [CREATE_TOPICS, METADATA]);
    assert_eq!(validations, 1);
    // Each pipeline has six topics. A few lookups connect the clients.
    assert!(lookups < 3 * PIPELINES, "{lookups}");

    app.run("topics apply", 0);
    assert_eq!(app.sent("-admin", [CREATE_TOPICS]), [1 + 2]);

    let [before] = app.sent("-admin", [DESCRIBE_CONFIGS]);
    app.run("topics plan", 0);
    // One is for the broker's settings.
    assert_eq!(app.sent("-admin", [DESCRIBE_CONFIGS]), [before + 2]);
    assert_eq!(
        app.sent(".p0-admin", [METADATA]),
        [0],
        "no group is described"
    );
}

#[test]
fn no_pipeline_waits_for_another_and_the_findings_keep_their_order() {
    let app = App::new();
    app.run("topics apply", 0);

    let plan = app.run_with_first_held("topics plan", "uncommitted-consumer", OFFSET_FETCH);
    assert!(!plan.contains("not checked"), "{plan}");

    let report = app.run_with_first_held("doctor", "doctor-producer", END_TXN);
    let place = |number| report.find(&format!(".p{number}.doctor-")).expect(&report);
    assert!((0..PIPELINES).map(place).is_sorted(), "{report}");
}
