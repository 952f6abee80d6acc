//! Shared context of the dead letter and pending commands: pipeline, output format and suggested
//! next commands.

use std::fmt::Display;
use std::io::{self, Write};
use std::process::ExitCode;

use anyhow::Result;
use serde::Serialize;

use crate::cli::check::OutputFormat;
use crate::cli::file_flag::FileFlag;
use crate::cli::table::escape_control;
use crate::cli::{each_pipeline, pipeline_arg, pipeline_of, print_stderr};
use crate::runtime::clock::Clock;
use redrive_core::text::shell::quoted;
use redrive_core::time::{Timestamp, lasting};
use redrive_ops::client::PipelineClient;
use redrive_ops::dlq::filter::FilterArgs;
use redrive_ops::dlq::select::{CaseReader, DlqSource};
use redrive_ops::error::DlqError;
use redrive_ops::warning::{Warning, attach};
use redrive_topology::model::Topology;

/// Flags that all these commands share.
#[derive(Debug, clap::Args)]
pub(super) struct DlqCommonArgs {
    /// Pipeline name. Without it, commands that list or show cover all pipelines
    #[arg(long, global = true, value_name = "PIPELINE", help_heading = "Options")]
    pub(super) pipeline: Option<String>,
    /// Output format; `json` prints one object per line
    #[arg(long, global = true, value_enum, default_value_t = OutputFormat::Text, help_heading = "Options")]
    pub(super) output: OutputFormat,
}

/// The client and output settings of one command.
#[derive(Debug)]
pub(super) struct DlqContext {
    pub(super) client: PipelineClient,
    output: OutputFormat,
    /// The `--pipeline` and `-f` flags for suggested commands.
    flags: String,
    /// The `-f` flag alone, for commands without `--pipeline`.
    pub(super) file_flag: String,
    /// Whether the command also covers other pipelines.
    is_one_of_many: bool,
}

impl DlqCommonArgs {
    /// Runs a read-only command for the named pipeline, or else for each.
    pub(super) fn for_each(
        &self,
        topology: &Topology,
        positional: &[String],
        file: FileFlag<'_>,
        out: &mut dyn Write,
        command: impl Fn(&DlqContext, &mut dyn Write) -> Result<ExitCode> + Sync,
    ) -> Result<ExitCode> {
        if self.names_pipeline(positional) || topology.pipelines.len() < 2 {
            return command(&self.open(topology, positional, file)?, out);
        }
        each_pipeline::run(&names_in(topology), self.output, out, |name, out| {
            let mut context = DlqContext::open(topology, Some(name), self.output, file)?;
            context.is_one_of_many = true;
            command(&context, out)
        })
    }

    /// Like [`Self::open`]. If no pipeline is named, it is the only one that has any of `cases`.
    pub(super) fn open_for_cases(
        &self,
        topology: &Topology,
        positional: &[String],
        cases: &[String],
        file: FileFlag<'_>,
    ) -> Result<DlqContext> {
        let mut owners = Vec::new();
        if !self.names_pipeline(positional) && topology.pipelines.len() > 1 && !cases.is_empty() {
            let if_owner = |name: &str| -> Result<Option<DlqContext>> {
                let context = DlqContext::open(topology, Some(name), self.output, file)?;
                let has_any = CaseReader::of(&context.client, &DlqSource::Own).has_any(cases)?;
                Ok(has_any.then_some(context))
            };
            for owner in each_pipeline::map(&names_in(topology), if_owner) {
                owners.extend(owner?);
            }
            if owners.is_empty() {
                let why = format!("nothing matches: no such case\nhint: redrive dlq groups{file}");
                return Err(DlqError::NotFound(why).into());
            }
        }
        match <[DlqContext; 1]>::try_from(owners) {
            Ok([only]) => Ok(only),
            Err(_) => self.open(topology, positional, file),
        }
    }

    fn names_pipeline(&self, positional: &[String]) -> bool {
        self.pipeline.is_some() || positional.iter().any(|word| is_pipeline_name(word))
    }

