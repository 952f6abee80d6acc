//! The binary, run as users run it.

use std::io::Write;
use std::os::unix::process::ExitStatusExt;
use std::process::{Child, Command, ExitStatus, Stdio};

use redrive_kafka::fail_point::VARIABLE;
use redrive_testkit::process::{Process, log_tail, status_kib};
use tempfile::NamedTempFile;

use crate::process::eventually;

const SIGKILL: i32 = 9;

/// A running `redrive run`. Dropped, it is killed.
#[derive(Debug)]
pub(crate) struct Binary {
    process: Process,
    topology: Option<NamedTempFile>,
}

impl Binary {
    /// Starts it on the text of a topology on which it cannot work: its exit code, and what it says.
    pub(crate) fn fails(topology: &str) -> (Option<i32>, String) {
        let words = NamedTempFile::new().expect("a file");
        let mut process = Self::run_with(
            topology,
            0,
            &[],
            words.reopen().expect("the same file").into(),
        );
        let code = process.wait().code();
        (
            code,
            std::fs::read_to_string(words.path()).expect("what it said"),
        )
    }

    /// Starts it on the text of a topology.
    pub(crate) fn run(topology: &str, instance: u32) -> Self {
        Self::run_with(topology, instance, &[], Stdio::inherit())
    }

    /// As [`Self::run`], with orders at fail points.
    pub(crate) fn run_to(topology: &str, instance: u32, orders: &str) -> Self {
        Self::run_with(topology, instance, &[(VARIABLE, orders)], Stdio::inherit())
    }

    /// Starts it on the text of a topology, and keeps what it says.
    pub(crate) fn heard(topology: &str, instance: u32) -> (Self, Words) {
        Self::heard_with(topology, instance, "warn", &[])
    }

    /// As [`Self::heard`], with orders at fail points; it says more.
    pub(crate) fn heard_to(topology: &str, instance: u32, orders: &str) -> (Self, Words) {
        Self::heard_with(topology, instance, "info", &[(VARIABLE, orders)])
    }

    /// As [`Self::heard`], at this level and with these variables.
    pub(crate) fn heard_with(
        topology: &str,
        instance: u32,
        level: &str,
        variables: &[(&str, &str)],
    ) -> (Self, Words) {
        let (words, stderr) = Words::kept();
        (
            Self::run_at(level, topology, instance, variables, stderr),
            words,
        )
    }

    /// Starts it on the text of a topology, with a calendar that is `skew` milliseconds ahead.
    pub(crate) fn run_ahead(topology: &str, instance: u32, skew: i64) -> Self {
        Self::run_with(
            topology,
            instance,
            &[("REDRIVE_CLOCK_SKEW_MS", &skew.to_string())],
            Stdio::inherit(),
        )
    }

    /// Whether it has ended, and how.
    pub(crate) fn ended(&mut self) -> Option<ExitStatus> {
        self.process.try_wait().expect("look at the process")
    }

    fn run_with(topology: &str, instance: u32, variables: &[(&str, &str)], stderr: Stdio) -> Self {
        Self::run_at("warn", topology, instance, variables, stderr)
    }

    fn run_at(
        level: &str,
        topology: &str,
        instance: u32,
        variables: &[(&str, &str)],
        stderr: Stdio,
    ) -> Self {
        let arguments = [
            "run",
            "--log-level",
            level,
            "--instance",
            &instance.to_string(),
        ];
        Self::start(&arguments, topology, variables, stderr)
    }

    /// Starts `redrive page` on the text of a topology.
    pub(crate) fn page(topology: &str, listen: &str) -> Self {
        Self::start(
            &["page", "--listen", listen],
            topology,
            &[],
            Stdio::inherit(),
        )
    }

