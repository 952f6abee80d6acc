//! Compiles TOML text into a [`Topology`], reporting all problems in one pass.

use std::fmt::Display;
use std::path::Path;
use std::sync::Arc;

use sha2::{Digest, Sha256};
use toml::de::DeTable;

use crate::code::Code;
use crate::conflicts;
use crate::diagnostic::{Diagnostic, Diagnostics};
use crate::edition;
use crate::environment::Environment;
use crate::http;
use crate::kafka;
use crate::keys;
use crate::model::restart_only::RestartOnlyValues;
use crate::model::{Kafka, Pipeline, Protocol, Topology};
use crate::name::check_part;
use crate::parser::{ParseResult, Parser};
use crate::payload::HasRegistry;
use crate::pipeline;
use crate::registry;
use crate::section::Section;
use crate::sources;
use crate::telemetry;
use crate::text_file;
use crate::toml_size;
use crate::topics::{self, AppTopics};

/// The size limit of a Kubernetes ConfigMap.
const MAX_FILE_SIZE: u64 = 1 << 20;
/// Each pipeline has its own Kafka clients and threads, so a process runs out of those long before.
const MAX_PIPELINES: usize = 500;
/// For larger files only the first syntax error is reported, because a file that is not TOML has
/// one every few bytes.
const MAX_RECOVERY_SIZE: usize = 64 << 10;

/// Parses the `[kafka]` table.
pub(crate) type ReadKafka = fn(&Parser<'_>, &Section<'_>) -> ParseResult<Kafka>;

impl Topology {
    /// Compiles the text of a topology file. `file` is its name in diagnostics.
    ///
    /// # Errors
    ///
    /// Returns the problems that can be detected without a broker, sorted by position.
    pub fn compile(
        text: &str,
        file: &str,
        environment: &dyn Environment,
    ) -> Result<Self, Diagnostics> {
        Self::compile_with(text, file, environment, kafka::read)
    }

    pub(crate) fn compile_with(
        text: &str,
        file: &str,
        environment: &dyn Environment,
        read_kafka: ReadKafka,
    ) -> Result<Self, Diagnostics> {
        text_file::check_size(text.len(), MAX_FILE_SIZE)
            .map_err(|error| unreadable(file, &error))?;
        toml_size::check(text).map_err(|error| unreadable(file, &error))?;
        let parser = Parser::new(text, file, environment);
        let topology = match DeTable::parse(text) {
            // Skip validation after a syntax error: it would report spurious problems.
            Err(first) => {
                if text.len() <= MAX_RECOVERY_SIZE {
                    for error in DeTable::parse_recoverable(text)
                        .1
                        .iter()
                        .take_while(|_| !parser.is_full())
                    {
                        parser.report_syntax(error);
                    }
                }
                Err(parser.report_syntax(&first))
            }
            Ok(table) => {
                let top = Section::root(table.get_ref(), environment);
                edition::check(&parser, &top);
                topology(&parser, text, &top, read_kafka)
            }
        };
        parser.finish(topology)
    }

    /// Reads and compiles a topology file.
    ///
    /// # Errors
    ///
    /// Fails like [`Topology::compile`], and also if the file cannot be read or is neither UTF-8
    /// nor UTF-16.
    pub fn load(file: &Path, environment: &dyn Environment) -> Result<Self, Diagnostics> {
        let name = file.display().to_string();
        let text = read_file(file, environment)?;
        Self::compile(&text, &name, environment)
    }
}

pub(crate) fn read_file(file: &Path, environment: &dyn Environment) -> Result<String, Diagnostics> {
    environment
        .file_within(file, MAX_FILE_SIZE)
        .map_err(|error| unreadable(&file.display().to_string(), &error))
}

pub(crate) fn unreadable(file: &str, why: &dyn Display) -> Diagnostics {
    let message = format!("file `{file}` cannot be read: {why}");
    Diagnostics::new(
        file,
        vec![Diagnostic::of_file(Code::FileUnreadable, file, message)],
    )
}

