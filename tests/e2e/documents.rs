//! The documents name files and functions that exist.
#![expect(clippy::unwrap_used, reason = "a test")]

use std::fs;
use std::path::{Path, PathBuf};

fn repository_root() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("..")
}

fn document_paths() -> Vec<PathBuf> {
    let folders = [
        "",
        "examples",
        "docs",
        "docs/adr",
        "docs/applications",
        "docs/contributors",
        "docs/operators",
    ];
    let files = folders
        .iter()
        .flat_map(|folder| fs::read_dir(repository_root().join(folder)).unwrap());
    let files = files.map(|file| file.unwrap().path());
    files
        .filter(|path| path.extension().is_some_and(|ending| ending == "md"))
        .collect()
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
fn each_link_leads_to_a_file_that_has_the_name() {
    let mut count = 0;
    for document in document_paths() {
        let text = fs::read_to_string(&document).unwrap();
        for (label, target) in markdown_links(&text) {
            let file = target.split('#').next().unwrap();
            if file.is_empty() || file.contains("://") {
                continue;
            }
            count += 1;
            let path = document.parent().unwrap().join(file);
            assert!(path.exists(), "{}: no file {target}", document.display());
            if let Some(name) = label.strip_prefix('`').and_then(|it| it.strip_suffix('`'))
                && file.ends_with(".rs")
                && !name.contains('.')
            {
                let name = name.rsplit("::").next().unwrap();
                let code = fs::read_to_string(path).unwrap();
                let words = code.split(|c: char| !c.is_alphanumeric() && c != '_');
                let words: Vec<_> = words.filter(|word| !word.is_empty()).collect();
                let is_there = (words.windows(2))
                    .any(|pair| ["fn", "struct", "enum"].contains(&pair[0]) && pair[1] == name);
                assert!(is_there, "{}: no {name} in {target}", document.display());
            }
        }
    }
    assert!(count > 30, "found only {count} links");
}

#[test]
fn each_path_in_the_architecture_exists() {
    let text = fs::read_to_string(repository_root().join("ARCHITECTURE.md")).unwrap();
    let names = text.split('`').skip(1).step_by(2);
    let paths = names.filter(|name| name.contains('/') && !name.contains([' ', '\n', ':']));
    let missing: Vec<_> = paths
        .filter(|path| !repository_root().join(path).exists())
        .collect();
    assert_eq!(missing, ["/metrics"], "these are no files");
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
