//! `redrive schema` and `redrive completions`: the schema agrees with the compiler, and Bash
//! completes with the script.

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;
use std::process::Command;
use std::sync::LazyLock;

use jsonschema::Validator;
use redrive_testkit::compat::upgraded;
use redrive_topology::code::Code;
use redrive_topology::diagnostic::Diagnostic;
use redrive_topology::environment::{Environment, Unreadable};
use redrive_topology::model::Topology;
use serde_json::{Value, json};
use toml::Table;

use crate::project::files;

static SCHEMA: LazyLock<Value> =
    LazyLock::new(|| serde_json::from_str(&redrive(&["schema"])).unwrap());
static VALIDATOR: LazyLock<Validator> = LazyLock::new(|| jsonschema::draft7::new(&SCHEMA).unwrap());

fn redrive(arguments: &[&str]) -> String {
    let output = Command::new(env!("CARGO_BIN_EXE_redrive"))
        .args(arguments)
        .output()
        .unwrap();
    assert!(output.status.success(), "{output:?}");
    String::from_utf8(output.stdout).unwrap()
}

/// The places at which the schema rejects a topology.
pub(crate) fn violations(topology: &Table) -> Vec<String> {
    let json = to_json(&topology.clone().into());
    let errors = VALIDATOR.iter_errors(&json);
    errors
        .map(|error| format!("the schema rejects {}: {error}", error.instance_path()))
        .collect()
}

/// Converts TOML as editors do: a date-time becomes a string.
fn to_json(value: &toml::Value) -> Value {
    if let Some(table) = value.as_table() {
        table
            .iter()
            .map(|(key, value)| (key.clone(), to_json(value)))
            .collect()
    } else if let Some(items) = value.as_array() {
        items.iter().map(to_json).collect()
    } else if let Some(time) = value.as_datetime() {
        time.to_string().into()
    } else {
        serde_json::to_value(value).unwrap()
    }
}

struct Empty;

impl Environment for Empty {
    fn variable(&self, _: &str) -> Result<String, Unreadable> {
        Err(Unreadable {
            why: "it is not set".to_owned(),
        })
    }

    fn file(&self, _: &Path) -> Result<String, Unreadable> {
        Ok("-----BEGIN CERTIFICATE-----".to_owned())
    }
}

fn diagnostics(topology: &Value) -> Vec<Diagnostic> {
    let compiled = Topology::compile(&toml::to_string(topology).unwrap(), "test", &Empty);
    compiled.err().iter().flatten().cloned().collect()
}

/// One key of the schema. In `path`, `0` is a list item and `x` is a name that the user chooses.
struct SchemaKey {
    path: Vec<String>,
    words: Vec<Value>,
}

/// The keys of the schema, except those of references and of `defaults`, which repeats a pipeline's.
fn schema_keys() -> Vec<SchemaKey> {
    let mut keys = Vec::new();
    visit_key(&SCHEMA, Vec::new(), &[], &mut keys);
    keys.retain(|key| key.path.first().is_some_and(|first| first != "defaults"));
    assert!(keys.len() > 150, "only {} keys were found", keys.len());
    keys
}

/// A definition that contains itself is entered once. `outer` has those on the way here.
fn visit_key(schema: &Value, path: Vec<String>, outer: &[String], keys: &mut Vec<SchemaKey>) {
    let mut entered = outer.to_vec();
    let child = |step: &str| [path.clone(), vec![step.to_owned()]].concat();
    let mut words = Vec::new();
    let mut pending = vec![schema];
    while let Some(schema) = pending.pop() {
        let list = |keyword: &str| schema[keyword].as_array().into_iter().flatten();
        words.extend(list("enum").cloned());
        pending.extend(list("anyOf").chain(list("allOf")));
        let target = schema["$ref"]
            .as_str()
            .filter(|target| !target.ends_with("/reference"));
        if target.is_some_and(|target| outer.iter().any(|other| other == target)) {
            continue;
        }
        entered.extend(target.map(str::to_owned));
        pending.extend(target.map(|target| SCHEMA.pointer(&target[1..]).unwrap()));
        for (name, inner) in schema["properties"].as_object().into_iter().flatten() {
            visit_key(inner, child(name), &entered, keys);
        }
        let name = if path == ["kafka", "properties"] {
            "client.rack"
        } else {
            "x"
        };
        for (keyword, step) in [("items", "0"), ("additionalProperties", name)] {
            if schema[keyword].is_object() {
                visit_key(&schema[keyword], child(step), &entered, keys);
            }
        }
    }
    keys.push(SchemaKey { path, words });
}

