//! `redrive dlq import` and `import-from`.

use std::fs::File;
use std::io::{self, BufRead, BufReader, Cursor, Write};
use std::path::PathBuf;
use std::process::ExitCode;
use std::slice;

use anyhow::Result;
use bytes::Bytes;

use crate::cli::args::RequestArgs;
use crate::cli::context::{DlqContext, counts, is_pipeline_name, json_line, pipeline_name};
use crate::cli::dlq::jobs::left_out;
use crate::cli::fields::Fields;
use crate::cli::output::failure_if;
use crate::cli::{print_stderr, progress};
use redrive_core::failure::foreign::ForeignSystem;
use redrive_core::record::position::TopicName;
use redrive_core::redact::Redacted;
use redrive_ops::audit::AuditAction;
use redrive_ops::dlq::filter::{AWAITING, FilterArgs};
use redrive_ops::dlq::import::{self, ImportSource, file};
use redrive_ops::dlq::select::DlqSource;
use redrive_ops::error::DlqError;

/// A pipe is held in memory. Through `kubectl exec`, that is the memory of a worker's container.
const MAX_STREAM_MIB: u64 = 64;

#[derive(Debug, clap::Args)]
#[command(allow_missing_positional = true)]
pub(super) struct ImportArgs {
    /// Pipeline name (same as --pipeline)
    #[arg(value_name = "PIPELINE", value_parser = pipeline_name)]
    pub(super) pipeline_name: Option<String>,
    /// File with the output of `export --show-values`, or `-` for standard input
    #[arg(value_name = "NDJSON")]
    lines: PathBuf,
    #[command(flatten)]
    request_args: RequestArgs,
}

#[derive(Debug, clap::Args)]
#[command(
    override_usage = "redrive dlq import-from [OPTIONS] [PIPELINE] <TOPIC> [CASE]...",
    mut_arg("cases", |cases| cases.help("Only these cases, like 'orders/3/17#1'"))
)]
pub(super) struct ImportFromArgs {
    /// The other system's dead letter topic. It is not modified. A pipeline name may precede it
    topic: String,
    /// Header format: spring, connect, streams, share-group, karafka, wolverine, smallrye or
    /// spring-cloud-stream. Default: detect it for each record
    #[arg(long = "as", value_name = "SYSTEM")]
    system: Option<ForeignSystem>,
    #[command(flatten)]
    request_args: RequestArgs,
    #[command(flatten)]
    terms: FilterArgs,
}

impl ImportFromArgs {
    /// The second argument, unless it is a case. The first one then names the pipeline.
    fn topic_after_pipeline(&self) -> Option<&String> {
        let second = self.terms.cases.first();
        second.filter(|word| is_pipeline_name(word))
    }

    pub(super) fn pipeline_name(&self) -> &[String] {
        match self.topic_after_pipeline() {
            Some(_) => slice::from_ref(&self.topic),
            None => &[],
        }
    }

    fn topic_and_terms(&self) -> (&str, FilterArgs) {
        let mut terms = self.terms.clone();
        let Some(topic) = self.topic_after_pipeline() else {
            return (&self.topic, terms);
        };
        terms.cases.remove(0);
        (topic, terms)
    }
}

pub(super) fn from_file(
    args: &ImportArgs,
    context: &DlqContext,
    out: &mut dyn Write,
) -> Result<ExitCode> {
    let path = &args.lines;
    let unreadable =
        |error| DlqError::Input(format!("`{}` cannot be read: {error}", path.display()));
    // The input is read twice, so a pipe has to be buffered.
    let kept = match path.to_str() {
        Some("-") => Some(progress::while_hidden(|| {
            buffer_stream(io::stdin().lock())
        })?),
        _ if path.is_file() => None,
        _ => Some(buffer_stream(BufReader::new(
            File::open(path).map_err(unreadable)?,
        ))?),
    };
    let open = || -> io::Result<Box<dyn BufRead>> {
        Ok(match &kept {
            Some(bytes) => Box::new(Cursor::new(bytes.clone())),
            None => Box::new(BufReader::new(File::open(path)?)),
        })
    };
    import(
        &ImportSource::File(&open),
        (format!("import {}", path.display()), Vec::new()),
        &args.request_args,
        context,
        out,
    )
}

