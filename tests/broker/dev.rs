//! Tests `redrive dev`. The tests that start its broker are in `soak`.

use std::fs::{self, File};
use std::net::TcpListener;
use std::os::unix::fs::PermissionsExt;
use std::path::PathBuf;
use std::process::{Command, Stdio};

use redrive_testkit::process::Process;
use redrive_testkit::wait::eventually;

/// Nothing resolves the variables, so `dev` works only if it ignores the connection settings.
const HEAD: &str = "edition = 2
app = 'shop'
http.listen = '0.0.0.0:0'
defaults.topics.replication = 3
kafka.bootstrap = [{ env = 'REDRIVE_TEST_UNSET' }]
kafka.properties.'sasl.password' = { env = 'REDRIVE_TEST_UNSET' }
[pipeline.orders]
source = 'orders'
start = 'latest'
output = 'done'
";
const PASSTHROUGH: &str = "retry.tiers = ['5s']\nhandler.passthrough = {}\n";

/// The working directory of one `redrive dev`.
struct Project(tempfile::TempDir);

impl Project {
    fn new(pipeline: &str) -> Self {
        let project = Self(tempfile::tempdir().unwrap());
        fs::create_dir(project.path("tmp")).unwrap();
        fs::write(project.path("shop.toml"), format!("{HEAD}{pipeline}")).unwrap();
        project
    }

    fn path(&self, name: &str) -> PathBuf {
        self.0.path().join(name)
    }

    fn read(&self, name: &str) -> String {
        fs::read_to_string(self.path(name)).unwrap_or_default()
    }

    /// Puts a shell script first on the PATH.
    fn replace_program(&self, name: &str, script: &str) {
        // A child writes it: a descriptor of this process could leak into another test's child and
        // make the file busy.
        let write = "printf '#!/bin/sh\\n%s\\n' \"$2\" >\"$1\"";
        let mut shell = Command::new("sh");
        shell
            .args(["-c", write, "sh"])
            .arg(self.path(name))
            .arg(script);
        assert!(shell.status().unwrap().success());
        fs::set_permissions(self.path(name), fs::Permissions::from_mode(0o755)).unwrap();
    }

    fn start(&self, arguments: &[&str], stdin: impl Into<Stdio>) -> Process {
        let mut path = self.0.path().as_os_str().to_owned();
        path.push(":");
        path.push(std::env::var_os("PATH").unwrap());
        let mut command = Command::new(env!("CARGO_BIN_EXE_redrive"));
        command
            .args(["dev", "-f", "shop.toml"])
            .args(arguments)
            .current_dir(&self.0)
            .env("PATH", path)
            .env("TMPDIR", self.path("tmp"))
            .env("REDRIVE_KAFKA_BOOTSTRAP", "not-an-address")
            .env_remove("USER")
            .stdin(stdin)
            .stdout(File::create(self.path("stdout")).unwrap())
            .stderr(File::create(self.path("stderr")).unwrap());
        Process::spawn(&mut command).unwrap()
    }

    /// Runs to the end of `input`, checks the exit code and the cleanup, and returns stderr.
    #[track_caller]
    fn run(&self, arguments: &[&str], input: &str, code: i32) -> String {
        fs::write(self.path("stdin"), input).unwrap();
        let mut dev = self.start(arguments, File::open(self.path("stdin")).unwrap());
        let status = dev
            .wait_timeout(std::time::Duration::from_secs(300))
            .unwrap();
        let stderr = self.read("stderr");
        assert_eq!(
            status.and_then(|status| status.code()),
            Some(code),
            "{stderr}"
        );
        assert!(self.is_clean());
        stderr
    }

    fn is_clean(&self) -> bool {
        fs::read_dir(self.path("tmp")).unwrap().next().is_none()
    }

    /// Whether the process whose ID is in this file runs. A zombie does not.
    fn is_running(&self, pid_file: &str) -> bool {
        let mut ps = Command::new("ps");
        let state = ps
            .args(["-o", "stat=", "-p", self.read(pid_file).trim()])
            .output()
            .unwrap()
            .stdout;
        !state.is_empty() && !state.contains(&b'Z')
    }
}

/// A handler command that starts a process of its own.
const WITH_CHILD: [&str; 4] = ["--", "sh", "-c", "sleep 600 & echo $! >child.pid; wait"];

#[test]
fn without_java_or_docker_it_names_both_and_installs_nothing() {
    let project = Project::new(PASSTHROUGH);
    project.replace_program("java", "echo 'openjdk version \"11.0.2\"' >&2");
    project.replace_program("docker", "exit 1");
    project.replace_program("apt-get", "touch installed; exit 1");
    let stderr = project.run(&[], "", 1);
    assert!(
        stderr.contains("needs Java 17 or later and Maven (mvn), or a running Docker engine\n"),
        "{stderr}"
    );
    assert!(!project.path("installed").exists());
}

