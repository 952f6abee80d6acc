//! `redrive dlq import` and `import-from`.

use std::fs::File;
use std::io::{self, BufRead, BufReader, Cursor, Write};
use std::path::PathBuf;
use std::process::ExitCode;

use anyhow::Result;
use bytes::Bytes;

use crate::cli::args::Asker;
use crate::cli::context::{Counter, counts, json_line};
use crate::cli::dlq::show::facts;
use crate::cli::talk;
use redrive_core::position::TopicName;
use redrive_ops::dlq::DlqError;
use redrive_ops::dlq::audit::Action;
use redrive_ops::dlq::filter::{AWAITING, Terms};
use redrive_ops::dlq::foreign::System;
use redrive_ops::dlq::import::{Source, file};
use redrive_ops::dlq::replay::plan::why_in_words;
use redrive_ops::dlq::select::Shelf;

#[derive(Debug, clap::Args)]
pub(super) struct ImportArgs {
    /// File with the output of `export --show-values`, or `-` for standard input
    #[arg(value_name = "NDJSON")]
    lines: PathBuf,
    #[command(flatten)]
    asker: Asker,
}

#[derive(Debug, clap::Args)]
pub(super) struct ImportFromArgs {
    /// The other system's dead letter topic. It is not modified
    topic: String,
    /// Header format: spring, connect, streams, share-group, karafka or wolverine. Default: detect
    /// it for each record
    #[arg(long = "as", value_name = "SYSTEM")]
    system: Option<System>,
    #[command(flatten)]
    asker: Asker,
    #[command(flatten)]
    terms: Terms,
}

pub(super) fn from_file(
    args: &ImportArgs,
    counter: &Counter,
    out: &mut dyn Write,
) -> Result<ExitCode> {
    let path = &args.lines;
    let unreadable =
        |error| DlqError::Input(format!("`{}` cannot be read: {error}", path.display()));
    // The input is read twice, so a pipe has to be buffered.
    let kept = match path.to_str() {
        Some("-") => Some(buffer_stream(io::stdin().lock())?),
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
        &Source::File(&open),
        (format!("import {}", path.display()), Vec::new()),
        &args.asker,
        counter,
        out,
    )
}

/// Buffers a stream in memory. Fails at the first invalid line.
fn buffer_stream(reader: impl BufRead) -> Result<Bytes, DlqError> {
    let (mut kept, mut lines) = (String::new(), 0);
    for entry in file::entries(reader) {
        let file::Entry { number, text, .. } = entry?;
        // Keep blank lines so that later errors have the right line numbers.
        kept.extend((lines + 1..number).map(|_| '\n'));
        kept.push_str(&text);
        lines = number;
    }
    Ok(kept.into())
}

pub(super) fn from_topic(
    args: &ImportFromArgs,
    counter: &Counter,
    out: &mut dyn Write,
) -> Result<ExitCode> {
    let filter = args.terms.read(AWAITING, counter.office.now())?;
    let source = Source::Topic(
        Shelf::Foreign(TopicName::new(&args.topic), args.system),
        Box::new(filter),
    );
    let what = format!("import-from {}", args.topic);
    import(
        &source,
        (what, args.terms.words()),
        &args.asker,
        counter,
        out,
    )
}

fn import(
    source: &Source<'_>,
    (what, filter): (String, Vec<String>),
    asker: &Asker,
    counter: &Counter,
    out: &mut dyn Write,
) -> Result<ExitCode> {
    let (office, action) = (
        &counter.office,
        Action {
            actor: &asker.asking()?.0,
            what,
            filter,
        },
    );
    let done = if asker.yes() {
        office.import(source, &action)?
    } else {
        office.preview_import(source)?
    };
    if done.read == 0 {
        return Err(
            DlqError::NotFound("nothing matches: no dead letter was read".to_owned()).into(),
        );
    }
    if counter.is_json() {
        json_line(out, &done)?;
    } else {
        let sent = if asker.yes() { "sent" } else { "to send" };
        let mut all = vec![
            ("read", Some(done.read.to_string())),
            (sent, Some(done.sent.to_string())),
        ];
        all.extend(
            done.left_out
                .iter()
                .map(|(why, count)| ("left out", Some(format!("{count}: {}", why_in_words(why))))),
        );
        all.push(("results", asker.yes().then(|| counts(&done.results))));
        facts(out, all)?;
    }
    if !asker.yes() {
        return counter.until_yes(out, "--yes");
    }
    if done.results.contains_key("queued") {
        talk(format_args!(
            "queued: no worker is running; the next worker to start completes the import"
        ));
    }
    counter.next(out, "dlq groups", &[])?;
    Ok(ExitCode::from(u8::from(
        done.results.contains_key("queued") || done.results.contains_key("failed"),
    )))
}
