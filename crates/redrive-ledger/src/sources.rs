//! Checks the copies in the input topic of a pipeline with `sources`, and then restates its history
//! as that of a pipeline whose source is the input topic, to which all other checks apply.

use std::collections::{BTreeMap, HashMap};

use super::control::required;
use super::kind::{Findings, Kind};
use super::ledger::event_id;
use super::lives::split_hash;
use super::print::Print;
use super::{DefaultId, History, Role, Rules, Seen};

/// The header with a record's place in the input topic.
const POSITION: &str = "redrive-input";
const ORIGIN: [&str; 3] = [
    "redrive-origin-topic",
    "redrive-origin-partition",
    "redrive-origin-offset",
];

/// A source record and its copy.
#[derive(Clone, Copy)]
struct Copied<'a> {
    topic: &'a str,
    real: &'a Seen,
    copy: &'a Seen,
}

struct Copies<'a> {
    rules: &'a Rules,
    by_origin: HashMap<String, Copied<'a>>,
    by_id: HashMap<String, Copied<'a>>,
}

/// In the result, origins and event ids are positions, and keys start with their topic.
pub(crate) fn restate(
    rules: &Rules,
    history: &History,
    findings: &mut Findings,
) -> (Rules, History) {
    let copies = Copies::check(rules, history, findings);
    let mut records = history.records.clone();
    for seen in &mut records {
        copies.restate(seen, findings);
    }
    let mut starts = history.starts.clone();
    let mut writes = history.writes.clone();
    let started = starts.iter_mut().flatten().map(|start| &mut start.event_id);
    for id in started.chain(writes.iter_mut().flatten().map(|write| &mut write.event_id)) {
        *id = copies.position(copies.with_id(id), id);
    }
    let rules = Rules {
        event_id: None,
        default_id: DefaultId::Origin,
        ..rules.clone()
    };
    let history = History {
        records,
        commits: history.commits.clone(),
        ends: history.ends.clone(),
        starts,
        writes,
        sources: BTreeMap::new(),
    };
    (rules, history)
}

impl<'a> Copies<'a> {
    /// Each source record has exactly one copy, with its bytes, and in its partition's order.
    fn check(rules: &'a Rules, history: &'a History, findings: &mut Findings) -> Self {
        let mut uncopied = HashMap::new();
        for (topic, records) in &history.sources {
            let entry = |real| (origin_of(topic, real), (topic.as_str(), real));
            uncopied.extend(records.iter().map(entry));
        }
        let mut input = Vec::from_iter(
            history
                .records
                .iter()
                .filter(|seen| seen.role == Role::Source),
        );
        input.sort_by_key(|seen| (seen.partition, seen.offset));
        let mut by_origin = HashMap::new();
        let mut by_id = HashMap::new();
        let mut last_offsets = HashMap::new();
        let mut partitions = HashMap::new();
        for copy in input {
            let mut find = |kind, what| findings.find(kind, rules.place_of(copy), what);
            let origin = match origin_in(copy) {
                Ok(origin) => origin,
                Err(what) => {
                    find(Kind::BadHeader, what);
                    continue;
                }
            };
            let Some((topic, real)) = uncopied.remove(&origin) else {
                if by_origin.contains_key(&origin) {
                    find(Kind::Doubled, format!("`{origin}` was copied before"));
                } else {
                    find(Kind::Stray, format!("the sources hold no `{origin}`"));
                }
                continue;
            };
            let is_reference = copy.value.is_none() && has(copy, "redrive-reason");
            if copy.key != real.key || !is_reference && Print::of(copy) != Print::of(real) {
                find(Kind::WrongBytes, format!("not as in `{origin}`"));
            }
            if required::<i64>(copy, "redrive-origin-timestamp") != Ok(real.timestamp) {
                find(Kind::BadHeader, format!("not the timestamp of `{origin}`"));
            }
            // Records in different input partitions have no order.
            let last = last_offsets.insert((topic, real.partition, copy.partition), real.offset);
            if let Some(last) = last.filter(|last| *last > real.offset) {
                find(
                    Kind::OutOfOrder,
                    format!("`{origin}` follows offset `{last}`"),
                );
            }
            let first = *partitions
                .entry((topic, real.partition, &real.key))
                .or_insert(copy.partition);
            if first != copy.partition {
                find(
                    Kind::Misplaced,
                    format!("its key is in partition `{first}` too"),
                );
            }
            let copied = Copied { topic, real, copy };
            let id = real_id(rules, topic, real);
            if by_id.insert(id.clone(), copied).is_some() {
                find(
                    Kind::Ambiguous,
                    format!("another record has the event id `{id}` too"),
                );
            }
            by_origin.insert(origin, copied);
        }
        for origin in uncopied.into_keys() {
            findings.find(Kind::Lost, origin, "the input topic has no copy".to_owned());
        }
        Self {
            rules,
            by_origin,
            by_id,
        }
    }

