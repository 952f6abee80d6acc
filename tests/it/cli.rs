//! The command line as scripts see it: exit codes, stdout and stderr.

use std::io::Write;
use std::path::PathBuf;
use std::process::{Command, Output, Stdio};

use tempfile::TempDir;

const TOPOLOGY: &str = r#"
edition = 2
app = "shop"
[kafka]
bootstrap = ["127.0.0.1:1"]
[http]
listen = "127.0.0.1:0"
[pipeline.payments]
source = "payments"
start = "earliest"
[pipeline.payments.handler.rust]
name = "payments"
[pipeline.payments.retry]
tiers = ["5s"]
"#;

/// Configures fail points, if the build has them.
const FAIL_POINT: &str = "REDRIVE_FAIL_POINT";

pub(crate) fn redrive(arguments: &[&str]) -> Command {
    let mut command = Command::new(env!("CARGO_BIN_EXE_redrive"));
    command.args(arguments).stdin(Stdio::null());
    for name in [
        "REDRIVE_TOPOLOGY",
        "REDRIVE_INSTANCE",
        "REDRIVE_LOG_LEVEL",
        "REDRIVE_LOG_FORMAT",
        FAIL_POINT,
    ] {
        command.env_remove(name);
    }
    command
}

/// Exit code, stdout, stderr.
pub(crate) fn ended(command: &mut Command) -> (i32, String, String) {
    let Output {
        status,
        stdout,
        stderr,
    } = command.output().unwrap();
    let text = |bytes| String::from_utf8(bytes).unwrap();
    (status.code().unwrap(), text(stdout), text(stderr))
}

pub(crate) fn file(text: &str) -> (TempDir, PathBuf) {
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("topology.toml");
    std::fs::File::create(&path)
        .unwrap()
        .write_all(text.as_bytes())
        .unwrap();
    (folder, path)
}

#[test]
fn topics_apply_refuses_another_app_than_the_deployed_one() {
    let (_folder, path) = file(TOPOLOGY);
    let mut command = redrive(&["topics", "apply", "-f", path.to_str().unwrap()]);
    let (code, _, stderr) = ended(command.env("REDRIVE_DEPLOYED_APP", "store"));
    assert_eq!(code, 2);
    assert!(stderr.contains("keep `app = \"store\"`"), "{stderr}");
}

#[test]
fn a_usage_error_exits_with_2_and_prints_nothing_on_stdout() {
    for arguments in [
        &[][..],
        &["frobnicate"],
        &["run", "--instance", "first"],
        &["check", "--output", "xml"],
    ] {
        let (code, stdout, stderr) = ended(&mut redrive(arguments));
        assert_eq!((code, stdout.as_str()), (2, ""), "{arguments:?}");
        assert!(!stderr.is_empty(), "{arguments:?}");
    }
}

#[test]
fn a_failure_is_explained_for_every_pipeline_or_the_one_that_is_named() {
    let example = concat!(env!("CARGO_MANIFEST_DIR"), "/topology/payments.toml");
    let explain = |more: &[&str]| ended(redrive(&["check", "-f", example, "--explain"]).args(more));
    let (code, stdout, _) = explain(&["status=429 retry-after=90"]);
    assert_eq!(
        (code, stdout.matches("class        throttled").count()),
        (0, 2),
        "{stdout}"
    );
    let (_, stdout, _) = explain(&["success", "--pipeline", "receipts"]);
    assert_eq!(
        stdout,
        "pipeline receipts\n  success      the record is done\n"
    );
    for bad in [&["status=soon"][..], &["timeout", "--pipeline", "none"]] {
        let (code, stdout, stderr) = explain(bad);
        assert_eq!(
            (code, stdout.as_str(), stderr.contains("\nhint: ")),
            (2, "", true),
            "{stderr}"
        );
    }
}

#[test]
fn help_goes_to_stdout() {
    for arguments in [
        &["--help"][..],
        &["run", "--help"],
        &["topics", "apply", "--help"],
    ] {
        let (code, stdout, stderr) = ended(&mut redrive(arguments));
        assert_eq!((code, stderr.as_str()), (0, ""), "{arguments:?}");
        assert!(stdout.contains("--file <FILE>"), "{stdout}");
    }
}

