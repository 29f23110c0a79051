//! Generates `docs/operators/configuration.md` from the key table.

use super::format::ValueFormat;
use super::key::{ConfigKey, KeySource, KeySupport};
use super::table::KEY_GROUPS;
use std::fmt::{self, Write as _};

const INTRODUCTION: &str = include_str!("document.md.in");

/// The text of `docs/operators/configuration.md`: every key with its format, default, status and
/// meaning.
#[must_use]
pub fn reference_markdown() -> String {
    render().expect("writing to a string cannot fail")
}

fn render() -> Result<String, fmt::Error> {
    let mut text = INTRODUCTION.to_owned();
    for (title, keys) in KEY_GROUPS.iter() {
        writeln!(text, "\n## {title}\n")?;
        writeln!(
            text,
            "| Key | Value | Default | Read from | Status | Meaning |"
        )?;
        writeln!(text, "|---|---|---|---|---|---|")?;
        for key in keys {
            write_row(&mut text, key)?;
        }
    }
    Ok(text)
}

fn write_row(text: &mut String, key: &ConfigKey) -> fmt::Result {
    let name = if key.is_prefix() {
        format!("{}*", key.name)
    } else {
        key.name.to_owned()
    };
    let default = key.default_text();
    let default = default.map_or_else(|| "–".to_owned(), |text| format!("`{text}`"));
    let format = match key.format {
        ValueFormat::Server => "see above".to_owned(),
        format => format.to_string(),
    };
    let (status, description) = match key.status {
        KeySupport::Supported => ("honoured", key.description.to_owned()),
        KeySupport::EnsembleOnly => ("ensemble", key.description.to_owned()),
        KeySupport::Refused(accepted) => ("refused", explain(key.description, accepted)),
        KeySupport::NoEffect(accepted) => ("no effect", explain(key.description, accepted)),
    };
    let source = match key.source {
        KeySource::File => "file",
        KeySource::Property => "file, `-Dzookeeper.`",
        KeySource::PropertyOrFlag => "file, `-Dzookeeper.`, `-D`",
        KeySource::Flag => "`-D`",
        KeySource::Extension => "own",
    };
    writeln!(
        text,
        "| `{name}` | {format} | {default} | {source} | {status} | {description} |"
    )
}

fn explain(reason: &str, accepted: &[&str]) -> String {
    let mut characters = reason.chars();
    let first = characters.next().map(|c| c.to_ascii_uppercase());
    let mut text: String = first.into_iter().chain(characters).chain(['.']).collect();
    let accepted: Vec<_> = accepted
        .iter()
        .filter(|v| !v.is_empty())
        .map(|v| format!("`{v}`"))
        .collect();
    if !accepted.is_empty() {
        text = format!("{text} {} is accepted.", accepted.join(" or "));
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::path::PathBuf;

    #[test]
    #[expect(
        clippy::disallowed_methods,
        reason = "the document is a file of the repository"
    )]
    fn the_document_shows_the_key_table() {
        let path =
            PathBuf::from(env!("CARGO_MANIFEST_DIR")).join("../../docs/operators/configuration.md");
        let expected = reference_markdown();
        if std::env::var("ZK_WRITE_DOCS").is_ok() {
            std::fs::create_dir_all(path.parent().unwrap()).unwrap();
            std::fs::write(&path, &expected).unwrap();
        }
        let actual = std::fs::read_to_string(&path).unwrap_or_default();
        assert!(
            actual == expected,
            "docs/operators/configuration.md is out of date; write it by\n\
             ZK_WRITE_DOCS=1 cargo test -p zk-startup config::document"
        );
    }
}
