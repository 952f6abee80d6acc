//! The Avro fuzz target: mutates the schemas and values of the corpus, and checks the codec's
//! invariants.

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::time::Instant;

use base64::prelude::{BASE64_STANDARD, Engine};
use redrive_codec::avro::Schema;
use redrive_codec::json::Finder;
use serde_json::{Value, json};

use redrive_testkit::allocator::count;
use redrive_testkit::avro_limits::{MAX_BYTES, MAX_DURATION};
use redrive_testkit::random::Random;

/// The number of values tried per schema.
const VALUES: usize = 32;

/// Boundary values for lengths, counts and indexes, and invalid UTF-8.
const EDGE_CASES: [&[u8]; 8] = [
    &[0xfe, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0x01],
    &[0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0x01],
    &[
        0x80, 0x80, 0x80, 0x80, 0x80, 0x80, 0x80, 0x80, 0x80, 0x80, 0x01,
    ],
    &[0xfe, 0xff, 0xff, 0xff, 0x0f],
    &[0x80, 0x80, 0x80, 0x80, 0x10],
    &[0x01, 0x01],
    &[0x04, 0xc3, 0x28],
    &[0x02, 0x02, 0x02, 0x02],
];

/// A schema, its referenced schemas, and an encoded value.
#[derive(Clone, Debug)]
pub(crate) struct Entry {
    schema: Value,
    references: Vec<String>,
    bytes: Vec<u8>,
}

#[derive(Debug, Default)]
pub(crate) struct Totals {
    pub(crate) schemas_refused: u64,
    pub(crate) values_read: u64,
    pub(crate) values_refused: u64,
}

/// Values written by another Avro implementation, and malicious ones.
pub(crate) fn corpus() -> Vec<Entry> {
    let files = [
        include_str!("../../../tests/vectors/avro.json"),
        include_str!("../corpus.json"),
    ];
    let all = files
        .into_iter()
        .flat_map(|text| serde_json::from_str::<Vec<Value>>(text).unwrap());
    let entry = |entry: Value| Entry {
        schema: entry["schema"].clone(),
        references: entry["references"]
            .as_array()
            .into_iter()
            .flatten()
            .map(Value::to_string)
            .collect(),
        bytes: BASE64_STANDARD
            .decode(entry["avro"].as_str().unwrap())
            .unwrap(),
    };
    all.map(entry).collect()
}

/// Runs one seed. The first seeds start from the unchanged corpus entries.
pub(crate) fn run(corpus: &[Entry], seed: u64, totals: &mut Totals) {
    let mut random = Random::new(seed);
    let own = corpus.get(usize::try_from(seed).unwrap());
    let mut entry = own
        .unwrap_or_else(|| &corpus[random.index(corpus.len())])
        .clone();
    while own.is_none() && random.chance(50) {
        let mut other = corpus[random.index(corpus.len())].schema.clone();
        let edges = [
            json!(null),
            json!(-1),
            json!(1u64 << 62),
            json!(""),
            json!("."),
            json!([]),
            json!({}),
            json!("null"),
        ];
        let new = if random.chance(30) {
            edges[random.index(edges.len())].clone()
        } else {
            part(&mut other, &mut random).take()
        };
        *part(&mut entry.schema, &mut random) = new;
    }
    let before: Vec<&str> = entry.references.iter().map(String::as_str).collect();
    let Ok(schema) = stands(&entry, &[], || {
        Schema::parse(&entry.schema.to_string(), &before)
    }) else {
        totals.schemas_refused += 1;
        return;
    };
    let mut bytes = entry.bytes.clone();
    for _ in 0..VALUES {
        let was_read = stands(&entry, &bytes, || holds(&schema, &bytes));
        *(if was_read {
            &mut totals.values_read
        } else {
            &mut totals.values_refused
        }) += 1;
        if !was_read && random.chance(70) {
            bytes.clone_from(&entry.bytes);
        }
        change(&mut bytes, &mut random);
    }
}

/// Returns whether the bytes decode. A decoded value must convert to JSON, which must encode again
/// or be rejected.
fn holds(schema: &Schema, bytes: &[u8]) -> bool {
    let checked = schema.check(bytes);
    let json = schema.to_json(bytes);
    let Ok(json) = json.inspect_err(|not| {
        assert!(
            Err(*not) == checked || not.expected.contains("16 MiB"),
            "{not}"
        )
    }) else {
        return false;
    };
    assert_eq!(checked, Ok(()));
    assert!(
        Finder::new(Vec::new()).read(&json).is_ok(),
        "it is rendered as no JSON"
    );
    let mut again = Vec::new();
    if json.len() < 100_000 && schema.write(&json, &mut again).is_ok() {
        assert_eq!(schema.check(&again), Ok(()), "what was written is no value");
    }
    true
}

#[expect(
    clippy::disallowed_methods,
    reason = "the bound of what a value may take"
)]
fn stands<T>(entry: &Entry, bytes: &[u8], work: impl FnOnce() -> T) -> T {
    let before = count();
    let begun = Instant::now();
    let ended = catch_unwind(AssertUnwindSafe(work));
    let memory = count().peak - before.bytes;
    let took = begun.elapsed();
    // The gate runs the tests of this program on a busy machine.
    let is_in_time = cfg!(test) || took <= MAX_DURATION;
    ended.ok().filter(|_| memory <= MAX_BYTES && is_in_time).unwrap_or_else(|| {
        let references: Vec<Value> = entry.references.iter().map(|text| text.parse().unwrap()).collect();
        let entry = json!({ "schema": entry.schema, "references": references, "avro": BASE64_STANDARD.encode(bytes) });
        panic!("after {took:?} and {memory} bytes: {entry}")
    })
}

/// Picks a random node of a JSON document.
fn part<'a>(json: &'a mut Value, random: &mut Random) -> &'a mut Value {
    let inner = json
        .as_array()
        .map(Vec::len)
        .or(json.as_object().map(|members| members.len()))
        .unwrap_or(0);
    if inner == 0 || random.chance(15) {
        return json;
    }
    let place = random.index(inner);
    let inner = if json.is_array() {
        &mut json[place]
    } else {
        json.as_object_mut()
            .unwrap()
            .values_mut()
            .nth(place)
            .unwrap()
    };
    part(inner, random)
}

fn change(bytes: &mut Vec<u8>, random: &mut Random) {
    let at = random.index(bytes.len() + 1);
    let to = (at + random.index(4)).min(bytes.len());
    let new = match random.index(6) {
        0 => return bytes.truncate(at),
        1 => EDGE_CASES[random.index(EDGE_CASES.len())].to_vec(),
        2 => bytes[at..to].repeat(random.index(700)),
        3 => Vec::new(),
        _ => (at..to)
            .map(|_| u8::try_from(random.index(256)).unwrap())
            .collect(),
    };
    bytes.splice(at..to, new);
}