#[test]
fn version_lists_the_kafka_client_features() {
    let (code, stdout, _) = ended(&mut redrive(&["version"]));
    assert_eq!(
        (code, stdout),
        (0, format!("redrive {}\n", env!("CARGO_PKG_VERSION")))
    );

    let (code, stdout, _) = ended(&mut redrive(&["version", "--features"]));
    assert_eq!(code, 0);
    let mut expected = vec!["client librdkafka 2.16.0", "zstd yes"];
    if cfg!(feature = "tls") {
        expected.extend(["tls yes", "sasl-plain yes", "sasl-scram yes"]);
    }
    expected.push(match cfg!(feature = "oidc") {
        true => "oauthbearer-oidc yes",
        false => "oauthbearer-oidc no (built without feature `oidc`)",
    });
    for line in expected {
        assert!(
            stdout.lines().any(|found| found == line),
            "`{line}` in\n{stdout}"
        );
    }
}

#[test]
fn a_command_needs_a_topology_file() {
    for command in [&["check"][..], &["run"], &["topics", "plan"]] {
        let (code, stdout, stderr) = ended(&mut redrive(command));
        assert_eq!((code, stdout.as_str()), (2, ""), "{command:?}");
        assert_eq!(
            stderr,
            "error: no topology file given\nhint: pass -f FILE, or set REDRIVE_TOPOLOGY\n"
        );
    }
}

#[test]
fn the_file_may_be_given_before_or_after_the_command_or_in_the_environment() {
    let (_folder, path) = file(TOPOLOGY);
    let path = path.to_str().unwrap();
    let ways = [
        ended(&mut redrive(&["-f", path, "check"])),
        ended(&mut redrive(&["check", "--file", path])),
        ended(redrive(&["check"]).env("REDRIVE_TOPOLOGY", path)),
    ];
    for (code, stdout, stderr) in ways {
        assert_eq!((code, stderr.as_str()), (0, ""));
        assert!(stdout.contains("shop.payments.retry.5s"), "{stdout}");
    }
}

#[test]
fn an_invalid_file_makes_every_command_exit_with_2_and_print_diagnostics() {
    let (_folder, path) = file(&TOPOLOGY.replace("start =", "strat ="));
    let path = path.to_str().unwrap();
    for command in [&["check"][..], &["run"], &["topics", "plan"]] {
        let (code, stdout, stderr) = ended(redrive(command).env("REDRIVE_TOPOLOGY", path));
        assert_eq!((code, stdout.as_str()), (2, ""), "{command:?}");
        assert!(
            stderr.contains("strat") && stderr.contains("topology.toml:"),
            "{stderr}"
        );
    }
}

#[test]
fn run_rejects_an_unusable_configuration_before_it_connects() {
    let (_folder, path) = file(TOPOLOGY);
    let path = path.to_str().unwrap();
    let (code, stdout, stderr) = ended(&mut redrive(&["run", "-f", path]));
    assert_eq!((code, stdout.as_str()), (2, ""));
    assert!(
        stderr.contains("error: no handler is registered as `payments`\nhint: "),
        "{stderr}"
    );

    let (code, _, stderr) = ended(&mut redrive(&[
        "run",
        "-f",
        path,
        "--log-level",
        "loud=very",
    ]));
    assert_eq!(code, 2);
    assert!(
        stderr.starts_with("error: `loud=very` is not a valid log level: "),
        "{stderr}"
    );
}

#[test]
fn a_log_in_json_ends_with_its_error_in_json() {
    let (_folder, path) = file(TOPOLOGY);
    let (code, _, stderr) = ended(redrive(&["run", "--log-format", "json", "-f"]).arg(path));
    let line: serde_json::Value = serde_json::from_str(&stderr).expect(&stderr);
    assert_eq!(
        (code, line["level"].as_str(), line["exit_code"].as_i64()),
        (2, Some("ERROR"), Some(2))
    );
    assert!(
        line["detail"]
            .as_str()
            .unwrap()
            .starts_with("no handler is registered"),
        "{line}"
    );
}

#[test]
fn a_closed_stdout_pipe_is_not_an_error() {
    let mut child = redrive(&["version", "--features"])
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .unwrap();
    drop(child.stdout.take());
    let output = child.wait_with_output().unwrap();
    assert_eq!(
        (output.status.code(), output.stderr.as_slice()),
        (Some(0), &b""[..])
    );
}

#[test]
fn an_invalid_fail_point_is_rejected_only_in_builds_with_fail_points() {
    let (_folder, path) = file(TOPOLOGY);
    let mut command = redrive(&["run", "-f"]);
    let (code, _, stderr) = ended(command.arg(path).env(FAIL_POINT, "after-beginn:3=kill"));
    assert_eq!(code, 2, "{stderr}");
    let refused =
        stderr.contains("there is no fail point `after-beginn`") && stderr.contains("after-begin,");
    assert_eq!(refused, cfg!(feature = "fail-points"), "{stderr}");
    assert_eq!(stderr.contains(FAIL_POINT), refused, "{stderr}");
}

