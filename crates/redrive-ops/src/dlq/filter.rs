//! Selects dead letters. The command line, the HTTP API and replay jobs share this filter.

use std::collections::BTreeSet;
use std::ops::{Range, RangeInclusive};
use std::str::FromStr;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use regex_lite::Regex;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use utoipa::ToSchema;

use crate::dlq::dead_letter::DeadLetter;
use crate::dlq::group::{GroupId, GroupKind};
use crate::error::DlqError;
use crate::sources::parse_source_topic;
use redrive_core::config::sources::TopicPattern;
use redrive_core::config::tenant::Tenant;
use redrive_core::operator::case::{Case, CaseId, State};
use redrive_core::operator::wording::Wording;
use redrive_core::record::HeaderName;
use redrive_core::record::class::{Class, UnknownWord};
use redrive_core::record::headers::name;
use redrive_core::record::mask::Mask;
use redrive_core::record::position::{Offset, OffsetRange, Origin, Partition, TopicName};
use redrive_core::record::unique_id;
use redrive_core::redact::{Redacted, Redactor};
use redrive_core::time::Timestamp;
use redrive_topology::timestamp;

/// An unparsed filter. All given fields must match.
#[derive(Clone, Debug, Default, PartialEq, Eq, clap::Args, Serialize, Deserialize, ToSchema)]
#[serde(default, deny_unknown_fields, rename_all = "kebab-case")]
#[command(next_help_heading = "Filter")]
#[schema(as = Filter)]
pub struct FilterArgs {
    /// These cases in any state, like 'orders/3/17#1', or orders/3/17 if that record has one case.
    /// A pipeline name selects the pipeline
    #[arg(value_name = "CASE")]
    pub cases: Vec<String>,
    /// These records wherever they are now, by the `id` of a waiting record
    #[arg(skip)]
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub records: Vec<String>,
    /// The id of a group, as `dlq groups` prints it. Repeat the filter that `dlq groups` was given
    #[arg(long, value_name = "ID")]
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub group: Vec<String>,
    /// Comma-separated classes: permanent, transient, throttled, unknown, poison
    #[arg(long)]
    pub class: Option<String>,
    /// Like exhausted or http-422. Also matches the last failure of a record that ran out of
    /// retries
    #[arg(long)]
    pub reason: Option<String>,
    /// The key of the record, decoded if `decode-key` has a schema; a binary one as base64:AP8B
    #[arg(long)]
    pub key: Option<String>,
    /// The tenant of the record; '' for records without one
    #[arg(long, value_name = "NAME")]
    #[serde(skip_serializing_if = "Option::is_none")]
    pub tenant: Option<String>,
    /// The event id
    #[arg(long, value_name = "ID")]
    pub event_id: Option<String>,
    /// The operation id
    #[arg(long, value_name = "ID")]
    pub operation_id: Option<String>,
    /// The source record: TOPIC, TOPIC/PARTITION, TOPIC/PARTITION/OFFSET, or
    /// TOPIC/PARTITION/FROM-TO without TO itself
    #[arg(long)]
    pub origin: Option<String>,
    /// The topic of the source record: a name, or a glob like 'db.public.*'
    #[arg(long, value_name = "TOPIC")]
    #[serde(skip_serializing_if = "Option::is_none", alias = "source_topic")]
    pub source_topic: Option<String>,
    /// Written at or after this time: an age like 2h, or a time like '2026-05-01 03:00' (UTC unless
    /// it has an offset)
    #[arg(long, value_name = "TIME")]
    pub since: Option<String>,
    /// Written before this time
    #[arg(long, value_name = "TIME")]
    pub until: Option<String>,
    /// The number of attempts: N, or the inclusive range FROM-TO; either end is optional
    #[arg(long, value_name = "N", allow_hyphen_values = true)]
    pub attempts: Option<String>,
    /// A header with this value; may be repeated
    #[arg(long, value_name = "NAME=VALUE")]
    pub header: Vec<String>,
    /// The detail contains this text, or matches it as a regular expression
    #[arg(long, value_name = "REGEX")]
    pub detail_matches: Option<String>,
    /// The version of the record
    #[arg(long, value_name = "N", allow_hyphen_values = true)]
    pub version: Option<i64>,
    /// The id of the schema of the value
    #[arg(long, value_name = "N")]
    pub schema_id: Option<u32>,
    /// Comma-separated states: open, claimed, replaying, recovered, failed, compensated, duplicate,
    /// stale, wont-fix, cancelled, evidence-lost, returned; or awaiting, closed, any
    #[arg(long)]
    pub state: Option<String>,
    /// Claimed by this operator
    #[arg(long, value_name = "WHO")]
    pub owner: Option<String>,
    /// Sent by this replay, in any state
    #[arg(long, value_name = "ID")]
    pub replayed_by: Option<String>,
    /// Cases that a later record of their key has overtaken. A list also has those that may be; a
    /// replay or a change selects exactly those that the dry run of `dlq replay` calls overtaken
    #[arg(long)]
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub overtaken: bool,
}

