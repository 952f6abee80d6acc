//! Compares the name of a guessed key with the declared keys.

use super::place::Place;
use crate::kafka::property_name::{self, KNOWN};
use crate::suggest::nearest;

/// The end of a declared path, and the names that other tools have for it. Names that differ only in
/// spelling or in their table need no entry.
const SYNONYMS: [(&str, &str); 19] = [
    (
        "app",
        "name application application-name application-id app-name service",
    ),
    (
        "kafka.bootstrap",
        "broker bootstrap-server server address seed-broker",
    ),
    ("source", "topic input input-topic source-topic from"),
    ("sources", "topic input input-topic source-topic from"),
    ("output", "output-topic sink sink-topic destination to"),
    (
        "start",
        "auto-offset-reset offset-reset start-offset start-from",
    ),
    ("decode", "format value-format codec"),
    ("handler.http.url", "handler endpoint webhook http-api-url"),
    ("handler.http.timeout", "request-timeout read-timeout"),
    ("concurrency", "parallelism max-in-flight max-concurrency"),
    (
        "identity.operation-id",
        "idempotency idempotency-key idempotency-header dedupe-key",
    ),
    ("order", "ordering ordered"),
    (
        "retry.tiers",
        "delay backoff schedule retry-delay retry-backoff attempt max-attempt max-retry",
    ),
    ("retry.deadline", "retry-timeout max-elapsed-time"),
    ("limits.rate", "rate-limit throttle"),
    ("limits.breaker", "circuit-breaker"),
    ("dead-letter", "dlq dlt dead-letter-queue"),
    (
        "topics.names.dlq",
        "dlt dlq-topic dlt-topic dlq-name dead-letter dead-letter-topic dead-letter-queue dead-letter-queue-topic dead-letter-queue-topic-name",
    ),
    ("workers.threads", "task-max"),
];

/// Names of the client property `group.id`. No key with such a name sets the consumer group.
const GROUP: [&str; 3] = ["group", "consumergroup", "groupid"];

/// Words that other tools put into a name, and that do not tell keys apart.
const FILLERS: [&str; 6] = ["kafka", "franz", "spring", "consumer", "client", "redrive"];

/// Words that make a name a switch, as in `dlq.enabled`.
const SWITCHES: [&str; 3] = ["enable", "enabled", "use"];

/// Last words that give the unit of a number.
const UNITS: [(&str, &str); 5] = [
    ("ms", "ms"),
    ("millis", "ms"),
    ("secs", "s"),
    ("seconds", "s"),
    ("minutes", "m"),
];

/// How a guess resembles a key, best first.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Likeness {
    Same,
    Synonym,
    Elsewhere,
    Near,
    NearElsewhere,
}

/// The ways to read the name of a guess.
pub(super) struct Spelling<'a> {
    /// The table in which the guess is written.
    table: &'a [String],
    /// The words of each end of its path, longest first.
    endings: Vec<Vec<String>>,
    /// The same without the unit and in the singular, each also without fillers.
    forms: Vec<Vec<String>>,
    pub(super) unit: Option<&'static str>,
}

impl<'a> Spelling<'a> {
    pub(super) fn of(path: &[String], table: &'a [String]) -> Self {
        let keys = within_pipeline(path);
        let segments: Vec<_> = keys.iter().flat_map(|key| key.split('.')).collect();
        // No declared path is longer.
        let first = segments.len().saturating_sub(6);
        let endings: Vec<Vec<_>> = (first..segments.len())
            .map(|start| {
                segments
                    .iter()
                    .skip(start)
                    .copied()
                    .flat_map(words)
                    .collect()
            })
            .collect();
        let last = endings.first().and_then(|words| words.last());
        let unit = UNITS
            .iter()
            .find(|(word, _)| last.is_some_and(|last| last == word));
        let mut forms = Vec::new();
        for ending in &endings {
            let length = ending.len().saturating_sub(usize::from(unit.is_some()));
            let mut form: Vec<_> = ending
                .iter()
                .take(length)
                .map(|word| singular(word))
                .collect();
            forms.push(form.clone());
            form.retain(|word| !FILLERS.contains(&word.as_str()));
            forms.push(form);
        }
        forms.retain(|form| !form.is_empty());
        forms.dedup();
        Self {
            table,
            endings,
            forms,
            unit: unit.map(|(_, unit)| *unit),
        }
    }

