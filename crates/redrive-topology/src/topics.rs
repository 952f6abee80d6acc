//! The internal topics of a pipeline: their names, retention and creation settings.

use std::num::NonZeroU32;
use std::time::Duration;

use crate::code::Code;
use crate::duration;
use crate::model::{Cleanup, OwnTopic, Pipeline, Tier, TopicConfig, TopicSettings};
use crate::name::check_topic;
use crate::parser::{ByteRange, ParseResult, Parser};
use crate::section::{Field, Section};
use crate::setting::{DurationKey, NumberKey, days, duration, number};
use crate::shape::{Shape, TableKeys, key};
use crate::sources::{InputTopic, SourceDraft, report_unused};
use crate::suggest::nearest;
use crate::topic_config::ConfigDraft;
use crate::topic_config::{TOPIC_CONFIG, TOPIC_SETTING};
use crate::value::or;
use redrive_core::config::policy::DeadLetterPolicy;
use redrive_core::record::position::TopicName;
use redrive_core::time::format_duration;

/// The retention of the control and replay topics.
const CONTROL_RETENTION: Duration = Duration::from_secs(7 * 86_400);
/// Kafka's default retention, which a source probably has. Short tiers do not lower it.
const LEAST_INPUT_RETENTION: Duration = days(7);
const AUDIT: (&str, Cleanup) = ("audit", Cleanup::Delete(Duration::from_secs(90 * 86_400)));
/// Heartbeats are only useful while they are fresh.
const BULLETINS: (&str, Cleanup) = ("bulletins", Cleanup::Delete(Duration::from_secs(3_600)));
const JOBS: (&str, Cleanup) = ("jobs", Cleanup::Compact);

/// An upper bound for retention times.
pub(super) const CENTURY: Duration = Duration::from_secs(36_500 * 86_400);

/// The topics that a pipeline owns.
pub(crate) struct PipelineTopics {
    pub(crate) settings: TopicSettings,
    pub(crate) tiers: Vec<Tier>,
    pub(crate) retired: Vec<Tier>,
    pub(crate) dead_letter: OwnTopic,
    pub(crate) state: OwnTopic,
    pub(crate) control: OwnTopic,
    pub(crate) replay: OwnTopic,
    pub(crate) cases: OwnTopic,
    /// Its name is only checked, and the topic only exists, with `sources`.
    pub(crate) input: InputTopic,
}

/// A topic name and its position in the file.
pub(crate) struct TopicRef {
    pub(crate) name: TopicName,
    pub(crate) at: ByteRange,
}

