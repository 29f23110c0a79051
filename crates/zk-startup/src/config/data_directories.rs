//! Keeps a server from serving an empty tree because the path of its data was misread.
//!
//! A directory with data is always right. This module looks only at those that the server would
//! create or begin to use.

use std::fs;
use std::path::Path;

use super::error::ConfigError;
use super::load::ConfigSources;
use super::origin::SettingOrigin;
use super::settings::{Setting, collect_settings};
use super::table;

const QUOTES: [char; 6] = ['"', '\'', '“', '”', '‘', '’'];

/// A setting that is overridden, because the data is in another directory than the one it names.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Correction {
    /// `key=value`, as for `--set`.
    pub(super) setting: String,
    pub(super) warning: String,
}

impl Correction {
    fn new(setting: &Setting, path: &str, cause: &str) -> Self {
        let name = &setting.name;
        let origin = &setting.origin;
        Self {
            setting: format!("{name}={path}"),
            warning: format!("{origin}: {cause}, so the server runs as with --set {name}={path}"),
        }
    }
}

/// Refuses a new directory whose name is probably a mistake. Returns the corrections that lead to
/// existing data.
pub(super) fn check_data_directories(
    sources: &ConfigSources<'_>,
) -> Result<Vec<Correction>, ConfigError> {
    let settings = collect_settings(sources, &mut Vec::new())?.effective;
    let find = |name| settings.iter().find(|setting| setting.name == name);
    let Some(data) = find("dataDir") else {
        return Ok(Vec::new());
    };
    let of_data = check_name(data)?;
    let of_logs = match find("dataLogDir") {
        Some(logs)
            if follows_mark(logs, sources) && has_logs(&data.text) && !has_logs(&logs.text) =>
        {
            let cause = "a byte order mark has hidden this line, and the logs are in dataDir";
            Some(Correction::new(logs, &data.text, cause))
        }
        Some(logs) => check_name(logs)?,
        None => None,
    };
    Ok(of_data.into_iter().chain(of_logs).collect())
}

fn check_name(setting: &Setting) -> Result<Option<Correction>, ConfigError> {
    let path = &*setting.text;
    if exists(path) {
        return Ok(None);
    }
    // Apache's server reads a file with a byte order mark as ISO-8859-1 too.
    let as_latin1 = String::from_iter(path.bytes().map(char::from));
    let mut spellings = [&as_latin1, path.trim()].into_iter();
    if let Some(existing) = spellings.find(|spelling| exists(spelling)) {
        let cause = "the directory exists in another spelling";
        return Ok(Some(Correction::new(setting, existing, cause)));
    }
    let mut later_words = path.split_whitespace().skip(1);
    let before_remark = path.split_once([' ', '#', ';', ',']);
    let mistake = if path.contains("# ") || later_words.any(|word| word.starts_with('#')) {
        "the comment would be a part of the path: move it to a line of its own".to_owned()
    } else if path.starts_with(QUOTES) || path.ends_with(QUOTES) {
        "the quotes would be a part of the path: remove them".to_owned()
    } else if contains_setting(path) {
        "the next setting would be a part of the path: move it to a line of its own".to_owned()
    } else if let Some((start, _)) = before_remark.filter(|(start, _)| has_logs(start)) {
        format!("there is data in {start}, but the rest of the line would be a part of the path")
    } else {
        return Ok(None);
    };
    let remedy = "if you mean this name, create the directory";
    Err(setting.conflict(&format!("{mistake}; {remedy}")))
}

/// Two lines become one after a backslash, or if a script appends to an unfinished line.
fn contains_setting(path: &str) -> bool {
    let path = path.to_lowercase();
    let (before, _) = path.split_once(['=', ':']).unwrap_or_default();
    let before = before.trim_end_matches(|last: char| last == ' ' || last.is_ascii_digit());
    // A plain word, such as `version`, is also a likely name of a directory.
    let is_plain_word = |name: &&str| name.bytes().all(|byte| byte.is_ascii_lowercase());
    let names = table::keys().map(|key| key.name);
    let mut names = names.filter(|name| !is_plain_word(name));
    names.any(|name| before.ends_with(&name.to_lowercase()))
}

