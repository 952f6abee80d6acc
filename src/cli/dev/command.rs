//! Translates a line that starts with `/` into a redrive command for the temporary broker.

use std::io;
use std::path::Path;
use std::process::Command;

use clap::CommandFactory;

use super::InvalidInput;
use crate::cli::{Cli, ignoring_case};
use redrive_core::operator::control::is_name;
use redrive_topology::environment::{Environment, Process};

pub(super) const HELP: &str = "\
Each line becomes a record. A line that starts with / is a redrive command for the temporary broker:
  /dlq ls                  List dead letters
  /dlq show CASE           Show a dead letter
  /dlq replay --all --yes  Replay all dead letters
  /pending ls              List the records that wait for a retry
  /lag                     Show consumer lag
  /status                  Show the state of the pipelines
  /dlq --help              Show the help of a command
  /source-topic TOPIC      Send the next records to another topic of `sources`
  //TEXT                   Send a record that starts with /";

/// The operator name and ticket in the audit log, unless the command has its own.
const DEFAULT_ACTOR: &str = "dev";

#[derive(Debug, PartialEq, Eq)]
pub(super) enum SlashCommand {
    Help,
    SourceTopic(String),
    /// The arguments of a redrive process.
    Redrive(Vec<String>),
}

/// `file` is the topology of the temporary broker. Syntax errors in the arguments are left for the
/// process to report.
pub(super) fn parse(line: &str, file: &Path) -> Result<SlashCommand, InvalidInput> {
    let mut words = split_words(line)?;
    // Commands in hints start with the program name.
    if words.first().is_some_and(|word| word == "redrive") {
        words.remove(0);
    }
    if words.is_empty() || words == ["help"] {
        return Ok(SlashCommand::Help);
    }
    if let Some(("source-topic", rest)) = words.split_first().map(|(first, rest)| (&**first, rest))
    {
        return match rest {
            [topic] => Ok(SlashCommand::SourceTopic(topic.clone())),
            _ => Err(InvalidInput(
                "/source-topic takes one topic\nhint: /source-topic db.public.orders".to_owned(),
            )),
        };
    }
    let cli = ignoring_case(Cli::command()).mut_arg("file", |arg| arg.env(None));
    let arguments = ["redrive"]
        .into_iter()
        .chain(words.iter().map(String::as_str));
    let Ok(matches) = cli.clone().try_get_matches_from(arguments) else {
        return Ok(SlashCommand::Redrive(words));
    };
    let mut files = matches.get_raw("file").into_iter().flatten();
    if files.any(|given| Path::new(given) != file) {
        return Err(InvalidInput(
            "commands in `redrive dev` use only the temporary broker\nhint: omit -f".to_owned(),
        ));
    }
    if let Some(name @ ("dev" | "run" | "page")) = matches.subcommand_name() {
        return Err(InvalidInput(format!(
            "`{name}` is not available here: the workers and the web UI are already running\nhint: /help lists commands"
        )));
    }
    let mut command = &cli;
    let mut matches = &matches;
    while let Some((name, inner)) = matches.subcommand()
        && let Some(subcommand) = command.find_subcommand(name)
    {
        command = subcommand;
        matches = inner;
    }
    if command.get_arguments().any(|arg| arg.get_id() == "ticket") && !matches.contains_id("ticket")
    {
        let end_of_flags = words
            .iter()
            .position(|word| word == "--")
            .unwrap_or(words.len());
        words.insert(end_of_flags, format!("--ticket={DEFAULT_ACTOR}"));
    }
    Ok(SlashCommand::Redrive(words))
}

/// Returns the command that runs this binary on the topology `file`.
pub(super) fn redrive(arguments: &[String], file: &Path) -> io::Result<Command> {
    let mut command = Command::new(std::env::current_exe()?);
    command.args(arguments).env("REDRIVE_TOPOLOGY", file);
    if !Process.variable("USER").is_ok_and(|user| is_name(&user)) {
        command.env("USER", DEFAULT_ACTOR);
    }
    Ok(command)
}

/// Splits at white space outside single or double quotes. Nothing is expanded.
fn split_words(line: &str) -> Result<Vec<String>, InvalidInput> {
    let mut words = Vec::new();
    let mut word = None::<String>;
    let mut quote = None;
    for character in line.chars() {
        match quote {
            Some(open) if character == open => quote = None,
            None if matches!(character, '\'' | '"') => {
                quote = Some(character);
                word.get_or_insert_default();
            }
            None if character.is_whitespace() => words.extend(word.take()),
            Some(_) | None => word.get_or_insert_default().push(character),
        }
    }
    if let Some(open) = quote {
        return Err(InvalidInput(format!(
            "the command has an unclosed quote\nhint: add the closing {open}"
        )));
    }
    words.extend(word);
    Ok(words)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn arguments(line: &str) -> Result<String, String> {
        match parse(line, Path::new("local.toml")).map_err(|error| error.0)? {
            SlashCommand::Help => Ok("the help".to_owned()),
            SlashCommand::SourceTopic(topic) => Ok(format!("to {topic}")),
            SlashCommand::Redrive(words) => Ok(words.join("|")),
        }
    }

    #[test]
    fn a_ticket_is_added_only_where_it_is_accepted_and_missing() {
        for (line, expected) in [
            (
                "dlq replay --all --yes",
                "dlq|replay|--all|--yes|--ticket=dev",
            ),
            (
                "dlq replay --all --ticket \"it's 1\"",
                "dlq|replay|--all|--ticket|it's 1",
            ),
            ("redrive  check -f 'local.toml'", "check|-f|local.toml"),
            ("help", "the help"),
            ("source-topic db.a", "to db.a"),
        ] {
            assert_eq!(arguments(line).as_deref(), Ok(expected));
        }
    }

    #[test]
    fn other_topologies_second_workers_and_open_quotes_are_rejected() {
        for (line, expected) in [
            ("dlq ls -f production.toml", "omit -f"),
            ("--file=production.toml lag", "omit -f"),
            ("run", "already running"),
            ("source-topic", "takes one topic"),
            ("dlq show 'orders", "unclosed quote"),
        ] {
            assert!(arguments(line).unwrap_err().contains(expected), "{line}");
        }
    }
}
