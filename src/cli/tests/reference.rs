//! Generates `docs/reference/cli.md` from the clap definition, and checks that the file is current.

use std::fs;
use std::path::Path;

use clap::{Arg, Command, CommandFactory};

use crate::cli::Cli;
use crate::cli::help::GROUPS;

const INTRODUCTION: &str = "\
# CLI reference

<!-- Generated from src/cli. To update: REDRIVE_DOCS_RECORD=1 cargo test --workspace --features broker-tests --lib cli::tests::reference -->

This page lists every command and flag. `redrive COMMAND --help` prints the same information.

```sh
redrive check -f topology/minimal.toml
redrive dlq ls --help
```

Commands print data to stdout and diagnostics to stderr. A flag overrides its environment variable.

## Exit codes

| code | meaning |
|---|---|
| 0 | Success. For `redrive run`: a graceful shutdown. |
| 1 | The command failed, found differences, or found something that needs attention. |
| 2 | The command line or the topology is invalid. |
| 3 | The Kafka client or the brokers reported a fatal error. |
";

/// The line width of the docs.
const WIDTH: usize = 140;
/// Fewer shared flags are easier to read if they are repeated.
const MIN_SHARED_FLAGS: usize = 8;

/// A name and its description.
type Row = [String; 2];

/// The argument tables that the page already has, each with its command.
#[derive(Default)]
struct Printed(Vec<(String, Vec<Row>)>);

impl Printed {
    /// Formats the arguments of a command. Many flags that an earlier table describes, such as the
    /// dead letter filters, are only named, with a link to that table.
    fn arguments(&mut self, command: &str, mut rows: Vec<Row>) -> String {
        let mut links = String::new();
        for (other, described) in &self.0 {
            let shared = rows.iter().filter(|row| described.contains(row));
            let names: Vec<_> = shared
                .map(|[name, _]| name.split(['`', ' ']).nth(1).unwrap())
                .collect();
            if names.len() >= MIN_SHARED_FLAGS {
                let anchor = other.replace(' ', "-");
                let names = names.join("`, `");
                let sentence =
                    format!("Also takes these arguments of [`{other}`](#{anchor}): `{names}`.");
                links += &format!("\n{}\n", wrapped(&sentence));
                rows.retain(|row| !described.contains(row));
            }
        }
        self.0.push((command.to_owned(), rows.clone()));
        table("argument", rows.into_iter()) + &links
    }
}

fn reference(mut root: Command) -> String {
    root = root.disable_help_subcommand(true);
    root.build();
    let mut page = format!("{INTRODUCTION}\n## Commands\n");
    for (heading, entries) in GROUPS {
        let commands = entries
            .iter()
            .filter_map(|(name, _)| root.find_subcommand(name));
        page += &command_table(heading, commands);
    }
    page += "\nEvery command also takes `-h`, `--help` and these options:\n";
    let global = argument_rows(root.get_arguments().filter(|arg| arg.is_global_set()));
    page += &table("argument", global.into_iter());
    let mut printed = Printed::default();
    for command in subcommands(&root) {
        page += &section(command, &root, "##", &mut printed);
    }
    page
}

/// Describes `command` and its subcommands.
fn section(command: &Command, root: &Command, heading: &str, printed: &mut Printed) -> String {
    let about = command.get_long_about().or(command.get_about());
    let usage = command.clone().render_usage().to_string();
    let usage: Vec<_> = usage
        .trim_start_matches("Usage:")
        .lines()
        .map(str::trim)
        .collect();
    let mut text = format!(
        "\n{heading} `{}`\n\n{}\n\n```text\n{}\n```\n",
        command.get_bin_name().unwrap(),
        wrapped(&escaped(&about.unwrap_or_default().to_string())),
        usage.join("\n"),
    );
    let is_inherited = |arg: &Arg| {
        arg.is_global_set() && root.get_arguments().any(|top| top.get_id() == arg.get_id())
    };
    let rows = argument_rows(command.get_arguments().filter(|arg| !is_inherited(arg)));
    text += &printed.arguments(command.get_bin_name().unwrap(), rows);
    text += &command_table("command", subcommands(command));
    if let Some(notes) = command.get_after_long_help().or(command.get_after_help()) {
        text += &format!("\n```text\n{}\n```\n", notes.to_string().trim_end());
    }
    for inner in subcommands(command) {
        text += &section(inner, root, "###", printed);
    }
    text
}

fn subcommands(command: &Command) -> impl Iterator<Item = &Command> {
    command
        .get_subcommands()
        .filter(|inner| !inner.is_hide_set())
}

fn command_table<'a>(heading: &str, commands: impl Iterator<Item = &'a Command>) -> String {
    let row = |inner: &Command| {
        let anchor = inner.get_bin_name().unwrap().replace(' ', "-");
        let about = escaped(&inner.get_about().unwrap_or_default().to_string());
        [format!("[`{}`](#{anchor})", inner.get_name()), about]
    };
    table(heading, commands.map(row))
}

