//! The command line of a naive worker. The soak program runs as one when it gets these arguments.

use std::path::Path;
use std::process::Command;

use anyhow::Result;

use super::stage::RoundPipeline;

/// The topics, the group and the handler of a naive worker.
#[derive(clap::Args, Clone, Debug)]
pub struct Work {
    #[arg(long)]
    pub bootstrap: String,
    #[arg(long)]
    pub group: String,
    #[arg(long)]
    pub source: String,
    #[arg(long)]
    pub output: String,
    #[arg(long)]
    pub dead_letters: String,
    /// The handler.
    #[arg(long)]
    pub url: String,
    /// Which of several it is.
    #[arg(long, default_value_t = 0)]
    pub instance: usize,
}

impl Work {
    /// The subcommand of the soak program.
    pub const COMMAND: &str = "naive-worker";

    pub(super) fn of(stage: &RoundPipeline, group: String, handler: &str) -> Result<Self> {
        Ok(Self {
            bootstrap: stage.bootstrap.clone(),
            group,
            source: stage.source().to_owned(),
            output: stage.output()?.to_owned(),
            dead_letters: stage.dead_letters().to_owned(),
            url: handler.to_owned(),
            instance: 0,
        })
    }

    pub(super) fn command(&self, soak: &Path, instance: usize) -> Command {
        let mut command = Command::new(soak);
        command.args([
            Self::COMMAND,
            "--bootstrap",
            &self.bootstrap,
            "--group",
            &self.group,
        ]);
        command.args(["--source", &self.source, "--output", &self.output]);
        command.args(["--dead-letters", &self.dead_letters, "--url", &self.url]);
        command.args(["--instance", &instance.to_string()]);
        command
    }
}
