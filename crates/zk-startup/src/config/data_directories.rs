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
const VERSION_DIR: &str = "version-2";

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

/// Refuses an unused directory whose name has a remark or other syntax in it. Returns the
/// corrections that lead to existing data.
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
    if is_in_use(path) {
        return Ok(None);
    }
    let mut mistake = None;
    if !exists(path) {
        // Apache's server reads a file with a byte order mark as ISO-8859-1 too.
        let misread = misread_as_latin1(path);
        let mut spellings = [&misread, path.trim()].into_iter();
        if let Some(existing) = spellings.find(|spelling| exists(spelling)) {
            let cause = "the directory exists in another spelling";
            return Ok(Some(Correction::new(setting, existing, cause)));
        }
        mistake = find_syntax_mistake(path).map(str::to_owned);
    }
    let describe = |part| {
        format!("there is data in {part}, but the rest of the line would be a part of the path")
    };
    let Some(mistake) = mistake.or_else(|| find_part_with_data(path).map(describe)) else {
        return Ok(None);
    };
    let remedy = "if you mean this name, create the directory with a subdirectory version-2";
    Err(setting.conflict(&format!("{mistake}; {remedy}")))
}

/// Returns a part of the text that names a directory with data. A part ends before a character that
/// is not [plain](is_plain). It may omit such characters at the start, as an opening bracket.
fn find_part_with_data(path: &str) -> Option<String> {
    let typed = undo_latin1(path).unwrap_or_else(|| path.to_owned());
    let unopened = typed.trim_start_matches(|first| !is_plain(first));
    let mut parts = Vec::new();
    for text in [&typed, unopened] {
        let ends = text.match_indices(|next| !is_plain(next));
        parts.extend(ends.filter_map(|(end, _)| text.get(..end)));
        parts.push(text);
    }
    let mut spellings = parts
        .into_iter()
        .flat_map(|part| [part.to_owned(), misread_as_latin1(part)]);
    // An empty part would name the working directory.
    spellings.find(|part| !part.is_empty() && has_data(part))
}

fn is_plain(character: char) -> bool {
    character.is_alphanumeric() || "/._-".contains(character)
}

/// The text that results if a reader takes UTF-8 for ISO-8859-1.
fn misread_as_latin1(text: &str) -> String {
    text.bytes().map(char::from).collect()
}

/// Reverses [`misread_as_latin1`]. Returns `None` if the text is no result of it.
fn undo_latin1(text: &str) -> Option<String> {
    let bytes = text.chars().map(|character| u8::try_from(character).ok());
    String::from_utf8(bytes.collect::<Option<_>>()?).ok()
}

/// Finds the syntax of other file formats. This needs no data, so it also protects a new server.
fn find_syntax_mistake(path: &str) -> Option<&'static str> {
    let mut later_words = path.split_whitespace().skip(1);
    if path.contains("# ") || later_words.any(|word| word.starts_with('#')) {
        Some("the comment would be a part of the path: move it to a line of its own")
    } else if path.starts_with(QUOTES) || path.ends_with(QUOTES) {
        Some("the quotes would be a part of the path: remove them")
    } else if contains_setting(path) {
        Some("the next setting would be a part of the path: move it to a line of its own")
    } else {
        None
    }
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

/// Whether a server has used the directory, or an operator has prepared it. A script can create the
/// directory itself from the same wrong text. The storage reports an error of this look-up.
fn is_in_use(path: &str) -> bool {
    let versioned = Path::new(path).join(VERSION_DIR);
    versioned.try_exists().unwrap_or(true)
}

fn has_data(path: &str) -> bool {
    has_logs(path) || has_file(path, b"snapshot.")
}

fn has_logs(path: &str) -> bool {
    has_file(path, b"log.")
}

/// A directory that cannot be listed has no file here. The storage reports that error.
fn has_file(path: &str, prefix: &[u8]) -> bool {
    let entries = fs::read_dir(Path::new(path).join(VERSION_DIR));
    let mut entries = entries.into_iter().flatten().flatten();
    entries.any(|entry| entry.file_name().as_encoded_bytes().starts_with(prefix))
}

