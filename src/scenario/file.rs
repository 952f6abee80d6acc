//! Finds and reads scenario files. Every error names the file, and the line where there is one.

use std::collections::HashSet;
use std::fs;
use std::path::{Path, PathBuf};

use bytes::Bytes;
use serde::Deserialize;
use toml::Spanned;

use super::Error;
use super::step::Step;
use redrive_topology::diagnostic::pasted_character;
use redrive_topology::model::{Pipeline, Topology};
use redrive_topology::{suggest, text_file, toml_size};

const STEP_HINT: &str = "write each action as a step of its own, such as `{ wait = \"10m\" }`";

#[derive(Debug)]
pub(crate) struct Scenario {
    pub(super) name: String,
    pub(super) file: PathBuf,
    pub(crate) pipeline: Pipeline,
    /// Each with its line.
    pub(super) steps: Vec<(usize, Step)>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Document {
    name: Option<String>,
    pipeline: Option<Spanned<String>>,
    #[serde(default)]
    steps: Vec<Spanned<Step>>,
}

/// Reads files, and the `*.toml` files of directories. The error has the first problem of each.
pub(crate) fn load_all(paths: &[PathBuf], topology: &Topology) -> Result<Vec<Scenario>, Error> {
    let mut scenarios = Vec::new();
    let mut problems = Vec::new();
    for path in paths {
        for file in files(path)? {
            match load(&file, topology) {
                Ok(scenario) => scenarios.push(scenario),
                Err(problem) => problems.push(problem),
            }
        }
    }
    if problems.is_empty() {
        Ok(scenarios)
    } else {
        Err(Error::new(&problems.join("\n")))
    }
}

fn files(path: &Path) -> Result<Vec<PathBuf>, Error> {
    if path.exists() && !path.is_dir() {
        return Ok(vec![path.to_owned()]);
    }
    let none = |why: &dyn ToString| {
        Error::new(&format!(
            "no scenarios at `{}`: {}\nhint: name a scenario file, or write one to `scenarios/NAME.toml` \
             beside the topology; `redrive init` creates examples",
            path.display(),
            why.to_string()
        ))
    };
    let mut files = Vec::new();
    for entry in fs::read_dir(path).map_err(|error| none(&error))? {
        let entry = entry.map_err(|error| none(&error))?;
        let name = entry.file_name().to_string_lossy().to_lowercase();
        // Editors and macOS leave files such as `.#a.toml` and `._a.toml`.
        if name.ends_with(".toml") && !name.starts_with('.') {
            files.push(entry.path());
        }
    }
    if files.is_empty() {
        return Err(none(&"the directory has no `*.toml` file"));
    }
    files.sort();
    Ok(files)
}

fn load(file: &Path, topology: &Topology) -> Result<Scenario, String> {
    let unreadable = |why: String| format!("{}: cannot read the scenario: {why}", file.display());
    let text = text_file::read_named(file).map_err(|error| unreadable(error.to_string()))?;
    toml_size::check(&text).map_err(|error| unreadable(error.to_string()))?;
    let line_of = |offset| text.get(..offset).unwrap_or_default().split('\n').count();
    let located = |offset, why: &str| format!("{}:{}: {why}", file.display(), line_of(offset));

    let document: Document = toml::from_str(&text).map_err(|error| {
        let span = error.span().unwrap_or_default();
        match pasted_character(&text, &span) {
            Some(hint) if text.parse::<toml::Table>().is_err() => {
                located(span.start, &format!("{}\nhint: {hint}", error.message()))
            }
            Some(_) | None => located(span.start, &explain(error.message())),
        }
    })?;
    let name = document.pipeline.as_ref();
    let pipeline = select(topology, name.map(|name| name.get_ref().as_str()))
        .map_err(|why| located(name.map_or(0, |name| name.span().start), &why))?;
    let mut steps = Vec::new();
    for step in document.steps {
        let start = step.span().start;
        let mut step = step.into_inner();
        let directory = file.parent().unwrap_or(file);
        step.complete(directory)
            .map_err(|why| located(start, &why))?;
        steps.push((line_of(start), step));
    }
    if !steps
        .iter()
        .any(|(_, step)| matches!(step, Step::Expect(_)))
    {
        let why = "the scenario has no `expect`, so it cannot fail\n\
                   hint: add a step such as `{ expect = { dead-letters = 0 } }` to `steps`";
        return Err(located(0, why));
    }
    if let Some(line) = line_of_unknown_key(&steps) {
        return Err(format!(
            "{}:{line}: no `send` has the `key` of this step, so it matches no record\n\
             hint: correct the key, or leave it out to select all records",
            file.display()
        ));
    }
    let stem = file.file_stem().unwrap_or_default().to_string_lossy();
    Ok(Scenario {
        name: document.name.unwrap_or_else(|| stem.into_owned()),
        file: file.to_owned(),
        pipeline: pipeline.clone(),
        steps,
    })
}

/// A mistyped key would disable its `handler` step, and satisfy every `expect` of 0.
fn line_of_unknown_key(steps: &[(usize, Step)]) -> Option<usize> {
    let mut known = HashSet::new();
    for (_, step) in steps {
        if let Step::Send(records) = step {
            known.extend(records.iter().filter_map(|record| record.key));
        } else if let Step::Expect(expect) = step
            && expect.needs_output()
        {
            // A handler can give an output any key.
            known.extend(step.key().map(Bytes::copy_from_slice));
        }
    }
    let is_unknown = |step: &Step| step.key().is_some_and(|key| !known.contains(key));
    let (line, _) = steps.iter().find(|(_, step)| is_unknown(step))?;
    Some(*line)
}

fn select<'a>(topology: &'a Topology, name: Option<&str>) -> Result<&'a Pipeline, String> {
    let pipelines = topology.pipelines.iter();
    let problem = match (name, topology.pipelines.as_slice()) {
        (None, [only]) => return Ok(only),
        (None, all) => format!("the topology has {} pipelines", all.len()),
        (Some(name), _) => match pipelines.clone().find(|pipeline| pipeline.name == name) {
            Some(pipeline) => return Ok(pipeline),
            None => format!("the topology has no pipeline `{name}`"),
        },
    };
    let lines = pipelines.map(|pipeline| format!("`pipeline = \"{}\"`", pipeline.name));
    let lines = Vec::from_iter(lines).join(" or ");
    Err(format!("{problem}\nhint: write {lines} above the steps"))
}

/// Rewords the messages of serde and toml that name Rust types or lack a next step.
fn explain(message: &str) -> String {
    if message.starts_with("wanted ") || message.ends_with("table with exactly 1 element") {
        return format!("a step must have exactly one action\nhint: {STEP_HINT}");
    }
    if message.starts_with("unknown field") || message.starts_with("unknown variant") {
        let mut quoted = message.split('`').skip(1).step_by(2);
        let word = quoted.next().unwrap_or_default();
        let known = Vec::from_iter(quoted);
        return match suggest::nearest(&word.to_lowercase(), known.iter().copied()) {
            Some(near) => format!("`{word}` is unknown here\nhint: did you mean `{near}`?"),
            None => format!(
                "`{word}` is unknown here\nhint: use one of `{}`",
                known.join("`, `")
            ),
        };
    }
    let message = message
        .replace("expected usize", "expected a count")
        .replace("expected u16", "expected a number")
        .replace("expected u32", "expected a number")
        .replace("expected a map", "expected a table")
        .replace("expected a sequence", "expected a list");
    if message.contains("\nhint: ") {
        message
    } else {
        format!("{message}\nhint: docs/reference/scenarios.md describes the file")
    }
}