/// Whether Apache's server takes a byte order mark for a part of the key, and so ignores the line.
fn follows_mark(setting: &Setting, sources: &ConfigSources<'_>) -> bool {
    matches!(setting.origin, SettingOrigin::File { line: 1, .. })
        && zk_text::has_byte_order_mark(sources.text)
}

fn exists(path: &str) -> bool {
    Path::new(path).exists()
}

/// A directory that cannot be listed has none here. The storage reports that error.
fn has_logs(path: &str) -> bool {
    let entries = fs::read_dir(Path::new(path).join("version-2"));
    let mut entries = entries.into_iter().flatten().flatten();
    entries.any(|entry| entry.file_name().as_encoded_bytes().starts_with(b"log."))
}

#[cfg(test)]
#[expect(
    clippy::disallowed_methods,
    reason = "the tests create data directories"
)]
mod tests {
    use super::*;

    /// Returns the corrected settings. `@` stands for a directory with a log in each of `used`.
    fn check(text: &str, used: &[&str]) -> Result<Vec<String>, String> {
        let directory = tempfile::tempdir().unwrap();
        for name in used {
            let versioned = directory.path().join(name).join("version-2");
            fs::create_dir_all(&versioned).unwrap();
            fs::write(versioned.join("log.1"), "").unwrap();
        }
        let root = directory.path().to_str().unwrap();
        let text = text.replace('@', root);
        let sources = ConfigSources {
            path: Path::new("zoo.cfg"),
            text: text.as_bytes(),
            jvm_flags: &[],
            overrides: &[],
        };
        let corrections = check_data_directories(&sources).map_err(|error| error.to_string())?;
        let shorten = |correction: Correction| correction.setting.replace(root, "@");
        Ok(corrections.into_iter().map(shorten).collect())
    }

    #[test]
    fn a_remark_or_quotes_are_refused_unless_that_directory_exists() {
        for (name, cause) in [
            ("data # SSD", "comment"),
            ("data\"", "quotes"),
            ("data#SSD", "there is data in"),
            ("data;", "there is data in"),
            ("dataclientPort=2181", "the next setting"),
            ("data ticktime : 3000", "the next setting"),
            ("data# SSD", "comment"),
            ("dataserver.1=a:1:2", "the next setting"),
        ] {
            for key in ["dataDir", "dataLogDir"] {
                let text = format!("dataDir=@/other\n{key}=@/{name}");
                let error = check(&text, &["data"]).unwrap_err();
                assert!(error.starts_with("zoo.cfg:2"), "{error}");
                assert!(error.contains(cause), "{error}");
                assert_eq!(check(&text, &["data", name]), Ok(Vec::new()));
            }
        }
        for name in [
            "Ann's data/c#",
            "data2",
            "data/new one",
            "env=prod",
            "version=3",
        ] {
            let text = format!("dataDir=@/{name}");
            assert_eq!(check(&text, &["data"]), Ok(Vec::new()));
        }
    }

    #[test]
    fn a_file_with_a_mark_keeps_the_directory_that_apache_has_created() {
        let text = "\u{feff}\ndataDir=@/Jürgen";
        assert_eq!(check(text, &["JÃ¼rgen"]).unwrap(), ["dataDir=@/JÃ¼rgen"]);
        assert_eq!(check(text, &["Jürgen"]), Ok(Vec::new()));
    }

    #[test]
    fn a_path_may_end_with_a_byte_that_is_a_blank_in_latin_1() {
        let text = "dataDir=@/città";
        assert_eq!(check(text, &["cittÃ", "cittÃ\u{a0}"]), Ok(Vec::new()));
        assert_eq!(check(text, &["cittÃ"]).unwrap(), ["dataDir=@/cittÃ"]);
    }

    #[test]
    fn logs_stay_in_the_data_directory_if_a_mark_has_hidden_their_line() {
        let text = "\u{feff}dataLogDir=@/logs\ndataDir=@/data";
        assert_eq!(check(text, &["data"]).unwrap(), ["dataLogDir=@/data"]);
        for used in [&[][..], &["logs"], &["data", "logs"]] {
            assert_eq!(check(text, used), Ok(Vec::new()));
        }
        let unmarked = text.trim_start_matches('\u{feff}');
        assert_eq!(check(unmarked, &["data"]), Ok(Vec::new()));
    }
}