    fn with_id(&self, id: &str) -> Option<&Copied<'a>> {
        let origin = split_hash(id).filter(|_| self.rules.default_id == DefaultId::Unique);
        self.by_id.get(id).or_else(|| self.by_id.get(origin?))
    }

    /// Marks a text that leads to no source record, so that a position does not pass for an origin.
    fn position(&self, copied: Option<&Copied<'_>>, text: &str) -> String {
        copied.map_or_else(
            || format!("{text} (unknown)"),
            |copied| self.rules.place_of(copied.copy),
        )
    }

    fn restate(&self, seen: &mut Seen, findings: &mut Findings) {
        let mut find = |seen: &Seen, what| {
            findings.find(Kind::BadHeader, self.rules.place_of(seen), what);
        };
        let id = required::<String>(seen, "redrive-event-id").unwrap_or_default();
        let copied = match seen.role {
            Role::Control | Role::Cases => return,
            Role::Output => {
                if has(seen, POSITION) {
                    find(seen, format!("an output has `{POSITION}`"));
                }
                self.with_id(&id)
            }
            Role::Source | Role::Tier(_) | Role::DeadLetter | Role::State => origin_in(seen)
                .ok()
                .and_then(|origin| self.by_origin.get(&origin)),
        };
        replace(
            seen,
            "redrive-event-id",
            self.position(self.with_id(&id), &id),
        );
        if let Ok(to) = required::<String>(seen, "redrive-payload-ref") {
            let position = self.position(self.by_origin.get(&to), &to);
            replace(seen, "redrive-payload-ref", position);
        }
        let [topic_header, ..] = ORIGIN;
        let Some(Copied { topic, real, copy }) = copied else {
            let topic = required::<String>(seen, topic_header).unwrap_or_default();
            return replace(seen, topic_header, self.position(None, &topic));
        };
        let position = self.rules.place_of(copy);
        if matches!(seen.role, Role::Tier(_) | Role::DeadLetter)
            && required::<String>(seen, POSITION).as_ref() != Ok(&position)
        {
            find(seen, format!("`{POSITION}` is not `{position}`"));
        }
        for (name, part) in ORIGIN.into_iter().zip(position.split('/')) {
            replace(seen, name, part.to_owned());
        }
        if seen.role == Role::Source {
            seen.value.clone_from(&real.value);
            seen.headers.clone_from(&real.headers);
        }
        // The key of a state entry must stay that of its tombstone.
        if let Some(key) = seen
            .key
            .as_mut()
            .filter(|key| seen.role != Role::State && !key.is_empty())
        {
            *key = [topic.as_bytes(), b"/", key].concat();
        }
    }
}

/// The event id that a record has in its own topic.
fn real_id(rules: &Rules, topic: &str, real: &Seen) -> String {
    let mut rules = rules.clone();
    topic.clone_into(&mut rules.source);
    if let DefaultId::Content(scope) = &mut rules.default_id {
        *scope = format!("{scope}/{topic}");
    }
    event_id(&rules, real)
}

fn origin_of(topic: &str, real: &Seen) -> String {
    format!("{topic}/{}/{}", real.partition, real.offset)
}

fn origin_in(seen: &Seen) -> Result<String, String> {
    let [topic, partition, offset] = ORIGIN.map(|name| required::<String>(seen, name));
    Ok([topic?, partition?, offset?].join("/"))
}

fn has(seen: &Seen, name: &str) -> bool {
    seen.headers.iter().any(|(found, _)| found == name)
}

/// Does not add a header that is missing.
fn replace(seen: &mut Seen, name: &str, text: String) {
    if let Some((_, value)) = seen.headers.iter_mut().find(|(found, _)| found == name) {
        *value = Some(text.into_bytes());
    }
}