/// Parses `topics`. Valid names are added to `named` even if others are invalid.
///
/// If the group or the tiers are invalid, no names can be derived, but the tables are still
/// validated.
pub(crate) fn read(
    parser: &Parser<'_>,
    pipeline: &Section<'_>,
    group: ParseResult<&str>,
    tiers: ParseResult<&[(Duration, ByteRange)]>,
    dead_letters: &DeadLetterPolicy,
    source: &SourceDraft,
    named: &mut Vec<TopicRef>,
) -> ParseResult<PipelineTopics> {
    let section = pipeline.section(parser, "topics", TOPICS);

    let settings = settings(parser, &section);
    let config = ConfigDraft::read(parser, &section);

    let tier_retention = TIER_RETENTION.read(parser, &section);
    let names = section.open_section(parser, "names");
    let partitions = PARTITIONS.read(parser, &section);
    let has_input = source.list().is_some();
    if !has_input {
        // A name from `defaults` is for other pipelines, but must still be a string.
        let _ = names.field("input").map(|field| field.string(parser));
        let config = section.open_section(parser, "config");
        report_unused(parser, section.own_field(PARTITIONS.name()));
        report_unused(parser, names.own_field("input"));
        report_unused(parser, config.own_field("input"));
    }
    let prefix = or(section.field("prefix"), String::new(), |field| {
        field.string(parser)
    });
    let group = format!("{prefix}{}", group?);
    let tiers = tiers?;
    let labels: Vec<String> = tiers
        .iter()
        .map(|(delay, _)| format!("retry.{}", format_duration(*delay)))
        .collect();
    let known: Vec<&str> = labels
        .iter()
        .map(String::as_str)
        .chain(TOPIC_NAMES.keys.iter().map(|key| key.name))
        .collect();
    let mut retired = Vec::new();
    for field in names
        .fields()
        .iter()
        .filter(|field| !known.contains(&field.name))
    {
        match tier_delay(field.name) {
            Some(delay) => retired.push((field.name.to_owned(), delay)),
            None => unknown_name(parser, field, &pipeline.path, &known),
        }
    }
    let mut own = |word: &str, cleanup: Cleanup| {
        let (name, at, hint) = match names.field(word) {
            Some(field) => (
                field.string(parser)?,
                field.at.clone(),
                "use a valid Kafka topic name".to_owned(),
            ),
            None => {
                let hint = format!(
                    "shorten the names of app and pipeline, or set `topics.names.\"{word}\"`"
                );
                (format!("{group}.{word}"), pipeline.key_at.clone(), hint)
            }
        };
        let name = check_topic(parser, &at, &name, &hint)?;
        named.push(TopicRef {
            name: name.clone(),
            at,
        });
        Ok(OwnTopic { name, cleanup })
    };
    let mut tier = |label: &String, delay: Duration| {
        let topic = own(label, Cleanup::Delete(delay.saturating_add(tier_retention)))?;
        Ok(Tier {
            label: label.clone(),
            delay,
            topic,
        })
    };
    let topics: Vec<ParseResult<Tier>> = labels
        .iter()
        .zip(tiers)
        .map(|(label, (delay, _))| tier(label, *delay))
        .collect();
    let retired: Vec<ParseResult<Tier>> = retired
        .iter()
        .map(|(label, delay)| tier(label, *delay))
        .collect();
    let dead_letter = own("dlq", Cleanup::Delete(dead_letters.retention));
    let replay = own("replay", Cleanup::Delete(CONTROL_RETENTION));
    let state = own("state", Cleanup::Compact);
    let control = own("control", Cleanup::Delete(CONTROL_RETENTION));
    let cases = own(
        "cases",
        Cleanup::CompactDelete(dead_letters.cases_retention()),
    );
    let longest = tiers.iter().map(|(delay, _)| *delay).max();
    let retention = tier_retention.saturating_add(longest.unwrap_or_default());
    let retention = retention.max(LEAST_INPUT_RETENTION);
    let input = InputTopic {
        name: if has_input {
            own("input", Cleanup::Delete(retention))?.name
        } else {
            TopicName::new(&format!("{group}.input"))
        },
        partitions: NonZeroU32::new(partitions).unwrap_or(NonZeroU32::MIN),
        retention,
    };
    let tiers: Vec<Tier> = topics.into_iter().collect::<ParseResult<_>>()?;
    let retired = retired.into_iter().collect::<ParseResult<_>>()?;
    let dead_letter = dead_letter?;
    let state = state?;
    let control = control?;
    let replay = replay?;
    let cases = cases?;
    // The last tier needs the longest retention.
    let mut roles = Vec::from_iter(tiers.last().map(|tier| ("tiers", tier.topic.cleanup)));
    roles.extend([
        ("dlq", dead_letter.cleanup),
        ("state", state.cleanup),
        ("control", control.cleanup),
        ("cases", cases.cleanup),
        ("replay", replay.cleanup),
        AUDIT,
        BULLETINS,
        JOBS,
    ]);
    if has_input {
        roles.push(("input", Cleanup::Delete(retention)));
    }
    Ok(PipelineTopics {
        input,
        retired,
        settings: TopicSettings {
            config: config.check(parser, &roles),
            ..settings
        },
        tiers,
        dead_letter,
        state,
        control,
        replay,
        cases,
    })
}

/// The topics that all pipelines of an app share.
pub(crate) struct AppTopics {
    pub(crate) audit: OwnTopic,
    pub(crate) bulletins: OwnTopic,
    pub(crate) jobs: OwnTopic,
}

/// Derives the app-level topics. `at` is the position of the app's name.
pub(crate) fn of_app(parser: &Parser<'_>, app: &str, at: &ByteRange) -> ParseResult<AppTopics> {
    let own = |(word, cleanup): (&str, Cleanup)| {
        let name = check_topic(
            parser,
            at,
            &format!("{app}.{word}"),
            "shorten the name of the app",
        )?;
        Ok(OwnTopic { name, cleanup })
    };
    Ok(AppTopics {
        audit: own(AUDIT)?,
        bulletins: own(BULLETINS)?,
        jobs: own(JOBS)?,
    })
}

/// Returns the delay of a tier from its canonical lane label.
fn tier_delay(word: &str) -> Option<Duration> {
    let spelled = word.strip_prefix("retry.")?;
    let delay = duration::parse(spelled)
        .ok()
        .filter(|delay| !delay.is_zero())?;
    (format_duration(delay) == spelled).then_some(delay)
}

impl Pipeline {
    /// Returns the input topic of a pipeline with `sources`, which is also its `source`.
    pub fn input(&self) -> Option<OwnTopic> {
        self.policy.sources.as_ref().map(|sources| OwnTopic {
            name: self.source.clone(),
            cleanup: Cleanup::Delete(sources.retention),
        })
    }

    /// Returns the delay if `topic` is named like a tier of this pipeline, even one that is not in
    /// the retry schedule.
    pub fn delay_of_tier_topic(&self, topic: &str) -> Option<Duration> {
        let topic = topic.strip_prefix(self.topic_prefix()).unwrap_or(topic);
        tier_delay(topic.strip_prefix(self.group.as_str())?.strip_prefix('.')?)
    }

