//! The internal topics of a pipeline: their names, retention and creation settings.

use std::num::NonZeroU32;
use std::time::Duration;

use crate::code::Code;
use crate::duration;
use crate::key::{Key, Kind, Setting, key, table};
use crate::kind::{CENTURY, Durations, Numbers, Parsed, TEXT, days};
use crate::model::{Cleanup, Inherited, OwnTopic, Pipeline, Tier, TopicConfig, TopicSettings};
use crate::name::{TOPIC, TopicRef, check_topic};
use crate::parser::{ByteRange, ParseResult, Parser, collect_all};
use crate::section::{Field, Section};
use crate::shape::{Shape, TableKeys};
use crate::sources::{InputTopic, SourceDraft, report_unused};
use crate::suggest::nearest;
use crate::topic_config::{ConfigDraft, TOPIC_CONFIG_TABLE, TOPIC_SETTING};
use redrive_core::config::policy::DeadLetterPolicy;
use redrive_core::record::position::TopicName;
use redrive_core::time::format_duration;

/// The retention of the control and replay topics.
const CONTROL_RETENTION: Duration = Duration::from_secs(7 * 86_400);
/// Kafka's default retention, which a source probably has. Short tiers do not lower it.
const LEAST_INPUT_RETENTION: Duration = days(7);
/// How long a tier keeps finished records after its delay.
const DEFAULT_TIER_RETENTION: Duration = days(7);
const AUDIT: (&str, Cleanup) = ("audit", Cleanup::Delete(Duration::from_secs(90 * 86_400)));
/// Heartbeats are only useful while they are fresh.
const BULLETINS: (&str, Cleanup) = ("bulletins", Cleanup::Delete(Duration::from_secs(3_600)));
const JOBS: (&str, Cleanup) = ("jobs", Cleanup::Compact);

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

/// Parses `topics`. Valid names are added to `named` even if others are invalid.
///
/// If the group or the tiers are invalid, no names can be derived, but the tables are still
/// validated.
pub(crate) fn read(
    pipeline: &Section<'_>,
    group: ParseResult<&str>,
    tiers: ParseResult<&[(Duration, ByteRange)]>,
    dead_letters: &DeadLetterPolicy,
    source: &SourceDraft,
    named: &mut Vec<TopicRef>,
) -> ParseResult<PipelineTopics> {
    let section = TOPICS.section(pipeline);
    let settings = settings(&section);
    let config = ConfigDraft::read(&CONFIG.section(&section));
    let tier_retention = TIER_RETENTION.read_or(&section, DEFAULT_TIER_RETENTION);
    let partitions = PARTITIONS.read(&section);
    let has_input = source.list().is_some();
    if !has_input {
        check_without_input(&section);
    }
    let prefix = PREFIX.read(&section);
    let mut names = Names {
        pipeline,
        overrides: NAMES.section(&section),
        stem: format!("{prefix}{}", group?),
        named,
    };
    let delays: Vec<_> = tiers?.iter().map(|(delay, _)| *delay).collect();
    let tiers = names.tiers(&delays, tier_retention);
    let retired = names.tiers(&names.retired(&delays), tier_retention);
    let dead_letter = names.own(DLQ.name(), Cleanup::Delete(dead_letters.retention));
    let replay = names.own(REPLAY.name(), Cleanup::Delete(CONTROL_RETENTION));
    let state = names.own(STATE.name(), Cleanup::Compact);
    let control = names.own(CONTROL.name(), Cleanup::Delete(CONTROL_RETENTION));
    let cases = names.own(
        CASES.name(),
        Cleanup::CompactDelete(dead_letters.cases_retention()),
    );
    let longest = delays.iter().copied().max().unwrap_or_default();
    let retention = tier_retention
        .saturating_add(longest)
        .max(LEAST_INPUT_RETENTION);
    let mut topics = PipelineTopics {
        input: InputTopic {
            name: if has_input {
                names.own(INPUT.name(), Cleanup::Delete(retention))?.name
            } else {
                TopicName::new(&format!("{}.input", names.stem))
            },
            partitions: NonZeroU32::new(partitions).unwrap_or(NonZeroU32::MIN),
            retention,
        },
        settings,
        tiers: tiers?,
        retired: retired?,
        dead_letter: dead_letter?,
        state: state?,
        control: control?,
        replay: replay?,
        cases: cases?,
    };
    let mut roles = topics.roles();
    if has_input {
        roles.push((INPUT.name(), Cleanup::Delete(retention)));
    }
    topics.settings.config = config.check(pipeline.parser, &roles);
    Ok(topics)
}

