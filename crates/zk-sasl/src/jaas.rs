//! JAAS files (`sun.security.provider.ConfigFile`, JDK 17).
//!
//! ```text
//! file    = { name "{" { module flag { key "=" value } ";" } "}" ";" }
//! ```

use std::collections::BTreeMap;
use std::fmt;
use std::path::PathBuf;

use crate::{ClientLogin, KerberosLogin, ServerLogin};

const FLAGS: [&str; 4] = ["required", "requisite", "sufficient", "optional"];
const USER_PREFIX: &str = "user_";

/// An error in a JAAS file. It never quotes a value.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("line {line}: {message}")]
pub struct JaasError {
    line: usize,
    message: String,
}

/// The sections of a JAAS file. `Debug` shows only their names.
///
/// ```
/// use zk_sasl::{ClientLogin, JaasFile};
/// let text = r#"Client { a.DigestLoginModule required username="bob" password="pw"; };"#;
/// let login = JaasFile::parse(text, |_| None)?.client_login("Client")?;
/// assert_eq!(login, Some(ClientLogin::digest_md5("bob", "pw")));
/// # Ok::<(), zk_sasl::JaasError>(())
/// ```
#[derive(Clone, Default)]
pub struct JaasFile(BTreeMap<String, JaasSection>);

#[derive(Clone)]
struct JaasSection {
    line: usize,
    modules: Vec<LoginModule>,
}

#[derive(Clone)]
struct LoginModule {
    class: String,
    options: Vec<ModuleOption>,
}

#[derive(Clone)]
struct ModuleOption {
    line: usize,
    key: String,
    value: String,
}

impl JaasFile {
    /// Reads a file. `property` returns the value for a `${name}`.
    ///
    /// # Errors
    /// If Java would refuse the file.
    pub fn parse(text: &str, property: impl Fn(&str) -> Option<String>) -> Result<Self, JaasError> {
        let mut input = JaasReader {
            rest: text,
            uncounted: text,
            line: 1,
        };
        let mut sections = BTreeMap::new();
        while input.skip_blanks() {
            let (line, name) = (input.line(), input.word("the name of a section")?);
            input.expect('{')?;
            let mut modules = Vec::new();
            while !input.accept('}') {
                modules.push(input.module(&property)?);
            }
            input.expect(';')?;
            if sections
                .insert(name.clone(), JaasSection { line, modules })
                .is_some()
            {
                let message = format!("the section {name} is repeated");
                return Err(JaasError { line, message });
            }
        }
        Ok(Self(sections))
    }

    /// The line on which a section begins.
    #[must_use]
    pub fn line_of(&self, section: &str) -> Option<usize> {
        self.0.get(section).map(|section| section.line)
    }

    /// The credentials with which a server checks logins. `None` if there is no such section. Any
    /// module but `Krb5LoginModule` is a list of `user_NAME` options.
    ///
    /// # Errors
    /// If a `Krb5LoginModule` has no principal.
    pub fn server_login(&self, section: &str) -> Result<Option<ServerLogin>, JaasError> {
        let Some(section) = self.0.get(section) else {
            return Ok(None);
        };
        if let Some(module) = section.kerberos_module() {
            let principal = module.option("principal");
            let principal = principal.ok_or_else(|| section.error("expected a principal"))?;
            let keytab = module.keytab();
            return Ok(Some(ServerLogin::Kerberos { principal, keytab }));
        }
        let users = section.options().filter_map(ModuleOption::as_user);
        Ok(Some(ServerLogin::digest_md5(users)))
    }