fn argument_rows<'a>(arguments: impl Iterator<Item = &'a Arg>) -> Vec<Row> {
    let mut shown: Vec<_> = arguments
        .filter(|arg| !arg.is_hide_set() && arg.get_id() != "help")
        .collect();
    shown.sort_by_key(|arg| !arg.is_positional());
    let row = |arg: &Arg| {
        let short = arg.get_short().map(|short| format!("`-{short}`, "));
        [
            format!("{}`{arg}`", short.unwrap_or_default()),
            description(arg),
        ]
    };
    shown.into_iter().map(row).collect()
}

/// Does not use clap's rendered help, which includes the current values of environment variables.
fn description(arg: &Arg) -> String {
    let help = arg.get_long_help().or(arg.get_help());
    let help = escaped(&help.unwrap_or_default().to_string());
    let mut sentences = vec![help.trim_end_matches('.').to_owned()];
    let mut add = |label: &str, items: Vec<String>| {
        if !items.is_empty() {
            sentences.push(format!("{label}: {}", items.join(", ")));
        }
    };
    if arg.get_action().takes_values() {
        let values = arg.get_possible_values();
        let values = values.iter().filter(|value| !value.is_hide_set());
        let values = values.map(|value| match value.get_help() {
            Some(help) => format!("`{}` ({})", value.get_name(), escaped(&help.to_string())),
            None => format!("`{}`", value.get_name()),
        });
        add("Values", values.collect());
        let defaults = arg.get_default_values().iter();
        add(
            "Default",
            defaults
                .map(|value| format!("`{}`", value.display()))
                .collect(),
        );
    }
    let variable = arg.get_env().map(|name| format!("`{}`", name.display()));
    add("Environment variable", variable.into_iter().collect());
    sentences.retain(|sentence| !sentence.is_empty());
    sentences.join(". ")
}

fn table(first_column: &str, rows: impl Iterator<Item = Row>) -> String {
    let cell = |text: String| {
        let text = text.replace("\n\n", "<br>");
        let words: Vec<_> = text.split_whitespace().collect();
        words.join(" ").replace('|', "\\|")
    };
    let rows: String = rows
        .map(|row| format!("| {} |\n", row.map(cell).join(" | ")))
        .collect();
    if rows.is_empty() {
        return rows;
    }
    format!("\n| {first_column} | description |\n|---|---|\n{rows}")
}

/// Escapes the characters that Markdown would interpret outside of code spans.
fn escaped(text: &str) -> String {
    let parts = text
        .split('`')
        .enumerate()
        .map(|(index, part)| match index % 2 {
            0 => part.replace('<', "\\<").replace('*', "\\*"),
            _ => part.to_owned(),
        });
    parts.collect::<Vec<_>>().join("`")
}

fn wrapped(text: &str) -> String {
    let mut lines = Vec::new();
    for paragraph in text.lines() {
        let mut line = String::new();
        for word in paragraph.split_whitespace() {
            if line.len() + word.len() >= WIDTH {
                lines.push(std::mem::take(&mut line));
            }
            line += if line.is_empty() { "" } else { " " };
            line += word;
        }
        lines.push(line);
    }
    lines.join("\n")
}

#[test]
fn the_cli_reference_is_current() {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("docs/reference/cli.md");
    let generated = reference(Cli::command());
    if std::env::var_os("REDRIVE_DOCS_RECORD").is_some_and(|value| value == "1") {
        fs::write(&path, &generated).unwrap();
    }
    assert!(
        fs::read_to_string(&path).is_ok_and(|recorded| recorded == generated),
        "docs/reference/cli.md is outdated\nhint: run this test with REDRIVE_DOCS_RECORD=1"
    );
}

#[test]
fn the_reference_names_an_environment_variable_without_its_value() {
    let flag = Arg::new("path")
        .long("path")
        .env("PATH")
        .default_value("a|b");
    let command = Command::new("run").arg(flag.help("Search <here>"));
    let page = reference(Command::new("redrive").subcommand(command));
    let row =
        r"| `--path <path>` | Search \<here>. Default: `a\|b`. Environment variable: `PATH` |";
    assert!(page.contains(row), "{page}");
    assert!(!page.contains(std::env::var_os("PATH").unwrap().to_str().unwrap()));
}

#[test]
fn a_command_with_subcommands_lists_its_own_arguments() {
    let flag = Arg::new("watch").long("watch").help("Refresh");
    let command = Command::new("lag")
        .arg(flag)
        .subcommand(Command::new("ack"));
    let page = reference(Command::new("redrive").subcommand(command));
    assert!(page.contains("| `--watch <watch>` | Refresh |"), "{page}");
    assert!(page.contains("| [`ack`](#redrive-lag-ack) |"), "{page}");
}
