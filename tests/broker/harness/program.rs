//! The running test once more, in a process of its own: a program that may die.

use std::process::{Command, Stdio};
use std::{env, thread};

use redrive::runtime::{Shutdown, run};
use redrive_handler::{Handler, Handlers};
use redrive_topology::environment::Process as Environment;
use redrive_topology::model::Topology;

use crate::binary::{Binary, Words};

/// The name by which a topology asks for the program's handler.
pub(crate) const HANDLER: &str = "test";
/// The text of the child's topology; what has it is the child.
const TOPOLOGY: &str = "REDRIVE_TEST_TOPOLOGY";

/// Runs the test that calls this on its own thread, which bears its name. An abort leaves no core file.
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

/// Starts the child of a test that begins with [`work_if_child`], and keeps what it says.
pub(crate) fn start(topology: &str) -> (Binary, Words) {
    let (words, stderr) = Words::kept();
    (
        Binary::spawn(this_test().env(TOPOLOGY, topology).stderr(stderr), None),
        words,
    )
}

/// In the child: works as a program with a handler of its own does, and ends the process.
pub(crate) fn work_if_child(handler: impl Handler) {
    let Some(text) = env::var_os(TOPOLOGY) else {
        return;
    };
    tracing_subscriber::fmt()
        .with_writer(std::io::stderr)
        .init();
    let topology = Topology::compile(text.to_str().unwrap(), "test.toml", &Environment);
    let topology = topology.unwrap_or_else(|problems| panic!("{problems}"));
    let (handlers, shutdown) = (
        Handlers::new().with(HANDLER, handler),
        Shutdown::on_signals().unwrap(),
    );
    run(&topology, &handlers, "a", &shutdown).unwrap_or_else(|error| panic!("{error}"));
    std::process::exit(0);
}