#[cfg(test)]
#[expect(
    clippy::disallowed_methods,
    reason = "the tests create data directories"
)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    /// Returns the corrected settings. `@` stands for a directory with a log in each of `used`.
    fn check(text: &str, used: &[&str]) -> Result<Vec<String>, String> {
        let logs = used.iter().map(|name| format!("{name}/version-2/log.1"));
        check_with_files(text, &Vec::from_iter(logs))
    }

    fn check_with_files(text: &str, files: &[String]) -> Result<Vec<String>, String> {
        let directory = tempfile::tempdir().unwrap();
        for file in files {
            let path = directory.path().join(file);
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(path, "").unwrap();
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
    fn a_remark_or_quotes_are_refused_unless_that_directory_is_in_use() {
        for (name, cause) in [
            ("data # SSD", "comment"),
            ("data\"", "quotes"),
            ("data#SSD", "there is data in"),
            ("data;", "there is data in"),
            ("data // SSD", "there is data in"),
            ("data\t(SSD)", "there is data in"),
            ("data\u{3000}#数据", "there is data in"),
            ("data/ (SSD)", "there is data in"),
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
                let used = ["data", &misread_as_latin1(name)];
                assert_eq!(check(&text, &used), Ok(Vec::new()));
            }
        }
        for name in [
            "Ann's data/c#",
            "data2",
            "data-new",
            "data.1",
            "data_log",
            "dataé",
            "data/日志",
            "dat a",
            "zk (new)",
            "data/new one",
            "env=prod",
            "version=3",
        ] {
            let text = format!("dataDir=@/{name}");
            assert_eq!(check(&text, &["data"]), Ok(Vec::new()));
        }
    }

    #[test]
    fn brackets_around_a_directory_with_data_are_refused() {
        for value in ["<@/data>", "`@/data`", "(@/data) SSD", "=@/data"] {
            let text = format!("dataDir={value}");
            let error = check(&text, &["data"]).unwrap_err();
            assert!(error.contains("there is data in"), "{error}");
            assert_eq!(check(&text, &["other"]), Ok(Vec::new()));
        }
    }

    /// The names have no `#`, quotes or settings, which are refused without any data too.
    const NAME_PARTS: &[&str] = &[
        "a",
        "Z",
        "7",
        "é",
        "数",
        "-",
        "_",
        ".x",
        "/x",
        " x",
        "\tx",
        ";",
        ",",
        "(",
        ")",
        "+",
        "%",
        "!",
        "*",
        "|",
        "~",
        "$",
        "\u{3000}x",
        "（",
        "—",
    ];

    proptest! {
        #![proptest_config(ProptestConfig {
            rng_seed: proptest::test_runner::RngSeed::Fixed(1),
            ..ProptestConfig::default()
        })]

        /// The name is `parts`, and the directory with data is a prefix of them.
        #[test]
        fn an_unused_directory_is_refused_exactly_if_a_cut_of_its_text_has_data(
            parts in prop::collection::vec(prop::sample::select(NAME_PARTS), 1..6),
            cut in any::<prop::sample::Index>(),
            key in prop::sample::select(&["dataDir", "dataLogDir"][..]),
            file in prop::sample::select(&["log.1", "snapshot.0", "lock"][..]),
            own_file in prop::sample::select(&["", "myid", "version-2/lock"][..]),
            has_mark in any::<bool>(),
        ) {
            let (before, after) = parts.split_at(cut.index(parts.len()));
            let (prefix, name) = (format!("d{}", before.concat()), format!("d{}", parts.concat()));
            // Without a byte order mark, each byte of the file is a character of the path.
            let on_disk = |text: &str| match has_mark {
                true => text.to_owned(),
                false => text.bytes().map(char::from).collect(),
            };
            let mut files = vec![format!("{}/version-2/{file}", on_disk(&prefix))];
            if !own_file.is_empty() {
                files.push(format!("{}/{own_file}", on_disk(&name)));
            }
            let mark = if has_mark { "\u{feff}" } else { "" };
            let text = format!("{mark}\ndataDir=@/other\n{key}=@/{name}");

            let is_cut = !after[0].starts_with(['a', 'Z', '7', 'é', '数', '-', '_', '.', '/']);
            let is_refused = is_cut && file != "lock" && own_file != "version-2/lock";
            match check_with_files(&text, &files) {
                Ok(corrections) => prop_assert!(!is_refused && corrections.is_empty()),
                Err(error) => prop_assert!(is_refused, "{error}"),
            }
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