    /// The name of what a switch at `path` turns on.
    pub(super) fn of_switch(path: &[String], table: &'a [String]) -> Self {
        let mut name = words(&within_pipeline(path).join("-").replace('.', "-"));
        name.retain(|word| !SWITCHES.contains(&word.as_str()) && word != "defaults");
        Self::of(&[name.join("-")], table)
    }

    /// Whether the guess ends with the name `key`.
    pub(super) fn ends_with(&self, key: &str) -> bool {
        self.forms.iter().any(|form| form.concat() == compact(key))
    }

    /// The places that are at least as alike as `least`, best first.
    pub(super) fn matches<'p>(&self, places: &'p [Place], least: Likeness) -> Vec<&'p Place> {
        let least = if self.is_group() {
            Likeness::Same
        } else {
            least
        };
        let mut found = Vec::new();
        for place in places {
            let forms = self.forms.iter().enumerate();
            let best = forms
                .filter_map(|(index, form)| Some((self.likeness(form, place)?, index)))
                .filter(|(likeness, _)| *likeness <= least)
                .map(|(likeness, index)| (likeness >= Likeness::Near, index, likeness))
                .min();
            let distance = self.table.len() - place.shared_with(self.table);
            found.extend(best.map(|best| (best, distance, place)));
        }
        found.sort_by_key(|(best, distance, _)| (*best, *distance));
        found.into_iter().map(|(_, _, place)| place).collect()
    }

    /// The client property that has this name, in librdkafka or in Java.
    pub(super) fn property(&self) -> Option<String> {
        if self.is_group() {
            return Some("group.id".to_owned());
        }
        let without_prefix = |words: &Vec<String>| {
            let rest = words.iter().skip_while(|word| *word == "kafka");
            rest.cloned().collect::<Vec<_>>().join(".")
        };
        self.endings.iter().map(without_prefix).find(|name| {
            KNOWN.lines().any(|known| known == name) || property_name::java_hint(name).is_some()
        })
    }

    fn is_group(&self) -> bool {
        self.forms
            .iter()
            .any(|form| GROUP.contains(&form.concat().as_str()))
    }

    fn likeness(&self, form: &[String], place: &Place) -> Option<Likeness> {
        let guess = form.concat();
        let name = compact(place.entry.name);
        let is_local = place.is_in(self.table);
        if is_local && guess == name {
            return Some(Likeness::Same);
        }
        if place
            .feature
            .is_some_and(|table| !guess.contains(&compact(table)))
        {
            return None;
        }
        let path = place.path.join(".");
        let is_synonym = SYNONYMS.iter().any(|(end, names)| {
            let before = path.strip_suffix(end);
            before.is_some_and(|before| before.is_empty() || before.ends_with('.'))
                && names.split(' ').any(|name| compact(name) == guess)
        });
        if is_synonym {
            return Some(Likeness::Synonym);
        }
        // The name may follow those of its tables, as in `log_level` and `handler_url`.
        if let Some(mut tables) = guess.strip_suffix(&name) {
            for key in &place.path {
                tables = tables.strip_prefix(&compact(key)).unwrap_or(tables);
            }
            if tables.is_empty() {
                return Some(Likeness::Elsewhere);
            }
        }
        nearest(&guess, [name.as_str()])?;
        if is_local {
            Some(Likeness::Near)
        } else {
            // Short words are near too many keys.
            (guess.len() > 6).then_some(Likeness::NearElsewhere)
        }
    }
}

fn within_pipeline(path: &[String]) -> &[String] {
    match path {
        [top, _, rest @ ..] if top == "pipeline" => rest,
        _ => path,
    }
}

/// Splits a name in any of the usual cases into lower-case words.
fn words(name: &str) -> Vec<String> {
    let mut spaced = String::new();
    let mut previous = ' ';
    for character in name.chars() {
        if character.is_ascii_uppercase() && previous.is_ascii_lowercase() {
            spaced.push('-');
        }
        spaced.push(character.to_ascii_lowercase());
        previous = character;
    }
    let words = spaced
        .split(['-', '_', ' '])
        .filter(|word| !word.is_empty());
    words.map(str::to_owned).collect()
}

/// Both sides of a comparison pass through this, so the result need not be English.
fn singular(word: &str) -> String {
    if let Some(stem) = word.strip_suffix("ies") {
        return format!("{stem}y");
    }
    let stem = word.strip_suffix("sses").map(|stem| format!("{stem}ss"));
    stem.as_deref()
        .unwrap_or(word)
        .trim_end_matches('s')
        .to_owned()
}

fn compact(name: &str) -> String {
    name.split('-').map(singular).collect()
}
