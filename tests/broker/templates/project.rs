//! A project that `redrive init` wrote, driven by the commands in its README.

use std::fs;
use std::net::{Ipv4Addr, TcpStream};
use std::os::unix::fs::symlink;
use std::path::Path;
use std::process::{Command, Stdio};

use redrive_testkit::process::{Process, log_tail};
use tempfile::TempDir;
use tokio::net::TcpSocket;

use crate::port;
use crate::process::eventually;

const DEV: &str = "redrive dev -f topology.toml -- ";

pub(crate) struct Project {
    dir: TempDir,
}

impl Project {
    pub(crate) fn init(language: &str) -> Self {
        let dir = TempDir::new().unwrap();
        let mut command = Command::new(env!("CARGO_BIN_EXE_redrive"));
        succeed(command.args(["init", "--lang", language]).arg(dir.path()));
        Self { dir }
    }

    pub(super) fn read(&self, file: &str) -> String {
        fs::read_to_string(self.dir.path().join(file)).unwrap()
    }

    /// Uses a directory of installed packages from `tests/third-party/frameworks` instead of [`Self::install`].
    pub(crate) fn link_installed(&self, name: &str) {
        let installed = Path::new(env!("CARGO_MANIFEST_DIR"))
            .join("tests/third-party/frameworks")
            .join(name);
        assert!(
            installed.is_dir(),
            "tests/third-party/frameworks/{name} is missing; install it with: scripts/setup test"
        );
        symlink(installed, self.dir.path().join(name)).unwrap();
    }

    pub(super) fn install(&self) {
        for line in self.block("Run", "sh") {
            if !line.starts_with(DEV) {
                succeed(&mut self.shell(&line));
            }
        }
    }

    /// Runs the unit tests, and the scenarios with the handler on a free port.
    pub(super) fn test(&self) {
        let reserved = port::reserve(Ipv4Addr::LOCALHOST);
        let port = reserved.local_addr().unwrap().port().to_string();
        let topology = self.read("topology.toml").replace("8080", &port);
        fs::write(self.dir.path().join("free-port.toml"), topology).unwrap();
        let commands = self
            .block("Test", "sh")
            .join(" && ")
            .replace(
                "redrive test -f topology.toml",
                "\"$REDRIVE\" test -f free-port.toml",
            )
            .replace("8080", &port);
        let mut shell = self.shell(&commands);
        succeed(
            shell
                .env("REDRIVE", env!("CARGO_BIN_EXE_redrive"))
                .env("PORT", port),
        );
    }

    /// The records that the README asks the user to type.
    pub(super) fn orders(&self) -> Vec<String> {
        let mut lines = self.block("Run", "text");
        lines.retain(|line| !line.starts_with('/'));
        lines
    }

    /// Starts the handler on a free port and waits until it listens.
    pub(crate) fn start(&self) -> Handler {
        let reserved = port::reserve(Ipv4Addr::LOCALHOST);
        let address = reserved.local_addr().unwrap();
        let port = address.port().to_string();

        let lines = self.block("Run", "sh");
        let start = lines.iter().find_map(|line| line.strip_prefix(DEV));
        let mut command = self.shell(&start.expect("a dev command").replace("8080", &port));
        let log = self.dir.path().join("handler.log");
        let process = Process::spawn_detached(command.env("PORT", port), &log).unwrap();
        let mut handler = Handler { process, reserved };
        eventually("the handler listens", || {
            let exit = handler.process.try_wait().unwrap();
            assert_eq!(exit, None, "{}", log_tail(&log, 30).join("\n"));
            TcpStream::connect(address).is_ok()
        });
        handler
    }

    /// The lines of the first code block in `language` under a heading of the README.
    fn block(&self, heading: &str, language: &str) -> Vec<String> {
        let readme = self.read("README.md");
        let (_, section) = readme.split_once(&format!("\n## {heading}\n")).unwrap();
        let (_, rest) = section.split_once(&format!("```{language}\n")).unwrap();
        let (block, _) = rest.split_once("```").unwrap();
        block.lines().map(str::to_owned).collect()
    }

    fn shell(&self, line: &str) -> Command {
        // The Rust project's dependencies stay compiled between runs.
        let target = Path::new(env!("CARGO_TARGET_TMPDIR")).join("rust-template");
        let mut command = Command::new("sh");
        command
            .args(["-c", line])
            .current_dir(self.dir.path())
            .env("CARGO_TARGET_DIR", target)
            .env("npm_config_update_notifier", "false")
            .stdin(Stdio::null());
        command
    }
}

/// A running handler. Its process group is killed on drop, because npm, Go and Maven start the
/// server as a child.
pub(crate) struct Handler {
    process: Process,
    /// Bound but never listening, so that no other test gets the port while the server starts.
    reserved: TcpSocket,
}

impl Handler {
    pub(crate) fn port(&self) -> u16 {
        self.reserved.local_addr().unwrap().port()
    }
}

impl Drop for Handler {
    fn drop(&mut self) {
        let group = format!("-{}", self.process.id());
        // The group no longer exists if the handler failed to start.
        let _ = Command::new("sh")
            .args(["-c", "kill -s KILL -- \"$0\"", &group])
            .output();
    }
}

fn succeed(command: &mut Command) {
    let output = command.output().unwrap();
    assert!(
        output.status.success(),
        "{command:?} failed:\n{}{}",
        String::from_utf8_lossy(&output.stdout),
        String::from_utf8_lossy(&output.stderr)
    );
}
