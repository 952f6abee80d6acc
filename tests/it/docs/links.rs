//! Relative links in Markdown files, and paths of the manual in all files: in messages, comments,
//! templates and the chart.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};

use percent_encoding::percent_decode_str;

use super::markdown::Page;
use super::{assert_none, files, is_markdown, project, project_with};

/// The baseline is a copy of a release, and these tests contain broken links on purpose.
const UNCHECKED: [&str; 3] = ["tests/compat/baseline", "tests/it/docs", "tests/it/docs.rs"];

/// Resolves link destinations, and caches the anchors of each page.
#[derive(Default)]
struct Resolver(BTreeMap<PathBuf, BTreeSet<String>>);

impl Resolver {
    fn problem(&mut self, file: &Path, anchor: &str) -> Option<&'static str> {
        let Ok(file) = file.canonicalize() else {
            return Some("no such file");
        };
        if anchor.is_empty() || !is_markdown(&file) {
            return None;
        }
        let anchors = self
            .0
            .entry(file)
            .or_insert_with_key(|file| Page::parse(&fs::read_to_string(file).unwrap()).anchors);
        (!anchors.contains(anchor)).then_some("no such heading")
    }
}

/// The text files to check, each with its contents.
fn texts(root: &Path, is_wanted: fn(&Path) -> bool) -> impl Iterator<Item = (PathBuf, String)> {
    files(root)
        .into_iter()
        .filter(move |file| is_wanted(file) && !UNCHECKED.iter().any(|path| file.starts_with(path)))
        .filter_map(move |file| {
            let text = String::from_utf8(fs::read(root.join(&file)).unwrap()).ok()?;
            Some((file, text))
        })
}

fn broken_links(root: &Path) -> Vec<String> {
    let mut resolver = Resolver::default();
    let mut problems = Vec::new();
    // Templates become other projects.
    let is_page = |file: &Path| is_markdown(file) && !file.starts_with("templates");
    for (page, text) in texts(root, is_page) {
        for link in Page::parse(&text).links {
            if link.text.contains("://") || link.text.starts_with("mailto:") {
                continue;
            }
            let destination = percent_decode_str(&link.text).decode_utf8_lossy();
            let (path, anchor) = destination.split_once('#').unwrap_or((&destination, ""));
            let file = match path.strip_prefix('/') {
                Some(from_root) => root.join(from_root),
                None if path.is_empty() => root.join(&page),
                None => root.join(&page).with_file_name(path),
            };
            if let Some(problem) = resolver.problem(&file, anchor) {
                problems.push(format!(
                    "{}:{}: {destination}: {problem}",
                    page.display(),
                    link.line
                ));
            }
        }
    }
    problems
}

/// The paths of the manual's files in a line, each with its anchor or `""`. URLs of other projects are skipped.
fn mentions(line: &str) -> impl Iterator<Item = (&str, &str)> {
    line.split(|c: char| !c.is_alphanumeric() && !"-_./#:".contains(c))
        .filter(|word| !word.contains("://") || word.contains("redrive"))
        .filter_map(|word| {
            let mention = word[word.find("docs/")?..]
                .split(':')
                .next()?
                .trim_end_matches('.');
            let (path, anchor) = mention.split_once('#').unwrap_or((mention, ""));
            Path::new(path).extension().map(|_| (path, anchor))
        })
}

fn broken_mentions(root: &Path) -> Vec<String> {
    let mut resolver = Resolver::default();
    let mut problems = Vec::new();
    for (file, text) in texts(root, |_| true) {
        for (number, line) in (1..)
            .zip(text.lines())
            .filter(|(_, line)| line.contains("docs/"))
        {
            for (path, anchor) in mentions(line) {
                if let Some(problem) = resolver.problem(&root.join(path), anchor) {
                    problems.push(format!("{}:{number}: {path}: {problem}", file.display()));
                }
            }
        }
    }
    problems
}

#[test]
fn every_relative_link_resolves() {
    assert_none(&broken_links(project()));
}

#[test]
fn every_mentioned_path_of_the_manual_exists() {
    assert_none(&broken_mentions(project()));
}

#[test]
fn links_to_missing_files_and_headings_are_reported() {
    let page = "\
# `a.b`: TLS & SASL
## Same
## Same
[ok](#ab-tls--sasl) [ok](#same-1) [ok](../README.md) [ok](https://example.org) `[code](x.md)`
[bad](#same-2)

| a |
|---|
| ![bad](x.png) |";
    let readme = "[ok](docs/a.md#same) [bad](docs/a.md#Same)";
    let root = project_with(&[("README.md", readme), ("docs/a.md", page)]);
    assert_eq!(
        broken_links(root.path()),
        [
            "README.md:1: docs/a.md#Same: no such heading",
            "docs/a.md:5: #same-2: no such heading",
            "docs/a.md:9: x.png: no such file",
        ]
    );
}

#[test]
fn mentions_of_missing_pages_and_headings_are_reported() {
    let code =
        "// docs/a.md#top, https://example.org/docs/x.md\n// See docs/b.md.\n\"docs/a.md#end\"";
    let root = project_with(&[
        ("docs/a.md", "# Top"),
        ("helm/README.md", "See `docs/c.md` and `docs/api.json`."),
        ("src/lib.rs", code),
    ]);
    assert_eq!(
        broken_mentions(root.path()),
        [
            "helm/README.md:1: docs/c.md: no such file",
            "helm/README.md:1: docs/api.json: no such file",
            "src/lib.rs:2: docs/b.md: no such file",
            "src/lib.rs:3: docs/a.md: no such heading",
        ]
    );
}
