//! Checks that the `redrive` command lines in the docs use existing subcommands and flags.
//!
//! Values are not checked, because examples use placeholders and shell variables.

use std::fs;
use std::path::{Path, PathBuf};

use clap::{Arg, Command, CommandFactory};

use crate::cli::Cli;

/// The command lines of the `sh` blocks with their line numbers. Continued lines are joined.
fn shell_lines(markdown: &str) -> Vec<(usize, String)> {
    let mut lines: Vec<(usize, String)> = Vec::new();
    let mut is_shell = false;
    for (number, line) in (1..).zip(markdown.lines()) {
        if let Some(language) = line.trim().strip_prefix("```") {
            is_shell = matches!(language, "sh" | "bash" | "shell");
        } else if is_shell {
            match lines.last_mut() {
                Some((_, previous)) if previous.ends_with('\\') => {
                    previous.pop();
                    previous.push_str(line);
                }
                Some(_) | None => lines.push((number, line.to_owned())),
            }
        }
    }
    lines
}

/// Splits a line into simple commands, and those into words. A redirection ends a command.
fn simple_commands(line: &str) -> Vec<Vec<String>> {
    let mut commands = Vec::new();
    let mut words = Vec::new();
    let mut word = String::new();
    let mut quote = None;
    for c in line.chars().chain(['\n']) {
        match (quote, c) {
            (Some(open), _) if c == open => quote = None,
            (None, '"' | '\'') => quote = Some(c),
            (None, '#') if word.is_empty() => break,
            (None, ' ' | '\t' | '\n' | '|' | '&' | ';' | '(' | ')' | '<' | '>') => {
                let word = std::mem::take(&mut word);
                let is_descriptor = c == '>' && word == "2";
                if !word.is_empty() && !is_descriptor {
                    words.push(word);
                }
                if !c.is_whitespace() {
                    commands.push(std::mem::take(&mut words));
                }
            }
            _ => word.push(c),
        }
    }
    commands.push(words);
    commands
}

/// The arguments of `redrive`, if the command runs it directly or after a `--`.
fn redrive_arguments(words: &[String]) -> Option<&[String]> {
    let is_redrive = |word: &String| word == "redrive" || word.ends_with("/redrive");
    let is_prefix = |word: &String| {
        word.contains('=') || ["$", "sudo", "exec", "time", "do", "then"].contains(&word.as_str())
    };
    let program = words.iter().position(|word| !is_prefix(word))?;
    let after_dashes = words.iter().position(|word| word == "--").map(|at| at + 1);
    let mut starts = [program].into_iter().chain(after_dashes);
    let start = starts.find(|at| words.get(*at).is_some_and(is_redrive))?;
    Some(&words[start + 1..])
}

fn check(mut command: &Command, arguments: &[String]) -> Result<(), String> {
    // A synopsis has its optional arguments in brackets.
    let mut words = arguments
        .iter()
        .map(|word| word.trim_matches(['[', ']']))
        .peekable();
    while let Some(word) = words.next() {
        let name = command.get_bin_name().unwrap_or("redrive");
        if ["--", "…", "..."].contains(&word) {
            break;
        } else if word.starts_with('-') && word != "-" {
            let flag = word.split('=').next().unwrap();
            let arg = command.get_arguments().find(|arg| has_name(arg, flag));
            let arg = arg.ok_or_else(|| format!("`{name}` has no flag `{flag}`"))?;
            if flag == word && !arg.is_require_equals_set() {
                for _ in 0..arg.get_num_args().unwrap().max_values() {
                    if words
                        .next_if(|next| !next.starts_with('-') || *next == "-")
                        .is_none()
                    {
                        break;
                    }
                }
            }
        } else if let Some(inner) = command.find_subcommand(word) {
            command = inner;
        } else if command.get_positionals().next().is_none() {
            return Err(format!("`{name}` has no subcommand or argument `{word}`"));
        }
    }
    Ok(())
}

fn has_name(arg: &Arg, flag: &str) -> bool {
    match flag.strip_prefix("--") {
        Some(long) => arg
            .get_long_and_visible_aliases()
            .is_some_and(|names| names.contains(&long)),
        None => arg
            .get_short()
            .is_some_and(|short| flag == format!("-{short}")),
    }
}

/// The problems of a page, each starting with its line number.
fn problems(root: &Command, markdown: &str) -> Vec<String> {
    let mut problems = Vec::new();
    for (number, line) in shell_lines(markdown) {
        for words in simple_commands(&line) {
            if let Some(Err(problem)) = redrive_arguments(&words).map(|words| check(root, words)) {
                problems.push(format!("{number}: {problem}"));
            }
        }
    }
    problems
}

fn built_command() -> Command {
    let mut root = Cli::command();
    root.build();
    root
}

fn entries_of(folder: &Path) -> impl Iterator<Item = PathBuf> + use<> {
    let entries = fs::read_dir(folder).unwrap();
    entries.map(|entry| entry.unwrap().path())
}

fn pages_in(folder: &Path) -> Vec<PathBuf> {
    entries_of(folder)
        .filter(|path| path.extension().is_some_and(|extension| extension == "md"))
        .collect()
}

#[test]
fn the_command_lines_in_the_docs_use_existing_subcommands_and_flags() {
    let project = Path::new(env!("CARGO_MANIFEST_DIR"));
    let root = built_command();
    let mut found = Vec::new();
    let manual = entries_of(&project.join("docs")).filter(|path| path.is_dir());
    let others = ["", "docs", "helm"].map(|folder| project.join(folder));
    for folder in manual.chain(others) {
        for page in pages_in(&folder) {
            let name = page.strip_prefix(project).unwrap().display();
            let problems = problems(&root, &fs::read_to_string(&page).unwrap());
            found.extend(problems.iter().map(|problem| format!("{name}:{problem}")));
        }
    }
    assert!(found.is_empty(), "\n{}\n", found.join("\n"));
}

#[test]
fn unknown_subcommands_and_flags_are_reported_with_their_lines() {
    let page = "\
```sh
redrive -f 'a b.toml' dlq ls [--limit N] --output=json 2>&1 | jq --raw-output . # redrive nothing
helm install redrive ./helm --set a=b
A=1 target/release/redrive dlq lst
kubectl exec pod -- redrive status \\
  --wide
true && echo $(redrive version extra)
```
redrive is not in a block here";
    assert_eq!(
        problems(&built_command(), page),
        [
            "4: `redrive dlq` has no subcommand or argument `lst`",
            "5: `redrive status` has no flag `--wide`",
            "7: `redrive version` has no subcommand or argument `extra`",
        ]
    );
}