/// A topology in which the compiler reads the key at `path`, and that key has `value`.
fn topology_with(path: &[String], value: &Value) -> Value {
    let has = |step: &str| path.iter().any(|found| found == step);
    let url = "http://localhost/{operation-id}";
    let handler = if has("rust") {
        json!({ "rust": { "name": "a" } })
    } else if has("consumer") {
        json!({ "consumer": { "group": "a", "return-to": "back" } })
    } else if has("passthrough") {
        json!({ "passthrough": { "fail": [{ "reason": "a" }] } })
    } else {
        json!({ "http": { "url": "http://localhost", "verify": { "url": url } } })
    };
    let guard = if has("first") || has("gap-timeout") {
        "contiguous"
    } else {
        "latest"
    };
    let mut topology = json!({
        "edition": 2,
        "app": "shop",
        "kafka": { "bootstrap": "localhost:9092" },
        "tracing": { "endpoint": "http://localhost" },
        "schema-registry": { "urls": "http://localhost" },
        "pipeline": { "x": {
            "source": "in", "start": "latest", "output": "out", "decode": "json", "encode": "avro",
            "handler": handler,
            "order": { "guard": guard, "version": { "header": "v" } },
            "retry": { "tiers": ["5s"] },
            "failure": [{ "status": 500, "class": "permanent" }],
        } },
    });
    let mut place = &mut topology;
    for step in path {
        let is_item = step == "0";
        if is_item && !place.is_array() {
            *place = json!([null]);
        } else if !is_item && !place.is_object() {
            *place = json!({});
        }
        place = if is_item {
            &mut place[0]
        } else {
            &mut place[step]
        };
    }
    *place = value.clone();
    topology
}

#[test]
fn the_schema_is_valid_draft_7() {
    assert!(jsonschema::draft7::meta::is_valid(&SCHEMA));
}

#[test]
fn every_shipped_topology_validates() {
    let project = Path::new(env!("CARGO_MANIFEST_DIR"));
    let mut checked = 0;
    for folder in [
        "topology",
        "tests/compat/baseline/0.1.0/topology",
        "tests/compat/baseline/0.3.0/topology",
        "tests/compat/baseline/0.4.0/topology",
        "tests/compat/baseline/0.5.0/topology",
        "tests/compat/baseline/0.6.0/topology",
    ] {
        for file in files(&project.join(folder)) {
            let text = fs::read_to_string(project.join(folder).join(&file)).unwrap();
            let text = if folder == "topology" {
                text
            } else {
                upgraded(&text)
            };
            assert_eq!(
                violations(&text.parse().unwrap()),
                [""; 0],
                "{}",
                file.display()
            );
            checked += 1;
        }
    }
    assert!(checked >= 7);
}

#[test]
fn every_bad_file_with_an_unknown_key_or_word_is_rejected() {
    let folder =
        Path::new(env!("CARGO_MANIFEST_DIR")).join("crates/redrive-topology/src/tests/bad");
    let mut checked = 0;
    for file in files(&folder) {
        let recorded = fs::read_to_string(folder.join(&file)).unwrap_or_default();
        if recorded.contains("error[unknown-key]") || recorded.contains("error[unknown-word]") {
            let text = fs::read_to_string(folder.join(&file).with_extension("toml")).unwrap();
            assert!(
                !violations(&text.parse().unwrap()).is_empty(),
                "{}",
                file.display()
            );
            checked += 1;
        }
    }
    assert!(checked >= 5);
}