impl PipelineTopics {
    /// The cleanup policy that each subtable of `topics.config` must keep, apart from `input`.
    fn roles(&self) -> Vec<(&'static str, Cleanup)> {
        // The last tier needs the longest retention.
        let mut roles = Vec::from_iter(self.tiers.last().map(|tier| ("tiers", tier.topic.cleanup)));
        roles.extend([
            (DLQ.name(), self.dead_letter.cleanup),
            (STATE.name(), self.state.cleanup),
            (CONTROL.name(), self.control.cleanup),
            (CASES.name(), self.cases.cleanup),
            (REPLAY.name(), self.replay.cleanup),
            AUDIT,
            BULLETINS,
            JOBS,
        ]);
        roles
    }
}

/// Reports the keys of the input topic in a pipeline that has none.
fn check_without_input(topics: &Section<'_>) {
    let names = NAMES.section(topics);
    // A name from `defaults` is for other pipelines, but must still be a string.
    let _ = INPUT.read(&names);
    report_unused(PARTITIONS.own_field(topics));
    report_unused(INPUT.own_field(&names));
    report_unused(INPUT.own_field(&CONFIG.section(topics)));
}

/// Gives the topics of a pipeline their names.
struct Names<'a> {
    pipeline: &'a Section<'a>,
    /// The table `topics.names`.
    overrides: Section<'a>,
    /// What every default name starts with.
    stem: String,
    /// The valid names so far.
    named: &'a mut Vec<TopicRef>,
}

impl Names<'_> {
    fn own(&mut self, word: &str, cleanup: Cleanup) -> ParseResult<OwnTopic> {
        let (name, at, hint) = match self.overrides.field(word) {
            Some(field) => {
                let hint = "use a valid Kafka topic name".to_owned();
                (field.string()?, field.at, hint)
            }
            None => {
                let name = format!("{}.{word}", self.stem);
                let hint = format!(
                    "shorten the names of app and pipeline, or set `topics.names.\"{word}\"`"
                );
                (name, self.pipeline.key_at.clone(), hint)
            }
        };
        let name = check_topic(self.pipeline.parser, &at, &name, &hint)?;
        self.named.push(TopicRef {
            name: name.clone(),
            at,
        });
        Ok(OwnTopic { name, cleanup })
    }

    fn tiers(&mut self, delays: &[Duration], retention: Duration) -> ParseResult<Vec<Tier>> {
        collect_all(delays.iter().map(|&delay| {
            let label = tier_label(delay);
            let topic = self.own(&label, Cleanup::Delete(delay.saturating_add(retention)))?;
            Ok(Tier {
                label,
                delay,
                topic,
            })
        }))
    }

    /// Returns the tiers that have a name but are not among `delays`, and reports unknown keys.
    fn retired(&self, delays: &[Duration]) -> Vec<Duration> {
        let labels: Vec<_> = delays.iter().copied().map(tier_label).collect();
        let mut known: Vec<_> = labels.iter().map(String::as_str).collect();
        known.extend(TOPIC_NAMES_TABLE.keys.iter().map(|key| key.name));
        let mut retired = Vec::new();
        let fields = self.overrides.fields();
        for field in fields.iter().filter(|field| !known.contains(&field.name)) {
            match tier_delay(field.name) {
                Some(delay) => retired.push(delay),
                None => unknown_name(field, &self.pipeline.path, &known),
            }
        }
        retired
    }
}

