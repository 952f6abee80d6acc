//! The modules of `redrive-core` depend on each other in one direction.

use crate::engine_layers::{modules, used_layers};

/// A module may use only those after it.
const LAYERS: [&str; 12] = [
    "lib", "worker", "operator", "state", "redact", "retry", "ingest", "config", "failure",
    "record", "time", "text",
];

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

#[test]
fn no_module_uses_one_above_it() {
    let sample = "/// [`crate::worker`]\nmod tests {\n    use crate::config;\n}\nuse crate::state;";
    let sample = without_comments_and_tests(sample);
    assert_eq!(used_layers(&sample, &LAYERS), ["state"]);

    let rank = |module: &str| LAYERS.iter().position(|layer| *layer == module);
    for (module, code) in modules("redrive-core") {
        assert!(rank(&module).is_some(), "add `{module}` to `LAYERS`");
        for used in used_layers(&without_comments_and_tests(&code), &LAYERS) {
            assert!(
                rank(used) >= rank(&module),
                "`{module}` uses `{used}`: move the type down, or the code that needs it up"
            );
        }
    }
}
