//! No file of the project has a home directory path, an unfinished-work marker or a disabled test.

use std::fs;
use std::path::Path;

use crate::project::files;

/// Written in parts, because this file is checked too.
const FORBIDDEN: [[&str; 2]; 9] = [
    ["TO", "DO"],
    ["FIX", "ME"],
    ["to", "do!("],
    ["unimple", "mented!("],
    ["#[ig", "nore"],
    ["/ro", "ot/"],
    ["/ho", "me/"],
    ["/Us", "ers/"],
    ["/wo", "rk/"],
];

/// The first forbidden text that starts a word or an absolute path in `line`.
fn forbidden_in(line: &str) -> Option<String> {
    let continues =
        |before: char| before.is_alphanumeric() || matches!(before, '_' | '.' | '-' | '}');
    FORBIDDEN.iter().map(|parts| parts.concat()).find(|text| {
        line.match_indices(text)
            .any(|(at, _)| !line[..at].ends_with(continues))
    })
}

#[test]
fn no_file_has_forbidden_text() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR"));
    let files = files(root);
    assert!(
        files.contains(&"src/lib.rs".into()),
        "the project was not read"
    );
    let mut found = Vec::new();
    for path in files {
        let Ok(text) = String::from_utf8(fs::read(root.join(&path)).unwrap()) else {
            continue;
        };
        for (number, line) in (1..).zip(text.lines()) {
            found.extend(
                forbidden_in(line).map(|text| format!("{}:{number}: `{text}`", path.display())),
            );
        }
    }
    assert!(found.is_empty(), "\n{}\n", found.join("\n"));
}

#[test]
fn forbidden_text_counts_only_at_the_start_of_a_word_or_path() {
    for text in FORBIDDEN.map(|parts| parts.concat()) {
        assert_eq!(forbidden_in(&format!("log = \"{text}x\"")), Some(text));
    }
    assert_eq!(
        forbidden_in("https://example.org/home/page and target/work/x"),
        None
    );
}
