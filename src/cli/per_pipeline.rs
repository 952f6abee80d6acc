//! Flags whose number can differ by pipeline: `--partitions 6 --partitions orders=20`.

use std::str::FromStr;

use crate::cli::{BadInput, pipeline_of};
use redrive_topology::model::{Pipeline, Topology};

/// One occurrence of such a flag.
#[derive(Clone, Debug)]
pub(super) struct PerPipeline {
    /// `None` for all pipelines that are not named.
    pipeline: Option<String>,
    number: usize,
}

impl FromStr for PerPipeline {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let (pipeline, number) = text.split_once('=').map_or((None, text), |(name, number)| {
            (Some(name.to_owned()), number)
        });
        // Kafka's partition counts and size limits are 32-bit integers.
        let number = number.parse::<i32>().ok().filter(|number| *number > 0);
        let number = number
            .and_then(|number| number.try_into().ok())
            .ok_or("expected N or PIPELINE=N, where N is from 1 to 2147483647")?;
        Ok(Self { pipeline, number })
    }
}

/// All occurrences of a flag, which name only pipelines that exist.
#[derive(Clone, Copy, Debug)]
pub(super) struct Numbers<'a>(&'a [PerPipeline]);

impl<'a> Numbers<'a> {
    pub(super) fn new(given: &'a [PerPipeline], topology: &Topology) -> Result<Self, BadInput> {
        for name in given.iter().filter_map(|given| given.pipeline.as_deref()) {
            pipeline_of(topology, Some(name))?;
        }
        Ok(Self(given))
    }

    /// Like [`Self::new`] for `--partitions`, which must cover every pipeline with `source`.
    pub(super) fn partitions(
        given: &'a [PerPipeline],
        topology: &Topology,
    ) -> Result<Self, BadInput> {
        let numbers = Self::new(given, topology)?;
        let (many, one): (Vec<&Pipeline>, Vec<_>) = topology
            .pipelines
            .iter()
            .partition(|pipeline| pipeline.policy.sources.is_some());
        let is_named = |name: &String| {
            given
                .iter()
                .any(|number| number.pipeline.as_ref() == Some(name))
        };
        if let Some(Pipeline { name, .. }) =
            many.into_iter().find(|pipeline| is_named(&pipeline.name))
        {
            return Err(BadInput::Flag {
                what: format!(
                    "--partitions does not apply to pipeline `{name}`, which has `sources`"
                ),
                hint: "set `topics.partitions` in the topology".to_owned(),
            });
        }
        match one
            .into_iter()
            .find(|pipeline| numbers.of(pipeline).is_none())
        {
            None => Ok(numbers),
            Some(Pipeline { name, source, .. }) => Err(BadInput::Flag {
                what: format!("the partition count of the source `{source}` is not given"),
                hint: format!("add --partitions {name}=N"),
            }),
        }
    }

    /// The last occurrence wins.
    pub(super) fn of(self, pipeline: &Pipeline) -> Option<usize> {
        let last = |name| {
            self.0
                .iter()
                .rfind(|number| number.pipeline.as_deref() == name)
        };
        let given = last(Some(pipeline.name.as_str())).or_else(|| last(None))?;
        Some(given.number)
    }
}
