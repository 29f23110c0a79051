//! Each message that the troubleshooting page quotes is in the source of the client or the recipes.
//! People search the page for the text in their log, so a reworded message must change there too.
//!
//! The page quotes messages in blocks of the language `log`, one on each line. `…` stands for a
//! part that varies.

use std::fs;
use std::path::Path;

const PAGE_PATH: &str = "../../docs/applications/troubleshooting.md";
const SOURCE_DIRECTORIES: [&str; 2] = ["../../zk-client/src", "../../recipes/src"];

#[test]
fn each_quoted_message_is_in_the_source() {
    let mut literals = Vec::new();
    for directory in SOURCE_DIRECTORIES {
        collect_literals(Path::new(directory), &mut literals);
    }

    let page = fs::read_to_string(PAGE_PATH).unwrap();
    let blocks = page.split("```log\n").skip(1);
    let mut messages: Vec<_> = blocks
        .flat_map(|block| block.lines().take_while(|line| *line != "```"))
        .collect();
    assert!(!messages.is_empty(), "{PAGE_PATH} quotes no message");

    messages.retain(|message| !literals.iter().any(|literal| is_quote_of(message, literal)));
    assert!(
        messages.is_empty(),
        "{PAGE_PATH} quotes messages that the source lacks: {messages:#?}"
    );
}

#[test]
fn a_quote_must_match_the_whole_literal() {
    let source = "// \"a comment\"\nwarn!(\"lost {path}; \\\n       retrying\");";
    let literals = find_literals(source);
    assert_eq!(literals, ["lost {path}; retrying"]);
    for (message, is_quote) in [
        ("lost …; retrying", true),
        ("lost …", true),
        ("lost …; giving up", false),
        ("lost", false),
        ("retrying", false),
    ] {
        let is_found = literals.iter().any(|literal| is_quote_of(message, literal));
        assert_eq!(is_found, is_quote, "{message}");
    }
}

/// Adds the string literals of all Rust files at or below `path`, except those of tests.
fn collect_literals(path: &Path, literals: &mut Vec<String>) {
    if path.file_stem().is_some_and(|stem| stem == "tests") {
        return;
    }
    if path.is_dir() {
        for entry in fs::read_dir(path).unwrap() {
            collect_literals(&entry.unwrap().path(), literals);
        }
    } else if path.extension().is_some_and(|extension| extension == "rs") {
        let source = fs::read_to_string(path).unwrap();
        let code = source.split("\nmod tests {").next().unwrap();
        literals.extend(find_literals(code));
    }
}

/// Returns the texts between quotation marks. A backslash continues a text on the next line.
fn find_literals(source: &str) -> Vec<String> {
    let joined: String = source.split("\\\n").map(str::trim_start).collect();
    joined
        .lines()
        .filter(|line| !line.trim_start().starts_with("//"))
        .flat_map(|line| line.split('"').skip(1).step_by(2))
        .map(str::to_owned)
        .collect()
}

/// Whether `message` equals `literal`, if each `…` may stand for any text.
fn is_quote_of(message: &str, literal: &str) -> bool {
    let Some((start, message_rest)) = message.split_once('…') else {
        return message == literal;
    };
    literal.strip_prefix(start).is_some_and(|rest| {
        let mut tails = (0..=rest.len()).filter_map(|index| rest.get(index..));
        tails.any(|tail| is_quote_of(message_rest, tail))
    })
}