    /// The passwords in a server's section with which nobody can log in. Java accepts such a file.
    #[must_use]
    pub fn find_unused_passwords(&self, section: &str) -> Vec<JaasError> {
        let section = self.0.get(section).into_iter();
        let options = Vec::from_iter(section.flat_map(JaasSection::options));
        let last_options = BTreeMap::from_iter(options.iter().map(|option| (&option.key, option)));
        let explain = |option: &&ModuleOption| {
            let ModuleOption { line, key, value } = option;
            let last = last_options.get(key)?;
            let message = match option.as_user() {
                Some(_) if last.value != *value => {
                    format!("{key} has no effect: line {} repeats it", last.line)
                }
                None if resembles_user(key) => {
                    format!("{key} has no effect: expected {USER_PREFIX} before the name")
                }
                _ => return None,
            };
            let line = *line;
            Some(JaasError { line, message })
        };
        options.iter().filter_map(explain).collect()
    }

    /// The credentials with which to authenticate. `None` if there is no such section.
    ///
    /// # Errors
    /// If the section has neither a `Krb5LoginModule`, nor a user and a password.
    pub fn client_login(&self, section: &str) -> Result<Option<ClientLogin>, JaasError> {
        let Some(section) = self.0.get(section) else {
            return Ok(None);
        };
        if let Some(module) = section.kerberos_module() {
            return Ok(Some(ClientLogin::Kerberos(KerberosLogin {
                principal: module.option("principal"),
                keytab: module.keytab(),
                ticket_cache: module.option("ticketCache").map(PathBuf::from),
                server_principal: None,
            })));
        }
        let credentials =
            |module: &LoginModule| module.option("username").zip(module.option("password"));
        match section.modules.iter().find_map(credentials) {
            Some((user, password)) => Ok(Some(ClientLogin::digest_md5(user, password))),
            None => Err(section.error("expected the options username and password")),
        }
    }
}

impl fmt::Debug for JaasFile {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("JaasFile").field(&self.0.keys()).finish()
    }
}

impl JaasSection {
    fn options(&self) -> impl Iterator<Item = &ModuleOption> {
        self.modules.iter().flat_map(|module| &module.options)
    }

    fn kerberos_module(&self) -> Option<&LoginModule> {
        self.modules
            .iter()
            .find(|module| module.class.ends_with("Krb5LoginModule"))
    }

    fn error(&self, message: &str) -> JaasError {
        let (line, message) = (self.line, message.to_owned());
        JaasError { line, message }
    }
}

impl LoginModule {
    /// The last value wins, as in Java.
    fn option(&self, key: &str) -> Option<String> {
        let option = self.options.iter().rfind(|option| option.key == key)?;
        Some(option.value.clone())
    }

    fn keytab(&self) -> Option<PathBuf> {
        let is_used = self.option("useKeyTab")?.eq_ignore_ascii_case("true");
        let path = self.option("keyTab").filter(|_| is_used)?;
        let prefixes = ["file://", "file:", "FILE:"].into_iter();
        let plain = prefixes
            .filter_map(|prefix| path.strip_prefix(prefix))
            .next();
        Some(plain.unwrap_or(&path).into())
    }
}

impl ModuleOption {
    /// The name and the password in a `user_NAME` option.
    fn as_user(&self) -> Option<(&str, &str)> {
        Some((self.key.strip_prefix(USER_PREFIX)?, &self.value))
    }
}

struct JaasReader<'a> {
    rest: &'a str,
    /// The text from the last call of [`Self::line`] on, and the line on which that text begins.
    uncounted: &'a str,
    line: usize,
}

