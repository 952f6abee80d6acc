//! Runs the current test again in a child process, so that its handler can crash.

use std::process::{Command, Stdio};
use std::{env, thread};

use redrive::{Shutdown, run};
use redrive_handler::{Handler, Handlers};
use redrive_topology::environment::Process as Environment;
use redrive_topology::model::Topology;

use crate::binary::{Binary, CapturedLog};

/// The name of the child's handler in the topology.
pub(crate) const HANDLER: &str = "test";
/// The environment variable with the topology text. It is set only in the child.
const TOPOLOGY: &str = "REDRIVE_TEST_TOPOLOGY";

/// Builds a command that runs the calling test, whose name is the thread's name. Core dumps are
/// disabled.
pub(crate) fn this_test() -> Command {
    let mut command = Command::new("sh");
    command
        .args(["-c", "ulimit -c 0; exec \"$0\" \"$@\""])
        .arg(env::current_exe().unwrap());
    command.args([
        "--exact",
        thread::current().name().expect("the test's name"),
        "--nocapture",
    ]);
    command.stdin(Stdio::null()).stdout(Stdio::null());
    command
}

/// Starts the child and captures its stderr. The test must begin with [`work_if_child`].
pub(crate) fn start(topology: &str) -> (Binary, CapturedLog) {
    let (words, stderr) = CapturedLog::capture();
    (
        Binary::spawn(this_test().env(TOPOLOGY, topology).stderr(stderr), None),
        words,
    )
}

/// In the child, runs redrive with `handler` and then exits. In the parent, returns at once.
pub(crate) fn work_if_child(handler: impl Handler) {
    let Some(text) = env::var_os(TOPOLOGY) else {
        return;
    };
    tracing_subscriber::fmt()
        .with_writer(std::io::stderr)
        .init();
    let topology = Topology::compile(text.to_str().unwrap(), "test.toml", &Environment);
    let topology = topology.unwrap_or_else(|problems| panic!("{problems}"));
    let handlers = Handlers::new().with(HANDLER, handler);
    let shutdown = Shutdown::on_signals().unwrap();
    run(&topology.into(), &handlers, "a", &shutdown).unwrap_or_else(|error| panic!("{error}"));
    std::process::exit(0);
}
