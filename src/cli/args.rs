//! Whoever asks something of the owners of tasks: who, for what, and whether it is to be asked at all.

use std::io::Write;
use std::process::ExitCode;

use anyhow::Result;

use crate::cli::BadInput;
use crate::cli::check::Output;
use crate::cli::file_flag::{FileFlag, quoted};
use crate::cli::response;
use crate::runtime::clock::Clock;
use redrive_core::control::{Command, RequestId, is_name};
use redrive_core::position::Partition;
use redrive_kafka::ops::control_client::{Actor, Answers, Desk, DeskError, PATIENCE};
use redrive_topology::model::{Pipeline, Topology};

/// Who does something.
#[derive(Debug, clap::Args)]
pub(super) struct Who {
    /// Who asks, for the audit
    #[arg(long, value_name = "WHO", env = "USER")]
    by: Option<String>,
    /// The ticket that this is done for, for the audit
    #[arg(long, value_name = "TICKET")]
    ticket: Option<String>,
}

/// What a command that asks takes.
#[derive(Debug, clap::Args)]
pub(super) struct Asker {
    #[command(flatten)]
    who: Who,
    /// Ask it
    #[arg(long)]
    yes: bool,
}

/// Who asks, and for which ticket, as any worker takes it.
#[derive(Debug)]
pub(super) struct Asking(pub(super) Actor);

impl Asker {
    /// Whether it is to be asked.
    pub(super) const fn yes(&self) -> bool {
        self.yes
    }

    /// Who asks.
    pub(super) fn asking(&self) -> Result<Asking, BadInput> {
        self.who.asking()
    }
}

impl Who {
    /// As any worker takes it.
    pub(super) fn asking(&self) -> Result<Asking, BadInput> {
        let by = name("--by", self.by.as_deref())?.ok_or(BadInput::Nobody)?;
        Ok(Asking(Actor {
            by,
            ticket: name("--ticket", self.ticket.as_deref())?,
        }))
    }
}

impl Asking {
    /// As part of a command that is printed to be pasted.
    pub(super) fn flags(&self) -> String {
        let ticket = self
            .0
            .ticket
            .as_deref()
            .map(|ticket| format!(" --ticket={}", quoted(ticket)));
        format!(" --by={}{}", quoted(&self.0.by), ticket.unwrap_or_default())
    }

    /// Who asks.
    pub(super) fn by(&self) -> &str {
        &self.0.by
    }

    /// Asks the owners of tasks, and prints what they answer: exit code 0 where all obeyed.
    pub(super) fn ask(
        self,
        (topology, pipeline): (&Topology, &Pipeline),
        file: FileFlag<'_>,
        commands: impl IntoIterator<Item = (Partition, Command)>,
        output: Output,
        out: &mut dyn Write,
    ) -> Result<ExitCode> {
        let (ids, answers) = self.send(&Desk::open(&topology.kafka, pipeline)?, commands)?;
        response::print(output, pipeline, file, &ids, answers, out)
    }

    /// Asks the owners of tasks: the ids of the requests in their order, and the answers that came in time.
    pub(super) fn send(
        &self,
        desk: &Desk<'_>,
        commands: impl IntoIterator<Item = (Partition, Command)>,
    ) -> Result<(Vec<RequestId>, Answers), DeskError> {
        desk.ask(&self.0, Clock::start().now().wall, commands, PATIENCE)
    }
}

/// A name for the audit, as any worker takes it.
fn name(flag: &'static str, text: Option<&str>) -> Result<Option<String>, BadInput> {
    match text {
        None => Ok(None),
        Some(text) if is_name(text) => Ok(Some(text.to_owned())),
        Some(_) => Err(BadInput::Name { flag }),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_for_the_audit_is_short_and_plain() {
        assert!(name("--by", Some("Ada Lovelace")).is_ok());
        for bad in ["", "a\u{1b}[2J", "\n", &"x".repeat(257)] {
            assert!(name("--by", Some(bad)).is_err(), "{bad:?}");
        }
    }
}