/// The states of cases that need attention.
pub const AWAITING: &[State] = &[
    State::Open,
    State::Claimed,
    State::Replaying,
    State::EvidenceLost,
];

/// A parsed filter.
#[derive(Clone, Debug)]
pub struct Filter {
    pub(super) cases: BTreeSet<CaseId>,
    records: BTreeSet<String>,
    pub(super) states: Vec<State>,
    pub(super) since: Option<Timestamp>,
    pub(super) until: Option<Timestamp>,
    pub(super) origin: Option<Origins>,
    source_topic: Option<TopicPattern>,
    /// Whether `reason` is compared only with the reason header, and in the same letter case.
    pub(super) exact_reason: bool,
    groups: Vec<GroupId>,
    classes: Option<Vec<Class>>,
    key: Option<Vec<u8>>,
    pub(super) tenant: Option<Tenant>,
    attempts: Option<RangeInclusive<u32>>,
    headers: Vec<(String, String)>,
    detail: Option<Regex>,
    /// The dead letters that a replay plan has found overtaken. They decide `--overtaken` if set.
    pub(super) found_overtaken: Option<BTreeSet<(Partition, Offset)>>,
    terms: FilterArgs,
    pub(super) now: Timestamp,
}

/// Records of one source topic.
#[derive(Clone, Debug)]
pub(super) struct Origins {
    pub(super) topic: String,
    pub(super) partition: Option<Partition>,
    pub(super) offsets: Option<Range<Offset>>,
}

impl FilterArgs {
    /// Whether no condition is set. An empty pattern, as from an unset shell variable, is none,
    /// because it matches every record.
    pub fn is_empty(&self) -> bool {
        let detail_matches = self.detail_matches.clone().filter(String::is_empty);
        *self
            == Self {
                detail_matches,
                ..Self::default()
            }
    }

    /// The filter as unquoted command-line arguments.
    pub fn words(&self, redactor: &Redactor) -> Vec<Redacted> {
        let conditions = self.conditions().into_iter();
        conditions
            .map(|(name, value)| redactor.argument(&name, &value))
            .collect()
    }

    /// The same for a suggested command. `None` if a value is masked.
    pub fn suggested_words(&self, redactor: &Redactor) -> Option<Vec<Redacted>> {
        let conditions = self.conditions().into_iter();
        conditions
            .map(|(name, value)| redactor.suggested_argument(&name, &value))
            .collect()
    }

    /// The filter in its JSON form. A masked number is null.
    pub(crate) fn to_json(&self, redactor: &Redactor) -> Value {
        let mut all = json!(self);
        for (name, value) in all.as_object_mut().into_iter().flatten() {
            let values = match value {
                Value::Array(values) => values.as_mut_slice(),
                Value::Null => continue,
                Value::Bool(_) | Value::Number(_) | Value::String(_) | Value::Object(_) => {
                    std::slice::from_mut(value)
                }
            };
            for value in values {
                let typed = value_text(value);
                let shown = redactor.condition(name, &typed);
                if shown.as_str() != typed {
                    *value = json!(value.is_string().then_some(shown));
                }
            }
        }
        all
    }

