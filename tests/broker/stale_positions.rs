//! A task whose positions may be stale blocks until an operator accepts the ranges that may be
//! repeated. Exactly those ranges are then repeated.

use redrive_core::record::position::OffsetRange;
use redrive_topology::model::Pipeline;

use crate::binary::Binary;
use crate::control::redrive;
use crate::expired_offsets::{forget_offsets, outputs, own_broker};
use crate::probe::Probes;
use crate::process::eventually;
use crate::support::Kafka;
use crate::topology::TopologyBuilder;

const PARTITIONS: i32 = 2;

/// Produces numbers to every partition. Every fourth fails once. The source offsets have no gaps.
fn write(kafka: &Kafka, pipeline: &Pipeline, numbers: std::ops::Range<usize>) {
    for partition in 0..PARTITIONS {
        let own = numbers
            .clone()
            .filter(|number| number % 2 == usize::try_from(partition).unwrap());
        let pairs: Vec<(String, String)> = own
            .map(|number| {
                let key = if number % 8 < 2 {
                    format!("fails-{number}")
                } else {
                    number.to_string()
                };
                (key, number.to_string())
            })
            .collect();
        let records: Vec<_> = pairs
            .iter()
            .map(|(key, value)| (Some(key.as_bytes()), Some(value.as_bytes())))
            .collect();
        kafka.produce(pipeline.source.as_str(), Some(partition), &records);
    }
}

/// The commands that `/ready` suggests.
fn hints(probes: &Probes) -> Vec<String> {
    let body = probes
        .ask("/ready")
        .map(|response| response.text)
        .unwrap_or_default();
    body.lines()
        .filter_map(|line| line.strip_prefix("hint: "))
        .map(str::to_owned)
        .collect()
}

/// Runs a command that redrive has printed. Returns the exit code, stdout and stderr.
fn run_command(text: &str, command: &str) -> (Option<i32>, String, String) {
    let mut log = command.split(' ');
    assert_eq!(log.next(), Some("redrive"), "{command}");
    redrive(text, &log.collect::<Vec<_>>())
}

/// The ranges that a command accepts.
fn ranges(command: &str) -> Vec<OffsetRange> {
    let (_, ranges) = command
        .split_once(" --accept-repeats ")
        .expect("the command has ranges");
    ranges
        .split(' ')
        .map(|range| range.parse().expect("a range"))
        .collect()
}

/// The values in an offset range of a topic.
fn within(kafka: &Kafka, range: &OffsetRange) -> Vec<usize> {
    let found = kafka.read(range.topic.as_str());
    let there = |offset| (range.from.0..range.to.0).contains(&offset);
    let inside = found
        .into_iter()
        .filter(|found| found.partition == range.partition.0 && there(found.offset));
    inside
        .map(|found| {
            String::from_utf8(found.value.unwrap())
                .unwrap()
                .parse()
                .unwrap()
        })
        .collect()
}