fn tier_label(delay: Duration) -> String {
    format!("retry.{}", format_duration(delay))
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

fn unknown_name(field: &Field<'_>, pipeline: &str, known: &[&str]) {
    let canonical = field
        .name
        .strip_prefix("retry.")
        .and_then(|delay| duration::parse(delay).ok());
    let canonical = canonical.map(tier_label);
    let meant = canonical.as_deref().filter(|name| known.contains(name));
    let hint = match meant.or_else(|| nearest(field.name, known.iter().copied())) {
        Some(meant) => format!("did you mean `{meant}`?"),
        None => format!("known here: `{}`", known.join("`, `")),
    };
    let message = format!("`{pipeline}` has no internal topic called `{}`", field.name);
    field.report_key(Code::UnknownKey, message, hint);
}

fn settings(section: &Section<'_>) -> TopicSettings {
    let settings = TopicSettings {
        replication: REPLICATION.read(section).flatten(),
        min_isr: MIN_ISR.read(section).flatten(),
        inherited: Inherited {
            replication: REPLICATION.field(section).is_none(),
            min_isr: MIN_ISR.field(section).is_none(),
            retention: TIER_RETENTION.field(section).is_none(),
        },
        config: TopicConfig::default(),
        abandoned: ABANDONED.read(section),
    };
    if let (Some(replication), Some(min_isr)) = (settings.replication, settings.min_isr)
        && min_isr > replication
        && let Some(field) = MIN_ISR.field(section)
    {
        let message = format!("`min-isr` {min_isr} is more than `replication` {replication}");
        field.report(
            Code::MinIsr,
            message,
            "every write would fail: lower `min-isr` or raise `replication`",
        );
    }
    settings
}

/// A number of replicas, or `None` for the broker's default.
const REPLICAS: Parsed<Option<u16>> = Parsed(Shape::OrWord(&Shape::Integer, &"broker"), |field| {
    if field.may_be_number() && !field.is_word("broker") {
        // The wire format counts replicas in a signed 16-bit number.
        return field.number(&(1..=32_767)).map(Some);
    }
    if !field.value.is_str() && !field.is_reference() {
        return Err(field.wrong_type("a whole number or `\"broker\"`"));
    }
    field.word(&[("broker", None)])
});

const TOPIC_NAMES: Parsed<Vec<TopicName>> = Parsed(Shape::OneOrMore(&Shape::Text), |field| {
    let name = |item: &Field<'_>| TOPIC.parse(item).map(|topic| topic.name);
    collect_all(field.one_or_more().iter().map(name))
});

pub(crate) const TOPICS: Key = key(
    "topics",
    &Shape::Table(&TOPICS_TABLE),
    "The replication, retention and names of the topics that redrive creates.",
);

table!(
    const TOPICS_TABLE: TableKeys = TableKeys::new("topics");

    const REPLICATION: Key<Option<u16>> = key(
        "replication",
        &REPLICAS,
        r#"The replication factor of redrive's topics. `"broker"` uses the broker's default. Default: [that of the source](../operations/platform.md#replicas), or the broker's if it is higher."#,
    );

    const MIN_ISR: Key<Option<u16>> = key(
        "min-isr",
        &REPLICAS,
        r#"The `min.insync.replicas` of redrive's topics: at most `replication`, or `"broker"`. Default: that of the source, or the broker's if it is higher."#,
    );

    /// The default divides evenly among 1, 2, 3, 4, 6 or 12 workers.
    const PARTITIONS: Setting<u32> = key(
        "partitions",
        &Numbers(1..=10_000),
        "With `sources`, the partition count of the input topic, and so the maximum number of busy workers: {min} to {max}. Default: {default}.",
    )
    .with_default("12");

    const TIER_RETENTION: Key<Duration> = key(
        "tier-retention",
        &Durations(Duration::from_mins(1)..=CENTURY),
        "Deletes a tier's records this long after its delay, even if they still wait: at least {min}. Default: waiting records are [kept as long as in the source](../operations/platform.md#retention), and finished ones for 7 days.",
    );

    const PREFIX: Setting<String> = key(
        "prefix",
        &TEXT,
        "Precedes the default names of the pipeline's topics, as on [a mirror that renames them](../operations/failover.md#with-prefixed-topic-names). Default: {default}.",
    )
    .with_default("");

    const NAMES: Key = key(
        "names",
        &Shape::TableWithTiers(&TOPIC_NAMES_TABLE),
        r#"Overrides topic names. A tier's key looks like `"retry.5s"`, and may name a removed tier that still has records. Default: empty."#,
    );

    const ABANDONED: Setting<Vec<TopicName>> = key(
        "abandoned",
        &TOPIC_NAMES,
        "Confirms that a [changed pipeline](../operations/topology-changes.md#rename-a-topic) leaves these source, input, state, cases or dead letter topics behind, with their contents. Default: {default}.",
    )
    .with_default("[]");

    const CONFIG: Key = key(
        "config",
        &Shape::OpenTable(&TOPIC_CONFIG_TABLE, &TOPIC_SETTING),
        r#"[Overrides Kafka settings](../operations/platform.md#override-topic-settings) of all of redrive's topics, or in a subtable those of some. Put each name in quotes. `"broker"` omits a setting. Default: empty."#,
    );
);

table!(
    const TOPIC_NAMES_TABLE: TableKeys = TableKeys::new("topic-names");

    const DLQ: Key<String> = key("dlq", &TEXT, "The name of the dead letter topic.");

    const STATE: Key<String> = key("state", &TEXT, "The name of the state topic.");

    const CONTROL: Key<String> = key("control", &TEXT, "The name of the control topic.");

    const CASES: Key<String> = key("cases", &TEXT, "The name of the cases topic.");

    const REPLAY: Key<String> = key("replay", &TEXT, "The name of the replay topic.");

    const INPUT: Key<String> = key(
        "input",
        &TEXT,
        "The name of the input topic of a pipeline with `sources`.",
    );
);