    /// The name and the value of each condition, with the cases first.
    pub(crate) fn conditions(&self) -> Vec<(String, String)> {
        let all = json!(self);
        let mut conditions = Vec::new();
        for (name, value) in all.as_object().into_iter().flatten() {
            let values = value
                .as_array()
                .map_or(std::slice::from_ref(value), Vec::as_slice);
            let values = values.iter().filter(|value| !value.is_null());
            conditions.extend(values.map(|value| (name.clone(), value_text(value))));
        }
        conditions.sort_by_key(|(name, _)| name != "cases");
        conditions
    }

    /// Parses the filter, resolving relative times against `now`. `default_states` holds the default states.
    pub fn read(&self, default_states: &[State], now: Timestamp) -> Result<Filter, DlqError> {
        let time = |flag, text: &Option<String>| {
            text.as_deref()
                .map(|text| time_of(flag, text, now))
                .transpose()
        };
        let classes = self
            .class
            .as_deref()
            .map(|words| list(words).map(|word| Class::from_str(&word)).collect());
        let classes: Option<Vec<Class>> = classes.transpose().map_err(|error: UnknownWord| {
            DlqError::Input(format!(
                "{error}\nhint: permanent, transient, throttled, unknown or poison"
            ))
        })?;
        let group = |text: &String| {
            GroupId::parse(text).ok_or_else(|| {
                DlqError::bad_option("group", text, "a group id\nhint: redrive dlq groups")
            })
        };
        let groups: Vec<GroupId> = self.group.iter().map(group).collect::<Result<_, _>>()?;
        let states = match &self.state {
            Some(words) => list(words)
                .map(|word| states(&word))
                .collect::<Result<Vec<_>, _>>()?
                .concat(),
            None if self.owner.is_some() => vec![State::Claimed],
            None if !self.cases.is_empty() || self.replayed_by.is_some() => State::ALL.to_vec(),
            None if groups.iter().any(|group| group.kind == GroupKind::State) => {
                State::ALL.to_vec()
            }
            None => default_states.to_vec(),
        };
        let header = |text: &String| {
            let (name, value) = text
                .split_once('=')
                .ok_or_else(|| bad_record_data("header", "NAME=VALUE"))?;
            Ok::<_, DlqError>((name.to_owned(), value.to_owned()))
        };
        let origin = |text: &String| {
            origins(text).ok_or_else(|| {
                DlqError::bad_option("origin", text, "TOPIC[/PARTITION[/OFFSET[-TO]]]")
            })
        };
        let attempts = |text: &String| {
            attempts(text).ok_or_else(|| DlqError::bad_option("attempts", text, "N or FROM-TO"))
        };
        Ok(Filter {
            cases: self
                .cases
                .iter()
                .map(|id| id.parse())
                .collect::<Result<_, _>>()
                .map_err(|error| DlqError::Input(format!("{error}")))?,
            records: self
                .records
                .iter()
                .map(|id| record_id(id))
                .collect::<Result<_, _>>()?,
            states,
            exact_reason: false,
            groups,
            classes,
            since: time("since", &self.since)?,
            until: time("until", &self.until)?,
            origin: self.origin.as_ref().map(origin).transpose()?,
            source_topic: parse_source_topic(self.source_topic.as_deref())?,
            key: self.key.as_deref().map(parse_key).transpose()?,
            tenant: self.tenant.as_deref().map(Tenant::from),
            attempts: self.attempts.as_ref().map(attempts).transpose()?,
            headers: self.header.iter().map(header).collect::<Result<_, _>>()?,
            detail: self
                .detail_matches
                .as_deref()
                .map(detail_pattern)
                .transpose()?,
            found_overtaken: None,
            terms: self.clone(),
            now,
        })
    }
}

/// Whether `wanted` names the reason or the last failure, or both as lists show them, like
/// `out of retries (http-503)`.
fn is_reason(wanted: &str, reason: Option<&str>, last_failure: Option<&str>) -> bool {
    let is = |wanted: &str, actual: Option<&str>| {
        actual.is_some_and(|actual| {
            actual.eq_ignore_ascii_case(wanted)
                || actual == "exhausted" && wanted.eq_ignore_ascii_case("out of retries")
        })
    };
    let wanted = wanted.trim();
    let both = wanted
        .strip_suffix(')')
        .and_then(|text| text.split_once(" ("));
    is(wanted, reason)
        || is(wanted, last_failure)
        || both.is_some_and(|(first, last)| is(first, reason) && is(last, last_failure))
}