#[test]
fn an_invalid_resume_request_exits_with_2_and_a_reason() {
    let (_folder, path) = file(TOPOLOGY);
    let path = path.to_str().unwrap();
    for (arguments, why) in [
        (
            &["--accept-repeats", "payments/0/9"][..],
            "expected `topic/partition/from-to`",
        ),
        (
            &["--accept-repeats", "payments/0/9-9"],
            "expected `topic/partition/from-to`",
        ),
        (
            &["--accept-repeats", "orders/0/0-9"],
            "`payments` reads `payments`, `shop.payments.control`",
        ),
        (
            &["refunds", "--accept-repeats", "payments/0/0-9"],
            "there is no pipeline `refunds`",
        ),
        (
            &["--accept-repeats", "payments/0/0-9", "--by", ""],
            "`--by` takes",
        ),
        (
            &[
                "--accept-repeats",
                "payments/0/0-9",
                "--by",
                "ada",
                "--ticket",
                "a\tb",
            ],
            "`--ticket` takes",
        ),
        (&["--accept-repeats", "payments/0/0-9"], "no operator name"),
        (&[], "no operator name"),
        (&["--accept-repeats"], "--accept-repeats"),
    ] {
        let mut command = redrive(&[&["resume", "-f", path, "--yes"][..], arguments].concat());
        let (code, stdout, stderr) = ended(command.env_remove("USER"));
        assert_eq!((code, stdout.as_str()), (2, ""), "{arguments:?} {stderr}");
        assert!(stderr.contains(why), "{arguments:?} {stderr}");
    }
}

#[test]
fn resume_without_yes_is_a_dry_run_that_contacts_no_broker() {
    let (_folder, path) = file(TOPOLOGY);
    let ranges = [
        "--accept-repeats",
        "payments/1/0-9",
        "--accept-repeats",
        "shop.payments.retry.5s/0/3-4",
    ];
    let arguments = [&["resume", "-f", path.to_str().unwrap()][..], &ranges].concat();
    let (code, stdout, stderr) = ended(redrive(&arguments).env("USER", "ada"));
    assert_eq!((code, stderr.as_str()), (0, ""));
    let lines: Vec<&str> = stdout.lines().collect();
    assert_eq!(
        lines,
        [
            "task 0  would send: accept-repeats shop.payments.retry.5s/0/3-4  (by ada)",
            "task 1  would send: accept-repeats payments/1/0-9  (by ada)",
            &format!(
                "next: redrive resume payments --accept-repeats payments/1/0-9 --accept-repeats \
             shop.payments.retry.5s/0/3-4 --by=ada -f {} --yes",
                path.display()
            ),
        ]
    );
}

#[test]
fn the_dry_run_of_pause_and_resume_ends_with_the_whole_command() {
    let (_folder, path) = file(TOPOLOGY);
    let path = path.to_str().unwrap();
    for command in ["pause", "resume"] {
        let told = ended(&mut redrive(&[
            command, "-f", path, "--by", "ada l", "--ticket", "OPS-1",
        ]));
        let expected = format!(
            "would send `{command}` to every task of `payments`  (by ada l)\n\
             next: redrive {command} payments --by='ada l' --ticket=OPS-1 -f {path} --yes\n"
        );
        assert_eq!(told, (0, expected, String::new()));
    }
}

#[test]
fn an_invalid_request_id_is_bad_input() {
    let (_folder, path) = file(TOPOLOGY);
    for id in ["x", "1-2", "1-zz-3", "../1-2-3", "-1-2-3"] {
        let (code, _, stderr) = ended(&mut redrive(&[
            "answer",
            "-f",
            path.to_str().unwrap(),
            "--pipeline",
            "payments",
            "--",
            id,
        ]));
        assert_eq!(code, 2, "{id}");
        assert!(stderr.contains("not a request id"), "{id}: {stderr}");
    }
}

/// A guard, so that keys have state to look up.
const COUNTING: &str = "[pipeline.payments.order]\nguard = \"contiguous\"\nversion = { header = \"rev\" }\ngap-timeout = \"1m\"\n";

