//! Rustdoc shows the guide with other targets for its links (ADR 37). These tests derive them from
//! the pages, and check that rustdoc has each page.
#![expect(clippy::disallowed_methods, reason = "reads the pages")]

use std::collections::BTreeMap;
use std::{env, fs};

const PAGES_DIRECTORY: &str = "../../docs/applications";
const LINKS_PATH: &str = "../../recipes/src/guide/links.txt";
const MODULES_PATH: &str = "../../recipes/src/guide/mod.rs";
/// The target of a link to another file of the repository.
const REPOSITORY_TARGET: &str = "crate::guide#in-the-repository";

#[test]
fn rustdoc_has_a_module_for_each_page() {
    let modules = fs::read_to_string(MODULES_PATH).unwrap();
    for (file_name, _) in read_pages() {
        let is_listed = modules.contains(&format!("{file_name}\")"));
        assert!(is_listed, "add {file_name} to {MODULES_PATH}");
    }
}

#[test]
fn rustdoc_has_a_target_for_each_link() {
    let mut targets = BTreeMap::new();
    for (file_name, text) in read_pages() {
        for (label, url) in text.lines().filter_map(parse_link_definition) {
            let target = to_rustdoc_target(url);
            // Markdown ignores the case of a label.
            let earlier = targets.insert(label.to_lowercase(), target.clone());
            assert!(
                earlier.is_none_or(|earlier| earlier == target),
                "[{label}] has another target in {file_name} than in an earlier page"
            );
        }
    }

    let lines = targets
        .iter()
        .map(|(label, target)| format!("[{label}]: {target}\n"));
    let expected: String = lines.collect();
    if env::var("ZK_WRITE_DOCS").is_ok() {
        fs::write(LINKS_PATH, &expected).unwrap();
    }
    assert!(
        fs::read_to_string(LINKS_PATH).unwrap() == expected,
        "{LINKS_PATH} is out of date; write it by\n\
         ZK_WRITE_DOCS=1 cargo test -p zk-guide-tests --test guide links::"
    );
}

/// Returns the file name and the text of each page.
fn read_pages() -> Vec<(String, String)> {
    let mut pages = Vec::new();
    for entry in fs::read_dir(PAGES_DIRECTORY).unwrap() {
        let entry = entry.unwrap();
        let file_name = entry.file_name().into_string().unwrap();
        if file_name.ends_with(".md") {
            pages.push((file_name, fs::read_to_string(entry.path()).unwrap()));
        }
    }
    pages
}

/// Splits `[label]: url`.
fn parse_link_definition(line: &str) -> Option<(&str, &str)> {
    line.strip_prefix('[')?.split_once("]: ")
}

fn to_rustdoc_target(url: &str) -> String {
    let (file, anchor) = url.split_at(url.find('#').unwrap_or(url.len()));
    if let Some(path) = file.strip_prefix("https://docs.rs/zk-recipes/latest/zk_recipes/") {
        to_item_path("crate", path, anchor)
    } else if let Some(path) = file.strip_prefix("https://docs.rs/zk-client/latest/zk_client/") {
        to_item_path("zk_client", path, anchor)
    } else if file.starts_with("https://") {
        url.to_owned()
    } else if file.starts_with("../") {
        REPOSITORY_TARGET.to_owned()
    } else if file == "README.md" {
        format!("crate::guide{anchor}")
    } else {
        let module = file.trim_end_matches(".md").replace('-', "_");
        format!("crate::guide::{module}{anchor}")
    }
}

/// Converts `lock/struct.Mutex.html` and `#method.lock` to `crate::lock::Mutex::lock`.
fn to_item_path(library: &str, path: &str, anchor: &str) -> String {
    let mut item_path = library.to_owned();
    for part in path.trim_end_matches(".html").split('/') {
        let name = part.split_once('.').map_or(part, |(_kind, name)| name);
        if name != "index" {
            item_path += &format!("::{name}");
        }
    }
    match anchor.split_once('.') {
        Some((_kind, member)) => format!("{item_path}::{member}"),
        None => item_path + anchor,
    }
}