/// Also matches the text itself, so that a pasted error with parentheses finds its records.
fn detail_pattern(text: &str) -> Result<Regex, DlqError> {
    Regex::new(&format!("{}|{text}", regex_lite::escape(text))).map_err(|error| {
        let hint = "put a backslash before each parenthesis, bracket and brace, or omit them";
        bad_record_data(
            "detail-matches",
            &format!("a regular expression: {error}\nhint: {hint}"),
        )
    })
}

fn record_id(text: &str) -> Result<String, DlqError> {
    let parts = text.split_once('@');
    let is_id = parts
        .is_some_and(|(origin, at)| Origin::read(origin).is_some() && at.parse::<i64>().is_ok());
    is_id.then(|| text.to_owned()).ok_or_else(|| {
        DlqError::Input(format!(
            "`records`: `{text}` is not the id of a record\nhint: pass the `id` of a waiting record, like `orders/3/17@1700000000000`"
        ))
    })
}

fn value_text(value: &Value) -> String {
    value
        .as_str()
        .map_or_else(|| value.to_string(), str::to_owned)
}

/// Like [`DlqError::bad_option`], for a value that may repeat a masked field.
fn bad_record_data(flag: &str, wanted: &str) -> DlqError {
    DlqError::Input(format!("the value of `--{flag}` is not {wanted}"))
}

/// Parses a key that is given as text or as `base64:…`.
pub(crate) fn parse_key(text: &str) -> Result<Vec<u8>, DlqError> {
    match text.strip_prefix("base64:") {
        Some(coded) => STANDARD
            .decode(coded)
            .map_err(|_| bad_record_data("key", "base64")),
        None => Ok(text.into()),
    }
}

impl Filter {
    /// Whether the record matches, ignoring its case and its tenant.
    ///
    /// The detail is masked before matching, or a pattern could reveal masked data.
    /// `is_decoded_key` is called if the wanted key differs from the record's bytes.
    pub(super) fn matches_record(
        &self,
        letter: &DeadLetter,
        mask: &Mask,
        is_decoded_key: impl FnOnce(&[u8]) -> bool,
    ) -> bool {
        let FilterArgs {
            reason,
            event_id,
            operation_id,
            version,
            schema_id,
            ..
        } = &self.terms;
        let record = &letter.record;
        let is = |wanted: &Option<String>, name: &HeaderName| {
            wanted
                .as_deref()
                .is_none_or(|wanted| letter.text(name) == Some(wanted))
        };
        let has = |(name, value): &(String, String)| {
            record.headers.iter().any(|header| {
                header.name.as_str() == name && header.value.as_deref() == Some(value.as_bytes())
            })
        };
        let has_reason = |wanted: &str| {
            is_reason(
                wanted,
                letter.text(&name::REASON),
                letter.last_failure().as_deref(),
            )
        };
        // `failed_at` can be earlier than the write, which a pinned `until` must exclude.
        self.matches_id_and_time(&letter.id, letter.failed_at)
            && self
                .until
                .is_none_or(|until| letter.record.timestamp < until)
            && (self.records.is_empty() || self.records.contains(&letter.record_id()))
            && self
                .classes
                .as_ref()
                .is_none_or(|all| all.iter().any(|class| class.as_str() == letter.class()))
            && if self.exact_reason {
                is(reason, &name::REASON)
            } else {
                reason.as_deref().is_none_or(has_reason)
            }
            && event_id.as_deref().is_none_or(|wanted| {
                letter
                    .text(&name::EVENT_ID)
                    .is_some_and(|id| unique_id::is_named_by(id, wanted))
            })
            && is(operation_id, &name::OPERATION_ID)
            && self
                .key
                .as_deref()
                .is_none_or(|key| record.key.as_deref() == Some(key) || is_decoded_key(key))
            && self
                .attempts
                .as_ref()
                .is_none_or(|range| range.contains(&letter.parsed(&name::ATTEMPT).unwrap_or(0)))
            && version.is_none_or(|version| letter.parsed(&name::VERSION) == Some(version))
            && schema_id.is_none_or(|id| letter.schema_id() == Some(id))
            && self.headers.iter().all(has)
            && self
                .detail
                .as_ref()
                .is_none_or(|detail| detail.is_match(letter.detail(mask).as_str()))
            && self.is_in_groups(|group| {
                let is_of_case = matches!(group.kind, GroupKind::State | GroupKind::Overtaken);
                is_of_case
                    || group.kind == GroupKind::Tenant
                    || group.contains(letter, mask, self.now)
            })
    }

