//! Turns the name that a client has proved into its id in the ACL scheme `sasl`.

use regex_lite::{Captures, Regex};

use crate::{Principal, SaslError};

/// One rule at the start of a text: count of parts, format, filter, pattern, replacement, flag.
const RULE_SYNTAX: &str =
    r"^\s*(?:DEFAULT|RULE:\[(\d+):([^\]]*)\](?:\(([^)]*)\))?(?:s/([^/]*)/([^/]*)/(g)?)?)";

/// Hadoop's `auth_to_local` rules, and the settings that follow them (`KerberosName` and
/// `SaslServerCallbackHandler`, 3.9.5).
///
/// ```
/// let mut rules = zk_sasl::NameRules::parse("RULE:[2:$1@$0](.*@CORP)s/@.*//")?;
/// (rules.removes_host, rules.removes_realm) = (true, true);
/// assert_eq!(rules.id_of("hbase/h1@CORP")?, "hbase");
/// assert_eq!(rules.id_of("hbase/h1@OTHER")?, "hbase/h1@OTHER");
/// # Ok::<(), zk_sasl::SaslError>(())
/// ```
#[derive(Debug, Clone)]
pub struct NameRules {
    rules: Vec<NameRule>,
    /// The realm to which the rule `DEFAULT` applies.
    pub default_realm: Option<String>,
    /// Whether an id lacks the host of its principal, if a rule has applied.
    pub removes_host: bool,
    /// Whether an id lacks the realm of its principal, if a rule has applied.
    pub removes_realm: bool,
}

#[derive(Debug, Clone)]
enum NameRule {
    Default,
    Custom {
        part_count: usize,
        format: String,
        filter: Option<Regex>,
        /// The pattern, its replacement, and the most replacements. Zero means all.
        substitution: Option<(Regex, String, usize)>,
    },
}

impl Default for NameRules {
    fn default() -> Self {
        Self {
            rules: vec![NameRule::Default],
            default_realm: None,
            removes_host: false,
            removes_realm: false,
        }
    }
}

impl NameRules {
    /// Reads rules. They need no blank between them.
    ///
    /// # Errors
    /// If a rule is malformed, or has a pattern that is not supported, such as a look-ahead.
    pub fn parse(text: &str) -> Result<Self, SaslError> {
        let syntax = Regex::new(RULE_SYNTAX).expect("the pattern is valid");
        let (mut rest, mut rules) = (text.trim(), Vec::new());
        while !rest.is_empty() {
            let expected = "expected DEFAULT or RULE:[n:format](pattern)s/from/to/";
            let malformed = || SaslError::new(format!("{rest:?} is not a rule: {expected}"));
            let parts = syntax.captures(rest).ok_or_else(malformed)?;
            rules.push(NameRule::new(&parts)?);
            rest = rest.split_at(parts[0].len()).1;
        }
        Ok(Self {
            rules,
            ..Self::default()
        })
    }

    /// The id for a user or a principal. If no rule applies, it is the whole principal, so that a
    /// user of another realm never gets the id of a local one.
    ///
    /// # Errors
    /// If the name contains `@` and is no principal.
    pub fn id_of(&self, name: &str) -> Result<String, SaslError> {
        if !name.contains('@') {
            return Ok(name.to_owned());
        }
        let malformed = || SaslError::new(format!("{name:?} is not a valid principal"));
        let principal = Principal::parse(name).ok_or_else(malformed)?;
        let realm = self.default_realm.as_deref();
        let short = self
            .rules
            .iter()
            .find_map(|rule| rule.apply(principal, realm));
        let Some(mut id) = short.filter(|short| !short.contains(['/', '@'])) else {
            return Ok(name.to_owned());
        };
        if let Some(host) = principal.host.filter(|_| !self.removes_host) {
            id.extend(["/", host]);
        }
        if !self.removes_realm {
            id.extend(["@", principal.realm]);
        }
        Ok(id)
    }
}

impl NameRule {
    fn new(parts: &Captures<'_>) -> Result<Self, SaslError> {
        let part = |index| parts.get(index).map(|part| part.as_str());
        let Some((count, format)) = part(1).zip(part(2)) else {
            return Ok(Self::Default);
        };
        let part_count = count.parse().unwrap_or(usize::MAX);
        if expand(format, |index| (index <= part_count).then_some("")).is_none() {
            let text = format!("{format:?} has a $ without a number from 0 to {count}");
            return Err(SaslError::new(text));
        }
        let filter = part(3).map(|pattern| compile(pattern, true)).transpose()?;
        let from = part(4).map(|pattern| compile(pattern, false)).transpose()?;
        let (to, limit) = (part(5).unwrap_or(""), usize::from(part(6).is_none()));
        let has_group = |from: &Regex, index| (index < from.captures_len()).then_some("");
        if from
            .as_ref()
            .is_some_and(|from| expand(to, |group| has_group(from, group)).is_none())
        {
            let text = format!("{to:?} has a $ without the number of a group");
            return Err(SaslError::new(text));
        }
        Ok(Self::Custom {
            part_count,
            format: format.to_owned(),
            filter,
            substitution: from.map(|from| (from, to.to_owned(), limit)),
        })
    }

