//! Shipped builds have no fail points: the macro expands to nothing, and no default feature enables
//! them.

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;
use std::process::{Command, Output};

/// Compiles a crate that uses redrive's macro with a fail point that does not exist.
fn compiled(arguments: &[&str]) -> (Output, Option<Vec<u8>>) {
    let folder = tempfile::tempdir().unwrap();
    let module =
        Path::new(env!("CARGO_MANIFEST_DIR")).join("crates/redrive-kafka/src/fail_point.rs");
    let text = format!(
        "#[path = {module:?}]\npub mod fail_point;\npub fn work() {{ fail_point!(NoSuchPoint); }}\n"
    );
    let source = folder.path().join("probe.rs");
    let built = folder.path().join("probe.o");
    fs::write(&source, text).unwrap();
    let mut rustc = Command::new("rustc");
    rustc.args([
        "--edition",
        "2024",
        "--crate-type",
        "lib",
        "--emit",
        "obj",
        "--crate-name",
        "probe",
    ]);
    let output = rustc
        .args(arguments)
        .arg("-o")
        .arg(&built)
        .arg(&source)
        .output()
        .expect("run rustc");
    (output, fs::read(built).ok())
}

#[test]
fn without_the_feature_a_fail_point_expands_to_nothing() {
    let (output, built) = compiled(&[]);
    assert!(
        output.status.success(),
        "{}",
        String::from_utf8_lossy(&output.stderr)
    );
    let built = built.expect("what was built");
    for trace in ["REDRIVE_FAIL_POINT", "after-begin", "NoSuchPoint"] {
        let found = built
            .windows(trace.len())
            .any(|bytes| bytes == trace.as_bytes());
        assert!(!found, "`{trace}` is in what was built");
    }

    // The control case: with the feature, the macro refers to modules that this crate does not
    // have.
    let (output, _) = compiled(&["--cfg", "feature=\"fail-points\""]);
    assert!(!output.status.success());
    assert!(String::from_utf8_lossy(&output.stderr).contains("mod order"));
}

/// Collects a feature and all features that it enables.
fn closure(features: &toml::Table, feature: &str, found: &mut BTreeSet<String>) {
    if found.insert(feature.to_owned()) {
        let more = features
            .get(feature)
            .and_then(toml::Value::as_array)
            .into_iter()
            .flatten();
        more.filter_map(toml::Value::as_str)
            .for_each(|more| closure(features, more, found));
    }
}

#[test]
fn only_the_test_feature_enables_fail_points() {
    let text =
        fs::read_to_string(Path::new(env!("CARGO_MANIFEST_DIR")).join("Cargo.toml")).unwrap();
    let manifest: toml::Table = text.parse().unwrap();
    let features = manifest["features"].as_table().unwrap();
    for (feature, expected) in [
        ("default", false),
        ("release", false),
        ("broker-tests", true),
    ] {
        let mut found = BTreeSet::new();
        closure(features, feature, &mut found);
        assert!(found.contains("tls"), "`{feature}` was read");
        assert_eq!(
            found.contains("fail-points"),
            expected,
            "`{feature}` switches on {found:?}"
        );
    }
}