    /// Whether [`Self::matches_overtaken`] needs [`DeadLetter::overtaken`].
    pub(super) fn needs_overtaken(&self) -> bool {
        let mut kinds = self.groups.iter().map(|group| group.kind);
        self.terms.overtaken && self.found_overtaken.is_none()
            || kinds.any(|kind| kind == GroupKind::Overtaken)
    }

    pub(super) fn matches_overtaken(&self, letter: &DeadLetter, mask: &Mask) -> bool {
        let matches = match &self.found_overtaken {
            Some(found) => found.contains(&(letter.place.partition, letter.place.offset)),
            None => !self.terms.overtaken || letter.overtaken.is_some(),
        };
        matches
            && self.is_in_groups(|group| {
                group.kind != GroupKind::Overtaken || group.contains(letter, mask, self.now)
            })
    }

    /// `shown` returns the record's tenant with the masks applied, so a group id reveals no name.
    pub(super) fn matches_tenant_groups(&self, shown: impl Fn() -> Option<Redacted>) -> bool {
        self.is_in_groups(|group| {
            group.kind != GroupKind::Tenant
                || shown().is_some_and(|name| GroupId::of(group.kind, name.as_str()) == group)
        })
    }

    /// Groups of one kind are alternatives, because they never overlap. Groups of different kinds
    /// narrow each other.
    fn is_in_groups(&self, contains: impl Fn(GroupId) -> bool) -> bool {
        let of_kind = |kind| self.groups.iter().filter(move |group| group.kind == kind);
        self.groups
            .iter()
            .all(|group| of_kind(group.kind).any(|group| contains(*group)))
    }

    /// Whether the case id and the write time match.
    pub(super) fn matches_id_and_time(&self, id: &CaseId, written: Timestamp) -> bool {
        (self.cases.is_empty() || self.cases.contains(id))
            && self.since.is_none_or(|since| written >= since)
            && self.until.is_none_or(|until| written < until)
            && self
                .origin
                .as_ref()
                .is_none_or(|origins| origins.holds(&id.origin))
            && self
                .source_topic
                .iter()
                .all(|pattern| pattern.matches(id.origin.topic.as_str()))
    }

    /// The conditions on the source topic.
    pub(super) fn topics(&self) -> impl Iterator<Item = TopicPattern> {
        let of_origin = self
            .origin
            .iter()
            .map(|origin| TopicPattern::new(&origin.topic));
        of_origin.chain(self.source_topic.clone())
    }

    /// Whether records of this source topic can match.
    pub(super) fn has_topic(&self, topic: &str) -> bool {
        self.topics().all(|pattern| pattern.matches(topic))
    }

    /// Whether the state, owner and replay of a case match. A case whose source record `is_lost`
    /// still matches as open or claimed.
    pub(super) fn matches_case(&self, case: &Case, is_lost: bool) -> bool {
        let shown = if is_lost {
            State::EvidenceLost
        } else {
            case.state_at(self.now)
        };
        (self.states.contains(&case.state_at(self.now))
            || is_lost && self.states.contains(&State::EvidenceLost))
            && self.is_in_groups(|group| group.kind != GroupKind::State || group == group_of(shown))
            && self
                .terms
                .owner
                .as_deref()
                .is_none_or(|owner| case.owner(self.now) == Some(owner))
            && self
                .terms
                .replayed_by
                .as_deref()
                .is_none_or(|replay| case.replay() == Some(replay))
    }

    /// Whether any condition needs the dead letter record itself.
    pub(super) fn needs_record(&self) -> bool {
        let of_record = FilterArgs {
            cases: Vec::new(),
            group: Vec::new(),
            origin: None,
            source_topic: None,
            since: None,
            until: None,
            state: None,
            owner: None,
            replayed_by: None,
            ..self.terms.clone()
        };
        of_record != FilterArgs::default()
            || self
                .groups
                .iter()
                .any(|group| *group != group_of(State::EvidenceLost))
    }

