//! Tests of the precedence between several settings of one key.

use super::*;

/// `zkServer.sh` appends `JVMFLAGS` to `SERVER_JVMFLAGS`. If a setting occurs twice, Java uses the
/// last one.
#[test]
fn jvmflags_wins_over_server_jvmflags() {
    let given = TestSources {
        file: MINIMAL_CONFIG,
        jvm_flags: "-Djute.maxbuffer=1000 -Dzookeeper.snapCount=20",
        shared_jvm_flags: "-Djute.maxbuffer=2000",
        ..EMPTY_SOURCES
    };
    let loaded = given.load().unwrap();
    assert_effective(&loaded, "jute.maxbuffer", "2000", "JVMFLAGS");
    assert_effective(&loaded, "snapCount", "20", "SERVER_JVMFLAGS");
}

/// If the server ignored a JAAS file in one of the variables, everybody could access it.
#[test]
fn a_missing_feature_is_rejected_in_both_variables() {
    let given = TestSources {
        file: MINIMAL_CONFIG,
        shared_jvm_flags: "-Djava.security.auth.login.config=/etc/jaas.conf",
        ..EMPTY_SOURCES
    };
    let error = given.load_error();
    let start = "JVMFLAGS: java.security.auth.login.config";
    assert!(error.starts_with(start), "{error}");
}

#[test]
fn the_file_wins_over_the_environment_for_system_properties() {
    let given = TestSources::new("dataDir=/data\nclientPort=2181\nsnapCount=10")
        .jvm_flags("-Dzookeeper.snapCount=20 -Dzookeeper.enforceQuota=true");
    let loaded = given.load().unwrap();
    assert_eq!(loaded.config.core.snapshot_txns, 10);
    assert!(loaded.config.core.enforce_quota);
    let expected = "SERVER_JVMFLAGS: zookeeper.snapCount has no effect: zoo.cfg:3 replaces it";
    assert_eq!(loaded.warnings, [expected]);
    assert_effective(&loaded, "enforceQuota", "true", "SERVER_JVMFLAGS");
}

#[test]
fn the_environment_wins_for_keys_that_apache_reads_only_there() {
    let given = TestSources::new("dataDir=/data\nclientPort=2181\njute.maxbuffer=10")
        .jvm_flags("-Djute.maxbuffer=20");
    let loaded = given.load().unwrap();
    assert_eq!(loaded.config.limits.frame_bytes_max.get(), 20);
    let expected = "zoo.cfg:3: jute.maxbuffer has no effect: SERVER_JVMFLAGS replaces it";
    assert_eq!(loaded.warnings, [expected]);
}

#[test]
fn a_key_counts_only_where_apache_reads_it_except_for_a_flag_in_the_file() {
    let file = "dataDir=/data\nclientPort=2181\nzookeeper.snapCount=10\njute.maxbuffer=30";
    let given = TestSources::new(file).jvm_flags("-Dquorum.auth.enableSasl=true");
    let loaded = given.load().unwrap();
    assert_eq!(loaded.config.core.snapshot_txns, 100_000);
    assert_eq!(loaded.config.limits.frame_bytes_max.get(), 30);
    assert_eq!(
        loaded.config.ignored_protections,
        ["quorum.auth.enableSasl"]
    );
    assert_eq!(
        loaded.warnings,
        [
            "zoo.cfg:3: zookeeper.snapCount has no effect, as with Apache's server: write \
             snapCount in the file or -Dzookeeper.snapCount",
            "SERVER_JVMFLAGS: quorum.auth.enableSasl has no effect and protects nothing, as with \
             Apache's server: write quorum.auth.enableSasl in the file",
            "zoo.cfg:4: jute.maxbuffer has an effect here, but Apache ZooKeeper reads it only as \
             -Djute.maxbuffer",
        ]
    );
}

#[test]
fn the_last_set_argument_wins_over_everything() {
    for key in ["jute.maxbuffer", "zookeeper.jute.maxbuffer"] {
        let given = TestSources {
            file: "dataDir=/data\nclientPort=2181\njute.maxbuffer=1",
            jvm_flags: "-Djute.maxbuffer=2",
            overrides: &[&format!("{key}=3"), &format!("{key} = 4")],
            ..EMPTY_SOURCES
        };
        let loaded = given.load().unwrap();
        assert_eq!(loaded.config.limits.frame_bytes_max.get(), 4);
        assert_effective(&loaded, "jute.maxbuffer", "4", "--set");
        assert_eq!(loaded.warnings.len(), 3, "{:?}", loaded.warnings);
    }
}

#[test]
fn set_replaces_invalid_values_of_the_file() {
    let file = "dataDir=/data\nclientPort=x\nsslQuorum=true";
    let overrides: &[&str] = &["clientPort=2181", "sslQuorum=false"];
    assert!(TestSources::new(file).overrides(overrides).load().is_ok());
}

#[test]
fn a_repeated_line_causes_a_warning_and_the_later_line_wins() {
    let loaded = load("tickTime=1\ntickTime = 2 ").unwrap();
    assert_eq!(loaded.config.core.tick.as_millis(), 2);
    let warning = loaded.warnings.first().unwrap();
    let expected = "zoo.cfg:3: tickTime has no effect: zoo.cfg:4 replaces it";
    assert_eq!(warning, expected);
}