impl JaasReader<'_> {
    fn module(
        &mut self,
        property: &impl Fn(&str) -> Option<String>,
    ) -> Result<LoginModule, JaasError> {
        let class = self.word("a login module or }")?;
        let flag = self.word("a flag such as required, or no ; before this option")?;
        if !FLAGS.iter().any(|known| known.eq_ignore_ascii_case(&flag)) {
            return Err(self.error(format!("expected one of {}", FLAGS.join(", "))));
        }
        let mut options = Vec::new();
        while !self.accept(';') {
            let key = self.word("an option or ;")?;
            let line = self.line();
            self.expect('=')?;
            let value = self.word("a value in double quotes")?;
            let unset = || self.error(format!("{key} contains a ${{property}} that is not set"));
            let value = expand(&value, property).ok_or_else(unset)?;
            options.push(ModuleOption { line, key, value });
        }
        Ok(LoginModule { class, options })
    }

    /// Skips blanks and comments. Returns whether anything follows.
    fn skip_blanks(&mut self) -> bool {
        loop {
            self.rest = self.rest.trim_start();
            let end = match self.rest.as_bytes() {
                [b'/', b'/', ..] => "\n",
                [b'/', b'*', ..] => "*/",
                _ => return !self.rest.is_empty(),
            };
            let comment = self.rest.split_at(2).1;
            self.rest = comment.split_once(end).map_or("", |(_, after)| after);
        }
    }

    fn accept(&mut self, sign: char) -> bool {
        self.skip_blanks();
        let after = self.rest.strip_prefix(sign);
        self.rest = after.unwrap_or(self.rest);
        after.is_some()
    }

    fn expect(&mut self, sign: char) -> Result<(), JaasError> {
        self.accept(sign)
            .then_some(())
            .ok_or_else(|| self.error(format!("expected {sign}")))
    }

    /// Reads a text in quotes, or a bare word.
    fn word(&mut self, expected: &str) -> Result<String, JaasError> {
        if self.accept('"') {
            return match self.quoted_text() {
                None => Err(self.error("a \" is never closed".into())),
                Some(text) if text.contains(char::REPLACEMENT_CHARACTER) => {
                    Err(self.error("the text is not UTF-8: save the file as UTF-8".into()))
                }
                Some(text) => Ok(text),
            };
        }
        let is_letter = |character: char| character.is_alphabetic() || "$_*".contains(character);
        if !self.rest.starts_with(is_letter) {
            return Err(self.error(format!("expected {expected}")));
        }
        let continues = |character: char| {
            is_letter(character) || character.is_ascii_digit() || ".-".contains(character)
        };
        let length = self.rest.find(|character| !continues(character));
        let (word, rest) = self.rest.split_at(length.unwrap_or(self.rest.len()));
        self.rest = rest;
        Ok(word.to_owned())
    }

    /// The escapes are those of Java's `StreamTokenizer`.
    fn quoted_text(&mut self) -> Option<String> {
        let (mut characters, mut text) = (self.rest.chars(), String::new());
        loop {
            let character = match characters.next()? {
                '"' => break,
                '\n' | '\r' => return None,
                '\\' => unescape(&mut characters)?,
                other => other,
            };
            text.push(character);
        }
        self.rest = characters.as_str();
        Some(text)
    }

    /// The current line. Each part of the text is counted once, because each option needs its line.
    fn line(&mut self) -> usize {
        let (read, _) = self
            .uncounted
            .split_at(self.uncounted.len() - self.rest.len());
        self.line += read.matches('\n').count();
        self.uncounted = self.rest;
        self.line
    }

    fn error(&mut self, message: String) -> JaasError {
        let line = self.line();
        JaasError { line, message }
    }
}

fn resembles_user(key: &str) -> bool {
    let key = key.to_ascii_lowercase().replace(['-', '.'], "_");
    key.starts_with(USER_PREFIX)
}

/// Reads what follows a backslash.
fn unescape(characters: &mut std::str::Chars<'_>) -> Option<char> {
    let first = characters.next()?;
    let Some(mut code) = first.to_digit(8) else {
        let mut escapes = "abfnrtv".chars().zip("\x07\x08\x0c\n\r\t\x0b".chars());
        return Some(
            escapes
                .find(|escape| escape.0 == first)
                .map_or(first, |escape| escape.1),
        );
    };
    for _ in 0..if first <= '3' { 2 } else { 1 } {
        let Some(digit) = characters
            .clone()
            .next()
            .and_then(|character| character.to_digit(8))
        else {
            break;
        };
        characters.next();
        code = code * 8 + digit;
    }
    char::from_u32(code)
}