#[test]
fn the_compiler_accepts_every_word_of_the_schema() {
    for SchemaKey { path, words } in schema_keys() {
        for word in words {
            let mut found = diagnostics(&topology_with(&path, &word));
            // A valid word may still need other keys.
            found.retain(|found| {
                use Code::{BadDuration, BadRate, BadSchema, OutOfRange, UnknownWord, WrongType};
                [
                    BadDuration,
                    BadRate,
                    BadSchema,
                    OutOfRange,
                    UnknownWord,
                    WrongType,
                ]
                .contains(&found.code)
            });
            assert_eq!(found, [], "{path:?} = {word}");
        }
    }
}

#[test]
fn the_schema_has_every_word_that_the_compiler_suggests() {
    let mut compared = 0;
    for SchemaKey { path, words } in schema_keys() {
        for found in diagnostics(&topology_with(&path, &json!("no-such-word"))) {
            if let Some(listed) = found
                .hint
                .as_ref()
                .and_then(|hint| hint.strip_prefix("one of "))
            {
                let listed: BTreeSet<_> = listed.split('`').skip(1).step_by(2).collect();
                assert_eq!(
                    listed,
                    words.iter().filter_map(Value::as_str).collect(),
                    "{path:?}"
                );
                compared += 1;
            }
        }
    }
    assert!(compared >= 25, "only {compared} keys were compared");
}

#[test]
fn the_schema_and_the_compiler_agree_on_the_type_of_every_key() {
    let samples = json!([
        true, 1, 404, 0.5, "2", "Yes", "OFF", "no-such-word", "1h 30m", "2MiB", "9/s", "50%",
        [], ["5s"], [404], {}, { "no-such-key": "a" }, { "env": "UNSET", "default": 1 },
    ]);
    let mut disagreements = Vec::new();
    for SchemaKey { path, .. } in schema_keys() {
        for sample in samples.as_array().unwrap() {
            let topology = topology_with(&path, sample);
            let found = diagnostics(&topology);
            let is_type_error = |found: &Diagnostic| {
                // The schema cannot know the value of a reference.
                sample.get("env").is_none()
                    && [Code::WrongType, Code::UnknownKey, Code::UnknownWord].contains(&found.code)
            };
            let agree = if VALIDATOR.is_valid(&topology) {
                !found.iter().any(is_type_error)
            } else {
                !found.is_empty()
            };
            if !agree {
                let messages: Vec<_> = found.iter().map(|found| &found.message).collect();
                disagreements.push(format!("{} = {sample}: {messages:?}", path.join(".")));
            }
        }
    }
    assert!(disagreements.is_empty(), "\n{}", disagreements.join("\n"));
}

#[test]
fn underscores_and_any_letter_case_validate_and_are_still_checked() {
    let topology = |retry: &str| {
        let text = format!(
            "edition = 2\napp = 'shop'\nkafka.bootstrap = 'a:1'\nschema_registry.urls = 'http://a'\n\
             [pipeline.a]\nsource = 'a'\nstart = 2024-05-01T00:00:00Z\nretry = {{ {retry} }}"
        );
        violations(&text.parse().unwrap())
    };
    for key in [
        "last_tier_repeats",
        "last-tier_repeats",
        "last_tier-repeats",
    ] {
        assert_eq!(topology(&format!("{key} = 'UNTIL_Deadline'")), [""; 0]);
        assert_eq!(topology(&format!("{key} = 'forever'")).len(), 1);
    }
    assert_eq!(topology("Deadline = '1h'").len(), 1);
}

#[test]
fn bash_completes_subcommands_flags_and_values() {
    let folder = tempfile::tempdir().unwrap();
    let script = folder.path().join("redrive.bash");
    fs::write(&script, redrive(&["completions", "bash"])).unwrap();
    let complete = |line: &str| {
        let driver = r#"source "$0"; COMP_WORDS=("$@"); COMP_CWORD=$(($# - 1))
            _redrive redrive "${COMP_WORDS[COMP_CWORD]}" "${COMP_WORDS[COMP_CWORD - 1]}"
            echo -n "${COMPREPLY[*]}""#;
        let mut bash = Command::new("bash");
        bash.args(["-c", driver]).arg(&script).args(line.split(' '));
        String::from_utf8(bash.output().unwrap().stdout).unwrap()
    };
    assert_eq!(complete("redrive sch"), "schema");
    assert_eq!(complete("redrive version --fe"), "--features");
    assert_eq!(complete("redrive dlq ls --output j"), "json");
}