#[test]
fn an_invalid_versions_query_exits_with_2_and_a_reason() {
    let (_folder, plain) = file(&format!(
        "{TOPOLOGY}[pipeline.payments.order]\nguard = 'none'\n"
    ));
    let (_other_folder, counting) = file(&format!("{TOPOLOGY}{COUNTING}"));
    let order = "[pipeline.payments.order]\nguard = \"latest\"\nversion = { header = \"rev\" }\n";
    let (_third_folder, latest) = file(&format!("{TOPOLOGY}{order}"));
    for (path, arguments, why) in [
        (
            &plain,
            &["order-7"][..],
            "`payments` has no per-key state\nhint: its `order` is",
        ),
        (&plain, &["verify"], "has no per-key state"),
        (
            &counting,
            &["order-7", "--pipeline", "refunds"],
            "there is no pipeline `refunds`",
        ),
        (
            &counting,
            &["%%", "--base64"],
            "the key is not valid base64",
        ),
        (&counting, &[], "<KEY>"),
        (&counting, &["skip", "order-7"], "--to"),
        (&counting, &["skip", "order-7", "--to", "x"], "--to"),
        (
            &counting,
            &["skip", "order-7", "--to", "7", "--by", ""],
            "`--by` takes",
        ),
        (
            &latest,
            &["skip", "order-7", "--to", "7", "--by", "ada"],
            "`payments` has no version gaps to skip\nhint: ",
        ),
        (&counting, &["ls"], "no keys selected"),
        (
            &counting,
            &["--pipeline", "refunds", "ls", "--held"],
            "there is no pipeline `refunds`",
        ),
        (
            &counting,
            &["ls", "--held", "--pipeline", "refunds"],
            "there is no pipeline `refunds`",
        ),
    ] {
        let start = ["versions", "-f", path.to_str().unwrap()];
        let (code, stdout, stderr) = ended(&mut redrive(&[&start[..], arguments].concat()));
        assert_eq!((code, stdout.as_str()), (2, ""), "{arguments:?} {stderr}");
        assert!(stderr.contains(why), "{arguments:?} {stderr}");
    }
}

#[test]
fn a_time_without_a_zone_is_noted_as_utc() {
    // The note comes before the topology is read, so no broker is needed.
    let said = |time| {
        ended(&mut redrive(&[
            "dlq",
            "ls",
            "-f",
            "missing.toml",
            "--until",
            time,
        ]))
        .2
    };
    let note = "note: --until has no time zone; assuming UTC: 2026-12-26T10:00:00.000Z\n";
    assert!(said("2026-12-26 10:00").starts_with(note));
    assert!(!said("2026-12-26 10:00 UTC").contains("note:"));
}

#[test]
fn enumerated_values_are_case_insensitive() {
    let (code, out, _) = ended(&mut redrive(&[
        "check",
        "-f",
        "topology/minimal.toml",
        "--output",
        "JSON",
    ]));
    assert_eq!((code, out.starts_with('{')), (0, true), "{out}");
}

#[cfg(feature = "tls")]
#[test]
fn check_and_run_refuse_a_login_that_this_build_cannot_perform() {
    let folder = TempDir::new().unwrap();
    let file = folder.path().join("topology.toml");
    for (mechanism, problem, hint) in [
        #[cfg(not(feature = "aws"))]
        (
            "'sasl.mechanism' = 'AWS_MSK_IAM'",
            "does not support the SASL mechanism `AWS_MSK_IAM`",
            "the Cargo feature `aws`",
        ),
        (
            "'sasl.mechanism' = 'GSSAPI'",
            "(Kerberos)",
            "use a listener with SASL/SCRAM",
        ),
        (
            "'sasl.mechanism' = 'OAUTHBEARER'",
            "has no token source",
            "`sasl.oauthbearer.method`",
        ),
        (
            "'sasl.mechanism' = 'plain'",
            "unknown SASL mechanism `plain`",
            "`PLAIN`",
        ),
        ("", "`sasl.mechanism` is not set", "`PLAIN`"),
    ] {
        let topology = TOPOLOGY.replace("rust]\nname = \"payments\"", "passthrough]");
        let login = format!("[kafka.properties]\n'security.protocol' = 'SASL_SSL'\n{mechanism}");
        std::fs::write(&file, topology + &login).unwrap();
        for command in ["check", "run"] {
            let (code, _, stderr) = ended(redrive(&[command, "-f"]).arg(&file));
            let (message, next_step) = stderr.split_once("hint: ").unwrap_or((&stderr, ""));
            assert_eq!(code, 2, "{command}: {stderr}");
            assert!(
                message.contains(problem) && next_step.contains(hint),
                "{command}: {stderr}"
            );
        }
    }
}