fn topology(
    parser: &Parser<'_>,
    text: &str,
    top: &Section<'_>,
    read_kafka: ReadKafka,
) -> ParseResult<Topology> {
    top.check(parser, keys::TOP);
    let app = top
        .required(parser, "app", "app = \"…\"")
        .and_then(|field| {
            let resolved = field.resolved(parser)?;
            check_part(parser, &resolved.at, "an app", &resolved.text)?;
            Ok((
                topics::of_app(parser, &resolved.text, &resolved.at)?,
                resolved.text,
            ))
        });
    let log_level = telemetry::log_level(parser, top);
    let tracing = telemetry::tracing(parser, top);
    let memory_budget = keys::MEMORY_BUDGET
        .field(top)
        .and_then(|field| keys::MEMORY_BUDGET.parse(parser, &field).ok());
    let kafka = read_kafka(parser, top);
    let http = http::read(parser, top);
    let protocol = kafka.as_ref().ok().map(|kafka| kafka.protocol);
    let named = app
        .as_ref()
        .map(|(shared, app)| (shared, app.as_str()))
        .map_err(|reported| *reported);
    let schema_registry = registry::read(parser, top);
    let has_registry = if matches!(schema_registry, Ok(None)) {
        HasRegistry::No
    } else {
        HasRegistry::Yes
    };
    let pipelines = pipelines(parser, top, named, protocol, has_registry);
    let (shared, app) = app?;
    let mut pipelines = pipelines?;
    sources::reserve(
        &mut pipelines,
        [&shared.audit, &shared.bulletins, &shared.jobs],
    );
    let fixed = RestartOnlyValues::of(text, parser.environment, &pipelines);
    let schema_registry = schema_registry?.map(Arc::new);
    for Pipeline { payload, .. } in &mut pipelines {
        if payload.uses_schemas() {
            payload.registry.clone_from(&schema_registry);
        }
    }
    Ok(Topology {
        memory_budget,
        app,
        kafka: kafka?,
        http: http?,
        audit: shared.audit,
        bulletins: shared.bulletins,
        jobs: shared.jobs,
        pipelines,
        log_level,
        tracing: tracing?,
        schema_registry,
        sha256: format!("{:x}", Sha256::digest(text)),
        fixed,
    })
}

fn pipelines(
    parser: &Parser<'_>,
    top: &Section<'_>,
    app: ParseResult<(&AppTopics, &str)>,
    protocol: Option<Protocol>,
    registry: HasRegistry,
) -> ParseResult<Vec<Pipeline>> {
    let defaults = top.section(parser, "defaults", keys::DEFAULTS);
    let section = top.open_section(parser, "pipeline");
    section.valid_table?;
    let fields = section.fields();
    if fields.is_empty() {
        let message = "no pipeline";
        let hint =
            "add a table `[pipeline.NAME]` with `source`, `start`, a handler and `retry.tiers`";
        return Err(parser.report_with_hint(Code::MissingKey, &top.key_at, message, hint));
    }
    if let Some(field) = fields.get(MAX_PIPELINES) {
        let message = format!(
            "the topology has {} pipelines, more than the limit of {MAX_PIPELINES}",
            fields.len()
        );
        return Err(parser.report_with_hint(
            Code::OutOfRange,
            &field.key_at,
            message,
            "split it into several apps",
        ));
    }
    let name = app.map(|(_, name)| name);
    let drafts: Vec<_> = fields
        .iter()
        .map(|field| {
            parser.has_room()?;
            pipeline::read(parser, field, &defaults, name, protocol, registry)
        })
        .collect();
    let incomplete = drafts
        .iter()
        .find_map(|draft| draft.as_ref().err().copied());
    let drafts: Vec<_> = drafts.into_iter().flatten().collect();
    conflicts::check(parser, &drafts, app.ok());
    incomplete.map_or(Ok(()), Err)?;
    drafts.into_iter().map(|draft| draft.pipeline).collect()
}
