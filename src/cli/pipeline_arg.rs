//! How a command names its pipeline: as the first argument, or with `--pipeline`.

use crate::cli::{BadInput, pipeline_of, pipelines_of};
use redrive_topology::model::{Pipeline, Topology};

/// Both forms, for a command that has no other positional argument.
#[derive(Clone, Debug, Default, clap::Args)]
pub(crate) struct PipelineArg {
    /// Pipeline name. Optional if the topology has only one pipeline
    #[arg(value_name = "PIPELINE")]
    pipeline_name: Option<String>,
    /// Pipeline name (same as the first argument)
    #[arg(long, value_name = "PIPELINE")]
    pipeline: Option<String>,
}

impl PipelineArg {
    pub(super) fn words(&self) -> impl Iterator<Item = &String> {
        self.pipeline.iter().chain(&self.pipeline_name)
    }

    pub(super) fn name(&self, topology: &Topology) -> Result<Option<&str>, BadInput> {
        named(topology, self.words())
    }

    /// The named pipeline, or the only one.
    pub(super) fn one<'a>(&self, topology: &'a Topology) -> Result<&'a Pipeline, BadInput> {
        pipeline_of(topology, self.name(topology)?)
    }

    /// The named pipeline, or else all of them.
    pub(super) fn or_all<'a>(&self, topology: &'a Topology) -> Result<&'a [Pipeline], BadInput> {
        pipelines_of(topology, self.name(topology)?)
    }
}

/// Describes the argument `pipeline_name` of a command that calls [`PipelineArg::or_all`].
pub(super) fn all_by_default(arg: clap::Arg) -> clap::Arg {
    arg.help("Pipeline name. Default: all pipelines")
}

/// The pipeline that all of `words` name.
pub(super) fn named<'a>(
    topology: &Topology,
    words: impl IntoIterator<Item = &'a String>,
) -> Result<Option<&'a str>, BadInput> {
    let mut words = words.into_iter();
    let Some(name) = words.next() else {
        return Ok(None);
    };
    let Some(other) = words.find(|other| *other != name) else {
        return Ok(Some(name));
    };
    // It may be a mistyped argument of another kind.
    pipeline_of(topology, Some(other))?;
    Err(BadInput::Flag {
        what: format!("both `{name}` and `{other}` are given as the pipeline"),
        hint: "name one pipeline".to_owned(),
    })
}
