//! The documents name files and functions that exist, and are easy to read. `.ci/check-links`
//! checks their links.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

/// One sentence. A longer text belongs in a list or a paragraph.
const CELL_WORDS_MAX: usize = 20;

fn repository_root() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("..")
}

/// The lines that `git` prints.
fn run_git(arguments: &[&str]) -> Vec<String> {
    let output = Command::new("git")
        .args(arguments)
        .current_dir(repository_root())
        .output()
        .unwrap();
    assert!(output.status.success(), "{output:?}");
    let text = String::from_utf8(output.stdout).unwrap();
    text.lines().map(str::to_owned).collect()
}

fn document_paths() -> Vec<PathBuf> {
    let names = run_git(&["ls-files", "*.md"]);
    let paths = names.iter().map(|name| repository_root().join(name));
    paths.collect()
}

/// The labels and targets of all links, `[label](target)`.
fn markdown_links(text: &str) -> impl Iterator<Item = (&str, &str)> {
    text.match_indices("](").filter_map(|(at, _)| {
        let (before, after) = text.split_at(at);
        let (_, label) = before.rsplit_once('[')?;
        let (target, _) = after.strip_prefix("](")?.split_once(')')?;
        Some((label, target))
    })
}

#[test]
fn a_link_to_an_item_leads_to_the_file_that_defines_it() {
    let mut count = 0;
    for document in document_paths() {
        let text = fs::read_to_string(&document).unwrap();
        for (label, target) in markdown_links(&text) {
            let is_item =
                label.starts_with('`') && label.ends_with('`') && !label.contains(['.', ' ']);
            if !is_item || !target.ends_with(".rs") {
                continue;
            }
            count += 1;
            let name = label.trim_matches('`').rsplit("::").next().unwrap();
            let code = fs::read_to_string(document.parent().unwrap().join(target)).unwrap();
            let words = code.split(|c: char| !c.is_alphanumeric() && c != '_');
            let words: Vec<_> = words.filter(|word| !word.is_empty()).collect();
            let is_there = words.windows(2).any(|pair| {
                ["fn", "struct", "enum", "static"].contains(&pair[0]) && pair[1] == name
            });
            assert!(is_there, "{}: no {name} in {target}", document.display());
        }
    }
    assert!(count > 30, "found only {count} links");
}

#[test]
fn the_compatibility_page_names_tests_that_exist() {
    let path = repository_root().join("docs/contributors/apache-differences.md");
    let page = fs::read_to_string(path).unwrap();
    let (behaviours, _) = page.split_once("### Names of metrics").unwrap();
    // A macro defines some tests, so not every name follows `fn`.
    let identifiers = run_git(&["grep", "-hoE", r"\w+(_\w+){3}", "--", "*.rs"]);
    let names = behaviours.split('`').skip(1).step_by(2);
    let sentences = names.filter(|name| name.matches('_').count() >= 3 && !name.contains('.'));
    let (found, missing): (Vec<_>, Vec<_>) =
        sentences.partition(|name| identifiers.iter().any(|known| known == name));
    assert!(missing.is_empty(), "these are no tests: {missing:?}");
    assert!(found.len() > 80, "found only {} tests", found.len());
}

#[test]
fn each_table_cell_is_short() {
    let mut count = 0;
    let mut long_cells = Vec::new();
    for document in document_paths() {
        let text = fs::read_to_string(&document).unwrap().replace("\\|", "");
        let rows = text.lines().filter(|line| line.trim().starts_with('|'));
        for cell in rows.flat_map(|row| row.split('|')) {
            count += 1;
            if cell.split_whitespace().count() > CELL_WORDS_MAX {
                long_cells.push(format!("{}:{cell}", document.display()));
            }
        }
    }
    assert!(count > 1000, "found only {count} cells");
    assert!(
        long_cells.is_empty(),
        "these cells have more than {CELL_WORDS_MAX} words:\n{}",
        long_cells.join("\n")
    );
}

#[test]
fn each_path_in_the_architecture_exists() {
    let text = fs::read_to_string(repository_root().join("ARCHITECTURE.md")).unwrap();
    let names = text.split('`').skip(1).step_by(2);
    let paths = names.filter(|name| name.contains('/') && !name.contains([' ', '\n', ':']));
    let missing: Vec<_> = paths
        .filter(|path| !repository_root().join(path).exists())
        .collect();
    assert!(missing.is_empty(), "these are no files: {missing:?}");
}

/// Only rustdoc hides such lines. Readers of the Markdown would have to delete them.
#[test]
fn no_rust_example_has_a_hidden_line() {
    let mut count = 0;
    for document in document_paths() {
        let text = fs::read_to_string(&document).unwrap();
        for rest in text.split("```rust").skip(1) {
            count += 1;
            let (code, _) = rest.split_once("```").unwrap();
            for line in code.lines() {
                let first_word = line.split_whitespace().next();
                assert_ne!(first_word, Some("#"), "{}: {line}", document.display());
            }
        }
    }
    assert!(count > 20, "found only {count} examples");
}