    /// Opens the pipeline that `--pipeline` or a positional argument names.
    pub(super) fn open<'a>(
        &'a self,
        topology: &Topology,
        positional: impl IntoIterator<Item = &'a String>,
        file: FileFlag<'_>,
    ) -> Result<DlqContext> {
        let positional = positional.into_iter().filter(|word| is_pipeline_name(word));
        let name = pipeline_arg::named(topology, self.pipeline.iter().chain(positional))?;
        DlqContext::open(topology, name, self.output, file)
    }
}

fn names_in(topology: &Topology) -> Vec<&str> {
    let pipelines = topology.pipelines.iter();
    pipelines.map(|pipeline| pipeline.name.as_str()).collect()
}

impl DlqContext {
    pub(super) fn open(
        topology: &Topology,
        pipeline: Option<&str>,
        output: OutputFormat,
        file: FileFlag<'_>,
    ) -> Result<Self> {
        let pipeline = pipeline_of(topology, pipeline)?;
        let named =
            (topology.pipelines.len() > 1).then(|| format!(" --pipeline {}", pipeline.name));
        let client = PipelineClient::open(topology, pipeline, Clock::start().shared())?;
        Ok(Self {
            client,
            output,
            flags: format!("{}{file}", named.unwrap_or_default()),
            file_flag: file.to_string(),
            is_one_of_many: false,
        })
    }

    /// Removes the pipeline name from the user's filter and expands case IDs.
    pub(super) fn terms(
        &self,
        dlq_source: &DlqSource,
        typed: &FilterArgs,
    ) -> Result<FilterArgs, DlqError> {
        CaseReader::of(&self.client, dlq_source).with_case_numbers(&without_pipeline(typed))
    }

    /// Like [`Self::command`], with a filter before `more`. A masked filter cannot be printed, and the
    /// command would select other records without it, so the result is then a description.
    pub(super) fn filtered_command(
        &self,
        words: &str,
        terms: &FilterArgs,
        more: &[String],
    ) -> String {
        let Some(filter) = terms.suggested_words(&self.client.redactor()) else {
            let more: String = more
                .iter()
                .map(|word| format!(" {}", argument(word)))
                .collect();
            let overtaken = if terms.overtaken { " --overtaken" } else { "" };
            return escape_control(&format!(
                "use the same filter with `{words}{overtaken}{more}`"
            ));
        };
        let all = filter.into_iter().map(String::from).chain(more.to_vec());
        self.command(words, &Vec::from_iter(all))
    }

    /// Prints a result that is one JSON object, with its warnings.
    pub(super) fn json_result(
        &self,
        out: &mut dyn Write,
        result: &impl Serialize,
    ) -> io::Result<()> {
        let mut result = serde_json::to_value(result)?;
        attach(&self.client.warnings(), &mut result);
        self.json_row(out, &result)
    }

    /// Writes one line of NDJSON, which names its pipeline if the command covers several.
    pub(super) fn json_row(&self, out: &mut dyn Write, row: &impl Serialize) -> io::Result<()> {
        if !self.is_one_of_many {
            return json_line(out, row);
        }
        let mut row = serde_json::to_value(row)?;
        if let Some(members) = row.as_object_mut() {
            let name = self.client.pipeline().name.as_str();
            members.insert("pipeline".to_owned(), name.into());
        }
        json_line(out, &row)
    }

    /// Prints the warnings that are not printed yet.
    pub(super) fn warn(&self) {
        print_warnings(&self.client.warnings());
        self.client.clear_warnings();
    }

    pub(super) fn is_json(&self) -> bool {
        self.output == OutputFormat::Json
    }

    /// Builds a suggested command from `words` verbatim and each of `more` shell-quoted.
    pub(super) fn command(&self, words: &str, more: &[String]) -> String {
        let more: String = more
            .iter()
            .map(|word| format!(" {}", argument(word)))
            .collect();
        escape_control(&format!("redrive {words}{more}{}", self.flags))
    }

    /// Ends text output with a suggested next command.
    pub(super) fn next(&self, out: &mut dyn Write, words: &str, more: &[String]) -> io::Result<()> {
        if self.is_json() {
            Ok(())
        } else {
            writeln!(out, "next: {}", self.command(words, more))
        }
    }

