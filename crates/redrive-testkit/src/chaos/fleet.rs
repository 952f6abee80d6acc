//! The processes under test: kills, suspends and restarts them, and tracks their state.

use std::collections::VecDeque;
use std::path::{Path, PathBuf};
use std::process::{Command, ExitStatus};
use std::time::Duration;

use anyhow::{Context, Result};
use tokio::time::Instant;

use super::stage::RoundPipeline;
use crate::process::Process;

/// Builds the command for the process with the given instance number.
pub type Program = Box<dyn Fn(usize) -> Command>;

/// A process installs its signal handlers within this time. An earlier SIGTERM would kill it.
const SIGNAL_HANDLERS_READY: Duration = Duration::from_secs(1);
/// The time allowed after SIGTERM: draining, leaving the group, and a margin for a busy machine.
const ENDS_WITHIN: Duration = Duration::from_secs(RoundPipeline::DRAIN.as_secs() + 40);
/// The delay before restarting a process that exited by itself, as a supervisor would.
const BACK_OFF: Duration = Duration::from_secs(1);

/// Several processes of one program.
pub struct Fleet {
    program: Program,
    folder: PathBuf,
    members: Vec<Member>,
    /// The instances that the rolling restart has not reached yet.
    rolling: VecDeque<usize>,
    /// Exits that the schedule did not cause, and failed graceful shutdowns.
    unplanned: Vec<String>,
}

#[derive(Debug)]
enum Member {
    Runs(Process),
    Frozen {
        process: Process,
        until: Instant,
    },
    /// Received SIGTERM, and is restarted after it exits.
    Restarting {
        process: Process,
        since: Instant,
    },
    Away {
        until: Instant,
    },
}

impl Fleet {
    /// Starts `count` processes that log to `folder`.
    pub fn start(program: Program, count: usize, folder: &Path) -> Result<Self> {
        let away = (0..count)
            .map(|_| Member::Away {
                until: Instant::now(),
            })
            .collect();
        let mut fleet = Self {
            program,
            folder: folder.to_owned(),
            members: away,
            rolling: VecDeque::new(),
            unplanned: Vec::new(),
        };
        fleet.tick()?;
        Ok(fleet)
    }

    /// Kills a process with SIGKILL and returns its number. Returns `None` if it is the only one
    /// running.
    pub fn kill(&mut self, pick: usize, away: Duration) -> Result<Option<usize>> {
        self.with_one(pick, |mut process| {
            process.kill()?;
            Ok(Member::Away {
                until: Instant::now() + away,
            })
        })
    }

    /// Suspends a process with SIGSTOP and returns its number. Returns `None` if it is the only one
    /// running.
    pub fn freeze(&mut self, pick: usize, away: Duration) -> Result<Option<usize>> {
        self.with_one(pick, |process| {
            process.suspend()?;
            Ok(Member::Frozen {
                process,
                until: Instant::now() + away,
            })
        })
    }

    /// Starts a rolling restart. Returns false if one is already in progress.
    pub fn start_rolling_restart(&mut self) -> bool {
        let idle = self.rolling.is_empty();
        if idle {
            self.rolling = (0..self.members.len()).collect();
        }
        idle
    }

    /// Sends SIGHUP to the running processes, except for those that may not handle it yet.
    pub fn reload(&self) -> Result<()> {
        for member in &self.members {
            if let Member::Runs(process) = member
                && process.uptime() > SIGNAL_HANDLERS_READY * 2
            {
                process.reload()?;
            }
        }
        Ok(())
    }

    /// Whether all processes are running and no restart is pending.
    pub fn is_healthy(&self) -> bool {
        self.rolling.is_empty()
            && self
                .members
                .iter()
                .all(|member| matches!(member, Member::Runs(_)))
    }

    /// Resumes and restarts the processes that are due, and advances a rolling restart.
    pub fn tick(&mut self) -> Result<()> {
        let now = Instant::now();
        for (number, member) in self.members.iter_mut().enumerate() {
            match member {
                Member::Runs(process) => {
                    if let Some(status) = process.try_wait()? {
                        self.unplanned
                            .push(format!("process {number} ended by itself ({status})"));
                        *member = Member::Away {
                            until: now + BACK_OFF,
                        };
                    }
                }
                Member::Frozen { until, .. } | Member::Away { until } if *until > now => {}
                Member::Away { .. } => {
                    let log = self.folder.join(format!("process-{number}.log"));
                    *member =
                        Member::Runs(Process::spawn_detached(&mut (self.program)(number), &log)?);
                }
                Member::Frozen { .. } => {
                    replace(member, |member| match member {
                        Member::Frozen { process, .. } => {
                            process.resume()?;
                            Ok(Member::Runs(process))
                        }
                        other @ (Member::Runs(_)
                        | Member::Restarting { .. }
                        | Member::Away { .. }) => Ok(other),
                    })?;
                }
                Member::Restarting { process, since } => {
                    if let Some(how) = end(process, *since)? {
                        self.unplanned.extend(surprise(number, how));
                        *member = Member::Away { until: now };
                    }
                }
            }
        }
        self.roll_on()
    }