    fn apply(&self, principal: Principal<'_>, default_realm: Option<&str>) -> Option<String> {
        let Self::Custom {
            part_count,
            format,
            filter,
            substitution,
        } = self
        else {
            return (default_realm == Some(principal.realm)).then(|| principal.name.to_owned());
        };
        let mut parts = vec![principal.realm, principal.name];
        parts.extend(principal.host);
        if parts.len() - 1 != *part_count {
            return None;
        }
        let base = expand(format, |index| parts.get(index).copied())?;
        if filter
            .as_ref()
            .is_some_and(|filter| !filter.is_match(&base))
        {
            return None;
        }
        let Some((from, to, limit)) = substitution else {
            return Some(base);
        };
        let replace = |groups: &Captures<'_>| {
            let group = |index| Some(groups.get(index).map_or("", |group| group.as_str()));
            expand(to, group).expect("the rule has been checked")
        };
        Some(from.replacen(&base, *limit, replace).into_owned())
    }
}

/// Replaces `$0` to `$9`. A backslash makes the next character a plain one.
fn expand<'a>(template: &str, value: impl Fn(usize) -> Option<&'a str>) -> Option<String> {
    let (mut characters, mut text) = (template.chars(), String::new());
    while let Some(character) = characters.next() {
        match character {
            '$' => text.push_str(value(characters.next()?.to_digit(10)? as usize)?),
            '\\' => text.push(characters.next()?),
            other => text.push(other),
        }
    }
    Some(text)
}

/// Compiles a pattern of Java, in which the text between `\Q` and `\E` is literal.
fn compile(pattern: &str, matches_all: bool) -> Result<Regex, SaslError> {
    let (mut rest, mut translated) = (pattern, String::new());
    while let Some((before, after)) = rest.split_once("\\Q") {
        let (literal, after) = after.split_once("\\E").unwrap_or((after, ""));
        translated.extend([before, &regex_lite::escape(literal)]);
        rest = after;
    }
    translated.push_str(rest);
    if matches_all {
        translated = format!("^(?:{translated})$");
    }
    let unsupported = |error| SaslError::new(format!("cannot use the pattern {pattern}: {error}"));
    Regex::new(&translated).map_err(unsupported)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn id(rules: &str, removes: (bool, bool), name: &str) -> String {
        let mut rules = NameRules::parse(rules).unwrap();
        rules.default_realm = Some("ZK.TEST".into());
        (rules.removes_host, rules.removes_realm) = removes;
        rules.id_of(name).unwrap()
    }

    #[test]
    fn rules_give_the_short_name() {
        let usual = r"RULE:[2:$1@$0](.*@\QA.B\E$)s/@\QA.B\E$//DEFAULT";
        for (rules, name, expected) in [
            ("DEFAULT", "bob", "bob"),
            ("DEFAULT", "bob/h@ZK.TEST", "bob"),
            ("DEFAULT", "hbase@OTHER", "hbase@OTHER"),
            (usual, "hbase/h@A.B", "hbase"),
            (usual, "hbase/h@AxB", "hbase/h@AxB"),
            (usual, "hbase@A.B", "hbase@A.B"),
            (usual, "bob@ZK.TEST", "bob"),
            ("RULE:[1:$1]s/(.*)-ro/$1_x/ DEFAULT", "a-ro@X", "a_x"),
            ("RULE:[1:$1]s/a/b/", "aa@X", "ba"),
            ("RULE:[1:$1]s/a/b/g", "aa@X", "bb"),
            ("RULE:[1:$1](a|b)", "ab@X", "ab@X"),
            ("RULE:[1:$1@$0] DEFAULT", "a@ZK.TEST", "a@ZK.TEST"),
        ] {
            assert_eq!(id(rules, (true, true), name), expected, "{rules} {name}");
        }
    }

    #[test]
    fn host_and_realm_follow_the_short_name_unless_they_are_removed() {
        let rule = "RULE:[2:x$1]";
        assert_eq!(id(rule, (false, false), "a/h@R"), "xa/h@R");
        assert_eq!(id(rule, (true, false), "a/h@R"), "xa@R");
        assert_eq!(id(rule, (false, true), "a/h@R"), "xa/h");
    }

    #[test]
    fn malformed_rules_and_names_are_refused() {
        for rules in [
            "RULE",
            "RULE:[1:$2]",
            "RULE:[1:$1]s/a/$1/",
            "RULE:[1:$1]s/a/b//L",
        ] {
            assert!(NameRules::parse(rules).is_err(), "{rules}");
        }
        for name in ["a@b@c", "a/b/c@R", r"a\/zk1@R"] {
            assert!(NameRules::default().id_of(name).is_err(), "{name}");
        }
    }
}
