//! The command line reaches Kafka through `redrive-ops`, and no type is spread over many files.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};

/// The modules of `src/cli` that start workers or a broker.
const MAY_NAME_KAFKA: [&str; 4] = ["run", "dev", "canary", "fail_points"];

const MAX_FILES_PER_TYPE: usize = 5;

/// The limit applies only to the product.
const TEST_CRATES: [&str; 4] = [
    "redrive-ledger",
    "redrive-registry-testkit",
    "redrive-sim",
    "redrive-testkit",
];

/// The code of each file, by its module's path.
type Modules = BTreeMap<PathBuf, String>;

fn root() -> &'static Path {
    Path::new(env!("CARGO_MANIFEST_DIR"))
}

/// The modules under `source`, without test files.
fn modules(source: &Path) -> Modules {
    let mut modules = Modules::new();
    let mut pending = vec![source.to_path_buf()];
    while let Some(path) = pending.pop() {
        if path.file_stem().unwrap() == "tests" {
            continue;
        }
        if path.is_dir() {
            pending.extend(
                fs::read_dir(path)
                    .unwrap()
                    .map(|entry| entry.unwrap().path()),
            );
        } else if path.extension().is_some_and(|extension| extension == "rs") {
            let mut module = path.strip_prefix(source).unwrap().with_extension("");
            if module.ends_with("mod") || module == Path::new("lib") {
                module.pop();
            }
            modules.insert(module, fs::read_to_string(path).unwrap());
        }
    }
    modules
}

fn words(code: &str) -> impl Iterator<Item = &str> {
    code.split(|c: char| !c.is_alphanumeric() && c != '_')
        .filter(|word| !word.is_empty())
}

/// The type of an inherent `impl` block that starts on this line.
fn implemented_type(line: &str) -> Option<&str> {
    let rest = line
        .strip_prefix("impl")
        .filter(|rest| rest.starts_with([' ', '<']))?;
    let mut depth = 0;
    let (_, name) = rest.split_once(|c| {
        depth += i32::from(c == '<') - i32::from(c == '>');
        depth == 0 && c == ' '
    })?;
    let name = name.split(['<', ' ']).next()?.rsplit("::").next();
    name.filter(|_| !rest.contains(" for "))
}

fn defines(code: &str, name: &str) -> bool {
    code.lines()
        .filter(|line| !line.starts_with([' ', '/']))
        .any(|line| {
            let mut rest = words(line).skip_while(|word| !["struct", "enum"].contains(word));
            rest.nth(1) == Some(name)
        })
}

/// The number of files with inherent methods, by defining module and name. Of several types with
/// one name, a block belongs to the nearest in the module tree.
fn files_per_type(modules: &Modules) -> BTreeMap<(Option<&Path>, &str), usize> {
    let mut counts = BTreeMap::new();
    for (module, code) in modules {
        for name in BTreeSet::from_iter(code.lines().filter_map(implemented_type)) {
            let nearness = |other: &&Path| {
                let shared = other.iter().zip(module).take_while(|(a, b)| a == b);
                (shared.count(), module.starts_with(other))
            };
            let owners = modules
                .iter()
                .filter(|(_, code)| code.contains(name) && defines(code, name));
            let owner = owners.map(|(path, _)| path.as_path()).max_by_key(nearness);
            *counts.entry((owner, name)).or_default() += 1;
        }
    }
    counts
}

#[test]
fn operator_commands_do_not_use_the_kafka_crate() {
    for (module, code) in modules(&root().join("src/cli")) {
        let is_allowed = MAY_NAME_KAFKA
            .iter()
            .any(|prefix| module.starts_with(prefix));
        let mut lines = code
            .lines()
            .filter(|line| !line.trim_start().starts_with("//"));
        assert!(
            is_allowed || !lines.any(|line| line.contains("redrive_kafka")),
            "`cli/{}` uses redrive_kafka\nhint: add an operation to redrive-ops",
            module.display()
        );
    }
}

#[test]
fn no_type_has_inherent_methods_in_more_than_five_files() {
    let crates = fs::read_dir(root().join("crates")).unwrap();
    let crates = crates.map(|entry| entry.unwrap().path());
    for directory in crates
        .filter(|path| path.is_dir() && !TEST_CRATES.iter().any(|name| path.ends_with(name)))
        .chain([root().to_path_buf()])
    {
        let modules = modules(&directory.join("src"));
        for ((owner, name), files) in files_per_type(&modules) {
            assert!(
                files <= MAX_FILES_PER_TYPE,
                "`{name}` of {owner:?} in {directory:?} has methods in {files} files\nhint: split the type, or use functions"
            );
        }
    }
}

#[test]
fn types_that_share_a_name_are_counted_apart() {
    let modules = [
        ("avro", "pub struct Schema;\nimpl Schema {}\nimpl Schema {}"),
        ("avro/parse", "impl<'a, T: Into<u8>> Schema<'a, T> {}"),
        ("avro/show", "impl Display for Schema {}"),
        ("json", "pub(crate) enum Schema {}\nimpl Schema {}"),
    ];
    let modules = modules
        .map(|(path, code)| (path.into(), code.to_owned()))
        .into();
    assert_eq!(
        Vec::from_iter(files_per_type(&modules).into_values()),
        [2, 1]
    );
}