    fn roll_on(&mut self) -> Result<()> {
        let settled = self
            .members
            .iter()
            .all(|member| !matches!(member, Member::Restarting { .. }));
        let Some(next) = self.rolling.front().copied().filter(|_| settled) else {
            return Ok(());
        };
        let member = self
            .members
            .get_mut(next)
            .context("a process of that number")?;
        if matches!(member, Member::Runs(_)) {
            self.rolling.pop_front();
            replace(member, |member| match member {
                Member::Runs(process) => {
                    terminate(&process)?;
                    Ok(Member::Restarting {
                        process,
                        since: Instant::now(),
                    })
                }
                other @ (Member::Frozen { .. }
                | Member::Restarting { .. }
                | Member::Away { .. }) => Ok(other),
            })?;
        }
        Ok(())
    }

    /// Shuts all processes down gracefully and waits for them. Returns the unplanned exits.
    pub fn end(mut self) -> Result<Vec<String>> {
        let mut running = Vec::new();
        for (number, member) in self.members.drain(..).enumerate() {
            match member {
                Member::Runs(process) => {
                    terminate(&process)?;
                    running.push((number, process));
                }
                Member::Frozen { process, .. } => {
                    process.resume()?;
                    terminate(&process)?;
                    running.push((number, process));
                }
                Member::Restarting { process, .. } => running.push((number, process)),
                Member::Away { .. } => {}
            }
        }
        let since = Instant::now();
        for (number, mut process) in running {
            let how = loop {
                if let Some(how) = end(&mut process, since)? {
                    break how;
                }
                std::thread::sleep(Duration::from_millis(50));
            };
            self.unplanned.extend(surprise(number, how));
        }
        Ok(self.unplanned)
    }

    fn with_one(
        &mut self,
        pick: usize,
        change: impl FnOnce(Process) -> Result<Member>,
    ) -> Result<Option<usize>> {
        let running = self.members.iter_mut().enumerate();
        let mut running: Vec<_> = running
            .filter(|(_, member)| matches!(member, Member::Runs(_)))
            .collect();
        if running.len() < 2 {
            return Ok(None);
        }
        let (number, member) = running.swap_remove(pick % running.len());
        replace(member, |member| match member {
            Member::Runs(process) => change(process),
            other @ (Member::Frozen { .. } | Member::Restarting { .. } | Member::Away { .. }) => {
                Ok(other)
            }
        })?;
        Ok(Some(number))
    }
}

/// Replaces a member by the result of `change`. After an error the member stays down, and the run
/// ends.
fn replace(member: &mut Member, change: impl FnOnce(Member) -> Result<Member>) -> Result<()> {
    let taken = std::mem::replace(
        member,
        Member::Away {
            until: Instant::now(),
        },
    );
    *member = change(taken)?;
    Ok(())
}

/// Checks whether a process has exited after SIGTERM, and kills it after `ENDS_WITHIN`.
fn end(process: &mut Process, since: Instant) -> Result<Option<How>> {
    if let Some(status) = process.try_wait()? {
        return Ok(Some(How::ByItself(status)));
    }
    if since.elapsed() < ENDS_WITHIN {
        return Ok(None);
    }
    process.kill()?;
    Ok(Some(How::Killed))
}

/// The result of a requested shutdown.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum How {
    ByItself(ExitStatus),
    Killed,
}

fn surprise(number: usize, how: How) -> Option<String> {
    match how {
        How::ByItself(status) if status.success() => None,
        How::ByItself(status) => Some(format!(
            "process {number} received SIGTERM and exited with {status}"
        )),
        How::Killed => {
            let bound = ENDS_WITHIN.as_secs();
            Some(format!(
                "process {number} did not end within {bound} s of being told to, and was killed"
            ))
        }
    }
}

/// Sends SIGTERM once the process can handle it.
fn terminate(process: &Process) -> Result<()> {
    std::thread::sleep(SIGNAL_HANDLERS_READY.saturating_sub(process.uptime()));
    process.terminate()
}
