//! Runs `redrive topics` against a real broker.

use clap::Parser;

use super::*;
use redrive_kafka::fixture;
use redrive_testkit::kafka::Kafka;

#[derive(Parser)]
struct TestCli {
    #[command(flatten)]
    topics: TopicsArgs,
}

/// Runs the command, asserts its exit code and returns its output.
fn run_command(line: &str, topology: &Topology, code: u8) -> String {
    let args = TestCli::parse_from(format!("topics {line}").split(' ')).topics;
    let mut out = Vec::new();
    let exit = run(&args, topology, &mut out).unwrap();
    let out = String::from_utf8(out).unwrap();
    assert_eq!(
        format!("{exit:?}"),
        format!("{:?}", ExitCode::from(code)),
        "{line}:\n{out}"
    );
    out
}

#[test]
fn plan_exits_1_apply_0_and_plan_then_0() {
    let broker = Kafka::shared();
    let topology = fixture::topology(broker.bootstrap(), fixture::pipeline(&broker.name("cli")));
    let pipeline = &topology.pipelines[0];

    let out = run_command("plan", &topology, 2);
    assert!(out.contains("the source topic does not exist"), "{out}");
    assert_eq!(
        run_command("apply", &topology, 2),
        format!("{out}no changes applied: resolve the refusals first\n")
    );

    broker.create(pipeline.source.as_str(), 2, &[]);
    broker.create(pipeline.output().unwrap().as_str(), 2, &[]);
    let planned = run_command("plan", &topology, 1);
    assert!(
        planned.ends_with("10 internal topics with 17 partitions, 5 of them compacted\n10 to create, 0 to grow, 0 refused, 2 unchanged\n"),
        "{planned}"
    );
    assert_eq!(run_command("apply --dry-run", &topology, 1), planned);
    assert_eq!(
        run_command("apply", &topology, 0),
        format!("{planned}done\n")
    );

    let out = run_command("plan", &topology, 0);
    assert!(
        out.ends_with("0 to create, 0 to grow, 0 refused, 12 unchanged\n"),
        "{out}"
    );
}

#[test]
fn plan_prints_json() {
    let broker = Kafka::shared();
    let topology = fixture::topology(broker.bootstrap(), fixture::pipeline(&broker.name("json")));
    let pipeline = &topology.pipelines[0];
    broker.create(pipeline.source.as_str(), 2, &[]);
    broker.create(pipeline.output().unwrap().as_str(), 2, &[]);

    let out: serde_json::Value =
        serde_json::from_str(&run_command("plan --output json", &topology, 1)).unwrap();

    assert_eq!(out["verdict"], "changes");
    assert_eq!(out["footprint"]["partitions"], 17);
    assert_eq!(out["topics"][0]["action"], "keep");
    assert_eq!(out["topics"][2]["action"], "create");
    assert_eq!(out["topics"][2]["role"], "retry.5s");
    assert_eq!(
        out["topics"][2]["detail"]["config"]["cleanup.policy"],
        "delete"
    );
}