    /// Whether `topic` has the name `old`, possibly behind a prefix that the pipeline's own topics have too.
    pub fn may_mirror(&self, topic: &TopicName, old: &TopicName) -> bool {
        let prefix = topic.as_str().strip_suffix(old.as_str());
        prefix.is_some_and(|prefix| self.topic_prefix().starts_with(prefix))
    }

    /// What precedes the default name of the state topic.
    pub fn topic_prefix(&self) -> &str {
        let default = format!("{}.state", self.group);
        self.state
            .name
            .as_str()
            .strip_suffix(&default)
            .unwrap_or_default()
    }
}

fn unknown_name(parser: &Parser<'_>, field: &Field<'_>, pipeline: &str, known: &[&str]) {
    let canonical = field
        .name
        .strip_prefix("retry.")
        .and_then(|delay| duration::parse(delay).ok());
    let canonical = canonical.map(|delay| format!("retry.{}", format_duration(delay)));
    let meant = canonical.as_deref().filter(|name| known.contains(name));
    let hint = match meant.or_else(|| nearest(field.name, known.iter().copied())) {
        Some(meant) => format!("did you mean `{meant}`?"),
        None => format!("known here: `{}`", known.join("`, `")),
    };
    let message = format!("`{pipeline}` has no internal topic called `{}`", field.name);
    parser.report_with_hint(Code::UnknownKey, &field.key_at, message, hint);
}

fn settings(parser: &Parser<'_>, section: &Section<'_>) -> TopicSettings {
    let replicas = |name: &str| {
        or(section.field(name), None, |field| {
            if field.may_be_number() && !field.is_word("broker") {
                // The wire format counts replicas in a signed 16-bit number.
                return field.number(parser, &(1..=32_767)).map(Some);
            }
            if !field.value.is_str() && !field.is_reference() {
                return Err(field.wrong_type(parser, "a whole number or `\"broker\"`"));
            }
            field.word(parser, &[("broker", None)])
        })
    };
    let settings = TopicSettings {
        replication: replicas("replication"),
        min_isr: replicas("min-isr"),
        config: TopicConfig::default(),
    };
    if let (Some(replication), Some(min_isr)) = (settings.replication, settings.min_isr)
        && min_isr > replication
        && let Some(field) = section.field("min-isr")
    {
        let message = format!("`min-isr` {min_isr} is more than `replication` {replication}");
        parser.report_with_hint(
            Code::MinIsr,
            &field.at,
            message,
            "every write would fail: lower `min-isr` or raise `replication`",
        );
    }
    settings
}

const TIER_RETENTION: DurationKey = duration(
    "tier-retention",
    Duration::from_mins(1)..=CENTURY,
    "A tier's retention in addition to its delay: at least {min}. A deployment that is down for longer loses its waiting records. Default: {default}.",
)
.with_default(days(7));

/// The default divides evenly among 1, 2, 3, 4, 6 or 12 workers.
const PARTITIONS: NumberKey<u32> = number(
    "partitions",
    1..=10_000,
    "With `sources`, the partition count of the input topic, and so the maximum number of busy workers: {min} to {max}. Default: {default}.",
)
.with_default(12);

pub(crate) const TOPICS: TableKeys = TableKeys {
    id: "topics",
    keys: &[
        key(
            "replication",
            Shape::AnyOf(&[Shape::Integer, Shape::Words(&["broker"])]),
            r#"The replication factor of redrive's topics. `"broker"` uses the broker's default. Default: `"broker"`."#,
        ),
        key(
            "min-isr",
            Shape::AnyOf(&[Shape::Integer, Shape::Words(&["broker"])]),
            r#"The `min.insync.replicas` of redrive's topics: at most `replication`. Default: `"broker"`."#,
        ),
        PARTITIONS.key(),
        TIER_RETENTION.key(),
        key(
            "prefix",
            Shape::Text,
            r#"Precedes the default names of the pipeline's topics, as on [a mirror that renames them](../operations/failover.md#with-prefixed-topic-names). Default: `""`."#,
        ),
        key(
            "names",
            Shape::TableWithTiers(&TOPIC_NAMES),
            r#"Overrides topic names. A tier's key looks like `"retry.5s"`, and may name a removed tier that still has records. Default: empty."#,
        ),
        key(
            "config",
            Shape::OpenTable(&TOPIC_CONFIG, &TOPIC_SETTING),
            r#"[Overrides Kafka settings](../operations/platform.md#override-topic-settings) of all of redrive's topics, or in a subtable those of some. Put each name in quotes. `"broker"` omits a setting. Default: empty."#,
        ),
    ],
};

const TOPIC_NAMES: TableKeys = TableKeys {
    id: "topic-names",
    keys: &[
        key("dlq", Shape::Text, "The name of the dead letter topic."),
        key("state", Shape::Text, "The name of the state topic."),
        key("control", Shape::Text, "The name of the control topic."),
        key("cases", Shape::Text, "The name of the cases topic."),
        key("replay", Shape::Text, "The name of the replay topic."),
        key(
            "input",
            Shape::Text,
            "The name of the input topic of a pipeline with `sources`.",
        ),
    ],
};