    /// Ends a dry run.
    pub(super) fn finish_dry_run(&self, out: &mut dyn Write, flags: &str) -> Result<ExitCode> {
        if !self.is_json() {
            writeln!(
                out,
                "dry run: nothing was changed\nnext: run the same command with {flags}"
            )?;
        }
        Ok(ExitCode::SUCCESS)
    }

    /// The error for a filter that matches nothing.
    pub(super) fn nothing(&self, what: &str, instead: &str) -> anyhow::Error {
        DlqError::NotFound(format!(
            "nothing matches: no {what}\nhint: {}",
            self.command(instead, &[])
        ))
        .into()
    }

    /// The error for a filter that matches no case. Cases may exist in states other than the
    /// `usual` ones.
    pub(super) fn no_case(&self, terms: &FilterArgs, usual: &str) -> anyhow::Error {
        let (what, instead) = match &terms.state {
            None if terms.cases.is_empty() => (
                format!("such case {usual}"),
                self.filtered_command("dlq ls --state any", terms, &[]),
            ),
            Some(_) | None => ("such case".to_owned(), self.command("dlq groups", &[])),
        };
        DlqError::NotFound(format!("nothing matches: no {what}\nhint: {instead}")).into()
    }

    /// Adds the pipeline and file flags to the command in an error's hint.
    pub(super) fn add_flags_to_hint(&self, mut error: anyhow::Error) -> anyhow::Error {
        if let Some(DlqError::Input(words) | DlqError::Refused(words) | DlqError::NotFound(words)) =
            error.downcast_mut()
            && words.lines().last().is_some_and(|line| {
                line.starts_with("hint: redrive ") && !line.ends_with(&self.flags)
            })
        {
            words.push_str(&self.flags);
        }
        error
    }

    /// Formats the age of a Unix timestamp in milliseconds.
    pub(super) fn age(&self, at: i64) -> String {
        lasting(self.client.now().since(Timestamp::from_millis(at)))
    }
}

/// Parses a positional argument that can only be a pipeline name.
pub(super) fn pipeline_name(word: &str) -> Result<String, &'static str> {
    is_pipeline_name(word)
        .then(|| word.to_owned())
        .ok_or("expected a pipeline name, and only one case or record")
}

/// Removes the positional pipeline name from the user's filter.
pub(super) fn without_pipeline(typed: &FilterArgs) -> FilterArgs {
    let cases = typed
        .cases
        .iter()
        .filter(|word| !is_pipeline_name(word))
        .cloned()
        .collect();
    FilterArgs {
        cases,
        ..typed.clone()
    }
}

/// Writes one line of NDJSON.
pub(super) fn json_line(out: &mut dyn Write, value: &impl Serialize) -> io::Result<()> {
    serde_json::to_writer(&mut *out, value)?;
    writeln!(out)
}

/// Formats a Unix timestamp in milliseconds as RFC 3339.
pub(super) fn time(at: i64) -> String {
    Timestamp::from_millis(at).to_rfc3339()
}

/// Formats counts, e.g. `1200 recovered, 3 stale`.
pub(super) fn counts<'a>(counts: impl IntoIterator<Item = (impl Display, &'a u64)>) -> String {
    let all: Vec<String> = counts
        .into_iter()
        .map(|(what, count)| format!("{count} {what}"))
        .collect();
    if all.is_empty() {
        "none".to_owned()
    } else {
        all.join(", ")
    }
}

/// Case ids and the names of waiting records contain slashes.
pub(super) fn is_pipeline_name(word: &str) -> bool {
    !word.contains('/')
}

pub(super) fn print_warnings(warnings: &[Warning]) {
    for alike in warnings.chunk_by(|one, next| one.hint() == next.hint()) {
        for warning in alike {
            print_stderr(format_args!("warning: {warning}"));
        }
        if let Some(first) = alike.first() {
            print_stderr(format_args!("hint: {}", first.hint()));
        }
    }
}

/// Shell-quotes an argument. In `--flag=value`, only the value is quoted.
pub(super) fn argument(word: &str) -> String {
    match word
        .split_once('=')
        .filter(|(flag, _)| flag.starts_with("--"))
    {
        Some((flag, value)) => format!("{flag}={}", quoted(value)),
        None => quoted(word),
    }
}