#[test]
fn stale_tasks_resume_by_the_command_they_print_and_repeat_only_the_accepted_ranges() {
    let own = own_broker();
    let kafka = own.as_ref().unwrap_or_else(|| Kafka::shared());
    let probes = Probes::on_free_port();
    let draft =
        TopologyBuilder::new(kafka, PARTITIONS)
            .tiers(&["1s"])
            .fail("fails", Some(1), "transient");
    let draft = draft.listen(probes.address());
    let topology = draft.create(kafka);
    let text = draft.text(kafka);
    let pipeline = topology.pipelines.first().unwrap();
    let process = Binary::run(&text, 0);
    for round in 1..=5 {
        write(kafka, pipeline, (round - 1) * 40..round * 40);
        eventually("all are handled", || {
            outputs(kafka, pipeline).len() == round * 40
        });
    }
    write(kafka, pipeline, 200..240);
    eventually("some are handled", || outputs(kafka, pipeline).len() > 200);
    process.kill();
    write(kafka, pipeline, 240..260);
    forget_offsets(kafka, pipeline);

    let (process, log) = Binary::run_captured(&text, 0);
    eventually("both tasks print a command", || hints(&probes).len() == 2);
    let commands = hints(&probes);
    for command in &commands {
        assert!(
            log.contents().contains(command),
            "{command}\n{}",
            log.contents()
        );
    }
    let confirmed: Vec<String> = commands
        .iter()
        .map(|command| confirmation(&text, command))
        .collect();
    assert!(
        probes.responds_with("/ready", 200, "positions-stale"),
        "a restart would not help"
    );
    eventually("the blocked time is counted", || {
        let metrics = probes
            .ask("/metrics")
            .map(|response| response.text)
            .unwrap_or_default();
        let blocked = metrics
            .lines()
            .find(|line| line.contains("by=\"positions-stale\""));
        blocked.is_some_and(|line| !line.ends_with(" 0"))
    });
    let before = outputs(kafka, pipeline);
    write(kafka, pipeline, 260..280);

    let accepted: Vec<OffsetRange> = commands
        .iter()
        .flat_map(|command| ranges(command))
        .collect();
    assert_a_shorter_range_is_refused(&text, &commands[0]);
    assert_eq!(
        outputs(kafka, pipeline),
        before,
        "nothing is repeated before it is accepted"
    );

    for (left, command) in [(1, &confirmed[0]), (0, &confirmed[1])] {
        let (code, stdout, stderr) = run_command(&text, command);
        assert_eq!(code, Some(0), "{stdout}{stderr}");
        eventually("the task is no longer blocked", || {
            hints(&probes).len() == left
        });
        let (code, stdout, _) = run_command(&text, command);
        assert_eq!(code, Some(1), "a second run is refused: {stdout}");
    }
    assert!(
        accepted.iter().any(|range| range.topic != pipeline.source),
        "the ranges include a tier: {accepted:?}"
    );
    let repeated = accepted.iter().flat_map(|range| within(kafka, range));
    let mut expected: Vec<usize> = before.into_iter().chain(repeated).chain(260..280).collect();
    expected.sort_unstable();
    eventually("everything is handled", || {
        outputs(kafka, pipeline).len() >= expected.len()
    });
    assert_eq!(process.end().code(), Some(0));

    let process = Binary::run(&text, 0);
    write(kafka, pipeline, 280..300);
    expected.extend(280..300);
    eventually("the restarted process resumes without a command", || {
        outputs(kafka, pipeline).contains(&299)
    });
    eventually("all records are handled", || {
        outputs(kafka, pipeline).len() >= expected.len()
    });
    assert!(hints(&probes).is_empty());
    assert_eq!(process.end().code(), Some(0));
    assert_eq!(outputs(kafka, pipeline), expected);
    let mut all = expected;
    all.dedup();
    assert_eq!(all, (0..300).collect::<Vec<_>>(), "none is lost");
}

/// Runs a printed command as a dry run, and returns the command that applies it.
fn confirmation(text: &str, command: &str) -> String {
    let (code, stdout, stderr) = run_command(text, command);
    assert_eq!(code, Some(0), "{stdout}{stderr}");
    let next = stdout
        .lines()
        .find_map(|line| line.strip_prefix("next: "))
        .expect("a next command");
    // Each command in this test gets its own topology file.
    let (command, file) = next.split_once(" -f ").expect("it names the file");
    assert!(file.ends_with(" --yes"), "{next}");
    format!("{command} --yes")
}

fn assert_a_shorter_range_is_refused(text: &str, command: &str) {
    let first = ranges(command);
    let shorter = OffsetRange {
        to: redrive_core::record::position::Offset(first[0].to.0 - 1),
        ..first[0].clone()
    };
    let wrong = command.replace(&first[0].to_string(), &shorter.to_string());
    let (code, stdout, stderr) = run_command(text, &format!("{wrong} --yes"));
    assert_eq!(code, Some(1), "{stdout}{stderr}");
    assert!(
        stdout.contains("refused") && stdout.contains(command),
        "{stdout}"
    );
}