    fn start(
        arguments: &[&str],
        topology: &str,
        variables: &[(&str, &str)],
        stderr: Stdio,
    ) -> Self {
        let mut file = NamedTempFile::new().expect("a file");
        file.write_all(topology.as_bytes())
            .expect("write the topology");
        let mut command = Command::new(env!("CARGO_BIN_EXE_redrive"));
        command
            .args(arguments)
            .arg("-f")
            .arg(file.path())
            .envs(variables.iter().copied());
        Self::spawn(command.stdin(Stdio::null()).stderr(stderr), Some(file))
    }

    /// Starts any program; the file stays as long as that does.
    pub(crate) fn spawn(command: &mut Command, topology: Option<NamedTempFile>) -> Self {
        Self {
            process: Process::spawn(command).expect("start the process"),
            topology,
        }
    }

    /// The process id.
    pub(crate) fn id(&self) -> u32 {
        self.process.id()
    }

    /// The memory it holds, in bytes, as Linux counts it; 0 before it is known.
    pub(crate) fn memory(&self) -> u64 {
        self.bytes("VmRSS:")
    }

    /// The same without its code, whose size depends on the build.
    pub(crate) fn allocated(&self) -> u64 {
        self.bytes("RssAnon:")
    }

    fn bytes(&self, field: &str) -> u64 {
        let kib = status_kib(self.id(), field).expect("read what Linux tells of the process");
        u64::from(kib.unwrap_or(0)) << 10
    }

    /// Ends it by SIGKILL.
    pub(crate) fn kill(mut self) {
        self.process.kill().expect("kill");
    }

    /// Stops it where it is, as if all its threads were never scheduled.
    pub(crate) fn freeze(&self) {
        self.process.suspend().expect("send SIGSTOP");
    }

    /// Lets it go on after [`Self::freeze`].
    pub(crate) fn thaw(&self) {
        self.process.resume().expect("send SIGCONT");
    }

    /// Puts this text into its topology file, and tells it so.
    pub(crate) fn reload(&self, topology: &str) {
        std::fs::write(self.topology.as_ref().expect("it has a file"), topology)
            .expect("write the topology");
        self.process.reload().expect("send SIGHUP");
    }

    /// Tells it to end and does not wait.
    pub(crate) fn tell_to_end(&self) {
        self.process.terminate().expect("send SIGTERM");
    }

    /// Tells it to end and waits.
    pub(crate) fn end(mut self) -> ExitStatus {
        self.tell_to_end();
        self.wait()
    }

    /// Waits until it ends, and says whether SIGKILL did that.
    pub(crate) fn was_killed(&mut self) -> bool {
        self.wait().signal() == Some(SIGKILL)
    }

    /// Whether it runs.
    pub(crate) fn runs(&mut self) -> bool {
        self.ended().is_none()
    }

    /// Waits until it ends.
    pub(crate) fn wait(&mut self) -> ExitStatus {
        self.process
            .wait()
            .unwrap_or_else(|error| panic!("{error:#}"))
    }
}

/// What a process says.
#[derive(Debug)]
pub(crate) struct Words(NamedTempFile);

impl Words {
    /// None yet, and where a process is to say them.
    pub(crate) fn kept() -> (Self, Stdio) {
        let words = NamedTempFile::new().expect("a file");
        let stderr = words.reopen().expect("the same file").into();
        (Self(words), stderr)
    }

    /// What it has said so far.
    pub(crate) fn said(&self) -> String {
        std::fs::read_to_string(self.0.path()).expect("what it said")
    }
}

/// A test that fails shows the end of the log, also if it only timed out.
impl Drop for Words {
    fn drop(&mut self) {
        if std::thread::panicking() {
            for line in log_tail(self.0.path(), 30) {
                println!("{line}");
            }
        }
    }
}

/// Waits, within bounds, until a child has ended.
pub(crate) fn ended(child: &mut Child) -> ExitStatus {
    let mut status = None;
    eventually("the process ends", || {
        status = child.try_wait().expect("look at the process");
        status.is_some()
    });
    status.expect("it has ended")
}
