//! Runs the `redrive` binary of this build. Failures panic.

use std::io::Write;
use std::os::unix::process::ExitStatusExt;
use std::process::{Child, Command, ExitStatus, Stdio};

use redrive_kafka::fail_point::VARIABLE;
use redrive_testkit::process::{Process, log_tail, read_proc, status_kib};
use tempfile::NamedTempFile;

use crate::process::eventually;

const SIGKILL: i32 = 9;
const SIGTERM: i32 = 15;

/// A running process, usually `redrive run`. It is killed on drop.
#[derive(Debug)]
pub(crate) struct Binary {
    process: Process,
    topology: Option<NamedTempFile>,
}

impl Binary {
    /// Runs a topology that must fail, and returns the exit code and stderr.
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

    /// Starts `redrive run` with the topology text.
    pub(crate) fn run(topology: &str, instance: u32) -> Self {
        Self::run_with(topology, instance, &[], Stdio::inherit())
    }

    /// Like [`Self::run`], with fail-point actions.
    pub(crate) fn run_with_fail_points(topology: &str, instance: u32, orders: &str) -> Self {
        Self::run_with(topology, instance, &[(VARIABLE, orders)], Stdio::inherit())
    }

    /// Like [`Self::run`], and captures stderr.
    pub(crate) fn run_captured(topology: &str, instance: u32) -> (Self, CapturedLog) {
        Self::run_captured_with(topology, instance, "warn", &[])
    }

    /// Like [`Self::run_captured`], with fail-point actions and log level `info`.
    pub(crate) fn run_captured_with_fail_points(
        topology: &str,
        instance: u32,
        orders: &str,
    ) -> (Self, CapturedLog) {
        Self::run_captured_with(topology, instance, "info", &[(VARIABLE, orders)])
    }

    /// Like [`Self::run_captured`], with this log level and these environment variables.
    pub(crate) fn run_captured_with(
        topology: &str,
        instance: u32,
        level: &str,
        variables: &[(&str, &str)],
    ) -> (Self, CapturedLog) {
        let (words, stderr) = CapturedLog::capture();
        (
            Self::run_at(level, topology, instance, variables, stderr),
            words,
        )
    }

    /// Like [`Self::run`], with the wall clock `skew` milliseconds ahead.
    pub(crate) fn run_with_clock_skew(topology: &str, instance: u32, skew: i64) -> Self {
        Self::run_with(
            topology,
            instance,
            &[("REDRIVE_CLOCK_SKEW_MS", &skew.to_string())],
            Stdio::inherit(),
        )
    }

    /// The exit status, or `None` if the process is still running.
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

    /// Starts `redrive page` with the topology text.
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

    /// Starts any command, and keeps the topology file until the process is dropped.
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

    /// The resident memory in bytes, or 0 if Linux does not report it yet.
    pub(crate) fn memory(&self) -> u64 {
        self.bytes("VmRSS:")
    }

    /// The resident anonymous memory in bytes. It excludes the code, whose size depends on the
    /// build.
    pub(crate) fn allocated(&self) -> u64 {
        self.bytes("RssAnon:")
    }

    fn bytes(&self, field: &str) -> u64 {
        let kib = status_kib(self.id(), field).expect("read what Linux tells of the process");
        u64::from(kib.unwrap_or(0)) << 10
    }

    /// Sends SIGKILL and waits for the exit.
    pub(crate) fn kill(mut self) {
        self.process.kill().expect("kill");
    }

    /// Sends SIGSTOP.
    pub(crate) fn freeze(&self) {
        self.process.suspend().expect("send SIGSTOP");
    }

    /// Sends SIGCONT.
    pub(crate) fn thaw(&self) {
        self.process.resume().expect("send SIGCONT");
    }

    /// Replaces the topology file and sends SIGHUP.
    pub(crate) fn reload(&self, topology: &str) {
        std::fs::write(self.topology.as_ref().expect("it has a file"), topology)
            .expect("write the topology");
        self.process.reload().expect("send SIGHUP");
    }

    /// Sends SIGTERM without waiting.
    pub(crate) fn terminate(&self) {
        self.process.terminate().expect("send SIGTERM");
    }

    /// Sends SIGTERM and waits for the exit. A process that has only just started would die of it.
    pub(crate) fn end(mut self) -> ExitStatus {
        eventually("the process handles SIGTERM", || {
            let status = read_proc(self.process.id(), "status").unwrap_or_default();
            let caught = status.lines().find_map(|line| line.strip_prefix("SigCgt:"));
            let caught = caught.map(|mask| u64::from_str_radix(mask.trim(), 16).unwrap());
            caught.is_none_or(|mask| mask & (1 << (SIGTERM - 1)) != 0) || !self.is_running()
        });
        self.terminate();
        self.wait()
    }

    /// Waits for the exit and returns whether SIGKILL caused it.
    pub(crate) fn was_killed(&mut self) -> bool {
        self.wait().signal() == Some(SIGKILL)
    }

    /// Whether the process is still running.
    pub(crate) fn is_running(&mut self) -> bool {
        self.ended().is_none()
    }

    /// Waits for the exit.
    pub(crate) fn wait(&mut self) -> ExitStatus {
        self.process
            .wait()
            .unwrap_or_else(|error| panic!("{error:#}"))
    }
}

/// The captured stderr of a process.
#[derive(Debug)]
pub(crate) struct CapturedLog(NamedTempFile);

impl CapturedLog {
    /// Creates an empty capture and the `Stdio` that writes to it.
    pub(crate) fn capture() -> (Self, Stdio) {
        let words = NamedTempFile::new().expect("a file");
        let stderr = words.reopen().expect("the same file").into();
        (Self(words), stderr)
    }

    /// The output so far.
    pub(crate) fn contents(&self) -> String {
        std::fs::read_to_string(self.0.path()).expect("what it said")
    }
}

/// Prints the end of the log when a test fails or times out.
impl Drop for CapturedLog {
    fn drop(&mut self) {
        if std::thread::panicking() {
            for line in log_tail(self.0.path(), 30) {
                println!("{line}");
            }
        }
    }
}

/// Waits for a child to exit. Panics after a timeout.
pub(crate) fn ended(child: &mut Child) -> ExitStatus {
    let mut status = None;
    eventually("the process ends", || {
        status = child.try_wait().expect("look at the process");
        status.is_some()
    });
    status.expect("it has ended")
}
