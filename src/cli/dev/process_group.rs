//! A child process that is stopped together with its descendants.

use std::io;
use std::os::unix::process::CommandExt;
use std::process::{Child, Command, ExitStatus, Stdio};

/// Waits for the end of its stdin, sends SIGTERM to process group `$1`, and SIGKILL 5 s later. The
/// kernel closes the pipe even if redrive is killed.
const WATCHDOG: &str = r#"
read -r _
kill -TERM -- "-$1" || exit
for _ in {1..50}; do
    sleep 0.1
    kill -0 -- "-$1" || exit
done
kill -KILL -- "-$1"
"#;

/// Stops the group on drop, and waits for that.
#[derive(Debug)]
pub(super) struct ProcessGroup {
    leader: Child,
    watchdog: Child,
}

impl ProcessGroup {
    /// Starts `command` without stdin. Ctrl-C in the terminal does not reach it.
    pub(super) fn spawn(command: &mut Command) -> io::Result<Self> {
        Self::of(command.stdin(Stdio::null()).process_group(0).spawn()?)
    }

    /// Takes ownership of a child that leads a process group.
    pub(super) fn of(mut leader: Child) -> io::Result<Self> {
        let watchdog = Command::new("bash")
            .args(["-c", WATCHDOG, "redrive-watchdog", &leader.id().to_string()])
            .stdin(Stdio::piped())
            .stdout(Stdio::null())
            .stderr(Stdio::null())
            .process_group(0)
            .spawn();
        match watchdog {
            Ok(watchdog) => Ok(Self { leader, watchdog }),
            Err(error) => {
                let _ = leader.kill().and_then(|()| leader.wait());
                Err(io::Error::other(format!("cannot run bash: {error}")))
            }
        }
    }

    /// The leader's exit status, if it has exited.
    pub(super) fn try_wait(&mut self) -> io::Result<Option<ExitStatus>> {
        self.leader.try_wait()
    }
}

impl Drop for ProcessGroup {
    fn drop(&mut self) {
        drop(self.watchdog.stdin.take());
        // The leader is reaped first, because a zombie still counts as a member of the group.
        let _ = self.leader.wait();
        let _ = self.watchdog.wait();
    }
}
