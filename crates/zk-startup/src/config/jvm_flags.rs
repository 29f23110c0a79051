//! Reads the environment variables with which operators pass settings to a JVM.
//!
//! This module knows how their words are split, and which words are `-D` settings. It does not know
//! any key.

/// The environment variables with settings for Apache's server. If two set the same key, the later
/// one counts. `zkServer.sh` reads those that end in `FLAGS`, and Java itself reads the others.
pub const JVM_VARIABLES: [&str; 5] = [
    "JAVA_TOOL_OPTIONS",
    "JDK_JAVA_OPTIONS",
    "SERVER_JVMFLAGS",
    "JVMFLAGS",
    "_JAVA_OPTIONS",
];

/// The settings in such a variable, in the order of the text.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct JvmFlags {
    /// The `-Dkey=value` settings. The value of `-Dkey` is empty.
    pub properties: Vec<(String, String)>,
    /// All other words that begin with `-`, such as `-Xmx1g`. Each is cut off before its `=`,
    /// because the rest may be a secret.
    pub options: Vec<String>,
}

impl JvmFlags {
    /// Splits the text of `variable` into words. Apache's scripts split it at blanks, and keep
    /// quotes and backslashes. Java lets quotes contain blanks, and keeps backslashes too.
    ///
    /// # Errors
    ///
    /// If a quote is never closed, if the text may hide settings from this function, or if it has a
    /// word with which Java would not start.
    pub fn parse(variable: &str, text: &str) -> Result<Self, String> {
        let words = split_words(text, !variable.ends_with("FLAGS"))?;
        let mut flags = Self::default();
        let mut is_operand = false;
        for (word, number) in words.iter().zip(1..) {
            let (name, value) = word.split_once('=').unwrap_or((word, ""));
            let refuse = |problem| Err(format!("word {number} {problem}: {}", outline(&words)));
            if name.starts_with('@') || name == "-XX:VMOptionsFile" {
                return Err("a file of options is not read: move its -D settings here".into());
            } else if name.trim_start_matches(['"', '\'']).starts_with("-D")
                && !name.starts_with('-')
            {
                return Err(
                    "quotes around a -D setting are not removed: write it without them".into(),
                );
            } else if !name.starts_with('-') && !is_operand {
                return refuse("does not begin with a plain -");
            } else if word.contains("\u{a0}-D") || name.contains(",-D") {
                return refuse("contains another setting, which needs a plain blank before it");
            } else if let Some(key) = name.strip_prefix("-D") {
                let property = (hide_value_in_key(key), value.to_owned());
                flags.properties.push(property);
            } else if name.starts_with('-') {
                flags.options.push(name.to_owned());
            }
            is_operand = takes_operand(word);
        }
        Ok(flags)
    }
}

/// Whether the next word can belong to this option, as after `--add-opens`.
fn takes_operand(word: &str) -> bool {
    matches!(word, "-cp" | "-classpath" | "-p") || word.starts_with("--") && !word.contains('=')
}

/// The keys of the words, without anything that may be a secret.
fn outline(words: &[String]) -> String {
    let outline_word = |word: &String| match word.split_once('=') {
        Some((key, _)) if key.contains('.') => format!("{}=(hidden)", hide_value_in_key(key)),
        _ => "(hidden)".to_owned(),
    };
    Vec::from_iter(words.iter().map(outline_word)).join(" ")
}

/// Hides the text after a `:` or a blank. No key has these, so the operator has probably meant `=`,
/// and the rest may be a secret.
pub(super) fn hide_value_in_key(key: &str) -> String {
    match key.trim().split_once([':', ' ']) {
        Some((start, _)) => format!("{start}:(hidden)"),
        None => key.to_owned(),
    }
}

fn split_words(text: &str, has_quotes: bool) -> Result<Vec<String>, &'static str> {
    let (mut words, mut word, mut quote) = (Vec::new(), None::<String>, None);
    for character in text.chars() {
        match (quote, character) {
            (None, blank) if blank.is_ascii_whitespace() => words.extend(word.take()),
            (None, '"' | '\'') if has_quotes => quote = Some(character),
            (Some(open), _) if open == character => quote = None,
            _ => word.get_or_insert_default().push(character),
        }
    }
    words.extend(word);
    quote.map_or(Ok(words), |_| Err("a quote is never closed"))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn settings(variable: &str, text: &str) -> Vec<String> {
        let properties = JvmFlags::parse(variable, text).unwrap().properties;
        properties
            .iter()
            .map(|(key, value)| format!("{}:{}", key, value))
            .collect()
    }

    #[test]
    fn the_variables_of_the_scripts_keep_quotes_and_backslashes() {
        let text = "-Xmx1g -javaagent:a.jar=secret \n -Da=it's -Db=\\Q\"x\" -De -Df=1=2 -cp secret";
        let expected = ["a:it's", "b:\\Q\"x\"", "e:", "f:1=2"];
        assert_eq!(settings("JVMFLAGS", text), expected);
        let options = JvmFlags::parse("JVMFLAGS", text).unwrap().options;
        assert_eq!(options, ["-Xmx1g", "-javaagent:a.jar", "-cp"]);
    }

    #[test]
    fn in_the_variables_of_java_quotes_hold_blanks() {
        let text = r#"'-Da=x y' -Db="it's \E""#;
        assert_eq!(settings("JAVA_TOOL_OPTIONS", text), ["a:x y", r"b:it's \E"]);
    }

    #[test]
    fn a_setting_that_java_would_not_read_is_refused_by_its_key() {
        for text in [
            "\u{2013}Da.b=secret",
            "a.b=secret",
            "-D a.b=secret",
            "-Xmx1g\u{a0}-Da.b=secret",
            "-Xmx1g,-Da.b=secret",
            "\"-Xmx1g -Da.b=secret\"",
            "-Da.b=my secret",
        ] {
            let error = JvmFlags::parse("JVMFLAGS", text).unwrap_err();
            assert!(
                error.contains("a.b") && !error.contains("secret"),
                "{error}"
            );
        }
        let with_operand = "--add-opens java.base/java.lang=ALL-UNNAMED -Da=1";
        assert_eq!(settings("JVMFLAGS", with_operand), ["a:1"]);
    }

    #[test]
    fn a_text_that_may_hide_settings_is_refused() {
        assert!(JvmFlags::parse("JDK_JAVA_OPTIONS", "-Da='b").is_err());
        for text in ["@options", "-XX:VMOptionsFile=a", "\"-Da=b\""] {
            assert!(JvmFlags::parse("JVMFLAGS", text).is_err(), "{text}");
        }
    }
}
