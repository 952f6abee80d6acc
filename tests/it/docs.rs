//! The documentation: its TOML examples compile, its links resolve, and the README and the glossary stay short.

mod examples;
mod links;
mod markdown;
mod vocabulary;

use std::fs;
use std::path::{Path, PathBuf};

use crate::project::files;

const MAX_README_LINES: usize = 150;

fn project() -> &'static Path {
    Path::new(env!("CARGO_MANIFEST_DIR"))
}

fn is_markdown(path: &Path) -> bool {
    path.extension().is_some_and(|extension| extension == "md")
}

/// The Markdown pages that are one of `paths`, or below one.
fn pages(root: &Path, paths: &[&str]) -> Vec<(PathBuf, markdown::Page)> {
    let is_page =
        |file: &PathBuf| is_markdown(file) && paths.iter().any(|path| file.starts_with(path));
    let parsed = |file| {
        let text = fs::read_to_string(root.join(&file)).unwrap();
        (file, markdown::Page::parse(&text))
    };
    files(root)
        .into_iter()
        .filter(is_page)
        .map(parsed)
        .collect()
}

/// Creates a project with the given files, for tests of the checks themselves.
fn project_with(files: &[(&str, &str)]) -> tempfile::TempDir {
    let root = tempfile::tempdir().unwrap();
    for (name, text) in files {
        let path = root.path().join(name);
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(path, text).unwrap();
    }
    root
}

#[track_caller]
fn assert_none(problems: &[String]) {
    assert!(problems.is_empty(), "\n{}\n", problems.join("\n"));
}

fn readme_problems(root: &Path) -> Vec<String> {
    let readme = fs::read_to_string(root.join("README.md")).unwrap();
    let mut problems = Vec::new();
    let lines = readme.lines().count();
    if lines > MAX_README_LINES {
        problems.push(format!(
            "README.md has {lines} lines; the limit is {MAX_README_LINES}"
        ));
    }
    let index = fs::read_to_string(root.join("docs/README.md")).unwrap();
    let links = markdown::Page::parse(&index).links;
    for page in files(&root.join("docs")) {
        let target = page.display().to_string();
        // The runbooks have an index of their own.
        let is_linked = target == "README.md"
            || page.starts_with("runbooks")
            || links
                .iter()
                .any(|link| link.text.split('#').next() == Some(&target));
        if is_markdown(&page) && !is_linked {
            problems.push(format!("docs/README.md does not link {target}"));
        }
    }
    problems
}

#[test]
fn the_readme_is_short_and_the_index_links_every_page() {
    assert_none(&readme_problems(project()));
}

#[test]
fn a_long_readme_and_an_unlinked_page_are_reported() {
    let root = project_with(&[
        ("README.md", &"\n".repeat(151)),
        ("docs/README.md", "[a](guide/a.md#top) `guide/b.md`"),
        ("docs/guide/a.md", ""),
        ("docs/guide/b.md", ""),
        ("docs/runbooks/c.md", ""),
    ]);
    assert_eq!(
        readme_problems(root.path()),
        [
            "README.md has 151 lines; the limit is 150",
            "docs/README.md does not link guide/b.md"
        ]
    );
}
