//! Runs a read-only command for several pipelines, and joins the results.

use std::io::{self, Write};
use std::process::ExitCode;

use anyhow::Result;

use crate::cli::check::OutputFormat;
use crate::cli::{BadInput, format_error, notes, print_stderr};
use redrive_ops::concurrent;
use redrive_ops::error::DlqError;

/// The pipelines that are read at a time. Each has its own clients, and its own memory for a scan.
const AT_ONCE: usize = 8;

/// Calls `command` with each name. Pipelines in which nothing matches are left out, and that is an
/// error only if it is so in all. Input that fits only some pipelines is a warning for the others.
pub(super) fn run(
    pipelines: &[&str],
    output: OutputFormat,
    out: &mut dyn Write,
    command: impl Fn(&str, &mut dyn Write) -> Result<ExitCode> + Sync,
) -> Result<ExitCode> {
    let mut code = None;
    let mut not_found = Vec::new();
    let mut invalid = Vec::new();
    let results = map(pipelines, |name| {
        let mut printed = Vec::new();
        command(name, &mut printed).map(|code| (code, printed))
    });
    for (name, result) in pipelines.iter().zip(results) {
        match result {
            Ok((own, printed)) => {
                code = code
                    .filter(|earlier| *earlier != ExitCode::SUCCESS)
                    .or(Some(own));
                match output {
                    OutputFormat::Text => {
                        print_text(name, &String::from_utf8_lossy(&printed), out)?
                    }
                    OutputFormat::Json => out.write_all(&printed)?,
                }
            }
            Err(error) => match error.downcast_ref::<DlqError>() {
                Some(DlqError::NotFound(why)) => {
                    not_found.push(why.replace(&format!(" --pipeline {name}"), ""));
                }
                Some(DlqError::Input(_)) => invalid.push((name, error)),
                None if error.is::<BadInput>() => invalid.push((name, error)),
                Some(_) | None => return Err(error.context(format!("pipeline `{name}`"))),
            },
        }
    }
    if code.is_none() && not_found.is_empty() && !invalid.is_empty() {
        return Err(invalid.swap_remove(0).1);
    }
    for (name, error) in invalid {
        let why = format_error(&error);
        print_stderr(format_args!(
            "warning: pipeline `{name}` is left out: {why}"
        ));
    }
    not_found.dedup();
    code.ok_or_else(|| {
        let why = match not_found.as_slice() {
            [same] => same.as_str(),
            _ => "nothing matches in any pipeline\nhint: --pipeline shows why for one of them",
        };
        DlqError::NotFound(why.to_owned()).into()
    })
}

/// Calls `read` for a few pipelines at a time, and yields the results in the order of the names.
/// The notes of a pipeline are printed just before its result, since not all of them name it.
pub(super) fn map<R: Send>(
    pipelines: &[&str],
    read: impl Fn(&str) -> R + Sync,
) -> impl Iterator<Item = R> {
    pipelines
        .chunks(AT_ONCE)
        .flat_map(move |names| concurrent::map(names, |name| notes::withhold(|| read(name))))
        .map(|(result, lines)| {
            for line in lines {
                print_stderr(format_args!("{line}"));
            }
            result
        })
}

/// A pipeline with nothing to list takes one line.
fn print_text(name: &str, text: &str, out: &mut dyn Write) -> io::Result<()> {
    let mut lines = text.lines().filter(|line| !line.starts_with("next: "));
    match (lines.next(), lines.next()) {
        (Some(only), None) => writeln!(out, "pipeline {name}: {only}"),
        _ => writeln!(out, "pipeline {name}:\n{text}"),
    }
}

#[cfg(test)]
mod tests {
    use std::collections::HashSet;
    use std::thread;

    use super::*;

    /// Each name says what its pipeline returns.
    fn joined(names: &[&str]) -> Result<String, String> {
        let mut out = Vec::new();
        let command = |name: &str, out: &mut dyn Write| match name {
            "full" => Ok(writeln!(out, "HEAD\nrow").map(|()| ExitCode::SUCCESS)?),
            "empty" => Ok(writeln!(out, "none\nnext: x").map(|()| ExitCode::SUCCESS)?),
            "invalid" => Err(DlqError::Input("bad".to_owned()).into()),
            "down" => Err(anyhow::anyhow!("no broker")),
            _ => Err(DlqError::NotFound(format!("no\nhint: x --pipeline {name}")).into()),
        };
        let done = run(names, OutputFormat::Text, &mut out, command);
        done.map(|_| String::from_utf8(out).unwrap())
            .map_err(|error| format_error(&error))
    }

    #[test]
    fn pipelines_are_read_side_by_side_and_printed_in_their_order() {
        let names = Vec::from_iter((0..AT_ONCE * 2).map(|number| number.to_string()));
        let names = Vec::from_iter(names.iter().map(String::as_str));
        let results = map(&names, |name| (name.to_owned(), thread::current().id()));
        let (read, threads): (Vec<_>, Vec<_>) = results.unzip();
        assert_eq!(read, names);
        assert_eq!(HashSet::<_>::from_iter(&threads[..AT_ONCE]).len(), AT_ONCE);
    }

    #[test]
    fn the_notes_of_a_pipeline_are_printed_just_before_its_result() {
        let ((), lines) = notes::withhold(|| {
            let results = map(&["a", "b"], |name| {
                print_stderr(format_args!("note {name}"));
                name.to_owned()
            });
            results.for_each(|name| print_stderr(format_args!("result {name}")));
        });
        assert_eq!(lines, ["note a", "result a", "note b", "result b"]);
    }

    #[test]
    fn a_command_fails_only_if_no_pipeline_has_a_result_or_one_cannot_be_read() {
        let listed = joined(&["a", "full", "invalid", "empty"]).unwrap();
        assert_eq!(
            listed,
            "pipeline full:\nHEAD\nrow\n\npipeline empty: none\n"
        );
        assert_eq!(joined(&["a", "b"]).unwrap_err(), "no\nhint: x");
        assert_eq!(joined(&["invalid", "invalid"]).unwrap_err(), "bad");
        assert_eq!(
            joined(&["full", "down"]).unwrap_err(),
            "pipeline `down`: no broker"
        );
    }
}