/// Replaces each `${name}`. Returns `None` if a property is not set.
fn expand(mut value: &str, property: impl Fn(&str) -> Option<String>) -> Option<String> {
    let mut text = String::new();
    while let Some((before, after)) = value.split_once("${")
        && let Some((name, after)) = after.split_once('}')
    {
        let replacement = property(name).or_else(|| (name == "/").then(|| name.to_owned()))?;
        text.extend([before, &replacement]);
        value = after;
    }
    Some(text + value)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(text: &str) -> Result<JaasFile, JaasError> {
        JaasFile::parse(text, |name| (name == "dir").then(|| "/etc".to_owned()))
    }

    #[test]
    fn the_forms_that_java_accepts_give_the_same_users() {
        let text = "// comment\r\n\"Server\" { /* a\r\nb */ a.PlainLoginModule REQUIRED\r\n\
            user_a = plain-word_1 \"user_b@R\"=\"x\\t\\\"\\101\" user_c=\"1\" user_c=\"2\";\r\n\
            a.DigestLoginModule optional user_d=\"${dir}${/}a$b${\" username=u; };\r\n\
            KafkaServer { a.Krb5LoginModule required; };";
        let users = [
            ("a", "plain-word_1"),
            ("b@R", "x\t\"A"),
            ("c", "2"),
            ("d", "/etc/a$b${"),
        ];
        let file = parse(text).unwrap();
        let expected = Some(ServerLogin::digest_md5(users));
        assert!(file.server_login("Server").unwrap() == expected);
        assert_eq!(file.server_login("Other"), Ok(None));
        assert!(!format!("{file:?} {expected:?}").contains("plain-word"));
    }

    #[test]
    fn a_password_that_has_no_effect_is_named_with_its_line() {
        let text = "Server { M required user_ann=old\nUser_bob=pw user_cy=pw user_cy=pw;\n\
            M optional user_ann=new user_Ann=other username=a user-di=pw; };";
        let unused = parse(text).unwrap().find_unused_passwords("Server");
        let expected = [
            "line 1: user_ann has no effect: line 3 repeats it",
            "line 2: User_bob has no effect: expected user_ before the name",
            "line 3: user-di has no effect: expected user_ before the name",
        ];
        assert_eq!(
            Vec::from_iter(unused.iter().map(JaasError::to_string)),
            expected
        );
    }

    #[test]
    fn a_kerberos_module_names_its_principal_and_keytab() {
        let text = r#"Server { com.sun.security.auth.module.Krb5LoginModule required
            useKeyTab=true keyTab="${dir}/zk.keytab" storeKey=true principal="zk/h@R"; };"#;
        let file = parse(text).unwrap();
        let (principal, keytab) = ("zk/h@R".into(), Some("/etc/zk.keytab".into()));
        let server = ServerLogin::Kerberos { principal, keytab };
        assert_eq!(file.server_login("Server"), Ok(Some(server)));
        let client = ClientLogin::kerberos_keytab("zk/h@R", "/etc/zk.keytab");
        assert_eq!(file.client_login("Server"), Ok(Some(client)));
    }

    #[test]
    fn an_error_names_its_line_and_no_value() {
        for text in [
            "\n# secret",
            "S { M required\na='secret'; };",
            "S { M required\na=1secret; };",
            "S { M required\na=/secret; };",
            "S { M required\na=\"secret\" };",
            "S { M required\na=\"secret\"; }",
            "S { M required\na=\"secret; };",
            "S { M required\na=\"${secret}\"; };",
            "S { M required; };\nS { M required; };",
            "S {\nM secret; };",
        ] {
            let error = parse(text).unwrap_err();
            assert_eq!(error.line, 2, "{text}");
            assert!(!error.message.contains("secret"), "{error}");
        }
    }

    proptest::proptest! {
        #[test]
        fn no_text_causes_a_panic(text in r#"(S|\{|\}|;|=|"|\\|/|\*|\$|ä|1| required |\n){0,30}"#) {
            _ = parse(&text);
        }
    }
}
