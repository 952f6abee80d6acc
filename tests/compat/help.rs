//! The subcommands and flags of a binary, read from its help.

use std::collections::BTreeSet;
use std::path::Path;
use std::process::Command;

use redrive_testkit::compat::facts::Facts;

/// Clap indents an entry by at most this, and its wrapped description by more.
const ENTRY_INDENT: usize = 6;

pub(crate) fn command_line(binary: &Path) -> Facts {
    let mut all = Facts::new();
    let mut commands = vec!["redrive".to_owned()];
    while let Some(command) = commands.pop() {
        let output = Command::new(binary)
            .args(command.split(' ').skip(1))
            .arg("-h")
            .output()
            .unwrap();
        assert!(output.status.success(), "{command} -h: {output:?}");
        let mut facts = BTreeSet::new();
        let mut positionals = 0;
        for (section, entry) in entries(&String::from_utf8(output.stdout).unwrap()) {
            let (head, description) = entry.split_once("  ").unwrap_or((&entry, ""));
            if section.to_lowercase().ends_with("commands:") {
                commands.extend((head != "help").then(|| format!("{command} {head}")));
            } else if head.starts_with('-') {
                facts.extend(flag(head, description));
            } else {
                positionals += 1;
                facts.insert(format!("positional argument {positionals}"));
            }
        }
        all.insert(command, facts);
    }
    all
}

/// Each entry on one line, with the heading of its section.
fn entries(help: &str) -> Vec<(&str, String)> {
    let mut section = "";
    let mut entries = Vec::<(&str, String)>::new();
    for line in help.lines().filter(|line| !line.trim().is_empty()) {
        let indent = line.len() - line.trim_start().len();
        if indent == 0 {
            section = line;
        } else if section.starts_with("Usage:") {
            // A second form of the usage is not an entry.
        } else if indent <= ENTRY_INDENT {
            entries.push((section, format!("{}  ", line.trim())));
        } else if let Some((_, entry)) = entries.last_mut() {
            entry.push_str(&format!(" {}", line.trim()));
        }
    }
    entries
}

fn flag(head: &str, description: &str) -> Vec<String> {
    let names: Vec<_> = head
        .split([' ', ',', '['])
        .filter(|word| word.starts_with('-'))
        .collect();
    let long = names.last().unwrap();
    let value = if head.contains(" <") { " VALUE" } else { "" };
    let mut facts: Vec<_> = names.iter().map(|name| format!("{name}{value}")).collect();
    let description = description.split_whitespace().collect::<Vec<_>>().join(" ");
    let note = |opening, closing| Some(description.split_once(opening)?.1.split_once(closing)?.0);
    facts.extend(note("[env: ", '=').map(|variable| format!("{long} reads {variable}")));
    facts.extend(note("[default: ", ']').map(|default| format!("{long} defaults to {default}")));
    let values = note("[possible values: ", ']')
        .into_iter()
        .flat_map(|values| values.split(", "));
    facts.extend(values.map(|value| format!("{long} accepts {value}")));
    facts
}
