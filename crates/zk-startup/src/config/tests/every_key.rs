//! Tests that check every row of the key table.

use super::*;

/// A name that the row describes. For a family, it is a member.
fn sample_key_name(key: &ConfigKey) -> String {
    let member = if key.is_prefix() { "1" } else { "" };
    format!("{}{member}", key.name)
}

/// A text that differs from the default, if possible, and that does not contradict other keys.
fn sample_value(key: &ConfigKey) -> String {
    match key.name {
        "enforce.auth.enabled"
        | "sessionRequireClientSASLAuth"
        | "admin.needClientAuth"
        | "ssl.crl"
        | "ssl.quorum.crl" => "false".to_owned(),
        "security.auth_to_local" => "RULE:[1:$1]".to_owned(),
        // With `false`, the configuration would need lines `server.N`.
        "standaloneEnabled" => "true".to_owned(),
        _ => key.format.sample_text(),
    }
}

#[test]
fn has_one_row_in_the_table() {
    let mut names: Vec<_> = table::keys().map(|key| key.name).collect();
    let count = names.len();
    names.sort_unstable();
    names.dedup();
    assert_eq!(names.len(), count);
    for key in table::keys() {
        let (found, has_prefix) = table::find(&sample_key_name(key)).unwrap();
        assert!(std::ptr::eq(found, key) && !has_prefix, "{}", key.name);
        let (found, has_prefix) =
            table::find(&format!("zookeeper.{}", sample_key_name(key))).unwrap();
        assert!(std::ptr::eq(found, key) && has_prefix, "{}", key.name);
    }
}

#[test]
fn has_valid_defaults_and_a_setter_if_supported() {
    for key in table::keys() {
        let sets_something = key.field.is_some() || key.setter.is_some();
        let is_supported = key.status == KeyHandling::Supported;
        assert!(sets_something || !is_supported, "{}", key.name);
        let sample = key.parse_value(&sample_value(key));
        assert!(sample.is_some(), "{}", key.name);
        assert!(!key.description.is_empty(), "{}", key.name);
        let accepted = match key.status {
            KeyHandling::Supported | KeyHandling::EnsembleOnly => &[],
            KeyHandling::Refused(accepted) | KeyHandling::NoEffect(accepted) => accepted,
        };
        let default = key.default_text();
        for text in default.as_deref().iter().chain(accepted) {
            assert!(key.parse_value(text).is_some(), "{}={text}", key.name);
        }
    }
}

#[test]
fn changes_nothing_if_it_has_its_documented_default() {
    let expected = format!("{:?}", Config::default());
    for key in table::keys() {
        let default = key.default_text().and_then(|text| key.parse_value(&text));
        let mut config = Config::default();
        key.apply(&mut config, default.as_ref());
        assert_eq!(format!("{config:?}"), expected, "{}", key.name);
    }
}

#[test]
fn has_the_effect_of_its_status_from_each_of_its_sources() {
    // These keys are errors without another key or file, and have tests of their own.
    let dependent = [
        "secureClientPortAddress",
        "java.security.auth.login.config",
        "sasl.serverconfig",
    ];
    for key in table::keys().filter(|key| !dependent.contains(&key.name)) {
        let (name, text) = (sample_key_name(key), sample_value(key));
        let dynamic_file = Some("server.1=localhost:2888:3888\n");
        let line = format!("{name}={text}");
        let base = "dataDir=/data\nclientPort=2181\nsecureClientPort=2281\n";
        let required = base
            .lines()
            .filter(|required| required.split_once('=').unwrap().0 != name);
        let base: String = required.map(|required| format!("{required}\n")).collect();
        let prefixed = match key.source {
            KeySource::Flag => format!("-D{line}"),
            _ => format!("-Dzookeeper.{line}"),
        };
        let file = format!("{base}{line}");
        for (origin, given) in [
            (
                format!("zoo.cfg:{}", base.lines().count() + 1),
                TestSources {
                    file: &file,
                    dynamic_file,
                    ..EMPTY_SOURCES
                },
            ),
            (
                "SERVER_JVMFLAGS".into(),
                TestSources {
                    file: &base,
                    jvm_flags: &prefixed,
                    dynamic_file,
                    ..EMPTY_SOURCES
                },
            ),
            (
                "--set".into(),
                TestSources {
                    file: &base,
                    overrides: &[&line],
                    dynamic_file,
                    ..EMPTY_SOURCES
                },
            ),
        ] {
            let is_misplaced = match (key.source, key.status) {
                (KeySource::File, _) => origin == "SERVER_JVMFLAGS",
                (KeySource::Flag, KeyHandling::Refused(_)) => origin.starts_with("zoo.cfg"),
                _ => false,
            };
            if !is_misplaced {
                assert_key_handled(key, &name, &text, &origin, &given);
            }
        }
    }
}

/// Templates render an unset variable in this way.
#[test]
fn may_be_empty_if_apache_keeps_it_as_a_system_property() {
    let is_property = |key: &&ConfigKey| {
        !matches!(key.source, KeySource::File | KeySource::Extension)
            && key.name != "multiAddress.enabled"
    };
    for key in table::keys().filter(is_property) {
        let file = format!("{MINIMAL_CONFIG}{}=\n", sample_key_name(key));
        let sources = TestSources {
            file: &file,
            ..EMPTY_SOURCES
        };
        let loaded = sources.load();
        loaded.unwrap_or_else(|error| panic!("{}: {error}", key.name));
    }
}

fn assert_key_handled(
    key: &ConfigKey,
    name: &str,
    text: &str,
    origin: &str,
    given: &TestSources<'_>,
) {
    let is_accepted_value = key.matches_fixed_behavior(&key.parse_value(text).unwrap());
    let reason = key.description;
    match (key.status, given.load()) {
        (KeyHandling::Refused(_), Err(error)) if !is_accepted_value => {
            let message = error.to_string();
            assert!(message.starts_with(&format!("{origin}: ")), "{message}");
            let refusal = format!("{name}={text} is refused: {reason}");
            assert!(message.ends_with(&refusal), "{message}");
        }
        (KeyHandling::NoEffect(_), Ok(loaded)) if !is_accepted_value => {
            let matches = |warning: &&String| {
                warning.starts_with(&format!("{origin}: "))
                    && warning.ends_with(&format!("{name} has no effect: {reason}"))
            };
            let found = loaded.warnings.iter().filter(matches).count();
            assert_eq!(found, 1, "{name}: {:?}", loaded.warnings);
        }
        (_, Ok(loaded)) => {
            let effective = effective_value_and_origin(&loaded, name).1;
            assert_eq!(effective, origin, "{name}");
        }
        (status, Err(error)) => panic!("{name} is {status:?}, but fails: {error}"),
    }
}