#[test]
fn invalid_input_is_reported_before_kafka_starts() {
    let taken = TcpListener::bind("127.0.0.1:0").unwrap();
    let http = format!(
        "retry.tiers = ['5s']\nhandler.http.url = 'http://{}/'",
        taken.local_addr().unwrap()
    );
    let two = format!("{PASSTHROUGH}[pipeline.b]\nsource = 'b'\nstart = 'latest'\n{PASSTHROUGH}");
    let cases: [(&str, &[&str], &str); 5] = [
        (
            "handler.passthrough = {}\nretry.tiers = ['soon']",
            &[],
            "shop.toml:12:",
        ),
        (
            "retry.tiers = ['5s']\nhandler.rust.name = 'a'",
            &[],
            "has a Rust handler",
        ),
        (&two, &[], "--pipeline orders or --pipeline b"),
        (
            PASSTHROUGH,
            &["--", "./missing"],
            "cannot start the handler command `./missing`",
        ),
        (&http, &["--", "true"], "is already in use"),
    ];
    for (pipeline, arguments, expected) in cases {
        let stderr = Project::new(pipeline).run(arguments, "", 2);
        assert!(stderr.contains(expected), "{stderr}");
        assert!(
            !stderr.contains("starting") && !stderr.contains("UNSET"),
            "{stderr}"
        );
    }
}

#[test]
fn a_signal_during_startup_stops_the_launcher_and_the_handler() {
    let project = Project::new(PASSTHROUGH);
    project.replace_program("java", "echo $$ >java.pid; exec sleep 600");
    let dev = project.start(&WITH_CHILD, Stdio::null());
    let files = ["java.pid", "child.pid"];
    eventually("both processes run", || {
        files.iter().all(|file| project.is_running(file))
    });
    assert_eq!(dev.stop().unwrap().code(), Some(1));
    eventually("both processes have stopped", || {
        !files.iter().any(|file| project.is_running(file))
    });
    assert!(project.is_clean());
}

mod soak {
    use super::*;
    use crate::server::{Server, answer};

    /// The outcome lines of one record, without its origin and with single spaces.
    fn outcomes(project: &Project, record: &str) -> Vec<String> {
        let stdout = project.read("stdout");
        let lines = stdout
            .lines()
            .filter_map(|line| line.strip_prefix(&format!("{record}  ")));
        lines
            .map(|line| line.split_whitespace().collect::<Vec<_>>().join(" "))
            .collect()
    }

    #[test]
    fn a_script_retries_one_record_and_replays_a_dead_letter() {
        let runtime = tokio::runtime::Runtime::new().unwrap();
        let server = runtime.block_on(Server::start(
            async |request: crate::server::RecordedRequest| match request.body.as_slice() {
                b"outage" if request.header("redrive-attempt") == Some("1") => {
                    answer(503, &[], b"")
                }
                b"bug" if request.header("redrive-replay-id").is_none() => answer(422, &[], b""),
                b"quiet" => answer(204, &[], b""),
                body => answer(200, &[], body),
            },
        ));
        let project = Project::new(&format!(
            "retry.tiers = ['5s']\nhandler.http.url = '{}'",
            server.url
        ));
        project.run(
            &[],
            "fine\noutage\nbug\nquiet\n/dlq replay --all --yes\n",
            0,
        );

        assert_eq!(outcomes(&project, "orders/0/0"), ["output done: fine"]);
        let [retry, output] = outcomes(&project, "orders/0/1").try_into().unwrap();
        assert!(retry.starts_with("retry retry.5s: http-503"), "{retry}");
        assert_eq!(output, "output done: outage");
        let [dead, output] = outcomes(&project, "orders/0/2").try_into().unwrap();
        assert!(
            dead.starts_with("dead letter case orders/0/2#1: http-422"),
            "{dead}"
        );
        assert_eq!(output, "output done: bug");
        assert_eq!(outcomes(&project, "orders/0/3"), ["success no output"]);
    }

    #[test]
    fn the_end_of_the_input_waits_for_held_records_and_for_downstream_pipelines() {
        let project = Project::new(&format!(
            "{PASSTHROUGH}decode = 'json'
            order = {{ guard = 'contiguous', version = {{ json = '/v' }}, first = 1, gap-timeout = '10m' }}
            [pipeline.next]\nsource = 'done'\nstart = 'latest'\n{PASSTHROUGH}"
        ));
        let input = "a={\"v\":2}\n/lag\na={\"v\":1}\n/lag\na={\"v\":2}\n";
        project.run(&["--pipeline", "orders", "-K", "="], input, 0);

        assert_eq!(
            outcomes(&project, "orders: orders/0/0"),
            [
                "held waits for an earlier record of its key",
                "output done: {\"v\":2}"
            ]
        );
        assert_eq!(
            outcomes(&project, "orders: orders/0/2"),
            ["dropped duplicate"]
        );
        assert_eq!(project.read("stdout").matches("next: done/0/").count(), 2);
    }

    #[test]
    fn sighup_and_sigkill_leave_no_process_and_no_file() {
        for kill in [false, true] {
            let project = Project::new(PASSTHROUGH);
            let mut dev = project.start(&WITH_CHILD, Stdio::piped());
            eventually("dev is ready", || project.read("stderr").contains("Ready."));
            let directory = fs::read_dir(project.path("tmp"))
                .unwrap()
                .next()
                .unwrap()
                .unwrap()
                .path();
            fs::copy(directory.join("node-1/pid"), project.path("broker.pid")).unwrap();
            let files = ["broker.pid", "child.pid"];
            assert!(files.iter().all(|file| project.is_running(file)));
            if kill {
                dev.kill().unwrap();
            } else {
                dev.reload().unwrap();
                eventually("dev has exited", || dev.try_wait().unwrap().is_some());
                assert_eq!(dev.wait().unwrap().code(), Some(1));
                assert!(project.is_clean());
            }
            eventually("nothing is left", || {
                project.is_clean() && !files.iter().any(|file| project.is_running(file))
            });
        }
    }
}
