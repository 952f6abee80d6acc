//! The program under test: redrive, or a naive worker that must fail the same audit.

use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::Result;

use super::fleet::Program;
use super::naive::Work;
use super::stage::{ADMIN_LISTEN, RoundPipeline};

/// The program that processes a round's records.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Subject {
    Redrive,
    /// The soak program, run as a naive worker.
    Naive {
        soak: PathBuf,
    },
}

impl Subject {
    /// The prefix of the round's topic names.
    pub const fn word(&self) -> &'static str {
        match self {
            Self::Redrive => "round",
            Self::Naive { .. } => "control",
        }
    }

    /// The consumer group whose offsets are audited.
    pub fn group(&self, stage: &RoundPipeline) -> String {
        match self {
            Self::Redrive => stage.pipeline.group.clone(),
            Self::Naive { .. } => format!("{}.naive", stage.pipeline.group),
        }
    }

    pub fn program(&self, stage: &RoundPipeline, redrive: &Path, handler: &str) -> Result<Program> {
        match self {
            Self::Redrive => {
                let redrive = redrive.to_owned();
                let file = stage.file().to_owned();
                let addresses = stage.admin_addresses;
                Ok(Box::new(move |instance| {
                    let mut command = Command::new(&redrive);
                    command.args([
                        "run",
                        "--log-level",
                        "warn",
                        "--instance",
                        &instance.to_string(),
                        "-f",
                    ]);
                    command.arg(&file);
                    if let Some(address) = addresses.get(instance) {
                        command.env(ADMIN_LISTEN, address.to_string());
                    }
                    command
                }))
            }
            Self::Naive { soak } => {
                let soak = soak.clone();
                let work = Work::of(stage, self.group(stage), handler)?;
                Ok(Box::new(move |instance| work.command(&soak, instance)))
            }
        }
    }
}
