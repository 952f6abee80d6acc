//! The manual uses few terms of its own, and none of the engine's.

use std::fs;
use std::path::Path;

use super::{assert_none, pages, project, project_with};

const MAX_TERMS: usize = 20;
/// These are names of fields and metrics, so they may appear as code.
const ENGINE_TERMS: [&str; 6] = ["fate", "party", "parties", "evidence", "lane", "condition"];
const PAGES: [&str; 3] = ["README.md", "docs", "helm/README.md"];

fn engine_terms(root: &Path) -> Vec<String> {
    let mut problems = Vec::new();
    for (path, page) in pages(root, &PAGES) {
        for prose in page.prose {
            let text = prose.text.to_lowercase();
            for word in text.split(|c: char| !c.is_alphanumeric() && c != '-') {
                let singular = word.strip_suffix('s').unwrap_or(word);
                if ENGINE_TERMS.contains(&word) || ENGINE_TERMS.contains(&singular) {
                    problems.push(format!("{}:{}: {word}", path.display(), prose.line));
                }
            }
        }
    }
    problems
}

#[test]
fn no_page_uses_a_term_of_the_engine() {
    assert_none(&engine_terms(project()));
}

#[test]
fn a_term_of_the_engine_is_reported_unless_it_is_code() {
    let page =
        "# Lanes\n\n`lane` of a [plane](lane.md)\n\n```\nfate\n```\n\n| a |\n|---|\n| its fate. |";
    let root = project_with(&[("docs/a.md", page)]);
    assert_eq!(
        engine_terms(root.path()),
        ["docs/a.md:1: lanes", "docs/a.md:11: fate"]
    );
}

#[test]
fn the_glossary_is_short() {
    let page = fs::read_to_string(project().join("docs/reference/concepts.md")).unwrap();
    let terms = page.matches("**").count() / 2;
    assert!((1..=MAX_TERMS).contains(&terms), "{terms} terms");
}