    /// Whether it names the state `evidence-lost` or the group of that state.
    pub(crate) fn names_evidence_lost(&self) -> bool {
        self.terms
            .state
            .iter()
            .flat_map(|words| list(words))
            .any(|word| word == State::EvidenceLost.as_str())
            || self.groups.contains(&group_of(State::EvidenceLost))
    }

    /// Terms that match no dead letter written after this filter was read, and whose times are not
    /// relative.
    pub(crate) fn pinned(&self) -> FilterArgs {
        if !self.cases.is_empty() && self.since.or(self.until).is_none() {
            return self.terms.clone();
        }
        let text = |time: Timestamp| time.clamp(Timestamp::from_millis(0), self.now).to_rfc3339();
        let since = self.since.map(text);
        let until = Some(text(self.until.unwrap_or(self.now)));
        FilterArgs {
            since,
            until,
            ..self.terms.clone()
        }
    }
}

impl Origins {
    fn holds(&self, origin: &Origin) -> bool {
        origin.topic.as_str() == self.topic
            && self
                .partition
                .is_none_or(|partition| partition == origin.partition)
            && self
                .offsets
                .as_ref()
                .is_none_or(|offsets| offsets.contains(&origin.offset))
    }
}

/// The time that a flag names: so long before `now`, or a date, in UTC unless it names a zone.
pub fn time_of(flag: &str, text: &str, now: Timestamp) -> Result<Timestamp, DlqError> {
    timestamp::parse_or_ago(text, now).map_err(|cause| {
        DlqError::Input(format!(
            "`--{flag}`: `{text}` is not a time: {cause}\nhint: like `90m`, `2d`, `2026-05-01` or `2026-05-01T03:00:00Z`"
        ))
    })
}

fn group_of(state: State) -> GroupId {
    GroupId::of(GroupKind::State, state.as_str())
}

/// The words of a comma-separated list, in lower case.
fn list(text: &str) -> impl Iterator<Item = String> {
    text.split(',').map(|word| word.trim().to_ascii_lowercase())
}

fn states(word: &str) -> Result<Vec<State>, DlqError> {
    match word {
        "any" => Ok(State::ALL.to_vec()),
        "awaiting" => Ok(AWAITING.to_vec()),
        "closed" => Ok(State::ALL
            .into_iter()
            .filter(|state| state.is_closed())
            .collect()),
        _ => Wording::stored(word)
            .parse()
            .map(|state| vec![state])
            .map_err(|error| {
                DlqError::Input(format!(
                    "{error}\nhint: {}; or awaiting, closed, any",
                    State::ALL.map(State::as_str).join(", ")
                ))
            }),
    }
}

fn origins(text: &str) -> Option<Origins> {
    let within = |topic: TopicName, partition, offsets| Origins {
        topic: topic.to_string(),
        partition: Some(partition),
        offsets: Some(offsets),
    };
    if let Ok(range) = text.parse::<OffsetRange>() {
        return Some(within(range.topic, range.partition, range.from..range.to));
    }
    if let Some(one) = Origin::read(text) {
        return Some(within(
            one.topic,
            one.partition,
            one.offset..one.offset.next(),
        ));
    }
    let (topic, partition) = match text.split_once('/') {
        Some((topic, partition)) => (topic, Some(Partition(partition.parse().ok()?))),
        None => (text, None),
    };
    (!topic.is_empty()).then(|| Origins {
        topic: topic.to_owned(),
        partition,
        offsets: None,
    })
}

fn attempts(text: &str) -> Option<RangeInclusive<u32>> {
    let (from, to) = text.split_once('-').unwrap_or((text, text));
    let bound = |text: &str, open| {
        if text.is_empty() {
            Some(open)
        } else {
            text.parse().ok()
        }
    };
    Some(bound(from, 0)?..=bound(to, u32::MAX)?)
        .filter(|range| !range.is_empty() && !text.is_empty())
}

#[cfg(test)]
mod tests;
