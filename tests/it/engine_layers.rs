//! The components of the engine call each other in one direction.

use std::fs;
use std::path::Path;

/// A module may use only those after it, and the modules that are not listed.
const LAYERS: [&str; 8] = [
    "engine",
    "assignment",
    "restore",
    "intake",
    "commit",
    "control",
    "ordering",
    "dispatch",
];

/// `lib` exports the types of the components.
const EXEMPT: [&str; 1] = ["lib"];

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
pub(crate) fn modules(package: &str) -> impl Iterator<Item = (String, String)> {
    let source = Path::new(env!("CARGO_MANIFEST_DIR")).join(format!("crates/{package}/src"));
    fs::read_dir(source).unwrap().map(|entry| {
        let path = entry.unwrap().path();
        let module = path.file_stem().unwrap().to_str().unwrap();
        (module.to_owned(), code(&path))
    })
}

/// The `layers` that `code` names in paths from the root of its crate.
pub(crate) fn used_layers<'a>(code: &'a str, layers: &[&str]) -> Vec<&'a str> {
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

#[test]
fn no_module_uses_a_component_above_it() {
    let sample = "use crate::commit_queue::A; use crate::{lane, commit}; crate::intake::b();";
    assert_eq!(used_layers(sample, &LAYERS), ["commit", "intake"]);

    let rank = |module: &str| LAYERS.iter().take_while(|layer| **layer != module).count();
    for (module, code) in modules("redrive-engine") {
        let module = module.as_str();
        for used in used_layers(&code, &LAYERS) {
            assert!(
                EXEMPT.contains(&module) || rank(used) >= rank(module),
                "`{module}` uses `{used}`: return the result to the engine instead"
            );
        }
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
