//! The top-level modules of each crate depend on each other in one direction.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::Path;

/// A module may use only those after it.
const CORE: [&str; 13] = [
    "lib",
    "admission",
    "worker",
    "operator",
    "state",
    "redact",
    "retry",
    "ingest",
    "config",
    "failure",
    "record",
    "time",
    "text",
];

/// A module may use only those after it.
const ENGINE: [&str; 30] = [
    "lib",
    "engine",
    "input",
    // The components.
    "assignment",
    "restore",
    "intake",
    "commit",
    "control",
    "ordering",
    "dispatch",
    // What they share.
    "backpressure",
    "case_writer",
    "failure",
    "invariant",
    "context",
    "commit_queue",
    "tasks",
    "task",
    "returns",
    "state",
    "write",
    "deferral",
    "memory",
    "outbox",
    "output",
    "prefix",
    "lane",
    "window",
    "delivery",
    "call",
];

/// The code of a file or directory, without tests.
fn code(path: &Path) -> String {
    if path.file_stem().unwrap() == "tests" {
        return String::new();
    }
    match fs::read_dir(path) {
        Ok(entries) => entries.map(|entry| code(&entry.unwrap().path())).collect(),
        Err(_) => fs::read_to_string(path).unwrap(),
    }
}

/// The name and the code of each top-level file and directory of a crate.
fn modules(package: &str) -> impl Iterator<Item = (String, String)> {
    let source = Path::new(env!("CARGO_MANIFEST_DIR")).join(format!("crates/{package}/src"));
    fs::read_dir(source).unwrap().map(|entry| {
        let path = entry.unwrap().path();
        let module = path.file_stem().unwrap().to_str().unwrap();
        (module.to_owned(), code(&path))
    })
}

/// The `layers` that `code` names in paths from the root of its crate.
fn used_layers<'a>(code: &'a str, layers: &[&str]) -> Vec<&'a str> {
    let paths = code
        .split("crate::")
        .skip(1)
        .flat_map(|rest| match rest.strip_prefix('{') {
            Some(list) => list.split(';').next().unwrap().split(',').collect(),
            None => vec![rest],
        });
    paths
        .filter_map(|path| {
            path.trim()
                .split(|c: char| !c.is_alphanumeric() && c != '_')
                .next()
        })
        .filter(|module| layers.contains(module))
        .collect()
}

/// Drops the comments, which may link to any module, and the tests at the end of each file.
fn without_comments_and_tests(code: &str) -> String {
    let mut is_test = false;
    let mut kept = String::new();
    for line in code.lines() {
        is_test |= line == "mod tests {";
        if !is_test && !line.trim_start().starts_with("//") {
            kept.extend([line, "\n"]);
        }
        is_test &= line != "}";
    }
    kept
}

/// Asserts that `layers` lists every top-level module of a crate, and that each uses only later ones.
fn assert_layers(package: &str, layers: &[&str]) {
    let rank = |module: &str| layers.iter().position(|layer| *layer == module);
    for (module, code) in modules(package) {
        assert!(rank(&module).is_some(), "add `{module}` to the layers");
        let code = without_comments_and_tests(&code);
        assert!(
            !uses_an_export(&code),
            "`{module}` uses an export of `lib`: name the module that defines it"
        );
        for used in used_layers(&code, layers) {
            assert!(
                rank(used) >= rank(&module),
                "`{module}` uses `{used}`: move the type down, or the code that needs it up"
            );
        }
    }
}

/// Whether `code` names a type through the root of its crate, which hides the module.
fn uses_an_export(code: &str) -> bool {
    code.split("crate::")
        .skip(1)
        .any(|path| path.trim_start_matches('{').starts_with(char::is_uppercase))
}

#[test]
fn paths_count_outside_comments_and_tests() {
    let sample = "use crate::a_b::A; use crate::{b, a}; crate::c::d();";
    assert_eq!(used_layers(sample, &["a", "c"]), ["a", "c"]);
    assert!(!uses_an_export(sample) && uses_an_export("use crate::{A, b};"));

    let sample = "/// [`crate::a`]\nmod tests {\n    use crate::b;\n}\nuse crate::c;";
    let sample = without_comments_and_tests(sample);
    assert_eq!(used_layers(&sample, &["a", "b", "c"]), ["c"]);
}

#[test]
fn no_module_uses_one_above_it() {
    assert_layers("redrive-core", &CORE);
    assert_layers("redrive-engine", &ENGINE);
}

/// The modules that are in a circle, or use one.
fn entangled(modules: &[(String, String)]) -> Vec<&str> {
    let names: Vec<&str> = modules.iter().map(|(name, _)| name.as_str()).collect();
    let mut uses: BTreeMap<&str, BTreeSet<&str>> = BTreeMap::new();
    for (name, code) in modules {
        let others = used_layers(code, &names).into_iter();
        let used = uses.entry(name).or_default();
        used.extend(others.filter(|other| other != name));
    }
    while let Some(lowest) = uses
        .iter()
        .find(|(_, used)| used.is_empty())
        .map(|(name, _)| *name)
    {
        uses.remove(lowest);
        for used in uses.values_mut() {
            used.remove(lowest);
        }
    }
    uses.into_keys().collect()
}

#[test]
fn no_modules_use_each_other_in_a_circle() {
    let sample = [
        ("a", "crate::b"),
        ("b", "crate::a; crate::c"),
        ("c", "crate::c"),
    ];
    let sample = sample.map(|(name, code)| (name.to_owned(), code.to_owned()));
    assert_eq!(entangled(&sample), ["a", "b"]);

    for package in ["redrive-kafka", "redrive-ops", "redrive-topology"] {
        let modules: Vec<_> = modules(package)
            .map(|(name, code)| (name, without_comments_and_tests(&code)))
            .collect();
        assert_eq!(entangled(&modules), [""; 0], "{package}");
    }
}

/// Whether `code` accesses a field of `task.STATE`, instead of calling its methods.
fn accesses_a_field_of(code: &str, state: &str) -> bool {
    let code: String = code.split_whitespace().collect();
    code.split(&format!("task.{state}.")).skip(1).any(|rest| {
        !rest
            .trim_start_matches(|c: char| c.is_alphanumeric() || c == '_')
            .starts_with('(')
    })
}

#[test]
fn only_its_component_accesses_the_fields_of_a_task_state() {
    assert!(accesses_a_field_of("task.order\n.store.clear()", "order"));
    assert!(!accesses_a_field_of("task.order.is_idle()", "order"));

    let owners = [
        ("commit", "commit"),
        ("control", "control"),
        ("order", "ordering"),
        ("dispatch", "dispatch"),
    ];
    for (module, code) in modules("redrive-engine") {
        for (state, owner) in owners {
            assert!(
                module == owner || !accesses_a_field_of(&code, state),
                "`{module}` accesses a field of `task.{state}`: add a method instead"
            );
        }
    }
}