/// Buffers a stream in memory. Fails at the first invalid line.
fn buffer_stream(reader: impl BufRead) -> Result<Bytes, DlqError> {
    let mut reader = reader.take((MAX_STREAM_MIB << 20) + 1);
    let mut kept = String::new();
    let mut lines = 0;
    let result = file::entries(&mut reader).try_for_each(|entry| {
        let file::ImportLine { number, text, .. } = entry?;
        // Keep blank lines so that later errors have the right line numbers.
        kept.extend((lines + 1..number).map(|_| '\n'));
        kept.push_str(&text);
        lines = number;
        Ok(())
    });
    // This comes first, because the limit may have cut the last line.
    if reader.limit() == 0 {
        return Err(DlqError::Input(format!(
            "the piped input is larger than the limit of {MAX_STREAM_MIB} MiB; nothing was imported\n\
             hint: pass a file, which may have any size, or split the input"
        )));
    }
    result.map(|()| kept.into())
}

pub(super) fn from_topic(
    args: &ImportFromArgs,
    context: &DlqContext,
    out: &mut dyn Write,
) -> Result<ExitCode> {
    let (topic, terms) = args.topic_and_terms();
    let filter = terms.read(AWAITING, context.client.now())?;
    let source = ImportSource::Topic(
        DlqSource::Foreign(TopicName::new(topic), args.system),
        Box::new(filter),
    );
    let what = format!("import-from {topic}");
    import(
        &source,
        (what, terms.words(&context.client.redactor())),
        &args.request_args,
        context,
        out,
    )
}

fn import(
    source: &ImportSource<'_>,
    (what, filter): (String, Vec<Redacted>),
    request_args: &RequestArgs,
    context: &DlqContext,
    out: &mut dyn Write,
) -> Result<ExitCode> {
    let client = &context.client;
    let action = AuditAction {
        actor: &request_args.requester()?.0,
        what,
        filter,
    };
    let yes = request_args.yes();
    let done = if yes {
        import::run(client, source, &action)?
    } else {
        import::preview(client, source)?
    };
    if done.read == 0 {
        return Err(
            DlqError::NotFound("nothing matches: no dead letter was read".to_owned()).into(),
        );
    }
    if context.is_json() {
        json_line(out, &done)?;
    } else {
        let mut fields = Fields::default();
        let sent = if yes { "sent" } else { "to send" };
        fields.add("read", done.read);
        fields.add(sent, done.sent);
        for (why, count) in &done.left_out {
            fields.add("left out", left_out(why, count));
        }
        if yes {
            fields.add("results", counts(&done.results));
        }
        fields.add_each("problem", &done.troubles);
        let note = "not called by an import; `dlq replay` sends the cases to it";
        fields.add("handler", note);
        fields.print(out)?;
    }
    if !yes {
        return context.finish_dry_run(out, "--yes");
    }
    if done.has_queued() {
        print_stderr(format_args!(
            "queued: {}; the import completes when a worker reads the replay topic",
            client.silence()
        ));
    }
    context.next(out, "dlq groups", &[])?;
    Ok(failure_if(done.has_queued() || done.has_failed()))
}

#[cfg(test)]
mod tests {
    use std::io::Read;

    use super::*;

    #[test]
    fn a_long_pipe_is_refused_at_the_limit() {
        let line = Bytes::from(" ".repeat(1 << 20) + "\n");
        let empty: Box<dyn BufRead> = Box::new(io::empty());
        let lines = (0..100).fold(empty, |lines, _| {
            Box::new(Cursor::new(line.clone()).chain(lines))
        });
        let error = buffer_stream(lines).unwrap_err().to_string();
        assert!(error.contains("limit of 64 MiB"), "{error}");
    }
}
